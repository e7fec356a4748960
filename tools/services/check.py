"""Checks that Celery and gunicorn handle signals under `redlock run --signal-mode main` as they do without it.

Usage: check.py PATH_TO_REDLOCK. Needs redis-server, celery and gunicorn in PATH; `.ci/run services` installs them.
"""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

TIMEOUT = 90


def until(what: str, condition: Callable[[], bool]) -> None:
    end = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.05)


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"{what}: expected {expected!r}, got {actual!r}")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@dataclass
class Process:
    child: subprocess.Popen[bytes]
    log: Path

    def await_line(self, text: str) -> None:
        until(f"{text!r} in {self.log.name}", lambda: text in self.log.read_text())


@dataclass
class Host:
    """A working directory and a Redis server, which is both the lock's node and Celery's broker."""

    folder: Path
    port: int
    # `None` runs the services directly.
    redlock: Path | None

    def environment(self) -> dict[str, str]:
        url = f"redis://127.0.0.1:{self.port}"
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "PYTHONPATH": str(Path(__file__).resolve().parent),
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONUNBUFFERED": "1",
            "REDLOCK_NODES": f"{url}?durable=true",
            "CELERY_BROKER_URL": f"{url}/1",
        }

    def run(self, *command: str | Path) -> int:
        return subprocess.run(command, cwd=self.folder, env=self.environment(), timeout=TIMEOUT, check=False).returncode

    @contextmanager
    def start(self, name: str, command: Sequence[str | Path]) -> Iterator[Process]:
        """Runs a process until the block ends, and prints its output if the block fails."""
        log = self.folder / f"{name}.log"
        with log.open("wb") as output:
            child = subprocess.Popen(
                command, cwd=self.folder, env=self.environment(), stdout=output, stderr=output, start_new_session=True
            )
        try:
            yield Process(child, log)
        except Exception:
            print(f"--- {log.name}\n{log.read_text()}", file=sys.stderr)
            raise
        finally:
            # If this kills redlock, its supervisor kills the service.
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            child.wait()

    def locked(self, *command: str) -> Sequence[str | Path]:
        return [self.redlock, "run", "--signal-mode", "main", "service", "--", *command] if self.redlock else command

    def expect_lock(self, *, is_held: bool) -> None:
        if self.redlock:
            code = self.run(self.redlock, "run", "--quiet", "--wait", "0", "service", "--", "true")
            expect("the exit code of a second `redlock run`", code, 75 if is_held else 0)

    def await_work(self, name: str) -> None:
        until(f"{name} to start", (self.folder / f"{name}.started").exists)

    def finish_work(self, name: str) -> None:
        self.expect_lock(is_held=True)
        (self.folder / f"{name}.continue").touch()
        until(f"{name} to finish", (self.folder / f"{name}.finished").exists)

    def expect_clean_exit(self, service: Process) -> None:
        expect("the service's exit code", service.child.wait(TIMEOUT), 0)
        self.expect_lock(is_held=False)


def celery_drains_on_term(host: Host) -> None:
    celery = ["celery", "--app", "celery_app"]
    with host.start("celery", host.locked(*celery, "worker", "--concurrency", "1", "--without-mingle")) as service:
        expect("the exit code of `celery call`", host.run(*celery, "call", "work", "--args", '["task"]'), 0)
        host.await_work("task")
        service.child.send_signal(signal.SIGTERM)
        service.await_line("Warm shutdown")
        host.finish_work("task")
        host.expect_clean_exit(service)


def gunicorn_reloads_on_hup_and_drains_on_term(host: Host) -> None:
    port = free_port()

    def request(name: str) -> HTTPConnection:
        connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
        connection.request("GET", f"/{name}")
        return connection

    def reply(connection: HTTPConnection) -> bytes:
        with connection.getresponse() as response:
            return response.read()

    (host.folder / "version").write_text("old")
    options = [f"--bind=127.0.0.1:{port}", f"--timeout={TIMEOUT}", f"--graceful-timeout={TIMEOUT}"]
    with host.start("gunicorn", host.locked("gunicorn", *options, "gunicorn_app:app")) as service:
        service.await_line("Listening at")
        during_reload = request("reload")
        host.await_work("reload")
        (host.folder / "version").write_text("new")
        service.child.send_signal(signal.SIGHUP)
        # The only old worker is busy, so a new one must answer.
        expect("the version after SIGHUP", reply(request("")), b"new")
        host.finish_work("reload")
        expect("the reply that spans the reload", reply(during_reload), b"old")

        during_shutdown = request("shutdown")
        host.await_work("shutdown")
        service.child.send_signal(signal.SIGTERM)
        service.await_line("Handling signal: term")
        host.finish_work("shutdown")
        expect("the reply that spans the shutdown", reply(during_shutdown), b"new")
        host.expect_clean_exit(service)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    for check in celery_drains_on_term, gunicorn_reloads_on_hup_and_drains_on_term:
        for redlock in None, Path(sys.argv[1]).resolve():
            with TemporaryDirectory() as folder:
                host = Host(Path(folder), free_port(), redlock)
                server = ["redis-server", "--bind", "127.0.0.1", "--port", str(host.port), "--save", ""]
                with host.start("redis", server) as redis:
                    redis.await_line("Ready to accept")
                    check(host)
            print(f"ok: {check.__name__}, {'under' if redlock else 'without'} redlock", flush=True)


if __name__ == "__main__":
    main()

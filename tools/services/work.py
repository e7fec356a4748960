"""Work that lasts until the check lets it finish. It communicates through files in the working directory."""

import time
from pathlib import Path


def work(name: str) -> None:
    Path(f"{name}.started").touch()
    while not Path(f"{name}.continue").exists():
        time.sleep(0.02)
    Path(f"{name}.finished").touch()

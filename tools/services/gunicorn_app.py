"""A WSGI application that replies with the version that it was loaded with. `/NAME` first does the work NAME."""

from collections.abc import Iterable
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

from work import work

VERSION = Path("version").read_bytes()


def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    if name := environ["PATH_INFO"].strip("/"):
        work(name)
    start_response("200 OK", [("Content-Length", str(len(VERSION)))])
    return [VERSION]

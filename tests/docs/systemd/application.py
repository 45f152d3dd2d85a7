"""The reader's application, for gunicorn. Three of its versions are bad, each in its own way."""

import os
import threading
from pathlib import Path

VERSION = Path("/run/web/running").read_text().strip()

if VERSION == "crash":
    raise RuntimeError("this version cannot start")
if VERSION == "late-crash":  # with --preload, this ends gunicorn's main process
    threading.Timer(3, os._exit, [1]).start()


def application(_environ, start_response):
    start_response("500 Internal Server Error" if VERSION == "error" else "200 OK", [])
    return [VERSION.encode()]

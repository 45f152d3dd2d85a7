"""Headless Chromium, kept off the network."""

import os
import shutil
from contextlib import asynccontextmanager

from playwright.async_api import async_playwright

from tests.support.prerequisites import missing

FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
]


@asynccontextmanager
async def chromium(host="127.0.0.1"):
    """Start the browser that CHROMIUM_BIN names, or else the one on the PATH."""
    found = map(shutil.which, ("chromium-headless-shell", "chromium", "chromium-browser"))
    path = os.environ.get("CHROMIUM_BIN") or next(filter(None, found), None)
    if path is None:
        missing("chromium is not on the PATH, and CHROMIUM_BIN is not set")
    flags = [*FLAGS, f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {host}"]
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=path, args=flags) as browser,
    ):
        yield browser

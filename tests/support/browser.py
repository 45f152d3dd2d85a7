"""Headless Chromium, kept off the network."""

from contextlib import asynccontextmanager

from playwright.async_api import async_playwright

from tests.support.prerequisites import require_chromium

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
    path = require_chromium()
    flags = [*FLAGS, f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {host}"]
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=path, args=flags) as browser,
    ):
        yield browser

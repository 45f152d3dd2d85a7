"""Headless Chromium, kept off the network.

`make test` collects the browser's tests without Playwright, so it is imported at its first use.
"""

from contextlib import asynccontextmanager

import pytest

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
OVERFLOWS = "document.documentElement.scrollWidth > innerWidth"
SET_HIDDEN = """value => {
    Object.defineProperty(document, "hidden", {value, configurable: true});
    document.dispatchEvent(new Event("visibilitychange", {bubbles: true}));
}"""  # headless tabs are never hidden


def _playwright():
    return pytest.importorskip(
        "playwright.async_api", reason="`make test-system` installs Playwright"
    )


def expect(target):
    """Playwright's assertions, with time for a busy machine."""
    assertions = _playwright().expect
    assertions.set_options(timeout=45_000)
    return assertions(target)


async def shows(page, selector, text):
    await expect(page.locator(selector)).to_contain_text(text)


async def counts(page, selector, count):
    await expect(page.locator(selector)).to_have_count(count)


@asynccontextmanager
async def chromium(*hosts):
    """Start the browser that CHROMIUM_BIN names, or else the one on the PATH.

    It can reach only `hosts`, by default 127.0.0.1.
    """
    path = require_chromium()
    async_playwright = _playwright().async_playwright
    reachable = ", ".join(f"EXCLUDE {host}" for host in hosts or ["127.0.0.1"])
    flags = [*FLAGS, f"--host-resolver-rules=MAP * ~NOTFOUND, {reachable}"]
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=path, args=flags) as browser,
    ):
        yield browser

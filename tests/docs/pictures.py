"""Takes the manual's pictures from real runs: `make pictures`."""

import asyncio
import base64
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from simulations.cluster import LocalCluster
from tests.docs.papers import take_papers
from tests.support.browser import chromium, expect
from tests.support.pages import ROOT

DOCS = ROOT / "docs"


async def take_page():
    """The page of an agent, after a user event and the kill of another member."""
    key = base64.b64encode(os.urandom(32)).decode()
    async with LocalCluster(0, prefix="web-", arguments=[f"-encrypt={key}"]) as cluster:
        first, _, victim, *_ = agents = [cluster.add(f"-tag=zone={zone}") for zone in "ababa"]
        await cluster.start()
        await cluster.join()
        await cluster.complete(within=20)
        await first.fire("deploy", b"v2.4.1")
        async with chromium() as browser:
            page = await browser.new_page(viewport={"width": 1100, "height": 1080})
            await page.goto("http://{}:{}/ui/".format(*first.http))
            await expect(page.locator("#rows tr", has_text=" ms")).to_have_count(len(agents) - 1)
            await victim.process.kill()
            await expect(page.locator("body")).to_contain_text("4 of 4 agree")
            await page.screenshot(path=DOCS / "page.png")


def take_timeline():
    """The timeline of the example plan that tests a leader election."""
    plan = DOCS / "examples" / "election" / "plan.toml"
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "simulations", "cluster", "--plan", plan, "--out", folder]
        subprocess.run(command, check=True)
        shutil.copy(Path(folder, "views.png"), DOCS / "timeline.png")


def take_lost_writes():
    """The writes that Redis Sentinel loses. The reference on programs quotes this run's result."""
    plan = DOCS / "examples" / "redis" / "plan.toml"
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "simulations", "cluster", plan, "--out", folder]
        subprocess.run([*command, "--seed=4", "--shrink"], check=False)
        assert Path(folder, "lost.txt").exists()
        shutil.copy(Path(folder, "views.png"), DOCS / "redis.png")


if __name__ == "__main__":
    asyncio.run(take_page())
    take_timeline()
    take_lost_writes()
    take_papers()

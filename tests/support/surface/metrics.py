"""The metrics that a real server on loopback serves, in both formats."""

import asyncio
import re
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.agents import WAN, eventually, running
from tests.support.metrics import JSON, TEXT, hear_of, scrape
from tests.support.tls import Certificates


def metrics():
    # With a factory, the runner leaves the thread's current loop alone.
    with (
        TemporaryDirectory() as folder,
        asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner,
    ):
        text, report = runner.run(_both_formats(Path(folder)))
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE):
        yield f"{name} is a {kind}"
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        for label in labels.split(","):
            yield f"{name} has {label}"
    for group in ("Gauges", "Counters", "Samples"):
        for series in report[group]:
            yield f"{series['Name']} is in {group}"


async def _both_formats(folder):
    """Some series exist only with a certificate, or after an event, an accusation or a request."""
    async with running(tls=Certificates(folder).server(), **WAN) as server:
        hear_of(server, "example")

        async def has_checked_servers():
            return any("autopilot" in series for series in await scrape(server))

        await eventually(has_checked_servers, within=60, what="the metrics consul_autopilot_*")
        return (await server.get(TEXT)).text, (await server.get(JSON)).json

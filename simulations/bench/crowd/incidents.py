"""What an incident of a whole crowd costs an agent that has a webhook and an Alertmanager.

Each figure lasts until the webhook has had a message for every alert. With many keys, that takes
minutes. So these figures run only on request.
"""

import contextlib
import time
from dataclasses import dataclass, field, replace
lazy from collections.abc import AsyncIterator

from aiohttp import web

from simulations.bench.figure import Goal, Group, Quantity, Samples
from simulations.local.agent import HOST
from simulations.local.wait import eventually
lazy from simulations.bench.crowd.members import Crowd
lazy from simulations.bench.crowd.subject import Stage

__all__ = ["INCIDENTS", "OUTAGE", "measure_incident"]

OUTAGE, ONE_KEY, MANY_KEYS = "outage", "unhealthy", "unhealthy-keys"
MAX_KEYS = 3
"""The most that an agent reports at a time."""
TOLD_WITHIN = 900.0
NO_RECORDER = "-hcl=record_size = 0"
"""Our pings would fill the flight recorder, and its checkpoint would be the longest pause by chance."""

_QUANTITIES = (
    Quantity("pause", "longest pause", "ms"),
    Quantity("relative", "... over the release's in an outage", "", Goal(1, against=None)),
    Quantity("accused", "accusations for a late ack", "", Goal(0, against=None)),
    Quantity("messages", "messages to the webhook", ""),
    Quantity("posts", "posts to Alertmanager", ""),
    Quantity("requests", "requests for reports", ""),
    Quantity("time", "time until the last message", "s"),
)
INCIDENTS = {
    name: Group(name, about, _QUANTITIES)
    for name, about in (
        (OUTAGE, "the members fail at once"),
        (ONE_KEY, "they turn unhealthy at once, with one key"),
        (MANY_KEYS, f"the same, but each has {MAX_KEYS} keys of its own"),
    )
}


@dataclass
class _Receivers:
    """A webhook and an Alertmanager that accept everything.

    Attributes:
        messages: the incident's ID of each message to the webhook.
        alerts: the IDs in the latest post to Alertmanager.
    """

    messages: list[str] = field(default_factory=list)
    alerts: set[str] = field(default_factory=set)
    posts: int = 0

    def agree(self) -> bool:
        """Whether there are alerts, and the webhook has heard of each."""
        return bool(self.alerts) and self.alerts <= set(self.messages)

    @contextlib.asynccontextmanager
    async def listening(self) -> AsyncIterator[str]:
        """Yield the flag that makes an agent notify both."""
        app = web.Application(client_max_size=64 << 20)
        app.router.add_post("/hook", self._take_message)
        app.router.add_post("/api/v2/alerts", self._take_alerts)
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        try:
            await web.TCPSite(runner, HOST, 0).start()
            url = f"http://{HOST}:{runner.addresses[0][1]}"
            yield f'-hcl=notify = [{{url = "{url}/hook"}}, {{url = "{url}", format = "alertmanager"}}]'
        finally:
            await runner.cleanup()

    async def _take_message(self, request: web.Request) -> web.Response:
        self.messages.append((await request.json())["id"])
        return web.Response()

    async def _take_alerts(self, request: web.Request) -> web.Response:
        self.alerts = {alert["labels"]["id"] for alert in await request.json()}
        self.posts += 1
        return web.Response()


async def measure_incident(stage: Stage, system: str, name: str) -> Samples:
    """Measure one of `INCIDENTS` on a new agent. One further member stays well, and brings the news."""
    receivers = _Receivers()
    async with receivers.listening() as flag:
        arguments = [NO_RECORDER, *stage.arguments, flag]
        stage = replace(stage, size=stage.size + 1, failed=0, ours=True, arguments=arguments)
        async with stage.subject(system) as subject:
            await subject.join()
            await subject.expect_alive(stage.size)
            await subject.drain()
            crowd = subject.crowd
            accused = crowd.accusations
            started = time.monotonic()
            _begin(name, crowd)
            told = eventually(
                lambda: crowd.all_sent() and receivers.agree(),
                within=TOLD_WITHIN,
                what="the webhook has a message for each alert",
                every=0.5,
            )
            pause = await subject.pause(told)
            return {
                "pause": [pause],
                "accused": [crowd.accusations - accused],
                "messages": [len(receivers.messages)],
                "posts": [receivers.posts],
                "requests": [crowd.count_reports()],
                "time": [time.monotonic() - started],
            }


def _begin(name: str, crowd: Crowd) -> None:
    members = range(1, crowd.size)
    if name == OUTAGE:
        crowd.fail(members)
        return
    now = int(time.time())
    for member in members:
        numbers = [0] if name == ONE_KEY else range(MAX_KEYS * member, MAX_KEYS * (member + 1))
        # A key is a Unix time and two bytes. Random ones would repeat by chance.
        crowd.turn_unhealthy(member, [f"{(now << 16) + number:012x}" for number in numbers])

"""The agents of a story's sites, and the commands that people run at them.

The loop runs only within `Sites.run`, so that a command can block as it does in its own process.
"""

import asyncio
import json
import os
from base64 import b64encode
from contextlib import contextmanager
from dataclasses import replace
from http.client import HTTPMessage
from types import SimpleNamespace
from typing import Any, override
from unittest.mock import patch
from urllib.parse import urlencode
lazy from collections.abc import Callable, Coroutine, Iterator, Mapping

from agent.commands.rotation import rotate
from agent.commands.support.base import CommandError
from agent.commands.support.client import ApiError, Client, Response, refusal
from agent.config.blocks import WAN_TUNING, GossipTuning, Ports
from tests.agent.deployments.story import new_fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import DAY, Record
lazy from tests.agent.datacenters.story import Story
lazy from tests.agent.incidents.fleet import Fleet

__all__ = ["MASTER", "Sites", "new_sites"]

DISTANCE = 0.04
"""Seconds from one site to another."""
MASTER = "master"


@contextmanager
def new_sites(story: Story) -> Iterator[Sites]:
    """Configure the machines of a story. None runs yet."""
    record = Record(Plan(story.seed, story.names, (), expects_back=True))
    with new_fleet(record) as fleet, asyncio.Runner(loop_factory=lambda: fleet.loop) as runner:
        _configure(fleet, story)
        sites = Sites(fleet, runner)
        with (
            patch("agent.watches.script.run_program", sites.handle),
            # TLS is out of reach in virtual time.
            patch("agent.forward.forwarder.may_send_token", lambda _: story.has_acls),
        ):
            sites.run(fleet.listen())
            try:
                yield sites
            finally:
                sites.run(fleet.close())


def _configure(fleet: Fleet, story: Story) -> None:
    fleet.loop.network.distance = lambda a, b: 0.0 if a.name[0] == b.name[0] else DISTANCE
    fleet.loop.network.in_pieces = False
    fleet.has_full_servers = True
    fleet.reap_timeout = 3 * DAY
    fleet.settings |= {
        "bind_addr": "0.0.0.0",  # aiohttp would bind a real socket to any other
        "encrypt": _new_key(),
        "gossip_lan": GossipTuning(silence_grace=story.lan_grace),
        "gossip_wan": replace(WAN_TUNING, silence_grace=story.wan_grace),
        "rejoin_after_leave": True,
        "event_handlers": ("user:job=true", "latest:deploy=true"),
    }
    ips = {name: fleet.loop.machines[name].ip for name in story.names}
    for name, ip in ips.items():
        fleet.own_settings[name] = {
            "datacenter": name[0],
            "advertise_addr": ip,
            "retry_join": (ips[f"{name[0]}0"], ips[f"{name[0]}1"]),
        }
    for site, error in zip(story.sites, story.clock_errors, strict=False):
        fleet.clock_errors |= {f"{site}0": error, f"{site}1": error}
    for name in story.names if story.has_acls else ():
        # A late event must not use the agent's own token, which may do anything.
        fleet.own_settings[name] |= {"acl_datacenter": name[0], "acl_token": MASTER}
        fleet.own_settings[name] |= {"acl_master_token": MASTER} if name[1] == "0" else {}
    seeds = tuple(ips[f"{site}0"] for site in story.sites)
    for site in story.sites:
        fleet.own_settings[f"{site}0"] |= {
            "server": True,
            "bootstrap": True,
            "ports": Ports(serf_wan=8302, server=8300),
            "retry_join_wan": seeds[:1] if story.one_seed else seeds,
            "leave_on_terminate": story.leaves,
        }


def _new_key() -> str:
    return b64encode(os.urandom(32)).decode()


class Sites:
    """A fleet with blocking calls. `on_run` gets the machine and the payload of each handler."""

    def __init__(self, fleet: Fleet, runner: asyncio.Runner) -> None:
        self.fleet = fleet
        self.run = runner.run
        self.on_run: Callable[[str, str], None] = lambda _name, _version: None

    async def handle(self, *_: object, stdin: bytes, **__: object) -> int:
        """Stand in for a handler's program."""
        name = self.fleet.loop.here().name
        version = stdin.decode().strip()
        self.fleet.note(f"  {name} runs {version}")
        self.on_run(name, version)
        return 0

    def request(self, name: str, method: str, target: str, body: bytes = b"") -> tuple[int, bytes]:
        """See `Fleet.request`."""
        return self.run(self.fleet.request(name, method, target, body))

    def get(self, name: str, target: str) -> Any:
        """Return the JSON data with which a running agent answers."""
        return json.loads(self.request(name, "GET", target)[1])

    def rotate(self, name: str) -> tuple[int, str]:
        """Run ``gossip keyring -rotate``, and return its exit status and its output."""
        key = _new_key()
        lines: list[str] = []
        context: Any = SimpleNamespace(
            args=[key],
            json=False,
            client=lambda: _Client(self, name),
            print=lines.append,
            note=lambda _text: None,
        )
        try:
            with patch("agent.commands.rotation.asyncio", SimpleNamespace(run=_without_loop)):
                status = rotate(context, {})
        except (ApiError, CommandError) as error:
            return 1, str(error)
        if any(line.startswith("verify") for line in lines):  # all members use the key
            self.fleet.settings["encrypt"] = key  # for the machines that are rebuilt
        return status, "; ".join(lines)


def _without_loop(work: Coroutine[Any, Any, int]) -> int:
    """Run a coroutine that only blocks. A loop of its own would keep the fleet's from running."""
    try:
        work.send(None)
    except StopIteration as end:
        return int(end.value)
    raise RuntimeError("the command waits for a loop")


class _Client(Client):
    """A command's client of a simulated agent."""

    def __init__(self, sites: Sites, name: str) -> None:
        super().__init__(name)
        self._sites = sites
        self._name = name

    @override
    def request(
        self,
        method: str,
        path: str,
        query: Mapping[str, object] | None = None,
        *,
        body: bytes | None = None,
        **_: object,
    ) -> Response:
        target = f"{path}?{urlencode(query or {})}"
        status, data = self._sites.request(self._name, method, target, body or b"")
        if status != 200:
            raise refusal(status, data)
        return Response(self.address, HTTPMessage(), data)

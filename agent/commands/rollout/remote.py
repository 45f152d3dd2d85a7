"""Takes the steps of a rollout at the agent, and repeats them while the agent restarts."""

from __future__ import annotations

import json
import time
from base64 import b64encode
from typing import TYPE_CHECKING, Any, NamedTuple

from agent.commands.rollout.plan import in_groups
from agent.commands.support.client import ApiError, segment

if TYPE_CHECKING:
    from collections.abc import Mapping

    from agent.commands.rollout.options import Options
    from agent.commands.support.client import Client
    from gossip.consul_events import FiredEvent

__all__ = ["MAX_MEMBERS", "SHORT_WAIT", "AgentLostError", "Remote", "Sighting"]

MAX_MEMBERS = 32
"""Members in one request; the agent refuses more."""
SHORT_WAIT = 0.25
"""Seconds that a look waits at least, so that a member can answer."""
RETRY_PAUSE = 0.25
_TRY_LATER = {429, 503}
_NOT_THERE = {0, 502, 504}
"""The statuses without an answer, directly and behind a proxy."""


class AgentLostError(ApiError):
    """The agent did not take a step before the deadline."""


class Sighting(NamedTuple):
    """What the agent sees of one member.

    Attributes:
        receipt: as in the HTTP API. None if nothing shows that the member was sent its event.
        is_silent: it was asked for its report, and gave none.
        unhealthy: why it is not known to be healthy now, or an empty string.
        recovered: names the check that was critical last, if there was one.
    """

    status: int
    receipt: dict[str, Any] | None
    is_silent: bool = False
    healthy_for: float = 0.0
    unhealthy: str = ""
    recovered: str = ""


class Remote:
    """One rollout at one agent.

    Attributes:
        deadline: until this time of ``time.monotonic``, a step that gets no answer is repeated.
        newer: the ``ID`` and ``Payload`` of an event that has overtaken the rollout.
        gone: the members that have had their turns, and were not alive at the last look.
    """

    def __init__(self, client: Client, event: FiredEvent, options: Options) -> None:
        self.deadline = time.monotonic() + options.wait
        self.newer: dict[str, Any] | None = None
        self.gone: list[str] = []
        self._client = client
        self._event = event
        self._options = options
        self._filters = {k: v for k, v in options.selectors.items() if k in {"service", "tag"}}
        self._tags = {k: v for k, v in options.selectors.items() if k in {"where", "member-tag"}}
        self._has_answered = False  # before that, a missing agent is a wrong address
        self._state: dict[str, Any] = {"ID": event.id, "Payload": b64encode(event.payload).decode()}

    def plan(self) -> Any:
        """Return the agent's list of the rollout's members."""
        query = self._selectors()
        if self._options.may_exist:
            query["id"] = self._event.id
        return self._request("GET", f"/v1/internal/rollout/plan/{segment(self._event.name)}", query)

    def start(self) -> None:
        """Give the rollout its age, or find the one that it has."""
        self._state["Age"] = self._step("start")["Age"]

    def look(self, names: list[str], wait: float = 0.0) -> dict[str, Sighting]:
        """Look at some members, and for a newer event. With `wait`, their handlers get time to end."""
        if len(names) > MAX_MEMBERS:  # the groups of a large batch take turns
            wait = min(wait, SHORT_WAIT)
        sightings = {}
        for group in in_groups(names, MAX_MEMBERS) or [[]]:
            answer = self._step("look", Members=group, Wait=wait)
            self._state |= answer["Place"]
            self.newer = self.newer or answer["Newer"]
            self.gone = answer["Gone"]
            for name, seen in answer["Members"].items():
                health = (
                    seen.get("HealthyFor", 0.0),
                    seen.get("Unhealthy", ""),
                    seen.get("Recovered", ""),
                )
                sightings[name] = Sighting(seen["Status"], seen["Receipt"], seen["Silent"], *health)
        return sightings

    def send(self, names: list[str], *, absent: bool) -> list[str]:
        """Fire the events of some members. Return those that had one, although the plan said no."""
        return [
            name
            for group in in_groups(names, MAX_MEMBERS)
            for name in self._step("send", Members=group, Absent=absent)["Repeats"]
        ]

    def stop(self, failures: int) -> None:
        """Tell the pool at how many final failures the rollout has stopped."""
        self._step("stop", Failures=failures)

    def finish(self) -> bool:
        """Tell the pool that the rollout has succeeded. Return whether it is the retained event now."""
        return bool(self._step("finish").get("Retained"))

    def _selectors(self) -> dict[str, Any]:
        return self._options.selectors | ({"retain": "true"} if self._options.retains else {})

    def _step(self, step: str, **fields: object) -> Any:
        body = json.dumps(self._state | fields | {"Step": step}).encode()
        path = f"/v1/internal/rollout/step/{segment(self._event.name)}"
        query = self._selectors() if step == "finish" else self._filters
        if step == "send":
            query = query | self._tags
        return self._request("PUT", path, query, body)

    def _request(
        self, method: str, path: str, query: Mapping[str, object], body: bytes | None = None
    ) -> Any:
        """Return the JSON answer. The agent may be a member of the batch, and be restarting."""
        while True:
            try:
                response = self._client.request(method, path, query, body=body)
            except ApiError as error:
                is_gone = self._has_answered and error.status in _NOT_THERE
                if not is_gone and error.status not in _TRY_LATER:
                    raise
                if time.monotonic() >= self.deadline:
                    raise AgentLostError(str(error), status=error.status, sent=error.sent) from None
                time.sleep(RETRY_PAUSE)
            else:
                self._has_answered = True
                return response.json()

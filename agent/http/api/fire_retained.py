"""What ``?dc=*&retain`` adds to `agent.http.api.fire_everywhere`.

    before each datacenter   a retry must not undo a newer event there; see `agent.datacenters.late`
    after all answers        the datacenters must retain the same event, or the answer says that they do not
    at the very end          a datacenter without an answer is owed the event; see `agent.delivery.debts`

A request is a *retry* if this datacenter has a record of its ID. That record gives its age.
"""

import asyncio
import json
from math import inf
from typing import Any
from urllib.parse import urlencode
lazy from collections.abc import Collection, Iterable

from agent.datacenters.late import (
    Dated,
    guard_for,
    read_survey,
    rival_in,
    superseded,
    survey_target,
)
from agent.datacenters.rivals import Late, age_of, has_changed, survey
from agent.delivery.debts import UNLISTED, Debt, State
from agent.events.firing import JOIN_SHARE
from agent.events.retained import flags_of
from agent.forward.messages import Answer
from agent.http.api.fire_elsewhere import again
from agent.http.api.fire_options import event_selector, truth
from gossip.errors import GossipError
from gossip.system.machine import machine_of
lazy from agent.datacenters.rivals import Survey
lazy from agent.events.firing import FireOptions
lazy from agent.http.endpoint import Call
lazy from gossip.consul_events import FiredEvent

__all__ = ["Retaining"]

SPLIT = "the datacenters have different retained events; fire the one that you want with a new ID"
UNCOMPARED = "it is unknown whether this datacenter retains the same event as the others"
FORCE = "to fire it there all the same, use a new ID"
HAS_FAILED = "a handler has failed for it"
COMPARE_WAIT = 2.0
"""Seconds for each comparison after another event of the name has come."""
CROSSING_PAUSE = 1.0
"""Seconds before the second comparison. The other event may just be on its way."""

type _Results = dict[str, dict[str, Any]]
type _Retained = frozenset[tuple[str, str | None]] | None
"""The ID and payload of a datacenter's retained event, if it has one. None if that is unknown."""


class Retaining:
    """One request. `payload` is that of its `event` in base64."""

    def __init__(self, call: Call, event: FiredEvent, payload: str | None) -> None:
        self._call = call
        self._agent = call.agent
        self._event = event
        self._late = Late.of(event.name, event.id, event.payload, event_selector(call))
        self._payload = payload
        self._clock = call.agent.cluster.internals.event_time
        self._fired_at: float | None = None  # on the loop's clock, if this is a retry
        self._retained: dict[str, _Retained] = {}
        self._ours: Survey | None = None
        self._surveying = asyncio.Lock()

    # A retry

    async def date(self, options: FireOptions) -> None:
        """Find out whether the request is a retry. Call it before anything is fired."""
        agent, late = self._agent, self._late
        if not options.ident:
            return
        if agent.seeds.is_joining:
            await agent.seeds.joined(options.wait * JOIN_SHARE)
        await agent.cluster.internals.retained_events.up_to_date()
        age = age_of(agent, late.name, late.id)
        if age is None and options.may_be_used:  # a new agent lacks a replaced event
            age = inf if await agent.retries.is_logged_elsewhere(late.name, late.id) else None
        if age is not None:
            self._fired_at = asyncio.get_running_loop().time() - age

    async def admit(self, datacenter: str, wait: str) -> dict[str, object] | Answer:
        """Return further parameters for the request to a datacenter, or the answer in its place."""
        if self._fired_at is None or self._knows_repeats(datacenter):
            return {}
        target = survey_target(self._late, self._age(), {"dc": datacenter, "wait": wait})
        answer = await again(self._call, "GET", target, is_ours=True)
        if answer.status != 200:
            return {} if answer.status == 404 else answer  # 0.9.9 takes any retry
        try:
            theirs = read_survey(answer.body)
            if theirs.is_logged:
                return {}
            age = self._age()
            older = await self._older() if theirs.newer(age, ()) else ()
            rival = rival_in(theirs, Dated(age, older))
        except GossipError as error:
            return Answer(503, str(error).encode())
        if rival:
            return Answer(409, f"{superseded(datacenter, rival)}; {FORCE}".encode())
        return guard_for(theirs, self._age())

    def _age(self) -> float:
        assert self._fired_at is not None  # noqa: S101 - only a retry has an age
        return asyncio.get_running_loop().time() - self._fired_at

    def _knows_repeats(self, datacenter: str) -> bool:
        """Our own datacenter judges a retry by itself, as long as a member's log has the ID."""
        config, age = self._agent.config, self._age()
        return datacenter == config.datacenter and not config.event_retention <= age < inf

    async def _older(self) -> set[str]:
        async with self._surveying:
            self._ours = self._ours or await survey(self._agent, self._late, self._age())
        return self._ours.older_than(self._late.id)

    # Comparing the datacenters

    async def note(
        self, datacenter: str, answer: Answer, result: dict[str, Any], end: float
    ) -> None:
        """Note what a datacenter retains after its answer. `end` is the request's deadline."""
        if result.get("Retained"):
            self._retained[datacenter] = frozenset({(self._late.id, self._payload)})
        elif answer.status in {200, 409}:
            self._retained[datacenter] = await self._retained_in(datacenter, end)

    async def compare(self, results: _Results) -> None:
        """Add errors to the results, if the request leaves the datacenters on different events."""
        _compare_retained(results, self._retained)
        takers = [name for name, one in results.items() if one.get("Retained") and not one["Error"]]
        if len(takers) > 1 and self._may_have_crossed() and await self._differ(takers):
            await asyncio.sleep(CROSSING_PAUSE)
            if await self._differ(takers):
                for name in takers:
                    results[name]["Error"] = f"another event has crossed this one, so {SPLIT}"

    def _may_have_crossed(self) -> bool:
        """Of two events that arrive in opposite orders, one gets to the other's home in its request."""
        name, payload = self._event.name, self._event.payload
        return not self._is_held() or has_changed(self._agent, name, payload, self._clock)

    async def _differ(self, datacenters: Iterable[str]) -> bool:
        end = asyncio.get_running_loop().time() + COMPARE_WAIT
        found = await asyncio.gather(*(self._retained_in(name, end) for name in datacenters))
        return _count_payloads(found) > 1

    async def _retained_in(self, datacenter: str, end: float) -> _Retained:
        """Return what a datacenter retains for the request's name and selector."""
        query = urlencode({"dc": datacenter, "name": self._late.name}, errors="surrogateescape")
        flags = flags_of(self._late.selector)
        try:
            async with asyncio.timeout_at(end):
                answer = await again(self._call, "GET", f"/v1/event/retained?{query}")
            events = json.loads(answer.body)["Events"]
            return frozenset((one["ID"], one["Payload"]) for one in events if one["Flags"] == flags)
        except TimeoutError, ValueError, TypeError, KeyError:
            return None

    # Debts

    async def settle(self, results: _Results, missed: Collection[str]) -> None:
        """Owe the event to the `missed` datacenters, and mark their results. Others may have none."""
        agent, late = self._agent, self._late
        own = agent.config.datacenter
        known = agent.debts.of(late.name, late.id)
        others = {name: result for name, result in results.items() if name != own}
        # A retry may have made the event young again here, so a record has to keep its date.
        refused = {name for name in others.keys() - missed - known.keys() if others[name]["Error"]}
        refused = refused if self._fired_at is not None else set()
        has_error = bool(results.get(own, {}).get("Error"))
        if (
            not (missed or known or refused)
            or has_error
            or self._call.own_token
            or not self._is_held()
        ):
            return
        like = self._new_debt()
        changes = [
            like._replace(datacenter=name, state=State.FIRED)
            for name in others
            if others[name]["ID"]
        ]
        changes += (
            like._replace(datacenter=name).ended(State.WITHDRAWN, others[name]["Error"])
            for name in sorted(refused - {UNLISTED})
        )
        if any(map(_has_failure, results.values())):
            owed = (debt for debt in known.values() if debt.state is State.OWED)
            changes += (debt.ended(State.WITHDRAWN, HAS_FAILED) for debt in owed)
        elif missed:
            changes += agent.debts.new(like, missed, self._call.given_token)
        await agent.debts.record(changes)
        for name, debt in agent.debts.of(late.name, late.id).items():
            if name in missed and name in results and debt.state is State.OWED:
                results[name]["Owed"] = True

    def _new_debt(self) -> Debt:
        late = self._late
        age = age_of(self._agent, late.name, late.id) or 0.0
        if self._fired_at is not None:
            age = max(age, self._age())
        return Debt(
            late.name,
            late.id,
            "",
            is_unambiguous=truth(self._call, "unambiguous", default=False),
            fired_at=max(machine_of().wall() - age, 0.0),
        )

    def _is_held(self) -> bool:
        late = self._late
        held = self._agent.cluster.internals.retained_events.table.get((late.name, late.selector))
        return held is not None and held.id == late.id and not late.differs(held.payload)


def _has_failure(result: dict[str, Any]) -> bool:
    members = (result["Receipts"] or {}).get("Members", {})
    return any(receipt.get("State") == "failed" for receipt in members.values())


def _count_payloads(retained: Iterable[_Retained]) -> int:
    """A version that was deployed site by site has another ID at each, and is no split."""
    known = (events for events in retained if events is not None)
    return len({frozenset(payload for _, payload in events) for events in known})


def _compare_retained(results: _Results, retained: dict[str, _Retained]) -> None:
    """Add errors to the results of a late retry, if it leaves the datacenters on different events.

    One datacenter may take the retry as its newest event, while our own has long replaced it.
    """
    known = {events for events in retained.values() if events is not None}
    has_taker = any(result.get("Retained") for result in results.values())
    is_split = (len(known) if has_taker else _count_payloads(known)) > 1
    for datacenter, events in retained.items():
        result = results[datacenter]
        if events is None:
            result["Error"] = result["Error"] or UNCOMPARED
        elif is_split and result.get("Retained"):
            result["Error"] = f"retained here, but not everywhere, so {SPLIT}"
        elif is_split and not has_taker:
            result["Error"] = f"{result['Error'] or 'not retained'}, and {SPLIT}"

"""Delivers the retained events that this datacenter owes to others; see `agent.delivery.debts`.

The agent that took the client's request tries every `PAUSE` seconds, and so does each server. A
server waits while that sender is alive and has the client's token. Two attempts at once do no harm,
because they have one ID.

An attempt has the client's token, or none. It never has the agent's own. Both datacenters check it.
"""

import asyncio
import logging
import time
from itertools import groupby
from math import inf
lazy from collections.abc import Iterable

from agent.acl.rights import ANONYMOUS, AclError, Need
from agent.config.rule_language import Policy
from agent.datacenters.late import (
    Dated,
    DoubtError,
    guard_for,
    read_survey,
    replacement_in,
    rival_in,
    superseded,
    survey_target,
    target_of,
)
from agent.datacenters.rivals import Late, age_of, survey
from agent.datacenters.targets import targets_of
from agent.delivery.debts import UNLISTED, State
from agent.logs.lines import Value
from agent.model.entries import DENIED
from gossip.errors import GossipError
from gossip.events import MemberStatus
lazy from agent.agent import Agent
lazy from agent.delivery.debts import Debt
lazy from gossip.events import Member
lazy from gossip.system.tasks import Tasks
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["Payments"]

log = logging.getLogger(__name__)

PAUSE = 2.0
"""Seconds between attempts."""
REPEAT_INTERVAL = 300.0
"""Seconds between repeats of the notes while anything is owed."""
TIMEOUT = 8.0
"""Seconds for each request."""
AT_ONCE = 16
"""Event names that are offered to one datacenter at a time."""
REFUSAL_PATIENCE = 30.0
"""Seconds for which a token must be refused. Just after a cut, a server may be unable to look it up."""
DOUBT_PATIENCE = 300.0
"""Seconds for which a member that is down or silent holds an event up."""
LISTING_TIME = 120.0
"""Seconds after its start by which a server without seeds has been found by other datacenters."""
REPLACED = "the event has just been replaced"
CANNOT_TAKE = "its servers run Consul or an earlier release"

type _Owed = tuple[RetainedEvent, Debt]


class _RefusedError(GossipError):
    """Another datacenter has answered that it will not fire the event."""


class _UnreachedError(GossipError):
    """Another datacenter gives no answer, so its other debts can wait too."""


class Payments:
    """One agent's share of the work."""

    def __init__(self, agent: Agent, tasks: Tasks) -> None:
        self._agent = agent
        self._tasks = tasks
        self._debts = agent.debts
        self._news = asyncio.Event()
        self._paying: set[str] = set()
        self._failing_since: dict[Debt, float] = {}
        self._errors: dict[str, str] = {}  # the last that was logged for each datacenter
        self._informed: tuple[float, list[Member]] = -inf, []  # when, and the servers then
        self._debts.listen(self._news.set)

    async def run(self) -> None:
        """Pay until cancelled. Without a debt there is no timer."""
        while True:
            self._news.clear()
            if not self._debts.retained(State.OWED):
                self._failing_since.clear()
                self._errors.clear()
                await self._news.wait()
                self._informed = time.monotonic(), self._servers()
                continue
            await asyncio.sleep(PAUSE)
            self._keep_others_informed()
            if self._agent.config.server:
                await self._follow_datacenters()
            for datacenter in sorted({debt.datacenter for _, debt in self._ours()}):
                if datacenter not in self._paying:
                    self._paying.add(datacenter)
                    self._tasks.spawn(self._pay_all(datacenter))

    def _keep_others_informed(self) -> None:
        """A machine that is rebuilt quickly has lost the debts, and shows at most by its new tags."""
        at, servers = self._informed
        if self._servers() != servers or time.monotonic() > at + REPEAT_INTERVAL:
            self._informed = time.monotonic(), self._servers()
            self._debts.want_notes()

    def _servers(self) -> list[Member]:
        return self._agent.servers.lan_members()

    def _ours(self) -> list[_Owed]:
        owed = self._debts.retained(State.OWED)
        return [one for one in owed if one[1].datacenter != UNLISTED and self._is_ours(one[1])]

    def _is_ours(self, debt: Debt) -> bool:
        config = self._agent.config
        if debt.sender == config.node_name:
            return True
        sender = self._agent.cluster.member(debt.sender)
        is_alive = sender is not None and sender.status is MemberStatus.ALIVE
        return config.server and not (debt.has_token and is_alive)

    # Only servers know the datacenters

    async def _follow_datacenters(self) -> None:
        """Name the datacenters that no server had listed, and end the debts to retired ones."""
        agent = self._agent
        targets = targets_of(agent)
        is_settled = agent.cluster.internals.reports.uptime > LISTING_TIME
        is_whole = not targets["Warning"] and (is_settled or len(targets["Datacenters"]) > 1)
        changes: list[Debt] = []
        for _, debt in self._debts.retained(State.OWED):
            if debt.datacenter == UNLISTED:
                changes += (debt._replace(datacenter=name) for name in targets["CatchUp"])
                changes += [debt.ended(State.FIRED)] if is_whole else []
            elif debt.datacenter not in targets["Datacenters"]:
                if agent.wan and agent.wan.has_retired(debt.datacenter):
                    changes.append(debt.ended(State.WITHDRAWN, "the datacenter was retired"))
            elif debt.datacenter not in targets["CatchUp"] and agent.servers.of(debt.datacenter):
                changes.append(debt.ended(State.SKIPPED, CANNOT_TAKE))
        await self._debts.record(changes)

    # Attempts

    async def _pay_all(self, datacenter: str) -> None:
        """The events of one name go in home's order, since their selectors may overlap."""
        owed = [one for one in self._ours() if one[1].datacenter == datacenter]
        owed.sort(key=lambda one: one[0].name)
        names = iter([list(group) for _, group in groupby(owed, key=lambda one: one[0].name)])

        async def pay_names() -> None:
            for group in names:
                try:
                    await self._pay(group)
                except GossipError as error:
                    self._log_error(datacenter, str(error))
                    if isinstance(error, _UnreachedError):
                        return

        try:
            await asyncio.gather(*(pay_names() for _ in range(min(AT_ONCE, len(owed)))))
        finally:
            self._paying.discard(datacenter)

    def _log_error(self, datacenter: str, error: str) -> None:
        if self._errors.get(datacenter) != error:
            self._errors[datacenter] = error
            log.info("retained event still owed dc=%s error=%s", Value(datacenter), Value(error))

    async def _pay(self, owed: Iterable[_Owed]) -> None:
        for event, debt in owed:
            failing_since = self._failing_since.pop(debt, time.monotonic())
            try:
                ended = await self._offer(event, debt)
            except _RefusedError as error:
                ended = debt.ended(State.SKIPPED, str(error))
            except (AclError, DoubtError) as error:
                patience = REFUSAL_PATIENCE if isinstance(error, AclError) else DOUBT_PATIENCE
                if time.monotonic() < failing_since + patience:
                    self._failing_since[debt] = failing_since
                    raise
                ended = debt.ended(State.SKIPPED, self._reason_for(debt, error))
            await self._debts.record([ended])

    def _reason_for(self, debt: Debt, error: GossipError) -> str:
        if not isinstance(error, AclError):
            return str(error)
        has_token = self._debts.token_for(debt)
        whose = "the request's token" if has_token else "a request without a token"
        return f"{whose} is refused: {error}"

    async def _offer(self, event: RetainedEvent, debt: Debt) -> Debt:
        """Return how a debt ends. Raise `GossipError` if it does not end now."""
        agent = self._agent
        late = Late.of(event.name, event.id, event.payload, event.selector)
        target = survey_target(late, self._age_of(late), _at(debt))
        theirs = read_survey(await self._ask(debt, "GET", target))
        age = self._age_of(late)  # now, so that a slow answer can only add rivals
        if theirs.is_retained:
            return debt.ended(State.FIRED)
        ours = await survey(agent, late, age)
        if not ours.is_retained:
            raise GossipError(REPLACED)
        # An event that is owed there too will follow this one.
        queued = {
            one.id for one in ours.seen if debt.datacenter in self._debts.of(late.name, one.id)
        }
        older = ours.older_than(event.id)
        if replacement := replacement_in(ours, older | queued):
            return debt.ended(State.WITHDRAWN, f"replaced here by {replacement}")
        if rival := rival_in(theirs, Dated(age, older)):
            if theirs.find(event.id):
                return debt.ended(State.FIRED)  # only its answer was lost
            return debt.ended(State.SKIPPED, superseded(debt.datacenter, rival))
        await self._authorize(debt)
        options = {"retain": "", "serf": "false"} | guard_for(theirs, self._age_of(late))
        options |= {"unambiguous": "true"} if debt.is_unambiguous else {}
        target = target_of("/v1/event/fire/", late, _at(debt) | options)
        await self._ask(debt, "PUT", target, event.payload)
        return debt.ended(State.FIRED)

    def _age_of(self, late: Late) -> float:
        if (age := age_of(self._agent, late.name, late.id)) is None:
            raise GossipError(REPLACED)
        return age

    async def _authorize(self, debt: Debt) -> None:
        """The other datacenter may have no ACLs, or may have cached a token that is revoked."""
        if self._agent.config.acl_datacenter:
            rights = await self._agent.acl.rights(self._debts.token_for(debt) or ANONYMOUS)
            if not rights.grants(Need("event", Policy.WRITE, debt.name)):
                raise AclError(DENIED)

    async def _ask(self, debt: Debt, method: str, target: str, body: bytes = b"") -> bytes:
        """Return the body of a good answer."""
        try:
            answer = await self._agent.forwarder.request(
                debt.datacenter,
                method,
                target,
                body,
                token=self._debts.token_for(debt),
                deadline=asyncio.get_running_loop().time() + TIMEOUT,
                from_client=method == "PUT",  # `block_endpoints` applies to the fire
            )
        except GossipError as error:
            raise _UnreachedError(str(error)) from None
        if answer.status == 200:
            return answer.body
        text = answer.body.decode("utf-8", "replace")
        if answer.status >= 500 or answer.status == 429:
            raise _UnreachedError(text)
        if answer.status == 403:
            raise AclError(text)
        raise _RefusedError(CANNOT_TAKE if answer.status == 404 else text)


def _at(debt: Debt) -> dict[str, object]:
    return {"dc": debt.datacenter}

"""Disturb an agent and its handlers while events flow, and record a history for the judge."""

import asyncio
import contextlib
import random
import uuid
lazy from collections.abc import Callable
lazy from pathlib import Path

from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.agent.restarts.feed import MEMBERS, WITHIN, start_pool
from tests.agent.restarts.history import FAULTS, HANDLERS, Answer, Fault, Fired, judge, met
from tests.agent.restarts.witness import CONFIG, Handlers, Journal
lazy from simulations.local.agent import LocalAgent
lazy from tests.agent.restarts.history import History, Run

__all__ = ["disturb_handlers"]

HOLD = 0.5
"""Seconds that a held run, or an outage, goes on after the fault has met an event."""
MAX_PAUSE = 0.4
"""The most seconds between a sender's receipts and its next event."""
ENDINGS = (*(f"fails-{handler}" for handler in HANDLERS), *["succeeds"] * 9)
QUESTIONS = 32
"""Events that are asked about at once, at the end."""


async def disturb_handlers(
    cycles: int, folder: Path, *, seed: int, progress: Callable[[str], object] = lambda _: None
) -> tuple[History, list[str]]:
    """Give one of three agents a fault per cycle. Return the history and the violations.

    Every six cycles have each kind of fault. `seed` fixes the faults and the events that fail, but
    not the timing of the processes. `folder` must be empty.
    """
    dice, wrong = random.Random(seed), []
    async with contextlib.AsyncExitStack() as stack:
        journal = stack.enter_context(contextlib.closing(Journal(folder, MEMBERS)))
        ports = stack.enter_context(Ports())
        for name in MEMBERS:
            handlers = Handlers(folder / name, ports.take(), journal)
            stack.callback(handlers.stop_server)
            stack.callback(handlers.hold.unlink, missing_ok=True)
            await handlers.provide()
        sender, _, victim = await start_pool(folder, stack, CONFIG)
        trial, history = _Trial(journal, victim, handlers), journal.history
        senders = [
            asyncio.create_task(trial.keep_firing(agent, random.Random(dice.random())))
            for agent in (sender, victim)
        ]
        for task in senders:
            stack.callback(task.cancel)
        try:
            kinds: list[str] = []
            for cycle in range(cycles):
                kinds = kinds or dice.sample(list(FAULTS), len(FAULTS))
                # The first fault of a kind always meets a run. Later ones also hit other moments.
                is_held = cycle < len(FAULTS) or dice.random() < 0.5
                await asyncio.sleep(dice.uniform(0, MAX_PAUSE))
                await trial.disturb(kind := kinds.pop(), is_held=is_held)
                progress(f"{cycle + 1}/{cycles} {kind}: {len(history.fired)} events so far")
            trial.is_firing = False
            await asyncio.gather(*senders)
            progress("asking about every event again")
            await trial.finish(sender, victim)
        except (OSError, RuntimeError) as error:  # a timeout, or an agent that has ended
            wrong.append(f"stuck: {error}")
        journal.now()
    return history, wrong + judge(history)


class _Trial:
    """Fires the events and injects the faults of one history."""

    def __init__(self, journal: Journal, victim: LocalAgent, handlers: Handlers) -> None:
        self._journal, self._now, self._history = journal, journal.now, journal.history
        self._victim, self._handlers = victim, handlers
        self.is_firing = True

    async def keep_firing(self, agent: LocalAgent, dice: random.Random) -> None:
        """Fire one event after the other, so that their order is known."""
        while self.is_firing:
            with contextlib.suppress(OSError):
                await self._fire(agent, dice.choice(ENDINGS), dice.choice((0.1, 0.3, 1.0)))
            await asyncio.sleep(dice.uniform(0, MAX_PAUSE))

    async def disturb(self, kind: str, *, is_held: bool) -> None:
        """Inject a fault, and wait until each handler of the victim has run a later event."""
        name, handlers, held = self._victim.name, self._handlers, self._journal.held
        # Closing the server between two runs could reset a connection that it has not accepted.
        if is_held or kind == "outage":
            held.clear()
            handlers.hold.touch()
            await self._until(lambda: len(held) == len(HANDLERS), "each handler is held")
        fault = Fault(kind, name, self._now())
        self._history.faults.append(fault)
        asyncio.get_running_loop().call_later(HOLD, handlers.hold.unlink, True)
        await asyncio.gather(self._inject(fault), asyncio.sleep(HOLD))
        fault.end = self._now()

        def is_later(run: Run) -> bool:
            fired = map(self._history.fired.get, run.events)
            return any(event and event.at > fault.end for event in fired)

        await self._until_each(name, is_later, f"runs new events after the fault {kind}")

    async def finish(self, sender: LocalAgent, victim: LocalAgent) -> None:
        """Fire each kind of event without faults, ask about all again, and let the runs end."""
        for ending in dict.fromkeys(ENDINGS):
            await self._fire(sender, ending, WITHIN)
        names = sorted({answer.event for answer in self._history.answers})
        for first in range(0, len(names), QUESTIONS):
            batch = names[first : first + QUESTIONS]
            await asyncio.gather(*(self._ask(sender, name, WITHIN) for name in batch))
        for agent in (victim, sender):  # the runs of these events carry the last counts
            await self._until_handled(await self._fire(agent, "succeeds", WITHIN))

    async def _inject(self, fault: Fault) -> None:
        victim, handlers = self._victim, self._handlers
        if not victim.process.running:
            raise RuntimeError(f"the victim ended by itself{victim.process.tail()}")
        match fault.kind:
            case "kill" | "stop":
                await (
                    victim.process.kill() if fault.kind == "kill" else victim.process.stop(WITHIN)
                )
                await victim.restart(WITHIN)
                await eventually(self._has_rejoined, within=WITHIN, what="the victim rejoins")
            case "edit" | "rotate":
                handlers.changes[fault.kind] += 1
                handlers.configure()
                await victim.call("PUT", "/v1/agent/reload", within=WITHIN)
            case _:
                (handlers.stop_server if fault.kind == "outage" else handlers.program.unlink)()
                await self._until(lambda: met(self._history, fault), "an event meets the fault")
                await asyncio.sleep(2 * HOLD)  # a held run ends first
                await handlers.provide()

    async def _has_rejoined(self) -> bool:
        return await self._victim.alive() == set(MEMBERS)

    async def _fire(self, agent: LocalAgent, ending: str, wait: float) -> str:
        name = f"{agent.name}-{len(self._history.fired):05}-{ending}"
        self._history.fired[name] = Fired(f"{agent.name}-{agent.process.pid}", self._now())
        await self._ask(agent, name, wait)
        return name

    async def _ask(self, agent: LocalAgent, name: str, wait: float) -> None:
        start, ident = self._now(), uuid.uuid5(uuid.NAMESPACE_OID, name)
        path = f"/v1/event/fire/{name}?id={ident}&receipts=handled&wait={wait:g}s"
        if receipts := (await agent.call("PUT", path, within=wait + WITHIN)).json()["Receipts"]:
            self._history.answers.append(Answer(name, agent.name, start, self._now(), receipts))

    async def _until(self, condition: Callable[[], bool], what: str) -> None:
        await eventually(lambda: self._now() and condition(), within=WITHIN, what=what, every=0.05)

    async def _until_handled(self, name: str) -> None:
        for member in MEMBERS:
            await self._until_each(member, lambda run: name in run.events, f"has run {name}")

    async def _until_each(self, member: str, test: Callable[[Run], bool], what: str) -> None:
        """Wait until each handler of `member` has ended a run that passes `test`."""

        def have_all() -> bool:
            runs = (r for r in self._history.runs if r.member == member and r.status is not None)
            return {run.handler for run in runs if test(run)} == set(HANDLERS)

        await self._until(have_all, f"each handler of {member} {what}")

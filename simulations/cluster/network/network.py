"""Network faults between the machines of an experiment.

Faults refer to node names, but kernel rules refer to addresses. The rules are rebuilt whenever a
fault or an address changes. So are the relay's slow links.
"""

import asyncio
import json
from collections import Counter
from dataclasses import asdict, replace
from typing import Any
lazy from collections.abc import Callable, Iterable, Mapping
lazy from pathlib import Path

from simulations.cluster.network.machines import RELAY_DEVICE
from simulations.cluster.network.nftables import Among, Rule, packet_counts, replace_rules
from simulations.cluster.network.relay import MAX_HELD
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.wait import eventually
from simulations.plans.active import CUTS, ActiveFaults
from simulations.world.network import Weather
lazy from simulations.cluster.network.machines import Router
lazy from simulations.plans.active import Fault

__all__ = ["BY_RULES", "BY_THE_RELAY", "Network"]

BY_RULES = ("loss", *CUTS)
BY_THE_RELAY = ("duplicate", "reorder", "delay")
ANSWER_WITHIN = 30.0
"""Seconds for the relay to confirm a change."""
LAST_ANSWER_WITHIN = 5.0
"""Seconds for the relay to give its counters at the end, also after Ctrl-C."""
DRAIN_MARGIN = 0.1
"""Seconds by which a busy relay may be late with the last segment of a slow link."""


class Network:
    """Puts the network faults among `faults` into effect, and counts what they do.

    Without a `router`, the network is shared and faults have no effect. `addresses` returns each
    node's address. The relay logs to `folder`.

    Attributes:
        packets: the packets that each fault has touched, up to the last change.
        warnings: after `close`, sentences about the packets that were lost without a fault.
    """

    def __init__(
        self, router: Router | None, addresses: Callable[[], Mapping[str, str]], folder: Path
    ) -> None:
        self.faults = ActiveFaults()
        self.packets: Counter[Fault] = Counter()
        self.warnings: list[str] = []
        self._router = router
        self._addresses = addresses
        self._folder = folder
        self._dead: set[str] = set()
        self._owners: list[Fault | None] = []
        """The fault for which each kernel rule counts."""
        self._relay: Process | None = None
        self._relayed: list[Fault] = []
        self._relay_counts: Counter[str] = Counter()
        self._weather = Weather(latency=0.0)
        """What the faults in `_relayed` do to all packets."""
        self._has_had_link = False
        self._draining: asyncio.Task[None] | None = None
        self._changes = 0
        self._turn = asyncio.Lock()

    async def start_relay(self) -> None:
        """Start the process that delays, reorders and duplicates packets."""
        assert self._router is not None  # noqa: S101 - checked with the plan
        self._router.make_relay_device()
        command = [*python_module("simulations.cluster.network.relay"), RELAY_DEVICE]
        self._relay = Process("relay", command, log=self._folder / "relay", commanded=True)
        await self._relay.start()

    async def close(self) -> None:
        """Count what the relay's queues have dropped, and end it."""
        if self._draining is not None:
            self._draining.cancel()
            await asyncio.gather(self._draining, return_exceptions=True)
        if self._relay is None:
            return
        try:
            if self._changes:
                await self._warn_of_drops()
        except OSError as error:
            self.warnings.append(f"The relay may have dropped packets, and cannot tell: {error}")
        finally:
            await self._relay.close()

    async def apply(self) -> None:
        """Follow a change of `faults`. Raise OSError if the kernel refuses or the relay is gone."""
        self.write_rules()
        async with self._turn:
            await self._tell_relay()

    # Loss and cuts

    def bury(self, names: Iterable[str]) -> None:
        """Drop all traffic to and from these nodes until `revive`. A heal does not end this."""
        self._dead.update(names)
        self.write_rules()

    def revive(self, name: str) -> None:
        """Connect a node that is about to start, under the faults that name it."""
        self._dead.discard(name)
        self.write_rules()
        if any(fault.step.is_slow_link for fault in self._relayed):  # the address may be new
            self._send_to_relay()

    def write_rules(self) -> None:
        """Rebuild the kernel rules from the current faults and addresses."""
        if self._router is None:
            return
        addresses = self._addresses()
        rules = [(f, rule) for f in self.faults.of(*BY_RULES) for rule in _rules(f, addresses)]
        certain = [(fault, rule) for fault, rule in rules if rule.rate == 1]
        dead = _among(self._dead, addresses)
        # Rules that drop every packet count first and drop last, so that no fault hides another.
        owned: list[tuple[Fault | None, Rule]] = [
            *((fault, replace(rule, only_counts=True)) for fault, rule in certain),
            *((fault, rule) for fault, rule in rules if rule.rate < 1),
            *((None, rule) for _, rule in certain),
            *((None, rule) for rule in (Rule(source=dead), Rule(target=dead)) if self._dead),
        ]
        counts = packet_counts() if self._owners else []
        replace_rules([rule for _, rule in owned], passing=RELAY_DEVICE if self._relay else "")
        for fault, count in zip(self._owners, counts, strict=True):
            if fault is not None:
                self.packets[fault] += count
        self._owners = [fault for fault, _ in owned]

    # Delay, reordering and duplication

    def relay_counts(self) -> dict[str, int]:
        """Return the relay's counters as of the last weather change."""
        return dict(self._relay_counts)

    async def _tell_relay(self) -> None:
        faults = self.faults.of(*BY_THE_RELAY)
        if self._relay is None or self._router is None or faults == self._relayed:
            return
        weather = self.faults.weather(Weather(latency=0.0))
        self._weather = replace(weather, loss=0.0)  # rules do that
        before, self._relayed = self._relayed, faults
        self._send_to_relay()
        if self._draining is not None:
            self._draining.cancel()
            self._draining = None
        self._has_had_link |= any(fault.step.is_slow_link for fault in faults)
        # After a slow link, only the relay's answer tells when packets may bypass it again.
        if faults or not self._has_had_link:
            await self._router.relay(on=bool(faults))
        status = await self._relay_status(ANSWER_WITHIN)
        self._count(before, Counter(status["counts"]), status["links"])
        if faults:
            return
        if status["empty_in"]:
            self._draining = asyncio.create_task(self._bypass_relay_after(status["empty_in"]))
        else:
            await self._router.relay(on=False)

    async def _relay_status(self, within: float) -> dict[str, Any]:
        """Return the relay's answer to the last line that it was sent. Raises TimeoutError."""
        relay = self._relay
        assert relay is not None  # noqa: S101 - checked with the plan

        def answers() -> list[str]:
            return [line for line in relay.log.read_text().splitlines() if line.endswith("}")]

        await eventually(
            lambda: len(answers()) >= self._changes,
            within=within,
            what=lambda: f"the relay confirms a change{relay.tail()}",
            every=0.01,
        )
        return dict(json.loads(answers()[-1]))

    async def _warn_of_drops(self) -> None:
        """Report the losses of our own queues, for which a program would otherwise be blamed."""
        assert self._router is not None  # noqa: S101 - there is a relay
        self._warn_of(self._router.dropped_before_relay(), "they came faster than it could read")
        self._send_to_relay()  # a run that was stopped early has no current counters
        status = await self._relay_status(LAST_ANSWER_WITHIN)
        overflowed = status["counts"].get("packets_overflowed", 0)
        self._warn_of(overflowed, f"it holds at most {MAX_HELD} at a time")

    def _warn_of(self, dropped: int, why: str) -> None:
        if dropped:
            self.warnings.append(
                f"The relay that delays packets lost {dropped} of them, because {why}. "
                "The plan did not ask for this loss: send less during a delay, reorder or duplicate."
            )

    def _send_to_relay(self) -> None:
        assert self._relay is not None  # noqa: S101 - checked with the plan
        addresses = self._addresses()
        links = {
            fault.number: (
                [addresses[name] for name in fault.nodes],
                fault.step.delay,
                fault.step.jitter,
            )
            for fault in self._relayed
            if fault.step.is_slow_link
        }
        self._relay.send(json.dumps({"weather": asdict(self._weather), "links": links}))
        self._changes += 1

    async def _bypass_relay_after(self, seconds: float) -> None:
        """Wait for the segments on slow links, which later ones would otherwise overtake."""
        assert self._router is not None  # noqa: S101 - there is a relay
        await asyncio.sleep(seconds + DRAIN_MARGIN)
        async with self._turn:
            await self._router.relay(on=False)

    def _count(
        self, faults: Iterable[Fault], counts: Counter[str], on_links: Mapping[str, int]
    ) -> None:
        """Update `packets` for the faults that were in force until the relay gave these totals."""
        new, self._relay_counts = counts - self._relay_counts, counts
        touched = {
            "delay": new["packets_relayed"] - new["packets_duplicated"],
            "duplicate": new["packets_duplicated"],
            "reorder": new["packets_reordered"],
        }
        for fault in faults:
            if fault.step.is_slow_link:
                self.packets[fault] = on_links[str(fault.number)]
            else:
                self.packets[fault] += touched[fault.step.do]


def _among(names: Iterable[str], addresses: Mapping[str, str]) -> Among:
    return Among(frozenset(addresses[name] for name in names))


def _rules(fault: Fault, addresses: Mapping[str, str]) -> list[Rule]:
    """Return the rules of a fault. No packet matches two of them."""
    step, nodes = fault.step, _among(fault.nodes, addresses)
    if step.is_lossy_link:
        return [Rule(nodes, _among(fault.to, addresses), rate=step.rate)]
    if step.do == "loss":
        return [Rule(target=nodes if step.nodes else None, rate=step.rate)]
    if step.do == "cut":
        return [Rule(nodes, _among(fault.to, addresses), udp_only=step.udp_only)]
    rest = replace(_among(fault.nodes | fault.to, addresses), all_but=True)
    sides = (nodes, _among(fault.to - fault.nodes, addresses), rest)
    return [Rule(side, replace(side, all_but=not side.all_but)) for side in sides]

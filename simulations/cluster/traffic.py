"""Read how much the agents of a run have sent, before the first step and at the end of the plan."""

import asyncio
import re

from simulations.cluster.results.record import Sent
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.observe import Observer
lazy from simulations.cluster.pool import Pool
lazy from simulations.cluster.results.record import Record

__all__ = ["Traffic"]

LEAD = 0.5
"""Seconds from the first reading to the first step, which the agents' answers must not delay."""
ANSWER_WITHIN = 10.0
_PACKETS = re.compile(rb"^gossip_packets_sent_total\S* (\S+)$", re.MULTILINE)
_BYTES = re.compile(rb"^consul_memberlist_(?:udp|tcp)_sent (\S+)$", re.MULTILINE)


class Traffic:
    """Fills `Record.sent` from the agents' metrics."""

    def __init__(self, pool: Pool, observer: Observer, record: Record) -> None:
        self._pool = pool
        self._observer = observer
        self._record = record

    async def prepare(self) -> None:
        """Take a reading just before second 0, for a plan whose first step comes at once.

        An agent also loads its code for metrics on the first request, which would disturb a step.
        """
        found = await self._read()
        self._record.sent.before = {name: Sent(0.0, *sent) for name, sent in found.items()}

    async def count(self) -> None:
        """Take the readings during the plan. Start this at second 0."""
        plan = self._pool.plan
        if plan.first_step_at > LEAD:
            self._record.sent.before = await self._read_at(plan.first_step_at - LEAD)
        self._record.sent.after = await self._read_at(plan.seconds)

    async def _read_at(self, second: float) -> dict[str, Sent]:
        await asyncio.sleep(second - self._observer.now)
        at = self._observer.now
        return {name: Sent(at, *sent) for name, sent in (await self._read()).items()}

    async def _read(self) -> dict[str, tuple[int, int]]:
        """Return the packets and bytes of each agent that no step has stopped, paused or started."""
        hosts = [host for host in self._pool.running() if self._is_undisturbed(host)]
        answers = await asyncio.gather(*map(_sent_by, hosts))
        found = {host.name: sent for host, sent in zip(hosts, answers, strict=True) if sent}
        silent = [host for host in hosts if host.name not in found and self._is_undisturbed(host)]
        if silent:
            self._record.warnings.append(
                f"The traffic leaves out {len(silent)} of {len(hosts)} agents, such as "
                f"{silent[0].name}, which did not report their metrics."
            )
        return found

    def _is_undisturbed(self, host: Host) -> bool:
        lives = self._record.lives.get(host.name, ())
        was_paused = bool(self._record.pauses_of(host.name))
        return not was_paused and all(not life.began and life.ended is None for life in lives)


async def _sent_by(host: Host) -> tuple[int, int] | None:
    """Return an agent's packets and bytes since its start, or None if it does not tell."""
    try:
        path = "/v1/agent/metrics?format=prometheus"
        text = (await host.agent.call("GET", path, within=ANSWER_WITHIN)).body
    except OSError:
        return None
    packets, sizes = _PACKETS.findall(text), _BYTES.findall(text)
    return (sum(map(int, packets)), sum(map(int, sizes))) if packets and sizes else None

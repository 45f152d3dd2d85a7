"""Plays five incidents on agent processes, each in a network namespace of its own.

Use it in a file that `run_in_own_network("router", ...)` runs::

    async with stage(tmp_path) as play:
        async for story, change in play.stories():
            ...  # `play.observer` has just reported `change`

Each story is played once and must name its true cause. The exception is `overloaded`, which takes
rounds, because an accuser is blamed only after three mistakes.
"""

import asyncio
import json
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

from simulations.cluster.cluster import all_see
from simulations.cluster.network.machines import Router
from simulations.cluster.network.nftables import Among, Rule, replace_rules
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent
from simulations.local.wait import eventually

__all__ = ["Playbook", "stage"]

PATIENCE = 60.0
ROUNDS = 20
NO_CAUSE = ("did not see", "may be on this side", "no answer over UDP", "did not answer in time")
"""Diagnoses which only say that the member did not answer."""
TIMING = {
    "gossip_interval": "50ms",
    "probe_interval": "300ms",
    "probe_timeout": "150ms",
    "suspicion_mult": 5,  # waits for all four others to probe, including the observer
}


@asynccontextmanager
async def stage(folder):
    """Start and join web-1 to web-5. Only gossip is routed, so faults never affect HTTP."""
    config = folder / "timing.json"
    http = {"allow_write_http_from": ["10.77.255.254/32"]}  # the router, where the test runs
    config.write_text(json.dumps({"gossip_lan": TIMING, "http_config": http}))
    router, agents = Router(), []
    async with AsyncExitStack() as stack:
        for number in range(1, 6):
            machine = await router.new_machine()
            stack.callback(machine.close)
            agent = LocalAgent(
                f"web-{number}",
                DEFAULT_COMMAND,
                http_port=8500,
                gossip_port=8301,
                folder=folder / f"web-{number}",
                host=machine.address,
                arguments=[f"-config-file={config}"],
                namespace=machine.namespace,
                fork=True,
            )
            stack.push_async_callback(agent.process.close)
            agents.append(agent)
            await agent.start()
        await asyncio.gather(*(agent.ready(PATIENCE) for agent in agents))
        play = Playbook(agents)
        await play.recover()
        yield play


def _lacks_evidence(change):
    """Whether a failure names no cause, and the observer had no undisturbed probe to go by."""
    disturbed = not change["Probe"] or change["Stalled"] or change["Score"]
    return disturbed and any(phrase in change["Text"] for phrase in NO_CAUSE)


class Playbook:
    """The incidents, as web-1 (`observer`) sees them."""

    def __init__(self, agents):
        self.agents = agents
        self.observer = agents[0]
        self._index = 0

    async def stories(self):
        """Yield each story's name and its decisive change, while the fault still lasts."""
        _, two, three, four, five = self.agents
        # Deaf members come last: their accusations would be evidence in the next story.
        for play, victim, phrase in (
            (self.paused, three, "did not run"),
            (self.returned, two, "came back"),
            (self.killed, two, "its process ended"),
            (self.overloaded, four, "the trouble is probably at web-4"),
            (self.deaf, five, "heard nothing"),
        ):
            await self.recover()
            change = await play(victim)
            assert phrase in change["Text"] or _lacks_evidence(change), change
            yield play.__name__, change

    async def recover(self):
        """End all faults, and wait until all agents see each other alive."""
        replace_rules([])
        for agent in self.agents:
            if not agent.process.running:
                await agent.restart(PATIENCE)
            agent.process.resume()
        for agent in self.agents[1:] * 2:  # the second round spreads the refutations
            await agent.join([self.observer.gossip])
        await all_see(self.agents, {agent.name for agent in self.agents}, within=PATIENCE)
        self._index = (await self.observer.call("GET", "/v1/agent/changes")).index

    async def killed(self, victim):
        await victim.process.kill()
        return await self._change(Member=victim.name, After="failed")

    async def paused(self, victim):
        victim.process.pause()
        return await self._change(Member=victim.name, After="failed")

    async def deaf(self, victim):
        """Drop its input. It fires events, as its probes soon become too rare to be heard."""
        replace_rules([Rule(target=Among(frozenset([victim.gossip[0]])))])
        fire = partial(victim.call, "PUT", "/v1/event/fire/noise", check=False)
        return await self._change(Member=victim.name, After="failed", meanwhile=fire)

    async def overloaded(self, victim):
        """Drop its input, as a full receive queue does. Each round ends when it accuses somebody.

        Starving it of CPU would not do: an agent that notices its stalls accuses nobody. If it
        fails before the observer hears an accusation of another member, that round is over too.
        """
        refuted = {"Before": "suspect", "After": "alive", "Accusers": [victim.name]}
        for _ in range(ROUNDS):
            replace_rules([Rule(target=Among(frozenset([victim.gossip[0]])))])
            change = await self._change(refuted, Member=victim.name, After="failed")
            if "the trouble is probably at" in change["Text"]:
                return change
            await self.recover()
        raise AssertionError(f"nobody was blamed in {ROUNDS} rounds: {change}")

    async def returned(self, victim):
        await victim.leave(PATIENCE)
        await self._change(Member=victim.name, After="left")
        await victim.restart(PATIENCE)
        await victim.join([self.observer.gossip])
        return await self._change(Member=victim.name, Before="left", After="alive")

    async def command(self, *argv):
        """Run a command against the observer and return its output."""
        *words, argument = argv
        process = await asyncio.create_subprocess_exec(
            *DEFAULT_COMMAND, *words, f"-http-addr={self.observer.url}", argument,
            stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        out, _ = await process.communicate()
        assert process.returncode == 0
        return out.decode()

    async def _change(self, *alternatives, meanwhile=None, **fields):
        def matches(change):
            return any(change | one == change for one in (*alternatives, fields))

        async def found():
            if meanwhile:
                await meanwhile()
            answer = await self.observer.call("GET", f"/v1/agent/changes?since={self._index}")
            return next(filter(matches, answer.json()), None)

        return await eventually(found, within=PATIENCE, what=f"a change with {fields}", every=0.05)

"""Plays five incidents on agent processes, each in a network namespace of its own.

Use it in a file that `run_in_own_network("router", ...)` runs::

    async with stage(tmp_path) as play:
        async for story, change in play.stories():
            ...  # `play.observer` has just reported `change`

A story is repeated until it reads right: an accuser is blamed only after three mistakes, and an
overloaded test machine can distort the evidence.
"""

import asyncio
import json
from contextlib import AsyncExitStack, asynccontextmanager

from simulations.cluster.cluster import DEFAULT_COMMAND, all_see
from simulations.cluster.machines import Router
from simulations.cluster.nftables import Among, Rule, replace_rules
from simulations.local.agent import LocalAgent
from simulations.local.wait import eventually

__all__ = ["Playbook", "stage"]

PATIENCE = 60.0
ATTEMPTS = 20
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
                enter=machine.enter,
            )
            stack.push_async_callback(agent.process.close)
            agents.append(agent)
            await agent.start()
        await asyncio.gather(*(agent.ready(PATIENCE) for agent in agents))
        play = Playbook(agents)
        await play.recover()
        yield play


class Playbook:
    """The incidents, as web-1 (`observer`) sees them."""

    def __init__(self, agents):
        self.agents = agents
        self.observer = agents[0]
        self._index = 0

    async def stories(self):
        """Yield each story's name and its decisive change, while the fault still lasts."""
        _, two, three, four, five = self.agents
        for play, victim, phrase in (
            (self.returned, two, "came back"),
            (self.paused, three, "did not run"),
            (self.overloaded, four, "the trouble is probably at web-4"),
            (self.deaf, five, "heard nothing"),
            (self.killed, two, "its process ended"),
        ):
            for _ in range(ATTEMPTS):
                await self.recover()
                change = await play(victim)
                if phrase in change["Text"]:
                    break
            assert phrase in change["Text"], change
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
        replace_rules([Rule(target=Among(frozenset([victim.gossip[0]])))])
        return await self._change(Member=victim.name, After="failed")

    async def overloaded(self, victim):
        """Drop its input until it accuses somebody, as a full receive queue does.

        Starving it of CPU would not do: an agent that notices its stalls accuses nobody. If it
        fails before the observer hears an accusation of another member, this round is over too.
        """
        replace_rules([Rule(target=Among(frozenset([victim.gossip[0]])))])
        refuted = {"Before": "suspect", "After": "alive", "Accusers": [victim.name]}
        return await self._change(refuted, Member=victim.name, After="failed")

    async def returned(self, victim):
        await victim.leave(PATIENCE)
        await victim.restart(PATIENCE)
        await victim.join([self.observer.gossip])
        await all_see([self.observer], {agent.name for agent in self.agents}, within=PATIENCE)
        path = f"/v1/agent/members/{victim.name}/history"
        return (await self.observer.call("GET", path)).json()[0]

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

    async def _change(self, *alternatives, **fields):
        def matches(change):
            return any(change | one == change for one in (*alternatives, fields))

        async def found():
            answer = await self.observer.call("GET", f"/v1/agent/changes?since={self._index}")
            return next(filter(matches, answer.json()), None)

        return await eventually(found, within=PATIENCE, what=f"a change with {fields}", every=0.05)

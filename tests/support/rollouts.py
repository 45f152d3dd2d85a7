"""Real agents with a ``deploy`` handler, and the commands that roll out to them."""

import asyncio
import os
import re
import shlex
import subprocess
import sys

from gossip.wire.address import join_host_port
from simulations.cluster.cluster import all_see
from simulations.local.agent import DEFAULT_COMMAND, our_agent

WITHIN = 45
UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")
# It notes each version. It fails if NAME.broken exists, and does not end while NAME.slow does.
HANDLER = (
    "cd {folder}; cat >>$SERF_SELF_NAME.ran; while [ -e $SERF_SELF_NAME.slow ]; do sleep .05; done; "
    "[ ! -e $SERF_SELF_NAME.broken ] || {{ echo no space left on device >&2; exit 3; }}"
)


class Pool:
    def __init__(self, folder, ports, stack, at="web-1"):
        self.at = at
        self.folder, self.ports, self.stack, self.agents = folder, ports, stack, {}

    async def add(self, name, app="web", command=DEFAULT_COMMAND, handles="deploy", flags=()):
        handler = f"-event-handler=latest:{handles}={HANDLER.format(folder=self.folder)}"
        (self.folder / f"{name}.ran").touch()
        agent = self.agents[name] = our_agent(
            name, ports=self.ports, folder=self.folder / name, server=False, command=command,
            arguments=[f"-tag=app={app}", handler, *flags], fork=True,
        )  # fmt: skip
        self.stack.push_async_callback(agent.process.close)
        await agent.restart(WITHIN)

    async def join(self):
        first, *others = agents = list(self.agents.values())
        for agent in others:
            await agent.join([first.gossip])
        await all_see(agents, set(self.agents), within=WITHIN)

    def ran(self):
        return {name: (self.folder / f"{name}.ran").read_text().split() for name in self.agents}

    async def start(self, command, at, output=None):
        return await asyncio.create_subprocess_exec(
            sys.executable, "-m", "agent", *shlex.split(command)[1:],
            env=os.environ | {"CONSUL_HTTP_ADDR": join_host_port(*self.agents[at].http)},
            stdout=output or subprocess.PIPE, stderr=subprocess.PIPE if output else subprocess.STDOUT,
        )  # fmt: skip

    async def run(self, command, at=None):
        return await result(await self.start(command, at or self.at))


async def result(process):
    output, _ = await process.communicate()
    return process.returncode, output.decode()


def going_on(output):
    return output.partition("To resume: ")[2].strip()

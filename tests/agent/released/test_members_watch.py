"""A handler of a ``members`` watch. It needs a real daemon, which orders the watches and the join."""

import json

from simulations.local.agent import our_agent
from tests.support.agents import eventually, running

HANDLER = 'cd "$0"; cat >new; [ -e first ] || cp new first; mv new backends'


def names_in(file):
    return sorted(one["Name"] for one in json.loads(file.read_text()))


async def test_the_first_run_gets_the_whole_pool(tmp_path, ports):
    """A run with the agent alone would empty a load balancer."""
    watch = {"type": "members", "args": ["sh", "-c", HANDLER, str(tmp_path)]}
    config = tmp_path / "watch.json"
    config.write_text(json.dumps({"watches": [watch]}))
    backends = tmp_path / "backends"
    async with running("web-1") as seed:
        flags = [f"-config-file={config}", f"-retry-join={seed.gossip}"]
        proxy = our_agent(
            "proxy", ports=ports, folder=tmp_path, server=False, arguments=flags, fork=True
        )
        try:
            await proxy.restart(within=60)
            await eventually(lambda: backends.exists() and "web-1" in names_in(backends), within=45)
        finally:
            await proxy.process.close()

    assert names_in(tmp_path / "first") == ["proxy", "web-1"]
    assert names_in(backends) == ["proxy", "web-1"]

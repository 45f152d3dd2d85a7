"""Every command succeeds once in a fresh process, where a missing import cannot hide."""

import asyncio
import json
import shutil
import signal
import subprocess
import sys
from base64 import b64encode
from itertools import chain
from urllib.parse import urlsplit

import pytest

from agent.commands import COMMANDS
from agent.commands.support.base import command_of
from gossip import Cluster, Config
from simulations.__main__ import command_line
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.wait import eventually
from tests import ROOT
from tests.support import internals
from tests.support.clients import ours, settings
from tests.support.etcd import etcd_cluster, opened, put
from tests.support.installed import add_own_modules, gossip

KEY = bytes(16)
PLAN = {"nodes": 2, "seconds": 1, "settings": {"probe_interval": 0.2, "probe_timeout": 0.1}}
ALONE = [
    "completion bash",
    "completion fish",
    "completion zsh",
    "decode 0b81a55365714e6f0c",
    "init -dir=pool -datacenter=prod",
    "keygen",
    "record replay -set=suspicion_mult=8 -until=5 -explain=db old.rec",
    "simulate campaign --seeds 1 --minutes 0.2",
    "simulate cluster --plan plan.json",
    "simulate compare plan.json --seeds 1",
    "simulate examples",
    "simulate fuzz --entry packet --inputs 10",
    "simulate model --members 8",
    "simulate plan 1",
    "simulate replay old.rec",
    "simulate run plan.json",
    "simulate scale --nodes 3 --seconds 0.1 --idle",
    "simulate scenarios",
    "simulate sweep plan.json --vary nodes=2,3 --seeds 1",
    "version",
]
WITH_AN_AGENT = [
    "acl bootstrap >admin",
    "acl create -name=app >app",
    "acl update -name=other @app",
    "acl clone @app",
    "acl info @app",
    "acl list",
    "acl destroy @app",
    "join {peer}",
    "members",
    "inspect -key-file=key -timeout=30s {peer}",
    "explain peer",
    "history",
    "rtt one one",
    "reachability",
    "query -timeout=30s load",
    "keyring -list",
    "invite -dir=etc",
    "event deploy v2",
    "event -member=one -batch=1 -wait=30s deploy v3",
    "receipts deploy",
    "events",
    "info",
    "top",
    "validate -dev etc",
    "reload",
    "tags -set stage=live -delete canary",
    "services register -name=web",
    "services list",
    "services deregister -id=web",
    "catalog nodes",
    "catalog services",
    "catalog datacenters",
    "health",
    "maint",
    "kv put a 1",
    "kv get a",
    "kv export >keys",
    "kv delete a",
    "kv import @keys",
    "watch -type=key -key=a",
    "lock locks/a true",
    "session list",
    "session info {session}",
    "session destroy {session}",
    "record save new.rec",
    "record replay new.rec",
    "tls ca create",
    "tls cert create -server",
    "force-leave peer",
    "leave",
    "store copy {data} backup.db",
]
"""In this order. ``>name`` saves the output in a file."""
ELSEWHERE = {
    "agent": ("support/clients.py", '[sys.executable, "-m", "agent"]'),  # as `ours`, below
    "monitor": ("project/test_every_command.py", '*python_module("agent"), "monitor"'),
    "notify": ("agent/monitoring/test_notifications_live.py", 'gossip("notify", "-test"'),
    "store restored": ("project/test_every_command.py", 'gossip(f"store restored '),
    "simulate agents": ("project/test_installed.py", 'gossip(f"simulate agents '),
    "simulate planted": ("project/test_every_command.py", 'main(["simulate", "planted"'),
    "simulate scenario": ("project/test_installed.py", 'gossip("simulate scenario '),
    "simulate simulate": ("simulations/test_simulate.py", 'gossip("simulate simulate '),
    "simulate consistency": (
        "simulations/selftest/consistency/test_consistency_runs.py",
        '*python_module("simulations"), "consistency"',
    ),
}
"""Commands that other code runs afresh: its file in tests/, and the text that starts them."""


@pytest.fixture
def project(tmp_path):
    add_own_modules(tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(PLAN))
    (tmp_path / "key").write_bytes(b64encode(KEY))
    shutil.copy(ROOT / "tests/data/records-0.2.0/server.rec", tmp_path / "old.rec")
    return tmp_path


def test_no_command_is_left_out():
    wanted = {f"{name} {word} " for name in COMMANDS for word in command_of(name).words}
    wanted |= {f"{name} " for name in COMMANDS}
    lines = [f"{line} " for line in (*ALONE, *WITH_AN_AGENT, *ELSEWHERE)]

    assert {one for one in wanted if not any(line.startswith(one) for line in lines)} == set()
    for file, text in ELSEWHERE.values():
        source = (ROOT / "tests" / file).read_text()
        assert text in source.replace(f"'{text}'", ""), f"{file} no longer has {text}"


def test_gossip_simulate_has_every_subcommand_of_the_simulator():
    command = command_of("simulate")

    assert set(command.words) == set(internals.subcommands(command_line()))
    for line, _ in chain(command.examples, *command.more_examples.values()):
        command_line().parse_args(line.split()[2:])


@pytest.mark.parametrize("line", ALONE)
def test_a_command_that_needs_no_agent(line, project):
    assert gossip(line, project)


ONE_PLANTED_BUG = """
import sys
from agent.cli import main
from simulations.commands import planted

planted.PLANTED = planted.PLANTED[:1]
sys.exit(main(["simulate", "planted", "--json"]))
"""


def test_the_command_for_planted_bugs_finds_one():
    """The tests of the campaign look for all the others."""
    report = json.loads(subprocess.check_output([sys.executable, "-c", ONE_PLANTED_BUG]))

    assert ([bool(one["seeds"]) for one in report["planted"]], report["overlooked"]) == ([True], [])


async def test_the_commands_that_need_an_agent(project):
    values = {
        "encrypt": b64encode(KEY).decode(),
        "acl_datacenter": "dc1",
        "acl_default_policy": "allow",
        "event_handlers": ["latest:deploy=true"],
    }
    config = Config.lan(
        "peer", bind="127.0.0.1", port=0, keys=(KEY,), tags={"role": "node", "dc": "dc1"}
    )
    with Ports() as ports:
        flags = (f"-server-port={ports.take()}", f"-config-file={settings(project, 'own', values)}")
        agent = ours("one", project, ports, "-server", "-bootstrap", *flags, fork=False)
        monitor = Process(
            "monitor",
            [*python_module("agent"), "monitor", "-log-level=debug", f"-http-addr={agent.url}"],
            log=project / "monitor",
        )

        async def registered():
            return (await agent.call("GET", "/v1/health/node/one")).json()

        async def logged():
            await agent.fire("logged")
            return "logged" in monitor.log.read_text()

        try:
            await agent.start()
            await agent.ready()
            await eventually(registered, within=30, what="the server in its catalog")
            session = (await agent.call("PUT", "/v1/session/create")).json()["ID"]
            async with Cluster(config) as peer, monitor:
                peer.on_query("load", lambda _query: b"0.1")
                await eventually(logged, within=30, what="a line of the log")
                monitor.signal(signal.SIGINT)
                assert await monitor.wait(30) == 0
                fields = {"peer": f"127.0.0.1:{peer.local_member().port}", "session": session}
                await run_in_order(agent, project, data=agent.folder / "data", **fields)
        finally:
            await agent.process.close()


async def run_in_order(agent, project, **fields):
    variables = {"CONSUL_HTTP_ADDR": agent.url}
    (project / "etc").mkdir()
    found_at = {"data_dir": str(fields["data"]), "ports": {"http": urlsplit(agent.url).port}}
    settings(project / "etc", "agent", found_at)
    for line in WITH_AN_AGENT:
        command, _, file = line.format(**fields).partition(" >")
        output = await asyncio.to_thread(gossip, command, project, **variables)
        if file:
            (project / file).write_text(output)
        if file == "admin":
            variables["CONSUL_HTTP_TOKEN"] = output.strip()
        if command == "leave":
            assert await agent.process.wait(30) == 0


@pytest.mark.system
async def test_store_restored(project):
    async with etcd_cluster(project) as etcd:
        async with opened(etcd.url()) as store:
            await store.write(put("k"))

        assert "Indexes continue" in gossip(f"store restored {etcd.url()}", project)

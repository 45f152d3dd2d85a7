"""An agent keeps working when strangers hold idle connections, even with a low file limit."""

import json
import resource
import socket
from contextlib import ExitStack, contextmanager
lazy from collections.abc import Iterator

import pytest

from tests.support import internals
from tests.support.agent_process import started
lazy from tests.support.agent_process import Process

pytestmark = pytest.mark.slow

FEW_FILES = "import resource\nresource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))\n"

LOOPS = {
    "asyncio": f"from agent.daemon import run\nrun.{internals.loop_factory.name} = lambda: None\n",
    "uvloop": "import uvloop\n",  # the default when it is installed
}


@pytest.fixture(autouse=True)
def _many_files() -> Iterator[None]:
    """Raise the file limit: these tests need more than most shells allow."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < 4096:
        pytest.skip(f"this machine allows {hard} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4096), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@contextmanager
def silent_connections(
    agent: Process, port: int, count: int, source: str = "127.0.0.2"
) -> Iterator[None]:
    """Hold silent connections from one address. Rejected ones are not replaced."""
    with ExitStack() as stack:
        for number in range(count):
            client = stack.enter_context(socket.socket())
            client.settimeout(10)
            client.bind((source, 0))
            client.connect(("127.0.0.1", port))
            if number % 100 == 99:  # let the agent accept them before the backlog overflows
                assert agent.get("/v1/status/leader")[0] == 200
        yield


def server_port(agent: Process) -> int:
    return int(json.loads(agent.get("/v1/agent/self")[1])["Member"]["Tags"]["port"])


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_an_agent_with_few_files_answers_while_its_server_port_is_full(loop: str) -> None:
    with started("-dev", before=FEW_FILES + LOOPS[loop]) as agent:
        agent.until("Log data")
        port = server_port(agent)
        with silent_connections(agent, port, 1_100):
            for _ in range(20):
                assert agent.get("/v1/status/leader")[0] == 200
            agent.until(rf"\[WARN\] .*too many connections port={port} .*most_from=127\.0\.0\.2")
            stats = json.loads(agent.get("/v1/agent/self")[1])["Stats"]["connections"]
            assert int(stats["server_refused"]) + int(stats["server_displaced"]) > 0
            assert stats["files_seconds_without"] == "0"


@pytest.mark.promise("Silent connections keep nobody out.")
def test_an_agent_with_few_files_answers_while_all_its_ports_are_full() -> None:
    with started("-dev", before=FEW_FILES) as agent:
        agent.until("Log data")
        with (
            silent_connections(agent, server_port(agent), 900),
            silent_connections(agent, agent.lan_port, 300),
            silent_connections(agent, agent.port, 300),
        ):
            for _ in range(20):
                assert agent.get("/v1/status/leader")[0] == 200


@pytest.mark.promise("Silent connections keep nobody out.")
def test_an_agent_joins_while_silent_connections_fill_the_gossip_port() -> None:
    with started("-dev", "-node=one") as one:
        one.until("Log data")
        join = f"-join=127.0.0.1:{one.lan_port}"
        with (
            silent_connections(one, one.lan_port, 130, source="127.0.0.1"),
            started("-dev", "-node=two", join) as two,
        ):
            one.until(r"\[WARN\] .*too many connections to the gossip port")
            two.until("Log data")
            members = json.loads(two.get("/v1/agent/members")[1])
            assert {member["Name"] for member in members} == {"one", "two"}
        stats = json.loads(one.get("/v1/agent/self")[1])["Stats"]["serf_lan"]
        assert int(stats["streams_over_limit"]) > 0


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs Linux")
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_an_agent_out_of_file_descriptors_warns_and_recovers(loop: str) -> None:
    with started("-dev", before=LOOPS[loop]) as agent:
        agent.until("Log data")
        pid = agent.process.pid
        assert agent.get("/v1/agent/self")[0] == 200  # opens what the first request needs
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        agent.until(r"\[WARN\] .*all files that this process may open are in use")
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
        stats = json.loads(agent.get("/v1/agent/self")[1])["Stats"]["connections"]
        assert int(stats["files_seconds_without"]) >= 1

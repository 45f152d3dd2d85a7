"""Fixtures of the command line's tests: an agent to talk to, and a way to run the command."""

import io
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator

import pytest
import pytest_asyncio

from agent.cli import main
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.agent.commands.fake_agent import FakeAgent
from tests.support.clients import ours, settings


class Result(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    err: str


Run = "Callable[..., Result]"


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeAgent]:
    agent = FakeAgent()
    monkeypatch.setenv("CONSUL_HTTP_ADDR", agent.address)
    yield agent
    agent.close()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(request, tmp_path_factory):
    """A real server process with the test module's SETTINGS. Commands find it in the environment."""
    folder = tmp_path_factory.mktemp("server")
    config = f"-config-file={settings(folder, 'module', getattr(request.module, 'SETTINGS', {}))}"
    with Ports() as ports, pytest.MonkeyPatch.context() as patch:
        agent = ours(
            "one", folder, ports, "-server", "-bootstrap", f"-server-port={ports.take()}", config
        )
        patch.setenv("CONSUL_HTTP_ADDR", agent.url)

        async def registered():
            return (await agent.call("GET", "/v1/health/node/one")).json()

        try:
            await agent.start()
            await agent.ready()
            await eventually(registered, within=30, what="the server in its catalog")
            yield agent
        finally:
            await agent.process.close()


@pytest.fixture
def stdin(monkeypatch):
    """Sets the bytes that the next command reads from stdin."""
    return lambda data: monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))


@pytest.fixture
def gossip(capsys: pytest.CaptureFixture[str]) -> Callable[..., Result]:
    """Runs the command in this process and returns exit code and output."""

    def run(*argv: str) -> Result:
        code = main(argv)
        out, err = capsys.readouterr()
        return Result(code, out, err)

    return run


@pytest.fixture
def no_sleep(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Skips the pauses between attempts, and records those above zero."""
    slept: list[float] = []

    def sleep(seconds: float) -> None:
        if seconds:
            slept.append(seconds)

    monkeypatch.setattr("agent.commands.support.requests.time.sleep", sleep)
    return slept

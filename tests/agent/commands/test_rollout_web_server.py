"""Real agents deploy a version that ends a real web server. The result is never a plain "Done"."""

import contextlib
import json
import subprocess
import sys

import pytest

from gossip.wire.address import join_host_port
from simulations.local.wait import eventually
from tests.support.rollouts import WITHIN, Pool

pytestmark = pytest.mark.slow

NAMES = ("web-1", "web-2")
INSTALL = """
cd "$(dirname "$0")"
gossip() { "$PYTHON" -m agent "$@"; }
export CONSUL_HTTP_ADDR=$(cat web-1.http)
case "$(cat) $SERF_SELF_NAME" in
"at-once web-1") kill "$(cat web-1.pid)" ;;
"deregisters web-1") gossip services deregister -id=web && kill "$(cat web-1.pid)" ;;
"late web-2")  # the first server dies when its own batch is over
    kill "$(cat web-1.pid)"
    until [ -e noticed ]; do sleep .05; done ;;
esac
"""


@pytest.fixture
async def pool(tmp_path, ports):
    (tmp_path / "install").write_text(f"PYTHON={sys.executable}{INSTALL}")
    async with contextlib.AsyncExitStack() as stack:
        pool = Pool(tmp_path, ports, stack)
        for name in NAMES:
            await pool.add(name, flags=[f"-event-handler=user:deploy=sh {tmp_path}/install"])
            await serve(pool, name, ports.take())
        await pool.join()
        yield pool


async def serve(pool, name, port):
    command = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", str(port)]
    server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)  # noqa: ASYNC220 - it does not wait
    pool.stack.callback(server.wait)
    pool.stack.callback(server.kill)
    (pool.folder / f"{name}.pid").write_text(str(server.pid))
    (pool.folder / f"{name}.http").write_text(join_host_port(*pool.agents[name].http))
    service = {"Name": "web", "Check": {"HTTP": f"http://127.0.0.1:{port}/", "Interval": "1s"}}
    await pool.agents[name].call("PUT", "/v1/agent/service/register", json.dumps(service).encode())
    await until_check_is(pool, name, "passing")


async def until_check_is(pool, name, status):
    async def has_status():
        checks = (await pool.agents[name].call("GET", "/v1/agent/checks")).json()
        return checks["service:web"]["Status"] == status

    await eventually(has_status, within=WITHIN)


@pytest.mark.parametrize(
    ("version", "status", "ending"),
    [
        ("at-once", 2, "Stopped: 1 unhealthy, 1 not started."),
        ("late", 2, "Incomplete: 1 handled, 1 unhealthy."),
        ("deregisters", 2, "Stopped: 1 unhealthy, 1 not started."),
    ],
)
async def test_a_dead_web_server_shows_in_the_result(pool, version, status, ending):
    command = f"gossip event -where=app=web -retain -batch=1 -healthy=1s -wait=20s deploy {version}"
    rollout = await pool.start(command, "web-1")
    if version == "late":
        await until_check_is(pool, "web-1", "critical")
        (pool.folder / "noticed").touch()

    output = (await rollout.communicate())[0].decode()

    assert (rollout.returncode, ending in output) == (status, True), output
    assert ("Not retained" in output) == bool(status)

"""gRPC checks against the reference health server, and checks that cannot run."""

import asyncio
import contextlib
import json
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import StreamEnded

from agent.check_runners.grpc_check import GrpcClient, needs_extra
from agent.check_runners.periodic import Result
from agent.decode import Body
from agent.model.definitions import check_definition
from agent.net.dial import Dialer
from agent.net.names import Names
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests import ROOT
from tests.support.agents import running
from tests.support.clients import ours, settings
from tests.support.tls import Certificates

pytestmark = pytest.mark.slow

TLS = {"GRPCUseTLS": True}


@pytest.fixture(scope="module")
def health(tmp_path_factory):
    files = Certificates(tmp_path_factory.mktemp("grpc"))
    name = files.make("web.example")
    program = [sys.executable, "-m", "tests.support.grpc_health"]
    with subprocess.Popen(
        [*program, files.path(name), files.path(f"{name}-key")],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as server:
        plain, tls = (f"127.0.0.1:{int(port)}" for port in server.stdout.readline().split())
        yield SimpleNamespace(plain=plain, tls=tls, ca=str(files.path("ca")))


async def ask(target, within=30, **fields):
    check = check_definition(Body({"Name": "g", "GRPC": target, "Interval": "1s"} | fields))
    return await GrpcClient(Dialer(Names())).ask(check, within)


@pytest.mark.parametrize(
    ("service", "status", "output"),
    [
        ("", "passing", "gRPC check {}: success"),
        ("/pkg.Up/v1", "passing", "gRPC check {}: success"),
        ("/down", "critical", "gRPC {} serving status: NOT_SERVING"),
        ("/other", "critical", "rpc error: code = NotFound desc = "),
    ],
)
async def test_only_a_serving_service_is_passing(health, service, status, output):
    target = health.plain + service
    assert await ask(target) == Result(status, output.format(target))


@pytest.mark.parametrize(
    ("fields", "trusted", "output"),
    [
        (TLS | {"TLSSkipVerify": True}, False, "success"),
        (TLS | {"TLSServerName": "web.example"}, True, "success"),
        (TLS | {"TLSServerName": "web.example."}, True, "success"),
        (TLS | {"TLSServerName": "web.example"}, False, "tls: "),
        (TLS | {"TLSServerName": "other.example"}, True, "tls: Hostname mismatch"),
        ({}, True, "code = Unavailable"),
    ],
)
async def test_tls_verifies_the_server_unless_told_not_to(
    health, monkeypatch, fields, trusted, output
):
    if trusted:
        monkeypatch.setenv("SSL_CERT_FILE", health.ca)
    result = await ask(health.tls, **fields)
    assert output in result.output
    assert (result.status == "passing") is (output == "success")


async def test_a_closed_port_and_a_silent_server_are_critical():
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        target = f"127.0.0.1:{taken.getsockname()[1]}"
        assert await ask(target) == Result(
            "critical",
            (
                'rpc error: code = Unavailable desc = connection error: desc = "transport: Error while'
                f' dialing dial tcp {target}: connect: connection refused"'
            ),
        )
        taken.listen()
        assert await ask(target, 0.2) == Result(
            "critical",
            "rpc error: code = DeadlineExceeded desc = context deadline exceeded",
        )


@pytest.mark.parametrize(
    ("message", "output"),
    [
        (b"\0\0\0\0\2\x08\x01", "success"),
        (b"\0\0\0\0\2\x08\x09", "serving status: 9"),
        (b"\0\0\0\0\2\xff\xff", "code = Internal"),
        (b"\0\0\0\0\2", "code = Internal"),
        (b"\0\xff\xff\xff\xff" + bytes(70_000), "code = ResourceExhausted"),
    ],
    ids=["closes at once", "unknown status", "no protobuf", "cut short", "too long"],
)
async def test_odd_answers_give_a_result_and_no_log(message, output, caplog):
    async def answer(reader, writer):
        peer = H2Connection(H2Configuration(client_side=False))
        peer.initiate_connection()
        while not any(
            isinstance(e, StreamEnded) for e in peer.receive_data(await reader.read(999))
        ):
            pass
        peer.send_headers(1, [(":status", "200"), ("content-type", "application/grpc")])
        for start in range(0, len(message), 10_000):
            peer.send_data(1, message[start : start + 10_000])
        peer.send_headers(1, [("grpc-status", "0")], end_stream=True)
        writer.write(peer.data_to_send())
        writer.write_eof()
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read()
        done.set()

    done = asyncio.Event()
    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        result = await ask(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        await done.wait()
    assert output in result.output
    assert (asyncio.current_task().cancelling(), caplog.text) == (0, "")


async def test_checks_from_files_and_clients_survive_a_restart_beside_scripts_and_proxies(
    health, tmp_path, monkeypatch
):
    checks = [
        {"name": "file", "grpc": health.plain, "grpc_use_tls": False, "interval": "1s"},
        {"name": "script", "args": ["echo", "ran"], "interval": "1s"},
    ]
    file = settings(tmp_path, "checks", {"checks": checks, "enable_local_script_checks": True})
    check = {"GRPC": f"{health.tls}/pkg.Up/v1", "Interval": "1s", "TLSSkipVerify": True} | TLS
    expected = {
        "file": ("grpc", f"gRPC check {health.plain}: success"),
        "service:g": ("grpc", f"gRPC check {health.tls}/pkg.Up/v1: success"),
        "script": ("script", "ran\n"),
    }

    async def have_run():
        found = (await one.call("GET", "/v1/agent/checks")).json()
        return {key: (c["Type"], c["Output"]) for key, c in found.items()} == expected

    with Ports() as ports:
        for name in ("grpc_proxy", "https_proxy", "http_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{ports.take()}")
        one = ours("one", tmp_path, ports, f"-config-file={file}", fork=False)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(one.process.close)
            await one.start()
            await one.ready(45)
            body = json.dumps({"Name": "g", "Check": check}).encode()
            await one.call("PUT", "/v1/agent/service/register", body=body)
            await eventually(have_run, within=45, what="all checks have run")
            await one.restart(45)
            await eventually(have_run, within=45, what="all checks have run")
            assert await one.leave(45) == 0


@pytest.mark.parametrize(
    ("fields", "output"),
    [
        ({"GRPC": "127.0.0.1:1"}, needs_extra()),
        ({"UDP": "127.0.0.1:1"}, "UDP checks are not supported"),
        ({"H2PING": "127.0.0.1:1"}, "H2PING checks are not supported"),
        ({"OSService": "db"}, "OSService checks are not supported"),
        ({"DockerContainerID": "f00", "Args": ["true"]}, "Docker checks are not supported"),
    ],
    ids=["grpc", "udp", "h2ping", "os", "docker"],
)
async def test_a_check_that_cannot_run_is_critical_at_once_and_after_a_restart(
    tmp_path, monkeypatch, fields, output
):
    monkeypatch.setitem(sys.modules, "grpclib", None)
    service = {"Name": "g", "Check": fields | {"Interval": "1h", "Status": "passing"}}
    for is_first in (True, False):
        async with running(data_dir=str(tmp_path)) as one:
            if is_first:
                answer = await one.put("/v1/agent/service/register", json.dumps(service).encode())
                assert answer.status == 200, answer
            check = (await one.get("/v1/agent/checks")).json["service:g"]
        assert (check["Status"], check["Output"][: len(output)]) == ("critical", output)


def test_the_agent_does_not_import_the_library_by_itself():
    code = "import sys, agent.daemon.run; sys.exit('grpclib' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True)

"""A reload opens nothing and drops nothing in silence."""

import pytest

from agent.config.openings import openings
from agent.config.parse import parse
from agent.daemon.daemon import Daemon
from agent.daemon.reload import Reloader
from agent.logs.lines import RepeatFilter
from tests.agent.daemon.test_reload import reload, reloadable
from tests.agent.watches.test_missed import fire
from tests.support.agents import agent_config, eventually, running
from tests.support.handlers import handling
from tests.support.tls import PROVED, Certificates

pytestmark = pytest.mark.slow

RPC = {"rpc_addr": "127.0.0.1:1", "rpc_auth": "the-rpc-key"}
FILES = 'ca_file="ca" cert_file="cert" key_file="key"'
HTTPS = FILES + " ports { https=8501 }"


async def warning_of(one, **changes):
    config = one.agent.config.replace(**changes)
    watches = one.monitor.watches
    reloader = Reloader(
        one.agent, lambda: config, lambda: watches and watches.follow(config.all_watches)
    )
    one.agent.reloader = reloader.reload
    answer = await one.put("/v1/agent/reload")
    assert (answer.status, answer.text) == (200, "")
    return answer.headers.get("x-reload-warning", "")


@pytest.mark.parametrize("address", ["", "127.0.0.1:2"])
async def test_a_port_that_the_files_no_longer_name_keeps_its_key(address):
    async with running(**RPC) as one:
        for _ in range(2):
            assert await reload(one, rpc_addr=address, rpc_auth="") == ["rpc_addr", "rpc_auth"]
            assert one.agent.config.rpc_auth == RPC["rpc_auth"]


async def test_removing_only_the_key_works_and_warns():
    async with running(**RPC) as one:
        assert "rpc_auth is now off" in await warning_of(one, rpc_auth="")
        assert one.agent.config.rpc_auth == ""


async def test_turning_tls_off_warns_the_client_and_the_log_once(tmp_path, caplog):
    async with running(tls=Certificates(tmp_path).settings(**PROVED)) as one:
        assert "TLS is now off" in await warning_of(one, tls=parse(["-dev"]).tls)
        assert await warning_of(one) == ""
    assert caplog.text.count("TLS is now off") == 1


@pytest.mark.parametrize(
    ("kept", "removed", "warning"),
    [
        ("", FILES, "TLS is now off at the server port"),
        (FILES, "verify_incoming=true", "verify_incoming is now off at the server port"),
        (FILES, "verify_outgoing=true", "TLS is now off for requests"),
        (FILES + " verify_outgoing=true", "verify_server_hostname=true", "hostname is now off"),
        (HTTPS, "verify_incoming_https=true", "off for HTTPS"),
        (HTTPS, 'tls { https { tls_min_version="TLSv1_3" } }', "accepts TLS 1.2"),
        ("", 'http_config { block_endpoints=["/v1/kv"] }', "no longer has /v1/kv"),
        ("", "strict_merge=true", "strict_merge is now off"),
    ],
)
def test_only_the_loss_of_a_protection_warns(kept, removed, warning):
    strict = parse(["-dev", f"-hcl={kept} {removed}"])
    lax = parse(["-dev", f"-hcl={kept}"])
    [found] = openings(strict, lax)
    assert warning in found
    assert [*openings(lax, strict), *openings(strict, strict)] == []


@pytest.mark.parametrize(
    ("handlers", "reason"),
    [
        ((), "it was removed"),
        (("user:b=true",), "no new handler has inherited them"),
        (("user:a,user:b=true",), ""),
        (("user:b=sleep 600",), "its filter has changed"),
        (("user:a=true",), ""),
        (("user:a,user:b=sleep 600",), ""),
    ],
)
async def test_a_reload_names_the_waiting_events_that_it_drops(handlers, reason):
    async with running() as one, handling(one, "user:a=sleep 600") as watches:
        await fire(one, "a", "a", "b", "a")
        await eventually(lambda: watches.stats()["handling"])
        warning = await warning_of(one, event_handlers=handlers)

    start = "dropped 2 waiting events (event handler for user:a to sleep)" if reason else ""
    assert warning.partition(": ")[0] == start
    assert reason in warning


async def test_no_warning_contradicts_the_files(caplog):
    async with running() as one:
        files = [one.agent.config.replace(**RPC)]
        reloadable(one, lambda: files[-1])
        answer = await one.put("/v1/agent/reload")
        assert answer.headers["x-restart-needed"] == "rpc_addr"
        assert "x-reload-warning" not in answer.headers
        assert "no effect" not in caplog.text

        files.append(files[0].replace(rpc_addr=""))
        answer = await one.put("/v1/agent/reload")
        assert answer.headers["x-reload-warning"] == "rpc_auth has no effect without rpc_addr"


async def test_a_reload_repeats_no_warning_of_the_start(caplog):
    async with running(enable_debug=True, reconnect_timeout=3600.0) as one:
        assert len(one.agent.config.warnings()) == 2
        caplog.clear()
        assert await warning_of(one, log_level="ERR") == ""
        assert [record for record in caplog.records if record.levelname == "WARNING"] == []


async def test_the_last_duplicate_counts_at_a_start_and_at_a_reload():
    def web(*ports):
        text = "".join(f'service {{ name="web" port={port} }}' for port in ports)
        return parse(["-dev", f"-hcl={text}"]).services

    async with running(services=web(1, 2)) as one:
        assert (await one.get("/v1/agent/service/web")).json["Port"] == 2
        await warning_of(one, services=web(3, 4))
        assert (await one.get("/v1/agent/service/web")).json["Port"] == 4


async def test_opened_protections_and_dropped_events_come_before_lesser_warnings():
    async with running(strict_merge=True) as one, handling(one, "user:a=sleep 600") as watches:
        await fire(one, "a", "a")
        await eventually(lambda: watches.stats()["handling"])
        warning = await warning_of(
            one, strict_merge=False, event_handlers=(), notes=("first", "second", "third")
        )

    assert warning.startswith(
        "strict_merge is now off: members that it refused can join; dropped 1"
    )
    assert warning.endswith("; first; the agent's log has 2 more")


async def test_a_member_event_counts_only_while_it_waits():
    handlers = "member-join=sleep 600", "member-join,member-update=sleep 601"
    async with running() as one, handling(one, *handlers, "member-update=true") as watches:
        await eventually(lambda: watches.stats()["handling"] == 2, within=60)
        await one.agent.change_tags({"a": "b"}, ())
        await eventually(lambda: watches.runs()["handled"], within=60)
        [warning] = watches.follow([])

    assert warning.startswith("dropped 1 waiting event (event handler for member-join,member-upd")


async def test_the_limit_for_repeats_drops_no_warning_of_a_start_or_a_reload(caplog, tmp_path):
    at_start = tuple(f"100% of note {number}" for number in range(8))
    later = tuple(f"later note {number}" for number in range(8))
    config = agent_config(data_dir=str(tmp_path), notes=at_start)
    daemon = Daemon(
        config,
        "7b0e5c52-1d0a-4f6b-9c33-2f4d8e1a6b90",
        read_config=lambda: config.replace(notes=later),
        client_ports=False,
    )
    try:
        await daemon.start()
        await daemon.agent.reload()
    finally:
        await daemon.close()

    repeats = RepeatFilter()
    written = [record.getMessage() for record in caplog.records if repeats.filter(record)]
    assert [text for text in written if "note" in text] == [*at_start, *later]

"""Compares the output of the ``consul`` command at our agent and at a genuine one."""

import asyncio
import contextlib
import json
import os
import re
import signal
from typing import Any
lazy from collections.abc import AsyncIterator

import pytest

from agent.model.tags import FORWARD_TAG, LEAD_TAG
from gossip import __version__
from gossip.wire.keyring import encode_key
from simulations.local.agent import FAILED, LEFT
from simulations.local.wait import eventually
from tests.support.clients import KEY
from tests.support.prerequisites import require
lazy from simulations.local.agent import LocalAgent
lazy from tests.support.clients import Pool

pytestmark = [pytest.mark.interop, pytest.mark.asyncio(loop_scope="module")]

NEW = encode_key(b"b" * 32)
OTHER_BY_NATURE = [
    (rf",({FORWARD_TAG}=1|{LEAD_TAG}=[0-9.]+)", ""),
    (r"build=[^,]*", "build"),
    (rf"(alive|leaving|left|failed)( +\w+ +)(1\.8\.7|{re.escape(__version__)})", r"\1\2build"),
    (r"127\.0\.0\.1:\d+|port=\d+", "port"),
]
"""Versions, ports, and the tags by which our servers know each other and their leader."""


@contextlib.asynccontextmanager
async def command(agent: LocalAgent, *argv: str) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run ``consul`` against an agent, and interrupt it on exit if it still runs."""
    process = await asyncio.create_subprocess_exec(
        require("consul"),
        *argv,
        env=os.environ | {"CONSUL_HTTP_ADDR": "{}:{}".format(*agent.http)},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(30):
            yield process
    finally:
        if process.returncode is None:
            process.kill()
        assert process.stdin is not None
        process.stdin.close()  # ends a child of `consul lock` that reads it
        await process.communicate()


async def consul(agent: LocalAgent, *argv: str) -> tuple[int, str, str]:
    """Exit code, stdout and stderr."""
    async with command(agent, *argv) as process:
        out, err = await process.communicate()
        assert process.returncode is not None
        return process.returncode, out.decode(), err.decode()


async def both(pool: Pool, genuine: Pool, *argv: str) -> list[tuple[int, str, str]]:
    """Run a command against our server and the genuine one."""
    return list(await asyncio.gather(*(consul(p.server, *argv) for p in (pool, genuine))))


def essence(result: tuple[int, str, str]) -> tuple[int, list[list[str]], str]:
    """Normalize output. Column widths depend on ports and versions."""
    code, out, err = result
    for pattern, instead in OTHER_BY_NATURE:
        out = re.sub(pattern, instead, out)
    return code, [line.split() for line in out.splitlines()], err


def without_indexes(value: Any) -> Any:
    if isinstance(value, list):
        return [without_indexes(one) for one in value]
    if isinstance(value, dict):
        own = {"CreateIndex", "ModifyIndex", "LTime"}
        return {key: without_indexes(one) for key, one in value.items() if key not in own}
    return value


@pytest.mark.parametrize(
    "argv",
    [
        ["members"],
        ["members", "-detailed"],
        ["members", "-status=^alive$"],
        ["members", "-status=gone"],
        ["members", "-wan"],
        ["catalog", "datacenters"],
        ["catalog", "nodes"],
        ["catalog", "nodes", "-detailed"],
        ["catalog", "nodes", "-service=web"],
        ["catalog", "nodes", "-near=_agent"],
        ["catalog", "nodes", "-node-meta=rack=7"],
        ["catalog", "services"],
        ["catalog", "services", "-tags"],
        ["catalog", "services", "-node=one"],
        ["catalog", "services", "-node=nobody"],
        ["event", "-name=deploy", "-node=[", "v2"],
        ["reload"],
    ],
    ids=" ".join,
)
async def test_commands_print_the_same_at_both_agents(
    argv: list[str], pool: Pool, genuine: Pool
) -> None:
    ours, theirs = await both(pool, genuine, *argv)
    assert essence(ours) == essence(theirs)


async def test_list_peers_names_the_leader(pool: Pool, genuine: Pool) -> None:
    _, theirs, _ = await consul(genuine.server, "operator", "raft", "list-peers")
    for agent in (pool.server, pool.client):
        code, ours, _ = await consul(agent, "operator", "raft", "list-peers")
        assert code == 0
        (head, row), (their_head, their_row) = (
            [line.split() for line in out.splitlines()] for out in (ours, theirs)
        )
        assert (head, row[0], row[3:]) == (their_head, their_row[0], their_row[3:])


async def test_exec_fails_with_the_alternative_and_leaves_nothing(pool: Pool) -> None:
    code, out, err = await consul(pool.server, "exec", "true")
    assert code == 1
    assert "501" in out + err
    assert "gossip query" in out + err
    assert await consul(pool.server, "kv", "get", "-keys", "_rexec/") == (0, "", "")


async def test_watch_prints_the_same_services(pool: Pool, genuine: Pool) -> None:
    ours, theirs = await both(pool, genuine, "watch", "-type=services")
    assert ours[::2] == theirs[::2] == (0, "")
    assert json.loads(ours[1]) == {"consul": [], "web": ["blue", "v1"]}
    assert {name: sorted(tags) for name, tags in json.loads(theirs[1]).items()} == json.loads(
        ours[1]
    ), "Consul's tags come in any order"


@pytest.mark.parametrize(
    "argv",
    [
        ["-type=nodes"],
        ["-type=service", "-service=web"],
        ["-type=checks", "-state=any"],
        ["-type=checks", "-service=web"],
    ],
    ids=" ".join,
)
async def test_watch_prints_the_same(argv: list[str], pool: Pool, genuine: Pool) -> None:
    ours, theirs = await both(pool, genuine, "watch", *argv)
    assert ours[::2] == theirs[::2] == (0, "")
    assert without_indexes(json.loads(ours[1])) == without_indexes(json.loads(theirs[1]))


async def test_event_prints_its_id_and_watch_shows_it(pool: Pool, genuine: Pool) -> None:
    fired = await both(pool, genuine, "event", "-name=deploy", "-node=^(one|two)$", "v2")
    listed = await both(pool, genuine, "watch", "-type=event", "-name=deploy")
    shown = []
    for (code, out, err), (_, events, _) in zip(fired, listed, strict=True):
        (event,) = json.loads(events)
        assert (code, out, err) == (0, f"Event ID: {event.pop('ID')}\n", "")
        shown.append(without_indexes(event))
    ours, theirs = shown
    assert ours == theirs
    assert list(ours) == list(theirs)


async def test_watch_runs_its_handler_again_when_something_changes(pool: Pool) -> None:
    watch = ["watch", "-type=service", "-service=later", "sh", "-c", "cat; echo"]
    async with command(pool.server, *watch) as process:
        assert process.stdout is not None

        async def shown() -> Any:
            assert process.stdout is not None
            while not (line := await process.stdout.readline()).strip():
                assert line, "it went on"
            return json.loads(line)

        assert await shown() == []
        assert (await consul(pool.server, "services", "register", "-name=later"))[0] == 0
        while not (instances := await shown()):
            pass
        assert [one["Service"]["ID"] for one in instances] == ["later"]
        assert (await consul(pool.server, "services", "deregister", "-id=later"))[0] == 0
        while await shown():
            pass
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 0


async def test_join_counts_the_nodes_and_shows_why_it_failed(pool: Pool, genuine: Pool) -> None:
    for one in (pool, genuine):
        address = "{}:{}".format(*one.client.gossip)
        done = await consul(one.server, "join", address)
        assert done == (0, "Successfully joined cluster by contacting 1 nodes.\n", "")
        code, out, err = await consul(one.server, "join", "127.0.0.1:1")
        assert (code, out) == (1, "")
        first, *_, last = err.splitlines()
        start = (
            "Error joining address '127.0.0.1:1': Unexpected response code: 500 (1 error occurred:"
        )
        assert (first, last) == (start, "Failed to join any nodes.")
        assert "connection refused" in err


async def test_keyring_rotation_prints_the_same(pool: Pool, genuine: Pool) -> None:
    for argument in (
        "-list",
        f"-install={NEW}",
        f"-use={NEW}",
        f"-remove={NEW}",
        f"-remove={KEY}",
        "-list",
        f"-install={KEY}",
        f"-use={KEY}",
        f"-remove={NEW}",
    ):
        ours, theirs = await both(pool, genuine, "keyring", argument)
        assert in_any_order(ours) == in_any_order(theirs), argument
    for code, _, err in await both(pool, genuine, "keyring", "-install=bogus"):
        assert code == 1
        assert "base64" in err


def in_any_order(result: tuple[int, str, str]) -> tuple[int, str, list[str]]:
    """Members are listed in the order of their answers."""
    code, out, err = result
    return code, out, sorted(err.splitlines())


async def test_info_has_consuls_sections_and_keys(pool: Pool, genuine: Pool) -> None:
    ours, theirs = [sections(out) for _, out, _ in await both(pool, genuine, "info")]
    # Our agent has neither Raft nor Go's runtime.
    theirs["raft"].clear()
    for key in ("goroutines", "max_procs"):
        del theirs["runtime"][key]
    assert {section: theirs[section].keys() - ours[section].keys() for section in theirs} == {
        section: set() for section in theirs
    }
    for section, keys in {
        "agent": ("checks", "check_ttls", "check_monitors", "services"),
        "consul": ("acl", "bootstrap", "known_datacenters", "leader", "server"),
        "runtime": ("arch", "cpu_count", "os"),
        "serf_lan": ("encrypted", "members"),
        "serf_wan": ("encrypted", "failed", "left", "members"),
    }.items():
        for key in keys:
            assert ours[section][key] == theirs[section][key], (section, key)


def sections(out: str) -> dict[str, dict[str, str]]:
    found: dict[str, dict[str, str]] = {}
    section: dict[str, str] = {}
    for line in out.splitlines():
        if line.startswith("\t"):
            key, _, value = line[1:].partition(" = ")
            section[key] = value
        else:
            section = found.setdefault(line.removesuffix(":"), {})
    return found


async def test_monitor_prints_the_log_until_it_is_interrupted(pool: Pool) -> None:
    # At a genuine agent of this version it shows one empty line and ends.
    async with command(pool.server, "monitor", "-log-level=debug") as process:
        assert process.stdout is not None
        waiting = asyncio.ensure_future(process.stdout.readline())
        while not waiting.done():  # repeat until the monitor has connected
            assert (await consul(pool.server, "event", "-name=seen"))[0] == 0
        stamp = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}(Z|[+-]\d{4})"
        assert re.match(rf"{stamp} \[(DEBUG|INFO|WARN)\] +agent\S*: ", (await waiting).decode())
        process.send_signal(signal.SIGINT)
        await process.communicate()
        assert process.returncode == 0


async def test_monitor_rejects_an_unknown_level(pool: Pool, genuine: Pool) -> None:
    ours, theirs = await both(pool, genuine, "monitor", "-log-level=loud")
    code, out, err = theirs
    assert ours == (code, out, err.replace("Bad request: ", ""))
    assert code == 1


async def test_force_leave_makes_a_failed_member_left_and_prune_forgets_it(
    pool: Pool, genuine: Pool
) -> None:
    for one in (pool, genuine):
        gone = await one.join("gone")
        await gone.process.kill()
        await one.until("gone", FAILED)
        assert await consul(one.server, "force-leave", "gone") == (0, "", "")
        await one.until("gone", LEFT)
        assert await consul(one.server, "force-leave", "-prune", "gone") == (0, "", "")
        await one.until("gone", None)
    # Our agent treats an unknown member as already left.
    assert await consul(pool.server, "force-leave", "nobody") == (0, "", "")


async def test_leave_ends_the_agent_and_others_see_it_left(pool: Pool) -> None:
    leaver = await pool.join("leaver")
    assert await consul(leaver, "leave") == (0, "Graceful leave complete\n", "")
    assert await leaver.process.wait(10) == 0
    await pool.until("leaver", LEFT)
    assert await consul(pool.server, "force-leave", "-prune", "leaver") == (0, "", "")
    await pool.until("leaver", None)


async def test_kv_commands_and_key_watches_print_the_same(pool: Pool, genuine: Pool) -> None:
    for status, line in [
        (0, "kv put -flags=18446744073709551615 app/a one"),
        (0, 'kv import [{"key":"app/dir/b","flags":7,"value":"dHdv"}]'),
        (1, "kv put -cas -modify-index=1 app/a late"),
        (1, "kv delete -cas -modify-index=1 app/a"),
        (0, "kv get -detailed -stale app/a"),
        (0, "kv get -keys app/"),
        (0, "kv export app/"),
        (0, "watch -type=key -key=app/a"),
        (0, "watch -type=keyprefix -prefix=app/"),
        (0, "kv delete -recurse app/"),
        (1, "kv get app/a"),
    ]:
        ours, theirs = (
            (code, re.sub(r"(Create|Modify)Index\W+\d+", "", out), err)
            for code, out, err in await both(pool, genuine, *line.split())
        )
        assert ours == theirs, line
        assert ours[0] == status, line


@pytest.mark.parametrize("kind", ["-type=key -key=watched", "-type=keyprefix -prefix=watch"])
async def test_a_key_watch_runs_its_handler_for_each_change(kind: str, pool: Pool) -> None:
    await pool.server.call("PUT", "/v1/kv/watched", b"1")
    async with command(pool.client, "watch", *kind.split(), "cat") as process:
        assert b'"Value":"MQ=="' in await process.stdout.readline()
        await pool.server.call("PUT", "/v1/kv/watched", b"2")
        assert b'"Value":"Mg=="' in await process.stdout.readline()
        await pool.server.call("DELETE", "/v1/kv/watched")
        assert not json.loads(await process.stdout.readline())


@pytest.mark.parametrize("limit", [1, 2], ids=["mutex", "semaphore"])
async def test_lock_limits_its_holders_and_ends_a_child_on_loss(limit: int, pool: Pool) -> None:
    lock, prefix = ["lock", f"-n={limit}", "-pass-stdin"], f"job-{limit}"
    async with contextlib.AsyncExitStack() as stack:

        async def contend(name: str) -> tuple[asyncio.subprocess.Process, str]:
            async def session() -> str:
                rows = (await pool.server.call("GET", "/v1/session/list")).json()
                return next((row["ID"] for row in rows if row["Name"] == prefix + name), "")

            argv = *lock, f"-name={prefix}{name}", prefix, "echo held; exec cat"
            process = await stack.enter_async_context(command(pool.client, *argv))
            return process, await eventually(session, within=20, what=f"the session of {name}")

        for number in range(limit):
            holder, _ = await contend(f"holder-{number}")
            assert await holder.stdout.readline() == b"held\n"
        waiter, session = await contend("waiter")
        code, out, err = await consul(pool.client, *lock, "-timeout=100ms", prefix, "echo held")
        assert (code, out) == (1, "")
        assert "timeout during lock acquisition" in err

        holder.stdin.close()
        assert await waiter.stdout.readline() == b"held\n"
        assert await holder.wait() == 0

        await pool.server.call("PUT", f"/v1/session/destroy/{session}")
        assert await waiter.stdout.read() == b"", "the child has ended"

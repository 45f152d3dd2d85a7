"""Event handlers get the same input from a genuine Serf agent and from ours."""

import asyncio
import json
import stat
lazy from pathlib import Path

import pytest

from agent.model.watches import event_handler_plans
from agent.watches.watcher import Watches
from simulations.local.wait import eventually
from tests.support.agents import running
lazy from tests.interop.conftest import StartSerf

pytestmark = pytest.mark.interop

PROGRAM = """#!/bin/sh
{ env | grep ^SERF_ | sort; echo "stdin $(od -An -c)"; echo; } >"$0.$$"
mv "$0.$$" "$0.$SERF_EVENT.$SERF_USER_EVENT$SERF_QUERY_NAME"
echo "$SERF_QUERY_NAME"
"""
TOLD = ["member-join.", "query.load", "user.deploy", "user.empty", "user.lines"]


def program(folder: Path) -> Path:
    """A handler that records its input in files and prints the name of a query."""
    folder.mkdir()
    path = folder / "told"
    path.write_text(PROGRAM)
    path.chmod(stat.S_IRWXU)
    return path


async def test_handlers_of_both_get_the_same_input_and_answer_queries(
    start_serf: StartSerf, genuine_serf: str, tmp_path: Path
) -> None:
    theirs, ours = program(tmp_path / "theirs"), program(tmp_path / "ours")
    async with running("node-2", tags={"a-b": "c d"}) as one:
        tags = dict(one.agent.cluster.local_member().tags)
        arguments = [f"-event-handler={theirs}"]
        serf = await start_serf("node-1", tags=tags, arguments=arguments)
        watches = Watches(one.http.ask, one.agent.cluster)
        try:
            watches.follow(event_handler_plans(str(ours)))
            await serf.join([one.agent.cluster.local_address])
            for name, payload in (("deploy", b"v2"), ("empty", b""), ("lines", b"\xff\n\n")):
                await serf.rpc.fire(name, payload, coalesce=False)
            host, port = serf.rpc_address
            process = await asyncio.create_subprocess_exec(
                genuine_serf, "query", f"-rpc-addr={host}:{port}", "-format=json", "load", "now",
                stdout=asyncio.subprocess.PIPE,
            )  # fmt: skip
            answer = json.loads((await process.communicate())[0])
            await eventually(
                lambda: all(
                    path.with_name(f"told.{what}").exists()
                    for path in (theirs, ours)
                    for what in TOLD
                ),
                within=10,
                what="both have handled everything",
            )
        finally:
            await watches.close()

    assert answer["Responses"] == {"node-1": "load\n", "node-2": "load\n"}
    for what in TOLD[1:]:
        expected = theirs.with_name(f"told.{what}").read_text().replace("node-1", "node-2")
        assert ours.with_name(f"told.{what}").read_text() == expected

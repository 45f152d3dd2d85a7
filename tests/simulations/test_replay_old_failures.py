"""A flight record replays the failures that a member restores and fetches."""

import asyncio

import pytest

from gossip import Cluster, Config, MemberFailed, MemberStatus, OldFailure
from gossip.recording.anonymous import Anonymizer
from gossip.recording.checkpoint import capture, restore
from gossip.recording.cleaning import stream_message
from gossip.serf.status import failure_table
from gossip.serf.status.failure_table import Entry, Version
from gossip.serf.tags import encode_own_tags
from gossip.wire.failures import Failure, FailureAnswer
from gossip.wire.messages import UserMessage
from gossip.wire.serf import decode_serf
from simulations.fixture.base import Options
from simulations.fixture.virtual import VirtualCluster
from simulations.replay.replay import Replay
from tests.support.rigs import NodeRig
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("anonymous", [False, True])
def test_a_record_with_old_failures_replays_exactly(anonymous, tmp_path):
    async def run():
        pool = VirtualCluster(Options(nodes=1), asyncio.get_running_loop())
        await pool.start()
        for name in ("database", "frontend", "leaver"):
            await pool.add(name)
        await pool.leave("leaver")
        await pool.kill("database")
        await asyncio.sleep(20)
        records = []
        for _ in ("fetched", "restored"):
            config = Config.lan("server", record_size=1 << 20)
            async with Cluster(config, snapshot=tmp_path / "snapshot") as server:
                events = server.subscribe(kinds=(OldFailure, MemberFailed))
                await server.join([pool.address("frontend")])
                await asyncio.sleep(70)
                assert server.member("database").status is MemberStatus.FAILED
                assert server.gone_for("database") > 80
                assert server.internals.departure("leaver").member.port
                records.append(await server.record(anonymous=anonymous))
            assert [type(event) async for event in events] == [OldFailure]
        await pool.close()
        return records

    for record in in_virtual_time(run()):
        replay = Replay(record, {})
        replay.run()
        assert replay.difference is None
        assert replay.node.members.counts[MemberStatus.FAILED] == 1


def test_an_anonymous_record_replaces_the_address_of_a_departure():
    address = bytes((10, 11, 12, 13))
    departure = Failure("web", 4, 0, port=8301, meta=encode_own_tags({}), departed_addr=address)
    stream = UserMessage(FailureAnswer([departure]).encode()).encode_stream()

    *_, effects = Anonymizer().step(("handle_timeout", 0, (), (("stream", stream),)))

    [replaced] = decode_serf(stream_message(effects[0][1]).payload).failures
    assert replaced.departed_addr == bytes((198, 18, 0, 1))


def test_a_full_table_with_tied_ends_still_works_in_an_anonymous_checkpoint(monkeypatch):
    """The stand-ins of two names that left at one status time can sort the other way."""
    monkeypatch.setattr(failure_table, "MAX_ENDS", 1)
    node = NodeRig().node
    for name in ("job-c", "job-a", "job-d", "job-b"):
        node.failures.table.put(name, Entry.of(Version(5, ended=True), 0.0))
    (anonymous,) = restore(capture([node], Anonymizer().field), {})
    table = anonymous.failures.table

    for name, _ in list(table):
        table.remove(name)

    assert table.shared_digest == 0

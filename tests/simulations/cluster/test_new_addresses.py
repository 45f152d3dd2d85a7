"""After a restart at a new address, the nodes agree only once all of them list that address."""

import json
import sys

import pytest

from simulations.cluster.results.acceptances import acceptances
from simulations.cluster.results.agreement import settled
from simulations.cluster.results.cases import pool_case
from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.figures import figures
from simulations.cluster.results.live import record_lines
from simulations.cluster.results.moves import Move
from simulations.cluster.results.pool_tables import pool_tables
from simulations.cluster.results.report import record_document
from simulations.cluster.results.story import lanes
from tests.simulations.cluster.test_dead_machines import simulate
from tests.simulations.cluster.test_figures import A, B, C, followed, made_up, shown, simulated

MOVE = {"at": 1, "do": "restart", "nodes": C, "new_address": True}
FIGURE = "new address at all, worst s"
PRINT_WHO_LEFT = """
import json, os, time, urllib.request
url = f"http://{os.environ['CONSUL_HTTP_ADDR']}/v1/agent/members"
while not (left := [m["Name"] for m in json.load(urllib.request.urlopen(url)) if m["Status"] == 3]):
    time.sleep(0.1)
print(*left)
"""


def lists(record, node, address, at, *, wan=False):
    record.moves.note_view((node, wan), lambda _name: address, at)


def move(record, node, address, at):
    record.ended(node, at, "restart")
    record.began(node, at)
    record.moves.made.append(Move(at, node, address, 0))


def test_a_run_that_ends_on_the_old_address_passes_but_claims_no_agreement():
    plan, record = simulated(MOVE, {"at": 4, "do": "expect", "nodes": A, "alive": C}, seconds=5)

    assert settled(record)
    assert record.verdicts[0].met
    assert not pool_case(plan, record).failed
    assert shown(record, FIGURE) == "at least 4 s; not seen for 1 of 1 move"
    assert figures([record])["views right after a start, s"] is None
    assert lanes(record, "").lanes[2].states[-1][2] == "moved"
    for lines in (record_lines(record, plan), record_document(plan, record, "again").lines):
        text = "\n".join(lines)
        assert f"{A}, {B} still listed the old address of {C}" in text
        assert "all agreed" not in text
        assert "showed exactly" not in text


def test_the_time_until_the_new_address_stays_with_its_step():
    delay = {"at": 3, "do": "delay", "delay": 0.001, "seconds": 1}
    plan, record = simulated(MOVE, delay, seconds=90)

    seconds = figures([record])[FIGURE]

    assert 10 < seconds < 89
    assert "at least" not in shown(record, FIGURE)
    assert followed(record, plan)["restart (new address)"].startswith(
        f"all listed the new address {seconds:.2f} s later"
    )
    assert f"waiting for the new address of {C}" in followed(record, plan)["delay 1 ms"]


def test_a_second_move_ends_the_wait_for_the_first_address():
    record = made_up(A, B)
    move(record, B, "first", 1)
    move(record, B, "second", 4)
    lists(record, A, "first", 5)
    lists(record, A, "second", 9)

    assert [(one.seconds, one.is_complete) for one in acceptances(record)] == [
        (3, False),
        (5, True),
    ]


def test_an_address_is_not_accepted_because_all_others_have_stopped():
    record = made_up(A, B)
    move(record, B, "new", 1)
    record.ended(A, 3, "kill")

    [one] = acceptances(record)

    assert (one.seconds, one.is_complete, one.behind) == (2, False, [])


def test_a_server_must_also_be_accepted_in_the_wan_pool():
    record = DatacentersRecord(["east", "west"], [])
    record.begin(["east-000", "east-001", "west-000"])
    record.length = 40
    move(record, "east-000", "new", 1)
    record.wan_changes += [(2, "east-000", about, 1) for about in ("east-000", "west-000")]
    lists(record, "east-001", "new", 5)

    assert [one.behind for one in acceptances(record)] == [["west-000"]]
    assert pool_tables(record)["Pools"][1][-1][-1] == "an old address is still listed"

    lists(record, "west-000", "new", 9, wan=True)

    assert figures([record])[FIGURE] == 8
    assert pool_tables(record)["Pools"][1][-1][-1] == "right since second 9.0"
    states = {lane.name: lane.states for lane in lanes(record, "").lanes}
    assert (1, 5, "moved") in states["east-000"]
    assert (1, 9, "moved") in states["east-000 in the WAN pool"]


@pytest.mark.system
def test_real_agents_list_the_new_address_of_a_node_that_had_left(tmp_path):
    who_left = [sys.executable, "-c", PRINT_WHO_LEFT]
    steps = [
        {"at": 0, "do": "leave", "nodes": B},
        {"at": 0, "do": "restart", "nodes_from": who_left, "run_on": A, "new_address": True},
    ]
    (plan := tmp_path / "plan.json").write_text(
        json.dumps({"nodes": 2, "seconds": 1, "steps": steps})
    )

    done = simulate(plan, tmp_path)

    assert done.returncode == 0, done.stdout + done.stderr
    [found] = json.loads((tmp_path / "out/report.json").read_text())["moves"]
    assert (found["node"], found["complete"], found["behind"]) == (B, True, [])
    assert "all listed the new address" in done.stdout

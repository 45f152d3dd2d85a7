"""Smoke tests of the benchmark of three servers."""

import pytest

from simulations.bench.comparison import FORMATS
from simulations.bench.report import Report
from simulations.bench.servers import GROUPS, compare, parse
from tests.support.prerequisites import require


async def medians(system, *arguments):
    options = parse(["-systems", system, "-rounds", "1", "-seconds", "0.1", *arguments])
    rows = (await compare(options)).as_json()["figures"]
    return {(row["figure"], row["quantity"]): row["median"][system] for row in rows}


@pytest.mark.system
async def test_every_quantity_of_our_servers_is_measured():
    require("etcd")
    found = await medians("agent")

    assert set(found) == {(g.name, q.key) for g in GROUPS.values() for q in g.quantities}
    assert all(value > 0 for (_, key), value in found.items() if key not in {"cpu", "etcd"})


@pytest.mark.system
@pytest.mark.interop
async def test_consul_replaces_its_leader_and_has_no_etcd_to_kill():
    require("consul")
    found = await medians("consul", "-cases", "kill-leader,kill-etcd", "-raft-multiplier", "1")

    assert set(found) == {("kill-leader", "gap"), ("kill-leader", "election")}


def test_markdown_has_a_row_per_measured_case_with_misses_in_bold():
    report = Report(["agent", "consul"], {}, GROUPS)
    report.add("write-leader-1", "agent", {"rate": [1], "median": [3], "etcd": [5]})
    report.add("write-leader-1", "consul", {"rate": [2], "median": [3]})

    rows = FORMATS["markdown"](report).splitlines()[2:]
    assert rows == ["| write-leader-1 | 1 / 2, **0.5** | 3 / 3, 1 |  |  | 5 |"]


@pytest.mark.parametrize("arguments", ["-rounds 0", "-seconds nan", "-cases other"])
def test_bad_options_are_rejected(arguments):
    with pytest.raises(SystemExit, match="2"):
        parse(arguments.split())

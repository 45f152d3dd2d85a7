"""Smoke tests of the benchmark of three servers."""

import pytest

from simulations.bench.servers import GROUPS, compare, parse
from tests.support.peers import require


async def medians(system, *arguments):
    options = parse(["-systems", system, "-rounds", "1", "-seconds", "0.1", *arguments])
    rows = (await compare(options)).as_json()["figures"]
    return {(row["figure"], row["quantity"]): row["median"][system] for row in rows}


async def test_every_quantity_of_our_servers_is_measured():
    require("etcd")
    found = await medians("agent")

    assert set(found) == {(g.name, q.key) for g in GROUPS.values() for q in g.quantities}
    assert all(value > 0 for (_, key), value in found.items() if key not in {"cpu", "etcd"})


@pytest.mark.interop
async def test_consul_replaces_its_leader_and_has_no_etcd_to_kill():
    require("consul")
    found = await medians("consul", "-cases", "kill-leader,kill-etcd", "-raft-multiplier", "1")

    assert set(found) == {("kill-leader", "gap"), ("kill-leader", "election")}


@pytest.mark.parametrize("arguments", ["-rounds 0", "-seconds nan", "-cases other"])
def test_bad_options_are_rejected(arguments):
    with pytest.raises(SystemExit, match="2"):
        parse(arguments.split())

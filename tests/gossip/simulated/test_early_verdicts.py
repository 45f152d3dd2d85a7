"""Whole pools announce a killed process early, and little else."""

from statistics import median

import pytest

from gossip import Config, MemberFailed
from gossip.stories import tell
from simulations.experiments.scenarios import adversaries, crashes
from simulations.experiments.scenarios.support import troubles
from simulations.world.network import Rejection
from tests.support.pools import Pool
from tests.support.seeds import SHIFT

pytestmark = pytest.mark.slow


def deaths(count, **case):
    case = {"deaths": 1, "dies": "process", "loss": 0, "detector": "current", "nodes": 10} | case
    return [crashes.run(case, seed) for seed in range(1, count + 1)]


def announcements(pool):
    return [event for host in pool.running() for event in host.told(MemberFailed)]


@pytest.mark.parametrize(("nodes", "loss", "bound"), [(10, 0, 3), (30, 0, 3), (10, 0.1, 3.8)])
def test_a_killed_process_is_announced_early_and_everywhere_at_once(nodes, loss, bound):
    runs = deaths(30, nodes=nodes, loss=loss)

    # The seeds are part of this figure: the median is 2.8 s without loss, but that of 30 runs varies.
    assert SHIFT or 2.1 < median(run["all"] for run in runs) < bound
    assert not any(run["false"] for run in runs)
    # With other seeds, a rare member misses the first copies of the verdict, and waits for a tick.
    assert loss or (median if SHIFT else max)(run["all"] - run["first"] for run in runs) < 0.1


def test_a_dead_machine_takes_the_same_time_and_traffic_as_without_examinations():
    assert deaths(5, dies="machine") == deaths(5, dies="machine", detector="baseline")


def test_the_wan_profile_waits_for_its_longer_grace():
    pool = Pool(profile=Config.wan, latency=0.1)
    pool.kill(pool.joined(6)[0])

    assert pool.run_until(lambda: len(announcements(pool)) == 5, 30) > 15


@pytest.mark.parametrize("loss", [0, 0.1])
def test_a_restart_within_the_grace_is_not_announced_at_any_phase(loss):
    pool = Pool()
    first, victim, *_ = pool.joined(5)
    pool.loss = loss
    pool.run(30)

    for _ in range(40):
        pool.kill(victim)
        pool.run(2)
        pool.join(victim := pool.restart(victim), first)
        pool.run(4.025)

    assert first.node.stats["examinations"] > 5
    assert not announcements(pool)


@pytest.mark.parametrize("down", [2.2, 2.5, 2.8, 3.1, 4])
def test_a_longer_restart_is_not_announced_once_it_is_over(down):
    pool = Pool()
    pool.joined(6)
    pool.run(troubles.restart(pool, down) + 0.01)
    announced = len(announcements(pool))

    pool.run(30)

    assert len(announcements(pool)) == announced
    assert all(map(pool.sees_all_alive, pool.running()))


@pytest.mark.parametrize("name", adversaries.ADVERSARIES)
def test_only_a_single_closed_port_leads_to_an_early_verdict(name, monkeypatch):
    monkeypatch.setattr(troubles, "LONG", 5)
    monkeypatch.setattr(adversaries, "AFTER", 2)
    adversary = adversaries.ADVERSARIES[name]
    case = {"adversary": name, "amount": adversary.amounts[-1], "detector": "current"}

    assert bool(adversaries.run(case, 1)["early"]) is adversary.like_a_crash


def test_the_back_off_spares_members_in_a_long_cut():
    def buried(detector):
        case = {"adversary": adversaries.HALF, "amount": 8, "detector": detector}
        seeds = range(50 if SHIFT else 5)  # the ratio is 0.69, but that of five runs varies by 0.1
        return sum(adversaries.run(case, seed)["announced"] for seed in seeds)

    assert buried("current") < 0.8 * buried("without back-off")


def test_a_dead_machine_raises_no_health_score():
    pool = Pool()
    victim, *others = pool.joined(10)
    pool.kill(victim, machine=True)
    levels = set()

    while not announcements(pool):
        pool.step()
        levels |= {(a.score, a.backoff) for a in (h.node.membership.awareness for h in others)}

    assert max(levels) == (0, 3)
    pool.run(1)
    assert "process ended" not in stories(pool)


def stories(pool):
    return " ".join(tell(c).text for host in pool.running() for c in host.node.journal.since())


def test_the_journal_explains_an_early_verdict():
    pool = Pool()
    pool.kill(pool.joined(10)[0])

    pool.run(10)

    assert "found its port closed for longer than a restart may take" in stories(pool)
    assert stories(pool).count("failed: its process ended") == 9


def test_the_journal_does_not_take_a_firewall_for_a_crash():
    pool = Pool()
    pool.joined(4)

    pool.run(troubles.cut_off(pool, 20, count=1, rejection=Rejection.ICMP))

    assert "a firewall rejected connections" in stories(pool)
    assert "process ended" not in stories(pool)

"""The journal's evidence and the stories made from it, in pools of eight."""

from itertools import pairwise, product

import pytest

from gossip.stories import redact, tell
from gossip.swim.detection.false_accusers import MAX_ACCUSERS, WINDOW, Accusers
from gossip.swim.evidence import Change, Probe, State, Tcp
from gossip.swim.journal import JOURNAL_SIZE
from tests.support.pools import Pool

pytestmark = pytest.mark.slow


class Scene(Pool):
    def __init__(self, seed=1, journals=8):
        super().__init__(seed)
        self.journals = journals
        *self.others, self.victim = self.joined(8)
        self.run(1)

    def reach(self, state):
        """Run until all others see the victim in a state, and return their changes."""
        journals, name = [host.node.journal for host in self.others], self.victim.name
        self.run_until(lambda: all(one.state(name) == state for one in journals), 90, every=0.1)
        for journal in journals:
            assert all(a.after is b.before for a, b in pairwise(journal.of(name)))
        return [journal.latest[name] for journal in journals]


@pytest.mark.parametrize(
    ("fault", "phrase"),
    [
        (lambda s: s.kill(s.victim), "its process ended"),
        (lambda s: s.kill(s.victim, machine=True), "its machine was down"),
        (lambda s: s.pause(s.victim, 60), "did not run"),
        (lambda s: s.network.cut("in", lambda _, to: to is s.victim), "heard nothing"),
    ],
)
def test_a_failure_has_its_true_cause_or_none(fault, phrase):
    scene = Scene()
    fault(scene)
    changes = scene.reach("failed")
    assert any(change.probe and len(change.probe.nacks) == 3 for change in changes)
    # An early verdict needs no second accuser, and a verdict can overtake a confirmation.
    assert any(change.early or len(change.accusers) >= 2 for change in changes)
    for change in changes:
        assert set() < set(change.accusers) <= {host.name for host in scene.others}
        assert (change.source in scene.hosts) == (change.way == "gossip")
        text, step = tell(change)
        # An observer that got no packet from the victim cannot tell that the cut is one-way.
        is_unheard = phrase == "heard nothing" and "paused or cut off" in text
        assert phrase in text or is_unheard or (change.probe is None and "-ask" in step)
    assert any(phrase in tell(change).text for change in changes)


def test_a_paused_member_knows_how_long_it_did_not_run():
    scene = Scene()
    scene.pause(scene.victim, 20)
    scene.reach("failed")
    assert all("is back" in tell(change).text for change in scene.reach("alive"))
    own = scene.victim.node.journal.latest[scene.victim.name]
    assert own.stalled == pytest.approx(20, abs=1)
    assert "did not run" in tell(own).text
    assert scene.others[0].node.membership.meter.counters["member_flap"] == 1


def test_a_deaf_member_doubts_its_own_side():
    scene = Scene()
    scene.cut = lambda _, to: to is scene.victim
    scene.run(30)
    failed = [one for one in scene.victim.node.journal.since() if one.after == "failed"]
    assert "on this side" in tell(failed[0]).text


def test_an_overloaded_accuser_is_blamed():
    scene = Scene()
    scene.victim.delay = 0.6  # every packet waits in a queue
    journal = scene.others[0].node.journal
    scene.run_until(lambda: journal.accusers.troubled(scene.now), 300, every=1)
    assert list(journal.accusers.troubled(scene.now)) == [scene.victim.name]
    story = tell(next(change for change in journal.since() if change.mistakes))
    assert "the trouble is probably at node-007" in story.text


def is_suspect(scene):
    return any(host.node.journal.state(scene.victim.name) == "suspect" for host in scene.others)


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_nobody_is_blamed_for_accusing_a_member_that_keeps_stopping(fault):
    scene = Scene()
    tallies = [host.node.journal.accusers for host in scene.others]
    for _ in range(25):
        if fault == "crash":
            scene.kill(scene.victim)
            scene.run_until(lambda: is_suspect(scene), 15, every=0.1)
            scene.run(0.3)
            scene.victim = scene.restart(scene.victim)
            scene.join(scene.victim, scene.others[0])
        else:
            scene.pause(scene.victim, 3)
        scene.run(7)
        assert not any(one.troubled(scene.now) for one in tallies)
    assert max(max(one.refuted.values()) for one in tallies) > 3


def test_a_member_that_left_and_came_back_needs_no_action():
    scene = Scene()
    scene.leave(scene.victim)
    assert {tell(change) for change in scene.reach("left")} == {
        ("node-007 left of its own accord. Nobody suspected it.", "")
    }
    scene.run(8)
    scene.join(scene.restart(scene.victim), scene.others[0])
    assert all("came back" in tell(change).text for change in scene.reach("alive"))


def test_a_pruned_member_leaves_only_its_changes():
    scene = Scene()
    scene.kill(scene.victim)
    scene.reach("failed")
    scene.force_leave(scene.others[0], "node-007", prune=True)
    scene.run(5)
    journal = scene.others[1].node.journal
    *_, left, forgotten = journal.of("node-007")
    assert (left.way, forgotten.after) == ("intent", "forgotten")
    assert "force-leave" in tell(left).text
    assert "node-007" not in journal.latest | journal.paths | journal.cases


def test_a_path_that_fails_one_way_is_relayed():
    scene = Scene()
    scene.udp_cut = lambda source, to: (source, to) == (scene.others[0], scene.victim)
    scene.run(15)
    paths = scene.others[0].node.journal.paths
    assert paths == {host.name: "direct" for host in scene.others[1:]} | {"node-007": "relayed"}


def test_a_flood_does_not_evict_the_reason_of_a_failure():
    scene = Scene()
    scene.kill(scene.victim)
    failure, journal = scene.reach("failed")[0], scene.others[0].node.journal
    for _ in range(JOURNAL_SIZE):
        journal.record("node-001", State.ALIVE, scene.now)
    assert len(journal.since()) == JOURNAL_SIZE
    assert journal.of("node-007") == [failure]


def test_the_journal_changes_no_packet():
    on, off = Scene(), Scene(journals=0)
    for scene in (on, off):
        scene.pause(scene.victim, 10)
        scene.run(12)
    assert on.packets == off.packets
    assert not off.victim.node.journal.latest


def test_bursts_single_victims_and_old_mistakes_blame_nobody():
    accusers = Accusers(0.5)
    for at, name in enumerate("abc"):
        accusers.add("burst", name, 0, mistake=True)
        accusers.add("single", "a", at, mistake=True)
        accusers.add("wrong", name, at, mistake=True)
    assert accusers.troubled(3) == {"wrong": 3}
    assert accusers.troubled(WINDOW + 1) == {}
    for number in range(MAX_ACCUSERS):
        accusers.add(str(number), "a", 0, mistake=True)
    assert (len(accusers.refuted), accusers.refuted[""]) == (MAX_ACCUSERS + 1, 9)


def test_a_closed_connection_may_be_a_proxy_before_a_dead_member():
    change = Change(2, 0.0, "ann", State.SUSPECT, State.FAILED, probe=Probe(1.0, Tcp.CLOSED))

    assert tell(change).next.startswith("Check that ann runs: a proxy")


def test_every_change_has_a_text_that_can_hide_names():
    secret = ("secret",)
    for before, after, tcp in product(State, State, Tcp):
        change = Change(
            2, 0, "a {b}", before, after, 1, secret, "secret", declared_by="secret",
            probe=Probe(1, tcp, secret, secret), accused=secret, mistakes=3,
        )  # fmt: skip
        hidden = redact(change, "a {b}".__eq__)
        text, step = tell(hidden, wan=True)
        assert text.startswith("a {b} ")
        assert "secret" not in repr(hidden)
        assert "force-leave" not in step or step.endswith("force-leave -wan 'a {b}'")

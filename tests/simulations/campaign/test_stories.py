"""The stories of a campaign, and their witness: E15 to E17, and S25."""

import ast
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.campaign.stories import witness as witness_module
from simulations.campaign.stories.site import play
from simulations.campaign.stories.story import story_of
from simulations.campaign.stories.witness import Witness
from simulations.selftest.planted.hunt import planted
from simulations.selftest.planted.stories import DIALED, STORY_BUGS

pytestmark = pytest.mark.slow


class Court:
    """A witness of the members a and b, which have met at time 0."""

    def __init__(self, *, has_files=True):
        self.now = 0.0
        self.witness = Witness(lambda: self.now, sync_time=0.1)
        for name in "ab":
            self.witness.started(name, 0, has_files=has_files)
            self.witness.has_contact(name)

    def fire(self, *runners, after=1.0, is_confirmed=True):
        self.now += after
        number = self.witness.fired("a", 0, large=False, alone=False)
        if is_confirmed:
            self.witness.confirmed(number)
        for name in runners:
            self.witness.ran(name, number)
        return number

    def broken(self):
        return [text.split()[0] for text in self.witness.violations]


@pytest.mark.parametrize(
    ("clock_error", "is_shown", "broken"),
    [(0, False, ["E15"]), (300, False, ["E15"]), (-300, True, ["E15"]), (-300, False, [])],
)
def test_e15_a_slow_clock_excuses_only_what_the_first_contact_lacked(clock_error, is_shown, broken):
    court = Court()
    number = court.fire(*"b" * is_shown)
    court.now += 1
    court.witness.started("c", clock_error, has_files=True)
    court.witness.dials("b", "c", is_stranger=True)

    court.witness.ran("c", number)
    court.witness.close([])

    assert court.broken() == broken


@pytest.mark.parametrize(("is_gossiped", "broken"), [(True, []), (False, ["E15"])])
def test_e15_a_third_member_excuses_an_old_event_only_if_gossip_brought_it(is_gossiped, broken):
    court = Court()
    number = court.fire()
    court.now += 1
    court.witness.started("c", 0, has_files=True)
    court.now += 1
    if is_gossiped:
        court.witness.hears_gossip("b", number)

    court.witness.ran("b", number)
    court.witness.ran("c", number)
    court.witness.close([])

    assert court.broken() == broken


@pytest.mark.parametrize(("peer", "broken"), [("a", []), ("b", ["E15"])])
def test_e15_a_restart_with_files_excuses_only_the_events_of_former_peers(peer, broken):
    court = Court()
    number = court.fire()
    court.now += 1
    court.witness.started("c", 0, has_files=True)
    court.witness.has_contact("c")
    court.witness.lists("c", {peer: "alive"})
    court.now += 1
    court.witness.started("c", 0, has_files=True)

    court.witness.ran("c", number)
    court.witness.close([])

    assert court.broken() == broken


@pytest.mark.parametrize(
    ("earlier", "gap", "until_cut", "broken"),
    [(6, 0.1, 0.1, []), (2, 0.1, 0.1, ["E16"]), (6, 1, 0.1, ["E16"]), (6, 0.1, 0.3, ["E16"])],
)
def test_e16_a_power_cut_may_repeat_only_the_last_runs_of_a_flood(earlier, gap, until_cut, broken):
    court = Court()
    for _ in range(earlier):
        court.fire("b", after=0.1)
    number = court.fire("b", after=gap)
    court.now += until_cut
    court.witness.lost_power("b")
    court.witness.started("b", 0, has_files=True)

    court.witness.ran("b", number)

    assert court.broken() == broken


@pytest.mark.parametrize(
    ("is_confirmed", "told", "broken"), [(True, 0, ["E17"]), (True, 1, []), (False, 0, [])]
)
def test_e17_a_confirmed_event_is_run_or_reported(is_confirmed, told, broken):
    court = Court()
    court.fire("a", is_confirmed=is_confirmed)
    court.witness.missed("b", told)

    court.witness.close(["a", "b"])

    assert court.broken() == broken


@pytest.mark.parametrize(("has_files", "broken"), [(True, ["E17"]), (False, [])])
def test_e17_an_event_dies_only_with_a_holder_that_has_no_files(has_files, broken):
    court = Court(has_files=has_files)
    court.fire("a")
    court.witness.started("a", 0, has_files=has_files)

    court.witness.close(["a", "b"])

    assert court.broken() == broken


@pytest.mark.parametrize(("returns", "broken"), [(False, ["S25"]), (True, [])])
def test_s25_only_a_new_process_undoes_a_force_leave(returns, broken):
    court = Court()
    court.witness.forced("a", "b")
    if returns:
        court.witness.started("b", 0, has_files=True)

    court.witness.lists("a", {"a": "alive", "b": "alive"})

    assert court.broken() == broken


def test_the_witness_shares_no_code_with_the_product():
    tree = ast.parse(Path(witness_module.__file__).read_text())
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]

    assert not [one for one in imports if {"gossip", "simulations"} & words_of(one)]


def words_of(node):
    return set(ast.unparse(node).replace(".", " ").split())


@pytest.mark.parametrize("bug", STORY_BUGS, ids=lambda bug: bug.name)
def test_g02_the_story_of_a_planted_bug_passes_without_it(bug):
    assert bug.run(1) == []


def test_g05_a_story_has_one_history():
    story = story_of(2)

    assert play(story, 2) == play(story, 2)


def test_a_failed_story_fails_its_seed_and_is_shortened(monkeypatch, capsys, tmp_path):
    for module in ("campaign.campaign", "commands.campaign"):
        monkeypatch.setattr(f"simulations.{module}.story_of", lambda _seed: DIALED)

    with planted(STORY_BUGS[0]):
        status = main(["campaign", "--replay", "3", "--minutes", "0.2", "--out", str(tmp_path)])

    before, _, acts = capsys.readouterr().out.partition("Seed 3 breaks E15 in its story.")
    assert status == 1
    assert "seed 3, story, 3 nodes: E15" in before
    assert "fire a" in acts
    assert "join b" not in acts

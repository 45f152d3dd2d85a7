"""The driver that the fleet searches share, with stories that are only numbers."""

from collections import Counter

import pytest

from tests.agent.search import Outcome, Search, new_parser, parse, print_situations


class Counting(Search):
    """Seed N counts from 1 to N. A story must not have a 3, nor lack a 1."""

    def draw(self, seed):
        return tuple(range(1, seed + 1))

    def play(self, story):
        violations = ["R1 has a 3"] * (3 in story) + ["R2 lacks a 1"] * (1 not in story)
        return Outcome(violations, [(1.5, "counted")], Counter(number=len(story)))

    def steps(self, story):
        return story

    def with_steps(self, story, steps):
        return steps

    def summarize(self, facts):
        print_situations(["number", "letter"], facts)


def search(*argv):
    return Counting(parse(new_parser("counting", None), argv)).run()


def test_a_search_shows_its_progress_and_counts_the_situations(capsys):
    assert search("-seeds=2") == 0

    out, err = capsys.readouterr()
    assert out == "number      3\nletter  never\n2 of 2 seeds are right\n"
    assert err == "[1/2] seed 1: right\n[2/2] seed 2: right\n"


def test_chosen_seeds_print_their_stories(capsys):
    assert search("-seed", "3") == 1

    assert capsys.readouterr().out == (
        "seed 3\n    1.50  counted\nWRONG  seed 3: R1 has a 3\n0 of 1 seeds are right\n"
    )


@pytest.mark.parametrize("jobs", [1, 2])
def test_the_first_failure_is_shrunk_to_what_breaks_the_same_rule(jobs, capsys):
    assert search("-seeds=5", "-shrink", f"-jobs={jobs}") == 1

    out = capsys.readouterr().out
    assert "2 of 5 seeds are right" in out
    assert out.endswith("\n(3,)\n")


@pytest.mark.parametrize("flag", ["-seeds=0", "-jobs=0"])
def test_a_count_below_one_is_bad_usage(flag):
    with pytest.raises(SystemExit, match="2"):
        search(flag)

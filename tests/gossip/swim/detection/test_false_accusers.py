"""When refuted accusations put the blame on the accuser."""

import pytest

from gossip.swim.detection.false_accusers import WINDOW, Accusers

START = 1000.0


def accuse(accusers, accuser, members, *, apart=2.0):
    for number, member in enumerate(members):
        accusers.add(accuser, member, START + number * apart, mistake=True)


@pytest.mark.parametrize(
    ("members", "apart", "mistakes"),
    [
        pytest.param("aba", 2.0, 3, id="enough"),
        pytest.param("ab", 2.0, 0, id="too few"),
        pytest.param("aaa", 2.0, 0, id="one member"),
        pytest.param("abc", 0.1, 0, id="one burst"),
    ],
)
def test_blame_needs_three_separate_mistakes_about_two_members(members, apart, mistakes):
    accusers = Accusers(spacing=1.0)

    accuse(accusers, "slow", members, apart=apart)

    assert accusers.mistakes("slow", START + 10) == mistakes


def test_accusers_are_listed_worst_first_until_their_mistakes_expire():
    accusers = Accusers(spacing=1.0)

    accuse(accusers, "bad", "abc")
    accuse(accusers, "worse", "abcd")

    assert list(accusers.troubled(START + 10).items()) == [("worse", 4), ("bad", 3)]
    assert accusers.troubled(START + 10 + WINDOW) == {}

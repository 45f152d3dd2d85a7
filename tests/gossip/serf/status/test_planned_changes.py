"""The mark of an announced restart, and the stored changes that lack it."""

from dataclasses import astuple

import pytest

from gossip.serf.tags import announces_restart
from gossip.swim.evidence import Change, State

FAILURE = Change(2, 1.0, "a", State.SUSPECT, State.FAILED)


@pytest.mark.parametrize("tag", ["", "600", "600.unheard", "x.y", "600.", "600.9f3a61c2"])
def test_only_the_members_own_promise_announces_a_restart(tag):
    assert announces_restart({"gback": tag}) == (tag == "600.9f3a61c2")


@pytest.mark.parametrize("fields", [18, 20])
def test_an_older_pickle_is_not_planned(fields):
    change = object.__new__(Change)

    change.__setstate__(list(astuple(FAILURE))[:fields])

    assert change == FAILURE

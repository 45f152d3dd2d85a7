"""D1 excuses a disk that is lost during a rollout's command, after its handler, and no other."""

import pytest

from tests.agent.deployments.draw import draw
from tests.agent.deployments.history import (
    Command,
    Deployment,
    Flags,
    History,
    Machine,
    Run,
)
from tests.agent.deployments.rules import _false_success
from tests.agent.deployments.story import play
from tests.agent.incidents.record import Status

pytestmark = pytest.mark.slow

ROLLOUT = Deployment("b", Flags("v2", batch=1), "m0", began_at=100, ltime=2)
EARLIER = Deployment("a", Flags("v2", batch=1), "m0", began_at=50, ltime=1)
SINGLE = Deployment("c", Flags("v2"), "m0", began_at=100, ltime=2)


def violations(*, began_at=100, born_at=110, ran=ROLLOUT, on="m1", ended_at=105, is_good=True):
    """Judge a command of `ROLLOUT` that exits with 0 at 130. The new ``m1`` has run nothing."""
    history = History()
    history.states["m1"] = [
        Machine("m1", status=Status.UP),
        Machine("m1", status=Status.UP, born_at=born_at, since=born_at),
    ]
    history.runs.append(Run(Machine(on), ran, "v2", 101, ended_at, has_succeeded=is_good))
    command = Command(ROLLOUT, ROLLOUT.flags, "m0", began_at, ended_at=130, status=0)
    return list(_false_success(history, command))


def test_a_disk_that_is_lost_after_the_handler_is_excused():
    assert violations() == []


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"began_at": 115}, id="a later resume"),
        pytest.param({"born_at": 100.5}, id="lost before the handler"),
        pytest.param({"born_at": 103}, id="lost during the handler"),
        pytest.param({"is_good": False}, id="the handler failed"),
        pytest.param({"ran": EARLIER}, id="it ran another deployment"),
        pytest.param({"on": "m2"}, id="another machine ran it"),
    ],
)
def test_any_other_machine_without_a_run_is_a_false_success(change):
    assert violations(**change) == [
        "D1 the command for v2 (b) exited with 0 at 130.0, but m1 had not handled it"
    ]


def test_a_single_event_has_no_such_excuse():
    history = History()
    machine = Machine("m1", status=Status.UP, born_at=110)  # only its birth could excuse it
    history.states["m1"] = [machine]
    history.runs.append(Run(Machine("m1"), SINGLE, "v2", 101, 105, has_succeeded=True))
    command = Command(SINGLE, SINGLE.flags, "m0", 100, ended_at=130, status=0)

    assert list(_false_success(history, command)) == [
        "D1 the command for v2 (c) exited with 0 at 130.0, but m1 had not handled it"
    ]


def test_d1_seed_20270104038_a_machine_loses_its_disk_just_after_its_handler():
    assert play(draw(20270104038)).violations == []

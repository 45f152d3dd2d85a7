"""Stories that once showed a wrong state between two writes."""

import pytest

from tests.agent.local.between_writes.play import play
from tests.agent.local.between_writes.story import (
    NODE,
    Check,
    Deregister,
    Lose,
    Maintain,
    Pause,
    Register,
    Rejoin,
    Reload,
    RemoveCheck,
    Restart,
    Round,
    Service,
    Update,
)

PASSING = Check("passing")
CRITICAL = Check("critical")
BLUE = "web-blue"
GREEN = "web-green"


def reload(*put, drop=()):
    return Reload(put, drop)


# Each story has the operations that prepare it, and those that showed the fault.
STORIES = {
    "a second check changes the ID of the first": (
        [reload(Service(BLUE, (CRITICAL,)))],
        [reload(Service(BLUE, (CRITICAL, PASSING)))],
    ),
    "a registration replaces a failing check": (
        [Register(Service(BLUE, (Check("critical", "old"),)))],
        [Register(Service(BLUE, (Check("critical", "new"),)), replace_checks=True)],
    ),
    "a node check is renamed": (
        [reload(Service(BLUE), Check("critical", "old"))],
        [reload(Check("critical", "new"), drop=("old",))],
    ),
    "a lost service changes": (
        [Register(Service(BLUE, (CRITICAL,)))],
        [Lose(BLUE), Register(Service(BLUE, (CRITICAL,), port=81))],
    ),
    "a service of a lost node changes": (
        [Register(Service(BLUE)), Maintain(NODE, enable=True)],
        [Lose(NODE), Register(Service(BLUE, port=81))],
    ),
    "a service of a lost node changes, whose check only warns": (
        [reload(Check("warning", "disk")), Register(Service(BLUE))],
        [Lose(NODE), Register(Service(BLUE, port=81))],
    ),
    "passing checks fill the write": (
        [],
        [Register(Service(BLUE, (Check("passing", notes=4000),) * 17 + (CRITICAL,)))],
    ),
    "a node in maintenance rejoins": (
        [Register(Service(BLUE)), Maintain(NODE, enable=True)],
        [Rejoin()],
    ),
    "green passes and then blue fails": (
        [reload(Service(BLUE, (PASSING,)), Service(GREEN, (CRITICAL,)))],
        [Update(GREEN, "passing"), Update(BLUE, "critical")],
    ),
    "a failing check is too large for any write with its service": (
        [],
        [Register(Service(BLUE, (Check("critical", notes=70_000),)))],
    ),
    "green loses its failing check and then blue is deregistered": (
        [Register(Service(BLUE)), Register(Service(GREEN, (CRITICAL,)))],
        [RemoveCheck(GREEN), Deregister(BLUE)],
    ),
    "one check recovers while another begins to fail": (
        [
            Restart(put=(Service(BLUE, (CRITICAL, PASSING)),)),
            reload(Service(BLUE, (PASSING, CRITICAL))),
        ],
        [Restart()],
    ),
    "a service is removed before a full sync and returns during it": (
        [Register(Service(BLUE, (CRITICAL,)))],
        [Restart(put=(Service(GREEN),)), Deregister(BLUE), Pause(1.3), Register(Service(BLUE))],
    ),
}


@pytest.mark.parametrize("name", STORIES)
def test_no_write_leaves_a_wrong_state(name):
    outcome = play(tuple(Round(tuple(operations)) for operations in STORIES[name]))

    assert not outcome.faults, str(outcome)

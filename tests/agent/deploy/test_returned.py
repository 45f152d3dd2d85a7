"""A member in maintenance is off during a rollout with ``-healthy``, and runs it on its return.

No member knows when its maintenance began, so the handler may have begun it. The manual states
this limit, with the two ways around it that are tested here.
"""

import pytest

from tests.agent.released.machines import WEB, new_machines

pytestmark = pytest.mark.slow

RECEIPTS = "receipts -member=returner"


@pytest.fixture
def machines():
    """The rollout is incomplete, because a third member is dead."""
    with new_machines() as machines:
        machines.start("web", **WEB)
        machines.start("returner", join="web", **WEB)
        machines.start("dead", join="web", **WEB)
        machines.gossip("returner", "maint -enable")
        machines.stop("returner")
        machines.kill("dead")
        machines.until(lambda: machines.members("web")["dead"] == "failed")
        rollout = "event -where=app=web -batch=1 -healthy=3s -max-failures=1 deploy v1"
        machines.gossip("web", rollout, status=2)
        machines.start("returner", join="web", **WEB)
        machines.until(lambda: machines.ran["returner"] == ["v1"])
        machines.wait(10)
        yield machines


def test_its_maintenance_counts_until_it_ends(machines):
    machines.gossip("web", f"{RECEIPTS} deploy", status=2)

    machines.gossip("returner", "maint -disable")
    machines.wait(10)

    machines.gossip("web", f"{RECEIPTS} deploy")


def test_an_expectation_can_excuse_its_maintenance(machines):
    machines.gossip("web", f"{RECEIPTS} -expect=v1 -allow-maintenance deploy")

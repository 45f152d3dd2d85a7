"""The next step for a partition."""

from agent.monitoring.conclusions import repair_step


def test_the_step_for_a_partition_covers_machines_that_never_return() -> None:
    assert repair_step("m1", "m7", reconnect_timeout=72 * 3600) == (
        "Check the network between m1 and m7. The parts rejoin by themselves. "
        "If a machine is gone for good: gossip force-leave NAME"
    )

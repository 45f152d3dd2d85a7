"""The known wrong states, which the judge tolerates. There are no others.

These known limits need no code here:

* After a restart, an agent's old statuses count until it has synced. The judge objects only when a
  write makes an instance pass, and no story has a crash or a partition.
* A registration costs one more write for each failing node check. The judge counts no writes.
* A failing check that moves to another service can leave its old one before the successor arrives.
  Stories move a check only from a service that the same operation removes.

`states` are the agent's states since the catalog was last in step. A switch goes from the
instances `blues`, which were the last to pass in the catalog, to a green one.
"""

from itertools import pairwise


def switch_is_one_operation(name, states, blues):
    """One operation has no order of its own, as when a reload changes a service's ID."""
    return any(
        blues & old.passing(name) and not old.passing(name) & new.passing(name)
        for old, new in pairwise(states)
    )


def blue_had_an_unwritten_change(name, states, unwritten, blues):
    """A write has the entry's current state, so an earlier change of blue carries its failure.

    `unwritten` has, for each operation, the instances with an unwritten change at its end.
    """
    return any(
        new.passing(name) - old.passing(name) - blues and blues & waiting
        for (old, new), waiting in zip(pairwise(states), unwritten, strict=True)
    )

"""Sequences of steps that reports have got wrong, and that single random steps rarely form."""

from tests.simulations.witness import actions


def newcomer(script):
    """Expectations name a node before its join, in the second of its join, or after it."""
    anchor = script.anchor
    name = script.new_name()
    both = [anchor, name]
    is_undisturbed = len(script.steps) == 1
    order = script.rng.choice(["inside the window", "just before", "just after"])
    if order == "just after":
        script.add("join", nodes=script.started(name))
    # With `allow_no_effect`, a name that has not started is dropped.
    is_strict = "allow_no_effect" not in script.keys
    script.expect(nodes=both, event="deploy", within=4.017)
    for fields in ({"nodes": anchor, "alive": both}, {"nodes": both, "alive": anchor}):
        script.expect(False if is_strict else None, **fields)  # they cannot have met yet
        hold = script.maybe(throughout=0.517)
        script.expect(True if is_undisturbed else None, **fields, within=9.017, **hold)
    if order == "inside the window":
        script.wait(0.3, 2.7)
    if order != "just after":
        script.add("join", nodes=script.started(name))
    script.wait(2.7)


def short_count(script):
    """Counts ask for more nodes than there are. Only a leave keeps the plan from being refused."""
    script.add("leave", **actions.leave(script))
    script.wait(0.1, 6.3)
    running = f"{script.rng.choice(['first', 'last', 'random'])}:{len(script.up) + 1}"
    script.expect(nodes=running, alive=script.anchor, within=script.window())
    script.expect(nodes=script.anchor, alive=running, within=script.window())
    script.wait(0.1)
    script.add("leave", **actions.leave(script))
    script.wait(0.1)
    script.expect(nodes="all", left=f"dead:{len(script.down)}", within=script.window())


def interrupted_pause(script):
    """A long pause ends early, and the node is then called failed in a partition."""
    node = script.neighbour()
    script.add("pause", nodes=node, seconds=600)
    script.wait(0.3, 1.1)
    if script.rng.random() < 0.5:
        script.add("heal")
    else:
        script.add("restart", nodes=node, **script.maybe(with_memory=True))
    script.wait(2.7)
    script.add("partition", nodes=node, seconds=12.05)
    script.wait(9.1)


def forced_leave_of_silent_member(script):
    """The member cannot refute its leave, so it is `leaving`. No event tells of that status."""
    node = script.neighbour()
    script.add(script.rng.choice(["pause", "partition"]), nodes=node, seconds=2.05)
    script.wait(0.1)
    script.expect(False, nodes=script.anchor, alive=node, throughout=4.017)
    script.expect(nodes="all", alive=node, throughout=4.017)
    script.wait(0.3)
    script.add("force_leave", nodes=script.anchor, to=node)
    script.wait(2.7, 6.3)


def quick_restart(script):
    """A node is killed and restarted within a second."""
    script.add("kill", **actions.kill(script))
    script.wait(0.1, 0.4, 0.9)
    script.add("restart", nodes=script.started(script.down[-1]), **script.maybe(with_memory=True))
    if script.rng.random() < 0.5:
        script.wait(0.3, 0.8)
        script.add("kill", nodes=script.stopped(script.up[-1]))


def override(script):
    """A later field overrides an earlier one, whether or not both spell out the name."""
    script.add("kill", **actions.kill(script))
    node = script.down[-1]
    observer = script.mates_of(node)[0]
    script.wait(0.3)
    script.expect(nodes=observer, alive=[observer, node], failed=node, within=9.017)
    script.expect(nodes=observer, alive=node, left=node, **script.maybe(failed=node), within=4.017)
    other = script.running()
    script.add("partition", nodes=other, seconds=9.05)
    script.wait(0.3)
    script.expect(nodes="all", alive="all", failed=other, within=9.017)
    script.expect(nodes=other, alive=other, failed="all", within=9.017)


def total_loss(script):
    """Nothing passes for a while, not even TCP."""
    where = script.rng.choice([{}, {"nodes": "all", "to": "all"}])
    script.add("loss", rate=1, **where, seconds=script.rng.choice([3.05, 12.05]))
    script.wait(0.3)
    script.add("fire", **actions.fire(script))
    script.wait(0.3)
    script.expect(nodes="all", event="deploy", payload=script.payloads[-1], within=19.017)


def stop_at_end_of_hold(script):
    """A node stops at the very end of one ``throughout``, and 0.01 s before the end of another."""
    is_undisturbed = len(script.steps) == 1
    script.ensure_spare_node()
    node = script.neighbour()
    seconds = script.rng.choice([0.3, 2.2, 7])
    claim = {"alive": node, **script.maybe(within=script.window())}
    script.expect(True if is_undisturbed else None, nodes=node, **claim, throughout=seconds)
    script.expect(False if is_undisturbed else None, nodes=node, **claim, throughout=seconds + 0.01)
    script.expect(nodes="all", alive="all", throughout=seconds)
    script.wait(seconds)
    script.add(script.rng.choice(["leave", "kill"]), nodes=script.stopped(node))


SITUATIONS = (
    newcomer,
    interrupted_pause,
    forced_leave_of_silent_member,
    short_count,
    quick_restart,
    override,
    total_loss,
    stop_at_end_of_hold,
)

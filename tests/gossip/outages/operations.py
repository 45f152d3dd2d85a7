"""What a survivor does. Each operation returns a function that tells whether a host has the news.

Those functions read only what a host has told its application, or what the sender was told.
"""

from gossip.events import MemberJoined, MemberLeft, MemberUpdated, UserEvent

OPERATIONS = {}
STREAM = 10


def operation(function):
    OPERATIONS[function.__name__] = function
    return function


def _has_events(count):
    return lambda host: len(host.told(UserEvent)) >= count


def _was_told(kind, name):
    return lambda host: any(event.member.name == name for event in host.told(kind))


@operation
def event(world, sender):
    world.fire(sender, "failover")
    return _has_events(1)


@operation
def large_event(world, sender):
    world.fire(sender, "failover", bytes(100_000), large=True)
    return _has_events(1)


@operation
def stream(world, sender):
    """It leaves gaps, which a survivor first tries to fill from the dead."""
    for number in range(STREAM):
        world.fire(sender, "tick", b"%d" % number)
        world.run(0.2)
    return _has_events(STREAM)


@operation
def receipts(world, sender):
    tally = world.deliver(sender, "failover", b"", 30)
    return lambda host: host.name in tally.members and tally.members[host.name].state == "received"


@operation
def query(world, sender):
    asked = world.ask(sender, "who", request_ack=True, timeout=20.0)
    return lambda host: host.name in asked.acks()


@operation
def tags(world, sender):
    world.set_tags(sender, {"role": "primary"})
    return _was_told(MemberUpdated, sender.name)


@operation
def newcomer(world, sender):
    world.join(world.add("new"), sender)
    return _was_told(MemberJoined, "new")


@operation
def event_of_a_newcomer(world, sender):
    job = world.add("job")
    world.join(job, sender)
    world.run(0.01)
    world.fire(job, "failover")
    return _has_events(1)


@operation
def leave(world, sender):
    world.leave(sender)
    return _was_told(MemberLeft, sender.name)

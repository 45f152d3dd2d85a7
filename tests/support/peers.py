"""What only tests ask of genuine Serf and Consul agents."""

from weakref import WeakKeyDictionary

from simulations.local.wait import eventually

_events = WeakKeyDictionary()


async def elected(consul, within=20.0):
    """Wait up to `within` seconds for a leader, which the catalog and events need."""

    async def leads():
        answer = await consul.call("GET", "/v1/status/leader", within=2.0)
        return bool(answer.json())

    await eventually(
        leads, within=within, what=lambda: f"{consul.name} has a leader{consul.process.tail()}"
    )


async def collect_events(serf, kinds="*"):
    """Append every event of these kinds to `events_of` from now on.

    Serf holds member events back for 1 to 3 s to merge them; user events come at once.
    """
    await serf.rpc.subscribe("stream", {"Type": kinds}, events_of(serf).append)
    await serf.rpc.stats()  # Serf starts a stream after its answer, but before the next request


def events_of(serf):
    """The events that `collect_events` has collected."""
    return _events.setdefault(serf, [])


def user_events(serf, name=None):
    """The collected user events, of one name or all."""
    return [
        event
        for event in events_of(serf)
        if event["Event"] == "user" and name in {None, event["Name"]}
    ]

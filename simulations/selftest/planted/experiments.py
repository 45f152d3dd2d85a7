"""Plans that expose the planted bugs."""

from dataclasses import replace
from random import Random

from simulations.campaign.checkers import CHECKERS
from simulations.campaign.faults import Faults
from simulations.campaign.moves import NODE_ID
from simulations.plans.plan import Plan, Step
from simulations.world.network import Rejection
from simulations.world.watch import Watch
from simulations.world.world import World

__all__ = [
    "AGED",
    "CALM",
    "CONFIRMED",
    "CRASHES",
    "EVENTS",
    "EXPIRED",
    "FLOOD",
    "FORGETFUL",
    "LAST_WORDS",
    "LATE",
    "LEAVES",
    "LOSSY",
    "MIXED",
    "MOVING",
    "OPEN_STRANGERS",
    "OVERTAKEN",
    "PARTED",
    "PAUSED",
    "POISONED",
    "REAPED",
    "RESTART",
    "RETAGGED",
    "REUSED",
    "RIVALS",
    "SEED_NAME_LATE",
    "SEED_NAME_SPLIT",
    "SLANDERED",
    "SLOWLY",
    "STRANGERS",
    "STRIPPED",
    "TROUBLE",
    "rejecting_firewall",
    "two_pools",
]

TROUBLE = Plan(
    nodes=5,
    seconds=60,
    steps=(
        Step(at=8, do="fire", nodes="random:2", payload="one", count=2),
        Step(at=10, do="partition", nodes="random:2", seconds=20),
        Step(at=12, do="loss", rate=0.3, seconds=20),
        Step(at=36, do="tags", nodes="random:1", tags={"v": "2"}),
        Step(at=40, do="kill", nodes="random:1"),
        Step(at=44, do="restart", nodes="dead:1"),
        Step(at=50, do="fire", nodes="random:1", payload="two"),
    ),
)
CALM = Plan(nodes=4, seconds=10)
FIVE = Plan(nodes=5, seconds=10)
"""The smallest pool in which the calm phase follows a failure through restarts."""
FAILED_BEFORE = Plan(
    nodes=3,
    seconds=40,
    steps=(Step(at=10, do="kill", nodes="last:1"), Step(at=35, do="join", nodes="late")),
)
MOVING = Plan(nodes=4, seconds=10, settings={"tags": NODE_ID})
"""The calm phase moves a member of a pool that has node IDs."""
KEPT = {"gossip_to_the_dead_time": 3600.0}
"""Keep dead records, because reaping them would hide that a member cannot return."""
SLANDERED = Plan(
    nodes=5,
    seconds=40,
    steps=(
        Step(at=8, do="leave", nodes="last:1"),
        Step(at=12, do="poison", nodes="first:1", seconds=28),
    ),
)
SLOWLY = Plan(
    nodes=3,
    seconds=30,
    settings={"eager": False, "max_queue_depth": 4},
    steps=(Step(at=10, do="force_leave", nodes="last:1", to="first:1"),),
)
PARTED = Plan(
    nodes=5,
    seconds=60,
    settings=KEPT,
    steps=(
        Step(at=10, do="partition", nodes="first:2", to="last:3", seconds=25),
        Step(at=12, do="leave", nodes="last:1"),
    ),
)
REUSED = Plan(
    nodes=4,
    seconds=90,
    steps=(
        Step(at=10, do="reuse_address", nodes="last:1"),
        Step(at=10.1, do="fire", nodes="first:1"),
    ),
)
LEAVES = Plan(nodes=5, seconds=30, steps=(Step(at=10, do="leave", nodes="random:2"),))
EVENTS = Plan(
    nodes=5,
    seconds=40,
    steps=tuple(
        Step(at=8 + at, do="fire", nodes="random:2", payload=f"{at}", count=2) for at in range(20)
    ),
)
MIXED = replace(EVENTS, plain=2)
LOSSY = replace(EVENTS, steps=(Step(at=7, do="loss", rate=0.6), *EVENTS.steps))
STRIPPED = Plan(
    nodes=3,
    seconds=50,
    plain=1,
    steps=(
        Step(at=8, do="kill", nodes="node-001"),
        Step(at=9, do="fire", nodes="node-000", count=3),
        Step(at=12, do="kill", nodes="node-000"),
        Step(at=20, do="restart", nodes="node-001", with_memory=True),
        Step(at=40, do="restart", nodes="node-000", with_memory=True),
    ),
)
"""A member gets events without their stamps, and later meets their sender."""
RIVALS = Plan(
    nodes=4,
    seconds=20,
    steps=(
        Step(at=8, do="partition", nodes="first:2", to="last:2", seconds=4),
        Step(at=9, do="fire", nodes="first:1", payload="one", count=3),
        Step(at=9, do="fire", nodes="last:1", payload="other", count=3),
    ),
)
"""Both sides of a partition fire different events at the same Lamport times."""
FORGETFUL = Plan(
    nodes=3,
    seconds=20,
    steps=(
        Step(at=8, do="fire", nodes="node-002", payload="before", count=3),
        Step(at=12, do="restart", nodes="node-002"),
        Step(at=12, do="fire", nodes="node-002", payload="after", count=5),
    ),
)
OVERTAKEN = Plan(
    nodes=3,
    seconds=30,
    settings={"event_buffer": 8},
    steps=(
        Step(at=8, do="kill", nodes="node-002"),
        Step(at=9, do="fire", nodes="node-000", count=3),
        Step(at=12, do="fire", nodes="node-001", count=8),
        Step(at=25, do="restart", nodes="node-002", with_memory=True),
    ),
)
"""All events of one sender leave the ring while a member is down."""
EXPIRED = replace(OVERTAKEN, settings={"event_buffer": 8, "event_retention": 5.0})
AGED = Plan(
    nodes=6,
    seconds=40,
    settings={"push_pull_interval": 4.0},
    steps=(
        Step(at=5, do="fire", nodes="node-001"),
        Step(at=10, do="partition", nodes="node-000", seconds=3),
        Step(at=10.1, do="fire", nodes="node-000", payload="old"),
        Step(at=12, do="jump", nodes="all", seconds=4 * 24 * 3600),
    ),
)
"""A series leaves the digest while only one member has its event."""
CONFIRMED = Plan(
    nodes=5,
    seconds=20,
    steps=(
        Step(at=8, do="deliver", nodes="first:1", name="deploy", count=40, handled=True, within=5),
        Step(at=14, do="kill", nodes="last:1"),
        Step(at=14, do="deliver", nodes="first:1", size=600, within=1),
    ),
)
"""Receipts with handlers, then those of a large event after a member's death."""
LATE = Plan(
    nodes=3,
    seconds=20,
    steps=(Step(at=8, do="fire", nodes="first:1", count=3), Step(at=15, do="join", nodes="late")),
)
CRASHES = Plan(
    nodes=4,
    seconds=60,
    steps=(
        Step(at=10, do="fire", nodes="all", payload="x", count=3),
        Step(at=15, do="restart", nodes="last:1", with_memory=True),
        Step(at=30, do="restart", nodes="last:1", with_memory=True),
    ),
)
STRANGERS = Plan(
    nodes=3,
    seconds=20,
    encrypted=True,
    steps=tuple(Step(at=10 + at, do="plaintext", nodes="all", count=5) for at in range(5)),
)
OPEN_STRANGERS = Plan(
    nodes=3,
    seconds=20,
    steps=tuple(Step(at=10 + at, do="plaintext", nodes="all", count=5) for at in range(5)),
)
POISONED = Plan(
    nodes=4,
    seconds=40,
    steps=(Step(at=10, do="poison", nodes="random:1", seconds=30),),
)
RESTART = Plan(
    nodes=4,
    seconds=60,
    settings=KEPT,
    steps=(
        Step(at=10, do="kill", nodes="last:1"),
        Step(at=40, do="restart", nodes="dead:1"),
    ),
)
REAPED = Plan(
    nodes=4,
    seconds=60,
    settings={"reconnect_timeout": 20.0, "tombstone_timeout": 20.0},
    steps=(Step(at=10, do="leave", nodes="last:1"),),
)
LAST_WORDS = Plan(
    nodes=3,
    seconds=20,
    steps=(
        Step(at=10, do="partition", nodes="last:1", seconds=3),
        Step(at=10.1, do="fire", nodes="last:1", payload="result"),
        Step(at=10.2, do="leave", nodes="last:1"),
    ),
)
"""The partition outlasts the leave, but not the hand-over."""
OVERSLEPT = Plan(
    name="seed 0",  # with the next line, it counts as a campaign's plan, for which S24 is checked
    allow_no_effect=True,
    nodes=5,
    seconds=110,
    steps=(
        Step(at=10, do="partition", nodes="node-003", seconds=70),
        Step(at=10, do="pause", nodes="node-003", seconds=70),
        Step(at=11, do="kill", nodes="node-004"),
    ),
)
"""The sleeper wakes after the others have reaped the dead member's record."""
SEED_NAME_LATE = Plan(
    nodes=3,
    seconds=30,
    steps=(Step(at=5, do="seed_name"), Step(at=6, do="join", nodes="late")),
)
"""The name gives a new node only itself."""
SEED_NAME_SPLIT = Plan(
    nodes=3,
    seconds=30,
    steps=(
        Step(at=5, do="seed_name"),
        Step(at=6, do="join", nodes="late-1,late-2"),
        Step(at=7, do="join", nodes="late-1", to="late-2"),
    ),
)
"""Two new nodes form a pool of their own."""
FLOOD = Plan(
    nodes=3,
    seconds=30,
    settings={"max_queue_depth": 32},
    steps=(Step(at=10, do="fire", nodes="first:1", payload="x", count=200),),
)


PAUSED = Plan(
    nodes=5,
    seconds=15,
    settings={"suspicion_mult": 8},
    steps=(Step(at=10, do="pause", nodes="last:1", seconds=4),),
)
"""Unless refuted, the suspicion of the paused node expires during the calm phase."""
RETAGGED = Plan(
    nodes=4, seconds=10, steps=(Step(at=5, do="tags", nodes="first:1", tags={"v": "2"}),)
)


def two_pools(seed: int) -> list[str]:
    """Two pools with labels of their own, whose members try to join each other."""
    watch = Watch(CHECKERS)
    world = World(seed, watch=watch)
    for pool in ("red", "blue"):
        plan = Plan(nodes=1, seconds=30, settings={"label": pool})
        faults = Faults(world, plan, Random(seed), pool=pool)
        for number in range(3):
            faults.stay_joined(faults.start_node(f"{pool}-{number}"))
    world.run(10)
    world.join(world.hosts["red-0"], world.hosts["blue-1"])
    world.run(20)
    return [str(found) for found in watch.violations]


def rejecting_firewall(seed: int) -> list[str]:
    """A firewall rejects all traffic of one running member with ICMP."""
    watch = Watch(CHECKERS)
    world = World(seed, watch=watch)
    first, *others = (world.add(f"node-{number}") for number in range(5))
    for host in others:
        world.join(host, first)
    world.run(10)
    world.network.partition("firewall", [[first.name]])
    world.network.firewall = lambda *ends: Rejection.ICMP if first in ends else None
    world.run(8)
    return [str(found) for found in watch.violations]

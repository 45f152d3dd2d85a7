"""Runs a story on the core in virtual time, and judges what the survivors received, and when."""

from collections import Counter
from random import Random
from typing import NamedTuple

from gossip.events import MemberFailed, QueryReceived, UserEvent
from simulations.world.disk import Disk
from simulations.world.joined import join_at_once
from simulations.world.world import World
from tests.gossip.outages.operations import OPERATIONS

LIMIT = 3.0
"""Seconds in which each survivor that runs this software must have the news."""
WATCHED = 10.0
"""Seconds for which a late arrival is awaited, to report its time."""
STEP = 0.05


class Result(NamedTuple):
    faults: list[str]
    seconds: float
    """Until the last survivor had the news. At most about `WATCHED`."""


def play(story):
    world, dice = World(story.seed), Random(f"outage {story.seed}")
    hosts = _pool(world, story)
    # The sender and a witness run this software, and survive.
    sender, witness, *others = hosts
    bystanders = dice.sample(others, len(others) - story.dead)
    for host in others:
        if host not in bystanders:
            world.kill(host, machine=not story.has_power)
    lives = [sender, witness, *bystanders]
    restarted = next((host for host in bystanders if not host.plain), None)

    world.run(story.delay / 2)
    if story.restart == "before" and restarted:
        lives.append(_restart(world, story, restarted, witness))
    world.run(story.delay / 2)
    owed = [host for host in lives if host.running and not host.plain and host is not sender]
    has_news = OPERATIONS[story.operation](world, sender)
    seconds = _wait(world, lambda: all(map(has_news, owed)))
    faults = [f"late: {seconds:.2f} s"] if seconds > LIMIT else []

    if story.restart == "after" and restarted:
        world.run(LIMIT)  # gossip that is still under way reaches a new process on any release
        lives.append(_restart(world, story, restarted, witness))
        world.run(10)
    return Result(faults + _repeats(lives) + _false_failures(lives), seconds)


def _pool(world, story):
    hosts = [
        world.add(f"m{number}", plain=number >= story.size - story.serf, disk=Disk())
        for number in range(story.size)
    ]
    if story.size > 30:
        join_at_once(world, hosts)
    else:
        for host in hosts[1:]:
            world.join(host, hosts[0])
            world.run(0.02)
    world.run(story.age)
    return hosts


def _restart(world, story, host, seed):
    """Restart a member as a program with seeds does."""
    new = world.restart(host, with_memory=story.has_files)
    is_new = new.node.past.is_new
    world.run(story.joins_after)
    world.join(new, seed, ignore_old=is_new)
    world.run(0.05)
    return new


def _wait(world, condition):
    began = world.now
    while not condition() and world.now < began + WATCHED:
        world.run(STEP)
    return world.now - began


def _repeats(lives):
    """Return a fault for each event or query that one name has run twice, in all its lives."""
    runs = Counter(
        (host.name, news.name, news.ltime)
        for host in lives
        for news in host.told((UserEvent, QueryReceived))
    )
    return [f"twice: {run}" for run, count in runs.items() if count > 1]


def _false_failures(lives):
    names = Counter(host.name for host in lives)
    steady = {name for name, count in names.items() if count == 1}
    return [
        f"false failure: {host.name} of {event.member.name}"
        for host in lives
        for event in host.told(MemberFailed)
        if event.member.name in steady
    ]

"""What is measured in a crowd. The goals are set for 5,000 members."""

import asyncio
import contextlib
import time
from dataclasses import replace
lazy from collections.abc import AsyncIterator, Awaitable, Callable, Collection

from gossip.swim.push_pull import SETTLE_TIME
from gossip.wire.limits import LIST_MAX
from simulations.bench.crowd.incidents import INCIDENTS, OUTAGE, measure_incident
from simulations.bench.crowd.subject import WITHIN
from simulations.bench.figure import Goal, Group, Quantity, Samples
from simulations.bench.load import connected, encode
from simulations.bench.participant import RELEASE
from simulations.local.agent import LocalAgent
from simulations.local.usage import memory
from simulations.local.wait import eventually
from simulations.peers.serf import SerfAgent
lazy from simulations.bench.crowd.subject import Stage, Subject

__all__ = ["FIGURES", "measure"]

TRAFFIC_WINDOW = 3.0
AFTERMATH = SETTLE_TIME[1] + 0.1
"""Seconds after a join by which our agent has begun its second exchange and its writes."""
NEWS_WITHIN = 10.0
REPEATS = 3
"""Repetitions per round of a push/pull or a member list."""
EXCHANGES = 3
"""Samples of CPU time in each repetition of a push/pull. Single ones differ by half."""
WATCHERS, CHANGES, JOINERS = 20, 5, 30
BATCH = 10
"""Members in a batch of a rollout. It is fixed, so the number of batches grows with the pool."""
MEMBERS = "/v1/agent/members"

_PAUSE = (
    Quantity("pause", "longest pause", "ms"),
    Quantity("share", "... over the CPU of Consul's push/pull", "", Goal(0.3, against=None)),
    Quantity("accused", "accusations for a late ack", "", Goal(0, against=None)),
)
_FETCHED = Quantity("fetched", "TCP bytes to fetch failures", "kB")


def _cpu(goal: float | None = None) -> Quantity:
    return Quantity("cpu", "CPU", "ms", Goal(goal, against="consul") if goal else None)


FIGURES = {
    group.name: group
    for group in (
        Group(
            "join",
            "a client joins the crowd",
            (
                _cpu(2),
                Quantity("bytes", "UDP bytes sent after it", "kB/s", Goal(2, against="consul")),
                _FETCHED,
                Quantity("rss", "resident memory after it", "MiB"),
                Quantity("later", "... once its news is sent", "MiB", Goal(0.75, against="consul")),
                *_PAUSE,
            ),
        ),
        Group("join-cpu", "only the CPU of that join, for many rounds", (_cpu(),)),
        Group("join-pause", "only its pause, for many rounds", _PAUSE),
        Group(
            "news",
            f"its own news right after the join; never is over {NEWS_WITHIN:g} s",
            (
                Quantity("event", "first event leaves", "s", Goal(1, against=None)),
                Quantity("refutation", "first refutation leaves", "s", Goal(1, against=None)),
            ),
        ),
        Group(
            "pushpull", "a member exchanges its whole state with it", (_cpu(1.5), _FETCHED, *_PAUSE)
        ),
        Group("list", "its member list, read after a change", (_cpu(0.5), *_PAUSE)),
        Group("watch", f"{WATCHERS} clients watch that list through {CHANGES} changes", _PAUSE),
        Group("seed", f"{JOINERS} members join through it at once", _PAUSE),
        Group("failure", "a tenth of the members fails", _PAUSE),
        Group(
            "rollout",
            f"gossip event -batch={BATCH} at all members, whose handlers end at once",
            (
                _cpu(),
                Quantity("each", "... per member", "ms"),
                Quantity("time", "time of the command", "s"),
            ),
        ),
        Group(
            "server",
            "a server joins and fills its catalog; the CPU includes the pings",
            (_cpu(), Quantity("rss", "resident memory after it", "MiB"), *_PAUSE),
        ),
    )
}


async def _paused(subject: Subject, work: Awaitable[object]) -> Samples:
    before = subject.crowd.accusations
    pause = await subject.pause(work)
    return {"pause": [pause], "accused": [subject.crowd.accusations - before]}


def _rss(subject: Subject) -> Samples:
    return {"rss": [memory(subject.agent.process.pid).rss / 2**20]}


def _knows_failures(subject: Subject) -> bool:
    return subject.system == "agent" and subject.crowd.failed > 0


def _fetched(subject: Subject, before: int) -> Samples:
    return (
        {"fetched": [(subject.crowd.fetched - before) / 1000]} if _knows_failures(subject) else {}
    )


async def _whole_join(subject: Subject) -> None:
    """Include the work that follows after a random delay, which would else count only by chance."""
    await subject.join()
    await asyncio.sleep(AFTERMATH)


async def _join_cpu(subject: Subject) -> Samples:
    return {"cpu": [await subject.cost(_whole_join(subject))]}


async def _join_cost(subject: Subject) -> Samples:
    cpu = await subject.cost(_whole_join(subject))
    before, started = subject.crowd.received, time.monotonic()
    await asyncio.sleep(TRAFFIC_WINDOW)
    rate = (subject.crowd.received - before) / (time.monotonic() - started)
    return {"cpu": [cpu], "bytes": [rate / 1000], **_fetched(subject, 0), **_rss(subject)}


async def _join_memory(subject: Subject) -> Samples:
    return {"later": _rss(subject)["rss"]}


async def _join_pause(subject: Subject) -> Samples:
    return await _paused(subject, _whole_join(subject))


async def _news(subject: Subject) -> Samples:
    crowd, agent = subject.crowd, subject.agent
    await subject.join()
    started = time.monotonic()
    crowd.accuse()
    fires = subject.system != "consul"  # its client needs a server for that
    if isinstance(agent, SerfAgent):
        await agent.rpc.fire("first")
    elif fires:
        await agent.fire("first", serf="true")  # the only peer that fires here is Serf

    def delays() -> Samples:
        event = {"event": [crowd.event_at - started]} if fires else {}
        return {"refutation": [crowd.refuted_at - started], **event}

    with contextlib.suppress(TimeoutError):
        await eventually(lambda: max(delays().values())[0] < WITHIN, within=NEWS_WITHIN)
    return delays()


async def _server(subject: Subject) -> Samples:
    agent, before = subject.agent, subject.cpu()
    if not isinstance(agent, LocalAgent):
        return {}  # Serf has no catalog

    async def filled() -> bool:
        await subject.calm()
        nodes = await agent.call("GET", "/v1/catalog/nodes?stale", within=WITHIN)
        return nodes.body.count(b'"Node"') > subject.crowd.size

    async def fill() -> None:
        await subject.join()
        await eventually(filled, within=3 * WITHIN, what="the catalog is full", every=1.0)

    samples = await _paused(subject, fill())
    return {"cpu": [1000 * (subject.cpu() - before)], **_rss(subject), **samples}


async def _push_pull(subject: Subject) -> Samples:
    state = await subject.crowd.periodic_state()
    before = subject.crowd.fetched
    cpu = [await subject.cost(subject.crowd.exchange(state)) for _ in range(EXCHANGES)]
    return {
        "cpu": cpu,
        **_fetched(subject, before),
        **await _paused(subject, subject.crowd.exchange(state)),
    }


async def _change(subject: Subject) -> None:
    subject.crowd.add()
    await eventually(subject.crowd.all_sent, within=WITHIN)
    await subject.calm()


async def _list(subject: Subject) -> Samples:
    agent = subject.agent

    async def read() -> None:
        await (agent.rpc.members() if isinstance(agent, SerfAgent) else agent.call("GET", MEMBERS))

    await _change(subject)
    await subject.drain()
    cpu = await subject.cost(read())
    await _change(subject)
    return {"cpu": [cpu], **await _paused(subject, read())}


async def _watch(subject: Subject) -> Samples:
    agent = subject.agent
    if not isinstance(agent, LocalAgent) or subject.system == "consul":
        return {}  # their lists do not block

    async def watch() -> None:
        index = (await agent.call("GET", MEMBERS)).index
        async with connected(agent.http, WATCHERS) as clients:
            for _ in range(CHANGES):
                request = encode(agent.http, "GET", f"{MEMBERS}?index={index}")
                calls = (client.call(request, within=WITHIN) for client in clients)
                answers, _ = await asyncio.gather(asyncio.gather(*calls), _change(subject))
                index = max(answer.index for answer in answers)

    return await _paused(subject, watch())


async def _seed(subject: Subject) -> Samples:
    crowd = subject.crowd
    states = [crowd.newcomer() for _ in range(JOINERS)]

    async def join() -> None:
        await crowd.exchange(*states)
        if _knows_failures(subject):
            counts = await asyncio.gather(*(crowd.fetch_failures() for _ in states))
            if min(counts) < min(crowd.failed, LIST_MAX):
                raise RuntimeError(f"the agent passed on {min(counts)} of {crowd.failed} failures")

    return await _paused(subject, join())


async def _failure(subject: Subject) -> Samples:
    crowd, alive = subject.crowd, len(await subject.agent.alive()) - 1
    victims = range(9, crowd.size, 10)
    crowd.fail(victims)
    samples = await _paused(subject, eventually(crowd.all_sent, within=WITHIN))
    await subject.expect_alive(alive - len(victims))
    return samples


async def _rollout(stage: Stage, system: str) -> Samples:
    """Time the system's own command. No member has failed, since that would stop the rollout."""
    async with replace(stage, ours=True, failed=0).subject(system) as subject:
        assert isinstance(subject.agent, LocalAgent)  # noqa: S101 - only our systems get here
        await subject.join()
        await subject.expect_alive(stage.size)
        await subject.drain()
        program = stage.command(system)
        if (
            len(program) == 2
        ):  # an installed `gossip agent`; for the launcher, `agent` is the module
            program = program[:1]
        address = "-http-addr={}:{}".format(*subject.agent.http)
        flags = (address, "-name=deploy", "-node=^member-", f"-batch={BATCH}")
        before = subject.cpu()
        started = time.monotonic()
        await _run(*program, "event", *flags, "v2")
        seconds = time.monotonic() - started
        await subject.calm()
        cpu = 1000 * (subject.cpu() - before)
        if (runs := subject.crowd.count_runs()) != stage.size:
            raise RuntimeError(f"the rollout reached {runs} of {stage.size} members")
    return {"cpu": [cpu], "each": [cpu / stage.size], "time": [seconds]}


async def _run(*command: str) -> None:
    """Run a command that must succeed. A rollout needs no deadline here, since each batch has one."""
    child = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    try:
        output, _ = await child.communicate()
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    if child.returncode:
        ending = output[-1000:].decode(errors="replace")
        raise RuntimeError(f"the command ended with status {child.returncode}:\n{ending}")


_Step = tuple[str, "Callable[[Subject], Awaitable[Samples]]"]
_ON_NEW_AGENTS: list[_Step] = [
    ("join", _join_cost),
    ("join", _join_pause),
    ("join-cpu", _join_cpu),
    ("join-pause", _join_pause),
    ("news", _news),
    ("server", _server),
]
_ON_ONE_AGENT: list[_Step] = [
    ("join", _join_memory),
    *[("pushpull", _push_pull)] * REPEATS,
    *[("list", _list)] * REPEATS,
    ("watch", _watch),
    ("seed", _seed),
    ("failure", _failure),
]


async def measure(
    stage: Stage, system: str, names: Collection[str], say: Callable[[str], None]
) -> AsyncIterator[tuple[str, Samples]]:
    """Measure the named figures once, and yield each name with its samples."""
    for name, step in _ON_NEW_AGENTS:
        if name in names:
            say(name)
            async with stage.subject(system, server=name == "server") as subject:
                await subject.calm()
                samples = await step(subject)
            yield name, samples
    if "rollout" in names and system in {"agent", RELEASE}:
        say("rollout")
        yield "rollout", await _rollout(stage, system)
    for name in INCIDENTS:
        # Of a release, only the outage is needed: it is the baseline of every incident.
        if name in names and (system == "agent" or (system, name) == (RELEASE, OUTAGE)):
            say(name)
            yield name, await measure_incident(stage, system, name)
    if steps := [(name, step) for name, step in _ON_ONE_AGENT if name in names]:
        say("joining")
        async with stage.subject(system) as subject:
            await subject.join()
            await subject.expect_alive(stage.size)
            for name, step in steps:
                say(name)
                await subject.drain()
                yield name, await step(subject)

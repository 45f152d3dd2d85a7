"""The calls that a job draws, and the public names of `Cluster` that it does not.

A call gets the job's cluster, a subject that no other call has, and the pool. It yields what its
result promises. A result that admits a failure promises nothing, and neither does an exception.
"""

from hashlib import sha256

from gossip import QueryAnswer
from tests.gossip.short_lives.witness import Promise

CALLS = {}
METHODS = {"start", "join", "leave", "close"}
"""The public names that jobs use. These four make up their beginnings and endings."""

EXCUSED = {
    "it is the `join` of a job with seeds": "retry_join",
    "it serves other members, which takes a long life": "on_event on_query respond subscribe",
    "it needs the files of a life in another pool": "adopt_events discard_events",
    "it changes only this member": "set_reconnect_timeout",
    "its data ends with the member, and its digest is a tag": "set_data",
    "it reads from another member, and changes nothing": "data_of ping",
    "it reads this member's own state": """
        accused_by address_claim case_of changed changes changes_of changes_version closed
        coordinate coordinate_of coordinates coordinates_changed coordinates_version count
        failed_incarnation first_event_time gives_receipts gone_for gossip_keys handles_query
        incarnation incarnation_changed is_our_kind last_changes last_refusal leave_announced
        local_address local_member log_members member members members_changed members_version
        missing_events node owner owners path_to paths query_timeout record rejoining
        set_aside_events set_aside_reason stalls state_of stats suspects suspicion_timeout telemetry
        troubled_accusers view_digest wait_for_members
    """,
}


def uses(method):
    def register(call):
        CALLS[call.__name__] = call
        METHODS.add(method)
        return call

    return register


@uses("fire")
async def fire(job, subject, _pool):
    await job.fire(subject, b"small")
    yield Promise("event", subject)


@uses("fire")
async def fire_large(job, subject, _pool):
    await job.fire(subject, bytes(20_000), large=True)
    yield Promise("event", subject)


@uses("fire")
async def fire_burst(job, subject, _pool):
    for _ in range(40):
        await job.fire(subject, bytes(100), coalesce=False)
    yield Promise("event", subject, times=40)


@uses("fire")
async def retain(job, subject, _pool):
    await job.fire(subject, b"kept", retain=True)
    yield Promise("event", subject)
    yield Promise("retained", subject)


@uses("forget")
async def forget(job, subject, _pool):
    """The pool has retained an event of this name. So False is a false answer, too."""
    await job.forget(subject)
    yield Promise("retained", subject, times=0)


@uses("retained")
async def read_retained(job, subject, _pool):
    """The pool has retained an event of this name."""
    if subject not in {event.name for event in await job.retained()}:
        yield Promise("retained", subject, times=0, is_read=True)


@uses("deliver")
async def deliver(job, subject, pool):
    receipts = await job.deliver(subject, b"small", timeout=3)
    yield Promise("event", subject)
    confirmed = [name for name, receipt in receipts.members.items() if receipt.state.is_good]
    yield Promise("event", subject, at=None if receipts.complete else confirmed, is_firm=True)
    if receipts.complete and pool.failures_before(job):
        yield Promise("receipt of a failed member", subject, is_firm=True)


async def succeed(_event):
    pass


@uses("deliver")
async def deliver_to_a_leaver(job, subject, pool, *, retain=False):
    """A further member's handler leaves as its first act, and then fails or succeeds."""
    job.on_event(subject, succeed)  # receipts are complete only if some handler has run
    async with pool.leaver(subject, job) as leaver:
        pool.stall_a_resident()
        receipts = await job.deliver(subject, timeout=8, handled=True, retain=retain)
    yield Promise("event", subject)
    state = receipts.members[leaver.name].state if leaver.name in receipts.members else None
    if leaver.has_failed and receipts.complete:
        yield Promise("receipt of a failed member", subject, is_firm=True)
    if leaver.has_begun and pool.story.is_healthy and state not in {"handled", "failed"}:
        yield Promise("outcome of a leaver", subject, is_firm=True)


@uses("deliver")
async def retain_for_a_leaver(job, subject, pool):
    async for promise in deliver_to_a_leaver(job, subject, pool, retain=True):
        yield promise


@uses("query")
async def query(job, subject, pool):
    is_sure = pool.can_reach_all(job)
    replies = job.query("note", subject.encode(), timeout=2)
    answered = [reply.node async for reply in replies if isinstance(reply, QueryAnswer)]
    yield Promise("question", subject, at=None if is_sure else answered, is_firm=True)


@uses("ask")
async def ask(job, subject, _pool):
    answerer = await job.ask("resident-0", "note", subject.encode())
    yield Promise("question", subject, at=[answerer.decode()], is_firm=True)


@uses("ask_owner")
async def ask_owner(job, subject, _pool):
    answerer = await job.ask_owner(subject, "note", subject.encode(), tags={"role": "resident"})
    yield Promise("question", subject, at=[answerer.decode()], is_firm=True)


@uses("force_leave")
async def force_leave(job, _subject, pool):
    """Without datagrams, it takes the push/pull of a close that is not cancelled."""
    is_cut_off = pool.story.blocked == "UDP from jobs" and pool.ending_of(job) == "cancelled close"
    if not is_cut_off and (name := pool.take_failure()):
        await job.force_leave(name)
        yield Promise("failed", name, times=0)


@uses("force_leave")
async def prune(job, _subject, pool):
    """Only datagrams carry a prune."""
    if pool.story.blocked != "UDP from jobs" and (name := pool.take_failure()):
        await job.force_leave(name, prune=True)
        yield Promise("failed", name, times=0)


@uses("set_tags")
async def set_tags(job, subject, pool):
    """Nothing confirms tags, and a leave or the news of the job's end can overtake them."""
    await job.set_tags({**job.local_member().tags, subject: "set"})
    if pool.story.is_healthy and not pool.story.at_once and pool.ending_of(job) == "close":
        yield Promise("tag", subject)


@uses("keys")
async def install_key(job, subject, pool):
    key = sha256(subject.encode()).digest()
    if pool.story.is_encrypted and (await job.keys.install(key)).ok:
        yield Promise("key", key.hex(), is_firm=True)


@uses("keys")
async def rotate_key(job, subject, pool):
    """The manual allows one rotation at a time."""
    if pool.story.is_encrypted and not pool.story.at_once:
        key = sha256(subject.encode()).digest()
        steps = [step async for step in job.keys.rotate(key)]
        if steps[-1].ok:
            yield Promise("key", key.hex(), is_firm=True)
        if pool.failures_before(job) and any(step.action == "use" and step.ok for step in steps):
            yield Promise("key of a failed member", subject, is_firm=True)

"""Which ends a full table keeps, and that members still agree on its digest."""

import random
from itertools import count, islice

import pytest

from gossip.serf.status import failure_table
from gossip.serf.status.failure_table import Entry, FailureTable, Version
from gossip.serf.tags import encode_own_tags
from gossip.swim.members import NodeInfo

pytestmark = pytest.mark.slow

JOB = {"logger": "logback"}
PROMISE = {"gback": "600.ab12"}
HOLD = {"ghold": "7140.1766173624"}
RETIRED = {"gback": "600"}
FORCED = None
ENDS = 4
ABSENCES = 3
CANCELLATIONS = 2


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(failure_table, "MAX_ENDS", ENDS)
    monkeypatch.setattr(failure_table, "MAX_ABSENCES", ABSENCES)
    monkeypatch.setattr(failure_table, "MAX_CANCELLATIONS", CANCELLATIONS)


def end(ltime, tags):
    entry = Entry.of(Version(ltime, ended=True), 0.0)
    if tags is FORCED:
        return entry
    return entry._replace(departed=NodeInfo("", bytes(4), 0, encode_own_tags(tags), b""))


def failure(ltime):
    return Entry.of(Version(ltime, ended=False), 0.0, NodeInfo("", bytes(4), 1, b"", b""))


def store(table, name, entry):
    if (oldest := table.in_the_way(name, entry)) is not None:
        table.remove(oldest)
    table.put(name, entry)


class Member:
    """A table, and the clock that dates its ends."""

    def __init__(self):
        self.table = FailureTable()
        self.clock = count(1)

    def sees(self, name, tags):
        store(self.table, name, end(next(self.clock), tags))

    def sees_jobs(self, runs):
        for ltime in islice(self.clock, runs):
            store(self.table, f"job-{ltime}", end(ltime, JOB))

    def machines(self):
        return {name for name, _ in self.table if not name.startswith("job-")}


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("tags", [PROMISE, HOLD])
def test_jobs_push_out_a_plain_leave_but_no_announced_absence(tags):
    member = Member()
    member.sees("plain", JOB)
    member.sees("web", tags)

    member.sees_jobs(50)

    assert member.machines() == {"web"}
    assert len(member.table) == ENDS + 1


def test_a_week_of_jobs_pushes_out_none_of_the_absences_that_fill_a_table():
    member = Member()
    names = {f"web-{number}" for number in range(failure_table.MAX_ENDS)}
    for name in names:
        member.sees(name, PROMISE)

    member.sees_jobs(200_000)

    assert member.machines() == names
    assert len(member.table) == 2 * failure_table.MAX_ENDS


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("tags", [FORCED, RETIRED])
def test_other_old_ends_go_before_an_absence(tags):
    member = Member()
    member.sees("web-0", PROMISE)
    for number in range(20):
        member.sees(f"gone-{number}", tags)
    assert len(member.table) == ENDS + 1 + CANCELLATIONS

    for number in range(1, ABSENCES):
        member.sees(f"web-{number}", PROMISE)
    member.sees("forced", tags)
    member.sees_jobs(20)

    assert member.machines() == {f"web-{number}" for number in range(ABSENCES)}


@pytest.mark.usefixtures("small")
def test_a_member_that_has_returned_gives_its_room_to_an_absence():
    member = Member()
    for name in "abc":
        member.sees(name, PROMISE)
    member.sees_jobs(ENDS)
    store(member.table, "b", member.table.get("b")._replace(departed=None))

    member.sees("d", PROMISE)
    member.sees_jobs(ENDS)

    assert member.machines() == {"a", "c", "d"}


@pytest.mark.usefixtures("small")
def test_absences_are_bounded_and_a_fresh_force_leave_is_not_the_first_to_go():
    member = Member()
    for number in range(20):
        member.sees(f"web-{number}", PROMISE)

    member.sees("forced", FORCED)
    for number in range(20, 20 + ENDS - 1):
        member.sees(f"web-{number}", PROMISE)

    assert member.table.get("forced")
    assert len(member.table) == ENDS + ABSENCES


@pytest.mark.usefixtures("small")
def test_an_old_absence_does_not_hide_that_later_ends_were_dropped():
    member = Member()
    member.sees("web", PROMISE)  # at time 1
    member.sees_jobs(ENDS - 2)
    assert not member.table.may_lack_ends_after(0)

    member.sees_jobs(10)  # the last is at time 13, so the next to go is at 10

    assert member.table.may_lack_ends_after(9)
    assert not member.table.may_lack_ends_after(10)


# The shared digest


class PlainTable:
    """A model without old ends: the lowest end goes, whatever its tags, and the digest covers all."""

    def __init__(self):
        self.entries = {}

    @property
    def shared_digest(self):
        return sum(entry.checksum for entry in self.entries.values())

    def ends(self):
        return sorted((entry.version.ltime, name) for name, entry in self.entries.items())

    def in_the_way(self, name, _entry):
        names = [name for _, name in self.ends()]
        return None if len(names) < ENDS or name in names else names[0]

    def put(self, name, entry):
        self.entries[name] = entry

    def remove(self, name):
        self.entries.pop(name, None)


def fetch(table, peer):
    """Fetch one answer if the digests differ. It is so short that old absences could fill it."""
    if table.shared_digest == peer.shared_digest:
        return
    known = dict(table.checksums())
    lacking = [one for one in peer.offered_to(known) if known.get(one[0]) != one[1].checksum]
    for name, entry in lacking[:ABSENCES]:
        held = table.get(name)
        if (held is None or entry.version > held.version) and table.accepts(name, entry):
            store(table, name, entry)


def random_news(dice, ltime):
    name = f"m{dice.randrange(16)}"
    if dice.random() < 0.1:
        return name, failure(ltime)
    return name, end(ltime, dice.choice([JOB, JOB, PROMISE, PROMISE, HOLD, RETIRED, FORCED]))


@pytest.mark.any_seed
@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("seed", range(20))
def test_the_digest_covers_only_the_recent_ends(seed):
    dice, table, model = random.Random(seed), FailureTable(), PlainTable()
    for ltime in range(300):
        name, entry = random_news(dice, ltime)
        if entry.info is None:
            store(table, name, entry)
            store(model, name, entry)

        assert table.shared_digest == model.shared_digest
        assert len(table) <= ENDS + ABSENCES


@pytest.mark.any_seed
@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("seed", range(50))
def test_a_pool_agrees_on_a_digest_after_missed_late_and_expired_news(seed):
    dice = random.Random(seed)
    tables = [FailureTable() for _ in range(3)]
    times = sorted(range(120), key=lambda ltime: ltime + dice.uniform(0, 12))
    for step, ltime in enumerate(times, 1):
        name, entry = random_news(dice, ltime)
        has_expired = dice.random() < 0.1
        for table in tables:
            held = table.get(name)
            if has_expired:
                table.remove(name)
            elif dice.random() < 0.7 and (held is None or entry.version > held.version):
                store(table, name, entry)
        if step % 20 == 0:
            for _ in range(100):
                fetch(*dice.sample(tables, 2))

            assert len({table.shared_digest for table in tables}) == 1

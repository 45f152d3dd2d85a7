"""Turns the answers of a survey into sentences about what is wrong."""

from collections import defaultdict
from typing import NamedTuple
lazy from collections.abc import Collection, Iterable, Iterator

from gossip.swim.detection.tcp_only import some_of
lazy from agent.commands.inspect.survey import Contact, Survey
lazy from agent.commands.inspect.views import Pool, Record

__all__ = ["Problem", "may_pass", "problems_of"]

NAMES_SHOWN = 5
"""Names in one sentence, and members whose differing views get a sentence. The rest are counted."""


class Problem(NamedTuple):
    """One finding. `members` has all the names, even if `text` only counts some."""

    kind: str
    members: list[str]
    text: str


def may_pass(problem: Problem) -> bool:
    """Whether news that is still spreading could explain it, so that a second look is worthwhile."""
    return problem.kind not in {"address", "failed", "not asked", "skipped"}


def problems_of(survey: Survey, earlier: Collection[Problem] | None = None) -> list[Problem]:
    """Return what is wrong, the most serious first.

    `earlier` are the problems of a first look. A difference or a suspicion then counts only if that
    look had trouble with the same member: a busy pool always has some news on its way.
    """
    before = {name for problem in filter(may_pass, earlier or ()) for name in problem.members}

    def lasting(names: Iterable[str]) -> list[str]:
        return sorted(name for name in names if earlier is None or name in before)

    found = [Problem("address", [], text) for text in survey.failures]
    found += _separate(survey.pools)
    found += _silent(survey.contacts.values())
    for pool in survey.pools:
        found += _differences(pool, lasting(pool.disputed))
        if names := pool.names("failed"):
            found.append(Problem("failed", names, f"The pool lists {_some(names)} as failed."))
        if names := lasting(pool.names("suspect")):
            found.append(Problem("suspect", names, f"The pool suspects {_some(names)}."))
        if not pool.names("alive", "suspect"):
            text = f"The view of {pool.views[0].owner} has no live member."
            found.append(Problem("address", [], text))
        if names := [view.owner for view in pool.views if view.skipped]:
            text = f"Members with an invalid name or metadata were skipped in the view of {_some(names)}."
            found.append(Problem("skipped", names, text))
    if names := sorted(record.name for record in survey.unasked):
        asked, live = len(survey.contacts), len(survey.contacts) + len(names)
        text = f"Only {asked} of {live} live members were asked; -limit={live} asks all."
        found.append(Problem("not asked", names, text))
    return found


def _separate(pools: list[Pool]) -> Iterator[Problem]:
    sides = [names for pool in pools if (names := pool.names("alive", "suspect"))]
    if len(sides) < 2:
        return
    names = sorted(name for side in sides for name in side)
    failed = {name for pool in pools for name in pool.names("failed")}
    cause = (
        "They do not know each other: check their join addresses."
        if failed.isdisjoint(names)
        else "One lists live members of another as failed: look for a partition."
    )
    listed = _some([f"({_some(side)})" for side in sides])
    text = f"There are {len(sides)} pools where one was expected: {listed}. {cause}"
    yield Problem("pools", names, text)


def _silent(contacts: Iterable[Contact]) -> Iterator[Problem]:
    """Yield one problem for all members that fail in the same way."""
    groups: defaultdict[tuple[str, str], list[Record]] = defaultdict(list)
    for contact in contacts:
        for symptom in _symptoms(contact):
            groups[symptom].append(contact.member)
    for (kind, text), members in sorted(groups.items()):
        members.sort(key=lambda member: member.name)
        who = _some([f"{one.name} ({one.where})" if one.where else one.name for one in members])
        yield Problem(kind, [member.name for member in members], text.replace("{}", who, 1))


def _symptoms(contact: Contact) -> Iterator[tuple[str, str]]:
    """Yield kinds of problem, each with a sentence in which ``{}`` stands for the members."""
    error = contact.tcp_error
    if error is None:
        if not contact.udp:
            yield "tcp only", "Only TCP reaches {} from here: open the port for UDP too."
        if contact.view_error:
            yield "no view", f"Cannot read the view of {{}}: {contact.view_error}."
    elif contact.udp:
        yield "udp only", f"Only UDP reaches {{}} from here, so no view was read. TCP: {error}."
    elif error.connected:
        yield "no answer", f"No answer from {{}}: {error}."
    else:
        text = f"The advertised address of {{}} cannot be reached from here: {error}."
        yield "unreachable", f"{text} Check the process, its advertise setting and the firewall."


def _differences(pool: Pool, names: list[str]) -> Iterator[Problem]:
    for name in names[:NAMES_SHOWN]:
        owners: defaultdict[str, list[str]] = defaultdict(list)
        versions: list[bytes] = []
        for view in pool.views:
            owners[_opinion(view.records.get(name), versions)].append(view.owner)
        opinions = [f"{opinion} for {_some(who)}" for opinion, who in owners.items()]
        text = f"Views differ about {name}: {'; '.join(opinions)}."
        yield Problem("views differ", [name], text)
    if rest := names[NAMES_SHOWN:]:
        yield Problem("views differ", rest, f"Views also differ about {_some(rest)}.")


def _opinion(record: Record | None, versions: list[bytes]) -> str:
    """Describe a record. `versions` collects the different metadata of its member."""
    if record is None or not record.live:
        return record.status if record else "unknown"
    if record.meta not in versions:
        versions.append(record.meta)
    tags = " with other tags" if record.meta != versions[0] else ""
    return f"{record.status} at {record.where or 'no usable address'}{tags}"


def _some(names: list[str]) -> str:
    return some_of(names, NAMES_SHOWN)

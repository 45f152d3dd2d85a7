"""The judge of readers. It imports nothing of the product, so it shares no mistake with it."""

lazy from collections.abc import Iterator

from tests.agent.restarts.readers.record import Closed, Got, Kind, Loss
lazy from tests.agent.restarts.readers.record import Record, Session

__all__ = ["judge"]


def judge(record: Record) -> list[str]:
    """Describe the first violation of each rule in each session, as ``RULE: details``."""
    wrong = list(_logs(record))
    for session in record.sessions:
        first: dict[str, str] = {}
        for rule, text in _session(record, session):
            first.setdefault(rule, text)
        who = f"{session.kind} of {session.name or 'all'} from {session.latest}"
        wrong += [f"{rule}: {who} {text}" for rule, text in first.items()]
    for kind in record.kinds:
        seen = (one for session in record.sessions if session.kind is kind for one in session.seen)
        if not any(isinstance(one, Got) for one in seen):
            wrong.append(f"evidence: no {kind} got an event")
    return wrong


def _logs(record: Record) -> Iterator[str]:
    """Check that the log had the events in the order of firing, which the other rules rely on."""
    for numbers in record.logs:
        end = numbers[-1] + 1
        kept = numbers[-record.capacity :]
        if kept != list(range(max(end - record.capacity, 0), end)):
            yield f"log: the file lacks, repeats or reorders events before {end}"


def _session(record: Record, session: Session) -> Iterator[tuple[str, str]]:
    # The reader's position in the log is between these two. They meet at its first event.
    low, high = session.earliest, session.latest
    got: set[int] = set()
    losses: list[Loss] = []
    for one in session.seen:
        match one:
            case Loss():
                losses.append(one)
            case Closed(fired):
                if session.kind is not Kind.RPC or low >= fired - record.capacity:
                    yield "closed", f"was ended without need before event {low}"
            case Got(number) if number >= record.fired or not _wants(record, session, number):
                yield "foreign", f"got event {number}, which it did not ask for"
            case Got(number) if number in got:
                yield "twice", f"got event {number} again"
            case Got(number) if number < session.earliest:
                yield "early", f"got event {number}, from before it began"
            case Got(number) if number < low:
                yield "order", f"got event {number} after {low - 1}"
            case Got(number):
                skipped = [n for n in range(high, number) if _wants(record, session, n)]
                yield from _losses(record, losses, skipped, range(low, number))
                yield from _own_losses(record, session, losses, range(low, number))
                got.add(number)
                losses = []
                low = high = number + 1
    yield from _losses(record, losses, [], range(low, record.fired))


def _own_losses(
    record: Record, session: Session, losses: list[Loss], between: range
) -> Iterator[tuple[str, str]]:
    """The agent knows a consumer's names, so the expiry of other events is no loss to it."""
    is_own = any(_wants(record, session, number) for number in between)
    if session.kind is Kind.CONSUMER and losses and not is_own:
        yield "foreign gap", f"was told of a gap before event {between.stop}, but lost nothing"


def _wants(record: Record, session: Session, number: int) -> bool:
    return session.name in {"", record.names[number]}


def _losses(
    record: Record, losses: list[Loss], skipped: list[int], between: range
) -> Iterator[tuple[str, str]]:
    """Compare the gaps between two events with the events that the reader wanted and `skipped`.

    An expired event has no name, so a count may include any of the events `between` the two.
    """
    where = f"before event {between.stop}"
    if not losses:
        if skipped:
            yield "lost", f"skipped {len(skipped)} events {where}, and was not told"
        return
    counted = sum(loss.count or 0 for loss in losses)
    if not all(loss.count for loss in losses):
        yield "uncounted", f"was told of a gap {where}, but not of its size"
    elif not len(skipped) <= counted <= len(between):
        yield "miscounted", f"skipped {len(skipped)} events {where}, and was told of {counted}"
    newest_lost = max([between.start, between.start + counted - 1, *skipped])
    if newest_lost >= losses[-1].fired - record.capacity:
        yield "false gap", f"was told of a gap {where}, while the log had event {newest_lost}"

"""Describes watches, handlers and their runs for `agent.process.run_notes`."""

from hashlib import blake2b
lazy from collections.abc import Sequence

from agent.model.watches import EVENT, QUERY, HttpHandler
from agent.process.run_notes import Outcome, RunNote, is_noting, note_definition
from agent.watches.identity import describe, fingerprints_of
lazy from agent.model.watches import Plan
lazy from gossip.wire.receipt import Receipt

__all__ = ["note_plan", "note_receipt", "run_note"]


def note_plan(plan: Plan) -> None:
    """Record that a watch or handler exists."""
    if is_noting():
        name = f"watch of {describe(plan)}" if plan.kind == EVENT else describe(plan)
        note_definition(_key(plan), "handler" if plan.filters else "watch", name)


def run_note(plan: Plan, events: Sequence[str], *, is_fired: bool) -> RunNote:
    """Return the note of a run that is about to start. See `RunNote` for the arguments."""
    is_http = isinstance(plan.handler, HttpHandler)
    unstarted: Outcome = "not reached" if is_http else "not started"
    return RunNote(
        _key(plan) if is_noting() else "", events, is_fired=is_fired, unstarted=unstarted
    )


def note_receipt(note: RunNote, receipt: Receipt) -> Receipt:
    """End a run with the outcome in its receipt, and return the receipt."""
    if receipt.state.is_good:
        note.end("succeeded")
        return receipt
    status = "" if receipt.exit is None else f"exit status {receipt.exit}"
    why = ": ".join(filter(None, (status, receipt.stderr)))
    note.end("failed" if note.has_begun else "not started", why)
    return receipt


def _key(plan: Plan) -> str:
    """A handler of all events is two plans, one of them for queries. Both get the same key."""
    takes_all_queries = any(one.takes(QUERY, "") for one in plan.filters)
    what = plan.handler if takes_all_queries else (plan, fingerprints_of(plan))
    return blake2b(repr(what).encode(), digest_size=12).hexdigest()

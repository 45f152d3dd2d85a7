"""``?unambiguous``: refuses a plain word that selects more members than its whole value would."""

import asyncio
from functools import partial

from agent.delivery.selectors import Selector, plain_words
from agent.delivery.service_words import ambiguous_service_word
from agent.http.access import may_read
from agent.http.api.fire_options import selector_of, truth
from agent.http.error_responses import HttpError
from gossip.events import MemberStatus
from gossip.wire.report import Question
lazy from agent.delivery.selectors import PartialMatch
lazy from agent.events.firing import FireOptions
lazy from agent.http.endpoint import Call

__all__ = ["ambiguous_word", "refuse_ambiguous"]

PATIENCE = 1.0
"""Seconds for which a member may take to report its services. Later requests skip a silent one."""
LEAST_SHARE = 0.5
"""The share of ``?wait=`` that remains for the receipts, however long the questions take."""


async def refuse_ambiguous(call: Call, options: FireOptions) -> FireOptions:
    """Raise `HttpError` for an `ambiguous_word`, or return the options with the remaining `wait`."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + options.wait
    if truth(call, "unambiguous", default=False) and (match := await ambiguous_word(call)):
        raise HttpError(400, f"Nothing was fired: {match.refusal()} {match.advice_for_http()}")
    return options._replace(wait=max(deadline - clock(), options.wait * LEAST_SHARE))


async def ambiguous_word(call: Call) -> PartialMatch | None:
    """Return a plain word that is one member's whole value, and selects others by a part.

    Members that the token may not read do not count, because a refusal would reveal them.
    """
    selector = selector_of(call) or Selector(node=call.get("node"))
    service, tag = call.get("service"), call.get("tag")
    if not (selector.has_plain_words or plain_words(service) or plain_words(tag)):
        return None
    cluster = call.agent.cluster
    members = cluster.members()
    if selector.has_plain_words:  # a roll call takes time, and shows no services
        awaited = (await call.agent.lan.roll_call.take()).awaited()
        members = cluster.members() + awaited
    members = [one for one in members if may_read(call, one.name)]
    seen = [(one.name, one.tags) for one in members]
    selected = [one for one in seen if selector.selects(*one)]
    for match in selector.partial_matches(selected, seen):
        if match.is_ambiguous:
            return match
    alive = {one.name for one in members if one.status is MemberStatus.ALIVE}
    answering = sorted(filter(cluster.gives_receipts, alive))
    candidates = sorted({name for name, _ in selected}.intersection(answering))
    # With an event's ID, a report omits the rollouts.
    question = Question(call.rest, event="none", service=service, tag=tag)
    ask = partial(call.agent.retries.witnesses.ask, seconds=PATIENCE)
    return await ambiguous_service_word(ask, question, candidates, answering)

"""Finds a plain word in an event's service filters that selects more members than it seems to.

``-service=web`` is a pattern, so it also selects a machine that has only ``webdb``. The word is
*ambiguous* if it is the whole name or ID of a service at one member, and selects another member only
as a part of one. The same holds for a service's tag, as with ``prod`` and ``preprod``.

Only the members know their services, and their reports only say whether a filter selects them. So
they are asked with the word as it is, and again with the word anchored. A member that does not
answer in time shows no ambiguity, because a dead machine must not stop every deployment.
"""

import asyncio
from contextlib import suppress
lazy from collections.abc import Awaitable, Callable, Collection, Iterator

from agent.delivery.selectors import Condition, PartialMatch, alternatives, combined, plain_words
from gossip.calls.reports import MAX_ASKED
lazy from gossip.wire.report import Question, Report

__all__ = ["ambiguous_service_word"]

ROUND_TIME = 3.0
"""Seconds for one round of questions. In a larger pool, the members asked by then decide."""

type _Ask = Callable[[list[str], Question], Awaitable[dict[str, Report]]]


async def ambiguous_service_word(
    ask: _Ask, question: Question, candidates: Collection[str], members: Collection[str]
) -> PartialMatch | None:
    """Return the first ambiguous word of a question's `service` and `tag`, if there is one.

    `candidates` are those of the `members` that meet the event's other conditions.
    """
    words = list(_words(question))
    if not words:
        return None
    having, _ = await _divide(ask, candidates, question)
    for key, word, anchored, alone in words:
        whole, by_part = await _divide(ask, having, anchored)
        if by_part and (await _divide(ask, [*whole, *members], alone, until_one=True))[0]:
            exact, pattern = Condition(key, f"^{word}$"), Condition(key, f".*{word}")
            return PartialMatch(f"-{key}={word}", set(by_part), exact, pattern, is_ambiguous=True)
    return None


def _words(question: Question) -> Iterator[tuple[str, str, Question, Question]]:
    """Yield each word's parameter, the word, the question with it anchored, and one for it alone."""
    for word in plain_words(question.service):
        whole = f"^{word}$"
        service = combined(
            [whole if one == word else one for one in alternatives(question.service)]
        )
        alone = question._replace(service=whole, tag="")
        yield "service", word, question._replace(service=service), alone
    if plain_words(question.tag) == [question.tag]:
        anchored = question._replace(tag=f"^{question.tag}$")
        yield "tag", question.tag, anchored, anchored


async def _divide(
    ask: _Ask, members: Collection[str], question: Question, *, until_one: bool = False
) -> tuple[list[str], list[str]]:
    """Return the members that say that they have the question's service, and those that deny it."""
    names = list(dict.fromkeys(members))
    having: list[str] = []
    lacking: list[str] = []
    with suppress(TimeoutError):
        async with asyncio.timeout(ROUND_TIME):
            for first in range(0, len(names), MAX_ASKED):
                reports = await ask(names[first : first + MAX_ASKED], question)
                for name, report in reports.items():
                    (having if report.has_service else lacking).append(name)
                if having and until_one:
                    break
    return having, lacking

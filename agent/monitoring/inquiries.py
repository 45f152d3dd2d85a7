"""Asks one member for its failing checks and last runs, on behalf of all readers of this agent.

An open panel or ``top`` repeats its request, so readers share an answer for a short time.
"""

import asyncio
from base64 import b64decode, b64encode
from typing import NamedTuple

from agent.deploy.observer import is_in_maintenance
from agent.encode import to_utf8_with_question_marks
from agent.local.maintenance import NODE_CHECK, SERVICE_CHECK
from agent.local.reporting.excerpts import MAX_NAME, MAX_SUBJECT
from agent.local.reporting.failing import MAX_FAILING
from agent.local.reporting.past import MAX_TROUBLES
from agent.model.fail_tag import FAIL_TAG
from agent.pools.phrases import shorten
from agent.process.captured import MAX_EXCERPT
from gossip.calls.reports import MAX_ASKED, TIMEOUT, NoReport
from gossip.handlers.journal import MAX_LAST_RUNS, MAX_PAYLOAD
from gossip.swim.evidence import State
from gossip.wire.report import FailingCheck, PastTrouble, Question, Run, TroubleEnding
from gossip.wire.user_event import MILLISECONDS_MAX
lazy from agent.pools.pool import Pool
lazy from gossip.system.tasks import Tasks
lazy from gossip.wire.report import Report

__all__ = ["Inquiries", "Statement"]

MAX_AGE = 2.0
"""Seconds for which an answer, or the lack of one, is used again."""
MAX_KEPT = 64
"""Answers that are kept."""
MAX_OPEN = MAX_ASKED // 2
"""Questions that wait for an answer. The other channels stay free for rollouts and receipts."""
MAX_WAIT = TIMEOUT + 0.5
"""Seconds for a question, with its wait for a free channel."""
MAX_COUNT = 1_000_000
"""The largest number of checks that is believed."""


class Statement(NamedTuple):
    """What a member has said about itself, cut to size.

    Attributes:
        problem: why it has sent no list of `checks`, if it has not.
        total: the number of failing checks, listed or not.
        in_maintenance: the member is, or one of its services.
        warnings: the first of `warning_total`. None unless it has listed them, like `troubles`.
        troubles: the ended ones, oldest first, and then the open ones.
        maintenance_overdue: the seconds by which its maintenance has outlasted ``maint -for``.
    """

    problem: str = ""
    checks: tuple[FailingCheck, ...] = ()
    total: int = 0
    reports_checks: bool = False
    runs: tuple[Run, ...] = ()
    in_maintenance: bool = False
    warnings: tuple[FailingCheck, ...] | None = None
    warning_total: int = 0
    troubles: tuple[PastTrouble, ...] | None = None
    maintenance_overdue: float = 0.0


class _Key(NamedTuple):
    """A question. It has the member's `tag`, so that a new failure is never met by an old answer."""

    member: str
    tag: str
    wants_output: bool


class Inquiries:
    """The recent and open questions of one agent, which run in `tasks`."""

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks
        self._open: dict[_Key, asyncio.Task[Statement]] = {}
        self._kept: dict[_Key, tuple[float, Statement]] = {}  # with the time; oldest first

    async def ask(self, pool: Pool, name: str, seconds: float, *, wants_output: bool) -> Statement:
        """Return a member's statement within these `seconds`, and within `MAX_WAIT`."""
        member = pool.cluster.member(name)
        if pool.history.wan:
            return Statement("only members of the LAN pool are asked")
        if member is None or pool.cluster.state_of(name) is not State.ALIVE:
            return Statement("only live members are asked")
        key = _Key(name, member.tags.get(FAIL_TAG, ""), wants_output)
        if key in self._kept:
            answered_at, statement = self._kept[key]
            if asyncio.get_running_loop().time() - answered_at < MAX_AGE:
                return statement
        if key not in self._open:
            if len(self._open) >= MAX_OPEN:
                return Statement("this agent is waiting for too many other members")
            self._open[key] = self._tasks.spawn(self._renew(pool, key))
        asking = self._open[key]
        await asyncio.wait([asking], timeout=seconds)
        return asking.result() if asking.done() else Statement("no answer has come yet")

    async def _renew(self, pool: Pool, key: _Key) -> Statement:
        try:
            statement = await _inquire(pool, key)
        finally:
            del self._open[key]
        self._kept.pop(key, None)
        self._kept[key] = asyncio.get_running_loop().time(), statement
        if len(self._kept) > MAX_KEPT:
            del self._kept[next(iter(self._kept))]
        return statement


async def _inquire(pool: Pool, key: _Key) -> Statement:
    question = Question(
        "", wants_checks=True, wants_output=key.wants_output, wants_runs=True, wants_troubles=True
    )
    try:
        async with asyncio.timeout(MAX_WAIT):
            report, silence = await pool.cluster.internals.reports.inquire(key.member, question)
    except TimeoutError:
        return Statement("no answer came in time")
    if isinstance(report, NoReport):
        return Statement(_cut(silence or report.value, MAX_EXCERPT))
    if report.failing_checks is None:
        return _without_list(report)
    checks = report.failing_checks
    with_output = key.wants_output and report.reports_checks
    statement = Statement(
        checks=_bounded_checks(checks, with_output=with_output),
        total=min(max(report.failing_count, len(checks)), MAX_COUNT),
        reports_checks=report.reports_checks,
        in_maintenance=is_in_maintenance(report),
        runs=tuple(
            _bounded_run(run)
            for run in report.last_runs[:MAX_LAST_RUNS]
            if len(run.name) <= MAX_SUBJECT
        ),
        maintenance_overdue=_bounded_time(report.maintenance_overdue),
    )
    if report.warning_checks is None or report.troubles is None:
        return statement
    return statement._replace(
        warnings=_bounded_checks(report.warning_checks, with_output=with_output),
        warning_total=min(max(report.warning_count, len(report.warning_checks)), MAX_COUNT),
        troubles=tuple(
            _bounded_trouble(trouble, with_output=with_output)
            for trouble in report.troubles[-MAX_TROUBLES:]
            if _fits(trouble.check)
        ),
    )


def _without_list(report: Report) -> Statement:
    """Describe a member that sent no list of checks, as a library member does."""
    checks = tuple(
        FailingCheck(one.id, service=one.service)
        for one in report.critical[:MAX_FAILING]
        if one.id != NODE_CHECK and not one.id.startswith(SERVICE_CHECK)
    )
    problem = "it sent no list, so it is a library member"
    return Statement(problem, _bounded_checks(checks, with_output=False), len(checks))


def _fits(check: FailingCheck) -> bool:
    """Rights go by these names, so a check is omitted rather than cut."""
    return max(len(check.service), len(check.event)) <= MAX_SUBJECT


def _bounded_checks(
    checks: tuple[FailingCheck, ...], *, with_output: bool
) -> tuple[FailingCheck, ...]:
    return tuple(
        check._replace(
            id=_cut(check.id, MAX_NAME),
            name=_cut(check.name or check.id, MAX_NAME),
            service=_cut(check.service, MAX_SUBJECT),
            event=_cut(check.event, MAX_SUBJECT),
            key=_cut(check.key, MAX_NAME),
            failed_runs=min(check.failed_runs, MAX_COUNT),
            output=_cut(check.output or "", MAX_EXCERPT) if with_output else None,
        )
        for check in checks[:MAX_FAILING]
        if _fits(check)
    )


def _bounded_trouble(trouble: PastTrouble, *, with_output: bool) -> PastTrouble:
    (check,) = _bounded_checks((trouble.check,), with_output=with_output)
    is_understood = trouble.ending in {"", *TroubleEnding}
    return trouble._replace(
        check=check,
        start=_bounded_time(trouble.start),
        end=_bounded_time(trouble.end),
        ending=trouble.ending if is_understood else TroubleEnding.UNKNOWN.value,
    )


def _bounded_time(seconds: float) -> float:
    return min(max(seconds, 0.0), MILLISECONDS_MAX / 1000)


def _bounded_run(run: Run) -> Run:
    """Keep only what an explanation shows."""
    at = _bounded_time(run.at)
    payload = _bounded_payload(run.payload)
    name = _cut(run.name, MAX_SUBJECT)
    return Run(name, "", 0, at, run.state, run.exit, payload=payload, is_unknown=run.is_unknown)


def _bounded_payload(text: str | None) -> str | None:
    if text is None:
        return None
    try:
        return b64encode(b64decode(text, validate=True)[:MAX_PAYLOAD]).decode()
    except ValueError:
        return None


def _cut(text: str, limit: int) -> str:
    """Shorten a member's text. Its JSON may have lone surrogates."""
    return to_utf8_with_question_marks(shorten(text, limit)).decode()

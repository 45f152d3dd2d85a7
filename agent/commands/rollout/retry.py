"""Finds the members at which ``-retry-failed`` runs the handler again.

The members' own reports decide, because the agent's log may no longer have the event.
`agent.deploy.rollouts.attempts` explains the further events, and `agent.commands.rollout.batches`
sends them.
"""

from typing import Any

from agent.commands.support.base import CommandError
from agent.commands.support.client import ApiError
from agent.delivery.parts import name_order
from gossip.wire.receipt import ReceiptState
lazy from agent.commands.rollout.effects import Waiting
lazy from agent.commands.rollout.remote import Remote

__all__ = ["find_failed"]

NOT_RUN = (
    "nothing was fired: no selected member reports a run of this event under this -id, so there is "
    "nothing to repeat. Check the ID, or leave -retry-failed out to fire the event"
)
OLD_AGENT = (
    "nothing was fired: {agent} runs an earlier release, which cannot repeat a handler. "
    "Give -http-addr of an upgraded agent, or fire a new event with -member at each failed member"
)


def find_failed(
    remote: Remote, answer: Any, *, only_retries: bool
) -> Waiting[tuple[list[str], Any]]:
    """Return the failed members, and the agent's `answer` with the members that the plan needs.

    With `only_retries`, these are the members that have had the event, and those that cannot say.

    Raises:
        CommandError: the agent cannot repeat handlers, or no member has had the event.
    """
    try:
        members = answer["Members"]
        asked = [name for name, one in members.items() if one["Confirms"] and "Retired" not in one]
        if not answer.get("Retries"):
            raise CommandError(OLD_AGENT.format(agent=answer["Agent"] or "this agent"))
    except KeyError, TypeError, AttributeError:
        raise ApiError("the answer is not a list of members") from None
    states, unheard = yield from remote.find_runs(asked)
    failed = sorted(
        (name for name in states if states[name] == ReceiptState.FAILED), key=name_order
    )
    if not only_retries:
        return failed, answer
    if not states:
        raise CommandError(NOT_RUN)
    is_rollout = any(one["Sent"] for one in members.values())
    remote.runs |= {
        name: run for name, run in unheard.items() if members[name]["Sent"] or not is_rollout
    }
    had_event = {
        name: one for name, one in members.items() if name in remote.runs or one["Unconfirmed"]
    }
    return failed, answer | {"Members": had_event}

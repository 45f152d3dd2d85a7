"""The steps of a rollout through an agent of 0.3.0 or 0.4.0, which can only fire events.

Such a rollout has no age and no record. Firing an ID again only asks for its receipt.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

from agent.commands.rollout.remote import MAX_MEMBERS, SHORT_WAIT, Remote, Sighting
from agent.commands.support.client import ApiError, segment
from agent.events.parts import filter_for, part_id
from agent.events.selectors import Selector
from agent.version import is_ours, release_of
from gossip.events import MemberStatus
from gossip.wire.receipt import ReceiptState

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = ["OlderAgent"]

_WITHOUT_RECEIPTS = {"0.1.0", "0.2.0"}


class OlderAgent(Remote):
    """Does what it can of each step with the routes of those releases."""

    def plan(self) -> Any:
        """Select from the member list."""
        selector = Selector.of_query(self._options.selectors)
        members = self._members({})
        # Only the agent can tell a library member from Serf. 0.3.0 lists all, so the tags decide.
        doubtful = self._members({"without-receipts": "1"})
        selected = {
            name: {
                "Status": status,
                "Confirms": name not in doubtful or _confirms(tags),
                "MayLackService": bool(self._filters),
                "Sent": False,
                "Unconfirmed": False,
            }
            for name, (status, tags) in members.items()
            if selector.selects(name, tags)
        }
        unknown = sorted(selector.members - members.keys())
        return {"Members": selected, "Unknown": unknown, "Agent": ""}

    def start(self) -> None:
        """Do nothing."""

    def stop(self, failures: int) -> None:
        """Do nothing."""

    def finish(self) -> bool:
        """Do nothing."""
        return False

    def look(self, names: list[str], wait: float = 0.0) -> dict[str, Sighting]:
        """With `wait`, ask for receipts. That would fire the events of members before their turn."""
        receipts = {}
        if wait:
            ask = partial(self._receipt, wait=wait if len(names) <= MAX_MEMBERS else SHORT_WAIT)
            threads = ThreadPoolExecutor(MAX_MEMBERS)
            try:
                receipts = dict(zip(names, threads.map(ask, names), strict=True))
            except KeyboardInterrupt:
                self.deadline = 0.0  # or the threads would go on waiting for the agent
                raise
            finally:
                threads.shutdown(wait=False, cancel_futures=True)
        statuses = {name: status for name, (status, _) in self._members({}).items()}
        return {
            name: Sighting(statuses.get(name, MemberStatus.NONE), receipts.get(name))
            for name in names
        }

    def send(self, names: list[str], *, absent: bool) -> list[str]:  # noqa: ARG002 - it has no such events
        """Fire the members' events, unless the agent has them already."""
        return [name for name in names if self._fire(name).get("AlreadyFired")]

    def _members(self, query: Mapping[str, str]) -> dict[str, tuple[int, dict[str, str]]]:
        members = self._request("GET", "/v1/agent/members", query)
        try:
            return {one["Name"]: (one["Status"], dict(one["Tags"])) for one in members}
        except (KeyError, TypeError, ValueError):
            raise ApiError("the answer is not a list of members") from None

    def _receipt(self, name: str, wait: float) -> dict[str, Any]:
        answer = self._fire(name, receipts="handled", wait=f"{wait:.3f}s")
        try:
            found = answer["Receipts"]["Members"].get(name, {"State": ReceiptState.LEFT})
            return {**found, "State": ReceiptState(found["State"])}
        except (KeyError, TypeError, AttributeError, ValueError):
            raise ApiError("the event was fired, but the agent gives no receipts") from None

    def _fire(self, name: str, **more: str) -> dict[str, Any]:
        event = self._event
        ident = part_id(event.id, name)
        query = {"node": filter_for([name]), "id": ident} | self._filters | more
        answer = self._request("PUT", f"/v1/event/fire/{segment(event.name)}", query, event.payload)
        if not isinstance(answer, dict) or answer.get("ID") != ident:
            raise ApiError(f"this agent is too old for -batch; it has fired the event for {name}")
        if (answer.get("Payload") or "") != self._state["Payload"]:
            raise ApiError(f"{name} got another payload under this ID. To fire yours, use a new ID")
        return answer


def _confirms(tags: Mapping[str, str]) -> bool:
    build = tags.get("build", "")
    return is_ours(build) and release_of(build) not in _WITHOUT_RECEIPTS

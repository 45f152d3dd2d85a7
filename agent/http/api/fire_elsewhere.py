"""Sends the request of a ``?dc=*`` on to one datacenter, and reads the answer."""

import json
from typing import Any

from agent.delivery.answers import reason_of
from agent.events.rendering import repeat_fields
from agent.forward.messages import TOKEN_HEADER
from agent.http.endpoint import Call
lazy from agent.forward.messages import Answer

__all__ = ["again", "error_text", "new_result", "result_of"]

MAX_ERROR = 500
"""Bytes of a datacenter's error that are shown."""
_DETAILS = ("Retained", "Warning", "Selection")


async def again(call: Call, method: str, target: str, *, is_ours: bool = False) -> Answer:
    """Dispatch another request with the client's token and body.

    One that `is_ours` is a step that the client has not asked for, so ``block_endpoints`` admits it.
    """
    headers = {TOKEN_HEADER: call.token} if call.given_token else {}
    request = Call(
        call.agent, method, target, headers, call.read_body,
        hops=call.hops, from_client=call.from_client and not is_ours,
    )  # fmt: skip
    return await call.dispatch(request)


def result_of(answer: Answer) -> dict[str, Any]:
    """Return a datacenter's entry in ``Datacenters``."""
    if answer.status != 200:
        return new_result(error_text(answer))
    try:
        fired = json.loads(answer.body)
        result = new_result("", fired["ID"], fired.get("Receipts"))
        reason_of(result)  # raises if the receipts are malformed
    except ValueError, TypeError, KeyError, AttributeError:
        return new_result("the answer is not an event")
    result |= {key: fired[key] for key in _DETAILS if key in fired}
    return result | repeat_fields() if fired.get("AlreadyFired") else result


def new_result(error: str, ident: str = "", receipts: object = None) -> dict[str, Any]:
    """Return the fields that each entry in ``Datacenters`` has."""
    return {"Error": error, "ID": ident, "Receipts": receipts}


def error_text(answer: Answer) -> str:
    """Return the start of an error's body."""
    return answer.body[:MAX_ERROR].decode("utf-8", "replace") or f"status {answer.status}"

"""Refuses a request whose query a proxy has dropped. Without selectors, it would select everybody.

The client names the parameters that it depends on in a header, which such a proxy passes on:
``X-Gossip-Query: where,dc=east``. The header is only compared, and never replaces the query, because
a proxy's access rules may rely on the URL.
"""

from agent.http.error_responses import HttpError
lazy from agent.http.endpoint import Call

__all__ = ["check_query"]

HEADER = "X-Gossip-Query"
LOST = (
    "The request has lost query parameters on its way, so it was not carried out. A proxy must pass "
    "the query on; in nginx, a proxy_pass with variables needs $is_args$args"
)


def check_query(call: Call) -> None:
    """Raise `HttpError` if a parameter in `HEADER` is missing, unless its value is our default."""
    if not (needed := call.headers.get(HEADER)):
        return
    config = call.agent.config
    defaults = {f"dc={config.datacenter}", "serf=true" if config.serf_events else "serf=false"}
    for item in map(str.strip, needed.split(",")):
        if item and item not in defaults and not call.has(item.partition("=")[0]):
            raise HttpError(400, LOST)

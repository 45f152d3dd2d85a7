"""``/v1/agent/targets``: the members in the format of Prometheus's ``http_sd_configs``.

All labels begin with ``__meta_``, as those of Prometheus's own discoveries do. It drops them unless
the job keeps them. So a changed tag starts no new series, and no tag can replace ``job``.

A member that should run stays a target while it is down, so that its ``up`` becomes 0 instead of
disappearing: it has failed, is expected back from a shutdown, or is awaited since this agent's restart.
That ends when a live member has its gossip address and port. Prometheus would otherwise store the
successor's metrics a second time, under the dead name. The successor need not be selected, or readable.
"""

import re
from collections import Counter
from zlib import crc32
lazy from collections.abc import Mapping, Sequence

from agent.http.answers import row_json
from agent.http.api.lost_conditions import refuse_slips, refuse_tag_keys
from agent.http.api.member_selection import (
    EXACT_SELECTORS,
    READS_MEMBERS,
    MemberSelection,
    positive_number,
    refuse_if_list_is_blocked,
)
from agent.http.api.ready import why_not_ready
from agent.http.api.unknown_parameters import unknown_headers
from agent.http.endpoint import Call, Methods, Reply, Route, Rows
from agent.http.error_responses import HttpError
from gossip.events import MemberStatus
from gossip.serf.status.awaited import RETURN_TIMEOUT
from gossip.wire.address import join_host_port
lazy from gossip.events import Member

__all__ = ["routes"]

PREFIX = "__meta_gossip_"
MAX_PORT = 65535
_KNOWN = frozenset({"port", *EXACT_SELECTORS})
JUST_RESTARTED = "Not ready: this agent has just restarted, and has not met its pool again"
UNKNOWN_HOST = "unknown.invalid."
"""The host of a `DepartedMember` whose address is unknown. No name under ``invalid`` resolves."""
_NOT_IN_LABEL = re.compile("[^a-zA-Z0-9_]")


def routes() -> tuple[Route, ...]:
    """Return the routes. Consul has none of them."""
    return (
        Route(
            "/v1/agent/targets",
            Methods.READ,
            targets,
            READS_MEMBERS,
            check=refuse_if_list_is_blocked,
            combines=EXACT_SELECTORS,
        ),
    )


async def targets(call: Call) -> Reply:
    """List the members that run or should run as [targets for Prometheus](metrics.md#find-the-members).

    ``?port=`` is required. ``?where=`` and ``?member=`` select. An agent that is not ready,
    or has just restarted and knows no peer, answers 503, so that Prometheus keeps its last targets.
    """
    refuse_slips(call, _KNOWN)
    if not call.has("port"):
        raise HttpError(400, "Missing port: name the one to scrape, as in ?port=9100")
    port = positive_number(call, "port", most=MAX_PORT)
    selection = MemberSelection(call)
    headers = unknown_headers(call, _KNOWN)
    if reason := why_not_ready(call):
        return Reply(status=503, text=reason)
    if (pool := selection.pool) is None:
        return Reply([], headers)
    refuse_tag_keys(call, _KNOWN, pool)
    internals = pool.cluster.internals
    if internals.has_former_pool and internals.reports.uptime < RETURN_TIMEOUT:
        return Reply(status=503, text=JUST_RESTARTED)
    datacenter, pretty = call.agent.config.datacenter, call.pretty
    expected = frozenset(pool.absences.expected())
    awaited = frozenset(internals.awaited())

    def candidates() -> list[Member]:
        departures = filter(None, map(internals.departure, sorted(expected)))
        unlisted = {one.member.name: one.member for one in departures}
        unlisted |= {one.name: one for one in internals.awaited_members()}
        others = [one for one in unlisted.values() if pool.cluster.member(one.name) is None]
        return selection.candidates(pool) + others

    def is_target(member: Member) -> bool:
        if member.status is MemberStatus.ALIVE:
            return True
        is_wanted = member.status is not MemberStatus.LEFT or member.name in expected
        return is_wanted and not pool.history.holder_of_address(member)

    def select(found: Sequence[Member]) -> Sequence[Member]:
        return call.visible(list(filter(is_target, selection.among(found))))

    def render(member: Member) -> str:
        labels = {
            f"{PREFIX}name": member.name,
            f"{PREFIX}status": "awaited" if member.name in awaited else member.status.name.lower(),
            f"{PREFIX}datacenter": member.tags.get("dc", datacenter),
            **_tag_labels(member.tags),
        }
        host = member.addr if member.port else UNKNOWN_HOST
        group = {"targets": [join_host_port(host, port)], "labels": labels}
        return row_json(group, pretty=pretty)

    return Reply(
        lambda: Rows(candidates(), render, select, is_indented=pretty),
        headers,
        version=(pool.name, pool.members_index, port, selection.key, expected, awaited),
    )


def _tag_labels(tags: Mapping[str, str]) -> dict[str, str]:
    """Return one label for each tag. Characters that a label's name cannot have become ``_``.

    If that gives several tags one name, as with ``a-b`` and ``a_b``, each changed name gets a checksum
    of its key.
    """
    names = {key: _NOT_IN_LABEL.sub("_", key) for key in sorted(tags)}
    uses = Counter(names.values())
    labels = {}
    for key, plain in names.items():
        name = plain
        if plain != key and uses[plain] > 1:
            while name in uses:
                name += f"_{crc32(key.encode('utf-8', 'surrogatepass')):08x}"
            uses[name] = 1
        labels[f"{PREFIX}tag_{name}"] = tags[key]
    return labels

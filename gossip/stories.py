"""Explains a change of a member's status in sentences, for the web UI, commands, log and replay.

The text depends on the arguments alone. Names are network text: escape the result for its destination.
"""

from dataclasses import replace
from enum import Enum
from shlex import quote
from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

from gossip.events import MemberFailed, OldFailure
from gossip.swim.detection.false_accusers import WINDOW
from gossip.swim.evidence import Change, State, Tcp, Way
from gossip.wire.address import join_host_port
lazy from gossip.wire.address import Address

__all__ = [
    "IF_FAMILIES_DIFFER",
    "NOTABLE_STALL",
    "TCP",
    "Story",
    "blame",
    "brief_cause",
    "brief_text",
    "duration",
    "explain",
    "flapping",
    "listing",
    "lost_address",
    "other_family",
    "packet_loss",
    "redact",
    "repeated",
    "stray_ping",
    "tell",
    "unanswered_address",
]

HIDDEN = "(hidden)"
IF_FAMILIES_DIFFER = "If one member announces IPv4 and the other IPv6, both need -bind=:: first."
"""For texts that do not know how the members are bound."""
NOTABLE_STALL = 0.5
"""Seconds of stalls that are worth a mention."""
TCP = {
    Tcp.UNTRIED: "TCP was not tried",
    Tcp.UNREACHABLE: "TCP did not connect",
    Tcp.REFUSED: "TCP was refused",
    Tcp.FILTERED: "TCP was rejected by a firewall",
    Tcp.SILENT: "TCP connected but stayed silent",
    Tcp.CLOSED: "TCP connected but the ping was rejected",
}


class Story(NamedTuple):
    """What happened and why, and the operator's next step, which may be empty."""

    text: str
    next: str = ""


class _Cause(Enum):
    """A reason for a failure, with the next step while it lasts and after the member is back."""

    PLANNED = (
        "it had announced a restart",
        "Wait for its return. If it is late, check whether its machine and its agent have started.",
        "",
    )
    ENDED = (
        "its process ended while its machine still answered (TCP was refused)",
        "Start it again. If it is gone for good: gossip force-leave {argument}",
        "If the restart was not planned, read the log of {name} for the reason.",
    )
    ENDED_EARLY = (
        "its process ended, judging by how soon the others declared it failed",
        *ENDED[1:],
    )
    PAUSED = (
        "its process did not run, or far too slowly (TCP connected but stayed silent)",
        "On {name}, look for a stopped process, swapping or a lack of CPU.",
        "On {name}, look for what held the process up: SIGSTOP, swapping or a lack of CPU.",
    )
    SLOW = (
        "it kept sending and accepted TCP, but did not answer in time",
        "On {name}, check CPU load and packet loss.",
        "On {name}, check CPU load and packet loss.",
    )
    DEAF = (
        "it could send, but heard nothing or heard it too late",
        "Let UDP and TCP reach the gossip port of {name} (firewall, route); then check its load.",
        "Find what kept traffic from reaching {name} (firewall, route, overload).",
    )
    REJECTED = (
        "its port accepted TCP but rejected the ping",
        (
            "Check that {name} runs: a proxy may accept TCP in its place. "
            "Then check which program has its gossip port, and its keys and label."
        ),
        "",
    )
    FILTERED = (
        "a firewall rejected connections to it (ICMP), so its process may still run",
        "Let UDP and TCP reach the gossip port of {name}.",
        "Find the firewall rule that rejected traffic to {name}.",
    )
    GONE = (
        "its machine was down, paused or cut off (no answer over UDP or TCP)",
        "Check its machine and network. If it is gone for good: gossip force-leave {argument}",
        "Ask whether it was paused or cut off: gossip explain -ask {argument}",
    )
    HERE = (
        "neither it nor any relay answered this agent, so the fault may be on this side",
        "Check this agent's network and load, and compare with `gossip members` elsewhere.",
        "Check this agent's network and load.",
    )
    UNKNOWN = (
        "it stopped answering, for a reason that this agent did not see",
        "Ask the members that reported it: gossip explain -ask {argument}",
        "Ask it and the members that reported it: gossip explain -ask {argument}",
    )


_NOT_FROM_SUCCESSOR = frozenset({_Cause.PLANNED, _Cause.ENDED, _Cause.ENDED_EARLY, _Cause.GONE})
"""Causes that stay true when another member has the address. The others may describe that one."""


def explain(event: MemberFailed | OldFailure | Change) -> str:
    """Say why a member failed, in the words of ``gossip explain``. Any `Change` works too.

    The text has this member's evidence at the time of the event. The command has its agent's, and
    adds later news, such as another member at the same address. The wording can change in any
    release. Names are network text: escape the result for its destination.
    """
    if isinstance(event, Change):
        return tell(event).text
    if not isinstance(event, MemberFailed | OldFailure):
        raise TypeError(f"event is {type(event).__name__}, not MemberFailed, OldFailure or Change")
    if event.change is None:  # coalesced, or made by the program
        return f"{event.member.name} failed. This event does not have the reason."
    return tell(event.change).text


def tell(change: Change, *, wan: bool = False, successor: str = "") -> Story:
    """Explain a change. With `wan`, suggested commands address the WAN pool.

    `successor` names the live member that has the address of a failed one now.
    """
    if change.after is State.SUSPECT:
        return Story(_suspected(change))
    if change.before is change.after is State.ALIVE:
        return _defended(change)
    if (change.before, change.after) == (State.SUSPECT, State.ALIVE):
        return _refuted(change)
    is_return = (change.before, change.after) == (State.FAILED, State.ALIVE)
    if change.after is not State.FAILED and not is_return:
        return Story(f"{change.member} {_routine(change)}.")
    if change.sent_from:
        return _failed_with_stray_ping(change, wan=wan)
    return _failed(change, wan=wan, successor=successor)


def brief_text(change: Change, *, successor: str = "") -> str:
    """Return the text of a suspicion or a failure without the protocol's steps, for a summary."""
    if change.after is State.SUSPECT:
        pinged_by = f" from {listing(change.accusers)}" if change.accusers else ""
        tcp = f" {TCP[change.probe.tcp]}." if change.probe else ""
        return f"{change.member} did not answer a ping{pinged_by}.{tcp}"
    return tell(change, successor=successor).text.replace(f" {_verdict(change)}", "")


def _failed(change: Change, *, wan: bool, successor: str) -> Story:
    """Explain a failure, or the return from one."""
    name = change.member
    if change.is_old_failure and change.planned:
        cause, step, _ = _Cause.PLANNED.value
        text = f"{name} failed earlier: {cause}."
    elif change.is_old_failure:
        step = _Cause.GONE.value[1]
        witness = "its snapshot" if change.way is Way.SNAPSHOT else change.source or "a peer"
        text = (
            f"{name} failed earlier. This agent did not witness that since its start: "
            f"it has the failure and its time from {witness}."
        )
    elif change.after is State.FAILED:
        cause, step, _ = _cause(change).value
        if successor and _cause(change) not in _NOT_FROM_SUCCESSOR:
            cause = "it stopped answering"
        text = f"{name} failed: {cause}. {_verdict(change)}"
    else:
        cause, _, step = _cause(change).value
        text = f"{name} is back {duration(change.lasted)} after it failed: {cause}."
        if change.accused:
            text += f" Meanwhile it accused {listing(change.accused)}."
    if successor and change.after is State.FAILED:
        text += f" Its address now belongs to {successor}, which is alive."
        step = "If {name} was replaced, remove it: gossip force-leave {argument}"
    options = ("-wan " if wan else "") + ("-- " if name.startswith("-") else "")
    return Story(text, step.format(name=name, argument=options + quote(name)))


def brief_cause(change: Change, *, successor: str = "") -> str:
    """Say in a few words why a member failed. `successor` is as for `tell`."""
    if change.sent_from:
        return _both_addresses(change)
    if successor:
        return f"its address now belongs to {successor}"
    cause = _cause(change)
    if cause in {_Cause.ENDED, _Cause.ENDED_EARLY}:
        return "its process ended"
    return "it stopped answering" if cause is _Cause.UNKNOWN else cause.value[0].split(" (")[0]


def stray_ping(change: Change, *, wan: bool) -> Story:
    """Explain the failure of a member whose pings came from another address than it announces.

    A NAT also changes the address of a member that announces the right one, so the firewall is named too.
    """
    announced, sent_from = _addresses(change)
    address_flag, port_flag = _advertise_flags(wan=wan)
    if announced[0] == sent_from[0]:
        setting = f"{port_flag} to a port"
    elif announced[1] == sent_from[1]:
        setting = f"{address_flag} to an address"
    else:
        setting = f"{address_flag} and {port_flag} to an address and a port"
    families = ""
    if (":" in announced[0]) != (":" in sent_from[0]):
        families = "One address is IPv4 and the other IPv6: a member needs -bind=:: to use both. "
    return Story(
        f"{change.member} failed because {_both_addresses(change)}.",
        f"{families}On {change.member}, set {setting} that the others can reach. "
        f"If {join_host_port(*announced)} is right, let UDP and TCP reach it (firewall, route).",
    )


def unanswered_address(announced: Address, *, wan: bool) -> Story:
    """Explain that the answers to this agent's UDP pings may go to an address that is wrong."""
    where = join_host_port(*announced)
    address_flag, port_flag = _advertise_flags(wan=wan)
    return Story(
        f"This agent announces {where}, and is missing the UDP answers that go there.",
        f"If the others cannot reach {where}, set {address_flag} or {port_flag} on this agent. "
        "If that address is right, let UDP reach it (firewall, a container's published ports).",
    )


def lost_address(ip: str) -> Story:
    """Explain that a configured address has left this machine."""
    return Story(
        f"The configured address {ip} is gone from this machine.",
        "If the machine has a new address, restart this member. "
        "If its settings name the old address, change them first.",
    )


def other_family(bind: str) -> Story:
    """Explain that this agent's socket cannot send to members of the other IP family."""
    own, other = ("IPv6", "IPv4") if ":" in bind else ("IPv4", "IPv6")
    return Story(
        f"This agent is bound to {own}, so it cannot send UDP to a member that announces {other}.",
        "Restart both with -bind=::, one at a time, or bind all members to one of the two families.",
    )


def blame(accuser: str, mistakes: int) -> Story:
    """Explain that a member keeps accusing members that are well."""
    return Story(
        f"{accuser} reported a healthy member as down {mistakes} times within {duration(WINDOW)}, "
        f"so the trouble is probably at {accuser}.",
        f"On {accuser}, check CPU load, packet loss and `gossip info` (health_score, stalls).",
    )


def flapping(
    name: str, count: int, seconds: float, steady: float, cause: Story | None = None
) -> Story:
    """Explain that a member keeps failing and returning. It must be `steady` for so many seconds."""
    text = (
        f"{name} is flapping: it failed and returned {count} times within {duration(seconds)}. "
        f"It counts as flapping until it has been steady for {duration(steady)}."
    )
    if cause:
        return Story(f"{text} {cause.text}", cause.next)
    return Story(
        text, f"On {name}, look for a crash loop, pauses, a lack of memory or CPU, or a bad link."
    )


def packet_loss(missed: int, probes: int) -> Story:
    """Explain that pings to changing members go unanswered."""
    return Story(
        f"{missed} of this agent's last {probes} UDP pings had no answer in time. "
        "Members miss one ping and answer a later one, which a closed port would not explain.",
        "Look for a congested or faulty network, or overloaded machines. "
        "If `gossip top` shows no loss on other members, begin with this agent's machine.",
    )


def repeated(refutations: Sequence[Change]) -> Story:
    """Explain that a member keeps refuting suspicions. These changes are oldest first."""
    first, last = refutations[0], refutations[-1]
    name, accusers = last.member, {one for change in refutations for one in change.accusers}
    text = (
        f"{name} is repeatedly suspected: it refuted {len(refutations)} suspicions within "
        f"{duration(last.at - first.at)}. If it gets slower, it will be declared failed."
    )
    step = (
        f"On {name}, check CPU load and limits, swapping, packet loss "
        "and `gossip info` (health_score, stalls)."
    )
    if len(accusers) == 1 and HIDDEN not in accusers:
        step += f" Check {accusers.pop()} too: no other accuser is known."
    return Story(text, step)


def redact(change: Change, visible: Callable[[str], bool]) -> Change:
    """Replace the names in the evidence that a reader may not see."""

    def hide(*names: str) -> tuple[str, ...]:
        return tuple(name if not name or visible(name) else HIDDEN for name in names)

    probe = change.probe
    source, declared_by = hide(change.source, change.declared_by)
    return replace(
        change,
        accusers=hide(*change.accusers),
        accused=hide(*change.accused),
        # The source of an exchange can be the address of any member.
        source=HIDDEN if change.way is Way.EXCHANGE else source,
        declared_by=declared_by,
        probe=probe and replace(probe, relays=hide(*probe.relays), nacks=hide(*probe.nacks)),
    )


def duration(seconds: float) -> str:
    """Format a duration in the unit that reads best."""
    for unit, length in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length:.0f} {unit}"
    if seconds < 0.1:
        return f"{max(seconds * 1000, 1):.0f} ms"
    return f"{seconds:.1f} s" if seconds < 10 else f"{seconds:.0f} s"


def listing(names: Sequence[str]) -> str:
    """Join names as in "a, b and c"."""
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def _cause(change: Change) -> _Cause:
    if change.planned:
        return _Cause.PLANNED
    probe = change.probe
    tcp = probe.tcp if probe else Tcp.UNTRIED
    plain = {Tcp.REFUSED: _Cause.ENDED, Tcp.FILTERED: _Cause.FILTERED, Tcp.CLOSED: _Cause.REJECTED}
    if tcp in plain:
        return plain[tcp]
    if change.early and not (probe or change.heard):
        return _Cause.ENDED_EARLY
    if probe and probe.relays and not probe.nacks and len(change.accusers) <= 1:
        return _Cause.HERE
    if change.heard:
        return _Cause.SLOW if tcp is Tcp.SILENT else _Cause.DEAF
    return {Tcp.SILENT: _Cause.PAUSED, Tcp.UNREACHABLE: _Cause.GONE}.get(tcp, _Cause.UNKNOWN)


def _advertise_flags(*, wan: bool) -> tuple[str, str]:
    return ("-advertise-wan", "-advertise-port-wan") if wan else ("-advertise", "-advertise-port")


def _addresses(change: Change) -> tuple[Address, Address]:
    assert change.announced and change.sent_from  # noqa: S101, PT018 - the journal sets both
    return change.announced, change.sent_from


def _both_addresses(change: Change) -> str:
    announced, sent_from = (join_host_port(*one) for one in _addresses(change))
    return f"it did not answer at {announced}, which it announced, but sent pings from {sent_from}"


def _failed_with_stray_ping(change: Change, *, wan: bool) -> Story:
    """The ping outranks the probe and any successor: they describe only the announced address."""
    name, cause = change.member, _both_addresses(change)
    step = stray_ping(change, wan=wan).next
    if change.after is State.FAILED:
        return Story(f"{name} failed: {cause}. {_verdict(change)}", step)
    return Story(
        f"{name} is back {duration(change.lasted)} after it failed: {cause}.",
        f"Unless that was repaired, it will fail again. {step}",
    )


def _suspected(change: Change) -> str:
    start, probe = f"{change.member} is suspected", change.probe
    if not change.accusers:
        return f"{start} because {change.source or 'a peer'} lists it as suspect or failed."
    start += f" by {listing(change.accusers)}"
    if probe is None:
        return f"{start}."
    relays = f", directly or through {listing(probe.relays)}" if probe.relays else ""
    return f"{start}: no answer in {duration(probe.seconds)}{relays}. {TCP[probe.tcp]}."


def _verdict(change: Change) -> str:
    if change.way is Way.PROBE:
        return f"{change.declared_by} found its port closed for longer than a restart may take."
    if change.before is not State.SUSPECT:
        return f"{change.declared_by or 'Another member'} declared it failed."
    if not change.accusers:
        return f"It was reported by a peer and did not object within {duration(change.lasted)}."
    first, *others = change.accusers
    return (
        f"{first} suspected it, {listing(others) or 'nobody'} confirmed, "
        f"and it did not object within {duration(change.lasted)}."
    )


def _refuted(change: Change) -> Story:
    by = f" by {listing(change.accusers)}" if change.accusers else ""
    alone = " alone" if len(change.accusers) == 1 else ""
    text = f"{change.member} is alive: it refuted a suspicion{by}{alone}"
    text += f" after {duration(change.lasted)}."
    if change.mistakes:
        blamed = blame(change.accusers[0], change.mistakes)
        return Story(f"{text} {blamed.text}", blamed.next)
    if change.probe and change.probe.tcp is Tcp.REFUSED:
        text += " TCP had been refused, so it probably restarted."
    return Story(text)


def _defended(change: Change) -> Story:
    by = f" by {listing(change.accusers)}" if change.accusers else ""
    text = f"{change.member} (this agent) refuted an accusation{by}."
    if change.stalled < NOTABLE_STALL:
        return Story(text)
    return Story(
        f"{text} Its process recently did not run for {duration(change.stalled)} in total.",
        f"On {change.member}, look for a paused machine, SIGSTOP, swapping or a lack of CPU.",
    )


def _routine(change: Change) -> str:
    """Describe a join, a leave or a removal, without the member's name."""
    lasted = duration(change.lasted)
    match change.before, change.after:
        case (State.NONE, State.FORGOTTEN) | (State.LEFT, State.LEFT):
            text = "had left, and is now gone for good: a force-leave"
        case _, State.FORGOTTEN:
            text = f"was removed from the member list after {lasted} as {change.before}"
        case State.FAILED, State.LEFT:
            text = f"was marked as left {lasted} after it failed: a force-leave, or late news"
        case _, State.LEFT if change.declared_by == change.member:
            text = "left of its own accord"
            text += "" if change.accusers else ". Nobody suspected it"
        case _, State.LEFT:
            text = "left: a leave was announced, by itself or by force-leave, and it fell silent"
        case _, State.LEAVING:
            text = "is announced as leaving"
        case State.LEFT, _:
            text = f"came back {lasted} after it left"
        case State.LEAVING, _:
            text = "is still running, although a leave was announced"
        case _:
            text = "(this agent) started" if change.number == 1 else "appeared in the member list"
    return text

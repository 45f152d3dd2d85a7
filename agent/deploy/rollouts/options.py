"""The stored options of a rollout, as the flags that would give them."""

from agent.durations import format_duration
from agent.events.retained import flags_of
from gossip.wire.retained import EventSelector
lazy from gossip.wire.report import RolloutOptions

__all__ = ["EVERYBODY", "flags_for"]

EVERYBODY = EventSelector(node=".")
"""The selector with which a command drops the filters of the rollout that it continues."""


def flags_for(options: RolloutOptions | None) -> str:
    """Return the flags of ``gossip event``, quoted for a shell. Unknown options have none."""
    if options is None:
        return ""
    flags = [flags_of(options.selector), f"-batch={options.size}{'%' if options.is_share else ''}"]
    if options.wait:
        flags.append(f"-wait={format_duration(options.wait)}")
    if options.healthy:
        flags.append(f"-healthy={format_duration(options.healthy)}")
    if options.max_failures:
        flags.append(f"-max-failures={options.max_failures}")
    if options.retains:
        flags.append("-retain")
    return " ".join(flags).strip()

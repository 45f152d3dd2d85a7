"""How the agent's version gets its room in the 512 bytes that all tags share.

The version is part of the tag ``build``, and its length changes between releases. The room for a
user's tags must not change with it, or an upgrade would stop an agent whose tags just fit.

The spare bytes are those of Consul's tag ``segment``. Ours is always empty, and Consul takes a
missing one for an empty one. So an agent whose tags are nearly full leaves that tag out, which
frees 9 bytes: enough for a version of `MAX_VERSION` characters instead of five.
"""

lazy from collections.abc import Mapping

from agent.version import REVISION
from gossip.serf.tags import MARK, encoded_size
from gossip.wire.limits import META_MAX

__all__ = ["MAX_VERSION", "fitted", "with_longest_version"]

MAX_VERSION = 14
"""Characters that are reserved for the version."""


def fitted(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags to publish: without ``segment`` if they or the capability flag need its room."""
    if encoded_size(tags) + len(MARK) <= META_MAX:
        return dict(tags)
    return _without_segment(tags)


def with_longest_version(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the tags by which the room of a user's tags is measured, in every release."""
    return _without_segment(tags) | {"build": f"{'9' * MAX_VERSION}:{REVISION}"}


def _without_segment(tags: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in tags.items() if name != "segment"}

"""`AgentConfig`, the validated configuration that the parts of an agent receive.

Its fields are declared in `agent.config.settings`, and its properties in `agent.config.derived`.
"""

from dataclasses import dataclass, replace
from typing import Any
lazy from collections.abc import Mapping, Sequence

from agent.config import pools
from agent.config.blocks import Addresses, GossipTuning, HttpConfig, Limits, Ports
from agent.config.derived import UncheckedConfig
from agent.config.rules import find_problems, find_warnings
from gossip.errors import ConfigError
lazy from gossip.config import Config

__all__ = [
    "Addresses",
    "AgentConfig",
    "AgentConfigError",
    "GossipTuning",
    "HttpConfig",
    "Limits",
    "Ports",
]


class AgentConfigError(ConfigError):
    """One or more settings cannot be used.

    Attributes:
        errors: one message per error. The exception's text has one per line.
        problems: (key, message) for each invalid value, so that `parse` can name its source.
    """

    def __init__(self, errors: Sequence[str], problems: Sequence[tuple[str, str]] = ()) -> None:
        super().__init__("\n".join(errors))
        self.errors = tuple(errors)
        self.problems = tuple(problems)


@dataclass(frozen=True, kw_only=True)
class AgentConfig(UncheckedConfig):
    """All settings of one agent, validated.

    Raises:
        AgentConfigError: from the constructor, with every value that is out of range or contradicts
            another.
    """

    def __post_init__(self) -> None:
        problems = list(find_problems(self))
        if problems:
            raise AgentConfigError([f"{key}: {text}" for key, text in problems], problems)

    def replace(self, **changes: Any) -> AgentConfig:
        """Return a validated copy with some settings changed."""
        return replace(self, **changes)

    def member_tags(
        self,
        node_id: str,
        *,
        wan_port: int = 0,
        server_port: int | None = None,
        user_tags: Mapping[str, str] | None = None,
    ) -> dict[str, str]:
        """Return Consul 1.8's member tags, the forwarding tag and the configured tags.

        Args:
            node_id: UUID of this node.
            wan_port: WAN gossip port to announce in the LAN pool; 0 omits it.
            server_port: the actual port if the configured one is 0. Other agents do not recognise a
                server without a port.
            user_tags: replace the configured tags, and may give a client its role.
        """
        return pools.member_tags(self, node_id, wan_port, server_port, user_tags)

    def gossip_config(
        self, node_id: str, *, keys: Sequence[bytes] | None = None, **settings: Any
    ) -> Config:
        """The settings of the LAN pool, with Consul's values where they differ from Serf's.

        Args:
            node_id: UUID of this node, see `agent.config.node_id.ensure_node_id`.
            keys: gossip keys, primary first; None takes the configured one.
            settings: overrides for fields of `gossip.config.Config`.

        Raises:
            ConfigError: a setting given here is out of range.
        """
        return pools.lan_config(self, node_id, keys, settings)

    def wan_gossip_config(
        self, node_id: str, *, keys: Sequence[bytes] | None = None, **settings: Any
    ) -> Config:
        """The settings of a server's WAN pool; see `gossip_config`."""
        return pools.wan_config(self, node_id, keys, settings)

    def warnings(self, *, encrypted: bool | None = None) -> list[str]:
        """Return a warning for each valid but questionable setting.

        Args:
            encrypted: whether the LAN pool has a key, possibly from its keyring file. If None, only
                `encrypt` is considered.
        """
        return list(find_warnings(self, bool(self.encrypt) if encrypted is None else encrypted))

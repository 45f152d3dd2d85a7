"""The rights of a token. The longest matching prefix decides, or else the default policy."""

from typing import NamedTuple

from agent.config.rule_language import Policy, Rules, comparable
from gossip.errors import GossipError

__all__ = ["ALL_NODES", "ANONYMOUS", "MANAGE", "AclError", "Need", "Rights", "UnknownTokenError"]

ANONYMOUS = "anonymous"
"""ID of the token for requests without one. It always exists, at first without rules."""


class AclError(GossipError):
    """A token is unknown or lacks a permission. The text never contains the token.

    Attributes:
        missing: what the request lacked. It is for the log only, because it may name something
            that the client must not see.
    """

    def __init__(self, text: str, *, missing: str = "") -> None:
        super().__init__(text)
        self.missing = missing


class UnknownTokenError(AclError):
    """The token does not exist. Unlike a failed lookup, this is an answer about it."""


class Need(NamedTuple):
    """One permission that a request requires.

    Attributes:
        resource: as in rules, for example ``key``.
        name: of the key, node, service or event.
        tree: the permission is also required for every name that starts with `name`.
    """

    resource: str
    level: Policy
    name: str = ""
    tree: bool = False

    def __str__(self) -> str:
        return f"{self.resource}:{self.level.name.lower()} on {self.name}"

    def describe(self) -> str:
        """Return the permission in full, for the log. `str` gives the form that answers use."""
        if self == MANAGE:
            return "a management token"
        right = f"{self.resource}:{self.level.name.lower()}"
        if self.tree and self.name:
            return f"{right} on all names that start with {self.name}"
        if self.tree:
            return f"{right} on all names"
        return str(self) if self.name else right


ALL_NODES = Need("node", Policy.READ, tree=True)
MANAGE = Need("acl", Policy.WRITE)
"""Only management tokens have this permission, whatever the default policy."""


class Rights:
    """The compiled rules of one token. Immutable, so thread-safe and usable as a cache key.

    Attributes:
        management: everything is allowed.
    """

    def __init__(self, rules: Rules, *, allow: bool, management: bool = False) -> None:
        self.management = management
        self._default = Policy.WRITE if allow else Policy.DENY
        self._policies = rules.policies
        self._lengths = {
            resource: sorted(set(map(len, prefixes)), reverse=True)
            for resource, prefixes in rules.policies.items()
        }

    def grants(self, need: Need) -> bool:
        """Whether the token has a permission."""
        if self.management or need == MANAGE:
            return self.management
        if self._policy(need.resource, need.name) < need.level:
            return False
        return not need.tree or all(
            policy >= need.level
            for prefix, policy in self._policies.get(need.resource, {}).items()
            if prefix.startswith(need.name)
        )

    def reads(self, resource: str, name: str) -> bool:
        """Whether the token may read something."""
        return self.management or self._policy(resource, name) >= Policy.READ

    def has_rule_for(self, resource: str) -> bool:
        """Whether the token's own rules name a resource, so that no default policy decides."""
        return bool(self._policies.get(resource))

    def _policy(self, resource: str, name: str) -> Policy:
        name = comparable(resource, name)
        for length in self._lengths.get(resource, ()):
            if (policy := self._policies[resource].get(name[:length])) is not None:
                return policy
        return self._default

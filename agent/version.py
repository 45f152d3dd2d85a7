"""The version of this agent, in the forms that Consul's tags and commands carry."""

from __future__ import annotations

__all__ = ["BUILD", "PRODUCT", "PROTOCOL", "PROTOCOL_MAX", "PROTOCOL_MIN", "REVISION", "VERSION"]

PRODUCT = "gossip-agent"
"""The package name, used wherever the agent identifies itself."""
VERSION = "0.3.0"
"""A semantic version; Consul ignores a member as a server when it cannot parse this."""
REVISION = PRODUCT
"""Names this implementation in the field where Consul reports its commit."""
BUILD = f"{VERSION}:{REVISION}"
"""The ``build`` tag."""
PROTOCOL, PROTOCOL_MIN, PROTOCOL_MAX = 2, 2, 3
"""Consul's protocol: the one spoken by default (tag ``vsn``) and the range understood."""

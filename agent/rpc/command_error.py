"""The error of a failed Serf RPC command."""

from typing import Any
lazy from collections.abc import Mapping

from gossip.errors import GossipError

__all__ = ["RpcError"]


class RpcError(GossipError):
    """A command failed. The message is sent to the client.

    `body` is the response body of commands that have one. Clients read it even after an error.
    """

    def __init__(self, text: str, body: Mapping[str, Any] | None = None) -> None:
        super().__init__(text)
        self.body = body or {}

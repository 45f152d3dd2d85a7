"""The ways in which `agent.forward.post` fails."""

__all__ = ["PostError", "PostRefusedError", "UnreachedError"]


class PostError(Exception):
    """There is no answer, and the request may have been processed."""


class UnreachedError(PostError):
    """There is no connection, so nothing was sent."""


class PostRefusedError(PostError):
    """The peer, which may not be authenticated, refused the request without processing it."""

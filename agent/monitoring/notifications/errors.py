"""Why a receiver did not take a message. An error names no more of the URL than its host and port."""

from gossip.errors import GossipError

__all__ = ["PostError"]

_REJECTIONS = frozenset({400, 413, 422})


class PostError(GossipError):
    """A failed attempt.

    Attributes:
        status: that of the HTTP response, or 0 without one.
        answer: the start of the response's body. It may repeat secrets, so it is never logged.
        retry_after: the seconds for which the receiver wants no requests.
        is_partial: some recipients have the message, so a retry would send it to them again.
    """

    def __init__(
        self,
        text: str,
        status: int = 0,
        answer: str = "",
        retry_after: float = 0.0,
        *,
        is_partial: bool = False,
    ) -> None:
        super().__init__(text)
        self.status = status
        self.answer = answer
        self.retry_after = retry_after
        self.is_partial = is_partial

    @property
    def is_rejection(self) -> bool:
        """Whether the receiver objects to this body, so that it may still take others."""
        return self.status in _REJECTIONS

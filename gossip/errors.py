"""The exceptions that this package raises."""

lazy from collections.abc import Sequence

__all__ = [
    "AnswerLostError",
    "AskError",
    "AskTimeoutError",
    "AskUnsupportedError",
    "BusyError",
    "ConfigError",
    "ConfigTypeError",
    "CursorError",
    "GossipError",
    "HandlerFailedError",
    "JoinError",
    "LimitError",
    "MemberUnavailableError",
    "MembersTimeoutError",
    "NoHandlerError",
    "QueryError",
    "RecordError",
    "TooLargeError",
    "UnfitRecordError",
    "WireError",
    "config_error",
    "listed",
]


class GossipError(Exception):
    """Root of every exception that this package raises on purpose."""


class WireError(GossipError):
    """Bytes from the network do not parse, authenticate or keep within the limits.

    A running member counts and drops such packets instead of raising this.

    Attributes:
        layer: which layer refused them, for example ``label``, ``encrypt``, ``crc32``,
            ``compress``, ``compound`` or the name of a message.
        offset: where in that layer's input the problem was found, in bytes.
    """

    def __init__(self, message: str, *, layer: str = "message", offset: int = 0) -> None:
        super().__init__(message)
        self.layer = layer
        self.offset = offset


class ConfigError(GossipError, ValueError):
    """A setting is out of range or contradicts another one."""


class ConfigTypeError(ConfigError, TypeError):
    """A setting or tag is of the wrong type."""


class CursorError(GossipError, ValueError):
    """A text is not a cursor of an event log."""


class RecordError(GossipError):
    """A flight record cannot be made, read or replayed."""


class UnfitRecordError(RecordError):
    """A flight record is intact, but another release or build made it. It can still be listed."""


class JoinError(GossipError):
    """No address could be joined; the text has one line per address with its reason."""


class MembersTimeoutError(GossipError, TimeoutError):
    """`gossip.Cluster.wait_for_members` saw too few members in time. The text says how many."""


class LimitError(GossipError, ValueError):
    """A value given by the application exceeds a limit; nothing was changed by the call."""


class QueryError(GossipError):
    """A query cannot be answered: its deadline has passed, or it has been answered."""


class AskError(GossipError):
    """A call of one member's handler brought no answer. Each subclass says whether the handler ran."""

    observed = ""
    """What happened to the TCP connection, with its address. Empty if that is not the cause."""


class MemberUnavailableError(AskError):
    """The member is unknown, failed, left, closing or unreachable. The handler did not run."""

    is_gone = False
    """Its process is known to be ending or to have ended, whatever the member list says."""


class AskUnsupportedError(AskError):
    """The member takes no calls: it is an agent, also of Serf or Consul."""


class NoHandlerError(AskError):
    """The member has no handler for the query, so none ran."""


class BusyError(AskError):
    """The caller or the member has too many open calls. The handler did not run.

    A member makes up to 1,024 calls at a time, and answers up to 256. A deeply nested call also
    gets this error if it would have to wait.
    """


class HandlerFailedError(AskError):
    """The handler raised an exception or returned no bytes. Its member logs the details."""


class TooLargeError(AskError):
    """The request is too large and was not sent, or the handler ran and its answer is too large.

    A payload and an answer may each take 1 MiB, and the query's name 255 bytes.
    """


class AskTimeoutError(AskError, TimeoutError):
    """No answer came in time. The handler may have run, or may still be running."""


class AnswerLostError(AskError):
    """The connection broke or the member failed during the call. The handler may have run."""


def config_error(error: TypeError | LimitError) -> ConfigError:
    """Convert an error from `gossip.arguments` to a configuration error."""
    kind = ConfigTypeError if isinstance(error, TypeError) else ConfigError
    return kind(str(error))


def listed(errors: Sequence[str]) -> str:
    """Format errors as HashiCorp's tools do: a count, then one line each."""
    count = f"{len(errors)} error{'s' if len(errors) != 1 else ''} occurred:"
    return "\n".join([count, *(f"\t* {error}" for error in errors)])

"""What the overview and the answers about events say when retained events are set aside."""

__all__ = ["ADVICE", "SET_ASIDE"]

SET_ASIDE = "retained events are set aside"
ADVICE = (
    "List them there with `gossip events -retained`. "
    "Run `gossip events -adopt` if they belong to this pool, or else `gossip events -discard`."
)

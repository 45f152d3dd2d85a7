"""The access of lists from the store. It is apart because it imports the store's types."""

from agent.acl.needs import may_read
from agent.http.endpoint import Access

__all__ = ["READABLE"]

READABLE = Access(shows=may_read, text="read per item")
"""A list of the store's entries, without those that the token may not read."""

"""Explains the error for a block that appears several times where only one is allowed.

The parsers turn a repeated block into a list of objects. An error such as "is not an object" would
puzzle a user who wrote nothing but objects.
"""

lazy from collections.abc import Iterator

__all__ = ["explain_definition_error", "is_repeated", "repeated_message"]


def is_repeated(value: object) -> bool:
    """Whether a value is a list of several objects."""
    return isinstance(value, list) and len(value) > 1 and all(isinstance(v, dict) for v in value)


def repeated_message(key: str) -> str:
    """Return the error for a repeated block, with its remedy."""
    if key.lower() == "check":
        return f"the block {key} is repeated; list several as checks = [{{…}}, {{…}}]"
    return f"the block {key} is repeated; merge its keys into one block"


def explain_definition_error(error: str, definition: object) -> str:
    """Reword a definition's error if it is about a repeated block, and return any other as it is."""
    path, found, _ = error.partition(" is not an object")
    if not found:
        return error
    refused = path.rpartition(" ")[2].rpartition(".")[2].lower()  # as in "Check.Header"
    for key in _repeated_keys(definition):
        if key.replace("_", "").lower() == refused:
            return repeated_message(key)
    return error


def _repeated_keys(definition: object) -> Iterator[str]:
    pending = [definition]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            yield from (key for key, inner in value.items() if is_repeated(inner))
            pending += value.values()
        elif isinstance(value, list):
            pending += value

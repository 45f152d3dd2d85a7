"""Formats the values in log lines."""

__all__ = ["Value"]


class Value:
    """Formats the value in ``key=%s``, quoting it unless it is a single word."""

    __slots__ = ("_value",)

    def __init__(self, value: object) -> None:
        self._value = value

    def __str__(self) -> str:
        text = " ".join(str(self._value).split()) if self._value is not None else ""
        if text and all(c.isprintable() and c not in ' "=' for c in text):
            return text
        escaped = text.replace("\\", "\\\\").replace('"', '\\"')
        return f'"{escaped}"'

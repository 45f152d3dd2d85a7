"""Shows the payloads of events, which the API gives in base64."""

import base64

__all__ = ["payload_text", "quoted_payload", "short_payload"]

MAX_SHORT = 48
"""Characters of a payload that names a version. A commit's hash has 40."""


def payload_text(text: object, *, strip: bool = False) -> str:
    """Return the payload as text if it is printable, otherwise as base64."""
    if not isinstance(text, str):
        return ""
    try:
        decoded = base64.b64decode(text, validate=True).decode()
    except ValueError:
        return f"base64:{text}"
    if strip:
        decoded = " ".join(decoded.split())
    return decoded if decoded.isprintable() else f"base64:{text}"


def short_payload(text: object) -> str:
    """Return the start of a payload on one line. One from a file usually ends with a line feed."""
    shown = payload_text(text, strip=True)
    return shown if len(shown) <= MAX_SHORT else f"{shown[: MAX_SHORT - 3]}..."


def quoted_payload(text: object) -> str:
    """Return `short_payload` in quotes, or an empty string if there is no payload.

    Without quotes, a payload reads as a part of its sentence: "it should have broken".
    """
    shown = short_payload(text)
    return f'"{shown}"' if shown else ""

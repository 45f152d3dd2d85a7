r"""Encodes stored or received text as UTF-8, also if it has surrogates, which UTF-8 cannot hold.

They have two sources. U+DC80 to U+DCFF stand for the invalid bytes of a name or a URL, as Python's
``surrogateescape`` reads them. And JSON from a peer or a file can have any of them, as ``"\ud800"``.

JSON that is written with ``ensure_ascii=False`` still has them, so it becomes bytes here. The
catalog and the tags file are the exceptions: they reject such text, because they must not alter it.
"""

import re

__all__ = ["to_utf8", "to_utf8_with_question_marks"]

_NOT_A_BYTE = re.compile("[\ud800-\udc7f\udd00-\udfff]")


def to_utf8(text: str) -> bytes:
    """Encode text. As in Go, invalid bytes and lone surrogates become U+FFFD."""
    try:
        return text.encode()
    except UnicodeEncodeError:
        data = _NOT_A_BYTE.sub("\ufffd", text).encode("utf-8", "surrogateescape")
        return data.decode("utf-8", "replace").encode()


def to_utf8_with_question_marks(text: str) -> bytes:
    """Encode text with ``?`` for each surrogate.

    This is for outputs whose readers already get that form, such as webhooks. New ones use `to_utf8`.
    """
    return text.encode("utf-8", "replace")

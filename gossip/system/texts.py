"""Decodes user-written text files, allowing byte-order marks, UTF-16 and any line endings."""

from json import detect_encoding

__all__ = ["decode_text"]


def decode_text(data: bytes) -> str:
    r"""Decode a text file, remove its byte-order mark and convert line endings to ``\n``.

    UTF-8, UTF-16 and UTF-32 are detected with or without a mark. Other encodings are ambiguous.

    Raises:
        ValueError: the encoding is invalid. The message never quotes the file.
    """
    encoding = detect_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        if not encoding.startswith("utf-8"):
            raise ValueError(f"damaged {encoding.upper()}") from None
        # The error's bytes lack the byte-order mark, and its position refers to them.
        line = len(error.object[: error.start + 1].splitlines())
        raise ValueError(f"not UTF-8 in line {line}: save it as UTF-8") from None
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")

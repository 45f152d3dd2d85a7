"""Text files in the forms in which people save them."""

import codecs

import pytest

from gossip.system.texts import decode_text

TEXT = '{"node_name": "k\u00f6ln"}\n'


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-16-be"),
        TEXT.encode("utf-32"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
    ],
)
def test_all_supported_encodings_give_the_same_text(data: bytes) -> None:
    assert decode_text(data) == TEXT


def test_a_code_page_is_refused_with_the_line_and_without_the_text() -> None:
    with pytest.raises(ValueError, match=r"^not UTF-8 in line 2: save it as UTF-8$"):
        decode_text(f"a\n{TEXT}".encode("latin-1"))


def test_half_a_character_of_utf_16_is_refused() -> None:
    with pytest.raises(ValueError, match="damaged UTF-16"):
        decode_text(codecs.BOM_UTF16_LE + b"a\0b")


def test_empty_file_gives_empty_text() -> None:
    assert decode_text(b"") == ""

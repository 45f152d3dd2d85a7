"""The guide stays short enough to read in an hour."""

from tests.support.pages import ROOT

MAX_WORDS = 14_200
"""As `wc -w docs/guide/*.md` counts them, with code and tables."""


def test_the_guide_keeps_its_word_budget():
    pages = (ROOT / "docs/guide").rglob("*.md")

    words = sum(len(path.read_text(encoding="utf-8").split()) for path in pages)

    assert 0 < words <= MAX_WORDS, "move rare cases to docs/reference/, or give a message a hint"

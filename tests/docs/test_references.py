"""The links and paths in the documentation exist."""

import re

import pytest

from tests.support.pages import ALL, ROOT, page

PAGES = [*ALL, ROOT / "CHANGELOG.md"]


def anchors(path):
    headings = re.findall(r"(?m)^#+ (.*)", path.read_text())
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_relative_links_resolve(path):
    for name, anchor in re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", path.read_text()):
        target = path.parent / name if name else path
        assert target.exists()
        assert not anchor or anchor in anchors(target)


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_source_paths_exist(path):
    named = re.findall(r"`((?:gossip|agent|simulations|tests|docs)/[\w./-]*)`", path.read_text())

    assert [name for name in named if not (ROOT / name).exists()] == []


def test_the_index_lists_every_page():
    docs = ROOT / "docs"
    pages = {path.relative_to(docs).as_posix() for path in docs.rglob("*.md")}
    listed = set(re.findall(r"(?m)^\* \[.+?\]\((.+?)\)", page("index")))

    # Installed units name systemd.md, which only points to other pages.
    assert pages - listed == {"index.md", "systemd.md"}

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

    # Installed units name systemd.md, which only points to another page.
    assert pages - listed == {"index.md", "systemd.md"}


def named_pages():
    """Yield each file that names a page, with the page's path and anchor."""
    folders = ("gossip", "agent", "simulations", "docs/examples")
    files = [path for folder in folders for path in (ROOT / folder).rglob("*") if path.is_file()]
    for path in (*files, ROOT / "Makefile", ROOT / "pyproject.toml"):
        if "__pycache__" in path.parts or "reports" in path.parts[len(ROOT.parts) + 2 :]:
            continue
        text = path.read_text(errors="replace")
        for link, name, anchor in re.findall(r"(\]\()?([\w/-]+\.md)\b(?:#([\w-]+))?", text):
            if not name.endswith("report.md"):  # which the simulations write
                # A help text has Markdown links, which the generated reference pages print.
                yield path, ROOT / "docs/reference" / name if link else ROOT / name, anchor


def test_messages_and_docstrings_name_pages_that_exist():
    named = list(named_pages())
    wrong = [
        f"{path} names {target}#{anchor}"
        for path, target, anchor in named
        if not target.exists() or (anchor and anchor not in anchors(target))
    ]

    assert len(named) > 20
    assert wrong == []

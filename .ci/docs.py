"""Build the manual as a site in ``site/``, which needs neither a web server nor a network.

The pages are written for the repository. They are copied in its layout, with the files that they
link to, so the same links work in both places and the README is the home page. The build fails
if the finished HTML has a broken link or anchor, or loads a file from another host. It also
fails if a search in `SEARCHES` finds the wrong page first, which only Node.js can check.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from html import unescape
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[1]
SITE = ROOT / "site"
LINK = re.compile(r"\]\(([\w./-]+)[)#]")
EXPORT = re.compile(r"(?m)^\* `(gossip\.\w+)`$")
"""An item of docs/reference/classes.md. It becomes a link to a page with the docstrings."""
CLASSES = "docs/reference/classes"
CLUSTER_PARTS = ("What an application uses of `Cluster`", "What the agent uses of `Cluster`")
"""The sections of that page whose tables order the members on the page of `Cluster`."""
UNSEARCHED = {
    "CHANGELOG.html",
    "CONTRIBUTING.html",
    "tests/RIGS.html",
    "tests/RULES.html",
    "docs/index.html",
    "docs/systemd.html",
}
"""These pages mention every subject, or only point elsewhere, so they would hide the right one."""
SEARCHES = {
    "deploy": "docs/guide/deploy.html",
    "firewall": "docs/guide/fleet.html",
    "uninstall": "docs/guide/fleet.html",
    "rollback": "docs/guide/deploy.html",
    "upgrade": "docs/guide/operate.html",
    "backup": "docs/guide/operate.html",
}
"""The page that each word must find first. A heading that begins with the word ranks highest."""
STYLE = """\
/* The manual's commands and tables are wider than the theme expects. */
.md-grid { max-width: 80rem }
.md-typeset .word { white-space: nowrap }
/* Unbroken keys and flags need room, which the last column would lose otherwise. */
.md-typeset table:not([class]) :is(th, td) { min-width: 0; padding-inline: .7em }
/* Commands have a coloured bar. Output has only an outline. */
.md-typeset :is(.language-sh, .language-console) pre > code {
  border-left: .2rem solid var(--md-accent-fg-color);
}
.md-typeset .language-text pre > code {
  background: none;
  border: 1px dashed var(--md-default-fg-color--lighter);
}
"""
LONGEST_WORD = 40
"""A longer word of inline code may still break, or it would not fit a phone's screen."""
LOCAL_WORKER = """if (location.protocol === "file:") Worker = class extends Worker {
  constructor() { super(URL.createObjectURL(new Blob([%s]))) }
}
"""
"""Browsers start no worker from a local file, so the search starts from a copy of its source."""


def copy_linked(source: Path, pages: Path) -> None:
    """Copy a file and all that it links to. Never all of docs/, whose examples can hold keys."""
    copy = pages / source.relative_to(ROOT)
    if copy.exists() or not source.is_file():
        return
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, copy)
    if source.suffix == ".md":
        text = source.read_text("utf-8")
        copy.write_text(unescape_pipes(text), "utf-8")
        for link in LINK.findall(text):
            copy_linked((source.parent / link).resolve(), pages)


def split_classes(pages: Path) -> None:
    """Give each exported name a page of its own, and link to it from the list."""
    listing = pages / f"{CLASSES}.md"
    text = listing.read_text("utf-8")
    (pages / CLASSES).mkdir()
    for name in EXPORT.findall(text):
        body = cluster_page(text) if name == "gossip.Cluster" else f"::: {name}"
        page = f"---\ntitle: {name}\n---\n\n{body}\n\n[All classes](../classes.md)\n"
        (pages / CLASSES / f"{name}.md").write_text(page, "utf-8")
    listing.write_text(EXPORT.sub(r"* [`\1`](classes/\1.md)", text), "utf-8")


def jobs_under(heading: str, listing: str) -> dict[str, list[str]]:
    """Return the names in the table of one of `CLUSTER_PARTS`, by their job."""
    section = listing.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    rows = re.findall(r"(?m)^\| (.+?) \| (`.+) \|$", section)
    return {job: re.findall(r"`(\w+)`", names) for job, names in rows}


def cluster_page(listing: str) -> str:
    """Show the members of `Cluster` by job. In one alphabet, the diagnostic ones hide the rest."""
    blocks = ["::: gossip.Cluster\n    options: {members: false, inherited_members: false}"]
    for heading in CLUSTER_PARTS:
        blocks.append(f"## {heading}")
        for job, names in jobs_under(heading, listing).items():
            blocks.append(f"### {job}")
            blocks += (
                f"::: gossip.Cluster.{name}\n    options: {{heading_level: 4}}" for name in names
            )
    return "\n\n".join(blocks)


def unescape_pipes(text: str) -> str:
    """In a table's code, GitHub needs a backslash before a pipe. The site would show it."""

    def row(line: re.Match[str]) -> str:
        return re.sub(r"`[^`]*`", lambda code: code[0].replace(r"\|", "|"), line[0])

    return re.sub(r"(?m)^\|.*", row, text)


def keep_words_whole(html: str) -> str:
    """Let inline code break only at its spaces. Browsers also break inside keys and flags."""

    def word(found: re.Match[str]) -> str:
        fits = len(unescape(found[0])) <= LONGEST_WORD
        return f'<span class="word">{found[0]}</span>' if fits else found[0]

    def cell(found: re.Match[str]) -> str:
        """The generated tables come from help texts, whose flags are not marked as code."""
        return re.sub(r"(?<= )-[a-z][\w-]*", word, found[0])

    html = re.sub(r"(?<=<code>)[^<]+(?=</code>)", lambda code: re.sub(r"\S+", word, code[0]), html)
    return re.sub(r"<td>.*?</td>", cell, html)


def menu() -> list[object]:
    """Return the groups and pages of docs/index.md.

    The theme shows a group closed, so the pages of the guide stand at the top level. The index
    repeats the menu, so it gets none of the few rows that fit a screen; the README links to it.
    """
    entries: list[object] = [{"Overview": "README.md"}]
    for group in (ROOT / "docs/index.md").read_text("utf-8").split("\n## ")[1:]:
        links = re.findall(r"(?m)^\* \[(.+?)\]\((.+?)\)", group)
        pages = [{title: os.path.normpath(f"docs/{link}")} for title, link in links]
        heading = group.splitlines()[0]
        entries += pages if heading == "Guide" else [{heading: pages}]
    return entries


def searched(items: list[dict[str, str]]) -> list[dict[str, str]]:
    """Return the sections to search. Of equal matches the earlier wins, so the guide is first."""
    kept = [item for item in items if item["location"].partition("#")[0] not in UNSEARCHED]
    return sorted(kept, key=lambda item: not item["location"].startswith("docs/guide/"))


def rewrite_search_index() -> None:
    """Rewrite both copies of the index: one is for a web server, and one for local files."""
    index = json.loads((SITE / "search.json").read_text("utf-8"))
    index["items"] = searched(index["items"])
    (SITE / "search.json").write_text(json.dumps(index))
    (SITE / "search.js").write_text(f"var __index = {json.dumps(index)};")


def search_worker() -> Path:
    """Return the script that searches the site."""
    (worker,) = SITE.glob("assets/javascripts/workers/search.*.js")
    return worker


def bad_searches() -> list[str]:
    """Run the site's own search, and describe each word that finds the wrong page first."""
    if not shutil.which("node"):
        print("The searches are not checked, because node is not on the PATH.")
        return []
    command = ["node", str(ROOT / ".ci/search.js"), str(SITE), str(search_worker()), *SEARCHES]
    firsts = subprocess.check_output(command, text=True).splitlines()
    return [
        f"a search for {word} finds {first} first, not {page}"
        for (word, page), first in zip(SEARCHES.items(), firsts, strict=True)
        if first.partition("#")[0] != page
    ]


class Page(HTMLParser):
    """The anchors of an HTML file, and its links with their tags."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str | None] = {""}
        self.links: set[tuple[str, str]] = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Record the tag's anchor and link."""
        values = dict(attrs)
        self.anchors.add(values.get("id"))
        if link := values.get("href") or values.get("src"):
            self.links.add((tag, link))


def bad_links(site: Path) -> list[str]:
    """Describe each bad link. Zensical checks only those between Markdown pages."""
    pages = {path.resolve(): Page(path) for path in site.rglob("*.html")}
    found = []
    for path, page in pages.items():
        for tag, link in page.links:
            url = urlsplit(link)
            target = (path.parent / unquote(url.path or path.name)).resolve()
            if url.scheme or url.netloc:
                if tag != "a":
                    found.append(f"{path}: loads from another host: {link}")
            elif not target.is_file():
                found.append(f"{path}: no such file: {link}")
            elif target in pages and unquote(url.fragment) not in pages[target].anchors:
                found.append(f"{path}: no such anchor: {link}")
    return sorted(found)


def build() -> None:
    """Replace the site by a new one."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        copy_linked(ROOT / "README.md", folder / "pages")
        split_classes(folder / "pages")
        settings = (ROOT / ".ci/docs.yml").read_text("utf-8")
        (folder / "mkdocs.yml").write_text(f"{settings}nav: {json.dumps(menu())}\n", "utf-8")
        command = [sys.executable, "-m", "zensical", "build"]
        subprocess.run(command, cwd=folder, env=os.environ | {"SOURCE": str(ROOT)}, check=True)
        shutil.rmtree(SITE, ignore_errors=True)
        shutil.move(folder / "site", SITE)
    (SITE / "404.html").unlink()  # its links are absolute, and the site has no fixed address
    worker = search_worker().read_text("utf-8")
    (SITE / "iframe-worker.js").write_text(LOCAL_WORKER % json.dumps(worker))
    rewrite_search_index()
    (SITE / "wide.css").write_text(STYLE)
    for page in SITE.rglob("*.html"):
        page.write_text(keep_words_whole(page.read_text("utf-8")), "utf-8")
    # In a docstring, :: introduces an example.
    for page in (SITE / CLASSES).glob("*.html"):
        page.write_bytes(page.read_bytes().replace(b"<p>::</p>", b""))


if __name__ == "__main__":
    build()
    if problems := bad_links(SITE) + bad_searches():
        sys.exit("\n".join(problems))
    print(f"Open {(SITE / 'index.html').as_uri()}")

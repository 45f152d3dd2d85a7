"""The parts of `make docs` that need none of the site's tools. CI also runs the whole build."""

import re
import runpy

import pytest

import gossip
from tests.support.pages import ROOT, page

BUILD = runpy.run_path(str(ROOT / ".ci/docs.py"))
GOOD = '<a href="b.html#there"><a href="#"><a href="https://example.org/">'


@pytest.mark.parametrize(
    ("html", "problem"),
    [
        ('<a href="c.html">', "no such file: c.html"),
        ('<img src="c.png">', "no such file: c.png"),
        ('<a href="b.html#gone">', "no such anchor: b.html#gone"),
        ('<a href="#there">', "no such anchor: #there"),
        ('<script src="//example.org/a.js">', "loads from another host: //example.org/a.js"),
        ('<link href="https://example.org/">', "loads from another host: https://example.org/"),
    ],
)
def test_only_the_bad_link_is_reported(tmp_path, html, problem):
    (tmp_path / "a.html").write_text(GOOD + html)
    (tmp_path / "b.html").write_text('<h2 id="there">')

    assert BUILD["bad_links"](tmp_path) == [f"{tmp_path}/a.html: {problem}"]


def test_inline_code_breaks_only_at_spaces_and_in_very_long_words():
    path = "/long" * 9

    html = BUILD["keep_words_whole"](f"a-b <code>-tag a_b {path}</code>")

    words = '<span class="word">-tag</span> <span class="word">a_b</span>'
    assert html == f"a-b <code>{words} {path}</code>"


def test_a_flag_in_the_plain_text_of_a_table_does_not_break():
    html = BUILD["keep_words_whole"]("<td>in-memory, as with -dev.</td>")

    assert html == '<td>in-memory, as with <span class="word">-dev</span>.</td>'


def test_the_reference_has_every_exported_name():
    exported = {f"gossip.{name}" for name in gossip.__all__ if name != "__version__"}

    assert set(BUILD["EXPORT"].findall(page("reference/classes"))) == exported


def test_each_public_name_of_cluster_is_once_in_one_of_its_two_groups():
    cluster = gossip.Cluster(gossip.Config.lan("one"))
    public = {name for name in dir(cluster) if not name.startswith("_")} - {"internals"}

    shown = re.findall(
        r"::: gossip\.Cluster\.(\w+)", BUILD["cluster_page"](page("reference/classes"))
    )

    assert sorted(shown) == sorted(public), "add the name to a table of docs/reference/classes.md"
    assert shown.index("deliver") < shown.index("accused_by")


def test_a_pipe_is_unescaped_only_in_the_code_of_a_table():
    text = "`a\\|b`\n| `a\\|b` c\\|d `e` |"

    assert BUILD["unescape_pipes"](text) == "`a\\|b`\n| `a|b` c\\|d `e` |"


def test_each_exported_name_gets_a_page(tmp_path):
    listing = tmp_path / "docs/reference/classes.md"
    listing.parent.mkdir(parents=True)
    listing.write_text("* `gossip.Gap`\n")

    BUILD["split_classes"](tmp_path)

    assert listing.read_text() == "* [`gossip.Gap`](classes/gossip.Gap.md)\n"
    assert "\n::: gossip.Gap\n" in (listing.parent / "classes/gossip.Gap.md").read_text()


def test_the_menu_fits_a_screen_with_the_guide_open():
    menu = BUILD["menu"]()

    assert {"Tutorial": "docs/guide/tutorial.md"} in menu
    assert len(menu) <= 17  # the rows that a window of 1280x800 shows


def test_the_search_prefers_the_guide_and_omits_the_changelog():
    locations = ["CHANGELOG.html#a", "docs/reference/dns.html", "docs/guide/fleet.html#a"]

    items = BUILD["searched"]([{"location": location} for location in locations])

    assert [item["location"] for item in items] == [locations[2], locations[1]]

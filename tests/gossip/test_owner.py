"""What a start makes of the record that earlier starts have left."""

import pytest

from gossip.datadir.owner import Change, Owner, compare, is_redirected, successor

WEB = Owner("web", "id", "dc1", keys=("k1",), configured=("k1",), seeds=("seed",))
KEY = "its gossip key has changed"
DATACENTER = 'its datacenter has changed from "dc1" to "dc2"'
CLONE = Change(is_copied=True, move=KEY, replaces_keyring=True)
PLAIN = {"keys": (), "configured": ()}


def after(*starts, record=WEB):
    """Return the change that each start finds, and the last record."""
    changes = []
    for settings in starts:
        start = WEB._replace(**settings)
        changes.append(compare(record, start))
        record = successor(record, start, changes[-1])
    return changes, record


@pytest.mark.parametrize(
    ("start", "change"),
    [
        ({}, Change()),
        ({"seeds": ("other",)}, Change()),
        ({"keys": ()}, Change()),
        ({"configured": ("k2",)}, Change()),
        ({"keys": ("k2",)}, Change()),  # an earlier release has rotated it
        ({"name": "new"}, Change(is_renamed=True)),
        ({"node_id": "new", "name": "new"}, Change(is_copied=True)),
        ({"node_id": "new"}, Change()),
        ({"node_id": "new", "keys": ("k2",), "configured": ("k2",)}, Change()),
        ({"node_id": "new", "keys": (), "configured": ("k2",)}, Change(move=KEY)),
        ({"node_id": "new", "configured": ("k2",)}, Change(move=KEY, replaces_keyring=True)),
        ({"name": "new", "configured": ("k2",)}, CLONE),
        ({"name": "new", "keys": (), "configured": ("k2",)}, Change(is_renamed=True, move=KEY)),
        ({"keys": ("k2",), "seeds": ("other",)}, Change(move=KEY)),
        (PLAIN, Change(move=KEY)),
        ({"label": "new"}, Change(move="its label has changed")),
        ({"datacenter": "dc2"}, Change(move=DATACENTER)),
        (
            {"datacenter": "dc2", "configured": ("k2",)},
            Change(move=DATACENTER, replaces_keyring=True),
        ),
    ],
)
def test_one_start(start, change):
    assert compare(WEB, WEB._replace(**start)) == change


def test_a_clone_may_get_its_key_first_and_its_name_later():
    changes, _ = after({"configured": ("k2",)}, {"configured": ("k2",), "name": "new"})
    assert changes == [Change(), CLONE]


@pytest.mark.parametrize("first", [{"name": "new"}, {"node_id": "new"}])
def test_a_copy_may_get_its_name_and_its_node_id_in_two_starts(first):
    both = {"name": "new", "node_id": "new"}
    changes, _ = after(first, first, both, both)
    assert [change.is_copied for change in changes] == [False, False, True, False]


def test_a_key_that_was_outdated_before_the_first_record_is_not_new():
    outdated = WEB._replace(keys=("k2",))
    changes, _ = after({"keys": ("k2",)}, {"keys": ("k2",), "name": "new"}, record=outdated)
    assert changes == [Change(), Change(is_renamed=True)]


def test_the_way_back_is_a_move_too():
    changes, _ = after({"keys": (), "configured": ("k2",)}, {"keys": ()})
    assert changes == [Change(move=KEY)] * 2


def test_encryption_is_turned_on_and_off_in_steps_without_a_move():
    steps = {"keys": (), "verifies": False}, {}, {"verifies": False}, PLAIN, PLAIN
    changes, _ = after(*steps, record=WEB._replace(**PLAIN))
    assert set(changes) == {Change()}


def test_former_names_exclude_the_present_one_and_the_original_of_a_copy():
    assert after({"name": "a"}, {"name": "b"}, {})[1].former_names == ("a", "b")
    assert after({"name": "a"}, {"name": "b", "node_id": "new"})[1].former_names == ()


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [("ab", "cd", True), ("ab", "bc", False), ("a", "", False), ("", "a", True), ("", "ao", False)],
)
def test_only_new_seeds_without_a_key_redirect(before, now, expected):
    record = WEB._replace(seeds=tuple(before))
    assert is_redirected(record._replace(**PLAIN), tuple(now), own=("o",)) == expected
    assert not is_redirected(record, tuple(now), own=("o",))

"""What serializers need of the exported classes: annotations that resolve, and lasting pickles."""

import copy
import dataclasses
import json
import pickle
from enum import Enum
from pathlib import Path
from typing import get_args, get_type_hints

import pytest

import gossip
from gossip.consul_events import TagSelector
from tests.support.records import examples

PICKLES = Path(__file__).parents[1] / "data" / "pickles"
MOVED = {"KeyResult", "RotationStep", "Workers"}
CLASSES = [one for name in gossip.__all__ if isinstance(one := getattr(gossip, name), type)]


def resolve(hint):
    """Resolve the annotations of a class and of all that it holds, as pydantic does."""
    parts = list(get_args(hint))
    if isinstance(hint, type) and hint.__module__.startswith("gossip."):
        parts += get_type_hints(hint).values()
        if dataclasses.is_dataclass(hint):
            get_type_hints(hint.__init__)
    for part in parts:
        resolve(part)


def contents(value):
    """Return a value with its classes, and with the fields that comparisons ignore."""
    if dataclasses.is_dataclass(value):
        names = [field.name for field in dataclasses.fields(value)]
        return type(value), {name: contents(getattr(value, name)) for name in names}
    return type(value), value, repr(value)


@pytest.mark.parametrize("exported", CLASSES)
def test_annotations_resolve_at_run_time(exported):
    resolve(exported)


def test_each_exported_record_has_an_example():
    records = {
        one.__name__
        for one in CLASSES
        if dataclasses.is_dataclass(one) or issubclass(one, tuple | list | Enum)
    }
    assert records <= examples(gossip.__version__).keys()


class WithMovedClasses(pickle.Unpickler):
    """Finds the three classes whose former modules are gone. Every other must load by itself."""

    def find_class(self, module, name):
        return super().find_class("gossip" if name in MOVED else module, name)


@pytest.mark.parametrize("release", ["0.5.0", "0.6.0", "0.9.2"])
def test_pickles_of_a_release_load_and_can_be_stored_again(release):
    with (PICKLES / f"{release}.pickle").open("rb") as file:
        loaded = WithMovedClasses(file).load()

    for name, expected in examples(release).items():
        again = pickle.loads(pickle.dumps(loaded[name]))  # noqa: S301
        assert contents(loaded[name]) == contents(again) == contents(expected)
        if dataclasses.is_dataclass(expected):
            assert dataclasses.asdict(loaded[name]) == dataclasses.asdict(expected)


@pytest.mark.parametrize("release", ["0.8.0", "0.9.2"])
def test_diagnostic_values_of_a_release_load_and_keep_their_modules(release):
    """`telemetry`, `address_claim` and `last_refusal` return these, though they are not exported."""
    loaded = pickle.loads((PICKLES / f"{release}-diagnostics.pickle").read_bytes())  # noqa: S301

    assert [f"{type(one).__module__}.{type(one).__name__}" for one in loaded] == [
        "gossip.telemetry.Telemetry",
        "gossip.swim.claims.Claim",
        "gossip.swim.outbox.Refusal",
    ]


def test_receipts_keep_their_three_positions_and_pickle_the_fourth_field():
    plain, isolated = gossip.Receipts(True, {}, ""), gossip.Receipts(True, {}, isolated=True)

    assert plain == isolated
    assert (plain.isolated, gossip.Receipts.__match_args__) == (
        False,
        ("complete", "members", "reason"),
    )
    assert pickle.loads(pickle.dumps(isolated)).isolated  # noqa: S301


def test_a_tag_selector_is_a_dataclass_for_serializers():
    event = examples(gossip.__version__)["FiredEvent with tags"]

    assert dataclasses.asdict(event)["tag_selector"] == {
        "where": ("app=web",),
        "patterns": ("zone=^1",),
        "is_narrowed": True,
    }


def test_a_tag_selector_is_still_a_named_tuple():
    selector, plain = TagSelector(("app=web",)), (("app=web",), (), False)
    where, _, _ = selector

    assert where == selector[0] == selector.where
    assert selector == plain == copy.deepcopy(selector)
    assert hash(selector) == hash(plain)
    assert selector < selector._replace(is_narrowed=True)
    assert json.dumps(selector) == json.dumps(plain)

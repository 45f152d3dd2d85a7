"""The recorder finds secrets by ``Class.field``, so a rename could put one into a record in silence."""

import ast
import inspect
import re
from functools import cache

import pytest

from gossip.recording.recorder import Recorder
from tests import ROOT
from tests.support.rigs import STRANGER, NodeRig

pytestmark = pytest.mark.slow

PLACE = re.compile(r"_?[A-Z]\w*\.\w+")
CORE = ("wire", "swim", "serf", "events.py", "config.py")
USERS = ("gossip/recording", "simulations/replay")


def modules(*names):
    paths = (ROOT / name for name in names)
    return [file for path in paths for file in ([path] if path.is_file() else path.rglob("*.py"))]


@cache
def core_classes():
    trees = (ast.parse(path.read_text()) for path in modules(*(f"gossip/{one}" for one in CORE)))
    return [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.ClassDef)]


def is_property(node):
    return any(getattr(one, "id", "") == "property" for one in getattr(node, "decorator_list", ()))


def fields_of(name):
    """Return what the classes of this name, and their bases, declare or assign to ``self``."""
    fields = set()
    for kind in (one for one in core_classes() if one.name == name):
        fields |= {one.target.id for one in kind.body if isinstance(one, ast.AnnAssign)}
        fields |= {one.name for one in kind.body if is_property(one)}
        for node in ast.walk(kind):
            is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
            if is_assigned and getattr(node.value, "id", "") == "self":
                fields.add(node.attr)
        for base in kind.bases:
            fields |= fields_of(getattr(base, "id", ""))
    return fields


def places_in(source):
    texts = (node.value for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Constant))
    return {text for text in texts if isinstance(text, str) and PLACE.fullmatch(text)}


def missing(places):
    return sorted(
        one for one in places if one.partition(".")[2] not in fields_of(one.split(".")[0])
    )


def test_every_name_that_the_recorder_uses_exists():
    places = {place for path in modules(*USERS) for place in places_in(path.read_text())}

    assert {"Config.keys", "Keyring.keys", "Outbox._packets"} <= places
    assert missing(places) == []


@pytest.mark.parametrize("place", ["Config.secret_keys", "Settings.keys"])
def test_a_renamed_field_or_class_is_found(place):
    assert missing(places_in(f"KEYS = {{'Config.keys', {place!r}}}")) == [place]


def test_each_tap_of_the_recorder_shadows_a_method():
    """A tap under a former name would never be called, and records would lack its steps."""
    rig = NodeRig()
    node, membership = rig.node, rig.node.membership
    untapped = node.accept(STRANGER, rig.now)
    parts = (
        node,
        node.receipts,
        node.journal,
        membership,
        membership.sender,
        membership.packet_codec,
    )
    fields = {type(part): set(vars(part)) for part in (*parts, untapped, untapped.reader)}

    Recorder(1 << 20).attach(node, rig.now)
    exchange = node.accept(STRANGER, rig.now)

    for part in (*parts, exchange, exchange.reader):
        taps = vars(part).keys() - fields[type(part)]
        methods = dict(inspect.getmembers(type(part), inspect.isfunction))
        assert taps
        assert taps <= methods.keys()

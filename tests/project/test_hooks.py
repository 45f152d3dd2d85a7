"""A rename in the product must not leave a simulator's hook behind, where it would see nothing.

mypy checks the hooks of `simulations.world.hooks`, and methods with ``@override``. These tests demand
those forms, and check the names that have to be strings.
"""

import ast
import re
from functools import cache
from pkgutil import resolve_name
from types import ModuleType

import pytest

from simulations.selftest.planted import PLANTED
from simulations.selftest.planted.hunt import planted
from tests import ROOT
from tests.agent.deployments.moves.planted import MOVE_BUGS
from tests.agent.deployments.mutants import MUTANTS
from tests.agent.deployments.planted import BUGS

SIMULATORS = (
    "simulations",
    "tests/agent/datacenters",
    "tests/agent/deployments",
    "tests/agent/incidents",
    "tests/agent/restarts",
)
DOTTED = re.compile(r'"((?:gossip|agent)(?:\.\w+)+)"')
FILES = {"agent.hcl", "agent.json", "agent.lock"}
DOTTED_METHODS = {
    "agent.monitoring.incidents.tracker.Tracker._add_stall",  # its module must not import the agent
}
FIELDS = {
    # Only one kind of entry or handler has these.
    ("simulations.campaign.checkers.event_log", "stamp"): "gossip.wire.user_event.UserEvent",
    ("simulations.cluster.agent_config", "url"): "agent.model.watches.HttpHandler",
    # A faster key than a lambda.
    ("simulations.world.settled", "incarnation"): "gossip.swim.members.Record",
    ("simulations.world.settled", "info"): "gossip.swim.members.Record",
    ("simulations.world.settled", "status"): "gossip.swim.members.Record",
    ("simulations.world.settled", "status_ltime"): "gossip.serf.status.members.SerfMember",
}
"""The fields of the product that a module reads by a string, each with its class."""
NAMESAKES = {
    ("simulations.bench.churn", "add"),
    ("simulations.experiments.scenarios.support.troubles", "loss"),
    ("simulations.fixture.filters", "__init__"),
    ("simulations.fixture.hosts", "_scheduled"),
    ("simulations.fixture.pending_work", "_scheduled"),
    ("simulations.fixture.real_time", "_ready"),
    ("simulations.fixture.unsimulated", "value"),
    ("simulations.plans.plan", "nodes"),
    ("simulations.plans.steps", "timeout"),
    ("simulations.selftest.consistency.nemesis", "loss"),
    ("simulations.toplevel.gossip_agent_path", "find_spec"),
    ("simulations.virtual.threads", "queue"),
    ("tests.agent.deployments.planted", "is_critical"),
    ("tests.agent.incidents.disks", "write"),
}
"""Attributes of Python, pytest and the simulators, whose names also occur in the product."""
SET_COMPUTED_NAMES = {
    "simulations.world.hooks",
    "simulations.replay.player",  # every field of `Config`
    "simulations.selftest.planted.mistakes",  # `replacing_globals`, whose callers are checked
    # These change nothing of the product.
    "simulations.bench.options",
    "simulations.cluster.network.relay",
    "simulations.fixture.blocking_reads",
    "simulations.fixture.pending_work",
    "simulations.fixture.references",
    "simulations.local.walled",
    "simulations.virtual.fence",
}
"""The modules that may set an attribute whose name is in a variable."""

SETTERS = {"setattr", "delattr", "object.__setattr__", "patch.object"}
GETTERS = {"getattr", "hasattr"}
BY_KEYWORD = {"patch.multiple", "replacing_globals"}
MAY_HOOK = r"(get|set|has|del)attr|attrgetter|methodcaller|patch\.|replacing_globals|vars\("
COMPUTED = "<computed>"


@cache
def sources():
    paths = [path for folder in SIMULATORS for path in sorted((ROOT / folder).rglob("*.py"))]
    return {
        module_of(path): path.read_text() for path in paths if not path.name.startswith("test_")
    }


def trees_with(*patterns):
    """Parse only the modules that match all patterns, because parsing all takes seconds."""
    return {
        module: ast.parse(source)
        for module, source in sources().items()
        if all(re.search(pattern, source) for pattern in patterns)
    }


def module_of(path):
    return ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")


@cache
def names_in_the_product():
    """Return the names of its methods and fields, and some more."""
    definition = re.compile(r"(?m)def (\w+)\(|self\.(\w+)(?::| =|,)|^    (\w+): ")
    paths = [*(ROOT / "gossip").rglob("*.py"), *(ROOT / "agent").rglob("*.py")]
    return {"".join(groups) for path in paths for groups in definition.findall(path.read_text())}


def text_of(node):
    is_text = isinstance(node, ast.Constant) and isinstance(node.value, str)
    return node.value if is_text else None


def name_of(node):
    """Return a name such as ``patch.object``, or an empty string for any other expression."""
    if isinstance(node, ast.Attribute):
        return f"{name_of(node.value)}.{node.attr}".removeprefix("mock.")
    return getattr(node, "id", "")


def string_hooks_in(node):  # noqa: C901 - one branch per form
    """Yield the owner and the name of each attribute that this node names by a string or keyword."""
    match node:
        case ast.Subscript(ast.Call(ast.Name("vars"), [owner]), key):
            yield name_of(owner), text_of(key)
        case ast.Call(ast.Attribute(ast.Call(ast.Name("vars"), [owner])), arguments, keywords):
            for name in [*map(text_of, arguments[:1]), *(one.arg for one in keywords)]:
                yield name_of(owner), name
        case ast.Call(ast.Name("attrgetter" | "methodcaller"), arguments):
            for argument in arguments:
                yield "", text_of(argument)
        case ast.Call(function, [owner], keywords) if name_of(function) in BY_KEYWORD:
            for keyword in keywords:
                yield name_of(owner), keyword.arg or COMPUTED
        case ast.Call(function, arguments):
            words = [function, *arguments]  # `setattr` can also be passed as a callback
            for verb, owner, name in zip(words, words[1:], words[2:], strict=False):
                if name_of(verb) in SETTERS:
                    yield name_of(owner), text_of(name) or COMPUTED
                elif name_of(verb) in GETTERS:
                    yield name_of(owner), text_of(name)


def string_hooks(tree):
    return {hook for node in ast.walk(tree) for hook in string_hooks_in(node) if hook[1]}


def imported_from_the_product(tree):
    """Return the dotted name behind each name that a module imports from the product."""
    return {
        alias.asname or alias.name: f"{node.module}.{alias.name}"
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom) and node.module.partition(".")[0] in {"gossip", "agent"}
        for alias in node.names
    }


@cache
def all_string_hooks():
    """Return the dotted names of the modules' globals, and the other names with their users."""
    globals_, others = set(), set()
    for module, tree in trees_with(MAY_HOOK).items():
        hooks = string_hooks(tree)
        imported = imported_from_the_product(tree) if hooks else {}
        for owner, name in hooks:
            if owner in imported:
                globals_.add(f"{imported[owner]}.{name}")
            else:
                others.add((module, name))
    return globals_, others


@cache
def dotted_names():
    written = {name for source in sources().values() for name in DOTTED.findall(source)}
    return (written - FILES) | all_string_hooks()[0]


def exists(name):
    try:
        resolve_name(name)
    except ImportError, AttributeError:
        return False
    return True


def test_each_module_and_global_that_a_string_names_exists():
    assert {
        "gossip.swim.probe.REFUSED_SHARE",
        "gossip.swim.transitions.supersedes",
    } <= dotted_names()
    assert sorted(name for name in dotted_names() if not exists(name)) == []


def test_each_field_that_a_string_names_exists():
    names = [f"{kind}.{name}" for (_, name), kind in FIELDS.items()]

    assert [name for name in names if not exists(name)] == []


def test_each_bug_can_be_planted():
    """The tests that catch them are slow. Planting raises if a name or a mutant's text is gone."""
    for bug in (*PLANTED, *BUGS, *MOVE_BUGS):
        with planted(bug):
            pass
    for mutant in MUTANTS:
        with mutant.planted():
            pass


def test_no_new_string_names_a_method_or_field():
    """Write ``named(owner).attribute`` instead; see `simulations.world.hooks`."""
    _, others = all_string_hooks()
    owners = {name: resolve_name(name.rpartition(".")[0]) for name in dotted_names()}
    in_classes = {name for name, owner in owners.items() if not isinstance(owner, ModuleType)}

    assert in_classes == DOTTED_METHODS
    assert {hook for hook in others if hook[1] in names_in_the_product()} - NAMESAKES == set(FIELDS)
    assert {module for module, name in others if name == COMPUTED} == SET_COMPUTED_NAMES


def unmarked_overrides(tree):
    imported = imported_from_the_product(tree)
    for kind in (node for node in ast.walk(tree) if isinstance(node, ast.ClassDef)):
        bases = [
            resolve_name(imported[name]) for name in map(name_of, kind.bases) if name in imported
        ]
        for method in kind.body:
            if not isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            is_special = method.name.startswith("__")
            overrides = any(hasattr(base, method.name) for base in bases)
            if (
                overrides
                and not is_special
                and "override" not in map(name_of, method.decorator_list)
            ):
                yield f"{kind.name}.{method.name}"


def test_each_override_of_a_method_of_the_product_is_marked():
    trees = trees_with(r"from (gossip|agent)\b", r"class \w+.*\(").values()

    assert [name for tree in trees for name in unmarked_overrides(tree)] == []


# The checks themselves


@pytest.mark.parametrize(
    "source",
    [
        "setattr(ring, 'offer', hook)",
        "getattr(ring, 'offer', None)",
        "stack.callback(setattr, ring, 'offer', original)",
        "mock.patch.object(ring, 'offer', hook)",
        "patch.multiple(ring, offer=hook)",
        "replacing_globals(ring, offer=hook)",
        "vars(ring)['offer'] = hook",
        "vars(ring).update(offer=hook)",
        "vars(ring).pop('offer')",
    ],
)
def test_each_form_of_a_string_hook_is_found(source):
    assert string_hooks(ast.parse(source)) == {("ring", "offer")}
    assert re.search(MAY_HOOK, source)
    assert "offer" in names_in_the_product()


def test_a_name_in_a_variable_is_found():
    assert string_hooks(ast.parse("setattr(ring, name, hook)")) == {("ring", COMPUTED)}


@pytest.mark.parametrize("name", ["gossip.swim.probe.GONE", "gossip.swim.gone.REFUSED_SHARE"])
def test_a_name_that_is_gone_is_found(name):
    assert not exists(name)


def test_an_unmarked_override_is_found():
    source = "from gossip.serf.lamport import LamportClock\nclass Slow(LamportClock):\n def witness(): ..."

    assert list(unmarked_overrides(ast.parse(source))) == ["Slow.witness"]

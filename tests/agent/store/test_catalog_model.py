"""After any writes the mirror matches the tables, and indexes change with the answers."""

from dataclasses import dataclass
from functools import partial
from operator import methodcaller
from typing import Any
lazy from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.decode import Body, DecodeError
from agent.model.definitions import DefinitionError, service_entry
from agent.model.entries import (
    SERF_CHECK,
    CheckEntry,
    Deregistration,
    NameTakenError,
    NodeEntry,
    Registration,
    ServiceEntry,
    Status,
    StoreError,
)
from agent.model.registrations import check_of, node_of
from agent.store.catalog import Catalog
from agent.store.engine import Committed
from agent.store.rows import load
from agent.store.sqlite import Database
from agent.store.watch import ANY_STATE, NODES, SERVICES, Topic, Watch
from tests.support import internals
lazy from agent.model.entries import CatalogWrite

pytestmark = pytest.mark.slow


NAMES = ("a", "b", "A")
IDS = ("", *(f"aaaaaaaa-0000-0000-0000-00000000000{number}" for number in (1, 2, 3)))
node_names = st.sampled_from(NAMES)
ids = st.sampled_from(("1", "2"))
nodes = st.builds(
    NodeEntry, node=node_names, address=st.sampled_from(("x", "y", "")), id=st.sampled_from(IDS)
)
services = st.builds(
    ServiceEntry,
    node=st.just(""),
    id=ids,
    service=st.sampled_from(("web", "db", "WEB", "")),
    tags=st.sampled_from(((), ("v1",), ("v1", "v2"))),
    port=st.integers(0, 1),
)
checks = st.builds(
    CheckEntry,
    node=st.just(""),
    check_id=st.sampled_from(("c", "d", SERF_CHECK, "")),
    name=st.just("c"),
    status=st.sampled_from(Status),
    service_id=st.sampled_from(("", "1", "2")),
)
writes: st.SearchStrategy[CatalogWrite] = st.builds(
    Registration,
    node=nodes,
    service=st.none() | services,
    checks=st.lists(checks, max_size=2).map(tuple),
    keep_node=st.booleans(),
    keep_details=st.booleans(),
) | st.builds(
    Deregistration,
    node=node_names,
    service_id=st.sampled_from(("", "1", "2")),
    check_id=st.sampled_from(("", "c")),
    node_id=st.sampled_from(IDS),
)


@dataclass
class Query:
    """A query and the topic that tracks its answer."""

    topic: Topic
    read: Callable[[Catalog], Any]


def tags(catalog: Catalog) -> dict[str, set[str]]:
    found = catalog.services()
    return {name: {tag for one in found[name] for tag in one.tags} for name in found}


def rows(name: str, catalog: Catalog) -> list[Any]:
    return [(one.node, one.service) for one in catalog.instances(name)]


QUERIES = [
    Query(NODES, Catalog.nodes),
    Query(SERVICES, tags),
    Query(ANY_STATE, Catalog.checks),
    *(Query(Topic("state", status), methodcaller("checks", status)) for status in Status),
    *(Query(Topic("node", name), methodcaller("node", name)) for name in ("a", "b")),
    *(
        Query(Topic("checks-of-node", name), methodcaller("node_checks", name))
        for name in ("a", "b")
    ),
    *(Query(Topic("service", name), partial(rows, name)) for name in ("web", "db")),
    *(Query(Topic("health", name), methodcaller("instances", name)) for name in ("web", "db")),
    *(
        Query(Topic("checks-of-service", name), methodcaller("service_checks", name))
        for name in ("web", "db")
    ),
]


def answers(catalog: Catalog) -> list[Any]:
    return [query.read(catalog) for query in QUERIES]


@settings(max_examples=150, deadline=None)
@given(st.lists(writes, max_size=15))
def test_the_mirror_follows_the_tables_and_indexes_follow_the_answers(
    sequence: list[CatalogWrite],
) -> None:
    engine, catalog, watch = Database(None), Catalog(), Watch()
    watch.start_at(engine.open().index)
    try:
        before, indexes = answers(catalog), [watch.index(query.topic) for query in QUERIES]
        for write in sequence:
            (outcome,) = engine.commit([write])
            assert isinstance(outcome, Committed | StoreError)
            if isinstance(outcome, Committed) and outcome.changes:
                watch.changed(catalog.apply(outcome.changes), outcome.index)
            after, moved = answers(catalog), [watch.index(query.topic) for query in QUERIES]
            for query, old, new, was, is_now in zip(
                QUERIES, before, after, indexes, moved, strict=True
            ):
                if old != new:
                    assert isinstance(outcome, Committed)
                    assert is_now == outcome.index > was, query.topic
                elif query.topic != SERVICES:  # where tags of several instances are one list
                    assert is_now == was, query.topic
                assert is_now >= was
            before, indexes = after, moved

            fresh = Catalog()
            assert internals.database(engine) is not None
            fresh.apply(load(internals.database(engine)))
            assert answers(fresh) == after
            assert fresh.counts() == catalog.counts()
            # Repeating the write changes nothing.
            (again,) = engine.commit([write])
            assert isinstance(again, StoreError) or (
                again.changes == [] and again.index == internals.engine_index(engine)
            )
    finally:
        engine.close()


@dataclass
class Machine:
    """A simplified model of an agent's reconciliation and anti-entropy."""

    name: str
    id: str
    address: str

    def registration(self, status: Status | None, service: str) -> Registration:
        return Registration(
            node=NodeEntry(node=self.name, address=self.address, id=self.id),
            service=ServiceEntry(node="", id=service, service=service) if service else None,
            checks=()
            if status is None
            else (CheckEntry(node="", check_id=SERF_CHECK, name="serf", status=status),),
        )


MACHINES = [Machine("a", IDS[1], "1"), Machine("A", IDS[2], "2"), Machine("b", IDS[3], "3")]
machines = st.sampled_from(MACHINES)


@settings(max_examples=300, deadline=None)
@given(
    st.lists(
        st.tuples(
            machines,
            st.sampled_from((None, *Status)),
            st.sampled_from(("", "web", "db")),
            st.booleans(),
        ),
        max_size=20,
    )
)
def test_a_name_and_its_services_belong_to_one_machine_until_it_fails(
    steps: list[tuple[Machine, Status | None, str, bool]],
) -> None:
    """The model is a dictionary from names to their owners."""
    engine, catalog = Database(None), Catalog()
    engine.open()
    held: dict[str, tuple[Machine, Status | None, set[str]]] = {}
    try:
        for machine, status, service, registers in steps:
            key = machine.name.lower()
            holder, holds, services = held.get(key, (machine, None, set()))
            write: CatalogWrite
            if registers:
                write = machine.registration(status, service)
                refused = holder is not machine and holds not in {None, Status.CRITICAL}
                if not refused:
                    if holder is not machine and holds is not None:
                        holds, services = None, set()
                    now_on_it = services | ({service} if service else set())
                    held[key] = (machine, status or holds, now_on_it)
            else:
                write = Deregistration(node=machine.name, service_id=service, node_id=machine.id)
                refused = False
                if holder is machine and service:
                    services.discard(service)
                elif holder is machine:
                    held.pop(key, None)

            (outcome,) = engine.commit([write])

            assert isinstance(outcome, NameTakenError) is refused
            if isinstance(outcome, Committed):
                catalog.apply(outcome.changes)
            shown = {
                node.node: (node.address, set(known.services))
                for node in catalog.nodes()
                if (known := catalog.node(node.node))
            }
            assert shown == {
                owner.name: (owner.address, on_it) for owner, _, on_it in held.values()
            }
    finally:
        engine.close()


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(), inner, max_size=2),
    max_leaves=5,
)
KEYS = (
    "Node", "Address", "ID", "NodeMeta", "TaggedAddresses", "Service", "Tags", "Port", "Weights",
    "Meta", "EnableTagOverride", "CheckID", "Name", "Status", "ServiceID", "Definition", "Header",
    "Interval", "HTTP", "Output",
)  # fmt: skip


def unless_refused[T](read: Callable[[], T]) -> T | None:
    try:
        return read()
    except DecodeError, DefinitionError:
        return None


@settings(max_examples=150, deadline=None)
@given(st.dictionaries(st.sampled_from(KEYS), JSON))
def test_any_body_is_stored_or_refused(values: dict[str, Any]) -> None:
    body = Body(values)
    node = unless_refused(lambda: node_of(body))
    service = unless_refused(lambda: service_entry(body, "n", "Service"))
    check = unless_refused(lambda: check_of(body, "n"))
    engine = Database(None)
    engine.open()
    try:
        (outcome,) = engine.commit(
            [
                Registration(
                    node=node or NodeEntry(node="n", address="x"),
                    service=service,
                    checks=() if check is None else (check,),
                )
            ]
        )
        assert isinstance(outcome, Committed) or "could not be written" not in str(outcome)
    finally:
        engine.close()

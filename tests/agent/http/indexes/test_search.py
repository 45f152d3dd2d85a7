"""No blocking read of the store misses a change. Further seeds: see `__main__`."""

from collections import Counter

import pytest

from agent.store.mirror import Mirror
from agent.store.watch import SERVICES, Watch
from tests.agent.http.indexes.reads import VARIANTS, blocking_routes, targets_of
from tests.agent.http.indexes.search import STEPS, check_on_etcd, check_on_sqlite
from tests.support.shared import once

SEEDS = range(5)
FEW_STEPS = (6, 2)


def findings_of(seed, steps, tmp_path_factory):
    name = f"indexes-{seed}-{sum(steps)}"
    return once(tmp_path_factory, name, lambda: check_on_sqlite(seed, steps))


@pytest.mark.search(seed=[2, 4])
@pytest.mark.any_seed
@pytest.mark.parametrize(
    ("seed", "steps"),
    [
        pytest.param(4, FEW_STEPS, id="short"),
        *(pytest.param(seed, STEPS, id=str(seed)) for seed in SEEDS),
    ],
)
def test_a_changed_body_has_a_higher_index_and_wakes_its_readers(seed, steps, tmp_path_factory):
    findings = findings_of(seed, steps, tmp_path_factory)

    assert not findings.faults, findings.describe()


@pytest.mark.search(seed=[100])
@pytest.mark.any_seed
@pytest.mark.system
@pytest.mark.parametrize("seed", [100, 101, 102])
def test_no_read_misses_a_change_on_etcd(seed, tmp_path):
    findings = check_on_etcd(seed, (40, 10), tmp_path)

    assert not findings.faults, findings.describe()


@pytest.mark.search
@pytest.mark.gathers
def test_the_seeds_change_the_body_of_every_route(tmp_path_factory):
    changes = Counter()
    for seed in SEEDS:
        changes += findings_of(seed, STEPS, tmp_path_factory).changes

    for path, variants in VARIANTS.items():
        has_changed = any(changes[target] for target in targets_of(path))
        assert has_changed != variants.is_always_empty, path


def test_the_search_reads_every_blocking_route_of_the_store():
    assert {route.path for route in blocking_routes()} == set(VARIANTS)


def test_the_search_filters_every_route_that_has_filters():
    for route in blocking_routes():
        is_filtered = any("filter=" in target for target in targets_of(route.path))
        assert is_filtered == (route.filters is not None), route.path


def test_the_search_notices_a_topic_that_covers_too_little(monkeypatch):
    monkeypatch.setattr("agent.http.api.catalog.INSTANCES", SERVICES)

    assert "the body changed at the same index" in check_on_sqlite(4).describe()


def test_the_search_notices_a_reader_that_is_not_woken(monkeypatch):
    monkeypatch.setattr(Watch, "wake_keys", lambda *_: None)

    assert "a blocked read did not get the new body" in check_on_sqlite(4).describe()


def test_the_search_notices_a_restart_that_forgets_a_removal(monkeypatch):
    monkeypatch.setattr(Mirror, "mark_all_changed", lambda _: None)

    assert "the index fell" in check_on_sqlite(1, (12, 0)).describe()

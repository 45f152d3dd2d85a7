"""The queue of changes that have not reached the catalog."""

import asyncio

lazy import pytest

from agent.local import changes as module
from agent.local.changes import Kind, LocalChanges


def test_a_change_stays_until_it_is_settled() -> None:
    changes = LocalChanges()
    changes.note(Kind.SERVICE, "web")
    changes.note(Kind.CHECK, "web", urgent=False)
    service, check = changes.pending()
    assert (service.kind, service.id, service.urgent) == (Kind.SERVICE, "web", True)
    assert (check.kind, check.urgent) == (Kind.CHECK, False)
    changes.settle(service)
    assert changes.pending() == [check]


def test_a_change_during_a_write_stays_pending() -> None:
    changes = LocalChanges()
    changes.note(Kind.SERVICE, "web")
    (told,) = changes.pending()
    changes.note(Kind.SERVICE, "web")
    changes.settle(told)
    (left,) = changes.pending()
    assert left.version > told.version


def test_an_urgent_change_stays_urgent_after_an_output_change() -> None:
    changes = LocalChanges()
    changes.note(Kind.CHECK, "a")
    changes.note(Kind.CHECK, "a", urgent=False)
    (change,) = changes.pending()
    assert change.urgent


def test_the_oldest_changes_go_first_when_there_are_too_many(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "MAX_PENDING", 2)
    changes = LocalChanges()
    for name in "abc":
        changes.note(Kind.SERVICE, name)
    assert [change.id for change in changes.pending()] == ["b", "c"]
    assert changes.dropped == 1


async def test_wait_returns_only_for_a_later_version() -> None:
    changes = LocalChanges()
    changes.note(Kind.SERVICE, "a")
    assert await changes.wait(0) == 1
    waiting = asyncio.ensure_future(changes.wait(1))
    await asyncio.sleep(0)
    assert not waiting.done()
    changes.note(Kind.SERVICE, "b")
    assert await waiting == 2

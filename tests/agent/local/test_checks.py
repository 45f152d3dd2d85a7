"""Check status and thresholds, in virtual time."""

import asyncio
from typing import Any

import pytest

from agent.check_runners.periodic import Result
from agent.check_runners.runners import Runners
from agent.decode import Body
from agent.local.changes import LocalChanges
from agent.local.checks import Check, Checks, Source
from agent.local.files import SavedStatus
from agent.model.definitions import check_definition
from agent.model.entries import ServiceEntry, Status
from gossip.errors import GossipError
from tests.support import internals
from tests.support.virtual_time import in_virtual_time

WEB = ServiceEntry(node="one", id="web1", service="web", tags=("a",))


class Rig:
    """Checks of a node called one."""

    def __init__(self) -> None:
        self.changes = LocalChanges()
        self.runners = Runners()
        self.checks = Checks("one", self.changes, self.runners)

    def add(self, state: SavedStatus | None = None, **values: Any) -> Check:
        definition = check_definition(Body({"Name": "x", "TTL": "10s"} | values))
        service = WEB if definition.service_id else None
        self.checks.add(definition, service, Source.CLIENT, state)
        return self["x"]

    def __getitem__(self, check_id: str) -> Check:
        check = self.checks.get(check_id)
        assert check is not None
        return check

    def says(self) -> tuple[str, str]:
        entry = self["x"].entry
        return str(entry.status), entry.output

    def found(self, *statuses: Status) -> None:
        for status in statuses:
            internals.report_result(self.checks)(self["x"], Result(status, "o"))

    def urgent(self) -> list[bool]:
        """Settle the pending changes and return whether each was urgent."""
        pending = self.changes.pending()
        for change in pending:
            self.changes.settle(change)
        return [change.urgent for change in pending]


def test_a_ttl_check_is_critical_before_its_first_update_and_after_expiry() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add()
        assert rig.says() == ("critical", "")
        rig.checks.update_ttl("x", Status.PASSING, "hello")
        assert rig.says() == ("passing", "hello")
        await asyncio.sleep(9.9)
        rig.checks.update_ttl("x", Status.WARNING, "hm")
        await asyncio.sleep(9.9)
        assert rig.says() == ("warning", "hm")
        await asyncio.sleep(0.2)
        assert rig.says() == (
            "critical",
            "TTL expired (last output before timeout follows): hm",
        )
        rig.checks.update_ttl("x", Status.PASSING, "")
        assert rig.says() == ("passing", "")
        await asyncio.sleep(10.1)
        assert rig.says() == ("critical", "TTL expired")

    in_virtual_time(work())


def test_the_ttl_starts_at_registration_and_expires_once() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add()
        await asyncio.sleep(10.1)
        assert rig.says() == ("critical", "TTL expired")
        version = rig.changes.version
        await asyncio.sleep(600)
        assert rig.changes.version == version

    in_virtual_time(work())


def test_a_removed_check_stops_reporting() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add()
        rig.checks.remove("x")
        version = rig.changes.version
        await asyncio.sleep(60)
        assert (len(rig.checks), rig.changes.version) == (0, version)

    in_virtual_time(work())


def test_a_redefined_check_keeps_its_status_and_output() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add()
        rig.checks.update_ttl("x", Status.PASSING, "hello")
        await asyncio.sleep(9)
        rig.add(TTL="20s", Notes="new", Status="critical")
        assert rig.says() == ("passing", "hello")
        assert rig["x"].entry.notes == "new"
        await asyncio.sleep(19)
        assert rig.says() == ("passing", "hello")
        await asyncio.sleep(2)
        expired = ("critical", "TTL expired (last output before timeout follows): hello")
        assert rig.says() == expired
        rig.add()
        await asyncio.sleep(11)
        assert rig.says() == expired

    in_virtual_time(work())


def test_a_restored_status_lasts_until_the_ttl_expires() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add(SavedStatus(Status.WARNING, "before"))
        assert rig.says() == ("warning", "before")
        await asyncio.sleep(10.1)
        assert rig.says()[1] == "TTL expired (last output before timeout follows): before"

    in_virtual_time(work())


def test_long_notes_are_cut_as_consul_cuts_them() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add()
        rig.checks.update_ttl("x", Status.PASSING, "y" * 5000)
        assert rig.says()[1] == "y" * 4096 + " ... (captured 4096 of 5000 bytes)"

    in_virtual_time(work())


@pytest.mark.parametrize("check_id", ["x", "nope", ""])
def test_only_ttl_checks_accept_updates(check_id: str) -> None:
    async def work() -> None:
        rig = Rig()
        rig.add(TTL="", TCP="127.0.0.1:1", Interval="1h")
        with pytest.raises(GossipError) as caught:
            rig.checks.update_ttl(check_id, Status.PASSING, "")
        assert str(caught.value) == f'CheckID "{check_id}" does not have associated TTL'
        rig.checks.stop()

    in_virtual_time(work())


def test_results_count_once_enough_of_them_came_in_a_row() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add(SuccessBeforePassing=2, FailuresBeforeCritical=3)
        rig.found(Status.PASSING, Status.CRITICAL, Status.PASSING)
        assert rig.says()[0] == "critical"
        rig.found(Status.WARNING)
        assert rig.says()[0] == "warning"
        rig.found(Status.CRITICAL, Status.CRITICAL, Status.PASSING)
        assert rig.says()[0] == "warning"
        rig.found(Status.CRITICAL, Status.CRITICAL, Status.CRITICAL)
        assert rig.says()[0] == "critical"

    in_virtual_time(work())


def test_status_changes_are_urgent_and_output_changes_are_not() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add()
        assert rig.urgent() == [True]
        rig.checks.update_ttl("x", Status.PASSING, "a")
        assert rig.urgent() == [True]
        rig.checks.update_ttl("x", Status.PASSING, "b")
        assert rig.urgent() == [False]
        rig.checks.update_ttl("x", Status.PASSING, "b")
        assert rig.urgent() == []
        rig.add()
        assert rig.urgent() == []

    in_virtual_time(work())


def test_a_service_is_overdue_when_it_is_critical_for_longer_than_its_check_tolerates() -> None:
    async def work() -> None:
        rig = Rig()
        values: dict[str, Any] = {
            "TTL": "1h",
            "ServiceID": "web1",
            "DeregisterCriticalServiceAfter": "2m",
        }
        rig.add(**values)
        await asyncio.sleep(119)
        assert rig.checks.overdue() == set()
        rig.add(**values)  # registering again does not reset the timer
        await asyncio.sleep(2)
        assert rig.checks.overdue() == {"web1"}
        rig.checks.update_ttl("x", Status.WARNING, "")
        assert rig.checks.overdue() == set()
        rig.checks.update_ttl("x", Status.CRITICAL, "")
        assert rig.checks.overdue() == set()
        await asyncio.sleep(121)
        assert rig.checks.overdue() == {"web1"}
        rig.checks.stop()

    in_virtual_time(work())


def test_checks_show_their_service_as_it_is_now() -> None:
    async def work() -> None:
        rig = Rig()
        rig.add(ServiceID="web1")
        assert (rig["x"].entry.service_name, rig["x"].entry.service_tags) == ("web", ("a",))
        rig.checks.rebind(ServiceEntry(node="one", id="web1", service="www", tags=("b",)))
        assert (rig["x"].entry.service_name, rig["x"].entry.service_tags) == ("www", ("b",))

    in_virtual_time(work())

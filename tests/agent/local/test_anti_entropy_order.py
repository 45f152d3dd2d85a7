"""The order of the writes to the catalog, rule by rule. `between_writes` searches for the rest."""

import asyncio
from dataclasses import replace

import pytest

from agent.decode import Body
from agent.local.anti_entropy.catalogs import CatalogRefusedError, NobodyError
from agent.local.anti_entropy.order import MAX_REPEATS, MAX_TOGETHER, Round
from agent.local.maintenance import NODE_CHECK, maintain_node, maintain_service
from agent.model.definitions import service_definition
from agent.model.entries import Status
from tests.agent.local.test_anti_entropy_schedule import UPDATE, Rig, moment, running
from tests.support.agents import eventually

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

PASSING = {"TTL": "1h", "Status": "passing"}
CRITICAL = {"TTL": "1h"}


async def forget_writes(catalog):
    await moment()
    catalog.writes.clear()


async def replace_check(rig, check_id):
    web = service_definition(Body({"Name": "web", "Check": {"CheckID": check_id, **CRITICAL}}))
    await rig.local.register_service(web, replace_checks=True)


async def busy(rig):
    """Let each write take a second, and begin one, so that the next changes share a round."""
    await forget_writes(rig.catalog)
    rig.catalog.seconds = 1
    await rig.service("busy")
    await moment()


async def writes_after_busy(catalog):
    await asyncio.sleep(10)
    return catalog.written_ids[catalog.written_ids.index("busy") + 1 :]


# A service and its checks


async def test_a_changed_service_is_written_with_its_unchanged_checks():
    async with running(rig := Rig()) as catalog:
        await rig.service("web", Check=CRITICAL)
        await forget_writes(catalog)
        catalog.services.clear()
        catalog.checks.clear()

        await rig.service("web", Port=81)
        await moment()

        assert catalog.written_ids == ["web"]
        assert catalog.checks["service:web"].status is Status.CRITICAL


async def test_the_worst_checks_are_the_ones_that_fit():
    large = {"Notes": "x" * (MAX_TOGETHER // 3), "TTL": "1h"}
    statuses = ["passing", "passing", "warning", "critical"]
    async with running(rig := Rig()) as catalog:
        await forget_writes(catalog)

        await rig.service("web", Checks=[{**large, "Status": status} for status in statuses])
        await moment()

        (_, first, _), *_ = catalog.writes
        assert [check.status for check in first.checks] == [Status.CRITICAL, Status.WARNING]
        assert len(catalog.checks) == 4


async def test_a_failing_check_that_does_not_fit_alone_still_goes_with_its_service():
    async with running(rig := Rig()) as catalog:
        await forget_writes(catalog)

        await rig.service("web", Check={**CRITICAL, "Notes": "x" * MAX_TOGETHER})
        await moment()

        assert catalog.written_ids == ["web"]
        assert catalog.checks.keys() == {"service:web"}


async def test_thousands_of_small_checks_do_not_all_go_with_their_service():
    async with running(rig := Rig()) as catalog:
        await forget_writes(catalog)

        await rig.service("web", Checks=[PASSING] * 2000)
        await moment()

        assert max(len(write.checks) for _, write, _ in catalog.writes) < 1000
        assert len(catalog.checks) == 2000


async def test_a_service_in_maintenance_is_removed_before_that_check():
    async with running(rig := Rig()) as catalog:
        await rig.service("web")
        await maintain_service(rig.local, "web", enable=True)
        await forget_writes(catalog)

        await rig.local.deregister_service("web")
        await moment()

        assert catalog.written_ids[0] == "-web"


# The node's checks


@pytest.mark.parametrize(
    ("status", "order"),
    [("critical", ["mem", "web"]), ("warning", ["mem", "web"]), ("passing", ["web", "mem"])],
)
async def test_a_new_failing_check_of_the_node_goes_before_a_registration(status, order):
    async with running(rig := Rig()) as catalog:
        await busy(rig)

        await rig.service("web")
        await rig.check("mem", Status=status)

        assert await writes_after_busy(catalog) == order


@pytest.mark.parametrize(
    ("status", "writes"),
    [("critical", ["mem", "web"]), ("warning", ["mem", "web"]), ("passing", ["web"])],
)
async def test_an_unchanged_check_of_the_node_is_repeated_only_if_it_fails(status, writes):
    async with running(rig := Rig()) as catalog:
        await rig.check("mem", Status=status)
        await forget_writes(catalog)

        await rig.service("web")
        await moment()

        assert catalog.written_ids == writes


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("status", [Status.WARNING, Status.CRITICAL])
async def test_a_repeated_check_has_the_output_that_was_written_last(status, is_lost):
    async with running(rig := Rig()) as catalog:
        await rig.check("mem", Status="passing")
        rig.says("written", status)
        await forget_writes(catalog)
        rig.says("deferred", status)
        if is_lost:
            catalog.checks.clear()

        await rig.service("web")
        await moment()

        assert catalog.written_ids == ["mem", "web"]
        assert (catalog.checks["mem"].status, catalog.checks["mem"].output) == (status, "written")
        await asyncio.sleep(2 * UPDATE)
        await rig.service("db")
        await moment()
        assert catalog.checks["mem"].output == "deferred"


async def test_a_repeated_check_has_the_output_that_the_last_full_sync_found():
    async with running(rig := Rig()) as catalog:
        await rig.check("mem", Status="warning")
        await moment()
        rig.says("deferred", Status.WARNING)
        catalog.checks["mem"] = replace(catalog.checks["mem"], output="from a backup")
        rig.sync.compare_soon()
        await asyncio.sleep(10)

        await rig.service("web")
        await moment()

        assert catalog.checks["mem"].output == "from a backup"


async def test_a_repeated_check_does_not_mix_its_status_with_the_output_of_another():
    async with running(rig := Rig()) as catalog:
        await rig.check("mem")
        rig.says("all is well", Status.PASSING)
        await moment()
        catalog.refuses["mem"] = CatalogRefusedError("Permission denied", passing=False)
        rig.says("out of memory")
        await moment()
        catalog.refuses.clear()

        await rig.service("web")
        await moment()

        stored = catalog.checks["mem"]
        assert (stored.status, stored.output) == (Status.CRITICAL, "out of memory")


async def test_the_refusal_of_a_repeated_check_is_ignored(caplog):
    async with running(rig := Rig()) as catalog:
        await maintain_node(rig.local, enable=True, token="destroyed")
        await forget_writes(catalog)
        catalog.refuses[NODE_CHECK] = CatalogRefusedError("ACL not found", passing=True)

        await rig.service("web")
        await moment()

        assert catalog.written_ids == [NODE_CHECK, "web"]
        assert not rig.sync.refusals()
        assert "refuses" not in caplog.text


async def test_a_deregistration_does_not_bring_back_a_node_in_maintenance():
    async with running(rig := Rig()) as catalog:
        await rig.service("web")
        await maintain_node(rig.local, enable=True)
        await forget_writes(catalog)

        await rig.local.deregister_service("web")
        await moment()

        assert catalog.written_ids == ["-web"]


# Removed checks


@pytest.mark.parametrize(
    ("status", "order"),
    [("critical", ["new", "-old"]), ("warning", ["new", "-old"]), ("passing", ["-old", "new"])],
)
async def test_only_a_failing_check_awaits_its_successor(status, order):
    async with running(rig := Rig()) as catalog:
        await rig.service("web", Check={"CheckID": "old", "TTL": "1h", "Status": status})
        await forget_writes(catalog)

        await replace_check(rig, "new")
        await moment()

        assert catalog.written_ids == order


async def test_a_check_that_is_replaced_during_its_round_awaits_its_successor():
    async with running(rig := Rig()) as catalog:
        await rig.service("web", Check={"CheckID": "old", **CRITICAL})
        await forget_writes(catalog)
        catalog.seconds = 1
        await rig.service("busy")
        rig.says("", Status.WARNING, "old")
        await moment()

        await replace_check(rig, "new")

        assert await writes_after_busy(catalog) == ["new", "-old"]


async def test_a_recovery_awaits_the_failure_of_another_check_of_its_instance():
    async with running(rig := Rig()) as catalog:
        await rig.service("web", Checks=[CRITICAL, PASSING])
        await busy(rig)

        rig.says("", Status.PASSING, "service:web:1")
        rig.says("", Status.CRITICAL, "service:web:2")

        assert await writes_after_busy(catalog) == ["service:web:2", "service:web:1"]


async def test_a_full_sync_keeps_the_removal_of_a_check_whose_service_returns():
    async with running(rig := Rig()) as catalog:
        await rig.service("web", Check=CRITICAL)
        await moment()
        catalog.broken = NobodyError("no server")
        await rig.service("busy")
        await rig.local.deregister_service("web")
        await moment()
        catalog.broken = None
        catalog.seconds = 1
        reads = len(catalog.reads)
        await eventually(lambda: len(catalog.reads) > reads, within=60, every=0.1)

        await rig.service("web")
        await asyncio.sleep(10)

        assert (catalog.services.keys(), catalog.checks) == ({"busy", "web"}, {})


# A switch from blue to green


async def green_passes(rig):
    rig.says("", Status.PASSING, "service:green")


async def green_leaves_maintenance(rig):
    await maintain_service(rig.local, "green", enable=False)


async def green_loses_its_check(rig):
    await rig.local.deregister_check("service:green")


async def blue_fails(rig):
    rig.says("", Status.CRITICAL, "service:blue")


async def blue_is_removed(rig):
    await rig.local.deregister_service("blue")


@pytest.mark.parametrize("first", [green_passes, green_leaves_maintenance, green_loses_its_check])
@pytest.mark.parametrize("second", [blue_fails, blue_is_removed])
async def test_a_switch_of_instances_keeps_its_order(first, second):
    async with running(rig := Rig()) as catalog:
        await rig.service("blue", Check=PASSING)
        await rig.service("green", Check=CRITICAL)
        await maintain_service(rig.local, "green", enable=True)
        await busy(rig)

        await first(rig)
        await second(rig)

        earlier, later, *_ = await writes_after_busy(catalog)
        assert "green" in earlier
        assert "blue" in later


async def test_a_new_output_does_not_move_a_status_behind_later_changes():
    async with running(rig := Rig()) as catalog:
        await rig.service("blue", Check=PASSING)
        await rig.service("green", Check=CRITICAL)
        await busy(rig)

        await green_passes(rig)
        await blue_fails(rig)
        rig.says("200 OK", Status.PASSING, "service:green")

        assert await writes_after_busy(catalog) == ["service:green", "service:blue"]


@pytest.mark.parametrize("output", ["", "deferred"])
async def test_a_waiting_change_of_the_old_service_does_not_carry_its_failure_ahead(output):
    async with running(rig := Rig()) as catalog:
        await rig.service("blue", Check=PASSING)
        await rig.service("green", Check=CRITICAL)
        await forget_writes(catalog)
        catalog.seconds = 1
        rig.says(output, Status.PASSING, "service:blue")
        await rig.service("busy")
        await rig.service("blue", Port=81)
        await moment()

        await green_passes(rig)
        await blue_fails(rig)

        assert await writes_after_busy(catalog) == ["service:green", "blue"]


# Removed services


async def test_the_checks_of_a_removed_service_do_not_delay_its_successor():
    async with running(rig := Rig()) as catalog:
        await rig.service("old", Checks=[PASSING, PASSING])
        await busy(rig)

        await rig.local.deregister_service("old")
        await rig.service("new")

        assert (await writes_after_busy(catalog))[:2] == ["-old", "new"]


async def test_after_a_restart_a_left_over_service_goes_before_any_check():
    """Its check may have moved to another service, whose token cannot take it from there."""
    async with running(first := Rig()) as catalog:
        await first.service("old", Check={"CheckID": "db", **CRITICAL})
        await first.service("new")
        await forget_writes(catalog)
    second = Rig()
    vars(second.catalog).update(vars(catalog))
    await second.service("new", Check={"CheckID": "db", **CRITICAL})

    async with running(second) as catalog:
        assert catalog.written_ids == ["-old", "db"]


# Many checks of the node


async def test_only_a_few_critical_checks_of_the_node_delay_a_registration():
    async with running(rig := Rig()) as catalog:
        for number in range(MAX_REPEATS + 1):
            await rig.check(f"disk-{number}")
        await forget_writes(catalog)

        await rig.service("web")
        await moment()

        assert catalog.written_ids.index("web") == MAX_REPEATS


async def test_warnings_of_the_node_do_not_crowd_out_its_critical_check():
    async with running(rig := Rig()) as catalog:
        for number in range(MAX_REPEATS):
            await rig.check(f"disk-{number}", Status="warning")
        await rig.check("mem")
        await forget_writes(catalog)

        await rig.service("web")
        await moment()

        assert catalog.written_ids[0] == "mem"


async def test_recoveries_that_wait_do_not_each_scan_all_checks(monkeypatch):
    async with running(rig := Rig()) as catalog:
        names = [f"disk-{number}" for number in range(50)]
        for name in names:
            await rig.check(name)
        await forget_writes(catalog)
        for name in names:
            rig.says("", Status.PASSING, name)
        await rig.check("mem")
        scans, checks_of = [], rig.local.checks.of
        monkeypatch.setattr(rig.local.checks, "of", lambda one: scans.append(one) or checks_of(one))

        first = next(iter(Round(rig.local, rig.local.changes.pending())))

        assert (first.id, len(scans)) == ("mem", 1)

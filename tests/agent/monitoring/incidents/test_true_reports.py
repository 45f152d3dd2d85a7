"""Checks whose rules come from Consul are reported truly: thresholds, TTLs, reaping, long intervals."""

import asyncio
import json
from functools import partial
from unittest.mock import patch

import pytest

from agent.check_runners.periodic import Periodic
from agent.decode import Body
from agent.model.definitions import check_definition
from tests.agent.monitoring.incidents.checked_pool import DELAY, TOLD

pytestmark = pytest.mark.slow

TARGET = "10.9.9.9:80"
HOUR = 3600


async def status_of(fleet, check):
    _, text = await fleet.request("a", "GET", "/v1/agent/checks")
    return json.loads(text).get(check, {}).get("Status")


async def failing_checks(fleet):
    _, text = await fleet.request("a", "GET", "/v1/agent/members/a/explain")
    return json.loads(text)["Checks"]["Failing"]


async def restart(fleet, *, off_for=0):
    """The clock jumps while the agent is off, so that a story needs no hours."""
    await fleet.stop("a")
    fleet.clock_errors["a"] += off_for
    await fleet.start("a")


def define_backup(fleet, ttl):
    fields = {"Name": "backup", "TTL": ttl, "Status": "passing"}
    fleet.own_settings["a"]["checks"] = (check_definition(Body(fields)),)


def runs(fleet):
    return fleet.monitor("a").agent.local.stats()["runs"]


@pytest.mark.parametrize("cause", ["restart", "one good answer"])
def test_a_check_that_fails_below_its_threshold_has_not_recovered(play, cause):
    check = {
        "Name": "api",
        "TCP": TARGET,
        "Interval": "10s",
        "SuccessBeforePassing": 3,
        "FailuresBeforeWarning": 1,
        "FailuresBeforeCritical": 10,
    }

    async def story(pool, fleet):
        fleet.broken[TARGET] = "refused"
        await pool.put("a", "check/register", check)
        assert await pool.told(100 + TOLD) == ["open a"]
        if cause == "restart":
            await restart(fleet)
        else:
            del fleet.broken[TARGET]
            await asyncio.sleep(10)
            fleet.broken[TARGET] = "refused"

        assert await pool.told(80) == []
        assert await status_of(fleet, "api") == "warning"
        del fleet.broken[TARGET]
        assert await pool.told(10 + TOLD) == ["returned a"]

    play(story, names="ab")


def test_failures_below_the_threshold_pause_a_recovery_and_are_no_critical_time(play):
    check = {"Name": "api", "TCP": TARGET, "Interval": "5s", "FailuresBeforeCritical": 20}

    async def story(pool, fleet):
        fleet.broken[TARGET] = "refused"
        await pool.put("a", "check/register", check)
        assert await pool.told(100 + TOLD) == ["open a"]

        messages = []
        for _ in range(3):  # no good spell lasts for the delay, and each bad one does
            del fleet.broken[TARGET]
            messages += await pool.told(DELAY / 2)
            fleet.broken[TARGET] = "refused"
            messages += await pool.told(2 * DELAY)
        assert messages == ["returned a"]

    play(story, names="ab")


@pytest.mark.parametrize(
    ("ttl", "expires_before_stop", "is_reported"),
    [(HOUR + 1, False, True), (HOUR, False, False), (301, True, True), (300, True, False)],
)
def test_a_job_stays_overdue_across_restarts(play, ttl, expires_before_stop, is_reported):
    async def story(pool, fleet):
        await pool.put("a", "check/register", {"Name": "backup", "TTL": f"{ttl}s"})
        await pool.put("a", "check/deregister/web")
        await pool.put("a", "check/pass/backup?note=copied")
        await asyncio.sleep(ttl + 1 if expires_before_stop else 1)
        await restart(fleet, off_for=0 if expires_before_stop else ttl + 5)
        await asyncio.sleep(5)
        await restart(fleet)

        assert await pool.told() == (["open a"] if is_reported else [])
        if is_reported:
            (check,) = await failing_checks(fleet)
            assert check["Output"].startswith("TTL expired before the agent's start")
            assert check["Output"].endswith("copied")
            await pool.repair("a", check="backup")
            assert await pool.told() == ["returned a"]
            await restart(fleet)
            assert await pool.told() == []

    play(story, names="a")


@pytest.mark.parametrize(("new_ttl", "told"), [("25h", ["open a"]), ("200h", [])])
def test_an_overdue_job_keeps_consuls_status_and_is_judged_by_its_present_ttl(play, new_ttl, told):
    async def story(pool, fleet):
        define_backup(fleet, "25h")
        await fleet.reload("a")
        await pool.put("a", "check/deregister/web")
        await pool.repair("a", check="backup")
        define_backup(fleet, new_ttl)
        await restart(fleet, off_for=26 * HOUR)

        assert await pool.told() == told
        assert await status_of(fleet, "backup") == "passing"

    play(story, names="a")


def service_with(**check):
    return {"Name": "orders", "Check": {"DeregisterCriticalServiceAfter": "1m", **check}}


@pytest.mark.parametrize("phase", [0, 10, 20])  # of the scans, which are 30 s apart
def test_a_reaped_service_is_reported_and_then_closed(play, phase):
    async def story(pool, fleet):
        fleet.own_settings["a"]["report_checks"] = 60
        await fleet.reload("a")
        await pool.put("a", "service/register", service_with(TTL="1h", Status="passing"))
        await asyncio.sleep(phase)
        await pool.fail("a", check="service:orders")

        assert await pool.told(160) == ["open a", "removed a"]
        assert "orders" in pool.last[0].text
        assert await status_of(fleet, "service:orders") is None
        assert await failing_checks(fleet) == []
        assert pool.tag("a") is None

    play(story, names="ab")


async def register_instances(pool, fleet, *ids):
    """Each is deregistered long before the delay is over. Its second check always passes."""
    fleet.own_settings["a"]["report_checks"] = 300
    await fleet.reload("a")
    for ident in ids:
        check = {"TTL": "1h", "Status": "passing", "DeregisterCriticalServiceAfter": "1m"}
        checks = [check | {"CheckID": ident}, check | {"CheckID": f"{ident}-disk"}]
        await pool.put("a", "service/register", {"Name": "orders", "ID": ident, "Checks": checks})


@pytest.mark.parametrize("ids", [["one"], ["one", "two"]])
def test_a_service_that_is_reaped_within_the_delay_is_reported(play, ids):
    async def story(pool, fleet):
        await register_instances(pool, fleet, *ids)
        await pool.put("a", "service/register", {"Name": "another"})
        for ident in ids:
            await pool.fail("a", check=ident)
        assert await pool.told(200) == ["open a", "removed a"]
        assert "Failing: orders" in pool.last[0].text

    play(story, names="a")


@pytest.mark.parametrize("has_checks", [True, False])
def test_an_old_instance_that_is_reaped_beside_its_successor_is_not_reported(play, has_checks):
    async def story(pool, fleet):
        await register_instances(pool, fleet, "old", "new")
        if not has_checks:
            await pool.put("a", "check/deregister/new")
            await pool.put("a", "check/deregister/new-disk")
        await pool.fail("a", check="old")
        assert await pool.told(400) == []
        assert await status_of(fleet, "old") is None

    play(story, names="a")


def test_a_service_that_is_reaped_during_maintenance_is_not_reported(play):
    async def story(pool, fleet):
        await register_instances(pool, fleet, "one")
        await pool.fail("a", check="one")
        await asyncio.sleep(20)
        await pool.put("a", "maintenance?enable=true")
        assert await pool.told(200) == []
        assert await status_of(fleet, "one") is None

    play(story, names="a")


def test_a_daily_check_runs_early_with_a_backoff_until_it_has_passed(play):
    async def story(pool, fleet):
        fleet.broken[TARGET] = "expired"
        await pool.put("a", "check/register", {"Name": "cert", "TCP": TARGET, "Interval": "24h"})
        for seconds, count in ((60, 1), (60, 2), (120, 3), (60, 3), (180, 4)):
            await asyncio.sleep(seconds)
            assert runs(fleet) == count
        assert await pool.told(0) == ["open a"]

        del fleet.broken[TARGET]
        assert await pool.told(480 + TOLD) == ["returned a"]
        await asyncio.sleep(1000)
        assert runs(fleet) == 5

    play(story, names="a")


@pytest.mark.parametrize(("delay", "status"), [(0, "critical"), (DELAY, "passing")])
def test_no_early_run_without_the_setting_or_for_a_check_that_starts_well(play, delay, status):
    async def story(pool, fleet):
        fleet.own_settings["a"]["report_checks"] = delay
        await fleet.reload("a")
        check = {"Name": "cert", "TCP": TARGET, "Interval": "2400h", "Status": status}
        await pool.put("a", "check/register", check)
        await asyncio.sleep(120)
        assert runs(fleet) == 0

    play(story, names="a")


@pytest.mark.parametrize(
    "thresholds", [{}, {"FailuresBeforeWarning": 1, "FailuresBeforeCritical": 3}]
)
def test_early_runs_change_no_status_and_leave_the_regular_run_in_place(play, thresholds):
    """The regular run comes after 270 s, and saves the service. The next early one would be late."""

    async def story(pool, fleet):
        fleet.broken[TARGET] = "refused"
        limit = {"DeregisterCriticalServiceAfter": "6m"}
        service = service_with(TCP=TARGET, Interval="5m", **limit, **thresholds)
        with patch("agent.check_runners.runners.Periodic", partial(Periodic, chance=lambda: 0.9)):
            await pool.put("a", "service/register", service)
        for _ in range(4):
            await asyncio.sleep(60)
            assert await status_of(fleet, "service:orders") == "critical"
        assert runs(fleet) == 3

        del fleet.broken[TARGET]
        await asyncio.sleep(200)
        assert (runs(fleet), await status_of(fleet, "service:orders")) == (4, "passing")

    play(story, names="a")


def test_one_failed_early_run_does_not_last_for_a_delay_of_a_minute(play):
    async def story(pool, fleet):
        fleet.own_settings["a"]["report_checks"] = 60
        await fleet.reload("a")
        fleet.broken[TARGET] = "still booting"
        await pool.put("a", "check/register", {"Name": "cert", "TCP": TARGET, "Interval": "24h"})
        await asyncio.sleep(60)
        assert runs(fleet) == 1
        del fleet.broken[TARGET]
        assert await pool.told(200) == []

    play(story, names="a")


@pytest.mark.parametrize(("ttl", "delay"), [("26h", DELAY), ("301s", 0)])
def test_no_expiry_is_shown_after_the_ttl_was_raised_or_without_the_setting(play, ttl, delay):
    async def story(pool, fleet):
        define_backup(fleet, "301s")
        await fleet.reload("a")
        await asyncio.sleep(302)
        define_backup(fleet, ttl)
        fleet.own_settings["a"]["report_checks"] = delay
        await restart(fleet)

        assert await pool.told() == []
        assert await failing_checks(fleet) == []

    play(story, names="a")


def test_a_reload_that_turns_the_setting_on_runs_a_check_without_a_result(play):
    async def story(pool, fleet):
        fleet.own_settings["a"]["report_checks"] = 0
        await fleet.reload("a")
        fleet.broken[TARGET] = "expired"
        await pool.put("a", "check/register", {"Name": "cert", "TCP": TARGET, "Interval": "2400h"})
        await asyncio.sleep(100)
        del fleet.own_settings["a"]["report_checks"]
        await fleet.reload("a")
        assert await pool.told(60 + TOLD) == ["open a"]

    play(story, names="a")


def test_explain_counts_failed_runs_that_are_too_few_for_a_result(play):
    async def story(pool, fleet):
        fleet.broken[TARGET] = "expired"
        check = {"Name": "cert", "TCP": TARGET, "Interval": "24h", "FailuresBeforeCritical": 3}
        await pool.put("a", "check/register", check)
        await asyncio.sleep(120)
        _, text = await fleet.request("a", "GET", "/v1/agent/members/a/explain")
        found = json.loads(text)
        assert "has just failed 2 runs, which is below" in found["Checks"]["Notes"][0]
        assert "Look at cert on a." in found["Next"]
        assert await pool.told(115 + TOLD) == ["open a"]

    play(story, names="a")


def test_a_start_without_the_setting_removes_what_was_reported(play):
    async def story(pool, fleet):
        await pool.fail("a")
        assert await pool.told() == ["open a"]
        fleet.own_settings["a"]["report_checks"] = 0
        await restart(fleet)
        assert await pool.told() == ["removed a"]
        await pool.repair("a")

        del fleet.own_settings["a"]["report_checks"]
        await restart(fleet)
        assert pool.tag("a") is None

    play(story, names="ab")

"""The morning after: what ``explain`` tells of a member's troubles, with agents in virtual time."""

import asyncio
import json
import shutil
import stat
from datetime import datetime
from unittest.mock import ANY

import pytest

from agent.commands.support.troubles import trouble_lines
from agent.local.reporting import past_file
from agent.local.reporting.past_file import PastFile
from tests import ROOT
from tests.agent.monitoring.incidents.checked_pool import DELAY
from tests.support.agents import agent_config

pytestmark = pytest.mark.slow

LASTS = DELAY + 5
FILE = "past-troubles"


async def explained(fleet, name="a", *, at=None):
    await asyncio.sleep(2.5)  # an answer is used again for 2 s
    status, text = await fleet.request(at or name, "GET", f"/v1/agent/members/{name}/explain")
    assert status == 200, text
    return json.loads(text)


async def troubles(fleet, name="a", **options):
    return (await explained(fleet, name, **options))["Checks"]["Troubles"]


async def printed(fleet):
    return "\n".join(map("".join, trouble_lines((await explained(fleet))["Checks"])))


async def update(pool, status, output, seconds, check="web"):
    await pool.put("a", f"check/update/{check}", {"Status": status, "Output": output})
    await asyncio.sleep(seconds)


async def outage(pool, output, check="web"):
    await update(pool, "critical", output, LASTS, check)
    await update(pool, "passing", "fine", LASTS, check)


def unix(stamp):
    return datetime.fromisoformat(stamp).timestamp()


def length(trouble):
    return round(unix(trouble["End"]) - unix(trouble["Start"]))


def test_an_outage_is_told_after_blips_and_a_crash_with_its_times_and_its_cause(play, monkeypatch):
    written, write = [], past_file.write_private
    monkeypatch.setattr(past_file, "write_private", lambda *job: (written.append(job), write(*job)))

    async def story(pool, fleet):
        _, text = await fleet.request("a", "GET", "/v1/agent/members/a/explain")
        assert json.loads(text)["Checks"]["Troubles"] == []
        await update(pool, "critical", f"Traceback{900 * '.'}no database", 50)
        await update(pool, "critical", "restarting", 10)
        await update(pool, "passing", "fine", LASTS)
        for _ in range(9):
            await update(pool, "critical", "blip", 2)
            await update(pool, "passing", "fine", LASTS)
        assert len(written) == 2
        await fleet.kill("a")
        await fleet.start("a")
        await asyncio.sleep(5)

        (trouble,) = await troubles(fleet, at="b")
        assert (trouble["CheckID"], trouble["Ending"], length(trouble)) == ("web", "recovered", 60)
        output = trouble["Output"]
        assert (output[:9], output[-11:], len(output)) == ("Traceback", "no database", 512)
        (entry,) = await pool.history("b")
        assert DELAY <= unix(entry["Start"]) - unix(trouble["Start"]) < DELAY + 15
        assert "(1 m 0 s).\n    Output: Traceback" in await printed(fleet)
        assert stat.S_IMODE((fleet.disks.folder("a") / FILE).stat().st_mode) == 0o600

    play(story, names="ab")


def test_a_crash_loop_is_one_trouble_whose_length_ignores_a_clock_that_is_set(play):
    async def story(pool, fleet):
        for _ in range(10):
            await update(pool, "critical", "crashed", 7)
            await update(pool, "passing", "started", 3)
            fleet.clock_errors["a"] -= 3600
        await asyncio.sleep(LASTS)

        (trouble,) = await troubles(fleet)
        assert (trouble["Output"], length(trouble)) == ("crashed", 97)

    play(story, names="a")


def test_a_check_that_keeps_failing_pushes_out_only_its_own_troubles(play):
    async def story(pool, fleet):
        await pool.add("a", "disk")
        await outage(pool, "full", "disk")
        for number in range(9):
            await outage(pool, str(number))

        assert [one["Output"] for one in await troubles(fleet)] == [*"8765432", "full"]

    play(story, names="a")


@pytest.mark.parametrize("how", ["kill", "stop"])
def test_a_trouble_that_is_open_at_a_restart_goes_on(play, how):
    async def story(pool, fleet):
        await update(pool, "critical", "no database", LASTS)
        (before,) = await troubles(fleet)
        assert (await printed(fleet)).endswith("; not over yet.")  # the check shows the output
        await getattr(fleet, how)("a")
        await asyncio.sleep(100)
        await fleet.start("a")
        await update(pool, "passing", "fine", 1)
        assert (await printed(fleet)).endswith("restarted meanwhile.\n    Output: no database")
        await asyncio.sleep(LASTS)

        assert await troubles(fleet) == [
            before | {"End": ANY, "Ending": "recovered", "SpansRestart": True}
        ]

    play(story, names="a")


def test_a_clock_that_was_set_back_during_a_stop_gives_no_negative_length(play):
    async def story(pool, fleet):
        await update(pool, "critical", "down", LASTS)
        await fleet.stop("a")
        fleet.clock_errors["a"] -= 3600
        await fleet.start("a")
        await update(pool, "passing", "fine", LASTS)

        assert "became critical at an unknown time; recovered at " in await printed(fleet)

    play(story, names="a")


@pytest.mark.parametrize(
    ("how", "ending", "output"),
    [
        ("deregister", "removed", "down"),
        ("reload", "unwatched", None),
        ("restart", "unwatched", None),
        ("lost IDs", "unknown", "down"),
    ],
)
def test_an_end_without_a_recovery_is_not_called_one(play, how, ending, output):
    async def story(pool, fleet):
        await update(pool, "critical", "down", LASTS)
        if ending == "unwatched":
            fleet.own_settings["a"]["report_checks"] = 0
        if how == "deregister":
            await pool.put("a", "check/deregister/web")
        elif how == "reload":
            await fleet.reload("a")
        else:
            await fleet.stop("a")
            if how == "lost IDs":
                (fleet.disks.folder("a") / "reported-checks").unlink()
            await fleet.start("a")

        (trouble,) = await troubles(fleet)
        assert (trouble["Ending"], trouble["Output"]) == (ending, output)
        assert (trouble["End"] is not None) == (ending == "removed")
        assert ("lacks report_checks" in await printed(fleet)) == (output is None)

    play(story, names="a")


def test_a_reaped_check_is_told_as_removed_once(play):
    async def story(pool, fleet):
        check = {"CheckID": "orders", "TTL": "10h", "DeregisterCriticalServiceAfter": "1m"}
        await pool.put("a", "service/register", {"Name": "orders", "Check": check})
        fleet.own_settings["a"]["report_checks"] = 60
        await fleet.reload("a")
        await update(pool, "critical", "down", 100, "orders")

        found = await explained(fleet)
        assert found["Notes"][-1].endswith("was critical, so its service was deregistered: down.")
        (trouble,) = found["Checks"]["Troubles"]
        assert (trouble["ServiceName"], trouble["Ending"]) == ("orders", "removed")
        await fleet.kill("a")
        await fleet.start("a")
        found = await explained(fleet)
        assert (found["Checks"]["Failing"], found["Checks"]["Troubles"]) == ([], [trouble])

    play(story, names="a")


def test_a_job_that_became_overdue_during_a_stop_is_no_check_without_a_result(play):
    async def story(pool, fleet):
        await update(pool, "passing", "backed up", 1)
        await fleet.stop("a")
        fleet.clock_errors["a"] += 11 * 3600
        await fleet.start("a")
        await asyncio.sleep(LASTS)

        found = await explained(fleet)
        assert found["Next"].startswith("Look at web on a.")
        (trouble,) = found["Checks"]["Troubles"]
        assert (trouble["Start"], trouble["Output"][:18]) == (None, "TTL expired before")

    play(story, names="a")


def test_a_copy_of_the_data_directory_has_no_past(play):
    async def story(pool, fleet):
        await outage(pool, "down")
        await fleet.stop("b")
        shutil.copy(fleet.disks.folder("a") / FILE, fleet.disks.folder("b"))
        await fleet.start("b")

        assert await troubles(fleet, "b") == []

    play(story, names="ab")


def test_a_full_disk_only_delays_the_file(play):
    async def story(pool, fleet):
        fleet.disks.full.add("a")
        await outage(pool, "down")
        (trouble,) = await troubles(fleet)
        assert not (fleet.disks.folder("a") / FILE).exists()
        fleet.disks.full.clear()
        await asyncio.sleep(61)
        await fleet.kill("a")
        await fleet.start("a")

        assert await troubles(fleet) == [trouble]

    play(story, names="a")


def test_a_trouble_from_a_release_without_the_file_has_no_start(play):
    async def story(pool, fleet):
        await update(pool, "critical", "down", LASTS)
        await fleet.stop("a")
        (fleet.disks.folder("a") / FILE).unlink()
        await fleet.start("a")

        (trouble,) = await troubles(fleet)
        assert (trouble["Start"], trouble["Output"]) == (None, "down")

    play(story, names="a")


def test_a_maintenance_that_outlasts_its_hold_is_named_also_after_a_restart(play):
    async def story(pool, fleet):
        await pool.put("a", "maintenance?enable=true&for=1m")
        assert (await explained(fleet))["Checks"]["MaintenanceOverdue"] == 0
        await asyncio.sleep(130)
        for _ in range(2):
            found = await explained(fleet, at="b")
            assert found["Notes"][-1].endswith("its -for ran out 1 minute ago.")
            assert "run `gossip maint -disable` on a." in found["Next"]
            await fleet.stop("a")
            await fleet.start("a")
            await asyncio.sleep(5)

        await pool.put("a", "check/deregister/_node_maintenance")
        await pool.put("a", "maintenance?enable=true")
        assert (await explained(fleet))["Checks"]["MaintenanceOverdue"] == 0

    play(story, names="ab")


def read(folder):
    return PastFile(agent_config("web-1", data_dir=str(folder)), tuple).read()


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\xff\0",
        9999 * b"[",
        b'{"version": 1, "node": "web-1", "troubles": [{"check": 7}]}',
        b'{"version": 2, "node": "web-1", "troubles": [{"check": {"id": "web"}}]}',
    ],
    ids=["empty", "binary", "nested", "type", "version"],
)
def test_a_damaged_file_gives_a_warning(tmp_path, caplog, content):
    (tmp_path / FILE).write_bytes(content)

    assert read(tmp_path) == ()
    assert "cannot read the past troubles" in caplog.text


def test_a_file_of_version_1_opens_whole():
    found = read(ROOT / "tests/data/past-troubles-1")

    assert [(one.check.id, one.ending, one.spans_restart) for one in found] == [
        ("queue", "removed", False),
        ("web", "recovered", True),
        ("disk", "", False),
    ]
    assert (found[1].check.service, found[1].check.output[-12:]) == ("shop", "no database\n")
    assert round(found[1].end - found[1].start) == 7

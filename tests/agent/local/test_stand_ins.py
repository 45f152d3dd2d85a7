"""A saved check that cannot run keeps its service critical, and each advice ends that."""

import asyncio
import hashlib

import pytest

from agent.local.maintenance import maintain_node, maintain_service
from agent.model.entries import Status
from tests.agent.local.test_state import check, config, ids, says, script, service, started

pytestmark = pytest.mark.virtual_time

PASSING = {"TTL": "1h", "Status": "passing"}
UNREADABLE = "_unreadable_check"
SCRIPTS = {"enable_script_checks": True}


def file_of(folder, item_id, kind="checks"):
    return folder / kind / hashlib.sha256(item_id.encode()).hexdigest()


def critical(state):
    """Return the service of each critical check, by the check's ID."""
    entries = (one.entry for one in state.checks)
    return {one.check_id: one.service_id for one in entries if one.status is Status.CRITICAL}


async def damaged(folder, *check_ids):
    """Save web, db and their checks, and empty some files. Return what the first one held."""
    async with started(folder=folder) as state:
        await state.register_service(service(Check=PASSING))
        await state.register_service(service("db", Checks=[PASSING, PASSING]))
        for name in ("mem", "disk"):
            await state.register_check(check(name, ServiceID="web", **PASSING))
    content = file_of(folder, check_ids[0]).read_bytes()
    for check_id in check_ids:
        file_of(folder, check_id).write_text("")
    return content


# Scripts that are turned off


async def test_a_script_is_critical_while_scripts_are_off_and_a_reload_restores_it(tmp_path):
    saved = script(ServiceID="web", DeregisterCriticalServiceAfter="10m")
    async with started(config(**SCRIPTS), tmp_path) as state:
        await state.register_service(service())
        await state.register_check(saved)
    async with started(folder=tmp_path) as state:
        await asyncio.sleep(700)
        assert critical(state) == {"run": "web"}
        assert "Set enable_script_checks = true and reload the agent" in says(state, "run")[1]
        assert state.checks.get("run").has_result  # so it is reported

        state.follow(config(**SCRIPTS))

        assert state.checks.get("run").definition.args == saved.args
        assert state.checks.get("run").definition.kind == "script"
        assert says(state, "run") == ("critical", "")
        assert not state.checks.overdue()


async def test_a_reload_stops_a_passing_script_and_keeps_its_file(tmp_path):
    async with started(config(**SCRIPTS), tmp_path) as state:
        await state.register_check(script(Status="passing"))
        state.follow(config())
        assert critical(state) == {"run": ""}
        assert state.checks.get("run").runner is None
    async with started(config(**SCRIPTS), tmp_path) as state:
        assert state.checks.get("run").definition.kind == "script"


async def test_a_stopped_script_that_is_deregistered_or_replaced_does_not_return(tmp_path):
    async with started(config(**SCRIPTS), tmp_path) as state:
        await state.register_check(script("gone"))
        await state.register_check(script("other"))
        state.follow(config())
        assert "or deregister the check" in says(state, "gone")[1]

        await state.deregister_check("gone")
        await state.register_check(check("other", **PASSING))
        state.follow(config(**SCRIPTS))

        assert (ids(state)[1], critical(state)) == (["other"], {})
    async with started(config(**SCRIPTS), tmp_path) as state:
        assert ids(state)[1] == ["other"]


# Unreadable files


@pytest.mark.parametrize(("check_id", "owner"), [("service:web", "web"), ("service:db:2", "db")])
async def test_a_default_id_makes_only_its_service_critical(tmp_path, check_id, owner):
    await damaged(tmp_path, check_id)
    async with started(folder=tmp_path) as state:
        assert critical(state) == {check_id: owner}
        assert f"{file_of(tmp_path, check_id)} cannot be read" in says(state, check_id)[1]

        await state.register_service(service(Check=PASSING))
        await state.register_service(service("db", Checks=[PASSING, PASSING]))

        assert says(state, check_id) == ("passing", "")
    async with started(folder=tmp_path) as state:
        assert not critical(state)


async def test_other_ids_make_the_node_critical_until_all_are_registered_again(tmp_path):
    await damaged(tmp_path, "mem", "disk")
    async with started(folder=tmp_path) as state:
        assert "Register it again" in says(state, UNREADABLE)[1]
        await state.register_check(check("mem", **PASSING))
        assert critical(state) == {UNREADABLE: ""}
        assert str(file_of(tmp_path, "disk")) in says(state, UNREADABLE)[1]
        await state.register_check(check("disk", **PASSING))
        assert not critical(state)


@pytest.mark.parametrize("check_id", ["service:web", "mem"])
async def test_an_unreadable_file_is_kept_and_can_be_repaired(tmp_path, check_id):
    content = await damaged(tmp_path, check_id)
    async with started(folder=tmp_path) as state:
        (stand_in,) = critical(state)
        assert "repair the file and restart the agent" in says(state, stand_in)[1]
    assert file_of(tmp_path, check_id).exists()

    file_of(tmp_path, check_id).write_bytes(content)

    async with started(folder=tmp_path) as state:
        state.update_ttl(check_id, Status.PASSING, "")
        assert not critical(state)


async def test_checks_that_are_no_longer_needed_are_removed_as_advised(tmp_path):
    await damaged(tmp_path, "service:web", "mem")
    async with started(folder=tmp_path) as state:
        assert says(state, "service:web")[1].endswith("no longer needed, deregister it.")
        assert f"delete the file and deregister {UNREADABLE}" in says(state, UNREADABLE)[1]

        await state.deregister_check("service:web")
        file_of(tmp_path, "mem").unlink()
        await state.deregister_check(UNREADABLE)

        assert not critical(state)
    async with started(folder=tmp_path) as state:
        assert not critical(state)


async def test_a_configured_check_needs_no_stand_in(tmp_path):
    await damaged(tmp_path, "mem")
    async with started(config(checks=[check("mem", **PASSING)]), tmp_path) as state:
        assert not critical(state)


async def test_a_file_with_another_id_counts_as_unreadable_but_a_stray_one_does_not(tmp_path):
    content = await damaged(tmp_path, "service:web")
    file_of(tmp_path, "service:web").write_bytes(content.replace(b"service:web", b"service:wdb"))
    (tmp_path / "checks" / "notes.txt").write_text("x")
    async with started(folder=tmp_path) as state:
        assert critical(state) == {"service:web": "web"}


async def test_unreadable_maintenance_lasts_until_it_is_disabled(tmp_path):
    async with started(folder=tmp_path) as state:
        await state.register_service(service())
        await maintain_node(state, enable=True)
        await maintain_service(state, "web", enable=True)
        before = critical(state)
    for check_id in before:
        file_of(tmp_path, check_id).write_text("")
    async with started(folder=tmp_path) as state:
        assert critical(state) == before
        await maintain_node(state, enable=False)
        await maintain_service(state, "web", enable=False)
        assert not critical(state)


@pytest.mark.parametrize(("replaces", "checks"), [(False, ["mem"]), (True, [])])
async def test_the_checks_of_an_unreadable_service_wait_for_it(tmp_path, replaces, checks):
    async with started(folder=tmp_path) as state:
        await state.register_service(service())
        await state.register_check(check(ServiceID="web"))
    file_of(tmp_path, "web", "services").write_text("")
    async with started(folder=tmp_path) as state:
        assert ids(state) == ([], [])
    async with started(folder=tmp_path) as state:
        await state.register_service(service(), replace_checks=replaces)
        assert ids(state) == (["web"], checks)
    assert file_of(tmp_path, "mem").exists() is not replaces

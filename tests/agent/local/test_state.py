"""Local state in virtual time: registration, restarts, reloads and maintenance."""

import asyncio
from contextlib import asynccontextmanager
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.decode import Body
from agent.local import state as module
from agent.local.changes import Kind
from agent.local.files import Folder, SavedStatus
from agent.local.maintenance import UnknownServiceError, maintain_node, maintain_service
from agent.local.state import LocalState
from agent.model.definitions import check_definition, service_definition
from agent.model.entries import Status
from gossip.errors import ConfigError, GossipError, LimitError
from tests.support import internals
from tests.support.agents import agent_config, eventually
from tests.support.virtual_time import in_virtual_time
lazy from agent.config.schema import AgentConfig
lazy from agent.model.definitions import CheckDefinition, ServiceDefinition

TTL = {"TTL": "10s"}


def service(name: str = "web", **values: Any) -> ServiceDefinition:
    return service_definition(Body({"Name": name} | values))


def check(name: str = "mem", **values: Any) -> CheckDefinition:
    return check_definition(Body({"Name": name} | TTL | values))


def script(name: str = "run", **values: Any) -> CheckDefinition:
    return check(name, TTL="", Args=["true"], Interval="1h", **values)


def config(
    services: list[ServiceDefinition] | None = None,
    checks: list[CheckDefinition] | None = None,
    **settings: Any,
) -> AgentConfig:
    return agent_config(services=tuple(services or ()), checks=tuple(checks or ()), **settings)


@asynccontextmanager
async def started(
    used: AgentConfig | None = None, folder: Path | None = None
) -> AsyncIterator[LocalState]:
    state = LocalState(used or config(), folder)
    try:
        await state.start()
        yield state
    finally:
        await state.stop()


def ids(state: LocalState) -> tuple[list[str], list[str]]:
    return sorted(state.services), sorted(one.entry.check_id for one in state.checks)


def says(state: LocalState, check_id: str) -> tuple[str, str]:
    found = state.checks.get(check_id)
    assert found is not None
    return str(found.entry.status), found.entry.output


# Registration


async def test_a_service_is_added_and_removed_with_its_checks() -> None:
    async with started() as state:
        await state.register_service(service(Checks=[TTL, TTL]))
        await state.register_check(check(ServiceID="web"))
        await state.register_check(check("disk"))
        await maintain_service(state, "web", enable=True)
        assert ids(state) == (
            ["web"],
            ["_service_maintenance:web", "disk", "mem", "service:web:1", "service:web:2"],
        )
        assert state.services["web"].entry.node == "one"
        await state.deregister_service("web")
        assert ids(state) == ([], ["disk"])


async def test_checks_missing_from_a_new_definition_stay_unless_they_are_to_be_replaced() -> None:
    async with started() as state:
        await state.register_service(service(Checks=[TTL, TTL]))
        await state.register_check(check(ServiceID="web"))
        await maintain_service(state, "web", enable=True)
        await state.register_service(service(Check=TTL))
        assert len(state.checks) == 5
        state.update_ttl("service:web", Status.PASSING, "kept")
        await state.register_service(service(Check=TTL), replace_checks=True)
        assert ids(state)[1] == ["_service_maintenance:web", "service:web"]
        assert says(state, "service:web") == ("passing", "kept")


async def test_deregistration_accepts_an_unknown_id_and_rejects_an_empty_one() -> None:
    async with started() as state:
        await state.deregister_service("nope")
        await state.deregister_check("nope")
        with pytest.raises(GossipError, match=r"^ServiceID missing$"):
            await state.deregister_service("")
        with pytest.raises(GossipError, match=r"^CheckID missing$"):
            await state.deregister_check("")


async def test_a_check_of_an_unknown_service_is_refused() -> None:
    async with started() as state:
        with pytest.raises(GossipError, match=r'^ServiceID "nope" does not exist$'):
            await state.register_check(check(ServiceID="nope"))
        assert ids(state) == ([], [])


async def test_scripts_of_clients_need_their_own_switch() -> None:
    async with started(config(enable_local_script_checks=True)) as state:
        for work in (
            state.register_check(script()),
            state.register_service(service(Check={"Args": ["true"], "Interval": "1h"})),
        ):
            with pytest.raises(GossipError, match="Scripts are disabled on this agent from remote"):
                await work
        assert ids(state) == ([], [])
    async with started(config(enable_script_checks=True)) as state:
        await state.register_check(script())
        assert ids(state) == ([], ["run"])


async def test_the_numbers_of_services_and_checks_are_limited(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "MAX_SERVICES", 1)
    monkeypatch.setattr(module, "MAX_CHECKS", 2)
    async with started() as state:
        await state.register_service(service(Check=TTL))
        await state.register_service(service(Check=TTL))
        with pytest.raises(LimitError, match="this agent has 1 services"):
            await state.register_service(service("api"))
        with pytest.raises(LimitError, match="limit of 2 checks"):
            await state.register_service(service(Checks=[TTL, TTL]))
        await state.register_check(check())
        with pytest.raises(LimitError, match="limit of 2 checks"):
            await state.register_check(check("disk"))
        await state.register_check(check())
        assert state.stats()["refused"] == 3


async def test_every_change_is_queued_for_the_catalog_once() -> None:
    async with started() as state:
        await state.register_service(service(Check=TTL))
        assert [(one.kind, one.id) for one in state.changes.pending()] == [
            (Kind.SERVICE, "web"),
            (Kind.CHECK, "service:web"),
        ]
        for change in state.changes.pending():
            state.changes.settle(change)
        await state.register_service(service(Check=TTL))
        assert len(state.changes) == 0
        await state.register_service(service(Check=TTL, Port=1))
        assert len(state.changes) == 1
        await state.deregister_service("web")
        assert {(one.kind, one.id) for one in state.changes.pending()} == {
            (Kind.SERVICE, "web"),
            (Kind.CHECK, "service:web"),
        }


async def test_adopting_catalog_tags_queues_no_change() -> None:
    async with started() as state:
        await state.register_service(service(Check=TTL, EnableTagOverride=True))
        version = state.changes.version
        state.take_tags("web", ("blue",))
        assert state.services["web"].entry.tags == ("blue",)
        found = state.checks.get("service:web")
        assert found is not None
        assert (found.entry.service_tags, state.changes.version) == (("blue",), version)


# Restarts


async def test_registrations_and_ttl_states_survive_a_restart(
    tmp_path: Path,
) -> None:
    async with started(folder=tmp_path) as state:
        await state.register_service(service(Tags=["a"], Check=TTL))
        await state.register_check(check())
        await state.register_check(check("gone"))
        state.update_ttl("service:web", Status.PASSING, "hello")
        state.update_ttl("gone", Status.PASSING, "")
        await state.deregister_check("gone")
        await maintain_node(state, enable=True, reason="why")
    async with started(folder=tmp_path) as state:
        assert ids(state) == (["web"], ["_node_maintenance", "mem", "service:web"])
        assert says(state, "service:web") == ("passing", "hello")
        assert says(state, "mem") == ("critical", "")
        maintenance = state.checks.get("_node_maintenance")
        assert maintenance is not None
        assert maintenance.entry.notes == "why"
        await state.register_check(check("gone"))
        assert says(state, "gone") == ("critical", "")


async def test_the_configuration_wins_over_what_clients_registered_before_the_restart(
    tmp_path: Path,
) -> None:
    async with started(folder=tmp_path) as state:
        await state.register_service(service(Port=1, Check=TTL))
        state.update_ttl("service:web", Status.WARNING, "hm")
    defined = config([service(Port=2, Check=TTL)])
    async with started(defined, tmp_path) as state:
        assert state.services["web"].entry.port == 2
        assert says(state, "service:web") == ("warning", "hm")
    async with started(folder=tmp_path) as state:
        assert ids(state) == ([], [])


async def test_expired_ttl_states_are_removed_at_startup(
    tmp_path: Path,
) -> None:
    folder = tmp_path / Folder.STATES.value
    async with started(folder=tmp_path) as state:
        await state.register_check(check())
        for name in ("mem", "gone"):
            internals.local_files(state).save_state(name, SavedStatus(Status.PASSING, ""), -60)
    assert len(list(folder.iterdir())) == 2
    async with started(folder=tmp_path) as state:
        assert says(state, "mem") == ("critical", "")
    assert list(folder.iterdir()) == []


async def test_the_check_of_a_service_that_is_gone_is_logged_and_dropped(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with started(folder=tmp_path) as state:
        await state.register_service(service())
        await state.register_check(check(ServiceID="web"))
        await internals.local_files(state).save({(Folder.SERVICES, "web"): None})
    for warnings in (1, 0):
        caplog.clear()
        async with started(folder=tmp_path) as state:
            assert ids(state) == ([], [])
        assert len(caplog.messages) == warnings


async def test_a_registration_that_cannot_be_saved_has_no_effect(tmp_path: Path) -> None:
    (tmp_path / "services").write_text("in the way")
    async with started(folder=tmp_path) as state:
        with pytest.raises(GossipError, match="cannot save the change to disk"):
            await state.register_service(service())
        assert ids(state) == ([], [])


# The configuration


async def test_a_reload_adds_changes_and_removes_and_leaves_the_rest_alone() -> None:
    kept = service("kept", Check=TTL)
    before = config([kept, service("web", Check=TTL), service("old")], [check(), check("disk")])
    async with started(before) as state:
        await state.register_service(service("mine"))
        await state.register_check(check("note", ServiceID="old"))
        state.update_ttl("service:kept", Status.PASSING, "k")
        state.update_ttl("service:web", Status.PASSING, "w")
        runner = state.checks.get("service:kept")
        state.follow(config([kept, service("web", Port=1, Check=TTL), service("new")], [check()]))
        assert ids(state) == (
            ["kept", "mine", "new", "web"],
            ["mem", "service:kept", "service:web"],
        )
        assert state.checks.get("service:kept") is runner
        assert says(state, "service:web") == ("passing", "w")
        assert state.services["web"].entry.port == 1


async def test_a_reload_restores_a_definition_that_a_client_overwrote(tmp_path: Path) -> None:
    defined = config([service(Port=1)])
    async with started(defined, tmp_path) as state:
        await state.register_service(service(Port=2))
        assert state.services["web"].entry.port == 2
        state.follow(defined)
        assert state.services["web"].entry.port == 1
    async with started(folder=tmp_path) as state:
        assert ids(state) == ([], [])


async def test_the_configuration_may_check_a_service_that_a_client_registered(
    tmp_path: Path,
) -> None:
    async with started(folder=tmp_path) as state:
        await state.register_service(service())
    async with started(config(checks=[check(ServiceID="web")]), tmp_path) as state:
        assert ids(state) == (["web"], ["mem"])
        found = state.checks.get("mem")
        assert found is not None
        assert found.entry.service_name == "web"


# Maintenance


async def test_maintenance_adds_a_critical_check_and_is_idempotent() -> None:
    async with started() as state:
        await state.register_service(service())
        await maintain_node(state, enable=True)
        await maintain_service(state, "web", enable=True, reason="upgrade")
        await maintain_service(state, "web", enable=True, reason="another")
        node = state.checks.get("_node_maintenance")
        web = state.checks.get("_service_maintenance:web")
        assert node is not None
        assert web is not None
        assert (node.entry.name, node.entry.status) == ("Node Maintenance Mode", "critical")
        assert node.entry.notes == (
            "Maintenance mode is enabled for this node, but no reason was provided."
            " This is a default message."
        )
        assert (web.entry.name, web.entry.notes) == ("Service Maintenance Mode", "upgrade")
        for _ in range(2):
            await maintain_node(state, enable=False)
            await maintain_service(state, "web", enable=False)
        assert ids(state)[1] == []


async def test_maintenance_of_an_unknown_service_is_an_error() -> None:
    async with started() as state:
        with pytest.raises(UnknownServiceError, match=r'^No service registered with ID "nope"$'):
            await maintain_service(state, "nope", enable=True)


# Services that are critical for too long


def test_a_service_that_is_critical_for_too_long_is_deregistered() -> None:
    async def work() -> None:
        async with started() as state:
            limit = {"DeregisterCriticalServiceAfter": "10m", "TTL": "1m"}
            await state.register_service(service(Check=limit))
            await state.register_service(service("api", Check=limit))
            await state.register_check(check("node", TTL="1m"))
            for _ in range(22):
                state.update_ttl("service:api", Status.WARNING, "")
                assert "web" in state.services
                await asyncio.sleep(29)
            assert ids(state) == (["api"], ["node", "service:api"])
            assert state.stats()["reaped"] == 1

    in_virtual_time(work())


def test_reaping_is_retried_after_a_disk_error_and_counted_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def work() -> None:
        async with started() as state:
            limit = {"DeregisterCriticalServiceAfter": "1m", "TTL": "1m"}
            await state.register_service(service(Check=limit))
            monkeypatch.setattr(internals.local_files(state), "save", refuse)
            await asyncio.sleep(300)
            assert ids(state)[0] == ["web"]
            assert state.stats()["reaped"] == 0
            assert "deregistered" not in caplog.text
            monkeypatch.undo()
            await asyncio.sleep(60)
            assert ids(state)[0] == []
            assert state.stats()["reaped"] == 1
            assert caplog.text.count("deregistered") == 1

    async def refuse(_changes: object) -> None:
        raise GossipError("cannot save the change to disk: it is full")

    in_virtual_time(work())


async def test_counts_use_consuls_names() -> None:
    async with started(config(enable_script_checks=True)) as state:
        await state.register_service(service(Check=TTL))
        await state.register_check(script())
        await state.register_check(check("tcp", TTL="", TCP="127.0.0.1:1", Interval="1h"))
        assert state.counts() == {
            "check_monitors": "1",
            "check_ttls": "1",
            "checks": "3",
            "services": "1",
        }


async def test_a_check_of_an_unknown_service_fails_start_and_reload() -> None:
    wrong = config([service("web")], [check("up", ServiceID="wbe")])
    message = r'check "up": ServiceID "wbe" does not exist \(known services: web\)'
    with pytest.raises(ConfigError, match=message):
        async with started(wrong):
            pass
    right = config([service("web")], [check("up", ServiceID="web")])
    async with started(right) as state:
        renamed = config([service("www")], [check("up", ServiceID="web")])
        with pytest.raises(ConfigError, match="known services: www"):
            state.check_references(renamed)
        await state.register_service(service("web-2"))
        state.check_references(config([service("web")], [check("up", ServiceID="web-2")]))


# What a restart may restore


async def test_the_status_given_at_registration_is_not_restored(tmp_path: Path) -> None:
    probed = check("port", TTL="", TCP="127.0.0.1:1", Interval="1000h", Status="passing")
    async with started(folder=tmp_path) as state:
        await state.register_check(probed)
        for name in ("fresh", "expired"):
            await state.register_check(check(name, TTL="1h", Status="passing"))
        internals.local_files(state).save_state("expired", SavedStatus(Status.PASSING, ""), -60)
    async with started(folder=tmp_path) as state:
        found = [says(state, name)[0] for name in ("port", "fresh", "expired")]
        assert found == ["critical", "passing", "critical"]


@pytest.mark.virtual_time
async def test_a_restart_does_not_extend_a_ttl(tmp_path: Path) -> None:
    async with started(folder=tmp_path) as state:
        await state.register_check(check(TTL="1h"))
        internals.local_files(state).save_state("mem", SavedStatus(Status.PASSING, ""), 2)
    async with started(folder=tmp_path) as state:
        await eventually(lambda: says(state, "mem") == ("critical", "TTL expired"))


async def test_a_status_that_could_not_be_saved_is_saved_when_the_disk_works_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agent.local.files.RETRY_INTERVAL", 0.01)
    async with started(folder=tmp_path) as state:
        await state.register_check(check(TTL="1h"))
        folder = tmp_path / Folder.STATES.value
        folder.write_text("in the way")
        state.update_ttl("mem", Status.WARNING, "first")
        await eventually(lambda: state.stats()["failed_writes"])
        state.update_ttl("mem", Status.WARNING, "last")
        await eventually(lambda: state.stats()["failed_writes"] > 3)
        folder.unlink()
        await eventually(lambda: any("last" in one.read_text() for one in folder.glob("[!.]*")))


async def test_a_failed_registration_leaves_no_service_without_its_checks(tmp_path: Path) -> None:
    async with started(folder=tmp_path) as state:
        (tmp_path / Folder.CHECKS.value).write_text("in the way")
        with pytest.raises(GossipError, match="cannot save"):
            await state.register_service(service(Check=TTL))
    async with started(folder=tmp_path) as state:
        assert ids(state) == ([], [])

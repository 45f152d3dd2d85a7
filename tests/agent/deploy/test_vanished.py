"""An application that deregisters during its deployment, and whose new version may never start."""

import asyncio
import shutil
from unittest.mock import patch

import pytest

from agent.watches.watcher import Watches
from tests import ROOT
from tests.support.web_servers import ID, ROLL, printed

pytestmark = pytest.mark.slow

GATED = f"{ROLL} -retain -healthy=3s -wait=20s"
BY_SERVICE = GATED.replace("-where=app=web", "-service=web")
TTL = {"TTL": "1h", "Status": "passing"}


@pytest.fixture
def web(servers):
    """Two machines with the service ``web``."""
    with patch("agent.check_runners.script.run_program", return_value=0):
        servers.start("web-1", "web-2", enable_script_checks=True)
        for name in ("web-1", "web-2"):
            servers.machines.run(servers.register(name))
        servers.machines.wait(5)
        yield servers


def registers_later(web, seconds, **more):
    """Return a handler that stops the old version, and starts one that needs some time."""
    starting = []

    async def start(name):
        await asyncio.sleep(seconds)
        await web.register(name, **more)

    async def script(name):
        await web.deregister(name)
        starting.append(asyncio.create_task(start(name)))

    return script


def test_a_version_that_never_starts_stops_the_rollout_and_is_not_retained(web):
    web.scripts["web-1"] = web.deregister

    output = web.gossip(f"{GATED} deploy v2", status=2)

    assert 'check "service:web" was removed while the handler ran' in output
    assert "Not retained" in output
    assert web.has_run("v2") == {"web-1"}


@pytest.mark.parametrize("stop", ["stop", "kill"])
@pytest.mark.parametrize("again", [f"-id={ID}", ""], ids=["the same ID", "a new ID"])
def test_neither_a_restart_nor_a_repeat_lets_it_reach_the_next_machine(web, stop, again):
    web.scripts["web-1"] = web.deregister
    web.gossip(f"{GATED} -id={ID} deploy v2", status=2, at="web-2")
    web.scripts.clear()
    getattr(web.machines, stop)("web-1")
    web.machines.start(
        "web-1", join="web-2", tags={"app": "web"}, event_handlers=("latest:deploy=true",)
    )

    web.gossip(f"{GATED} {again} deploy v2", status=2, at="web-2")

    assert web.has_run("v2") == {"web-1"}


def test_a_version_that_registers_and_gives_up_within_the_handler_is_gone_too(web):
    async def script(name):
        await web.deregister(name)
        await web.register(name, Check={"TTL": "1h"})
        await web.deregister(name)

    web.scripts["web-1"] = script

    web.gossip(f"{GATED} deploy v2", status=2)


def test_the_advice_for_an_event_that_removes_the_application_works(web):
    web.scripts |= dict.fromkeys(["web-1", "web-2"], web.deregister)
    output = web.gossip(f"{GATED} deploy off", status=2)
    assert "resume with -healthy=off" in output

    web.gossip(printed(output, "resume").replace("-healthy=3s", "-healthy=off"))

    web.gossip("receipts -where=app=web -expect=off deploy")


def test_a_rollback_passes_the_member_that_has_lost_its_application(web):
    web.scripts["web-1"] = web.deregister
    web.gossip(f"{GATED} deploy v2", status=2)
    web.scripts["web-1"] = web.register

    assert "Done: 2 handled.\n" in web.gossip(f"{GATED} deploy v1")


def test_a_rollback_by_service_reaches_the_member_that_has_lost_it(web):
    web.scripts["web-1"] = web.deregister
    web.gossip(f"{BY_SERVICE} deploy v2", status=2)
    web.restart("web-1")
    assert "web-1" in web.gossip("receipts -service=web -expect=v1 deploy", status=2)
    web.scripts["web-1"] = web.register

    assert "Done: 2 handled.\n" in web.gossip(f"{BY_SERVICE} deploy v1")


def test_a_single_event_reaches_it_too_and_ends_that_if_it_succeeds(web):
    web.scripts["web-1"] = web.deregister
    web.gossip(f"{BY_SERVICE} deploy v2", status=2)
    web.scripts.clear()

    web.failing.add("web-1")
    web.gossip("event -handled -service=web deploy off", status=2)
    web.failing.clear()
    web.gossip("event -handled -service=web deploy off")
    web.machines.wait(1)
    web.machines.kill("web-1")
    web.gossip("event -service=web deploy v3", at="web-2")
    web.restart("web-1")

    assert web.ran["web-1"] == ["v2", "off", "off"]


def test_a_rollback_reaches_it_before_its_handlers_have_started(web):
    load = Watches.open

    async def load_slowly(*arguments):
        await asyncio.sleep(3)
        await load(*arguments)

    web.scripts["web-2"] = web.deregister
    web.gossip(f"{BY_SERVICE} deploy v2", status=2)
    web.scripts.clear()
    web.machines.kill("web-2")
    web.gossip("event -service=^web$ deploy v1")

    with patch.object(Watches, "open", load_slowly):
        web.restart("web-2")

    assert web.has_run("v1") == {"web-1", "web-2"}


def test_a_renamed_service_is_not_selected_by_its_old_name(web):
    async def rename(name):
        await web.deregister(name)
        await web.register(name, "api")

    web.scripts["web-1"] = rename
    web.failing.add("web-2")
    web.gossip(f"{GATED} deploy v2", status=2)
    web.failing.clear()

    web.gossip("event -handled -service=web deploy v3")

    assert web.has_run("v3") == {"web-2"}


@pytest.mark.parametrize("gated", [GATED, BY_SERVICE], ids=["-where", "-service"])
def test_no_further_broken_version_reaches_the_next_machine(web, gated):
    async def give_up(name):
        await web.register(name)
        await asyncio.sleep(1)
        await web.deregister(name)

    for version, script in (("v2", web.deregister), ("v3", None), ("v4", give_up), ("v5", None)):
        web.scripts["web-1"] = script
        web.gossip(f"{gated} deploy {version}", status=2)

    assert not web.ran["web-2"]


def test_a_service_that_went_without_a_gate_fails_no_later_rollout(web):
    web.scripts["web-1"] = web.deregister
    web.gossip("event -handled deploy v2")
    web.scripts.clear()

    web.gossip(f"{GATED} deploy v2")


def test_a_temporary_service_is_no_application(web):
    async def migrate(name):
        await web.register(name, "migration", Check=TTL)
        await web.put(name, "check/pass/service:migration")
        await web.deregister(name, "migration")

    web.machines.run(web.deregister("web-1"))
    web.machines.wait(5)
    web.scripts["web-1"] = migrate

    web.gossip(f"{GATED} deploy v2")


@pytest.mark.parametrize("more", [{}, {"ID": "web-1002"}], ids=["the same ID", "a new ID"])
def test_a_version_may_register_seconds_late(web, more):
    web.scripts["web-1"] = registers_later(web, 8, **more)

    assert "Done: 2 handled.\n" in web.gossip(f"{GATED} deploy v2")


def test_a_version_may_drop_a_sidecar_or_rename_its_service(web):
    async def rename(name):
        await web.register(name, "green")
        await web.deregister(name)

    web.machines.run(web.register("web-1", "sidecar"))
    web.scripts |= {"web-1": lambda name: web.deregister(name, "sidecar"), "web-2": rename}

    web.gossip(f"{GATED} deploy v2")
    web.gossip("receipts -expect=v2 deploy")


@pytest.mark.parametrize("has_check", [True, False])
def test_expect_keeps_the_member_whose_service_the_version_has_removed(web, has_check):
    if not has_check:
        web.machines.run(web.deregister("web-2"))
        web.machines.run(web.put("web-2", "service/register", {"Name": "web"}))
        web.machines.wait(5)
    web.scripts["web-2"] = web.deregister
    web.gossip("event -handled -service=^web$ deploy v2")

    for _ in range(2):
        output = web.gossip("receipts -service=web -expect=v2 deploy", status=2)
        assert 'the service "web" was removed while the handler ran; register it again' in output
        web.restart("web-2")

    web.machines.run(web.register("web-2"))
    web.gossip("receipts -service=web -expect=v2 deploy")


def test_deploying_to_the_member_again_says_that_its_service_is_gone_on_purpose(web):
    web.scripts["web-2"] = web.deregister
    web.gossip("event -handled -service=web deploy v2")
    web.scripts.clear()
    assert "deploy to this member again" in web.gossip(
        "receipts -service=web -expect=v2 deploy", status=2
    )

    web.gossip("event -handled -member=web-2 deploy v2")

    web.gossip("receipts -service=web -expect=v2 deploy")


def test_expect_waits_for_a_version_that_registers_late(web):
    web.scripts["web-2"] = registers_later(web, 8)
    web.gossip("event -handled -service=web deploy v2")

    assert "web-1, web-2" in web.gossip("receipts -service=web -expect=v2 deploy")


def test_a_service_that_an_earlier_event_has_switched_off_does_not_count(web):
    web.scripts["web-2"] = web.deregister
    web.gossip("event -handled -service=web deploy off")
    web.gossip("event -handled -service=web deploy v3")

    web.gossip("receipts -service=web -expect=v3 deploy")


def test_a_service_that_is_scaled_in_after_the_run_does_not_count(web):
    web.scripts["web-2"] = registers_later(web, 1, ID="web-1002")
    web.gossip("event -handled -service=web deploy v1")
    web.scripts.clear()
    web.machines.wait(30)
    web.machines.run(web.deregister("web-2", "web-1002"))

    for _ in range(2):
        web.gossip("receipts -service=web -expect=v1 deploy")
        web.restart("web-2")
    assert "without a check" in web.gossip(f"{GATED} deploy v1")


def die(web, name, *, of_node=False):
    """Let a check fail after a deployment, and remove it."""
    check = "job" if of_node else "service:web"
    if of_node:
        web.machines.run(web.put(name, "check/register", {"Name": "job", **TTL}))
        web.machines.run(web.put(name, "check/register", {"Name": "disk", **TTL}))
    else:
        web.machines.run(web.register(name, Check=TTL))
    web.machines.wait(5)
    web.gossip("event -handled deploy v2")
    web.machines.wait(5)
    web.machines.run(web.put(name, f"check/fail/{check}"))
    web.machines.run(web.put(name, "check/deregister/job") if of_node else web.deregister(name))


@pytest.mark.parametrize("of_node", [False, True])
def test_a_check_that_was_removed_while_critical_counts_until_the_next_run(web, of_node):
    die(web, "web-2", of_node=of_node)

    for _ in range(3):
        assert "was removed while critical" in web.gossip("receipts -expect=v2 deploy", status=2)
        web.restart("web-2")

    web.gossip("event -handled -member=web-2 deploy v2")
    web.gossip("receipts -expect=v2 deploy")


@pytest.mark.parametrize("of_node", [False, True])
def test_an_application_that_dies_in_a_shutdown_may_return_after_the_boot(web, of_node):
    die(web, "web-2", of_node=of_node)
    web.restart("web-2")

    if of_node:
        web.machines.run(web.put("web-2", "check/register", {"Name": "job", **TTL}))
    else:
        web.machines.run(web.register("web-2", ID="web-2"))

    for _ in range(2):
        web.gossip("receipts -expect=v2 deploy")
        web.restart("web-2")


def test_a_file_of_format_1_opens(web):
    web.machines.run(web.deregister("web-2"))
    web.gossip(f"event -handled -id={ID} deploy v2")
    web.machines.stop("web-2")
    shutil.copy(
        ROOT / "tests/data/lost-checks-1", web.machines.data_dir("web-2") / "events/lost-checks"
    )

    web.restart("web-2")

    output = web.gossip("receipts -expect=v2 deploy", status=2)
    assert 'check "service:web" was removed while critical' in output

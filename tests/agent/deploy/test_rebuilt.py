"""A rollout stops at ``web-2``, which then gets an empty disk. Its step is older than its new join."""

import asyncio
from unittest.mock import patch

import pytest

from agent.decode import Body
from agent.model.definitions import service_definition
from tests.agent.released.machines import new_machines

pytestmark = pytest.mark.slow

ID = "7b0e5c52-1d0a-4f6b-9c33-2f4d8e1a6b90"
NAMES = "web-1", "web-2", "web-3"
SLOW_RUN = 5.0


class Site:
    """Three machines with a check. Each set names those whose handler or check behaves so."""

    def __init__(self, machines):
        self.machines = machines
        self.ran = machines.ran
        self.kind = "user"
        self.failing, self.slow, self.sick = set(), set(), set()

    async def handle(self, **arguments):
        await self.machines.handle(**arguments)
        name = self.machines.fleet.loop.here().name
        await asyncio.sleep(SLOW_RUN if name in self.slow else 0)
        return 3 if name in self.failing else 0

    async def check(self, *_, **__):
        return 2 if self.machines.fleet.loop.here().name in self.sick else 0

    def start(self, name):
        check = {"checkid": "app", "args": ["true"], "interval": "2s", "status": "passing"}
        self.machines.start(
            name,
            join=None if name == "web-1" else "web-1",
            event_handlers=(f"{self.kind}:deploy=true",),
            services=(service_definition(Body({"name": "app", "checks": [check]})),),
            enable_local_script_checks=True,
        )
        self.machines.wait(5)

    def start_all(self, kind="user"):
        self.kind = kind
        for name in NAMES:
            self.start(name)

    def rebuild(self, name):
        if name in self.machines.fleet.running:
            self.machines.kill(name)
        self.machines.fleet.disks.wipe(name)
        self.ran[name].clear()
        self.start(name)

    def roll_out(self, flags="", *, status=0, at="web-1"):
        command = f"event -batch=1 -wait=30s -id={ID} {flags} deploy v2"
        return self.machines.gossip(at, command, status=status)

    def fail_and_rebuild(self, flags=""):
        self.failing.add("web-2")
        self.roll_out(flags, status=2)
        self.failing.clear()
        self.rebuild("web-2")

    def repeat(self, payload="v2", *, status=0):
        self.machines.gossip(
            "web-1", f"event -member=web-2 -handled deploy {payload}", status=status
        )


@pytest.fixture
def site():
    with new_machines() as machines:
        site = Site(machines)
        with (
            patch("agent.watches.script.run_program", lambda *_, **rest: site.handle(**rest)),
            patch("agent.check_runners.script.run_program", site.check),
        ):
            yield site


@pytest.mark.parametrize("flags", ["", "-healthy=3s"])
@pytest.mark.parametrize("kind", ["user", "latest"])
def test_a_repeat_lets_the_rollout_finish_and_no_handler_runs_twice(site, kind, flags):
    site.start_all(kind)
    site.fail_and_rebuild(flags)
    site.repeat()

    output = site.roll_out(flags)

    assert "Done: 3 handled." in output
    assert site.ran == {name: ["v2"] for name in NAMES}
    site.machines.gossip("web-1", "receipts deploy")


@pytest.mark.parametrize(("kind", "runs"), [("user", 2), ("latest", 1)])
def test_an_agent_that_joined_after_the_step_sends_it_again(site, kind, runs):
    site.start_all(kind)
    site.fail_and_rebuild()
    site.repeat()

    site.roll_out(at="web-2")

    assert site.ran == {"web-1": ["v2"], "web-2": ["v2"] * runs, "web-3": ["v2"]}


def test_the_retained_event_lets_the_rollout_finish(site):
    site.start_all("latest")
    site.machines.kill("web-2")
    site.machines.until(lambda: site.machines.members("web-1")["web-2"] == "failed")
    site.roll_out("-retain -max-failures=1", status=2)
    site.rebuild("web-2")
    site.machines.until(lambda: site.ran["web-2"])

    output = site.roll_out()

    assert "Done: 3 handled." in output
    assert site.ran == {name: ["v2"] for name in NAMES}


@pytest.mark.parametrize("flags", ["", "-healthy=3s"])
@pytest.mark.parametrize("payloads", [[], ["v1"], ["v2", "v1"]], ids=["none", "other", "undone"])
def test_a_machine_whose_last_run_lacks_the_payload_stays_missed(site, payloads, flags):
    site.start_all()
    site.fail_and_rebuild(flags)
    for payload in payloads:
        site.repeat(payload)

    output = site.roll_out(f"{flags} -max-failures=1", status=2)

    assert "Incomplete: 2 handled, 1 missed." in output
    assert site.ran["web-2"] == payloads


def test_an_older_retained_event_with_the_payload_does_not_count(site):
    site.start_all("latest")
    site.machines.gossip("web-1", "event -retain -handled deploy v2")
    site.fail_and_rebuild()
    site.machines.until(lambda: site.ran["web-2"])

    assert "Incomplete: 2 handled, 1 missed." in site.roll_out("-max-failures=1", status=2)


def test_a_repeat_that_fails_is_no_success(site):
    site.start_all()
    site.fail_and_rebuild()
    site.failing.add("web-2")
    site.repeat(status=2)

    assert "Incomplete: 2 handled, 1 failed." in site.roll_out("-max-failures=1", status=2)


@pytest.mark.parametrize(("failing", "status"), [([], 0), (["web-2"], 2)], ids=["good", "bad"])
def test_the_resume_waits_for_a_repeat_that_still_runs(site, failing, status):
    site.start_all()
    site.fail_and_rebuild()
    site.slow.add("web-2")
    site.failing.update(failing)
    site.machines.gossip("web-1", "event -member=web-2 deploy v2")
    site.machines.until(lambda: site.ran["web-2"])

    output = site.roll_out(status=status)

    assert "missed" not in output
    assert site.ran["web-2"] == ["v2"]


def test_a_repeat_must_pass_the_stored_health_gate(site):
    site.start_all()
    site.fail_and_rebuild("-healthy=3s")
    site.repeat()
    site.sick.add("web-2")

    output = site.roll_out(status=2)

    assert "Stopped: 1 handled, 1 unhealthy, 1 not started." in output


def test_a_member_without_a_step_gets_it_despite_a_single_event_with_the_payload(site):
    site.start_all()
    site.fail_and_rebuild()
    site.machines.gossip("web-1", "event -member=web-2 -member=web-3 -handled deploy v2")

    site.roll_out()

    assert site.ran == {"web-1": ["v2"], "web-2": ["v2"], "web-3": ["v2", "v2"]}


def test_a_data_directory_that_is_lost_after_the_step_gives_no_warning(site):
    site.start_all()
    fleet = site.machines.fleet

    async def replace_agent():
        await fleet.kill("web-2")
        fleet.disks.wipe("web-2")
        await fleet.start("web-2")

    def wait(seconds):
        """The command sleeps while ``web-3`` is in its gate, so ``web-2`` has passed its own."""
        if site.ran["web-3"] and fleet.disks.folder("web-2") == first_folder:
            site.machines.run(replace_agent())
        site.machines.run(asyncio.sleep(seconds))

    first_folder = fleet.disks.folder("web-2")
    with patch.object(site.machines, "wait", wait):
        output = site.roll_out("-healthy=10s")

    assert fleet.disks.folder("web-2") != first_folder
    assert output.splitlines() == [
        f"Rollout ID: {ID}",
        *(f"batch {number} of 3  web-{number} handled" for number in (1, 2, 3)),
        "Done: 3 handled.",
    ]
    assert site.ran == {name: ["v2"] for name in NAMES}

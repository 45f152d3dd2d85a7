"""Installs the agent by hand on two machines with real systemd. `make test-systemd` runs this file.

The scripts in by_hand/ do what docs/reference/systemd.md says in words.
The tests are the steps of one story, so each needs those before it.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.docs.systemd.machines import MAIN_PID, RUNNING, booted_machines
from tests.docs.systemd.validation import validate_and_restart
from tests.support.pages import blocks, page, section

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]

BOTH_ALIVE = "test $(gossip members | grep -c alive) = 2"


def by_hand(name):
    return (Path(__file__).with_name("by_hand") / f"{name}.sh").read_text()


def steps(name, heading):
    return blocks("sh", section(name, heading))


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    with booted_machines(tmp_path_factory.mktemp("by-hand"), {"web-1": 1, "web-2": 2}) as machines:
        yield machines


def handle(machine, command, status=0):
    """Run a command as an event handler, and return what the sender sees."""
    settings = {"event_handlers": [f"user:try={command}"]}
    (machine.root / "etc/gossip-agent/try.json").write_text(json.dumps(settings))
    machine.run("gossip reload")
    return machine.run(f"gossip event -member={machine.name} -handled -wait=1m try v1", status)


def test_the_installed_agents_form_a_pool(machines):
    one, two = machines
    install, create_key, start = map(by_hand, ("install", "create-key", "start"))
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda machine: machine.run(install), machines))
    for machine in machines:
        machine.run(create_key)
    key = "etc/gossip-agent/encrypt.hcl"
    (two.root / key).write_text((one.root / key).read_text())

    for machine in machines:
        machine.run(start)

    one.until(BOTH_ALIVE)
    assert "Gossip: true" in one.run("journalctl -u gossip-agent")


def test_the_service_restarts_after_the_guides_validate(machines):
    one, two = machines

    validate_and_restart(two)

    two.until(BOTH_ALIVE)
    one.until(BOTH_ALIVE)


def test_a_reload_applies_valid_files_only(machines):
    one, two = machines
    reload = by_hand("reload")
    process = one.run(MAIN_PID)
    for machine in machines:
        machine.run(reload)
    one.until("test $(gossip members -detailed | grep -c app=web) = 2")

    one.run("echo 'tags {' >/etc/gossip-agent/rack.hcl")
    one.run("systemctl reload gossip-agent", status=1)
    one.until("journalctl -u gossip-agent | grep rack.hcl")
    assert "rack.hcl" in one.run("gossip reload", status=1)

    one.run("echo 'rack = \"r7\" }' >>/etc/gossip-agent/rack.hcl; systemctl reload gossip-agent")
    two.until("gossip members -detailed | grep rack=r7")
    assert one.run(MAIN_PID) == process


def test_the_handler_of_the_guides_can_write_its_file(machines):
    one, _ = machines

    handle(one, "cat >installed-version")

    assert one.run("cat /var/lib/gossip-agent/installed-version") == "v1\n"


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("touch /srv/version", "Read-only file system"),
        ("systemctl restart web.service", "Interactive authentication required"),
        ("sudo true", 'The "no new privileges" flag is set'),
    ],
)
def test_a_handler_without_rights_fails_as_documented(machines, command, error):
    assert error in handle(machines[0], command, status=2)
    assert f"`{error}`" in page("reference/systemd")


def test_a_rollout_restarts_the_service(machines):
    one, _ = machines
    grant, roll_out = by_hand("grant"), by_hand("roll-out")
    for machine in machines:
        machine.run(grant)
        machine.run("echo v1 >/srv/web/version; systemctl enable --now web")
    one.until(BOTH_ALIVE)

    one.run(roll_out)

    assert [machine.run(RUNNING) for machine in machines] == ["v2\n", "v2\n"]


@pytest.mark.parametrize(
    ("version", "error"), [("../v3", "not a version"), ("broken", "web.service")]
)
def test_a_bad_version_stops_the_rollout(machines, version, error):
    one, two = machines
    roll_out = by_hand("roll-out")

    assert error in one.run(roll_out.replace("v2", version), status=2)

    assert two.run(RUNNING) == "v2\n"


def test_a_rebooted_machine_returns_with_its_version(machines):
    one, two = machines
    grant, reboot = steps("reference/systemd", "Let a handler reboot")
    for machine in machines:
        machine.run(grant)

    one.run(reboot)

    assert (one.boots, two.boots) == (1, 2)
    assert two.run(RUNNING) == "v2\n"
    # The status is 2 because the rollout of the broken version is unfinished.
    assert "v2  handled" in one.run("gossip receipts -member=web-2 deploy", status=2)
    assert "stopped exit=0" in two.run("journalctl -u gossip-agent --boot=-1 --lines=15")


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("touch /srv/version", "Read-only file system"),
        ("systemctl stop web.service", "Interactive authentication required"),
        ("systemctl restart systemd-journald.service", "Interactive authentication required"),
        ("systemd-run true", "Interactive authentication required"),
    ],
)
def test_the_grants_allow_nothing_else(machines, command, error):
    assert error in handle(machines[1], command, status=2)


def test_a_deployment_during_a_shutdown_runs_after_the_boot(machines):
    one, two = machines
    two.run("systemctl stop gossip-agent")
    one.run("gossip event -where=app=web -handled -wait=1m deploy v3")

    two.run("systemctl start gossip-reboot.timer")

    two.until(f"{RUNNING} | grep v3")
    one.until("gossip receipts deploy")


def test_systemd_restarts_a_crashed_agent(machines):
    _, two = machines

    two.run("systemctl kill --kill-whom=main --signal=KILL gossip-agent")

    two.until("systemctl show --property=NRestarts gossip-agent | grep =1")
    two.until(BOTH_ALIVE)


def test_a_retired_machine_stays_out(machines):
    one, two = machines
    (retire,) = steps("guide/operate", "Remove a machine")

    two.run(retire)

    two.until("systemctl is-active gossip-agent | grep -x inactive")
    one.until("gossip members | grep 'web-2.*left'")
    assert two.run("systemctl is-enabled gossip-agent", status=1) == "disabled\n"


def test_the_removal_leaves_nothing(machines):
    _, two = machines

    two.run(*steps("guide/fleet", "Uninstall"))

    assert two.run("find /etc /var/lib -name '*gossip*'") == ""

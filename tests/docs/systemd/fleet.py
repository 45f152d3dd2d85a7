"""Follows docs/fleet.md from the wheel, with real systemd and ssh. `make test-systemd` runs this.

The tests are the steps of one story, so each needs those before it.
"""

import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.docs.systemd.machines import CHECKOUT, MAIN_PID, RUNNING, booted_machines
from tests.support.howto import receiver
from tests.support.pages import blocks, section

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]

(INSTALL,) = blocks("sh", section("fleet", "Install"))
(FOUND,) = blocks("sh", section("fleet", "Found the pool"))
(ADD,) = blocks("sh", section("fleet", "Add machines"))
COPY, JOB = blocks("sh", section("fleet", "Deploy from CI"))
(OPERATE,) = blocks("sh", section("fleet", "Operate it"))
ALL_ALIVE = "test $(gossip members | grep -c alive) = 3"
TRACES = "find /etc /var/lib -name '*gossip*'; grep gossip /etc/passwd /etc/group || true"


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    """Three web servers, and one machine for CI and the chat. They have the wheel, but no source."""
    folder = tmp_path_factory.mktemp("fleet")
    with booted_machines(folder, {"web-1": 1, "web-2": 2, "web-3": 3, "ci": 9}) as machines:
        ci = machines[-1]
        ci.run("python3 -m venv /root/venv; /root/venv/bin/pip wheel -q --no-deps -w /root .")
        ci.run("ssh-keygen -q -t ed25519 -N '' -f /root/key")
        (wheel,) = ci.root.glob("root/*.whl")
        for machine in machines:
            machine.run("install docs/examples/systemd/deploy-web /usr/local/bin/; rm -r ./*")
            machine.run("systemctl enable web; mkdir -p /root/.ssh")
            shutil.copy(wheel, machine.root / CHECKOUT)
            ssh = machine.root / "root/.ssh"
            shutil.copy(ci.root / "root/key", ssh / "id_ed25519")
            shutil.copy(ci.root / "root/key.pub", ssh / "authorized_keys")
            (ssh / "config").write_text("StrictHostKeyChecking accept-new\n")
        ci.run(f"systemd-run --unit=chat python3 -c {shlex.quote(receiver('10.0.0.9'))}")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda machine: machine.run(INSTALL), machines))
        yield machines


def test_ten_commands_set_up_three_machines(machines):
    one, two, *_ = machines

    one.run(f"umask 077\n{FOUND}{ADD}{COPY}")

    two.until(ALL_ALIVE)
    assert len((3 * INSTALL + FOUND + ADD + COPY).replace("\\\n", "").splitlines()) <= 10
    assert two.run("stat -c '%a %U:%G' /etc/gossip-agent/encrypt.hcl") == "640 root:gossip-agent\n"


def test_ci_rolls_out_a_version(machines):
    *web, ci = machines

    ci.run(f"cd /root\n{JOB.replace('30s', '1s')}")

    assert [machine.run(RUNNING) for machine in web] == 3 * ["v2\n"]


def test_the_chat_hears_of_a_failure(machines):
    _, two, three, ci = machines

    three.run("systemctl kill --signal=STOP gossip-agent")
    ci.until("journalctl -u chat | grep 'Open in prod: web-3'")

    three.run("systemctl kill --signal=CONT gossip-agent")
    ci.until("journalctl -u chat | grep 'Resolved in prod: web-3'")
    two.until(ALL_ALIVE)


def test_the_key_is_rotated(machines):
    two = machines[1]
    old = two.run("cut -s -d'\"' -f2 /etc/gossip-agent/encrypt.hcl").strip()
    assert old in two.run("gossip keyring -list")

    two.run(OPERATE)

    assert old not in two.run("gossip keyring -list")


def test_the_first_machine_returns_from_a_reboot(machines):
    one, two, three, ci = machines

    one.run("touch /run/old-boot; systemctl --no-block reboot")

    one.until("test ! -e /run/old-boot; systemctl is-active gossip-agent")
    two.until(ALL_ALIVE)
    ci.run(f"cd /root\n{JOB.replace('30s', '1s').replace('v2', 'v3')}")
    assert [machine.run(RUNNING) for machine in (one, two, three)] == 3 * ["v3\n"]


def test_the_same_commands_change_nothing(machines):
    *web, _ = machines
    state = f"{MAIN_PID}; find /etc -path '*gossip*' -type f -printf '%p %C@\\n'"
    web[0].run("echo '# a comment' >>/etc/gossip-agent/agent.hcl")
    before = [machine.run(state) for machine in web]

    web[0].run(FOUND + ADD)

    assert [machine.run(state) for machine in web] == before


def test_a_removed_machine_keeps_nothing_and_can_be_invited_again(machines):
    one, _, three, _ = machines
    for heading in ("Retire a machine", "Remove it all"):
        three.run(*blocks("sh", section("systemd", heading)))
    assert three.run(TRACES) == ""
    three.run("systemctl stop web; rm -r /srv/web")

    one.run(ADD)

    three.until(f"{RUNNING} | grep v3")


@pytest.mark.parametrize(
    ("program", "error"),
    [
        ("sudo -u nobody gossip", "needs root"),
        ("/root/venv/bin/pip install -q *.whl; /root/venv/bin/gossip", "user cannot run"),
    ],
)
def test_a_refusal_leaves_nothing_behind(machines, program, error):
    ci = machines[-1]

    assert error in ci.run(f"{program} init -datacenter=test", status=1)

    assert ci.run(TRACES) == ""


@pytest.mark.parametrize("flag", ["-bind=10.0.0.77", "-log-file=/var/log/agent.log"])
def test_a_flag_that_would_fail_the_start_is_refused(machines, flag):
    ci = machines[-1]

    assert flag.split("=")[0] in ci.run(f"gossip init -datacenter=test {flag}", status=1)

    assert ci.run(TRACES) == ""


def test_a_failed_start_gives_the_agents_reason_and_can_be_repeated(machines):
    ci = machines[-1]
    ci.run("systemd-run --unit=other --socket-property=ListenStream=8301 true")

    assert "in use" in ci.run("gossip init -datacenter=test", status=1)

    ci.run("systemctl stop other.socket; gossip init -datacenter=test")


def test_later_rights_take_effect_whatever_their_names(machines):
    ci = machines[-1]
    folder = shlex.quote('/srv/a "b" %n \\ $c:é')
    (ci.root / "srv/try").write_text(f"touch {folder}/file && ! touch /opt/file")
    ci.run("""echo 'event_handlers = ["user:try=sh /srv/try"]' >/etc/gossip-agent/try.hcl""")

    output = ci.run(f"gossip init -datacenter=test -may-write={folder} -may-write=/opt")

    assert "cannot write to /opt" in output
    assert "systemctl restart gossip-agent" in output
    ci.run("systemctl restart gossip-agent; gossip event -handled -wait=1m try")


def test_what_the_services_user_cannot_reach_is_named(machines):
    ci = machines[-1]
    own = "/etc/gossip-agent/own.hcl"
    ci.run(f"""umask 077; echo 'event_handlers = ["user:x=/root/venv/bin/pip"]' >{own}""")

    assert f"cannot read {own}" in ci.run("gossip init -datacenter=test", status=1)

    output = ci.run(f"chmod 644 {own}; gossip init -datacenter=test -may-restart=wbe")
    assert "cannot run /root/venv/bin/pip" in output
    assert "no wbe.service" in output


def test_ci_can_be_added_later(machines):
    ci = machines[-1]

    assert "systemctl restart gossip-agent" in ci.run("gossip init -ci=deploy")

    assert "403" in ci.run("systemctl restart gossip-agent; gossip event deploy", status=1)

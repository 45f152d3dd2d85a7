"""``gossip init``: checks, closed local access, and what CI may see and call."""

import os
import subprocess

import pytest

from agent.commands import init as command
from agent.commands.setup import service
from agent.commands.setup.files import File
from agent.commands.setup.guards import timer_warnings
from agent.commands.support.base import CommandError, Context
from agent.config.parse import parse
from agent.daemon.reload import RELOADABLE
from agent.flags import parse_flags
from agent.tls.https import names_in
from tests.agent.commands.fake_agent import Answer

pytestmark = pytest.mark.slow

POOL = ("-datacenter=prod", "-bind=127.0.0.1")
READS_CHECKS = r" service \"\" { policy = \"read\" }"


@pytest.fixture
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("g")  # short enough for a socket


@pytest.fixture
def init(gossip, folder):
    return lambda *flags: gossip("init", f"-dir={folder}", *flags)


def read(folder):
    return parse([f"-config-dir={folder}"])


SYSTEMCTL = """#!/bin/sh
case "$*" in
is-active*) echo "$2"; exit $STATUS ;;
*NRestarts*) echo "$COUNT" ;;
*ActiveEnterTimestamp*) date -d "$AGE seconds ago" '+%a %F %T %Z' ;;
esac
"""
CHECK_OF_0_7_0 = r"""# Critical unless the unit is active.
checks = [{ name = "web.service", args = ["/bin/sh", "-c", "systemctl is-active \"$1\" || exit 2", "sh", "web.service"], interval = "5s" }]

# Only files may define a check that runs a program. Clients of the HTTP API may not.
enable_local_script_checks = true
"""


@pytest.mark.parametrize(
    ("status", "count", "age", "result"),
    [
        (0, "0", 0, 0),  # the handler has just restarted it
        (1, "0", 0, 2),
        (3, "0", 0, 2),
        (0, "", 0, 0),  # not a service
        (0, "7", 0, 2),
        (0, "7", 12, 0),
        (0, "7", -3600, 0),  # the clock was set back
    ],
)
def test_a_unit_is_critical_unless_it_is_active_and_steady(
    init, folder, tmp_path, *, status, count, age, result
):
    """tests/docs/systemd/fleet.py runs the check under real systemd."""
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)

    assert "no check" not in init(*POOL, r"-check=a\x2db", r"-check=a\x2db.service").err

    config = read(folder)
    (check,) = config.checks
    unit = {"STATUS": str(status), "COUNT": count, "AGE": str(age)}
    environment = os.environ | unit | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "TZ": "XYZ-9"}
    done = subprocess.run(check.args, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (result, "")
    assert done.stdout.startswith(r"a\x2db.service")
    assert ("restarts by systemd: 7" in done.stdout) == (status == 0 and result == 2)
    assert (config.enable_local_script_checks, config.enable_script_checks) == (True, False)


def test_a_check_of_0_7_0_is_kept_and_its_successor_named(init, folder):
    path = folder / "check-web.service.hcl"
    assert "is kept" not in init(*POOL, "-check=web").err
    path.write_text(CHECK_OF_0_7_0)

    result = init(*POOL, "-check=web")

    assert (result.code, path.read_text()) == (0, CHECK_OF_0_7_0)
    assert "none was changed" in result.out
    assert f"{path} is kept" in result.err
    path.unlink()
    assert "is kept" not in init(*POOL, "-check=web").err
    assert "NRestarts" in path.read_text()


def test_report_checks_can_be_added_later_and_left_out_again(init, folder):
    init(*POOL)

    added = init(*POOL, "-report-checks=1m")

    assert (added.code, read(folder).report_checks) == (0, 60)
    assert f"Wrote {folder}/report-checks.hcl\n" in added.out
    assert "none was changed" in init(*POOL, "-report-checks=1m").out
    assert "none was changed" in init(*POOL).out


def test_a_url_stays_secret(init, folder):
    urls = ["http://u:hush@127.0.0.1:9/hush", "http://127.0.0.1:9/?hush"]
    flags = (*POOL, *(f"-check={url}" for url in urls))

    results = [init(*flags, "-dry-run"), init(*flags), init(*flags)]

    assert [result.code for result in results] == [0, 0, 0]
    assert "hush" not in "".join(result.out + result.err for result in results)
    assert [check.url for check in read(folder).checks] == urls
    assert not read(folder).enable_local_script_checks
    assert {path.stat().st_mode & 0o777 for path in folder.glob("check-*")} == {0o600}


@pytest.mark.parametrize("value", ["htp://a/hush", "hush:8080", "../hush", "hush;x", "hush" * 99])
def test_a_bad_check_writes_nothing(init, folder, value):
    result = init(*POOL, f"-check={value}")

    assert (result.code, list(folder.iterdir())) == (1, [])
    assert "flag -check: takes a unit" in result.err
    assert "hush" not in result.err


def test_a_check_that_the_agent_would_refuse_writes_nothing(init, folder):
    (folder / "own.hcl").write_text("enable_local_script_checks = false")

    assert "enable_local_script_checks" in init(*POOL, "-check=web").err
    assert [path.name for path in folder.iterdir()] == ["own.hcl"]


def test_only_settings_without_any_check_get_the_warning(init, folder):
    assert "no check" in init(*POOL).err
    (folder / "web.hcl").write_text('service { name = "web" check { ttl = "1m" } }')
    assert "no check" not in init(*POOL).err


@pytest.mark.parametrize("handlers", [[], ["-event-handler=latest:deploy=true"]])
def test_a_server_is_warned_of_missing_checks_only_if_it_deploys(init, handlers):
    result = init(*POOL, "-server", "-bootstrap", *handlers)
    assert (result.code, "no check" in result.err) == (0, bool(handlers))


@pytest.mark.parametrize("later", [("-ci=deploy",), (*POOL, "-root-only", "-ci=deploy")])
def test_root_only_closes_local_access_and_admits_ci_later(init, folder, later):
    assert init(*POOL, "-root-only").code == 0
    assert (read(folder).http_tokens, read(folder).http_config.trust_local) == ((), False)

    assert init(*later).code == 0
    assert [token.name for token in read(folder).http_tokens] == ["ci"]
    assert init(*POOL, "-root-only").code == 0


def test_root_only_does_not_override_explicit_trust(init):
    result = init(*POOL, "-root-only", "-hcl=http_tokens=[] http_config { trust_local=true }")

    assert "flag -root-only: cannot be combined" in result.err


def test_allowed_hosts_go_into_a_new_certificate(init, folder):
    hosts = ("Deploy.example.com.", "192.0.2.1", "2001:db8:0::1", "*.example.com")
    init(*POOL, *(f"-allow-host={host}" for host in hosts))

    assert "not valid for" not in init("-ci=deploy").err
    assert names_in((folder / "ci/agent-key.pem").read_bytes()) == {
        "localhost", "127.0.0.1", "deploy.example.com", "192.0.2.1", "2001:db8::1",
    }  # fmt: skip

    (folder / "own.hcl").write_text('http_config { allow_hosts = ["new.example.com"] }')
    kept = init("-ci=deploy")
    assert kept.code == 0
    assert "is not valid for new.example.com." in kept.err


def test_a_new_token_reads_checks_and_one_of_0_6_0_is_kept(init, folder):
    assert "not told which check" not in init(*POOL, "-ci=deploy").err
    text = (folder / "ci.hcl").read_text()
    assert READS_CHECKS in text
    (folder / "ci.hcl").write_text(text.replace(READS_CHECKS, ""))

    result = init(*POOL, "-ci=deploy")

    assert "none was changed" in result.out
    assert "not told which check" in result.err


@pytest.fixture
def start(fake, monkeypatch):
    """Runs the last step of ``init -ci``, at an agent that reports this HTTPS port."""

    def run(port, *, newer=()):
        warnings = "" if port > 0 else "HTTPS is not served: cannot bind ports.https: in use"
        own = {"Config": {"Ports": {"HTTPS": port}}, "Stats": {"agent": {"warnings": warnings}}}
        fake.answer("/v1/agent/self", Answer.of(own))
        files = [File(service.CONFIG_DIR / name, "") for name in newer]
        monkeypatch.setattr(service, "start", lambda _: files)
        monkeypatch.setattr(command, "await_agent", lambda *_, **__: 1)
        config = parse(["-dev", f"-http-port={fake.server.server_address[1]}"])
        context = Context(parse_flags(command.COMMAND.flags, ["-ci=deploy"]), [])
        return command._start(context, [], config, must_join=False)  # noqa: SLF001 - needs no root

    return run


def test_init_fails_if_https_is_not_served(start):
    assert "Live members: 1" in start(8501)
    assert "Until that restart, the agent does not serve CI" in start(-1, newer=["ci.hcl"])
    with pytest.raises(CommandError, match=r"HTTPS is not served: cannot bind ports\.https"):
        start(-1)


@pytest.mark.parametrize(
    ("newer", "advice"),
    [
        (["check-web.service.hcl", "report-checks.hcl", "notify.hcl"], "sudo gossip reload"),
        (["check-web.service.hcl", "root-only.hcl"], "sudo systemctl restart gossip-agent"),
    ],
)
def test_a_restart_is_advised_only_if_a_reload_is_not_enough(start, capsys, newer, advice):
    start(8501, newer=newer)

    (note,) = capsys.readouterr().err.splitlines()
    assert note.endswith(advice)


def test_a_reload_is_enough_for_the_checks_and_receivers_of_a_later_run(init, folder):
    init(*POOL)
    before = read(folder)
    (folder / "data").mkdir(exist_ok=True)
    (folder / "data/node-id").write_text("")

    result = init(*POOL, "-check=web", "-report-checks=1m", "-notify=http://127.0.0.1:1/")

    assert "if the agent runs, reload it" in result.err
    changed = {key for key, value in vars(read(folder)).items() if value != getattr(before, key)}
    assert {"checks", "report_checks", "notify"} <= changed <= RELOADABLE


def test_checks_that_only_alert_are_no_gate(init):
    result = init(*POOL, '-hcl=check { name="backup" ttl="25h" alert_only=true }')

    assert "have only checks with alert_only, so a deployment's -healthy" in result.err


def test_a_unit_that_a_timer_starts_gets_a_warning(tmp_path, monkeypatch):
    program = tmp_path / "systemctl"
    program.write_text("""#!/bin/sh
case "$*" in
*TriggeredBy\\ backup.service) echo backup.path nightly.timer ;;
*TriggeredBy\\ web.service) echo web.socket ;;
esac
""")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    (warning,) = timer_warnings(["web", "backup", "backup.timer", "http://127.0.0.1/"])

    assert "nightly.timer starts backup.service" in warning
    assert "remove /etc/gossip-agent/check-backup.service.hcl" in warning

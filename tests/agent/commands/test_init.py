"""``gossip init`` writes what the agent reads back, and replaces nothing."""

import json
import os
import shlex
import stat

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.commands.keygen import new_key
from agent.commands.setup.files import File, create
from agent.commands.setup.hcl_text import to_hcl
from agent.commands.setup.invitation import Invitation
from agent.config.files import read_document
from agent.config.parse import parse
from gossip.system.records import checked_line
from tests.support.own_network import run_in_own_network

KEY = new_key()
URL = "http://127.0.0.1:9/hush"
PROD = "-datacenter=prod"


@pytest.fixture
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("i") / "p"  # short enough for a socket


@pytest.fixture
def init(gossip, folder):
    return lambda *flags: gossip("init", f"-dir={folder}", *flags)


@pytest.fixture
def invited(tmp_path):
    def flag(key=KEY, seed="127.0.0.1:1", datacenter="prod"):
        receiver = {"url": URL, "headers": {"X-Key": "hush"}}
        (tmp_path / "line").write_text(Invitation(datacenter, key, (seed,), (receiver,)).encode())
        return f"-invitation={tmp_path / 'line'}"

    return flag


def read(folder):
    return parse([f"-config-dir={folder}"])


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


PIECES = st.sampled_from(["${", "}", "$", "{", '"', "\\", "\n", "a", "true", "e", "\ue000", "#"])


@given(st.text() | st.lists(PIECES).map("".join))
def test_any_text_stays_text_in_hcl(text):
    values = {"tags": {text: text}, "list": [text, text]}

    assert read_document(to_hcl(values).encode(), "hcl") == (values, [])


def test_the_files_mean_what_the_flags_mean(init, folder):
    flags = (
        PROD, "-server", "-tag=a=b=c", "-node-meta=rack:1", "-dns-port=-1", "-http-port=1234",
        "-allow-host=web", f"-encrypt={KEY}", f"-notify={URL}", '-hcl=session_ttl_min="3s"',
        '-event-handler=latest:deploy=echo "${V:-"x"}" \\',
    )  # fmt: skip

    assert init(*flags).code == 0
    assert read(folder) == parse(
        [*flags, f"-data-dir={folder}/data", "-rejoin", "-expect-back=10m"]
    )


@pytest.mark.parametrize("umask", [0, 0o077])
def test_secrets_are_private_and_never_shown(init, folder, umask):
    flags = (
        PROD, f"-encrypt={KEY}", f"-notify={URL}", "-rpc-auth=hush", '-hcl=acl_token="hush"',
        "-retry-join=exec=echo hush",
    )  # fmt: skip
    dry = init(*flags, "-dry-run")
    assert 'datacenter = "prod"' in dry.out
    assert not folder.exists()
    before = os.umask(umask)
    try:
        real = init(*flags)
    finally:
        os.umask(before)
    other = init(*(flag.replace("hush", "hush2") for flag in flags))

    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (folder, *folder.iterdir())}
    assert (modes.pop("p"), modes.pop("agent.hcl"), set(modes.values())) == (0o755, 0o644, {0o600})
    assert other.code == 1
    public = "".join(r.out + r.err for r in (dry, real, other)) + (folder / "agent.hcl").read_text()
    assert "hush" not in public
    assert KEY not in public


def test_a_repeat_removes_the_second_link_that_a_killed_run_left(init, folder):
    init(PROD)
    before = contents(folder)
    link = folder / ".encrypt.hcl.0123abcd.new"
    link.hardlink_to(folder / "encrypt.hcl")

    assert init(PROD, "-dry-run").code == 0
    assert link.exists()
    assert init(PROD).code == 0
    assert contents(folder) == before


def test_a_repeat_keeps_what_only_resembles_such_a_link(init, folder):
    init(PROD)
    key = folder / "encrypt.hcl"
    for name in (".encrypt.hcl.1", ".encrypt.hcl.backup.new", ".agent.hcl.0123abcd.new"):
        (folder / name).hardlink_to(key)
    (folder / ".encrypt.hcl.0123abcd.new").write_bytes(key.read_bytes())
    (folder / ".encrypt.hcl.4567abcd.new").symlink_to(key)
    before = contents(folder)

    assert init(PROD).code == 0
    assert contents(folder) == before


def test_a_repeat_keeps_the_target_of_a_key_that_is_a_symbolic_link(init, folder):
    init(PROD)
    key = folder / "encrypt.hcl"
    key.symlink_to(key.rename(folder / ".encrypt.hcl.0123abcd.new"))
    before = contents(folder)

    assert init(PROD).code == 0
    assert contents(folder) == before


def test_a_run_can_be_repeated_after_any_of_its_files(init, folder):
    flags = (PROD, "-bind=127.0.0.1", "-ci=deploy", f"-notify={URL}", "-format=json")
    written = json.loads(init(*flags).out)["Written"]
    for done in range(len(written) + 1):
        for path in written[done:]:
            (folder / path).unlink()
        before = contents(folder)

        assert json.loads(init(*flags).out)["Written"] == written[done:]
        assert before.items() <= contents(folder).items()


def test_an_edited_file_is_reported_and_nothing_is_written(init, folder):
    init(PROD)
    with (folder / "agent.hcl").open("a") as file:
        file.write('acl_token = "hush"\n')
    before = contents(folder)

    result = init(PROD, "-tag=app=web", f"-notify={URL}")

    assert (result.code, contents(folder)) == (1, before)
    assert 'it lacks: tags = { app = "web" }' in result.err
    assert "hush" not in result.err


def test_a_file_of_a_simultaneous_run_is_not_replaced(folder):
    create(File(folder / "key", "first"), None)

    with pytest.raises(FileExistsError):
        create(File(folder / "key", "second"), None)
    assert contents(folder) == {folder / "key": b"first"}


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ((), "name a new pool"),
        (("-datacenter=",), "empty value"),
        (("-datacenter=a b",), "flag -datacenter"),
        ((PROD, "-datacenter=test"), "given twice"),
        ((PROD, "-dir=", "-dry-run"), "empty value"),
        ((PROD, "-tag=app="), "empty value"),
        ((PROD, "-tag=app"), "flag -tag"),
        ((PROD, "-node=\udcff"), "UTF-8"),
        ((PROD, "-dev"), "keeps nothing"),
        ((PROD, "-http-port=0"), "0 disables"),
        ((PROD, "-may-write=/srv/web"), "-dir installs none"),
        ((PROD, "-event-handler=nonsense=true"), "flag -event-handler"),
    ],
)
def test_bad_flags_write_nothing(init, folder, flags, reason):
    result = init(*flags)

    assert (result.code, folder.exists()) == (1, False)
    assert reason in result.err


def test_own_files_override_defaults_but_not_flags(init, folder):
    folder.mkdir()
    (folder / "own.json").write_text(json.dumps({"expect_back": "1m", "encrypt": KEY}))

    assert "another file" in init(PROD, "-expect-back=2m").err
    assert init(PROD).code == 0
    assert (read(folder).expect_back, read(folder).encrypt) == (60, KEY)


def test_an_own_file_may_be_added_between_two_runs(init, folder):
    init(PROD)
    (folder / "own.hcl").write_text('expect_back = "1m"')

    assert init(PROD).code == 0


def test_a_newer_invitation_of_the_pool_changes_nothing(init, folder, invited):
    assert init(invited()).code == 0
    config, rotated = read(folder), new_key()
    assert (config.datacenter, config.encrypt, config.retry_join) == ("prod", KEY, ("127.0.0.1:1",))
    assert [(one.url, one.headers) for one in config.notify] == [(URL, (("X-Key", "hush"),))]
    create(File(config.keyring_path("local"), json.dumps([rotated])), None)
    before = contents(folder)

    assert init(invited(rotated, "127.0.0.1:2")).code == 0
    assert "another gossip key" in init(invited(new_key())).err
    assert "agent.hcl differs" in init(invited(datacenter="test")).err
    assert 'is for "prod"' in init(invited(), "-datacenter=test").err
    assert contents(folder) == before


def test_a_certificate_is_renewed_beside_edited_files(init, folder):
    assert "add -datacenter" in init("-ci=deploy").err
    init(PROD, "-bind=127.0.0.1", "-ci=deploy")
    for name in ("agent.hcl", "ci.hcl"):
        with (folder / name).open("a") as file:
            file.write('log_level = "debug"\n')
    before = contents(folder)
    certificates = set(folder.glob("ci/*.pem"))
    for path in certificates:
        path.unlink()

    assert "ci.hcl differs" in init("-ci=other").err
    renewal = init("-ci=deploy")
    assert (renewal.code, "Invite" in renewal.out) == (0, False)
    assert {path for path, _ in contents(folder).items() - before.items()} == certificates


@pytest.mark.parametrize(
    ("owner", "reason"),
    [({"datacenter": "dc1", "keys": ["a"]}, '"dc1"'), ({"datacenter": "prod"}, "without a gossip")],
)
def test_an_agent_that_has_run_is_not_moved_to_another_pool(init, folder, owner, reason):
    create(File(folder / "data/owner", checked_line({"name": "a"} | owner).decode()), None)

    assert reason in init(PROD).err
    assert not list(folder.glob("*.hcl"))


def test_the_founder_accepts_its_own_invitation(init, stdin):
    init(PROD, f"-encrypt={KEY}", f"-notify={URL}")
    stdin(Invitation("prod", KEY, ("127.0.0.1:1",), ({"url": URL},)).encode().encode())

    assert init("-invitation=-").code == 0


def test_the_next_commands_survive_both_shells(init):
    handler = "-event-handler=latest:ship=./ship 'a b' >$HOME/x"

    result = init(PROD, "-tag=app=web", handler, "-format=json")

    _, invite, deploy = json.loads(result.out)["Next"]
    assert shlex.split(" ".join(shlex.split(invite.partition(" HOST ")[2])))[-1] == handler
    assert deploy.endswith("-where=app=web -retain -batch=1 -healthy=30s -wait=5m ship VERSION")
    assert "give its full path" in result.err


def test_keys_keep_the_order_of_0_8_0_so_that_a_repeat_accepts_its_files(init, folder):
    flags = ["-log-json", "-enable-local-script-checks", "-event-handler=latest:deploy=/bin/true"]
    flags += ["-event-retention=2h", "-retry-join=127.0.0.1:1", "-bind=127.0.0.1", "-tag=app=web"]

    assert init(PROD, f"-encrypt={KEY}", *flags).code == 0

    document, _ = read_document((folder / "agent.hcl").read_bytes(), "hcl")
    assert list(document) == [
        *("datacenter", "tags", "bind_addr", "retry_join", "rejoin_after_leave", "event_retention"),
        *("event_handlers", "enable_local_script_checks", "data_dir", "expect_back", "log_json"),
    ]


def test_the_help_shows_the_command_for_every_machine(gossip):
    result = gossip("init", "-help")

    for text in ("-encrypt-file=key -retry-join=", "-encrypt-file=<", "-expect-back=<"):
        assert text in result.out + result.err


def test_the_next_commands_repeat_the_pools_settings_and_all_tags(init):
    shared = ["-retry-join=127.0.0.1:1", "-expect-back=0", "-log-json", "-rejoin=false"]
    shared += ["-tag=tier=web", "-tag=area=a"]
    own = ["-node=a", "-bind=127.0.0.1", "-server", f"-encrypt={KEY}", "-retry-join=exec=echo hush"]

    result = init(PROD, *shared, *own, f"-notify={URL}", "-format=json")

    _, invite, deploy = json.loads(result.out)["Next"]
    assert shlex.split(invite.partition("-invitation=- ")[2])[1:] == shared
    selectors = {word for word in deploy.split() if "-where" in word}
    assert selectors == {"-where=tier=web", "-where=area=a"}
    assert "(add -retry-join yourself" in init(PROD, *shared, *own, f"-notify={URL}").out


def test_the_announced_address_is_printed(init):
    assert "would announce 127.0.0.7" in init(PROD, "-bind=127.0.0.7", "-dry-run").out
    assert "announces 127.0.0.7" in init(PROD, "-bind=127.0.0.7").out


def test_an_invitation_to_the_service_itself_is_refused(gossip, invited):
    result = gossip("init", invited(seed="127.0.0.1:8301"), "-dry-run")

    assert result.code == 1
    assert "only to this machine" in result.err


def test_a_folder_may_be_meant_for_another_machine_so_it_gets_a_warning(init, invited):
    invitation = invited(seed="127.0.0.1:8301")

    for flag in ("-serf-lan-port=8311", "-bind=127.0.0.2"):
        assert "only to this machine" not in init(invitation, flag, "-dry-run").err
    result = init(invitation)

    assert result.code == 0
    assert "only to this machine" in result.err


def test_a_new_pool_names_the_secrets_of_an_image(init, folder, invited):
    flags = ("-bind=127.0.0.1", "-ci=deploy")
    assert "Kept" not in init(invited(), *flags).err + init(invited(), *flags).err

    refusal = init("-datacenter=staging", *flags)
    (folder / "agent.hcl").unlink()
    second = init("-datacenter=staging", *flags)

    assert (refusal.code, second.code) == (1, 0)
    for name in ("encrypt.hcl", "notify.hcl", "join.hcl", "ci/ci.token", "ci/agent-key.pem"):
        assert str(folder / name) in refusal.err
        assert f"Kept {folder / name}" in second.err
    assert KEY not in refusal.err + second.err


@pytest.mark.parametrize(
    ("flags", "warning"),
    [
        (("-event-handler=user:a=/bin/true\r",), "carriage return"),
        (("-tag=app=web", "-tag=app=api"), "only the last counts"),
        (("-event-handler=latest:deploy=/bin/true",), "no time limit"),
    ],
)
def test_doubtful_flags_get_a_warning(init, flags, warning):
    result = init(PROD, *flags)

    assert result.code == 0
    assert warning in result.err


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_an_editors_encoding_is_no_difference(init, folder, encoding):
    init(PROD)
    (folder / "agent.hcl").write_text((folder / "agent.hcl").read_text(), encoding)

    assert init(PROD).code == 0


def test_root_is_warned_in_a_users_folder(init, folder, monkeypatch):
    folder.mkdir()
    if os.geteuid() == 0:
        os.chown(folder, 1234, -1)
    monkeypatch.setattr(os, "geteuid", lambda: 0)

    assert f"chown {folder.stat().st_uid} {folder}/encrypt.hcl" in init(PROD, "-dry-run").err


@pytest.mark.system
def test_a_machine_with_two_networks_takes_the_one_of_its_seeds():
    run_in_own_network("hosts", "tests/agent/commands/two_networks_cases.py", within=100)


def test_an_address_that_the_machine_lacks_gets_a_warning(init):
    assert "does not have 192.0.2.77" in init(PROD, "-bind=192.0.2.77").err


def test_a_key_from_the_data_directory_is_not_called_new(init, folder):
    (folder / "data").mkdir(parents=True)
    keyring = parse([f"-data-dir={folder / 'data'}"]).keyring_path("local")
    keyring.parent.mkdir(exist_ok=True)
    keyring.write_text(json.dumps([KEY]))

    said = init(PROD, "-bind=127.0.0.1", "-retry-join=127.0.0.2").err

    assert f"takes the gossip key of {keyring}" in said
    assert "new key" not in said


def test_another_pool_is_told_of_commands_and_urls_with_credentials(init):
    init(PROD, "-bind=127.0.0.1", "-retry-join=exec=echo hush", "-check=http://u:p@127.0.0.1/")

    said = init("-datacenter=staging", "-bind=127.0.0.1").err

    assert "retry_join.hcl" in said
    assert "check-http-" in said


def test_a_host_that_no_certificate_can_name_gets_a_warning(init):
    said = init(PROD, "-bind=127.0.0.1", "-ci=deploy", "-allow-host=deploy.test:8501").err

    assert "deploy.test:8501 is not in the certificate" in said


def test_the_reconnect_timeouts_are_written(init, folder):
    code, _, err = init(PROD, "-reconnect-timeout=10m", "-reconnect-timeout-wan=9h")

    assert code == 0, err
    assert (read(folder).reconnect_timeout, read(folder).reconnect_timeout_wan) == (600, 9 * 3600)


def test_the_flag_for_serfs_keyring_is_refused_with_advice(init, folder):
    code, _, err = init(PROD, "-keyring-file=/nonexistent/keys")

    assert (code, folder.exists()) == (1, False)
    assert "serf/local.keyring" in err

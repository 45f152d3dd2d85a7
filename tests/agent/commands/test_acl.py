"""``gossip acl`` against a real server."""

import json

import pytest

from tests.agent.commands.test_process import run

SETTINGS = {"acl_datacenter": "dc1"}
RULES = 'key "secret/" {\n  policy = "deny"\n}\n'


@pytest.fixture(scope="module")
def management(server):
    result = run("acl", "bootstrap", address=server.url)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


@pytest.fixture
def acl(gossip, management):
    return lambda *argv: gossip("acl", f"-token={management}", *argv)


@pytest.fixture
def token(acl, stdin):
    stdin(RULES.replace("\n", "\r\n").encode("utf-16"))
    return acl("create", "-name=app", "-rules=-").out.strip()


def fields(acl, token):
    info = json.loads(acl("info", "-format=json", token).out)
    return info["Name"], info["Type"], info["Rules"]


def test_update_keeps_fields_that_are_not_given(acl, token):
    assert acl("update", "-type=management", token) == (0, "Token updated\n", "")
    assert fields(acl, token) == ("app", "management", RULES)
    acl("update", "-rules=", token)
    assert fields(acl, token) == ("app", "management", "")


def test_the_anonymous_token_can_be_given_rules(acl):
    assert acl("update", f"-rules={RULES}", "anonymous").code == 0
    assert fields(acl, "anonymous")[2] == RULES


def test_ids_are_read_from_a_file_or_stdin(acl, token, stdin, tmp_path):
    (tmp_path / "id").write_text(f"{token}\n")
    clone = acl("clone", f"@{tmp_path}/id").out.strip()
    stdin(f"{token}\n".encode())
    assert acl("destroy", "-").code == 0
    assert acl("info", token).code == 1
    assert fields(acl, clone) == ("app", "client", RULES)


@pytest.mark.parametrize("form", ["-format=text", "-format=json"])
def test_ids_are_shown_only_on_request(acl, token, form):
    for argv in (["list", form], ["info", form, token]):
        assert token not in acl(*argv).out
        assert token in acl(*argv, "-show-ids").out


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("ID", "expects bootstrap"),
        ("bootstrap", "use the existing management token"),
        ("list ID", "expects no arguments"),
        ("list -token=ID", "pass a token with this permission"),
        ("list -token=IDx", "the token is unknown"),
        ("info ID ID", "expects one token ID"),
        ("info -show ID", "unknown flag -show"),
        ("create ID", "a token with this ID exists"),
        ("update ID", "at least one of"),
        ("update -name=x IDx", "no token has this ID"),
        ("update -rules=nonsense ID", "ACL rule compilation failed"),
        ("update -rules=- ID", "the input is empty"),
        ("update -rules=- -", "both the ID and the rules"),
    ],
)
def test_errors_change_nothing_and_hide_the_id(acl, token, line, error):
    result = acl(*line.replace("ID", token).split())
    assert (result.code, result.out) == (1, "")
    assert error in result.err
    assert token not in result.err
    assert fields(acl, token) == ("app", "client", RULES)


@pytest.mark.parametrize(
    ("rules", "name"),
    [
        ('key "" { policy = "read" }\nkey_prefix "a/" { polcy = "deny" }', "key_prefix.polcy"),
        ('{"keys": {"a/": {"policy": "Deny"}}}', "keys"),
        ('key "a/" { policy = "read" polcy = "deny" }', "key.polcy"),
    ],
)
def test_rules_with_an_ignored_deny_are_refused(acl, token, rules, name):
    for argv in (("create", f"-rules={rules}"), ("update", f"-rules={rules}", token)):
        code, out, err = acl(*argv)
        assert (code, out) == (1, "")
        assert f'a deny in "{name}" would be ignored' in err
    assert fields(acl, token)[2] == RULES


def test_other_ignored_rules_are_named(acl):
    code, out, err = acl("create", '-rules=session_prefix "deny" { policy = "write" }')
    assert (code, len(out.split())) == (0, 1)
    assert '"session_prefix" grant nothing' in err


def test_a_deny_in_a_newer_rule_is_saved_and_obeyed(acl, gossip, token, management):
    assert gossip("kv", "put", f"-token={management}", "hidden/a", "1").code == 0
    rules = 'key_prefix "hidden/" { policy = "deny" }'
    created, updated = acl("create", f"-rules={rules}"), acl("update", f"-rules={rules}", token)
    for secret in (created.out.strip(), token, acl("clone", token).out.strip()):
        assert "Permission denied" in gossip("kv", "get", f"-token={secret}", "hidden/a").err

    assert (created.err, updated.err) == ("", "")
    assert acl("update", f"-rules={rules.replace('_prefix', '')}", token).err == ""
    assert "Permission denied" in gossip("kv", "get", f"-token={token}", "hidden/a").err

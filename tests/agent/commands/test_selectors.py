"""A flag that selects something never loses a value in silence."""

import pytest

from agent.commands import COMMANDS
from agent.commands.support.base import HTTP_FLAGS, command_of
from agent.flags import SELECTORS
from tests.agent.commands.test_commands import member

SETTINGS = {
    "address", "ca-file", "cert-file", "explain", "flags", "key-file", "label", "limit", "log-level",
    "monitor-retry", "n", "password-file", "payload-file", "port", "reason", "relay-factor", "rules",
    "timeout", "ttl", "until", "user", "wait", "batch", "max-failures", "healthy", "for", "dir",
    "at-least",
}  # fmt: skip
"""Flags with a value that select nothing."""


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - {"agent", "init", "tls", "validate"}))
def test_every_flag_with_one_value_is_a_known_selector_or_setting(name):
    flags = [flag for flag in command_of(name).flags if flag not in HTTP_FLAGS]

    assert {flag.name for flag in flags if flag.value and not flag.many} <= SELECTORS | SETTINGS


@pytest.mark.parametrize(
    "line",
    [
        "maint -enable -service=a -service=b",
        "services deregister -id=a -id=b",
        "kv delete -datacenter=dc1 -dc=dc2 key",
        "kv put -acquire -session=a -session=b key",
        "session destroy -dc=dc1 -dc=dc2 id",
        "keyring -remove=SECRET1 -remove=SECRET2",
        "lock -name=a -name=b prefix true",
        "force-leave -wan -wan=false web",
        "event -name=deploy -name=",
    ],
)
def test_a_command_that_acts_refuses_a_second_value(fake, gossip, line):
    code, out, err = gossip(*line.split())

    assert (code, out, fake.requests) == (1, "", [])
    assert "given twice with different values" in err
    assert "SECRET" not in err


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        (
            "-status=left -status=alive",
            "flag -status: given twice with different values; only the last one counts\n",
        ),
        ("-status=alive -status=alive -format=json -format=text", ""),
    ],
)
def test_a_command_that_reads_warns_of_a_second_value(fake, gossip, line, warning):
    fake.members = [member("web7")]

    code, out, err = gossip("members", *line.split())

    assert (code, err) == (0, warning)
    assert "web7" in out

"""A reload gives each warning of a start, or names the setting as one that needs a restart.

A new warning in `agent.config.rules.find_warnings` fails the last test until it has a case here.
"""

import ast
import inspect
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from agent.config import rules
from agent.config.http_tokens import HttpToken
from agent.config.parse import parse
from agent.config.schema import Ports
from tests.agent.daemon.test_reload import reloadable
from tests.support.agents import agent_config, running

pytestmark = pytest.mark.slow

SECRET = "s3cret with some spaces"
PORTS = Ports(http=0, serf_lan=0)
DNS = {"ports": replace(PORTS, dns=0)}
ACL = {"acl_datacenter": "dc1"}


def read(key, text):
    """Return the setting `key` as some HCL gives it."""
    return {key: getattr(parse(["-dev", f"-hcl={text}"]), key)}


def block(key, text):
    return read(key, f"{key} {{ {text} }}")


TOKENS = {"http_tokens": ()}
CLOSED = TOKENS | read("http_config", "http_tokens=[] http_config{trust_local=false}")
WATCH = f'watches {{ type="event" args=["true", "{SECRET}"] }}'
SERVICE = f'service {{ name="web" token="{SECRET}" }}'
VERIFIED = 'tls { https { verify_incoming=true ca_file="ca" } }'

APPLIED = {
    "reconnect_timeout is 1h": ({}, {"reconnect_timeout": 3600.0}),
    "reconnect_timeout_wan is 1h": ({}, {"reconnect_timeout_wan": 3600.0}),
    "acl_replication_token has no effect": ({}, {"acl_replication_token": SECRET}),
    "rpc_auth has no effect": ({}, {"rpc_auth": SECRET}),
    "prefix_filter: 'a' is ignored": ({}, block("telemetry", 'prefix_filter=["a"]')),
    "no effect here: recursors": ({}, read("notes", 'recursors=["127.0.0.1"]')),
    "tls_min_version is unknown": ({}, read("https", 'tls { https { tls_min_version="x" } }')),
    "no effect without ports.https": ({}, read("https", VERIFIED)),
    "tokens are configured and not sent": ({}, {"acl_token": SECRET}),
    "allow_write_http_from has no effect": (
        TOKENS,
        block("http_config", 'trust_local=true allow_write_http_from=["127.0.0.0/8"]'),
    ),
    "http_tokens do not restrict": ({}, TOKENS),
    "is it an error message?": (TOKENS, {"http_tokens": (HttpToken("ci", SECRET, ""),)}),
    "trust_local does not cover rpc_addr": ({"rpc_addr": "127.0.0.1:1"}, CLOSED),
    "max_udp_size: 1 is not between": (DNS, block("dns_config", "max_udp_size=1")),
    "service_ttl: 'a' is ignored": (DNS, block("dns_config", 'service_ttl { a="x" }')),
    "kv_max_value_size is lowered": ({}, block("limits", "kv_max_value_size=99999999")),
    "services are defined twice": ({}, read("services", SERVICE * 2)),
    "checks are defined twice": ({}, read("checks", 'check { name="a" ttl="1h" }' * 2)),
    "2 identical handlers": ({}, {"event_handlers": (f"user:a=true {SECRET}",) * 2}),
    "2 identical event watches": ({}, read("watches", WATCH * 2)),
    "has no unit": ({}, read("checks", 'check { name="a" ttl="1h" timeout=5 }')),
    "matches no page": ({}, block("http_config", 'allow_origins=["https://*.example"]')),
    "* is no wildcard": ({}, {"event_handlers": ("user:flag.*=true",)}),
}
"""By a part of the warning: the settings at the start, and those that the reload changes."""

DEFERRED = {
    "gossip is not encrypted": {"bind_addr": "0.0.0.0"},
    "elects no leader": {"server": True, "bootstrap_expect": 3},
    "no effect without log_file": {"log_rotate_bytes": 1},
    "enable_debug has no effect": {"enable_debug": True},
    "is link-local": {"advertise_addr": "fe80::1"},
    "one is IPv4 and the other IPv6": {"advertise_addr": "::1"},
    "look for the server port": {"server": True, "serf_lan": "127.0.0.2"},
    "encrypt_verify_outgoing is off": {
        "encrypt_verify_incoming": False,
        "encrypt_verify_outgoing": False,
    },
    "encrypt_verify_incoming is off": {"encrypt_verify_incoming": False},
    "that DNS names do not have": {"node_name": "a b"},
    "rpc_addr is not on loopback": {"rpc_addr": "0.0.0.0:1", "rpc_auth": SECRET},
    "asks for no client certificate": {
        "client_addr": "0.0.0.0",
        "ports": replace(PORTS, https=0),
        **read("https", VERIFIED),
    },
    "ACLs are off": {"acl_master_token": SECRET},
    "requests with a token will be refused": ACL,
    "acl_default_policy is not set": ACL | {"server": True, "bootstrap": True},
    "no DNS is served under domain": DNS | {"domain": "a b"},
    "at one of addresses.dns": DNS | block("addresses", 'dns="unix:///dns"'),
    "client_addr has no IP address": DNS | {"client_addr": "unix:///http"},
}
"""Likewise, the changes that wait for a restart. No agent ever runs with them."""


@pytest.mark.parametrize("text", APPLIED)
async def test_a_reload_gives_a_new_warning_of_a_start_once(text, caplog):
    at_start, changes = APPLIED[text]
    async with running(**at_start) as one:
        config = one.agent.config.replace(**changes)
        [warning] = [found for found in config.warnings() if text in found]
        reloadable(one, lambda: config)

        answer = await one.put("/v1/agent/reload")
        await one.agent.reload()

    assert text in answer.headers["x-reload-warning"]
    assert caplog.messages.count(warning) == 1
    assert SECRET not in f"{answer.headers}{caplog.text}"


@pytest.mark.parametrize("text", DEFERRED)
async def test_a_warning_about_a_setting_that_needs_a_restart_waits_for_it(text, caplog):
    async with running() as one:
        config = one.agent.config.replace(**DEFERRED[text])
        [warning] = [found for found in config.warnings() if text in found]
        reloadable(one, lambda: config)

        answer = await one.put("/v1/agent/reload")

    assert answer.headers["x-restart-needed"]
    assert text not in f"{answer.headers}{caplog.text}"
    assert SECRET not in warning


def lines_that_yield(configs):
    """Return the generators behind the warnings, each with the lines at which it gave one."""
    folder = str(Path(rules.__file__).parent)
    reached = {}

    def note(frame, event, value):
        code = frame.f_code
        is_generator = code.co_flags & inspect.CO_GENERATOR and code.co_name != "<genexpr>"
        if is_generator and code.co_filename.startswith(folder):
            lines = reached.setdefault(code, set())
            if event == "return" and isinstance(value, str):
                lines.add(frame.f_lineno)

    previous = sys.getprofile()
    sys.setprofile(note)
    try:
        for config in configs:
            config.warnings()
    finally:
        sys.setprofile(previous)
    return reached


def test_every_warning_has_a_case():
    cases = [*(at_start | changes for at_start, changes in APPLIED.values()), *DEFERRED.values()]
    reached = lines_that_yield([agent_config().replace(**case) for case in cases])

    missed = []
    for code, lines in reached.items():
        source, first = inspect.getsourcelines(code)
        tree = ast.increment_lineno(ast.parse("".join(source)), first - 1)
        missed += [
            f"{code.co_filename}:{node.lineno}"
            for node in ast.walk(tree)
            if isinstance(node, ast.Yield | ast.YieldFrom) and node.lineno not in lines
        ]
    assert rules.find_warnings.__code__ in reached
    assert missed == []

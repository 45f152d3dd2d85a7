"""What an unset shell variable does to each flag and argument of each command.

`FLAGS` and `ARGUMENTS` state the outcomes. The table of commands says which ones must be stated, so a
new flag fails here until somebody has decided what its empty value means.
"""

import re
import shlex
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest

from agent.commands import COMMANDS
from agent.commands.support.base import HTTP_FLAGS, CommandError, command_of
from agent.flags import parse_flags

pytestmark = pytest.mark.slow

REFUSED = "refused before any request"
ABSENT = "the same as without it"
PASSED = "passed on as an empty value, which means something or matches nothing"

KEY = "AAECAwQFBgcICQoLDA0ODw=="
AGENT = "-data-dir=data -bind=127.0.0.1 -node=one"
ETCD = "etcd://127.0.0.1:1"  # never dialed: see `ENDS`


def outcomes(refused="", absent="", passed=""):
    groups = {REFUSED: refused, ABSENT: absent, PASSED: passed}
    return {name: outcome for outcome, names in groups.items() for name in names.split()}


COMMON = outcomes(
    refused="format",
    absent="http-addr token token-file ca-file ca-path client-cert client-key tls-server-name"
    " rpc-addr",
)
"""The outcomes of `HTTP_FLAGS`, on each line of `FLAGS` that does not state another."""
SETTINGS = outcomes(
    refused="""
        config-file config-dir snapshot keyring-file datacenter tag node-meta bind client join
        retry-join discover retry-interval join-wan retry-join-wan retry-interval-wan
        serf-lan-allowed-cidrs serf-wan-allowed-cidrs reconnect-timeout reconnect-timeout-wan
        event-retention event-handler event-handler-timeout notify notify-file expect-back
        report-checks encrypt-file allow-write-http-from rpc-auth-file data-dir log-level
        log-rotate-duration
    """,
    absent="""
        config-format hcl check_output_max_size default-query-time max-query-time partition
        raft-protocol segment ui-content-path ui-dir node-id tags-file alt-domain serf-lan-bind
        serf-wan-bind advertise advertise-wan encrypt rpc-addr rpc-auth store pid-file log-file
    """,
    passed="node primary-gateway recursor domain allow-host",
)
"""The agent's flags. An empty one replaces an earlier value, as that of ``-node`` in `AGENT`."""

FLAGS = {
    "acl bootstrap": {},
    "acl create -name=app": outcomes(refused="type", passed="name rules"),
    "acl update -type=client ID": outcomes(refused="type", passed="name rules"),
    "acl clone ID": {},
    "acl destroy ID": {},
    "acl info ID": {},
    "acl list": {},
    f"agent {AGENT}": SETTINGS | outcomes(absent="format"),
    "catalog nodes": outcomes(refused="node-meta", absent="service filter near datacenter"),
    "catalog services": outcomes(refused="node-meta", absent="node datacenter"),
    "catalog datacenters": {},
    "completion bash": {},
    "completion zsh": {},
    "completion fish": {},
    "decode 0b81a55365714e6f0c": outcomes(refused="key key-file", absent="label"),
    "event deploy": outcomes(
        refused="payload-file where member node service tag datacenter wait batch healthy name",
        passed="id",
    ),
    "event deploy v2": outcomes(absent="name payload-file"),
    "event -batch=1 deploy v2": outcomes(refused="id healthy wait"),
    "events": outcomes(refused="after", absent="name"),
    "events -adopt": outcomes(refused="name"),
    "explain web-1": {},
    "force-leave web-1": {},
    "health": outcomes(refused="state filter datacenter node-meta tag", absent="near"),
    "health -passing web": outcomes(refused="filter datacenter node-meta", passed="tag"),
    "history": outcomes(absent="since member"),
    "info": {},
    "init -datacenter=prod -dir=pool": dict.fromkeys(
        [*SETTINGS, "invitation", "may-write", "may-restart", "check", "ci", "dir", "format"],
        REFUSED,
    ),
    "inspect 127.0.0.1:1": outcomes(refused="key key-file timeout", absent="label"),
    "invite -dir=pool": outcomes(refused="dir"),
    "join 127.0.0.1:1": {},
    "keygen": {},
    "keyring -list": outcomes(absent="install use remove relay-factor"),
    f"keyring -install={KEY}": outcomes(refused="install"),
    f"keyring -use={KEY}": outcomes(refused="use"),
    f"keyring -remove={KEY}": outcomes(refused="remove"),
    "keyring -rotate": {},
    "kv get -keys app/": outcomes(absent="datacenter", passed="separator"),
    "kv put key value": outcomes(refused="flags modify-index", absent="datacenter session"),
    "kv put -acquire -session=ID key": outcomes(refused="session"),
    "kv delete -cas -modify-index=7 key": outcomes(refused="modify-index"),
    "kv delete -recurse app/": outcomes(absent="datacenter"),
    "kv export app/": outcomes(absent="datacenter"),
    "kv import @keys.json": outcomes(absent="datacenter"),
    "leave": outcomes(refused="http-addr"),
    "lock locks/a true": outcomes(refused="timeout ttl datacenter", absent="name"),
    "maint": outcomes(refused="for", absent="service reason"),
    "maint -enable": outcomes(refused="service for http-addr", absent="reason"),
    "maint -disable": outcomes(refused="service for", absent="reason"),
    "members": outcomes(refused="where member wait", absent="status"),
    "members -at-least=2 -wait=1s": outcomes(refused="where member wait", absent="status"),
    "monitor": outcomes(passed="log-level"),
    "notify -test": {},
    "query load": outcomes(refused="where member node tag", absent="relay-factor timeout"),
    "reachability": {},
    "receipts deploy": outcomes(refused="expect where member node service tag datacenter"),
    "record save a.rec": {},
    "record replay a.rec": outcomes(absent="until explain", passed="set"),
    "reload": {},
    "rtt a b": {},
    "services list": outcomes(absent="id name"),
    "services register -name=web": outcomes(
        refused="id name meta tagged-address", absent="address", passed="tag"
    ),
    "services register web.json": outcomes(absent="id name address"),
    "services deregister -id=web": outcomes(refused="id http-addr"),
    "session list": outcomes(absent="node datacenter"),
    "session info ID": outcomes(absent="datacenter"),
    "session destroy ID": outcomes(absent="datacenter"),
    **{f"simulate {name}": {} for name in command_of("simulate").words},
    "store copy a.db b.db": outcomes(absent="datacenter"),
    f"store copy a.db {ETCD}": outcomes(refused="datacenter"),
    f"store restored {ETCD}": outcomes(
        refused="datacenter", absent="user password-file ca-file cert-file key-file"
    ),
    "tags -set=app=web": outcomes(refused="set delete"),
    "tls ca create": outcomes(refused="domain"),
    "tls cert create -server": outcomes(
        refused="dc domain", absent="node additional-dnsname", passed="additional-ipaddress ca key"
    ),
    "top": outcomes(absent="filter"),
    f"validate {AGENT} agent.hcl": SETTINGS,
    "version": {},
    "watch -type=event": outcomes(refused="type", absent="name datacenter"),
    "watch -type=event true": outcomes(refused="name", absent="service state passingonly"),
    "watch -type=service -service=web true": outcomes(refused="service tag passingonly"),
    "watch -type=checks true": outcomes(refused="service state", absent="name datacenter"),
    "watch -type=checks -state=critical true": outcomes(absent="service"),
    "watch -type=key -key=a true": outcomes(refused="key"),
    "watch -type=keyprefix -prefix=a true": outcomes(refused="prefix"),
}
"""Command lines that work, and the outcome of each flag if it is added with an empty value."""

ARGUMENTS = {
    ("acl", "id"): {
        f'acl {action} ""': REFUSED
        for action in ("create", "update -name=a", "clone", "destroy", "info")
    },
    ("decode", "hex"): {'decode ""': REFUSED},
    ("event", "name"): {'event "" v2': REFUSED},
    ("event", "payload"): {'event reboot ""': ABSENT, 'event -batch=1 reboot ""': ABSENT},
    ("explain", "name"): {'explain ""': REFUSED},
    ("force-leave", "name"): {'force-leave ""': PASSED},
    ("health", "service"): {'health ""': PASSED},
    ("inspect", "address"): {'inspect ""': REFUSED},
    ("join", "address"): {'join 127.0.0.1:1 ""': PASSED},
    ("keyring", "key"): {'keyring -rotate ""': REFUSED},
    ("kv", "key"): {
        'kv get ""': REFUSED,
        'kv get -recurse ""': ABSENT,
        'kv get -keys ""': ABSENT,
        'kv export ""': ABSENT,
        'kv put "" value': REFUSED,
        'kv delete ""': REFUSED,
        'kv delete -recurse ""': REFUSED,
        'kv delete " " -recurse': REFUSED,
    },
    ("kv", "data"): {'kv put key ""': ABSENT, 'kv import ""': REFUSED},
    ("lock", "prefix"): {'lock "" true': REFUSED},
    ("lock", "child"): {'lock locks/a ""': REFUSED},
    ("query", "name"): {'query ""': PASSED},
    ("query", "payload"): {'query load ""': ABSENT},
    ("receipts", "name"): {'receipts ""': REFUSED},
    ("record", "file"): {'record save ""': REFUSED, 'record replay ""': REFUSED},
    ("rtt", "node1"): {'rtt "" b': PASSED},
    ("rtt", "node2"): {'rtt a ""': PASSED},
    ("services", "file"): {'services register ""': REFUSED, 'services deregister ""': REFUSED},
    ("session", "id"): {'session info ""': REFUSED, 'session destroy ""': REFUSED},
    ("simulate", "subcommand"): {'simulate ""': REFUSED},
    ("store", "from"): {'store copy "" b.db': REFUSED, 'store restored ""': REFUSED},
    ("store", "to"): {'store copy a.db ""': REFUSED},
    ("validate", "FILE_OR_FOLDER"): {f'validate {AGENT} ""': REFUSED},
    ("watch", "handler"): {'watch -type=event ""': PASSED},
}
"""For each argument that a command's usage names, lines on which it is empty."""

ENDS = (
    "agent.commands.agent.listen_early",
    "agent.commands.init._set_up",
    "agent.commands.inspect.inspect",
    "agent.commands.invite.read_config",
    "agent.commands.simulate.run_program",
    "agent.commands.tls.make_authority",
    "agent.commands.tls.make_certificate",
    "agent.store.transfer.copy",
    "agent.store.transfer.mark_restored",
)
"""Where commands begin to act without an agent. Such a call is recorded, and ends the command."""
FILES = {
    "agent.hcl": 'log_level = "info"',
    "keys.json": '[{"key": "a"}]',
    "web.json": '{"service": {"name": "web"}}',
}
_VARYING = re.compile(r"request-id=[\w-]+|0x[0-9a-f]+")


class Run(NamedTuple):
    """A command's exit code, its output, and its requests and calls of `ENDS`."""

    code: int
    out: str
    actions: list[str]


class Recorder(BaseHTTPRequestHandler):
    """Knows every token and session, and refuses all else, which ends the commands that follow."""

    ANSWER = b'[{"ID": "ID", "Name": "old", "Rules": "old"}]'

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        token = self.headers.get("X-Consul-Token", "")
        self.server.actions.append(f"{self.command} {self.path} {body} {token}".strip())
        self.send_response(200 if "/info/" in self.path else 403)
        self.send_header("Content-Length", str(len(self.ANSWER)))
        self.end_headers()
        self.wfile.write(self.ANSWER)

    do_GET = do_PUT = do_POST = do_DELETE = serve  # noqa: N815 - named by the base class

    def log_message(self, *_):
        """Keep the log off stderr."""


@pytest.fixture(scope="module")
def recorder():
    with HTTPServer(("127.0.0.1", 0), Recorder) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def run(recorder, gossip, monkeypatch, tmp_path):
    """Runs a command, whose default agent is the recorder. `run.err` is its standard error."""

    def end(*args, **keywords):
        recorder.actions.append(repr((args, keywords)))
        raise CommandError("recorded")

    def run(*words):
        recorder.actions = []
        code, out, run.err = gossip(*words)
        return Run(code, out, [_VARYING.sub("", action) for action in recorder.actions])

    monkeypatch.setenv("CONSUL_HTTP_ADDR", f"127.0.0.1:{recorder.server_port}")
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text)
    for name in ENDS:
        monkeypatch.setattr(name, end)
    monkeypatch.setattr("agent.commands.validate.DryRun", lambda config, *_, **__: end(config))
    monkeypatch.setattr("agent.commands.agent.queue_output", lambda: None)
    monkeypatch.setattr("agent.commands.tls.Authority", lambda *paths: paths)
    return run


def outcome(empty, absent):
    if empty.code == 1 and not empty.actions:
        return REFUSED
    return ABSENT if empty == absent else PASSED


def with_flag(line, *flag):
    """Return the line's words with a flag after its other flags, so that this one counts."""
    name, *words = shlex.split(line)
    command = command_of(name)
    place = len(words)
    if command.flags_first:
        place -= len(parse_flags(command.flags, words, flags_first=True).args)
    return [name, *words[:place], *flag, *words[place:]]


def stated(line):
    flags = command_of(line.split()[0]).flags
    return {flag.name: COMMON[flag.name] for flag in HTTP_FLAGS if flag in flags} | FLAGS[line]


@pytest.mark.parametrize("name", COMMANDS)
def test_every_subcommand_flag_and_argument_has_a_decision(name):
    command = command_of(name)
    lines = [line for line in FLAGS if line.split()[0] == name]
    decided = {flag for line in lines for flag in stated(line)}
    usage = re.sub(r"\[(its )?options\]|-\S+|\bcreate\b", "", command.usage)
    arguments = set(re.findall(r"\w+", usage)) - set(command.words)

    assert lines
    assert set(command.words) <= {word for line in lines for word in line.split()[1:2]}
    assert decided == {flag.name for flag in command.flags if flag.value and not flag.integer}
    assert arguments == {argument for owner, argument in ARGUMENTS if owner == name}


@pytest.mark.parametrize("line", FLAGS)
def test_an_empty_flag_has_its_stated_outcome(run, line):
    absent = run(*shlex.split(line))
    assert absent.actions or absent.code == 0, run.err

    found = {name: outcome(run(*with_flag(line, f"-{name}=")), absent) for name in stated(line)}

    assert found == stated(line)


@pytest.mark.parametrize(
    ("line", "expected"), [pair for lines in ARGUMENTS.values() for pair in lines.items()]
)
def test_an_empty_argument_has_its_stated_outcome(run, line, expected):
    words = shlex.split(line)
    empty = run(*words)
    if expected == REFUSED:
        assert (empty.code, empty.actions) == (1, [])
    else:
        assert outcome(empty, run(*filter(None, words))) == expected


@pytest.mark.parametrize("name", COMMANDS)
def test_all_spellings_of_an_empty_flag_are_read_alike(name):
    """So the tables need only ``-flag=``. No boolean or number is empty, and no flag is swallowed."""
    flags = command_of(name).flags
    for flag in flags:
        joined = parse_flags(flags, [f"-{flag.name}="])
        assert bool(joined.errors) == (flag.integer or not flag.value), flag.name
        if flag.value:
            quoted = parse_flags(flags, [f"-{flag.name}", ""])
            unquoted = parse_flags(flags, [f"-{flag.name}", "-help"])
            assert (quoted.values, quoted.errors) == (joined.values, joined.errors)
            assert unquoted.on("help")
            assert unquoted.errors or unquoted.text(flag.name, "absent") == ""


@pytest.mark.parametrize(
    "line",
    [
        "maint -enable -reason -service=web",
        "maint -enable -service -reason=disk",
        "leave -rpc-addr -http-addr=127.0.0.1:1",
        "services register -name=web -tag -id=web-2",
        "health -near -passing web",
        "event -name -dry-run -batch=1 v2",
        "init -datacenter=prod -node -dry-run",
        f"agent {AGENT} -pid-file -config-file=agent.hcl",
    ],
)
def test_a_flag_without_its_value_does_not_cancel_the_next_flag(run, line):
    assert run(*line.split()) == (1, "", [])
    assert "is a shell variable unset?" in run.err


def test_a_value_that_looks_like_a_flag_follows_an_equals_sign(run):
    run("maint", "-enable", "-reason", "-token=secret")
    assert "Write -reason=<text>" in run.err
    assert "secret" not in run.err

    (request,) = run("maint", "-enable", "-reason=-for").actions

    assert request.endswith("reason=-for")


@pytest.mark.parametrize("empty", ["", " "])
@pytest.mark.parametrize(
    ("line", "advice", "action"),
    [
        ("kv delete -recurse '{}'", "give / as the prefix", "DELETE /v1/kv/?recurse="),
        ("keyring -rotate '{}'", "leave the argument out", "/v1/operator/keyring"),
        ("store copy a.db '{}'", "write ./", "catalog.db"),
        (f"validate {AGENT} '{{}}'", "write ./", "AgentConfig"),
        ("leave '-http-addr={}'", "leave the flag out", "PUT /v1/agent/leave"),
        ("maint -enable '-service={}'", "leave the flag out", "PUT /v1/agent/maintenance"),
        ("services register -name=a '-id={}'", "leave the flag out", "service/register"),
    ],
)
def test_the_advice_of_a_refusal_works(run, empty, line, advice, action):
    Path("keys.json").unlink()  # it has no settings
    *words, last = shlex.split(line.format(empty))
    assert run(*words, last) == (1, "", [])
    assert advice in run.err

    paths = [word for word in advice.split() if "/" in word]

    assert action in run(*words, *paths).actions[0]


def test_a_later_value_replaces_an_empty_one(run):
    (request, *_) = run("maint", "-enable", "-service=", "-service=web").actions

    assert request.startswith("PUT /v1/agent/service/maintenance/web?")

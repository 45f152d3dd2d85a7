"""Runs the how-tos of the documentation, command by command."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.howto import LIMIT, follow, receiver
from tests.support.pages import blocks, section
from tests.support.prerequisites import require


@dataclass(frozen=True)
class HowTo:
    """One block of commands and its expected results.

    Attributes:
        page: the page's name in docs/, or README.
        section: the heading above the block.
        number: the block's index in that section.
        before: setup commands.
        shows: a pattern for the output of a command, keyed by the start of the command.
        after: commands that check the result.
        peers: the genuine programs that it needs.
        follows: the commands run until interrupted. Line N writes to the file ``followed-N``.
    """

    page: str
    section: str
    number: int = 0
    before: str = ""
    shows: dict[str, str] = field(default_factory=dict)
    after: str = ""
    peers: tuple[str, ...] = ()
    follows: bool = False


(CONSUMER,) = blocks("python", section("events", "Read every event"))
ONE = "gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip\n"

ENCRYPTED = """gossip keygen >key
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -encrypt-file=key -retry-join=10.0.0.1
# on 10.0.0.1
"""

LEADER = (
    ONE.replace("agent", "agent -server -bootstrap")
    + "before_long 30 shows one 'gossip catalog nodes'\n"
)

PAIR = """gossip agent -node=node1 -bind=10.0.0.1 -data-dir=/var/lib/gossip
# on 10.0.0.2
gossip agent -node=node2 -bind=10.0.0.2 -data-dir=/var/lib/gossip -join=10.0.0.1
"""

SIZES = """
fire() { head -c $2 /dev/zero | curl -X PUT --data-binary @- http://127.0.0.1:8500/v1/event/fire/$1; }
fire deploy 404; fire deploy?serf 476
if fire deploy 405 || fire deploy?serf 477; then exit 1; fi
echo
"""

RECEIVER = f"""python -c {shlex.quote(receiver("127.0.0.1"))} >posted 2>/dev/null &
before_long 30 curl -d ready http://127.0.0.1:8065/ 2>/dev/null
"""

(CI_SETUP,) = blocks("sh", section("deploy-from-ci", "Set it up"))
(LOCAL_COMMANDS,) = blocks("sh", section("deploy-from-ci", "Commands on the agent's machine"))
NGINX_SITE = blocks("sh", section("deploy-from-ci", "Through a proxy"))[0]
NGINX = """cat >nginx.conf <<END
daemon off; master_process off; user root; pid nginx.pid; events {}
http { access_log off; include gossip.conf; }
END
here mkdir /var/lib/nginx
nsenter -t ${namespace[$host]} -n -m nginx -e stderr -p "$PWD" -c "$PWD/nginx.conf" &>nginx.log &
before_long 30 listens 10.0.0.1 8443
"""

HOW_TOS = [
    HowTo("fleet", "Without root or systemd", shows={"gossip members": "(?s)web-1.*alive.*web-2"}),
    HowTo("README", "Try it", before=ONE, shows={"curl http": '"Payload":"djI="'}),
    HowTo(
        "README",
        "Try it",
        1,
        before=PAIR,
        shows={"gossip top": "2 alive", "gossip explain": "node2 is ALIVE"},
    ),
    HowTo(
        "events",
        "Fire and list",
        before=ONE,
        shows={"curl 'http": '"Payload": "djI="', "gossip events": "(?s)deploy +v2.*deploy +v3"},
        after=SIZES,
    ),
    HowTo(
        "events",
        "Filters",
        before=ONE.replace("one", "web-1"),
        shows={"gossip events": r"(?s)\A(?!.*backup).*restart.*vacuum"},
    ),
    HowTo(
        "events",
        "Follow",
        before=ONE,
        follows=True,
        # A stream has only the events after its start, which it marks with a comment.
        after="before_long 30 test -s followed-1\ngossip event deploy v2\n"
        "cat followed-0\ncat followed-1\n",
        shows={"cat followed-0": "deploy +v2", "cat followed-1": 'data: .*"Payload":"djI="'},
    ),
    HowTo(
        "events",
        "Blocking queries",
        before=ONE + "gossip event deploy v2\n",
        shows={'curl "http': "djI="},
        after='test -n "$index"\n',
    ),
    HowTo("events", "Handlers", shows={"cat deployed": "deploy v2"}),
    HowTo(
        "events",
        "Read every event",
        before=ONE + "gossip event deploy v2\n",
        shows={"gossip events": "deploy +v2", "curl": '"Payload": "djI="'},
    ),
    HowTo(
        "events",
        "Read every event",
        1,
        before=f"{ONE}gossip event deploy v1\nprintf %s {shlex.quote(CONSUMER)} >consume.py\n",
        follows=True,
        after="gossip event deploy v2\nbefore_long 30 grep -q v2 followed-0\n"
        "before_long 30 test -s cursor\ncat followed-0\n",
        shows={"cat followed-0": r"deploy b'v1'\ndeploy b'v2'"},
    ),
    HowTo(
        "receipts",
        "Set it up",
        shows={"gossip event": "1 handled", "cat installed-version": "v2"},
    ),
    HowTo(
        "receipts",
        "Roll back",
        before=blocks("sh", section("receipts", "Set it up"))[0]
        + "gossip event -member=one -handled deploy v3\n"
        "gossip event -where=app=web -retain -batch=2 deploy v3\n",
        shows={
            "gossip receipts": "(?s)v1 +handled.*Retained for -where=app=web: v1",
            "gossip history": 'deploy "v3": finished',
        },
        after="grep -x v1 installed-version\ngossip history\n",
    ),
    HowTo(
        "events",
        "Fire from another machine",
        before="ln -s web-1/ci/ca.pem web-1/ci/ci.token .\nexport no_proxy='*'\n",
        shows={"gossip events": "(?s)deploy +v2.*deploy +v3", "! gossip": "Permission denied"},
        after="unset CONSUL_HTTP_TOKEN_FILE\n! gossip event deploy v4\ntest -S web-1/data/http.sock\n",
    ),
    HowTo("https", "Turn it on", shows={"gossip members": "web-1"}),
    HowTo(
        "retained-events",
        "Give new machines the current version",
        shows={
            "gossip event -retain": "Retained: new machines",
            "gossip events": "-where=app=web  v2",
            "gossip receipts": "web-1, web-2",
            "gossip event deploy": 'will get the retained "v2"',
            "! gossip event -forget": "are: -where=app=web",
            "gossip event -forget": 'Forgotten: deploy "v2"',
        },
        after="gossip receipts deploy\ngossip event deploy v3\n! gossip event -forget deploy\n"
        "gossip event -forget -where=app=web deploy\n",
    ),
    HowTo(
        "machines",
        "Images, backups and moving a machine",
        shows={
            "gossip events -retained": "(?s)Set aside: .*deploy +- +v1.*-adopt.*status 2",
            "gossip events -discard": "(?s)Discarded:.*v1",
            "gossip receipts": "(?s)set aside at web-3.*status 2",
            "cat ran-1": r"\Av1\s*\z",
            "cat ran-2": r"\Av1\s*\z",
            "cat ran-3": r"\Av2-test\s*v1\s*\z",
        },
        after="cat ran-1\ncat ran-2\ncat ran-3\n",
    ),
    HowTo(
        "encryption",
        "After a missed rotation",
        before="""gossip keygen >key
gossip agent -node=one -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1 -event-handler='user:job=cat >>ran'
gossip event -handled job first
gossip leave && flock data-2/agent.lock true
# on 10.0.0.1
gossip keygen >key
until gossip keyring -rotate - <key; do sleep 1; done
gossip event job second
""",
        shows={
            "gossip keyring -list": r"\A(?s:(?!.*\[1/2\]).*\[2/2\])",
            "cat ran": r"\Afirst\s+second\s*\Z",
        },
        after="gossip keyring -list\nuntil grep -q second ran; do sleep 0.2; done\ncat ran\n",
    ),
    HowTo(
        "encryption",
        "Replace a leaked key",
        before="""gossip keygen >key
gossip agent -node=one -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1
gossip event -retain deploy v1
""",
        shows={
            "gossip events -retained |": "(?s)Set aside: .*v1.*status 2",
            "gossip events -adopt": "(?s)Adopted:.*v1",
            "gossip events -name": "v1",
        },
        after="# on 10.0.0.1\ngossip events -name=deploy -retained\n",
    ),
    HowTo(
        "deploy-from-ci",
        "Set it up",
        shows={
            "gossip event": "web-1 handled",
            "gossip receipts": "v2",
            "! gossip event": "Permission denied",
            "! curl": "needs one of http_tokens",
            "! gossip maint": "http.sock",
            "cat installed-version": "v2",
            "gossip history": 'deploy "v2": finished, started with the token ci',
        },
        after="! gossip event reboot\n"
        "! curl --noproxy '*' --cacert $CONSUL_CACERT $CONSUL_HTTP_ADDR/v1/agent/members\n"
        "# on 10.0.0.1\nunset CONSUL_HTTP_ADDR CONSUL_HTTP_TOKEN_FILE\n"
        "cat installed-version\n! gossip maint -enable\n" + LOCAL_COMMANDS,
    ),
    HowTo(
        "deploy-from-ci",
        "Through a proxy",
        1,
        before=f"{CI_SETUP}# on 10.0.0.1\n{NGINX_SITE}{NGINX}",
        shows={
            "! gossip keyring": r"opens the keyring(?!.*(server|pass a token))",
            "! gossip event": "needs one of http_tokens",
            "cat installed-version": "v3",
        },
        after="! gossip keyring -list\nunset CONSUL_HTTP_TOKEN_FILE\n"
        "! gossip event -handled deploy v4\ncat installed-version\n",
        peers=("nginx",),
    ),
    HowTo(
        "monitoring",
        "Members",
        before=PAIR,
        shows={"gossip members -agreement": "2 of 2", "curl http": '"Status":1'},
    ),
    HowTo(
        "notifications",
        "Post to a webhook",
        before=RECEIVER,
        shows={
            "gossip notify": "delivered",
            "cat posted": '"state": "open".*two failed: its process ended.*Next: ',
        },
        after="cat posted\n",
    ),
    HowTo("notifications", "Run a command", shows={"cat failures": "(?s)two is FAILED.*Next: "}),
    HowTo(
        "servers",
        "Start servers on etcd",
        before='here etcd --listen-client-urls=http://10.0.0.1:2379 --advertise-client-urls=http://10.0.0.1:2379 >"$TMPDIR/etcd.log" 2>&1 &\n'
        "before_long 30 curl http://10.0.0.1:2379/health >/dev/null 2>&1\n",
        shows={
            "gossip kv put": "Success",
            "gossip info": "healthy = true",
            "gossip store copy": "keys: 1",
        },
        peers=("etcd",),
    ),
    HowTo("kv", "Keys", before=LEADER, shows={"gossip watch": "app/workers"}),
    HowTo("kv", "Locks", before=LEADER, shows={"gossip lock -n=2": "two at a time"}),
    HowTo("kv", "Sessions", before=LEADER, shows={"gossip lock": "serfHealth"}),
    HowTo(
        "kv",
        "Back up and restore one server",
        before=LEADER,
        shows={"gossip store copy backup.db": "restored/catalog.db"},
    ),
    HowTo("acl", "Turn ACLs on", shows={"gossip acl list": "web +client"}),
    HowTo(
        "services",
        "Register a service",
        shows={
            "curl 'http://127.0.0.1:8500/v1/health/service/db": r'"Node":"two".*"Output":"512 MiB free"',
            "curl 'http://127.0.0.1:8500/v1/health/state/critical'": "_service_maintenance:db",
            "gossip events": "deploy",
        },
        after="gossip events\n",
    ),
    HowTo(
        "services",
        "Watches",
        shows={"gossip watch": '"Name": ?"deploy"', "cat deploys.json": "deploy"},
    ),
    HowTo(
        "datacenters",
        "Join datacenters",
        shows={
            "gossip members -wan": r"(?s)east-1\.east.*alive.*west-1\.west.*alive",
            "gossip rtt -wan": r"[0-9.]+ ?ms",
            "gossip events": "deploy",
        },
        after="gossip events\n",
    ),
    HowTo(
        "encryption",
        "Encrypt a new pool",
        shows={
            "gossip keyring -list": r"(?m)\[2/2\]",
            "gossip members": "(?s)one.*alive.*two.*alive",
        },
        after="gossip members\n",
    ),
    HowTo(
        "encryption",
        "Encrypt a running pool",
        before="""gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -retry-join=10.0.0.1
# on 10.0.0.1
""",
        shows={
            "gossip keyring -list": r"\[2/2\]",
            "gossip members": "(?s)one.*alive.*two.*alive",
        },
    ),
    HowTo(
        "encryption",
        "Rotate a key",
        before=ENCRYPTED,
        shows={
            "gossip keyring -rotate": "(?s)install .* ok.*use .* ok.*verify .* ok.*remove .* ok",
            "gossip keyring -list": r"\[2/2\]",
            "gossip members": "(?s)one.*alive.*three.*alive.*two.*alive",
        },
        after="""# on 10.0.0.3
gossip agent -node=three -bind=10.0.0.3 -data-dir=/var/lib/gossip -encrypt-file=key -retry-join=10.0.0.1
gossip members
""",
    ),
    HowTo(
        "security",
        "TLS between servers",
        before="""mkdir server client
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -config-dir=server
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -config-dir=client -retry-join=10.0.0.1
# on 10.0.0.1
""",
        shows={"curl http://127.0.0.1:8500/v1/catalog/service/consul": r'"Node": ?"one"'},
    ),
    HowTo(
        "serf-and-consul",
        "Stand in for a Serf agent",
        before="serf agent -node=genuine -bind=10.0.0.1:7946 -event-handler='user:deploy=cat >>theirs'"
        ' -event-handler=query:load=uptime >"$TMPDIR/log" 2>&1 &\n'
        "before_long 30 serf members >/dev/null 2>&1\n",
        shows={
            "gossip query load": "(?s)genuine.*load average.*Total Responses: 2",
            "gossip events": "deploy +v2",
        },
        peers=("serf",),
    ),
    HowTo("services", "Watches", 1, shows={"gossip query disk": "Filesystem"}),
    HowTo("deployment", "Restarts", before=ONE, shows={"gossip members": "three .*alive"}),
    HowTo(
        "serf-and-consul",
        "Queries",
        before=ONE
        + """
here "$PYTHON" -c '
import asyncio
from gossip import Cluster, Config
async def main():
    config = Config.lan("web-3", bind="10.0.0.1", port=8302, tags={"role": "web"})
    async with Cluster(config) as cluster:
        cluster.on_query("uptime", lambda query: b"42")
        await cluster.join(["10.0.0.1:8301"])
        await asyncio.Event().wait()
asyncio.run(main())
' >>"$TMPDIR/log" 2>&1 &
before_long 60 at_least 2 127.0.0.1:8500
""",
        shows={"gossip query": "(?s)web-3.*42", "gossip reachability": "all live nodes"},
    ),
    HowTo(
        "inspect",
        "Check a pool",
        before=ENCRYPTED + "# on 10.0.0.3\n",
        shows={"gossip inspect": r"(?s)two +10.0.0.2:8301 +alive +yes +yes.*All is well"},
    ),
    HowTo(
        "deployment",
        "Reload the configuration",
        shows={"gossip members -detailed": "tier=cache"},
    ),
    HowTo(
        "deployment",
        "IPv6",
        shows={"gossip members": r"(?s)one +\[::1\]:8301 +alive.*two +\[::1\]:8311 +alive"},
    ),
    HowTo(
        "serf-and-consul",
        "Serf's command line",
        shows={
            "serf members": "one.*alive",
            "serf event": "dispatched",
            "serf reachability": "Success",
        },
        peers=("serf",),
    ),
    HowTo(
        "serf-and-consul",
        "Join genuine agents",
        before="gossip keygen >key\n"
        'serf agent -node=genuine -bind=10.0.0.1:7946 -encrypt="$(cat key)" >"$TMPDIR/log" 2>&1 &\n'
        "before_long 30 serf members >/dev/null 2>&1\n",
        shows={"serf members": "ours.*alive", "gossip members": "genuine.*alive"},
        after="gossip members\n# on 10.0.0.1\nserf members\n",
        peers=("serf",),
    ),
    HowTo(
        "serf-and-consul",
        "Join genuine agents",
        1,
        before="gossip keygen >key\n"
        "consul agent -server -bootstrap -node=genuine -bind=10.0.0.1"
        ' -data-dir="$TMPDIR/genuine" -encrypt="$(cat key)" -disable-host-node-id'
        " -hcl='performance { raft_multiplier = 1 }' >\"$TMPDIR/log\" 2>&1 &\n"
        "before_long 60 consul members >/dev/null 2>&1\n",
        shows={"consul catalog nodes": "ours", "consul members": "ours.*alive"},
        after="# on 10.0.0.1\nconsul members\nconsul catalog nodes\n",
        peers=("consul",),
    ),
]


@pytest.mark.system
@pytest.mark.timeout(LIMIT + 20)
@pytest.mark.parametrize("how_to", HOW_TOS, ids=lambda how_to: f"{how_to.section} {how_to.number}")
async def test_a_how_to_does_what_it_says(how_to: HowTo, tmp_path: Path) -> None:
    folders = [str(Path(require(peer)).parent) for peer in how_to.peers]
    commands = blocks("sh", section(how_to.page, how_to.section))[how_to.number]
    if how_to.follows:
        lines = enumerate(commands.splitlines())
        # Errors go there too: a follower reports the agent's end, after the script's last line.
        commands = "".join(f"{{ {line}\n}} &>followed-{number} &\n" for number, line in lines)
    commands = how_to.before + commands + how_to.after
    await follow(commands, how_to.shows, tmp_path, folders)

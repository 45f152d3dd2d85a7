"""The how-tos about Consul's and Serf's features."""

from tests.docs.howtos import ONE, HowTo

LEADER = (
    ONE.replace("agent", "agent -server -bootstrap")
    + "before_long 30 shows one 'gossip catalog nodes'\n"
)

HOW_TOS = [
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

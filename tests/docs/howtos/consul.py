"""The how-tos about Consul's and Serf's features."""

from tests.docs.howtos import ONE, HowTo

LEADER = (
    ONE.replace("agent", "agent -server -bootstrap")
    + "before_long 30 shows one 'gossip catalog nodes'\n"
)

HOW_TOS = [
    HowTo(
        "reference/servers",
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
    HowTo(
        "",
        "Keys",
        script="""gossip kv put app/workers 5
gossip kv get app/workers
echo 'debug = true' | gossip kv put app/config -      # or @file
gossip kv get -raw app/config >config                 # the exact bytes, no newline added
gossip kv put -cas -modify-index=0 app/owner one      # only if the key does not exist
gossip kv export app/ >app.json
gossip kv delete -recurse app/
gossip kv import @app.json
gossip watch -type=keyprefix -prefix=app/
""",
        before=LEADER,
        shows={"gossip watch": "app/workers"},
    ),
    HowTo(
        "",
        "Locks",
        script="""gossip lock locks/backup 'echo one at a time'
gossip lock -n=2 -timeout=10m locks/deploy 'echo two at a time'
""",
        before=LEADER,
        shows={"gossip lock -n=2": "two at a time"},
    ),
    HowTo(
        "",
        "Sessions",
        script="""gossip lock locks/backup gossip session list
""",
        before=LEADER,
        shows={"gossip lock": "serfHealth"},
    ),
    HowTo(
        "reference/kv",
        "Sessions",
        before=LEADER,
        shows={
            'curl -X PUT "http://127.0.0.1:8500/v1/kv/locks/report?acquire': "true",
            "curl http://127.0.0.1:8500/v1/kv/locks/report": '"Session":"[0-9a-f-]{36}"',
            'curl -X PUT "http://127.0.0.1:8500/v1/session/renew': '"TTL":"30s"',
            'curl -X PUT "http://127.0.0.1:8500/v1/kv/locks/report?release': "true",
            'curl -X PUT "http://127.0.0.1:8500/v1/session/destroy': "true",
        },
    ),
    HowTo(
        "reference/servers",
        "Back up and restore one server",
        before=LEADER,
        shows={"gossip store copy backup.db": "restored/catalog.db"},
    ),
    HowTo(
        "reference/consul",
        "Register a service",
        before="""# on 10.0.0.1, a server
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -join=10.0.0.1
""",
        shows={
            "curl 'http://127.0.0.1:8500/v1/health/service/db": r'"Node":"two".*"Output":"512 MiB free"',
            "curl 'http://127.0.0.1:8500/v1/health/state/critical'": "_service_maintenance:db",
            "gossip events": "deploy",
        },
        after="""gossip event -service='^db$' -tag=primary deploy                  # to the agents that run it
gossip maint -enable -service=db -reason='new disk'
curl 'http://127.0.0.1:8500/v1/health/state/critical'
gossip events
""",
    ),
    HowTo(
        "",
        "An event watch",
        script="""echo '{"watches": [{"type": "event", "name": "deploy", "args": ["tee", "-a", "deploys.json"]}]}' >watches.json
gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -config-file=watches.json
gossip event deploy v2
gossip watch -type=event -name=deploy                             # the list, once
cat deploys.json
""",
        shows={"gossip watch": '"Name": ?"deploy"', "cat deploys.json": "deploy"},
    ),
    HowTo(
        "reference/serf-and-consul",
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
    HowTo(
        "",
        "A query watch",
        script="""echo '{"watches": [{"type": "query", "name": "disk", "args": ["df", "-h", "/"]}]}' >queries.json
gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -config-file=queries.json
gossip query disk
""",
        shows={"gossip query disk": "Filesystem"},
    ),
    HowTo(
        "reference/serf-and-consul",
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
        "reference/serf-and-consul",
        "Serf's command line",
        shows={
            "serf members": "one.*alive",
            "serf event": "dispatched",
            "serf reachability": "Success",
        },
        peers=("serf",),
    ),
    HowTo(
        "reference/serf-and-consul",
        "Join Serf or Consul",
        before="gossip keygen >key\n"
        'serf agent -node=genuine -bind=10.0.0.1:7946 -encrypt="$(cat key)" >"$TMPDIR/log" 2>&1 &\n'
        "before_long 30 serf members >/dev/null 2>&1\n",
        shows={"serf members": "ours.*alive", "gossip members": "genuine.*alive"},
        after="gossip members\n# on 10.0.0.1\nserf members\n",
        peers=("serf",),
    ),
    HowTo(
        "reference/serf-and-consul",
        "Join Serf or Consul",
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

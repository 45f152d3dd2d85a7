"""Each command line that needs a route that Consul lacks, with the first such path."""

COMMANDS = {
    "event -batch=1 deploy": "/v1/internal/rollout/plan/deploy",
    "event -batch=1 -dry-run deploy": "/v1/internal/rollout/plan/deploy",
    "event -batch=1 -healthy=5s -retain -where=app=web deploy": "/v1/internal/rollout/plan/deploy",
    "event -forget deploy": "/v1/event/retained/deploy",
    "events -adopt": "/v1/event/aside/adopt",
    "events -after=now": "/v1/event/feed",
    "events -after=oldest -follow": "/v1/event/feed",
    "events -discard": "/v1/event/aside/discard",
    "events -retained": "/v1/event/retained",
    "explain web": "/v1/agent/members/web/explain",
    "explain -wan nobody.dc1": "/v1/agent/members/nobody.dc1/explain",
    "history": "/v1/agent/history",
    "members -agreement": "/v1/agent/agreement",
    "notify -test": "/v1/agent/notify/test",
    "query load": "/v1/agent/query/load",
    "query -where=app=web -member=web load": "/v1/agent/query/load",
    "reachability": "/v1/agent/query/_serf_ping",
    "receipts deploy": "/v1/event/receipts/deploy",
    "receipts -expect=v1 deploy": "/v1/event/receipts/deploy",
    "record save out.record": "/v1/agent/record",
    "tags -set=app=web": "/v1/agent/tags",
    "top": "/v1/agent/agreement",
}
SENTENCE = (
    "does not have this feature: it needs a current gossip-agent, not Consul or an older release"
)

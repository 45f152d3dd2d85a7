"""Every writing route, with a client that hangs up at each wait of the handler, in virtual time.

The write must leave the same traces as that of a client that stays. `test_abandoned_writes.py` has
the ways in which a real connection ends.
"""

import asyncio
import json
import logging
from base64 import b64encode
from functools import partial

import pytest

from agent.config.http_tokens import HttpToken
from agent.http.api.routes import ROUTES, new_router
from agent.http.routing import Target
from agent.local.anti_entropy.catalogs import STATUS_PATH
from tests.agent.released.machines import SERVER, Machines
from tests.support.hangups import MASTER, WORD, Write, play

pytestmark = pytest.mark.slow

ID = "11111111-2222-4333-8444-555555555555"
OLD_KEY = b64encode(b"o" * 32).decode()
NEW_KEY = b64encode(b"n" * 32).decode()
CI = HttpToken(
    "ci", "secret-of-the-ci-job", 'event "" { policy = "write" } node "" { policy = "read" }'
)
DB = {"tags": {"tier": "db"}, "event_handlers": ("user,query=true",)}
SERVICE = {"Name": WORD, "Check": {"CheckID": WORD, "TTL": "1h"}}
NODE = {"Node": WORD, "Address": "192.0.2.1"}
ROLLOUT = {"ID": ID, "Payload": "djE=", "Members": ["b"]}
STEP = f"internal/rollout/step/{WORD}"
LONG = "receipts=handled&wait=5m"


# Worlds


def alone(machines):
    machines.start("a")


def pair(machines, **settings):
    """The agent `a` knows a token, and `b` has a tag and a handler."""
    machines.start("b", **DB, **settings)
    machines.start("a", join="b", http_tokens=(CI,), **settings)


def not_joined(machines):
    machines.fleet.own_settings["a"] = {"retry_join": (machines.ip("b"),), "retry_interval": 1.0}
    machines.run(machines.fleet.start("a"))


def start_seed(machines):
    machines.start("b", **DB)


def stranger(machines):
    machines.start("a")
    machines.start(WORD)
    return machines.ip(WORD)


def member(machines):
    machines.start(WORD)
    machines.start("a", join=WORD)


def failed_member(machines):
    member(machines)
    machines.kill(WORD)
    machines.until(lambda: machines.members("a")[WORD] == "failed")


def changed_file(machines):
    machines.start("a")
    machines.fleet.own_settings["a"]["tags"] = {"animal": WORD}


def tags_file(machines):
    machines.start("a", tags_file=str(machines.data_dir("a") / "tags.json"))


def site(machines):
    """The client `a` forwards to the server `s`."""
    machines.start("s", **SERVER)
    machines.start("a", join="s")
    machines.until(lambda: len(machines.get("s", "/v1/catalog/nodes")) == 2)


def sites(machines):
    """`far` is the server of dc2."""
    site(machines)
    machines.start("far", **SERVER, **DB, datacenter="dc2", retry_join_wan=(machines.ip("s"),))
    machines.until(lambda: len(machines.get("s", "/v1/catalog/datacenters")) == 2)


def acls(machines, master=MASTER):
    machines.start("a", **SERVER, acl_datacenter="dc1", acl_master_token=master)
    machines.until(lambda: machines.get("a", "/v1/catalog/nodes"))


def moved(machines):
    """The retained event of another datacenter is set aside."""
    machines.start("a", datacenter="staging")
    machines.put("a", f"/v1/event/fire/{WORD}?retain", "v1")
    machines.stop("a")
    machines.start("a", http_tokens=(CI,))


def after(world, request, body=None):
    """Return a world in which `a` has answered a request. The answer's ID fills a target's gap."""

    def build(machines):
        world(machines)
        method, target = request.split()
        status, answer = machines.request("a", method, f"/v1/{target}", json.dumps(body).encode())
        assert status == 200, answer
        machines.wait(2)
        return json.loads(answer).get("ID") if answer.startswith(b"{") else None

    return build


def consumer(machines):
    """An event waits for a consumer. Its cursor fills a target's gap."""
    after(after(alone, f"PUT event/consumer/{WORD}"), f"PUT event/fire/{WORD}")(machines)
    return machines.get("a", f"/v1/event/feed?consumer={WORD}")["Cursor"]


service = after(site, "PUT agent/service/register", SERVICE)
session = after(site, "PUT session/create", {"Name": WORD, "TTL": "10s"})
node = after(site, "PUT catalog/register", NODE)
token = after(acls, f"PUT acl/update?token={MASTER}", {"ID": WORD, "Name": WORD})
rollout = after(pair, f"PUT {STEP}", ROLLOUT | {"Step": "start"})
one_key = partial(pair, encrypt=OLD_KEY)
two_keys = after(one_key, "POST operator/keyring", {"Key": NEW_KEY})


def fire(query, world=pair, shows="a stores history.log", token=CI.secret, **options):
    return Write(f"PUT event/fire/{WORD}?{query}", world, shows, b"v1", token, **options)


def step(name, world, shows, query=""):
    request = f"PUT {STEP}?step={name}{query}"
    return Write(request, world, shows, ROLLOUT | {"Step": name, "Age": 1}, CI.secret)


WRITES = [
    fire("where=tier=db&receipts"),
    fire("plain"),
    fire("serf&receipts"),
    fire(f"where=tier=db&id={ID}"),
    fire("large&receipts=handled&progress", shows="a logs event fired"),
    fire(f"retain&member=b&id={ID}&receipts", shows="a answers /v1/event/retained"),
    fire("plain=before-the-join", not_joined, token="", meanwhile=start_seed, seconds=5),
    fire("receipts", not_joined, token="", meanwhile=start_seed, seconds=5, may_be_dropped=True),
    fire("dc=dc2", sites, "far ran", token=""),
    fire("dc=dc2&member=far&receipts", sites, "far ran", token="", may_be_dropped=True),
    fire("dc=*", sites, "far ran", token=""),
    fire("dc=*&where=tier=db&receipts", sites, "far ran", token=""),
    Write(f"PUT agent/query/{WORD}?timeout=1s", pair, "b ran", b"v1"),
    Write(
        f"DELETE event/retained/{WORD}",
        after(pair, f"PUT event/fire/{WORD}?retain"),
        "a logs retained event forgotten",
        token=CI.secret,
    ),
    Write("PUT event/aside/adopt", moved, "a logs retained event adopted", token=CI.secret),
    Write("PUT event/aside/discard", moved, "a logs retained event discarded", token=CI.secret),
    Write(f"PUT event/consumer/{WORD}", alone, "a stores events/consumers/"),
    Write(f"DELETE event/consumer/{WORD}", consumer, "a stores events/consumers/"),
    Write(f"PUT event/ack/{WORD}?cursor={{}}", consumer, "a answers /v1/event/consumers"),
    Write(
        f"PUT event/ack/{WORD}?cursor={{}}&failed", consumer, "a logs a consumer has failed", b"no"
    ),
    step("start", pair, "b answers /v1/agent/history"),
    step("send", rollout, "b ran"),
    step("stop", rollout, "a logs rollout step taken step=stop"),
    step("finish", rollout, "b answers /v1/event/retained", "&retain"),
    Write("PUT agent/join/{}", stranger, "a answers /v1/agent/members"),
    Write(f"PUT agent/force-leave/{WORD}", failed_member, "a answers /v1/agent/members"),
    Write("PUT agent/leave", member, f"{WORD} answers /v1/agent/members", seconds=8),
    Write("PUT agent/reload", changed_file, "a answers /v1/agent/members"),
    Write("PUT agent/tags", tags_file, "a stores tags.json", {"Tags": {"animal": WORD}}),
    Write("PUT agent/tags?pretty", alone, "a stores tag-changes", {"Tags": {"animal": WORD}}),
    Write("PUT agent/token/agent", alone, "a logs token changed", {"Token": WORD}),
    Write("PUT agent/notify/test", alone, "messages"),
    Write(f"PUT agent/maintenance?enable=true&reason={WORD}", site, "s answers /v1/health"),
    Write("PUT agent/service/register", site, "s answers /v1/catalog/services", SERVICE),
    Write(f"PUT agent/service/deregister/{WORD}", service, "s answers /v1/catalog/services"),
    Write(f"PUT agent/service/maintenance/{WORD}?enable=true", service, "s answers /v1/health"),
    Write("PUT agent/check/register", site, "s answers /v1/health", {"Name": WORD, "TTL": "1h"}),
    *(
        Write(f"PUT agent/check/{verb}/{WORD}?note={WORD}", service, "a answers /v1/agent/checks")
        for verb in ("deregister", "pass", "warn", "fail")
    ),
    Write(f"PUT agent/check/update/{WORD}", service, "s answers /v1/health", {"Status": "passing"}),
    Write("PUT catalog/register", site, "s answers /v1/catalog/nodes", NODE),
    Write("PUT catalog/deregister", node, "s answers /v1/catalog/nodes", {"Node": WORD}),
    Write(
        "PUT coordinate/update",
        node,
        "s answers /v1/coordinate",
        {"Node": WORD, "Coord": {"Vec": [0] * 8}},
        seconds=8,
    ),
    Write(f"PUT kv/{WORD}", site, "s answers /v1/kv", b"v1"),
    Write(f"PUT kv/{WORD}?dc=dc2", sites, "far answers /v1/kv", b"v1"),
    Write(f"DELETE kv/{WORD}", after(site, f"PUT kv/{WORD}"), "s answers /v1/kv"),
    Write("PUT txn", site, "s answers /v1/kv", [{"KV": {"Verb": "set", "Key": WORD}}]),
    Write("PUT session/create", site, "s answers /v1/session", {"Name": WORD}),
    Write("PUT session/destroy/{}", session, "s answers /v1/session"),
    Write("PUT session/renew/{}", session, "s answers /v1/session", seconds=19),
    Write("PUT acl/create", acls, "a answers /v1/acl", {"Name": WORD}, MASTER),
    Write("PUT acl/update", token, "a answers /v1/acl", {"ID": WORD, "Name": "new"}, MASTER),
    Write(f"PUT acl/clone/{WORD}", token, "a answers /v1/acl", token=MASTER),
    Write(f"PUT acl/destroy/{WORD}", token, "a answers /v1/acl", token=MASTER),
    Write("PUT acl/bootstrap", partial(acls, master=""), "a logs ACL bootstrap completed"),
    Write("GET operator/keyring", one_key, "a logs gossip keys listed"),
    Write("POST operator/keyring", one_key, "b stores serf/local.keyring", {"Key": NEW_KEY}),
    Write("PUT operator/keyring", two_keys, "b stores serf/local.keyring", {"Key": NEW_KEY}),
    Write("DELETE operator/keyring", two_keys, "b stores serf/local.keyring", {"Key": NEW_KEY}),
]


@pytest.fixture(autouse=True)
def info_lines(caplog):
    caplog.set_level(logging.INFO)


def differences(one, other):
    names = one.traces.keys() | other.traces.keys()
    pairs = {name: (one.traces.get(name), other.traces.get(name)) for name in sorted(names)}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def test_every_writing_route_has_a_case():
    router = new_router()
    covered = set()
    for write in WRITES:
        route, _ = router.find(Target.parse(write.target))
        covered.add((router.check_method(route, write.method).path, write.method))
    variants = [route.variant.route for route in ROUTES if route.variant]

    assert covered == {
        (route.path, method)
        for route in (*ROUTES, *variants)
        if route.writes and route.path != STATUS_PATH  # it refuses every HTTP client
        for method in route.methods.allowed(strict=True)
    }


@pytest.mark.parametrize("write", WRITES, ids=lambda write: write.request)
def test_a_hangup_at_any_wait_leaves_all_traces_or_none(write):
    untouched, complete = play(write, sends=False), play(write)
    assert complete.status == 200
    assert write.shows in "\n".join(differences(complete, untouched))

    for wait in complete.waits:
        abandoned = play(write, hang_up_at=wait)
        is_dropped = write.may_be_dropped and not differences(abandoned, untouched)

        assert abandoned.status is None, f"the client has not hung up at {wait}"
        assert is_dropped or differences(abandoned, complete) == {}, wait
        assert abandoned.unfinished == [], wait


@pytest.mark.parametrize(
    "write",
    [
        fire(LONG),
        fire(f"{LONG}&progress"),
        fire(LONG, not_joined, token=""),
        fire(f"{LONG}&dc=dc2", sites, token=""),
        fire(f"{LONG}&dc=*", sites, token="", seconds=11),
    ],
    ids=lambda write: f"{write.world.__name__} {write.request}",
)
def test_no_long_wait_outlasts_its_client(write, monkeypatch):
    async def slow_handler(*_, **__):
        await asyncio.sleep(100)
        return 0

    monkeypatch.setattr(Machines, "handle", slow_handler)
    patient = play(write)
    assert patient.unfinished

    for wait in patient.waits:
        assert play(write, hang_up_at=wait).unfinished == [], wait


def test_a_fire_that_waits_for_the_join_does_not_surprise_its_client_later():
    write = fire(LONG, not_joined, token="", meanwhile=start_seed, seconds=5)
    patient = play(write)

    assert patient.traces["b ran"] == ["v1"]
    assert play(write, hang_up_at=patient.waits[0]).traces["b ran"] == []

"""A retained event for all datacenters reaches each by itself, and never undoes a newer one."""

import asyncio
import json
from collections import defaultdict
from contextlib import contextmanager
from uuid import uuid4

import pytest

from gossip.calls.reports import NoReport, Reports
from tests import ROOT
from tests.agent.datacenters.stage import new_stage
from tests.agent.datacenters.story import Story

pytestmark = pytest.mark.slow

EVERYWHERE = "dc=*&retain&wait=3s"
CUT = ("cut", "e", "w")
SAMPLE = ROOT / "tests" / "data" / "debts-1"


class World:
    """A stage without its judge. The handler of ``job`` takes every event, not only the latest."""

    def __init__(self, stage):
        self.stage = stage
        self.ran = defaultdict(list)
        stage.sites.on_run = lambda name, version: self.ran[name].append(version)

    def take(self, *steps):
        for step in steps:
            self.stage.take(*step)

    def fire(self, at, payload, query=EVERYWHERE, name="job"):
        target = f"/v1/event/fire/{name}?{query}"
        status, body = self.stage.sites.request(at, "PUT", target, payload.encode())
        return status, json.loads(body) if body.startswith(b"{") else body.decode()

    def owe(self, at, payload, query=EVERYWHERE):
        status, answer = self.fire(at, payload, query)
        assert (status, [one.get("Owed") for one in answer["Datacenters"].values()]) == (
            502,
            [None, True],
        )
        return answer["ID"]

    def states(self, at="e0"):
        events = self.stage.sites.get(at, "/v1/event/retained")["Events"]
        debts = [debt for one in events for debt in one.get("Datacenters", {}).values()]
        return [": ".join(filter(None, (one["State"], one["Reason"]))) for one in debts]

    def repair(self, seconds=15):
        """Go on for some seconds after the servers list each other as alive."""
        self.take(("heal",), ("start", "e0"), ("start", "w0"))
        for _ in range(200):
            views = (self.stage.sites.get(one, "/v1/agent/members?wan=1") for one in ("e0", "w0"))
            if all([one["Status"] for one in view] == [1, 1] for view in views):
                break
            self.stage.wait(1)
        self.stage.wait(seconds)


@contextmanager
def new_world(**story):
    with new_stage(Story(**story)) as stage:
        yield World(stage)
    assert stage.judge.violations == []


@pytest.fixture
def world():
    with new_world() as made:
        yield made


BOTH_OFF = [("down", "e0", "power"), ("down", "e1", "power")]
ABSENCES = {
    "a short cut": (CUT, []),
    "a cut of a week": (CUT, [("days", 7)]),
    "the sender restarts": (CUT, [("down", "e1", "power"), ("start", "e1")]),
    "the sender is lost": (CUT, [("wait", 1), ("down", "e1", "wipe")]),
    "home is off for a week": (CUT, [*BOTH_OFF, ("days", 7), ("start", "e1")]),
    "home's server is rebuilt": (CUT, [("down", "e0", "wipe"), ("wait", 20)]),
    "home's server is down": (("down", "e0", "kill"), [("wait", 20)]),
    "the far client has crashed": (CUT, [("down", "w1", "kill"), ("wait", 20)]),
    "the far server is down": (("down", "w0", "kill"), [("wait", 70)]),
}


@pytest.mark.parametrize("absence", ABSENCES)
def test_a_site_has_the_event_15_s_after_the_servers_meet(world, absence):
    before, meanwhile = ABSENCES[absence]
    world.take(before)
    world.owe("e1", "v2", f"{EVERYWHERE}&id={uuid4()}")
    world.take(*meanwhile)

    world.repair()

    assert (world.ran["w0"], world.states()) == (["v2"], ["fired"])


def test_a_server_that_took_the_request_and_is_rebuilt_at_once_learns_of_its_debt(world):
    world.take(CUT)
    world.owe("e0", "v2")
    world.take(("wait", 3), ("down", "e0", "wipe"))

    world.repair()

    assert world.ran["w1"] == ["v2"]


@pytest.mark.parametrize("days", [0, 2])
@pytest.mark.parametrize(("hotfix", "error"), [("retain", 600.0), ("member=w1", -600.0)])
def test_a_hotfix_survives_the_debt_and_the_retry_whatever_the_clocks_say(hotfix, error, days):
    query = f"{EVERYWHERE}&id={uuid4()}"
    with new_world(clock_errors=(error, 0.0)) as world:
        world.take(CUT)
        world.owe("e1", "v2", query)
        world.take(("wait", 5))
        rival = world.fire("w1", "hotfix", f"{hotfix}&id={uuid4()}")[1]["ID"]
        world.take(("days", days) if days else ("wait", 5))

        world.repair()
        status, answer = world.fire("e1", "v2", query)

        assert world.states("e1") == [f"skipped: superseded in w by {rival}"]
        assert (status, "Owed" in answer["Datacenters"]["w"]) == (502, False)
        assert f"superseded in w by {rival}" in answer["Datacenters"]["w"]["Error"]
        assert world.ran["w1"] == ["hotfix"]
        world.take(("wait", 10))
        (told,) = (one for one in world.stage.fleet.inbox if one.kind == "skipped")
        assert rival in told.text
        assert world.fire("e1", "v2")[0] == 200  # a new ID forces it
        assert world.states() == []


@pytest.mark.parametrize("error", [600.0, -600.0])
def test_an_older_event_of_the_far_site_is_replaced_whatever_the_clocks_say(error):
    with new_world(clock_errors=(error, 0.0)) as world:
        world.fire("w1", "v1", "retain")
        world.take(("wait", 5), CUT)
        world.owe("e1", "v2")

        world.repair()

        assert world.ran["w1"] == ["v1", "v2"]


def test_the_retry_after_a_hang_up_undoes_no_hotfix_although_nothing_is_owed(world):
    query = f"dc=*&retain&id={uuid4()}"
    world.take(CUT)
    fleet = world.stage.fleet
    request = fleet.loop.create_task(
        fleet.request("e1", "PUT", f"/v1/event/fire/job?{query}", b"v2")
    )
    world.take(("wait", 2), ("down", "e1", "kill"), ("start", "e1"), ("wait", 20))
    world.fire("w1", "hotfix", "retain=false")
    world.repair()
    assert (request.result()[0], world.states()) == (0, [])

    assert world.fire("e0", "v2", query)[0] == 502
    assert world.ran["w1"] == ["hotfix"]


def test_a_retry_after_the_payment_gets_200_and_the_receipts(world):
    query = f"{EVERYWHERE}&receipts=handled&id={uuid4()}"
    world.take(CUT)
    world.owe("e1", "v2", query)
    world.repair()

    status, answer = world.fire("e1", "v2", query)

    assert (status, answer["Datacenters"]["w"]["AlreadyFired"]) == (200, True)
    assert (answer["Receipts"]["Complete"], world.ran["w1"]) == (True, ["v2"])


def test_events_with_overlapping_selectors_arrive_in_homes_order(world):
    world.take(CUT)
    world.owe("e1", "one", f"{EVERYWHERE}&node=1$")
    world.owe("e0", "all")
    world.owe("e1", "zero", f"{EVERYWHERE}&node=0$")

    world.repair()

    assert (world.ran["w0"], world.ran["w1"]) == (["all", "zero"], ["one", "all"])


def test_a_newer_event_for_other_members_is_no_rival(world):
    world.take(CUT)
    world.owe("e1", "v2", f"{EVERYWHERE}&node=1$")
    world.fire("w0", "other", "retain&member=w0")
    world.fire("e0", "other", "member=e0")

    world.repair()

    assert world.ran["w1"] == ["v2"]


@pytest.mark.parametrize(("query", "ran"), [("", []), ("&unambiguous=false", ["v2"])])
def test_a_word_that_is_ambiguous_only_at_the_far_site_is_refused_there(world, query, ran):
    for name, role in (("e1", "web"), ("w0", "web"), ("w1", "webdb")):
        body = json.dumps({"Tags": {"app": role}}).encode()
        world.stage.sites.request(name, "PUT", "/v1/agent/tags", body)
    world.take(("wait", 2), CUT)
    world.owe("e1", "v2", f"{EVERYWHERE}&member-tag=app=web{query}")

    world.repair()

    assert (world.ran["w1"], "is a pattern" in world.states()[0]) == (ran, not ran)


@pytest.mark.parametrize(("seconds", "state"), [(60, "fired"), (330, "skipped")])
def test_a_silent_member_holds_up_an_event_that_is_older_than_the_log(
    world, monkeypatch, seconds, state
):
    ask_all = Reports.ask_all

    async def without_w1(self, members, question):
        reports = await ask_all(self, members, question)
        return reports | dict.fromkeys(reports.keys() & {"w1"}, NoReport.SILENT)

    world.take(CUT)
    world.owe("e1", "v2")
    world.take(("days", 0.1))
    with monkeypatch.context() as patch:
        patch.setattr(Reports, "ask_all", without_w1)
        world.repair(seconds)
        assert world.ran["w1"] == []

    world.take(("wait", 5))
    assert world.states()[0].startswith(state)


@pytest.mark.parametrize("between", [[("days", 0.1)], [("down", "e1", "wipe"), ("start", "e1")]])
def test_a_retry_during_the_cut_does_not_make_the_event_young(world, between):
    query = f"{EVERYWHERE}&id={uuid4()}"
    world.take(CUT)
    world.owe("e0", "v2", query)
    world.take(("wait", 5))
    world.fire("w1", "hotfix", "retain")
    world.take(*between, ("wait", 20))
    world.owe("e1", "v2", query)

    world.repair()

    assert (world.fire("e1", "v2", query)[0], world.ran["w1"]) == (502, ["hotfix"])


def test_a_member_that_is_down_keeps_a_hotfix_that_no_log_has_any_more(world):
    world.take(CUT)
    world.owe("e1", "v2")
    world.take(("wait", 5))
    world.fire("w1", "hotfix", "member=w1")
    world.take(("days", 0.1), ("down", "w1", "kill"), ("wait", 20))

    world.repair(60)
    world.take(("start", "w1"), ("wait", 15))

    assert (world.ran["w1"], world.states()[0].partition(":")[0]) == (["hotfix"], "skipped")


def test_a_new_machines_run_of_the_old_version_is_no_hotfix(world):
    world.fire("e1", "v1", name="deploy")
    world.take(("down", "w0", "wipe"), ("start", "w0"), ("days", 0.1), CUT)
    world.fire("e1", "v2", name="deploy")
    for name in ("w1", "w0"):
        world.take(("down", name, "wipe"), ("start", name), ("wait", 20))

    world.repair()

    assert world.ran["w1"][-2:] == ["v1", "v2"]


def test_an_older_event_that_arrives_late_is_replaced_by_that_of_a_third_site():
    with new_world(sites="ewn") as world:
        network = world.stage.fleet.loop.network
        for pair in ("ew", "en", "wn"):
            network.cut(pair, lambda a, b, pair=pair: {a.name[0], b.name[0]} == set(pair))
        world.fire("e1", "v2")
        world.fire("n1", "v3")

        for pair in ("ew", "wn"):
            network.mend(pair)
            world.take(("wait", 20))

        assert world.ran["w1"] == ["v2", "v3"]


def test_a_newer_event_for_another_service_is_no_rival(world):
    for name, service in (("e1", "web"), ("e0", "db"), ("w1", "web"), ("w0", "db")):
        body = json.dumps({"Name": service}).encode()
        world.stage.sites.request(name, "PUT", "/v1/agent/service/register", body)
    world.take(CUT)
    world.owe("e1", "web-v2", f"{EVERYWHERE}&service=web")
    for at in ("e0", "w0"):
        world.fire(at, "db-v7", "retain&service=db")

    world.repair()

    assert (world.ran["w1"], world.ran["w0"]) == (["web-v2"], ["db-v7"])


def test_a_rollback_that_is_retained_without_being_asked_is_owed_too(world):
    for version in ("v1", "v2"):
        world.fire("e1", version)
    world.take(CUT)
    world.owe("e1", "v1", "dc=*&wait=3s")

    world.repair()

    assert world.ran["w1"] == ["v1", "v2", "v1"]


def test_a_server_that_is_cut_off_from_its_members_does_not_undo_their_hotfix(world):
    network = world.stage.fleet.loop.network
    network.cut("lan", lambda a, b: {a.name, b.name} == {"w0", "w1"})
    world.take(CUT)
    world.owe("e1", "v2")
    world.fire("w1", "hotfix", "retain")
    world.take(("wait", 60))

    world.repair()
    network.mend("lan")
    world.take(("wait", 60))

    assert (world.ran["w1"], world.states()[0].partition(":")[0]) == (["hotfix"], "skipped")


@pytest.mark.parametrize("selector", ["", "&service=canary"])
def test_a_hotfix_counts_although_its_service_has_been_deregistered(world, selector):
    request = world.stage.sites.request
    request("w1", "PUT", "/v1/agent/service/register", json.dumps({"Name": "canary"}).encode())
    world.take(("wait", 15), CUT)
    world.owe("e1", "v2", EVERYWHERE + selector)
    world.fire("w1", "hotfix", "service=canary")
    world.take(("wait", 1))
    request("w1", "PUT", "/v1/agent/service/deregister/canary")

    world.repair()

    assert (world.ran["w1"], world.states()[0].partition(":")[0]) == (["hotfix"], "skipped")


def test_the_retry_of_an_owed_rollback_undoes_no_hotfix(world):
    query = f"dc=*&wait=3s&id={uuid4()}"
    for version in ("v1", "v2"):
        world.fire("e1", version)
    world.take(CUT)
    world.owe("e1", "v1", query)
    world.fire("w1", "hotfix", "retain")
    world.repair()

    assert (world.fire("e1", "v1", query)[0], world.ran["w1"][-1]) == (502, "hotfix")


def test_a_hotfix_between_the_survey_and_the_fire_is_not_undone(world, monkeypatch):
    world.take(CUT)
    world.owe("e0", "v2")
    fleet = world.stage.fleet
    forwarder = fleet.monitor("e0").agent.forwarder
    request = forwarder.request

    async def stalling(dc, method, target, *body, **options):
        if target.startswith("/v1/event/fire"):
            await fleet.request("w1", "PUT", "/v1/event/fire/job", b"hotfix")
            await asyncio.sleep(1)
        return await request(dc, method, target, *body, **options)

    monkeypatch.setattr(forwarder, "request", stalling)
    world.repair()

    assert (world.ran["w1"], world.states()[0].partition(":")[0]) == (["hotfix"], "skipped")


@pytest.mark.parametrize("how", ["replaced", "forgotten", "rolled back without retain"])
def test_an_event_that_home_has_given_up_never_arrives(world, how):
    world.take(CUT)
    world.owe("e1", "v2")
    if how == "forgotten":
        world.stage.sites.request("e0", "DELETE", "/v1/event/retained/job")
    else:
        ident = world.fire("e0", "v1", "retain" if how == "replaced" else "retain=false")[1]["ID"]
    world.take(("days", 1))

    world.repair()

    is_retained = how == "rolled back without retain"
    assert world.states() == ([f"withdrawn: replaced here by {ident}"] if is_retained else [])
    assert world.ran["w1"] == []


def test_a_version_whose_handler_fails_at_home_is_not_owed(world, monkeypatch):
    async def fail(*_, **__):
        return 1

    monkeypatch.setattr("agent.watches.script.run_program", fail)
    world.take(CUT)

    status, answer = world.fire("e1", "v2", f"{EVERYWHERE}&receipts=handled")
    monkeypatch.undo()

    assert (status, "Owed" in answer["Datacenters"]["w"], world.states()) == (502, False, [])


def test_only_a_retained_event_for_all_sites_is_owed_and_no_debt_holds_up_another_event(world):
    world.take(CUT)
    assert (
        world.fire("e1", "plain", "dc=*&wait=3s")[1]["Datacenters"]["w"].keys().isdisjoint({"Owed"})
    )
    assert world.fire("e1", "named", "dc=w&retain&wait=3s&member=w1")[0] == 500
    world.fire("e1", "v2", name="deploy")
    world.take(("wait", 70))
    world.repair(0)

    assert world.fire("e1", "new", "dc=w")[0] == 200
    world.take(("wait", 60))
    assert sorted(world.ran["w1"]) == ["new", "v2"]


def test_a_payload_of_400_bytes_stays_in_both_lists_and_no_note_does(world):
    world.take(CUT)
    world.owe("e1", "x" * 400)
    world.repair()

    for at in ("e0", "w1"):
        listed = world.stage.sites.get(at, "/v1/event/list")
        assert [len(one["Payload"]) for one in listed if one["Payload"][:4] == "eHh4"] == [536]
        assert {one["Name"] for one in listed} == {"job"}


@pytest.mark.parametrize("options", ["", "prune"])
def test_a_retired_site_is_owed_nothing_and_its_successor_gets_no_old_event(world, options):
    world.take(("down", "w0", "wipe"), ("down", "w1", "wipe"))
    world.owe("e1", "v2")
    world.take(("wait", 120), ("retire", "e", "w", options), ("wait", 5))
    assert world.states("e1") == ["withdrawn: the datacenter was retired"]

    world.take(("start", "w1"))
    world.repair(60)

    assert world.ran["w1"] == []


def test_a_new_machine_and_a_waiting_reader_learn_what_is_owed(world):
    world.take(CUT, ("down", "e1", "wipe"), ("wait", 30))
    world.owe("e0", "v2")
    world.take(("start", "e1"), ("wait", 10))
    assert world.states("e1") == ["owed"]
    sites, fleet = world.stage.sites, world.stage.fleet

    def wait_at(target):
        index = sites.run(fleet.answer("e1", "GET", target)).headers["X-Consul-Index"]
        return fleet.loop.create_task(fleet.answer("e1", "GET", f"{target}&index={index}&wait=9m"))

    readers = [
        wait_at(f"/v1/event/retained{query}") for query in ("?name=job", "?local", "/job?raw")
    ]
    world.repair()

    assert [reader.done() for reader in readers] == [True, False, False]
    for reader in readers:
        reader.cancel()


def test_a_client_cannot_write_a_note(world):
    ident = world.fire("e1", "local", "retain")[1]["ID"]
    note = json.dumps({"debts": [{"name": "job", "id": ident, "datacenter": "w"}]})

    assert world.fire("e1", note, "node=^$", name="_debts")[0] == 200

    world.take(("wait", 15))
    assert (world.states(), world.ran["w1"]) == ([], [])


@pytest.mark.parametrize(("payloads", "status"), [(("east", "west"), 502), (("v2", "v2"), 200)])
def test_deployments_that_cross_fail_unless_they_are_one_version(world, payloads, status):
    fleet = world.stage.fleet

    async def at_once():
        target = f"/v1/event/fire/job?{EVERYWHERE}"
        pairs = zip(("e1", "w1"), payloads, strict=True)
        return await asyncio.gather(
            *(fleet.request(at, "PUT", target, one.encode()) for at, one in pairs)
        )

    answers = world.stage.sites.run(at_once())

    assert max(answer[0] for answer in answers) == status
    assert (b"different retained events" in b"".join(body for _, body in answers)) == (
        status == 502
    )


def test_a_stored_debt_of_format_1_is_paid(world):
    ident = json.loads(SAMPLE.read_text().splitlines()[1].partition(" ")[2])["id"]
    world.fire("e0", "v2", f"retain&id={ident}")
    world.take(("down", "e0", "stop"))
    (world.stage.fleet.disks.folder("e0") / "events" / "debts").write_bytes(SAMPLE.read_bytes())

    world.repair()

    assert world.ran["w1"] == ["v2"]

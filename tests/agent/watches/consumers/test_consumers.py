"""What the client of a consumer gets, and what it can change, at one agent in virtual time."""

import asyncio
import json
import logging
import shutil
from uuid import UUID

import pytest

from tests import ROOT
from tests.support.consumers import WEB, Application, shown

pytestmark = pytest.mark.slow

SMALL_LOG = {"event_log_size": 2048}
"""It holds six events."""
RESTARTS = pytest.mark.parametrize("end", ["stop", "kill"])


def ident(payload):
    return UUID(bytes=payload.encode().ljust(16, b"."))


def fire(shop, *payloads, name="drop", query=""):
    for payload in payloads:
        shop.ask("PUT", f"event/fire/{name}?id={ident(payload)}&{query}", payload.encode())


def overrun(shop):
    for _ in range(12):
        shop.ask("PUT", "event/fire/tick")


def receipt(shop, payload, *, name="drop", query=""):
    """Ask for the receipt of an earlier event, by repeating its ID."""
    target = f"event/fire/{name}?id={ident(payload)}&receipts=handled&wait=1s&{query}"
    found = shop.ask("PUT", target, payload.encode())["Receipts"]["Members"]["a"]
    return f"{found['State']} {found.get('Stderr', '')}".strip()


def last_run(shop, name="drop"):
    return shop.ask("GET", f"event/receipts/{name}")["Members"]["a"]


def restart(machines, end="kill", **settings):
    getattr(machines, end)("a")
    machines.start("a", **settings)


@pytest.fixture
def created(machines, shop):
    machines.start("a")
    shop.create()


def files(machines, name="a"):
    return list((machines.data_dir(name) / "events" / "consumers").iterdir())


# Creating


def test_a_consumer_gets_its_events_from_its_creation_on(machines, shop):
    machines.start("a")
    fire(shop, "early")
    shop.create("name=drop&name=flush")
    fire(shop, "one")
    fire(shop, "other", name="tick")
    fire(shop, "two", name="flush")

    assert shop.waiting() == ["one", "two"]
    assert receipt(shop, "early") == receipt(shop, "other", name="tick") == "received"


def test_without_a_name_it_gets_all_events_that_select_the_agent(machines, shop):
    machines.start("a")
    assert shop.create("")["Events"] == []
    fire(shop, "one")
    fire(shop, "elsewhere", query="node=^b$")
    fire(shop, "two", name="tick")
    shop.ask("PUT", "event/fire/big?large", b"x" * 9000)
    shop.ask("PUT", "event/fire/plain?serf", b"three")

    assert shop.waiting() == ["one", "two", "x" * 9000, "three"]


def test_creating_it_again_keeps_its_position(created, shop):
    fire(shop, "one")
    shop.ack()
    fire(shop, "two")

    assert shop.create()["Backlog"] == 1
    assert shop.waiting() == ["two"]


def test_other_names_apply_to_later_events_and_fail_the_excluded_ones(machines, shop):
    machines.start("a")
    shop.create("name=drop&name=flush")
    fire(shop, "kept")
    fire(shop, "excluded", name="flush")
    fire(shop, "early", name="tick")
    shop.create("name=drop&name=tick")
    fire(shop, "late", name="tick")

    assert shop.waiting() == ["kept", "late"]
    assert receipt(shop, "excluded", name="flush").endswith("because its names have changed")
    shop.ack()
    assert receipt(shop, "early", name="tick") == "received"
    restart(machines)
    assert receipt(shop, "early", name="tick") != "handled"
    assert shop.listed()["Events"] == ["drop", "tick"]


@pytest.mark.parametrize(
    ("target", "reason"),
    [
        ("consumer/", "Invalid consumer name"),
        ("consumer/a%20b", "Invalid consumer name"),
        ("consumer/a/b", "Invalid consumer name"),
        ("consumer/%ff", "Invalid consumer name"),
        (f"consumer/{'a' * 65}", "Invalid consumer name"),
        ("consumer/shop?name=", "leave out ?name"),
        ("consumer/shop?names=drop", 'Unknown parameter "names"'),
        (f"consumer/shop?name={'a' * 637}", "641 bytes"),
    ],
)
def test_an_invalid_consumer_is_refused(machines, shop, target, reason):
    machines.start("a")

    assert reason in shop.ask("PUT", f"event/{target}", status=400)
    assert shop.ask("GET", "event/consumers") == []


@pytest.mark.parametrize("name", ["a" * 636, "%ff%c3%a4"])
def test_the_longest_and_the_oddest_names_are_stored(machines, name):
    machines.start("a")
    shop = Application(machines, name="n" * 64)
    before = shop.create(f"name={name}")["Events"]
    restart(machines)

    assert shop.listed()["Events"] == before


def test_a_star_in_a_name_gets_a_warning(created, machines):
    answer = machines.run(machines.fleet.answer("a", "PUT", "/v1/event/consumer/x?name=flag.*"))

    assert "no wildcard" in answer.headers["X-Gossip-Warning"]


def test_consumers_share_the_limit_of_handlers(machines, shop):
    handlers = tuple(f"user:e{number}=true" for number in range(64))
    machines.start("a", event_handlers=handlers[:62])
    other, third = Application(machines, name="other"), Application(machines, name="third")
    shop.create()
    other.create()

    assert "DELETE /v1/event/consumer/NAME" in third.create(status=409)
    shop.create()
    other.delete()
    third.create()

    machines.fleet.own_settings["a"]["event_handlers"] = handlers[:63]
    assert "shared limit of 64" in shop.ask("PUT", "agent/reload", status=500)
    third.delete()
    shop.ask("PUT", "agent/reload")


def test_a_start_with_too_many_handlers_warns_and_keeps_the_consumer(
    created, machines, shop, caplog
):
    fire(shop, "one")
    restart(machines, event_handlers=tuple(f"user:e{number}=true" for number in range(64)))

    assert "exceed their shared limit of 64" in caplog.text
    assert shop.waiting() == ["one"]
    shop.ask("PUT", "agent/reload")


# Reading


def test_entries_come_again_until_they_are_acknowledged(created, machines, shop):
    fire(shop, "one", "two", "three")
    machines.wait(2)
    (file,) = files(machines)
    before = file.read_bytes()
    first = shop.page("limit=1")
    machines.wait(2)

    assert shown(first) == ["one"]
    assert shop.waiting() == shop.waiting() == ["one", "two", "three"]
    assert file.read_bytes() == before
    shop.ack(first["Cursor"])
    assert shop.waiting() == ["two", "three"]


def test_a_page_can_have_several_batches(created, shop):
    payloads = [str(number) for number in range(300)]
    fire(shop, *payloads)

    assert shop.waiting() == payloads


def read_during(machines, method, target):
    """Return the answer to a waiting read, and its seconds. After 5 s comes another request."""
    request = machines.fleet.request

    async def both():
        began = machines.fleet.now
        reading = asyncio.create_task(request("a", "GET", "/v1/event/feed?consumer=shop&wait=1m"))
        await asyncio.sleep(5)
        await request("a", method, f"/v1/event/{target}", b"one")
        return *await reading, round(machines.fleet.now - began)

    return machines.run(both())


def test_a_read_waits_for_an_event_of_its_consumer(created, machines):
    _, body, seconds = read_during(machines, "PUT", "fire/tick")
    assert (shown(json.loads(body)), seconds) == ([], 60)

    _, body, seconds = read_during(machines, "PUT", "fire/drop")
    assert (shown(json.loads(body)), seconds) == (["one"], 5)


def test_a_deletion_ends_a_waiting_read(created, machines):
    assert read_during(machines, "DELETE", "consumer/shop")[::2] == (404, 5)


@pytest.mark.parametrize("has_other", [False, True])
@pytest.mark.parametrize("name", ["shop", ""])
def test_an_unknown_consumer_gets_404(machines, shop, name, has_other):
    machines.start("a")
    if has_other:
        Application(machines, name="other").create()
    end = shop.ask("GET", "event/feed?after=now")["Cursor"]

    assert "PUT /v1/event/consumer/" in shop.ask("GET", f"event/feed?consumer={name}", status=404)
    shop.ask("PUT", f"event/ack/{name}?cursor={end}", status=404)


@pytest.mark.parametrize("query", ["after=now", "name=drop", "listable"])
def test_a_consumer_takes_no_second_selection(created, shop, query):
    assert "leave out" in shop.ask("GET", f"event/feed?consumer=shop&{query}", status=400)


# Acknowledging


def test_the_receipt_is_running_until_the_acknowledgement(created, shop):
    fire(shop, "one", "two", "three", "four")
    cursors = [entry["Cursor"] for entry in shop.page()["Entries"]]
    assert receipt(shop, "one") == receipt(shop, "two") == last_run(shop)["State"] == "running"

    shop.ack(cursors[2], failed="out of stock")

    assert [receipt(shop, one) for one in ("one", "two", "three", "four")] == [
        "handled", "handled", "failed out of stock", "running"
    ]  # fmt: skip
    assert last_run(shop)["State"] == "running"
    shop.ack()
    assert (last_run(shop)["State"], last_run(shop)["Payload"]) == ("handled", "Zm91cg==")


def test_a_repeated_or_older_cursor_changes_nothing(created, shop):
    fire(shop, "one", "two", "three")
    one, two, _ = (entry["Cursor"] for entry in shop.page()["Entries"])
    shop.ack(two, failed="no")
    before = shop.listed()["Cursor"]

    shop.ack(two)
    shop.ack(two, failed="other")
    shop.ack(one, failed="late")

    assert (shop.listed()["Cursor"], shop.waiting()) == (before, ["three"])
    assert (receipt(shop, "one"), receipt(shop, "two")) == ("handled", "failed no")


@pytest.mark.parametrize(
    ("reason", "stderr"),
    [
        ("", "the consumer shop gave no reason"),
        ("x" * 5000 + "\x00end", "x" * 508 + "?end"),
        ("never started", "shop: never started"),
    ],
    ids=["none", "long", "ours"],
)
def test_a_reason_is_bounded_and_printable(created, shop, reason, stderr):
    fire(shop, "one")
    shop.ack(failed=reason)

    assert receipt(shop, "one") == f"failed {stderr}"
    assert last_run(shop)["Stderr"] == stderr


def test_a_doubtful_acknowledgement_is_refused(created, shop):
    fire(shop, "one")
    fire(shop, "other", name="tick")
    cursor, end = shop.page()["Cursor"], shop.ask("GET", "event/feed?after=now")["Cursor"]

    assert "Give the Cursor of the entry" in shop.ack(end, failed="no", status=400)
    assert "?consumer=" in shop.ack(f"{'0' * 16}-1", status=409)
    shop.ack(f"{end}0", status=409)
    for query in ("", "cursor=", "cursor=now", f"cursor={cursor}&faild"):
        shop.ask("PUT", f"event/ack/shop?{query}", status=400)
    shop.ask("PUT", f"event/ack/shop?cursor={cursor}&cursor={end}", status=400)
    assert receipt(shop, "one") == "running"

    shop.ask("PUT", f"event/ack/shop?cursor={cursor}&failed=false")
    assert receipt(shop, "one") == "handled"


def test_the_worst_outcome_of_consumers_and_handlers_counts(machines, shop):
    machines.start("a", event_handlers=("user:drop=true",))
    other = Application(machines, name="other")
    shop.create()
    other.create()
    fire(shop, "one")
    shop.ack()
    assert (receipt(shop, "one"), last_run(shop)["State"]) == ("running", "running")

    other.ack(failed="no")
    assert (receipt(shop, "one"), last_run(shop)["State"]) == ("failed no", "failed")


def test_many_names_can_wait_and_none_counts_as_handled_early(machines, shop):
    machines.start("a")
    shop.create("")
    for number in range(65):
        fire(shop, "first", name=f"n{number}")
    entries = shop.page()["Entries"]
    shop.ack(entries[0]["Cursor"])
    fire(shop, "second", name="n64")
    shop.ack(entries[-1]["Cursor"])

    assert receipt(shop, "first", name="n64") == "handled"
    assert receipt(shop, "second", name="n64") == last_run(shop, "n64")["State"] == "running"


# Listing and deleting


def test_the_list_has_the_backlog_and_the_last_contact(created, machines, shop):
    at_first = shop.listed()
    machines.wait(10)
    fire(shop, "one", "two")
    fire(shop, "other", name="tick")
    machines.wait(10)
    behind = shop.listed()
    shop.page()

    assert (at_first["Backlog"], at_first["BacklogSince"], at_first["Persistent"]) == (
        0,
        None,
        True,
    )
    assert (behind["Backlog"], behind["LastContact"]) == (2, at_first["LastContact"])
    assert at_first["LastContact"] < behind["BacklogSince"] < shop.listed()["LastContact"]


def test_a_deletion_fails_the_waiting_events_and_survives_a_kill(created, machines, shop):
    fire(shop, "one")
    shop.ack()
    fire(shop, "two", "three")
    shop.delete()
    shop.delete()
    fire(shop, "four")

    assert receipt(shop, "one") == "handled"
    assert (
        receipt(shop, "three") == "failed the consumer shop did not get it, because it was deleted"
    )
    assert (receipt(shop, "four"), last_run(shop)["State"]) == ("received", "failed")
    shop.create()
    assert shop.waiting() == []
    shop.delete()
    restart(machines)
    assert shop.ask("GET", "event/consumers") == files(machines) == []


def test_without_a_consumer_nothing_follows_the_log(machines, shop):
    def state():
        async def count_tasks():
            return len(asyncio.all_tasks())

        machines.wait(30)
        feed = machines.fleet.monitor("a").agent.cluster.feed
        return feed.is_awaited(), feed.on_shown, machines.run(count_tasks())

    machines.start("a")
    shop.ask("GET", "event/consumers")
    before = state()
    assert machines.fleet.monitor("a").watches is None
    shop.create()
    assert state() != before
    shop.delete()

    assert state() == before


# Restarts


@RESTARTS
def test_positions_and_outcomes_survive_a_restart(created, machines, shop, end):
    fire(shop, "bad")
    shop.ack(failed="no")
    fire(shop, "one", "two", "three", "four", "five")
    *_, three, four, _ = (entry["Cursor"] for entry in shop.page()["Entries"])
    shop.ack(three)

    restart(machines, end)

    assert shop.listed()["LastContact"] is None
    assert shop.waiting() == ["four", "five"]
    assert [receipt(shop, one) for one in ("bad", "one", "two", "three", "four", "five")] == [
        "failed no", "handled", "handled", "handled", "running", "running"
    ]  # fmt: skip
    assert last_run(shop)["State"] == "running"
    shop.ack(four)
    assert (shop.waiting(), receipt(shop, "four")) == (["five"], "handled")


def test_a_lost_outcome_is_no_success(created, machines, shop):
    fire(shop, "one")
    shop.ack()
    fire(shop, "bad")
    shop.ack(failed="no")
    machines.kill("a")
    (machines.data_dir("a") / "events" / "outcomes").unlink()
    machines.start("a")

    assert receipt(shop, "bad") == "failed the outcome is unknown"
    assert last_run(shop)["State"] == "failed"


def test_an_acknowledgement_is_synced_before_its_answer(created, machines, shop, monkeypatch):
    fire(shop, "one")
    machines.wait(2)
    (file,) = files(machines)
    synced = []
    monkeypatch.setattr(
        "gossip.handlers.cursors.sync_file", lambda _: synced.append(file.read_text())
    )
    cursor = shop.page()["Cursor"]
    shop.ack(cursor)

    assert f'"after":"{cursor}"' in synced[-1].replace(" ", "")


def test_events_that_the_log_loses_and_fetches_again_do_not_come_twice(machines, shop):
    machines.start("b")
    machines.start("a", join="b")
    shop.create()
    machines.wait(5)
    log = (machines.data_dir("a") / "events" / "log").read_bytes()
    sender = Application(machines, "b")
    fire(sender, "one", "two")
    machines.wait(2)
    shop.ack(shop.page("limit=1")["Cursor"])
    machines.kill("a")
    (machines.data_dir("a") / "events" / "log").write_bytes(log)
    machines.start("a", join="b")

    machines.until(lambda: "two" in shop.waiting())
    assert shop.waiting() == [("gap", None), "two"]


def test_a_reload_keeps_consumers_and_no_handler_inherits_their_events(created, machines, shop):
    fire(shop, "one")
    for handlers in (("user:drop=true",), (), ("user=true",)):
        machines.fleet.own_settings["a"]["event_handlers"] = handlers
        shop.ask("PUT", "agent/reload")
        machines.wait(2)
    restart(machines, event_handlers=())
    restart(machines, event_handlers=("user:drop=echo new",))
    machines.wait(2)

    assert (shop.waiting(), machines.ran["a"]) == (["one"], [])
    assert receipt(shop, "one") == "running"


def test_an_heir_gets_the_events_of_the_removed_handler_and_none_of_a_consumer(
    machines, shop, monkeypatch
):
    async def slow(*_, **arguments):
        await machines.handle(**arguments)
        return await asyncio.sleep(3, 0)

    monkeypatch.setattr("agent.watches.script.run_program", slow)
    machines.start("a", event_handlers=("user:drop=true old",))
    shop.create("")
    fire(shop, "tick", name="tick")
    fire(shop, "one", "two")
    machines.fleet.own_settings["a"]["event_handlers"] = ("user=echo new",)
    shop.ask("PUT", "agent/reload")
    machines.wait(20)

    assert machines.ran["a"] == ["one", "two"]
    assert shop.waiting() == ["tick", "one", "two"]


def test_a_consumer_inherits_nothing_from_a_removed_handler(machines, shop, monkeypatch):
    monkeypatch.setattr("agent.watches.script.run_program", lambda *_, **__: asyncio.sleep(3, 0))
    machines.start("a", event_handlers=("user:drop=true",))
    fire(shop, "one", "two")
    shop.create()
    machines.fleet.own_settings["a"]["event_handlers"] = ()
    shop.ask("PUT", "agent/reload")
    machines.wait(10)

    assert shop.waiting() == []


def test_with_dev_a_consumer_lasts_until_the_restart(machines, shop):
    machines.start("a", dev=True)
    assert shop.create()["Persistent"] is False
    fire(shop, "one")
    shop.ack()
    assert receipt(shop, "one") == "handled"

    restart(machines, "stop", dev=True)
    assert shop.ask("GET", "event/consumers") == []


def test_with_a_retention_of_0_a_restart_loses_only_the_backlog(machines, shop):
    machines.start("a", event_retention=0.0)
    shop.create()
    fire(shop, "one")
    machines.wait(10)
    assert shop.waiting() == ["one"]
    shop.ack(failed="secret")
    restart(machines, "stop", event_retention=0.0)
    assert shop.waiting() == []
    assert b"secret" not in (machines.data_dir("a") / "events" / "outcomes").read_bytes()

    fire(shop, "two")
    restart(machines, "stop", event_retention=0.0)
    assert shop.waiting() == [("gap", 1)]
    assert last_run(shop)["State"] == "failed"


def test_a_clone_sets_the_consumers_aside(created, machines, shop):
    fire(shop, "one")
    machines.stop("a")
    machines.fleet.loop.machine_called("b")
    machines.fleet.disks.copy("a", "b")
    machines.start("b")

    assert machines.get("b", "/v1/event/consumers") == []
    assert (machines.data_dir("b") / "events" / "consumers.aside-1").is_dir()


def test_a_refused_clone_holds_the_backlog_until_the_original_is_gone(machines, shop):
    machines.start("seed")
    machines.start("a", join="seed")
    shop.create()
    fire(shop, "one")
    machines.wait(5)
    machines.fleet.disks.copy("a", "clone")
    place = {"advertise_addr": machines.ip("clone"), "node_name": "a"}
    node_id = machines.fleet.monitor("a").agent.node_id
    machines.fleet.own_settings["clone"] = (
        machines.fleet.own_settings["a"] | place | {"node_id": node_id}
    )
    machines.run(machines.fleet.start("clone"))
    copy = Application(machines, "clone")

    assert copy.waiting() == shown(copy.page("wait=2m")) == []
    machines.kill("a")
    assert shown(copy.page("wait=10m")) == ["one"]


def test_a_move_to_another_pool_gives_a_gap(created, machines, shop):
    fire(shop, "one")
    restart(machines, "stop", datacenter="staging")
    fire(shop, "two")
    assert shop.waiting() == [("gap", None), "two"]

    restart(machines, datacenter="staging")
    assert shop.waiting() == [("gap", None), "two"]
    shop.ack()
    assert shop.waiting() == []


def test_a_damaged_file_gives_a_gap_to_the_client_that_returns(created, machines, shop):
    machines.stop("a")
    files(machines)[0].write_bytes(b"")
    machines.start("a")
    shop.ask("GET", "event/feed?consumer=shop", status=404)

    shop.create()
    assert shop.waiting() == [("gap", None)]
    shop.ack()
    assert shop.waiting() == []


def test_a_full_disk_shows_in_the_answer(created, machines):
    machines.fleet.disks.full.add("a")

    assert Application(machines, name="new").create()["Persistent"] is False


def test_the_first_format_is_read(machines, shop):
    shutil.copytree(ROOT / "tests/data/consumers-1", machines.data_dir("a") / "events/consumers")
    machines.start("a")

    assert shop.listed()["Events"] == ["drop", "flush"]


@pytest.mark.parametrize(("tags", "waiting"), [(WEB["tags"], ["one", "two"]), ({}, ["two"])])
def test_after_a_restart_the_present_tags_decide(machines, shop, tags, waiting):
    machines.start("a", **WEB)
    shop.create()
    fire(shop, "one", query="where=app=web")
    fire(shop, "two")
    restart(machines, tags=tags)

    assert shop.waiting() == waiting


def test_an_event_waits_for_tags_that_may_still_be_set(machines, shop, monkeypatch):
    machines.start("a", **WEB)
    shop.create()
    fire(shop, "one", query="where=app=web")
    fire(shop, "two")
    cursor = shop.page()["Cursor"]
    monkeypatch.setattr("gossip.delivery.event_feed.EventFeed.settle_tags", lambda *_, **__: None)
    restart(machines, rpc_addr="127.0.0.1:7373")
    assert shop.waiting() == []
    shop.ack(cursor, status=503)

    shop.ask("PUT", "agent/tags", b'{"Tags": {"app": "web"}}')
    machines.wait(1)
    assert shop.waiting() == ["one", "two"]


# Expiry


def test_expired_events_give_a_gap_and_fail(machines, shop):
    machines.start("b")
    machines.start("a", join="b", **SMALL_LOG)
    shop.create()
    sender = Application(machines, "b")
    fire(sender, "one", "two")
    machines.wait(2)
    overrun(shop)

    assert shop.waiting() == [("gap", 2)]
    assert receipt(sender, "one") == receipt(sender, "two") == "failed"
    assert last_run(shop)["Stderr"] == "it expired before the consumer shop acknowledged it"
    fire(shop, "three")
    machines.wait(2)
    restart(machines, **SMALL_LOG)
    assert shop.waiting()[0] == ("gap", 2)
    machines.until(lambda: shop.waiting() == [("gap", 2), "three"])
    shop.ack(shop.page("limit=1")["Cursor"])
    assert shop.waiting() == ["three"]


def test_an_acknowledgement_covers_no_loss_that_the_client_has_not_seen(machines, shop):
    machines.start("a", **SMALL_LOG)
    shop.create()
    fire(shop, "one", "two")
    cursor = shop.page()["Cursor"]
    fire(shop, "three")
    overrun(shop)
    shop.ack(cursor)

    assert shop.waiting() == [("gap", 1)]


@RESTARTS
def test_events_of_other_names_cause_no_gap_or_backlog(machines, shop, end):
    machines.start("a", **SMALL_LOG)
    shop.create()
    overrun(shop)
    assert (shop.waiting(), shop.listed()["Backlog"]) == ([], 0)
    restart(machines, end, **SMALL_LOG)
    overrun(shop)
    fire(shop, "one")

    assert shop.waiting() == ["one"]


def test_a_burst_that_expires_unread_is_a_loss_only_to_its_consumers(machines, shop):
    machines.start("b")
    machines.start("a", join="b", **SMALL_LOG)
    ticks, sender = Application(machines, name="ticks"), Application(machines, "b")
    shop.create()
    ticks.create("name=tick")
    machines.stop("a")
    for _ in range(4):
        overrun(sender)
    fire(sender, "one")
    machines.wait(60)
    machines.start("a", join="b", **SMALL_LOG)
    machines.until(lambda: "one" in shop.waiting())

    assert shop.waiting() == ["one"]
    (kind, count), *rest = ticks.waiting()
    assert (kind, count + len(rest)) == ("gap", 48)


def test_events_that_the_agent_never_got_are_reported_to_every_consumer(machines, shop):
    machines.start("b", **SMALL_LOG)
    machines.start("a", join="b")
    shop.create()
    sender = Application(machines, "b")
    sender.ask("PUT", "event/fire/tick")
    machines.wait(2)
    machines.stop("a")
    overrun(sender)
    machines.stop("b")  # or it would still gossip them
    machines.start("b", **SMALL_LOG)
    machines.start("a", join="b")

    machines.until(shop.waiting, within=300)
    assert [kind for kind, _ in shop.waiting()] == ["missed"]
    shop.ack()
    assert shop.listed()["Backlog"] == 0


# The overview


@pytest.mark.parametrize("restarts", [False, True])
def test_the_overview_names_a_backlog_that_is_older_than_five_minutes(
    created, machines, shop, caplog, restarts
):
    caplog.set_level(logging.WARNING)
    Application(machines, name="idle").create("name=flush")
    fire(shop, "one")
    machines.wait(290)
    if restarts:
        restart(machines)
    assert shop.ask("GET", "agent/overview")["State"] == "alone"

    machines.wait(15)
    overview = shop.ask("GET", "agent/overview")
    assert (overview["State"], overview["More"]) == ("consumer", 0)
    assert overview["Headline"] == "A consumer on a is behind: shop"
    assert "consumer shop" in caplog.text

    assert "DELETE /v1/event/consumer/NAME" in overview["Next"]
    shop.delete()
    assert shop.ask("GET", "agent/overview")["State"] == "alone"

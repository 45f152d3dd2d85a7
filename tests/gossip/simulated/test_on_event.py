"""`Cluster.on_event` runs each event once, resumes after a restart, and tells the truth in receipts."""

import asyncio
from uuid import uuid4

import pytest

from gossip import Cluster, Config, FiredEvent, GossipError, UserEvent
from gossip.consul_events import EVENT_PREFIX, TagSelector, encode_event
from gossip.delivery.event_feed import TAG_WAIT
from gossip.handlers.runner import GRACE

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]


class Service:
    """The member "web", and what its handler has seen."""

    def __init__(self, pool, folder):
        self.pool, self.folder, self.seen = pool, folder, []
        self.cluster = None

    def new(self, *, stored=True, **config):
        log = self.folder / "log" if stored else None
        self.cluster = Cluster(Config.lan("web", **config), event_log=log)
        return self.cluster

    async def start(self):
        with self.pool.on("web"):
            await self.cluster.start()
            await self.cluster.join([self.pool.address("node1")])
        await self.pool.settled("web")

    async def run(self, **options):
        self.new().on_event("deploy", self.handle, on_missed=self.seen.append, **options)
        await self.start()

    async def handle(self, event):
        self.seen.append(event.payload)
        if event.payload.isdigit():
            await asyncio.sleep(int(event.payload))

    async def fire(self, *payloads):
        for payload in payloads:
            await self.pool["node1"].fire("deploy", payload)
        await asyncio.sleep(1)

    async def deliver(self, payload=b"", name="deploy"):
        return (await self.pool["node1"].deliver(name, payload, handled=True)).members["web"]

    async def over_http(self, payload, ident=None, **filters):
        event = FiredEvent(ident or str(uuid4()), "deploy", payload, **filters)
        return (await self.deliver(encode_event(event), EVENT_PREFIX + "deploy")).state


@pytest.fixture
def web(gossip_cluster, tmp_path):
    service = Service(gossip_cluster, tmp_path)
    yield service
    gossip_cluster.run(service.cluster.close())


async def test_events_run_one_at_a_time_and_the_receipt_waits(web):
    await web.run()
    await web.fire(b"15", b"a", b"b")

    assert (await web.deliver(b"c")).state == "running"
    assert (await web.deliver(name="other")).state == "received"
    assert web.seen == [b"15"]
    assert (await web.deliver(b"d")).state == "handled"
    assert web.seen == [b"15", b"a", b"b", b"c", b"d"]


async def test_a_late_handler_gets_the_events_since_the_start_and_obeys_faults(web):
    web.new(stored=False)
    await web.start()
    assert (await web.deliver(b"2")).state == "received"
    web.cluster.on_event("deploy", web.handle)
    await web.fire(b"a")
    await web.pool.pause("web", 3)
    await asyncio.sleep(2)

    assert web.seen == [b"2"]
    web.cluster.on_event("deploy", lambda event: web.seen.append(event.name))
    assert (await web.deliver()).state == "handled"
    assert web.seen == [b"2", "deploy", "deploy"]


async def test_filters_and_repeated_ids_apply_to_the_handler_but_not_to_subscriptions(web, caplog):
    await web.run(services={"shop": ["v2"]})
    events, ident = web.cluster.subscribe(kinds=(UserEvent,)), str(uuid4())

    assert await web.over_http(b"a", ident, node_filter="^web$") == "handled"
    assert await web.over_http(b"again", ident) == "handled"
    assert await web.over_http(b"b", node_filter="^db$") == "filtered"
    assert await web.over_http(b"c", service_filter="shop", tag_filter="v2") == "handled"
    assert await web.over_http(b"d", service_filter="shop", tag_filter="v1") == "filtered"
    assert (await web.deliver(b"\xc1", EVENT_PREFIX + "deploy")).state == "filtered"
    await web.cluster.close()
    assert len([event async for event in events]) == 6
    assert caplog.text.count("event dropped") == 1

    await web.run()
    assert await web.over_http(b"after a restart", ident) == "handled"
    assert web.seen == [b"a", b"c"]


@pytest.mark.parametrize(
    ("error", "send_error", "text"),
    [
        (ValueError("secret"), False, "ValueError"),
        (TimeoutError("no\x1b disk"), True, "TimeoutError: no? disk"),
        (StopIteration(), False, "RuntimeError"),
        (None, False, "CancelledError"),
    ],
)
async def test_an_exception_fails_only_its_own_event(web, error, send_error, text):
    async def cancelled():
        raise asyncio.CancelledError

    def handle(event):
        if event.payload and error:
            raise error
        return cancelled() if event.payload else None

    web.new().on_event("deploy", handle, send_error=send_error)
    await web.start()
    receipt = await web.deliver(b"bad")

    assert (receipt.state, receipt.stderr) == ("failed", text)
    assert (await web.deliver()).state == "handled"


async def test_after_a_kill_it_resumes_and_claims_nothing_until_it_is_registered(web, caplog):
    await web.run()
    await web.fire(b"a", b"99", b"waiting")
    await web.pool.kill("web")
    await web.fire(b"while down")
    web.new()
    await web.start()

    assert (await web.deliver(b"early")).state == "running"
    assert (await web.deliver(name="other")).state == "received"
    assert caplog.text.count(str(next((web.folder / "log.cursors").glob("*-1")))) == 1
    web.cluster.on_event("deploy", web.handle, on_missed=web.seen.append)
    assert (await web.deliver(b"z")).state == "handled"
    assert web.seen == [b"a", b"99", 1, b"waiting", b"while down", b"early", b"z"]


@pytest.mark.parametrize(("payload", "waits", "missed"), [(b"3", 2, []), (b"99", GRACE, [1])])
async def test_close_gives_a_run_some_time_and_starts_no_other(web, payload, waits, missed):
    await web.run()
    await web.fire(payload, b"next")
    began = web.pool.now
    await web.cluster.close()

    assert web.pool.now - began == pytest.approx(waits, abs=0.5)
    assert web.seen == [payload]
    await web.run()
    assert web.seen == [payload, *missed, b"next"]


@pytest.mark.parametrize("other", [b"0", b"99"])
async def test_a_handler_may_close_its_cluster(web, other):
    async def stop(_event):
        await web.cluster.close()
        web.seen.append("closed")

    await web.run()
    web.cluster.on_event("stop", stop)
    await web.fire(other)
    await web.pool.fire("node1", "stop")

    await web.pool.until(lambda: web.seen == [other, "closed"])
    assert web.cluster.closed.done()


async def test_a_failed_task_group_does_not_end_the_handler(web):
    async def fail():
        raise ValueError

    async def handle(_event):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    web.new().on_event("deploy", handle)
    await web.start()

    assert [(await web.deliver()).stderr for _ in range(2)] == ["ExceptionGroup"] * 2


async def test_a_loss_is_reported_without_a_further_event(web):
    await web.run()
    await web.pool.kill("web")
    next((web.folder / "log.cursors").iterdir()).write_text("damaged")
    await web.run()

    assert web.seen == [1]


async def test_latest_skips_the_older_waiting_events(web):
    await web.run(latest=True)
    await web.fire(b"5")
    older = asyncio.create_task(web.deliver(b"old"))
    await asyncio.sleep(1)

    assert (await web.deliver(b"new")).state == "handled"
    assert (await older).state == "superseded"
    assert web.seen == [b"5", b"new"]


@pytest.mark.parametrize("is_logged", [False, True], ids=["fetched", "logged before the stop"])
@pytest.mark.parametrize(("app", "state"), [("web", "handled"), ("db", "filtered")])
async def test_an_event_for_a_tag_runs_after_a_return_only_if_the_tag_is_the_same(
    web, is_logged, app, state
):
    async def start(app):
        web.new(tags={"app": app}).on_event("deploy", web.handle)
        await web.start()

    await start("web")
    await web.fire(b"4")  # the next event waits behind this one
    delivery = asyncio.create_task(web.over_http(b"v5", tag_selector=TagSelector(("app=web",))))
    if not is_logged:
        await web.pool.partition(["web"], ["node1"])
    await asyncio.sleep(0.2)
    await web.cluster.close()
    await web.pool.heal()
    await start(app)
    await delivery
    await asyncio.sleep(30)

    assert web.seen == ([b"4", b"v5"] if state == "handled" else [b"4"])
    assert await web.over_http(b"v6", tag_selector=TagSelector((), ("app=^w",))) == state


@pytest.mark.parametrize(
    ("app", "after", "state"),
    [("web", 5, "handled"), ("db", 5, "filtered"), ("web", TAG_WAIT + 1, "failed")],
)
async def test_an_event_waits_for_a_tag_that_is_set_after_the_start(web, app, after, state, caplog):
    await web.run(latest=True)
    ident, selector = str(uuid4()), TagSelector(("app=web",))
    first = asyncio.create_task(web.over_http(b"v5", ident, tag_selector=selector))
    await asyncio.sleep(after)

    await web.cluster.set_tags({"app": app})
    await first
    if app != "web":  # it may still become that
        await asyncio.sleep(TAG_WAIT)

    assert await web.over_http(b"v5", ident, tag_selector=selector) == state
    assert web.seen == ([b"v5"] if state == "handled" else [])
    assert ("former tags name=deploy" in caplog.text) == (state != "handled")


async def hold_an_event_for_web(web, app):
    web.new(tags={"app": app}).on_event("deploy", web.handle)
    await web.start()
    await web.over_http(b"for web", tag_selector=TagSelector(("app=web",)))
    await web.fire(b"for all")


@pytest.mark.parametrize(
    ("app", "first"), [("web", [b"for web"]), ("db", None), ("starting", None)]
)
async def test_an_event_waits_until_a_tag_of_the_start_is_replaced(web, app, first):
    await hold_an_event_for_web(web, "starting")
    await web.cluster.set_tags({"app": "starting", "other": "tag"})
    await asyncio.sleep(1)

    await web.cluster.set_tags({"app": app})
    await asyncio.sleep(TAG_WAIT if first is None else 1)

    assert web.seen == [*(first or []), b"for all"]


async def test_an_event_waits_for_a_tag_that_is_set_in_two_steps(web):
    await hold_an_event_for_web(web, "starting")
    await web.cluster.set_tags({"app": "warming"})
    await asyncio.sleep(3)

    await web.cluster.set_tags({"app": "web"})
    await asyncio.sleep(1)

    assert web.seen == [b"for web", b"for all"]


async def test_an_event_for_the_present_tag_ends_the_wait_for_the_former(web):
    await hold_an_event_for_web(web, "db")

    assert await web.over_http(b"for db", tag_selector=TagSelector(("app=db",))) == "handled"
    assert web.seen == [b"for all", b"for db"]


async def test_a_changed_tag_does_not_cancel_the_events_that_wait(web):
    web.new(tags={"state": "old"}).on_event("deploy", web.handle)
    await web.start()
    await web.fire(b"4")
    delivery = asyncio.create_task(web.over_http(b"a", tag_selector=TagSelector(("state=old",))))
    await asyncio.sleep(1)

    await web.cluster.set_tags({"state": "new"})

    assert await delivery == "handled"
    await asyncio.sleep(TAG_WAIT)
    assert await web.over_http(b"b", tag_selector=TagSelector(("state=old",))) == "filtered"
    assert web.seen == [b"4", b"a"]


async def test_wrong_calls_are_refused_and_leave_nothing(web):
    cluster = web.new()
    await web.start()
    for wrong in ({"name": b"x"}, {"handler": 1}, {"on_missed": 1}, {"services": ["shop"]}):
        with pytest.raises(TypeError):
            cluster.on_event(**{"name": "deploy", "handler": print} | wrong)
    with pytest.raises(ValueError, match="empty"):
        cluster.on_event("", print)

    assert (await web.deliver()).state == "received"
    await cluster.close()
    assert not (web.folder / "log.cursors").exists()
    with pytest.raises(GossipError, match="closed"):
        cluster.on_event("deploy", print)


@pytest.mark.parametrize("returns", [False, True])
async def test_a_member_that_leaves_before_its_run_stays_in_the_receipts(web, returns):
    web.pool["node1"].on_event("deploy", lambda _: None)
    await web.run()
    await web.fire(b"4")
    delivery = asyncio.create_task(web.pool["node1"].deliver("deploy", b"", 60, handled=True))
    await asyncio.sleep(0.5)
    await web.cluster.leave()
    await web.cluster.close()
    await asyncio.sleep(20)
    if returns:
        await web.run()

    receipts = await delivery

    assert receipts.members["web"].state == ("handled" if returns else "left")
    assert receipts.complete is returns

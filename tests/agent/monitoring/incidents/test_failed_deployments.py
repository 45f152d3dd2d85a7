"""A handler that fails for a retained event at a join or return opens an incident, which ends."""

import asyncio
import json
from contextlib import closing

import pytest

from agent.acl.rights import Rights
from agent.config.rules import tag_size_problem
from agent.decode import Body
from agent.model.watches import watch_definition
from agent.monitoring.condition import Condition
from agent.monitoring.inquiries import Statement
from gossip.wire.report import Question
from tests.agent.incidents.fleet import RECEIVER
from tests.agent.monitoring.incidents.checked_pool import DELAY

pytestmark = pytest.mark.slow

SOON = 45
"""Seconds from a start or a run by which its message has come."""


class Site:
    """The member "d" has a handler for "deploy", whose runs take 8 s, and fail unless `works`."""

    def __init__(self, pool, fleet):
        self.pool = pool
        self.fleet = fleet
        self.works = False
        self.runs = 0

    async def prepare(self):
        """Start the handler's server, and remove "d" until it joins with the handler."""
        fleet = self.fleet
        machine = fleet.loop.machine_called(RECEIVER)
        with fleet.loop.on_machine(machine):
            listening = asyncio.create_task(asyncio.start_server(self._install, machine.ip, 81))
        await listening
        handler = {
            "handler_type": "http",
            "http_handler_config": {"path": f"http://{machine.ip}:81/"},
        }
        plan = watch_definition(Body({"type": "event", "name": "deploy", "latest": True} | handler))
        await fleet.stop("d", for_good=True)
        fleet.own_settings["d"]["watches"] = (plan,)

    async def _install(self, reader, writer):
        with closing(writer):
            head = await reader.readuntil(b"\r\n\r\n")
            size = int(head.lower().partition(b"content-length:")[2].split()[0])
            if json.loads(await reader.readexactly(size)):  # a watch starts with an empty list
                self.runs += 1
                await asyncio.sleep(8)
            writer.write(
                b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % (200 if self.works else 500)
            )

    async def fire(self, version, options="?retain"):
        await self.fleet.put("a", f"/v1/event/fire/deploy{options}", version)

    async def join_and_fail(self):
        await self.fire(b"v1")
        await self.fleet.start("d")
        assert await self.pool.told(SOON) == ["open d"]

    async def restart(self, name, *, crashes=False):
        await (self.fleet.kill(name) if crashes else self.fleet.stop(name))
        await self.fleet.start(name)


@pytest.fixture
def deploy(play):
    def run(story, report_checks=0, **settings):
        async def whole(pool, fleet):
            site = Site(pool, fleet)
            await site.prepare()
            await story(site, pool, fleet)

        play(whole, names="abd", report_checks=report_checks, **settings)

    return run


@pytest.mark.parametrize("report_checks", [0, 10 * DELAY])
def test_a_failure_at_a_join_is_one_incident_until_a_run_succeeds(deploy, report_checks):
    async def story(site, pool, fleet):
        await site.join_and_fail()
        assert "Failing: the handler of deploy on d." in pool.last[0].text
        assert (await pool.get("a", "overview"))["Headline"] == "d is unhealthy"
        assert (await pool.get("d", "overview"))["Headline"].startswith("A deployment has failed")
        found = await pool.get("a", "members/d/explain")
        assert 'the retained event "deploy" has failed on d' in found["Notes"][-1]
        assert found["Next"] == "Run `gossip receipts deploy` for the handler's error."

        await site.fire(b"v2")
        assert (await pool.told(SOON), site.runs) == ([], 2)
        site.works = True
        await site.fire(b"v3", options="")
        assert await pool.told(SOON) == ["returned d"]
        await asyncio.sleep(70)
        assert pool.tag("d") is None
        assert not list(fleet.disks.folder("d").rglob("reported-checks"))

    deploy(story, report_checks)


@pytest.mark.parametrize("end", ["forget", "handler removed", "restart without it", "leave"])
def test_the_incident_closes_if_no_run_can_succeed(deploy, end):
    async def story(site, pool, fleet):
        await site.join_and_fail()
        del fleet.own_settings["d"]["watches"]
        if end == "forget":
            assert (await fleet.request("b", "DELETE", "/v1/event/retained/deploy"))[0] == 200
        elif end == "handler removed":
            await fleet.reload("d")
        elif end == "restart without it":
            await site.restart("d")
        else:
            await fleet.stop("d", for_good=True)
        assert await pool.told(SOON) == ["removed d"]

    deploy(story)


@pytest.mark.parametrize("crashes", [False, True])
def test_the_incident_outlasts_the_restart_of_any_agent(deploy, crashes):
    async def story(site, pool, _):
        await site.join_and_fail()
        ident = pool.last[0].id
        await site.fire(b"v2")  # so only the file shows that this failure is reported
        await asyncio.sleep(15)
        for name in "dab":
            await site.restart(name, crashes=crashes)
            assert await pool.told(SOON) == []
        site.works = True
        await site.fire(b"v3")
        assert await pool.told(90) == ["returned d"]
        assert pool.last[0].id == ident

    deploy(story)


@pytest.mark.parametrize("absence", ["reboot", "cut"])
def test_a_failure_at_a_return_is_reported(deploy, absence):
    async def story(site, pool, fleet):
        await fleet.start("d")
        await asyncio.sleep(10)
        if absence == "reboot":
            await fleet.stop("d")
            await site.fire(b"v1")
            await fleet.start("d")
        else:
            fleet.loop.network.partition("cut", [["d"]])
            await site.fire(b"v1")
            await asyncio.sleep(60)
            fleet.loop.network.mend("cut")
        assert (await pool.told(120), site.runs) == (["open d"], 1)

    deploy(story)


def test_a_failure_that_the_sender_sees_is_not_reported(deploy):
    async def story(site, pool, fleet):
        await fleet.start("d")
        await asyncio.sleep(5)
        await site.fire(b"v1", options="?retain&receipts=handled")
        assert await pool.told(SOON) == []
        await site.restart("d")
        assert await pool.told(SOON) == []
        assert fleet.monitor("d").failed_deployments() == ["deploy"]

    deploy(story)


def test_a_failure_during_a_window_is_reported_after_it(deploy):
    async def story(site, pool, fleet):
        await site.fire(b"v1")
        await fleet.start("d")
        await pool.put("d", "maintenance?enable=true&for=2m")
        assert await pool.told(120) == []
        assert await pool.told(SOON) == ["open d"]

    deploy(story)


@pytest.mark.parametrize("conflict", ["name", "room"])
def test_the_tags_of_the_user_come_first_without_report_checks(deploy, conflict):
    async def story(site, pool, fleet):
        await site.join_and_fail()
        config = fleet.monitor("d").agent.config
        tags = {"gfail": "mine"}
        if conflict == "room":
            sizes = ({"note": size * "x"} for size in range(512, 0, -1))
            tags = next(one for one in sizes if not tag_size_problem(config, one))
        await pool.put("d", "tags", {"Tags": tags})
        assert await pool.told(SOON) == ["removed d"]
        await site.restart("d", crashes=True)
        await asyncio.sleep(SOON)
        assert tags.items() <= fleet.monitor("a").agent.cluster.member("d").tags.items()

    deploy(story)


def test_the_name_of_the_event_needs_the_right_to_read_it(deploy):
    class NodesOnly(Rights):
        def __init__(self):
            pass

        def reads(self, resource, _name):
            return resource == "node"

    async def story(site, pool, fleet):
        await site.join_and_fail()
        reports = fleet.monitor("d").agent.cluster.internals.reports
        (check,) = reports.own(Question("", wants_checks=True)).failing_checks
        assert "deploy" not in (check.id + check.name).replace("deployment", "")
        condition = Condition("d", Statement(checks=(check,), total=1), NodesOnly())
        assert condition.notes() == [
            "The handler of a retained event has failed on d, and has not succeeded since."
        ]
        assert '"deploy' not in json.dumps([condition.render(), await pool.history("a")])

    deploy(story)

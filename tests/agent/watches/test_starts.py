"""What a ``members`` watch and member handlers get at a start. Whole agents, in virtual time."""

import asyncio
import json
import shutil

import pytest

from gossip import MemberStatus
from gossip.handlers.outcomes import HANDLED
from simulations.virtual_agent import VirtualAgent, config_from_flags
from tests.support.machines import until

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

WATCH = {"type": "members", "args": ["list"]}
HANDLER = "member-join,member-leave,member-failed,member-reap=note"
LONG = 200
"""Seconds after which every doubt has ended."""


class Site:
    """Agents on machines of their own. Their handlers only note their input."""

    def __init__(self, folder):
        self.loop = asyncio.get_running_loop()
        self.folder = folder
        self.agents = {}
        self.lists = []
        self.events = []
        self.gate = asyncio.Event()
        self.gate.set()

    async def run_watch(self, _handler, news, **_):
        self.lists.append(sorted(one["Name"] for one in json.loads(news.data)))
        return HANDLED

    async def run_handler(self, _subject, _args, _tail, stdin, env, **_):
        self.stdin = stdin
        names = [line.split("\t")[0] for line in stdin.decode().splitlines()]
        self.events += [f"{env['SERF_EVENT'].removeprefix('member-')} {name}" for name in names]
        await self.gate.wait()
        return HANDLED

    @property
    def departures(self):
        return [one for one in self.events if not one.startswith("join")]

    def machine(self, name):
        return self.loop.machine_called(name)

    def on(self, name, work):
        with self.loop.on_machine(self.machine(name)):
            return asyncio.create_task(work)

    def configure(self, name, seeds=(), **settings):
        settings["retry_join"] = [self.machine(seed).ip for seed in seeds]
        (self.folder / f"{name}.json").write_text(json.dumps(settings))

    async def start(self, name, seeds=(), *, node=None, **settings):
        self.configure(name, seeds, **settings)
        flags = [f"-node={node or name}", f"-bind={self.machine(name).ip}"]
        flags += [f"-config-file={self.folder / name}.json", f"-data-dir={self.folder / name}"]

        async def start():
            self.agents[name] = VirtualAgent(lambda: config_from_flags(flags))
            await self.agents[name].start()

        await self.on(name, start())

    async def reload(self, name, seeds=(), **settings):
        self.configure(name, seeds, **settings)
        await self.on(name, self.agents[name].agent.reload())

    async def kill(self, name):
        await self.machine(name).kill()

    async def leave(self, name):
        await self.on(name, self.agents[name].agent.leave())
        await self.kill(name)

    async def remove(self, name, *, prune):
        async def remove():
            await self.agents["seed"].request(
                "PUT", f"/v1/agent/force-leave/{name}" + "?prune" * prune
            )

        await self.on("seed", remove())

    async def crash(self, name):
        """Kill a member, and wait until the seed has noticed."""
        await self.kill(name)
        seed = self.agents["seed"].agent.cluster
        await until(lambda: seed.member(name).status is MemberStatus.FAILED)

    async def form(self, **settings):
        """Start a seed, the member "b", and "a" with the handler."""
        await self.start("seed")
        await self.start("b", ["seed"], tags={"role": "web"})
        await self.start("a", ["seed"], **{"event_handlers": [HANDLER]} | settings)
        await asyncio.sleep(5)

    async def restart(self, seconds=10, seeds=("seed",), **settings):
        """Start "a" again, and return the departures that its handler gets in that time."""
        self.events.clear()
        await self.start("a", seeds, **{"event_handlers": [HANDLER]} | settings)
        await asyncio.sleep(seconds)
        return self.departures


@pytest.fixture
async def site(tmp_path, monkeypatch):
    site = Site(tmp_path)
    monkeypatch.setattr("agent.watches.watcher.run_handler", site.run_watch)
    monkeypatch.setattr("agent.watches.pool_events.run_logged", site.run_handler)
    yield site
    site.gate.set()
    for name in site.agents:
        await site.kill(name)


# The watch


@pytest.mark.parametrize("more", [{}, {"datacenter": "dc1"}])
async def test_a_members_watch_first_runs_with_the_pool_of_a_slow_seed(site, more):
    await site.start("seed")
    site.machine("seed").pause(3)
    await site.start("a", ["seed"], watches=[WATCH | more])
    await asyncio.sleep(3.5)
    assert site.lists == [["a", "seed"]]


async def test_a_seed_that_has_accepted_the_join_may_answer_after_the_limit(site):
    await site.start("a", ["seed"], watches=[WATCH], retry_interval="8s")
    await asyncio.sleep(1)  # the first attempt is refused
    await site.start("seed")
    site.machine("seed").pause(13)
    await asyncio.sleep(15)
    assert site.lists == [["a", "seed"]]


async def test_a_members_watch_waits_for_the_peers_of_the_snapshot(site):
    await site.start("seed")
    await site.start("a", ["seed"])
    await asyncio.sleep(3)
    await site.kill("a")
    site.machine("seed").pause(3)
    await site.start("a", watches=[WATCH])
    await asyncio.sleep(10)
    assert site.lists == [["a", "seed"]]


@pytest.mark.parametrize(("seeds", "seconds"), [([], 0), (["a"], 0), (["a", "off"], 10)])
async def test_a_first_machine_runs_its_members_watch(site, seeds, seconds):
    began = site.loop.time()
    await site.start("a", seeds, watches=[WATCH])
    await until(lambda: site.lists)
    assert site.lists == [["a"]]
    assert seconds <= site.loop.time() - began < seconds + 1.1


async def test_a_wan_watch_does_not_wait_for_the_lan(site):
    await site.start("a", ["off"], watches=[WATCH | {"wan": True}])
    await asyncio.sleep(0.1)
    assert site.lists == [[]]


async def test_a_stop_ends_the_wait_without_a_run(site):
    await site.start("a", ["off"], watches=[WATCH])
    await asyncio.sleep(1)
    async with asyncio.timeout(1):
        await site.on("a", site.agents["a"].close())
    await asyncio.sleep(15)
    assert site.lists == []


async def test_a_watch_that_a_reload_replaces_during_the_wait_runs_once(site):
    await site.start("seed")
    site.machine("seed").pause(3)
    await site.start("a", ["seed"], watches=[WATCH])
    await asyncio.sleep(1)
    await site.reload("a", ["seed"], watches=[WATCH | {"args": ["other"]}])
    await asyncio.sleep(15)
    assert site.lists == [["a", "seed"]]


# Member handlers


@pytest.mark.parametrize("own_end", ["leave", "kill"])
@pytest.mark.parametrize(("end", "event"), [("leave", "leave b"), ("crash", "failed b")])
async def test_a_departure_during_the_downtime_is_reported_once(site, own_end, end, event):
    await site.form()
    await getattr(site, own_end)("a")
    await getattr(site, end)("b")
    assert await site.restart() == [event]
    assert site.stdin.startswith(f"b\t{site.machine('b').ip}\tweb\t".encode())
    await asyncio.sleep(60)
    assert site.departures == [event]
    await site.kill("a")
    assert await site.restart(60) == []


@pytest.mark.parametrize("own_end", ["leave", "kill"])
@pytest.mark.parametrize(("prune", "events"), [(False, ["leave b"]), (True, ["leave b", "reap b"])])
async def test_a_member_that_was_removed_during_the_downtime_has_left(site, own_end, prune, events):
    await site.form()
    await getattr(site, own_end)("a")
    await site.crash("b")
    await site.remove("b", prune=prune)
    await asyncio.sleep(10)
    assert await site.restart(60) == events


async def test_a_member_without_a_trace_is_reported_only_after_a_wait(site):
    await site.form()
    await site.leave("a")
    for name in ("b", "seed"):
        await site.kill(name)
    shutil.rmtree(site.folder / "seed")
    await site.start("seed")
    assert await site.restart(40) == []
    await asyncio.sleep(15)
    assert site.departures == ["leave b", "reap b"]


@pytest.mark.parametrize("own_end", ["leave", "kill"])
async def test_an_agent_that_has_not_reached_its_pool_reports_nothing(site, own_end):
    await site.form()
    await getattr(site, own_end)("a")
    await site.leave("b")
    site.machine("seed").pause()
    assert await site.restart(LONG) == []
    await site.kill("a")
    site.machine("seed").resume()
    assert (await site.restart(60)).count("leave b") == 1
    assert "failed seed" not in site.events


async def test_meeting_a_newcomer_while_a_seed_is_missing_proves_nothing(site):
    await site.form()
    await site.leave("a")
    for name in ("b", "seed"):
        site.machine(name).pause(100)
    await site.start("new")
    await site.restart(LONG, ["seed", "new"])
    assert not {"leave b", "leave seed"} & set(site.events)
    assert "join b" in site.events


async def test_strangers_cannot_tell_that_a_member_has_gone(site):
    await site.form()
    await site.leave("a")
    site.loop.network.partition("cut", [["b", "seed"]])
    await site.start("new")
    assert await site.restart(LONG, ["new"]) == []


async def test_a_member_that_stays_off_after_a_power_cut_has_failed(site):
    await site.form()
    for name in ("a", "b", "seed"):
        await site.kill(name)
    await site.start("seed")
    assert await site.restart(60) == ["failed b"]


@pytest.mark.parametrize("end", ["leave", "crash"])
async def test_a_member_that_is_back_gets_only_a_join(site, end):
    await site.form()
    await site.kill("a")
    await getattr(site, end)("b")
    await site.start("b", ["seed"])
    assert await site.restart(60) == []
    assert site.events.count("join b") == 1


async def test_a_failure_that_had_its_run_is_not_repeated(site):
    await site.form()
    await site.kill("b")
    await until(lambda: site.departures)
    await site.kill("a")
    assert await site.restart(60) == []


async def test_a_departure_that_waited_for_a_busy_handler_is_reported_by_the_next_start(site):
    site.gate.clear()
    await site.form()
    await site.leave("b")
    await asyncio.sleep(5)
    await site.kill("a")
    site.gate.set()
    assert await site.restart() == ["leave b"]


async def test_the_successor_at_an_address_joins_after_the_departure(site):
    await site.form()
    await site.leave("a")
    await site.leave("b")
    shutil.rmtree(site.folder / "b")
    await site.start("b", ["seed"], node="next")
    await site.restart()
    assert site.events[-2:] == ["leave b", "join next"]


@pytest.mark.parametrize("at_start", [[], ["user=other"], ["member-leave=other"]])
async def test_a_handler_that_a_reload_adds_gets_no_earlier_failure(site, at_start):
    await site.form()
    await site.kill("a")
    await site.crash("b")
    await site.restart(0, event_handlers=at_start)
    await site.reload("a", ["seed"], event_handlers=[*at_start, "member-failed,member-join=note"])
    await asyncio.sleep(60)
    assert site.departures == []


async def test_a_start_without_handlers_forgets_the_members(site):
    await site.form()
    await site.kill("a")
    await site.restart(event_handlers=[])
    await site.leave("b")
    await site.kill("a")
    assert await site.restart(60) == []


async def test_a_clone_sets_the_members_aside(site):
    await site.form()
    await site.leave("a")
    await site.leave("b")
    (site.folder / "a/node-id").unlink()
    assert await site.restart(60, node="clone") == []
    assert (site.folder / "a/events/members.aside-1").exists()


async def test_the_intact_lines_of_a_damaged_file_count(site, caplog):
    await site.form()
    await site.leave("a")
    await site.leave("b")
    file = site.folder / "a/events/members"
    file.write_bytes(b"\xff\0\n" + file.read_bytes() + b"1234")
    assert await site.restart() == ["leave b"]
    assert "damaged records are lost" in caplog.text


async def test_an_unreadable_file_is_named_and_counts_after_its_repair(site, forbid, caplog):
    await site.form()
    await site.leave("a")
    await site.leave("b")
    file = site.folder / "a/events/members"
    forbid(file)
    assert await site.restart() == []
    assert f"let this user read it, and restart file={file}" in caplog.text

    file.chmod(0o600)
    await site.leave("a")
    assert await site.restart() == ["leave b"]

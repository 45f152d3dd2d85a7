"""The guide's recipes for FastAPI, gunicorn, uWSGI, Celery and Django run under the real servers."""

import asyncio
import importlib.util
import os
import re
import signal
import socket
import sys
import sysconfig
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from gossip import Cluster, Config, MemberStatus, UserEvent
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.pages import ROOT, blocks, commands, section
from tests.support.port_ranges import take_range
from tests.support.prerequisites import missing, require

pytestmark = pytest.mark.system
WITHIN = 60
WAIT_FOR_ALL = """
import time

def join_pool(join=join_pool):
    join()
    while len(cluster.members()) < 3:
        time.sleep(0.02)
    print("knows all workers")
"""
LOG_FLAGS = """
    worker.log.info("starts with %r", service.settings.get("flags"))
"""
VIEWS = """
from django.http import HttpResponse
from django.urls import path

import service

def members(request):
    listed = sorted(member.status.name for member in service.cluster.members())
    return HttpResponse(" ".join(listed))

def visit(request, key):
    return HttpResponse(service.cluster.ask_owner(key, "visit", key.encode()))

urlpatterns = [path("members", members), path("<key>", visit)]
"""


class Project:
    """A folder with the guide's recipe and service, on ports of the test's own."""

    def __init__(self, folder, ports):
        self.folder = folder
        self.gossip_ports = take_range(ports, 32)
        self.port = ports.take()
        (recipe,) = blocks("python", section("reference/workers", "Several workers"))
        service, _ = blocks("python", section("reference/workers", "A service under gunicorn"))
        (folder / "recipe.py").write_text(recipe.replace("17950", str(self.gossip_ports[0])))
        (folder / "service.py").write_text(service)

    def edit(self, name, old, new):
        text = (self.folder / name).read_text()
        assert old in text
        (self.folder / name).write_text(text.replace(old, new))

    def append(self, name, text):
        with (self.folder / name).open("a") as file:
            file.write(text)

    def process(self, name, command):
        path = os.pathsep.join([str(ROOT), sysconfig.get_path("purelib")])
        return Process(
            name,
            [str(part).replace(":8000", f":{self.port}") for part in command],
            log=self.folder / f"{name}.log",
            environment={"HOME": str(self.folder), "PYTHONPATH": path, "PYTHONUNBUFFERED": "1"},
            enter=lambda: os.chdir(self.folder),
        )

    async def run(self, *command):
        async with self.process("command", [sys.executable, *command]) as process:
            assert await process.wait(WITHIN) == 0, process.tail()

    async def get(self, path):
        async with aiohttp.request("GET", f"http://127.0.0.1:{self.port}/{path}") as response:
            return (await response.text()).strip()

    @asynccontextmanager
    async def observer(self, workers):
        """Yield a member that has joined this number of workers."""
        async with Cluster(Config.lan("observer", bind="127.0.0.1", port=0)) as cluster:
            await cluster.join([f"127.0.0.1:{port}" for port in self.gossip_ports])
            assert statuses(cluster) == [MemberStatus.ALIVE] * workers
            yield cluster


@pytest.fixture
def project(tmp_path, ports):
    return Project(tmp_path, ports)


def require_modules(*names):
    if absent := [name for name in names if importlib.util.find_spec(name) is None]:
        missing(f"not installed: {', '.join(absent)}; the extra dev has them")


def statuses(observer):
    return [member.status for member in observer.members() if member.name != "observer"]


async def until(condition, server):
    return await eventually(condition, within=WITHIN, what=lambda: server.tail(40), every=0.1)


async def test_an_agent_keeps_the_retained_flags_over_reloads_of_gunicorn(project):
    guide = section("reference/workers", "Keep a retained event over a reload")
    (service,) = blocks("python", guide)
    _, hooks = blocks("python", section("reference/workers", "A service under gunicorn"))
    (project.folder / "service.py").write_text(service)
    (project.folder / "gunicorn.conf.py").write_text(hooks + LOG_FLAGS)
    (keep,), (serve,) = commands("gossip", guide), commands("gunicorn", guide)
    flags = [flag.replace("17950", str(project.gossip_ports[0])) for flag in keep[1:]]
    keeper = project.process(
        "keeper", [sys.executable, "-m", "agent", *flags, "-http-port=-1", "-dns-port=-1"]
    )
    server = project.process("gunicorn", [sys.executable, "-m", *serve, "--bind=127.0.0.1:8000"])

    def starts():
        return re.findall(r"starts with (None|b'.*?')", server.log.read_text())

    async def reload(total):
        server.signal(signal.SIGHUP)
        await until(lambda: len(starts()) == total, server)

    async with keeper:
        await until(lambda: "agent running" in keeper.log.read_text(), keeper)
        async with server:
            await until(lambda: len(starts()) == 2, server)
            url = f"http://127.0.0.1:{project.port}/"
            async with aiohttp.request("PUT", url, data=b"dark-mode") as response:
                assert await response.text() == "dark-mode"
            await reload(4)
            await reload(6)
            assert await project.get("") == "dark-mode"
            await server.stop(WITHIN)

    assert starts() == ["None"] * 2 + ["b'dark-mode'"] * 4
    assert "Traceback" not in server.log.read_text()


async def test_fastapi_drops_a_key_at_each_worker_of_uvicorn_and_they_leave_at_ctrl_c(project):
    require_modules("fastapi")
    guide = section("guide/library", "FastAPI with several workers")
    (service,), (printed,) = blocks("python", guide), blocks("text", guide)
    (command,) = commands("uvicorn", guide)
    (project.folder / "service.py").write_text(service)
    project.edit("service.py", "range(17950, 17982)", str(project.gossip_ports))
    server = project.process("uvicorn", [sys.executable, "-m", *command, "--port", project.port])

    async def values():
        return set(await asyncio.gather(*(project.get("items/colour") for _ in range(20))))

    async def is_dropped_everywhere():
        url = f"http://127.0.0.1:{project.port}/items/colour"
        async with aiohttp.request("DELETE", url) as response:
            return await response.text() == printed.strip()

    async with server:
        await until(lambda: server.log.read_text().count("startup complete") == 3, server)
        before = await values()
        await until(is_dropped_everywhere, server)  # a slow start returns before it knows all
        assert len(before) <= 3
        assert before.isdisjoint(await values())
        async with project.observer(workers=3) as observer:
            server.signal(signal.SIGINT)
            await until(lambda: statuses(observer) == [MemberStatus.LEFT] * 3, server)
        await server.wait(WITHIN)

    assert "Traceback" not in server.log.read_text()
    assert "multiprocessing" not in server.log.read_text()


def uwsgi(project, *options):
    guide = section("reference/workers", "Under uWSGI")
    (module,) = blocks("python", guide)
    (command,) = commands("uwsgi", guide)
    (project.folder / "wsgi.py").write_text(module)
    require_modules("pyuwsgi")
    program = Path(sysconfig.get_path("scripts"), "uwsgi")
    return project.process("uwsgi", [program, *command[1:], *options])


@pytest.mark.parametrize("options", [[], ["--lazy-apps"]], ids=["plain", "lazy"])
async def test_uwsgi_gives_each_key_one_owner_and_its_workers_leave(project, options):
    project.append("service.py", WAIT_FOR_ALL)
    async with uwsgi(project, *options) as server:
        await until(lambda: server.log.read_text().count("knows all workers") == 3, server)
        for visit in ("1", "2", "3"):
            counts = await asyncio.gather(*(project.get(key) for key in range(8)))
            assert counts == [visit] * 8, server.tail()
        async with project.observer(workers=3) as observer:
            await server.stop(WITHIN)
            await until(lambda: statuses(observer) == [MemberStatus.LEFT] * 3, server)

    assert "Traceback" not in server.log.read_text()


async def test_celery_replaces_a_lone_worker_whose_seed_is_silent(project, ports):
    require_modules("celery", "redis")
    guide = section("reference/workers", "Under Celery")
    (tasks,) = blocks("python", guide)
    work, call = commands("celery", guide)
    port = ports.take()
    (project.folder / "tasks.py").write_text(tasks.replace("6379", str(port)))
    redis = project.process(
        "redis", [require("redis-server"), "--bind", "127.0.0.1", "--port", port]
    )
    options = ["--concurrency=1", "--max-tasks-per-child=2", "--without-mingle", "--loglevel=INFO"]
    server = project.process("celery", [sys.executable, "-m", *work, *options])

    with socket.create_server(("127.0.0.1", 0)) as silent:
        seeds = [f"127.0.0.1:{silent.getsockname()[1]}"]
        project.edit("recipe.py", "timeout=timeout", f"timeout=timeout, seeds={seeds}")
        async with redis:
            await until(lambda: "Ready to accept" in redis.log.read_text(), redis)
            async with server:
                await project.run("-c", "import tasks\nfor n in '123': tasks.announce.delay(n)")
                await until(lambda: server.log.read_text().count("succeeded") == 3, server)
                # The replacement has run one task, and the next is its last.
                async with project.observer(workers=1) as observer:
                    events = observer.subscribe(kinds=(UserEvent,))
                    await project.run("-m", *call)
                    async with asyncio.timeout(WITHIN):
                        while (await anext(events)).payload != b"v2":
                            pass
                    await until(lambda: statuses(observer)[0] is MemberStatus.LEFT, server)

    assert "Traceback" not in server.log.read_text()


async def test_only_the_serving_process_of_django_joins(project):
    require_modules("django")
    guide = section("reference/workers", "Under Django")
    (lines,) = blocks("python", guide)
    (command,) = commands("python", guide)
    await project.run("-m", "django", "startproject", "mysite", ".")
    project.append("mysite/wsgi.py", lines)
    (project.folder / "mysite" / "urls.py").write_text(VIEWS)

    def reloads():
        if "changed, reloading" in server.log.read_text():
            return True
        (
            project.folder / "service.py"
        ).touch()  # an edit before the reloader's first look is missed
        return False

    async with project.process("django", [sys.executable, *command[1:]]) as server:
        assert await until(lambda: project.get("home"), server) == "1"
        await project.run("manage.py", "check")
        assert await project.get("members") == "ALIVE"

        project.edit("service.py", 'b"%d', 'b"new %d')
        await until(reloads, server)
        await until(
            lambda: server.log.read_text().count("Starting WSGI development server") == 2, server
        )
        assert await until(lambda: project.get("members"), server) == "ALIVE"
        assert {await project.get(key) for key in range(8)} == {"new 1"}

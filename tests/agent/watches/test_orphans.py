"""A handler that has outlived its killed agent ends before that handler's next run begins."""

import asyncio
import json
import os
import signal
import subprocess
import threading
import uuid
from contextlib import asynccontextmanager, suppress

import pytest

from agent.daemon.daemon import Daemon
from agent.model.watches import event_handler_plans
from agent.process.known import KnownProcess
from agent.watches import orphans, plan_runner
from agent.watches.identity import fingerprints_of
from gossip import ConfigError
from tests.support.agent_process import client, started
from tests.support.agents import agent_config, eventually, running
from tests.support.handlers import handling
from tests.support.processes import is_alive, pid_in

pytestmark = pytest.mark.slow

DEPLOY, AUDIT = "user:deploy=cat >>installed", "user:deploy=tee -a audit"
DEAD_AGENT = 2**30


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
async def agent(tmp_path):
    async with running("one", data_dir=str(tmp_path / "data")) as one:
        yield one


@pytest.fixture
def leave(tmp_path):
    """Start a program, and list it as a killed agent would have. It ends with its input."""
    processes = []

    def start(command="read line", **changes):
        process = subprocess.Popen(
            ["/bin/sh", "-c", command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        processes.append(process)
        known = KnownProcess.of_child(process.pid)._replace(**{"starter": DEAD_AGENT} | changes)
        programs = [[*known, fingerprints_of(*event_handler_plans(DEPLOY))]]
        (file := tmp_path / "data/events/running").parent.mkdir(exist_ok=True)
        file.write_text(json.dumps({"version": 1, "programs": programs}))
        return process

    yield start
    for process in processes:
        process.kill()
        process.communicate()


async def deploy(agent, *, until):
    await agent.ask("PUT", "/v1/event/fire/deploy", body=b"v2")
    await eventually(lambda: has(until))


def has(name):
    with suppress(FileNotFoundError), open(name) as file:  # noqa: PTH123
        return file.read().split()
    return []


@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
async def test_the_newer_version_is_installed_last_however_the_next_agent_ends(tmp_path, ending):
    os.mkfifo("gate")
    script = "read v; [ $v = v2 ] || { echo $$ >pid; read x <gate; }; echo $v >>installed"
    argv = client(tmp_path, f"-event-handler=user:deploy={script}", f"-event-handler={AUDIT}")
    file = tmp_path / "data/events/running"
    with started(*argv) as first:
        first.until("HTTP: ")
        first.get("/v1/event/fire/deploy", "PUT", b"v1")
        pid = await pid_in(tmp_path / "pid")
        await eventually(lambda: file.exists() and f"[{pid}, " in file.read_text())
    try:
        for payload in (b"v2", b""):
            with started(*argv) as later:
                later.until(f"waits for its run from before the agent was killed .*pid={pid}")
                if payload:
                    before = file.read_text()
                    later.get("/v1/event/fire/deploy", "PUT", payload)
                    await eventually(lambda: "v2" in "".join(has("audit")))
                    await eventually(lambda before=before: file.read_text() != before)
                    later.end(ending)
                else:
                    assert has("installed") == []
                    (tmp_path / "gate").write_text("\n")
                    await eventually(lambda: len(has("installed")) == 2)
    finally:
        if is_alive(pid):
            os.kill(pid, signal.SIGKILL)

    assert has("installed") == ["v1", "v2"]


@pytest.mark.parametrize("has_pidfd", [True, False])
@pytest.mark.parametrize("handler", [DEPLOY, "user:deploy=cat - >>installed"])
async def test_only_its_own_handler_waits_also_if_edited(
    agent, leave, monkeypatch, handler, has_pidfd
):
    if not has_pidfd:
        monkeypatch.delattr(os, "pidfd_open", raising=False)
    orphan = leave()
    async with handling(agent, handler, AUDIT) as watches:
        await deploy(agent, until="audit")
        assert watches.stats()["handled"] == 1

        orphan.communicate(b"\n")
        await eventually(lambda: has("installed"))

    assert orphan.returncode == 0


async def test_all_handlers_of_its_event_wait_if_none_is_known_to_be_its_successor(
    agent, leave, caplog
):
    orphan = leave()
    successor, unrelated = "user:deploy=tee -a installed", "user=cat >>audit"
    async with handling(agent, successor, "user:deploy=true", unrelated) as watches:
        await deploy(agent, until="audit")
        assert f"pid={orphan.pid}" in caplog.text
        assert watches.stats()["handled"] <= 1

        orphan.communicate(b"\n")
        await eventually(lambda: has("installed"))


async def test_a_handler_that_a_reload_adds_does_not_wait(agent, leave):
    leave()
    async with handling(agent, DEPLOY) as watches:
        watches.follow([*event_handler_plans(DEPLOY), *event_handler_plans(AUDIT)])
        await deploy(agent, until="audit")


@pytest.mark.parametrize(
    "change",
    [{"started": 1}, {"boot": "another"}, {"starter": os.getpid()}],
    ids=["its ID is used again", "after a reboot", "a copy, whose agent still runs"],
)
async def test_another_process_is_neither_awaited_nor_signalled(agent, leave, change):
    stranger = leave(**change)
    async with handling(agent, DEPLOY):
        await deploy(agent, until="installed")

    assert stranger.poll() is None


async def test_a_handler_that_runs_the_agent_is_not_awaited(agent, leave, monkeypatch):
    ancestor = leave()
    monkeypatch.setattr(orphans, "own_lineage", lambda: [ancestor.pid])
    async with handling(agent, DEPLOY):
        await deploy(agent, until="installed")

    assert ancestor.poll() is None


async def test_its_daemon_blocks_nothing_and_goes_on(agent, leave):
    orphan = leave("sleep 60 >/dev/null & echo $!; read line")
    daemon = int(orphan.stdout.readline())
    try:
        async with handling(agent, DEPLOY):
            orphan.communicate(b"\n")
            await deploy(agent, until="installed")
        assert is_alive(daemon)
    finally:
        os.kill(daemon, signal.SIGKILL)


@pytest.mark.parametrize("limit", ["timeout", "edit", "removal"])
async def test_a_hung_orphan_has_the_limits_of_any_run(agent, leave, monkeypatch, limit):
    monkeypatch.setattr(plan_runner, "GRACE", 0.01)
    monkeypatch.setattr(orphans, "TERM_WAIT", 0.05)
    orphan = leave("trap '' TERM; echo; read line")
    orphan.stdout.readline()
    plans = event_handler_plans(DEPLOY, **{"timeout": 0.01} if limit == "timeout" else {})
    async with handling(agent, *plans) as watches:
        if limit == "edit":
            watches.follow(event_handler_plans(f"{DEPLOY}; true"))
        if limit == "removal":
            watches.follow([])
            await eventually(lambda: orphan.poll() is not None)
        else:  # the timeout may end the next run too, so any outcome shows that it has started
            await agent.ask("PUT", "/v1/event/fire/deploy", body=b"v2")
            await eventually(lambda: any(watches.runs().values()))

        assert orphan.wait(10) == -signal.SIGKILL


@pytest.mark.parametrize("signals", [0, 2], ids=["a stop", "a hurried stop"])
async def test_a_stop_leaves_it_alone_and_the_next_start_waits_again(
    agent, leave, monkeypatch, signals
):
    monkeypatch.setattr(plan_runner, "GRACE", 0.0)
    orphan = leave()
    async with handling(agent, DEPLOY, AUDIT) as watches:
        await deploy(agent, until="audit")
        for _ in range(signals):
            watches.hurry()
        await watches.close()
    assert orphan.poll() is None

    async with handling(agent, DEPLOY, AUDIT) as watches:
        await agent.ask("PUT", "/v1/event/fire/deploy", body=b"v3")
        await eventually(lambda: "v3" in has("audit"))
        assert (watches.stats()["handled"], has("installed")) == (1, [])

        orphan.communicate(b"\n")
        await eventually(lambda: has("installed") == ["v2", "v3"])

    assert orphan.returncode == 0


async def test_its_timeout_holds_after_a_stop(agent, leave):
    orphan = leave()
    async with handling(agent, *event_handler_plans(DEPLOY, timeout=3600)):
        pass
    assert orphan.poll() is None

    async with handling(agent, *event_handler_plans(DEPLOY, timeout=0.01)):
        await eventually(lambda: orphan.poll() == -signal.SIGTERM)


async def test_the_last_write_of_a_stop_still_lists_it(agent, leave, tmp_path, caplog):
    """A write that has failed is repeated at the stop, when the wait for the orphan has ended."""
    file = tmp_path / "data/events/running"
    orphan = leave()
    before = file.stat().st_ino
    file.with_suffix(".new").mkdir()
    async with handling(agent, DEPLOY, AUDIT):
        await deploy(agent, until="audit")
        await eventually(lambda: "cannot store which handlers are running" in caplog.text)
        file.with_suffix(".new").rmdir()

    assert file.stat().st_ino != before
    assert orphan.pid in [program[0] for program in json.loads(file.read_text())["programs"]]


async def test_a_stop_finishes_ending_one_that_has_had_sigterm(agent, leave, monkeypatch):
    """The next start would not find the rest of its process group."""
    monkeypatch.setattr(orphans, "TERM_WAIT", 3600)
    orphan = leave("(trap '' TERM; exec sh -c 'echo $$; exec sleep 60') & read line")
    child = int(orphan.stdout.readline())
    try:
        async with handling(agent, *event_handler_plans(DEPLOY, timeout=0.01)) as watches:
            await eventually(lambda: orphan.poll() == -signal.SIGTERM)
            closing = asyncio.create_task(watches.close())
            watches.hurry()
            await closing

            assert not is_alive(child)
    finally:
        if is_alive(child):
            os.kill(child, signal.SIGKILL)


async def test_a_hung_disk_holds_no_run_and_no_stop_and_takes_one_thread(agent, monkeypatch):
    repaired, writes = threading.Event(), []
    monkeypatch.setattr(orphans, "_save", lambda *_: writes.append(1) or repaired.wait())
    monkeypatch.setattr(orphans, "CLOSE_TIMEOUT", 0.01)
    try:
        async with asyncio.timeout(20), handling(agent, DEPLOY) as watches:
            for _ in range(3):
                await agent.ask("PUT", "/v1/event/fire/deploy", body=b"v2")
            await eventually(lambda: watches.runs()["handled"] == 3 and writes)
        assert writes == [1]
    finally:
        repaired.set()


@pytest.mark.parametrize("text", ["", "[]", '{"version": 2}', '{"version": 1, "programs": [[1]]}'])
async def test_a_damaged_file_blocks_nothing_and_is_replaced(agent, tmp_path, text):
    (file := tmp_path / "data/events/running").parent.mkdir(exist_ok=True)
    file.write_text(text)
    async with handling(agent, DEPLOY):
        await deploy(agent, until="installed")
        await eventually(lambda: file.read_text() != text)

    assert file.stat().st_mode & 0o777 == 0o600


@asynccontextmanager
async def deploying_daemon(folder):
    config = agent_config(data_dir=str(folder / "data"), event_handlers=(DEPLOY,))
    daemon = Daemon(config, str(uuid.UUID(int=1)), client_ports=False)
    try:
        yield daemon
    finally:
        await daemon.close()


@pytest.mark.parametrize("closed", ["data/events/running", "data/events"])
async def test_an_unreadable_file_fails_the_start_until_its_repair(
    tmp_path, leave, forbid, caplog, closed
):
    (tmp_path / "data").mkdir(0o700)
    orphan = leave()
    forbid(tmp_path / closed)
    refusal = f"cannot read {tmp_path}/data/events/running: Permission denied.* Let this user read"
    async with deploying_daemon(tmp_path) as daemon:
        with pytest.raises(ConfigError, match=refusal):
            await daemon.start()

    (tmp_path / closed).chmod(0o700)
    async with deploying_daemon(tmp_path) as daemon:
        await daemon.start()
        assert f"pid={orphan.pid}" in caplog.text


async def test_an_agent_that_starts_without_handlers_leaves_an_unreadable_file(
    forbid, agent, tmp_path, leave, caplog
):
    """`forbid` comes first, or the threads of `agent` would ignore modes under root."""
    leave()
    file = tmp_path / "data/events/running"
    stored = file.read_text()
    forbid(file)
    async with handling(agent) as watches:
        watches.follow(event_handler_plans(AUDIT))
        await deploy(agent, until="audit")

    file.chmod(0o600)
    assert file.read_text() == stored
    assert f"let this user read it, and restart file={file}" in caplog.text

"""An agent restarts. Its former workers may have lost power too, or may only be paused or cut off."""

import json
import re
from asyncio import Protocol

import pytest

from gossip import Cluster, Config, Workers
from gossip.serf.status.awaited import RETURN_TIMEOUT
from gossip.wire.keyring import encode_key
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

KEY = encode_key(bytes(32))
NEW_KEY = encode_key(b"n" * 32)
COMPLETE = True, ["keeper", "new"]


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made
        for host in ("web", "keeper"):
            kill_processes(made, host)


def start_agent(machines, name="keeper", **settings):
    machines.start(name, join=None if name == "keeper" else "keeper", encrypt=KEY, **settings)


def start_worker(machines, name, host="web", first_port=17950):
    loop = machines.fleet.loop

    async def start():
        with loop.on_machine(loop.machine_called(host)):
            seeds = [f"{machines.ip('keeper')}:8301"]
            workers = Workers(range(first_port, 17954), seeds=seeds)
            worker = Cluster(Config.lan(name, bind=machines.ip(host), keys=KEY), workers=workers)
            starting = loop.create_task(worker.start())
        await starting

    machines.run(start())
    machines.until(lambda: name in machines.members("keeper"))


def kill_processes(machines, host):
    machines.run(machines.fleet.loop.machine_called(host).kill())


def cut_the_power(machines, host="web", old_port=17950, **settings):
    """The worker "old" has ended, and "new" has the first port of the range."""
    start_agent(machines, **settings)
    start_worker(machines, "old", host, old_port)
    machines.wait(10)
    machines.kill("keeper")
    kill_processes(machines, host)
    start_agent(machines, **settings)
    start_worker(machines, "new", host)


def restart_during_pause(machines, **settings):
    start_agent(machines, **settings)
    start_worker(machines, "old")
    machines.wait(10)
    machines.pause("web")
    machines.kill("keeper")
    start_agent(machines, **settings)
    start_agent(machines, "runner")


def receipts(machines, at="keeper"):
    answer = machines.request(at, "PUT", "/v1/event/fire/flags?receipts&wait=1s")[1]
    found = json.loads(answer)["Receipts"]
    return found["Complete"], sorted(found["Members"])


def change_key(machines):
    """Take the steps of ``-rotate``, which cannot run in virtual time. They have the same guard."""
    for step in (f"-install={NEW_KEY}", f"-use={NEW_KEY}", f"-remove={KEY}"):
        machines.gossip("keeper", f"keyring {step}")


def words_of_refusal(machines, at):
    """Return the words with which a change of the primary key is refused.

    A client that awaits a peer refuses even the installation, since that peer may be a server.
    """
    machines.request(at, "POST", "/v1/operator/keyring", json.dumps({"Key": NEW_KEY}).encode())
    return re.findall(r"\w+", machines.gossip(at, f"keyring -use={NEW_KEY}", status=1))


# A worker that has ended


@pytest.mark.parametrize("old_port", [17950, 17952], ids=["port taken over", "port closed"])
@pytest.mark.parametrize("host", ["web", "keeper"])
def test_receipts_are_complete_all_the_time(machines, host, old_port):
    cut_the_power(machines, host, old_port)
    start_agent(machines, "runner")

    for _ in range(0, 2 * RETURN_TIMEOUT, 5):
        for at in ("keeper", "runner"):
            assert receipts(machines, at) == (True, ["keeper", "new", "runner"])
        machines.wait(5)

    assert "old" not in machines.members("keeper")


def test_a_worker_of_the_agents_own_host_needs_no_successor(machines):
    start_agent(machines)
    start_worker(machines, "old", "keeper")
    machines.wait(10)
    machines.kill("keeper")
    start_agent(machines)
    start_agent(machines, "runner")

    assert receipts(machines) == (True, ["keeper", "runner"])


def test_it_is_not_listed_as_failed_even_if_no_request_comes(machines):
    cut_the_power(machines, old_port=17952)

    for _ in range(0, 2 * RETURN_TIMEOUT, 5):
        assert "old" not in machines.members("keeper")
        machines.wait(5)


def test_it_does_not_stop_a_key_rotation(machines):
    cut_the_power(machines, old_port=17952)

    change_key(machines)

    assert receipts(machines) == COMPLETE


def test_member_handlers_hear_that_it_has_left(machines):
    cut_the_power(machines, event_handlers=("member-leave=true",))

    machines.until(lambda: machines.ran["keeper"], within=2 * RETURN_TIMEOUT)

    assert [line.split()[0] for line in machines.ran["keeper"]] == ["old"]


# A worker that may still run


def test_a_worker_that_outlives_the_agent_still_owes_its_receipt(machines):
    start_agent(machines)
    start_worker(machines, "old")
    machines.wait(10)
    machines.kill("keeper")
    start_agent(machines)

    assert receipts(machines) == (True, ["keeper", "old"])


@pytest.mark.parametrize("seconds", [0, RETURN_TIMEOUT + 10], ids=["awaited", "listed as failed"])
@pytest.mark.parametrize("settings", [{}, SERVER], ids=["client", "server"])
def test_a_paused_worker_is_neither_omitted_nor_locked_out(machines, settings, seconds):
    restart_during_pause(machines, **settings)
    machines.wait(seconds)

    assert receipts(machines) == (False, ["keeper", "old", "runner"])
    assert "old" in words_of_refusal(machines, "keeper")

    machines.resume("web")
    machines.until(lambda: machines.members("keeper").get("old") == "alive", within=60)
    change_key(machines)
    assert receipts(machines) == (True, ["keeper", "old", "runner"])


def test_a_paused_worker_counts_beside_a_live_sibling(machines):
    """The simulator pauses whole machines, so the worker's port belongs to a bare listener."""
    start_agent(machines)
    start_worker(machines, "old", first_port=17952)
    machines.wait(10)
    machines.kill("keeper")
    kill_processes(machines, "web")
    loop = machines.fleet.loop

    async def listen():
        with loop.on_machine(loop.machine_called("web")):
            listening = loop.create_task(loop.create_server(Protocol, machines.ip("web"), 17952))
        await listening

    machines.run(listen())
    start_agent(machines)
    start_worker(machines, "new")

    assert receipts(machines) == (False, ["keeper", "new", "old"])


def test_a_newcomer_awaits_a_paused_worker_only_for_its_keys(machines):
    restart_during_pause(machines)

    assert receipts(machines, "runner") == (True, ["keeper", "runner"])
    assert "old" in words_of_refusal(machines, "runner")


def test_member_handlers_hear_that_a_paused_worker_has_failed(machines):
    handlers = ("member-leave=true",), ("member-failed=true",)
    start_agent(machines, event_handlers=handlers[0])
    start_agent(machines, "other", event_handlers=handlers[1])
    start_worker(machines, "old")
    machines.wait(10)
    machines.pause("web")
    machines.kill("keeper")
    machines.kill("other")
    start_agent(machines, event_handlers=handlers[0])
    start_agent(machines, "other", event_handlers=handlers[1])

    machines.wait(2 * RETURN_TIMEOUT)

    assert machines.ran["keeper"] == []
    assert [line.split()[0] for line in machines.ran["other"]] == ["old"]


def test_the_wait_ends_when_a_new_worker_starts_on_the_host(machines):
    start_agent(machines)
    start_worker(machines, "old", first_port=17952)
    machines.wait(10)
    machines.kill("keeper")
    kill_processes(machines, "web")
    start_agent(machines)
    machines.wait(RETURN_TIMEOUT + 10)
    assert machines.members("keeper")["old"] == "failed"

    start_worker(machines, "new")

    machines.until(lambda: receipts(machines) == COMPLETE)
    change_key(machines)

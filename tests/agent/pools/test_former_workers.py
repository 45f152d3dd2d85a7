"""An agent beside a web server's workers loses power. The new workers have new names."""

import json

import pytest

from gossip import Cluster, Config, Workers
from gossip.internals import Internals
from gossip.serf.status.awaited import RETURN_TIMEOUT
from tests.agent.released.machines import new_machines

pytestmark = pytest.mark.slow


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made
        kill_workers(made)


def start_worker(machines, name):
    loop = machines.fleet.loop

    async def start():
        with loop.on_machine(loop.machine_called("web")):
            workers = Workers(range(17950, 17954), seeds=[f"{machines.ip('keeper')}:8301"])
            worker = Cluster(Config.lan(name, bind=machines.ip("web")), workers=workers)
            starting = loop.create_task(worker.start())
        await starting

    machines.run(start())
    machines.until(lambda: name in machines.members("keeper"))


def kill_workers(machines):
    machines.run(machines.fleet.loop.machine_called("web").kill())


def cut_the_power(machines, **settings):
    machines.start("keeper", **settings)
    start_worker(machines, "old")
    machines.wait(10)
    machines.kill("keeper")
    kill_workers(machines)
    machines.start("keeper", **settings)
    start_worker(machines, "new")


def receipts(machines, at):
    answer = machines.request(at, "PUT", "/v1/event/fire/flags?receipts&wait=1s")[1]
    found = json.loads(answer)["Receipts"]
    return found["Complete"], sorted(found["Members"])


@pytest.mark.quick
def test_receipts_are_complete_all_the_time(machines):
    cut_the_power(machines)
    machines.start("runner", join="keeper")

    for _ in range(0, 2 * RETURN_TIMEOUT, 5):
        for at in ("keeper", "runner"):
            assert receipts(machines, at) == (True, ["keeper", "new", "runner"])
        machines.wait(5)

    assert "old" not in machines.members("keeper")


def test_a_newcomer_ignores_a_worker_that_an_agent_of_the_last_release_names(machines, monkeypatch):
    monkeypatch.setattr(Internals, "was_worker", lambda *_: False)
    cut_the_power(machines)
    machines.start("runner", join="keeper")

    assert receipts(machines, "keeper") == (False, ["keeper", "new", "old", "runner"])
    assert receipts(machines, "runner") == (True, ["keeper", "new", "runner"])


def test_a_worker_that_outlives_the_agent_still_owes_its_receipt(machines):
    machines.start("keeper")
    start_worker(machines, "old")
    machines.wait(10)
    machines.kill("keeper")
    machines.start("keeper")

    assert receipts(machines, "keeper") == (True, ["keeper", "old"])


def test_member_handlers_hear_that_the_worker_is_gone(machines):
    cut_the_power(machines, event_handlers=("member-leave=true",))

    machines.until(lambda: machines.ran["keeper"], within=2 * RETURN_TIMEOUT)

    assert [line.split()[0] for line in machines.ran["keeper"]] == ["old"]

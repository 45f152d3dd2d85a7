"""Which members Prometheus scrapes while some are down, with whole agents in virtual time."""

import shutil
from unittest.mock import patch

import pytest

from gossip.wire.failures import Failure
from tests.agent.released.machines import new_machines

pytestmark = pytest.mark.slow

PATH = "/v1/agent/targets?port=9100"
WEB = {"tags": {"app": "web"}}


@pytest.fixture
def machines():
    with new_machines() as made:
        made.start("seed")
        yield made


def targets(machines, name="seed", query=""):
    labels = [group["labels"] for group in machines.get(name, PATH + query)]
    return {one["__meta_gossip_name"]: one["__meta_gossip_status"] for one in labels}


def addresses_of_web(machines, name):
    [group] = machines.get(name, PATH + "&member=web")
    return group["targets"]


def test_a_member_that_hangs_in_its_reboot_stays_a_target_also_at_a_newcomer(machines):
    machines.start("web", join="seed", expect_back=60.0, **WEB)
    machines.start("gone", join="seed", **WEB)
    machines.stop("web")
    machines.stop("gone")
    assert targets(machines, query="&where=app=web") == {"web": "left"}

    machines.wait(300)
    machines.start("new", join="seed")
    machines.until(lambda: "web" in targets(machines, "new"))
    assert targets(machines, "new", "&where=app=web") == {"web": "left"}
    assert addresses_of_web(machines, "new") == [f"{machines.ip('web')}:9100"]

    machines.gossip("seed", "force-leave web")
    assert "web" not in targets(machines)


def test_a_restarted_agent_has_the_address_of_an_expected_member_from_its_disk(machines):
    machines.start("web", join="seed", expect_back=600.0)
    machines.stop("web")
    machines.kill("seed")

    machines.start("seed")

    assert addresses_of_web(machines, "seed") == [f"{machines.ip('web')}:9100"]


def test_a_departure_without_an_address_is_a_target_that_never_resolves(machines):
    machines.start("web", join="seed", expect_back=600.0)
    machines.stop("web")
    row = Failure.row
    with patch.object(Failure, "row", lambda failure: row(failure)[:9]):  # as in release 0.9.9
        machines.start("new", join="seed")
        machines.until(lambda: "web" in targets(machines, "new"))

    # 0.0.0.0 would be the scraper's own host.
    assert addresses_of_web(machines, "new") == ["unknown.invalid.:9100"]


def test_a_newcomer_omits_an_expected_member_while_a_successor_has_its_address(machines):
    machines.start("web", join="seed", expect_back=600.0)
    machines.stop("web")
    machines.start("new", join="seed")
    machines.until(lambda: "web" in targets(machines, "new"))
    shutil.rmtree(machines.data_dir("web"))

    machines.start("web", node_name="db")
    machines.gossip("web", f"join {machines.ip('seed')}")
    machines.until(lambda: "db" in targets(machines, "new"))

    assert "web" not in targets(machines, "new")


def test_a_failed_member_is_no_target_while_a_hidden_successor_has_its_address(machines):
    machines.start("web", join="seed", **WEB)
    machines.kill("web")
    machines.until(lambda: targets(machines)["web"] == "failed", within=60)
    shutil.rmtree(machines.data_dir("web"))

    machines.start("web", node_name="db")
    machines.gossip("web", f"join {machines.ip('seed')}")
    machines.until(lambda: "db" in targets(machines))
    assert targets(machines, query="&where=app=web") == {}

    machines.stop("web")
    machines.until(lambda: targets(machines, query="&where=app=web") == {"web": "failed"})


def test_a_seed_that_has_crashed_serves_its_former_peers(machines):
    machines.start("web", join="seed", **WEB)
    machines.wait(5)
    machines.pause("web")
    machines.kill("seed")

    machines.start("seed")

    assert targets(machines, query="&where=app=web") == {"web": "awaited"}
    machines.until(lambda: targets(machines)["web"] == "failed", within=60)
    machines.resume("web")


def test_a_seed_that_has_left_serves_no_short_list_but_not_for_ever(machines):
    machines.start("web", join="seed")
    machines.stop("seed")
    machines.kill("web")

    machines.start("seed")

    assert machines.request("seed", "GET", PATH)[0] == 503
    machines.wait(45)
    assert targets(machines) == {"seed": "alive"}

"""Follows the manual's recipes for containers under a real engine. `make test-docker` runs this file."""

import json
import re
import shlex
import shutil
import sys
from contextlib import AsyncExitStack

import pytest

from simulations.local.http_requests import request
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests import ROOT
from tests.docs.docker.engine import (
    BASE_IMAGE,
    BUILD,
    address_of,
    copy_checkout,
    inspect,
    log_of,
    remove_containers,
    shell,
    unpack_previous_release,
)
from tests.support.pages import blocks, section

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]

ONE_AGENT, REMOVE_AGENT = blocks("sh", section("guide/containers", "One agent for the host"))
(COMPOSE,) = blocks("sh", section("guide/containers", "A cluster with Compose"))
JOIN, MEMBERS = blocks("sh", section("guide/containers", "Join a cluster on other machines"))
(DEFAULT_RUN,) = blocks("sh", section("guide/simulations", "In CI and containers"))
OPENED_RUN, EXAMPLES = blocks("sh", section("reference/plans", "Containers and CI"))

SERVICES = ("server", "client-1", "client-2")
PUBLISHED = ("127.0.0.1", 8500)
ALIVE, LEFT, FAILED = 1, 3, 4
GOSSIP = [sys.executable, "-m", "agent"]


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """A copy of the checkout, from which the image is built."""
    folder = copy_checkout(tmp_path_factory.mktemp("checkout"))
    shell(BUILD, folder)
    return folder


@pytest.fixture(autouse=True)
def engine_has_only_images(checkout):
    yield
    remove_containers()


async def until(condition):
    return await eventually(condition, within=90, every=0.25)


async def get(path, agent=PUBLISHED):
    return (await request(agent, "GET", path)).json()


async def test_the_image_runs_a_healthy_agent_by_default():
    shell("docker run -d --name=plain --health-interval=1s gossip-agent")

    await until(lambda: inspect("plain", "{{.State.Health.Status}}") == "healthy")

    assert shell("docker exec plain id -u") == "10001\n"
    assert "LOOPBACK" in shell("docker exec plain ip link show lo")
    assert "127.0.0.1:8301" in shell("docker exec plain gossip members")  # it has no key
    shell("docker stop plain")
    assert inspect("plain", "{{.State.ExitCode}}") == "0"


def test_a_process_in_the_image_compiles_nothing():
    def compiled(image, module):
        log = shell(f"docker run --rm --entrypoint=python {image} -vc 'import {module}' 2>&1")
        return re.findall(r"code object from (\S+\.py)$", log, re.MULTILINE)

    assert compiled(BASE_IMAGE, "http.client")
    assert compiled("gossip-agent", "agent.daemon.run") == []


def test_the_image_has_the_examples(tmp_path):
    shell(EXAMPLES, tmp_path)

    plan = "examples/redis/plan.toml"
    assert (tmp_path / plan).read_text() == (ROOT / "docs" / plan).read_text()


def test_a_plan_partitions_agents_in_a_default_container(tmp_path):
    (plan,) = blocks("toml", section("guide/simulations", "Write a plan"))
    (tmp_path / "faults.toml").write_text(plan)

    printed = shell(DEFAULT_RUN, tmp_path)

    # The event is fired 10 s before the repair.
    assert float(re.search(r"reached all 5 nodes in ([\d.]+) s", printed)[1]) > 9
    assert "NO EFFECT" not in printed


CUT_PROGRAMS = """
nodes = 2
seconds = 6
programs = [{ name = "web", command = ["python", "-m", "http.server", "8000"] }]
steps = [
  { at = 0, do = "expect", nodes = "last:1", within = 3, command = ["python", "ask.py", "answers"] },
  { at = 3, do = "partition", nodes = "last:1", seconds = 3 },
  { at = 4, do = "expect", nodes = "last:1", within = 2, command = ["python", "ask.py", "silent"] },
]
"""
ASK = """
import socket, sys
try:
    socket.create_connection(("node-000", 8000), timeout=0.5)
    found = "answers"
except TimeoutError:
    found = "silent"
sys.exit(found != sys.argv[1])
"""


@pytest.mark.parametrize("user", ["$(id -u):$(id -g)", "1000:1000"])
def test_a_plan_cuts_a_program_under_the_options_that_its_refusal_names(tmp_path, user):
    (tmp_path / "plan.toml").write_text(CUT_PROGRAMS)
    (tmp_path / "ask.py").write_text(ASK)
    tmp_path.chmod(0o777)
    opened = OPENED_RUN.replace("$(id -u):$(id -g)", user).strip()
    options = " ".join(re.findall(r"--security-opt \S+", opened))

    refusal = shell(f"{opened.replace(options, '')} 2>&1 || echo status $?", tmp_path)

    assert f"`docker run {options}`" in refusal
    assert "as root" not in refusal
    assert refusal.endswith("status 2\n")
    shell(opened, tmp_path)


def test_a_plan_delays_packets_with_the_device_that_its_refusal_names(tmp_path):
    step = '{ at = 0, do = "delay", nodes = "last:1", delay = "20ms" }'
    (tmp_path / "plan.toml").write_text(f"nodes = 2\nseconds = 3\nsteps = [{step}]")

    refusal = shell(f"{OPENED_RUN.strip()} 2>&1 || true", tmp_path)

    assert "`docker run --device /dev/net/tun`" in refusal
    with_device = OPENED_RUN.replace("docker run", "docker run --device /dev/net/tun")
    assert "delayed" in shell(with_device, tmp_path)


def test_the_builder_gets_no_key_and_no_environment(tmp_path):
    private = {".env", ".git/config", ".venv/bin/python", "key", "docs/examples/.env"}
    copy_checkout(tmp_path)
    for name in private:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "Dockerfile").write_text(f"FROM {BASE_IMAGE}\nCOPY . /context\n")

    shell("docker build -t context .", tmp_path)

    sent = set(shell("docker run --rm context find /context -type f -printf '%P\\n'").split())
    assert "docs/examples/compose.yaml" in sent
    assert sent & private == set()


async def test_the_host_fires_an_event_at_one_agent():
    shell(ONE_AGENT)

    (event,) = await until(lambda: get("/v1/event/list"))
    assert event["Name"] == "deploy"
    assert (await request(PUBLISHED, "GET", "/ui/")).status == 200
    assert shell("docker port gossip-dev") == "8500/tcp -> 127.0.0.1:8500\n"
    shell(REMOVE_AGENT)
    assert shell("docker ps --all --quiet; docker volume ls --quiet") == ""


def container_of(service):
    return f"gossip-{service}-1"


def compose(arguments, checkout):
    return shell(f"docker compose {arguments}", checkout / "docs/examples")


async def statuses(agent=PUBLISHED):
    return {(m["Name"], m["Addr"]): m["Status"] for m in await get("/v1/agent/members", agent)}


async def one_pool():
    """Wait until all agents and the catalog agree with Docker. Return each service's address."""
    addresses = {service: address_of(container_of(service)) for service in SERVICES}

    async def is_whole():
        for address in addresses.values():
            agent = (address, 8500)
            if await statuses(agent) != dict.fromkeys(addresses.items(), ALIVE):
                return False
            nodes = await request(agent, "GET", "/v1/catalog/nodes")
            if nodes.status != 200 or {n["Node"]: n["Address"] for n in nodes.json()} != addresses:
                return False
        return True

    await until(is_whole)
    return addresses


async def node_ids(addresses):
    return {
        service: (await get("/v1/agent/self", (address, 8500)))["Config"]["NodeID"]
        for service, address in addresses.items()
    }


async def store_a_value():
    assert (await request(PUBLISHED, "PUT", "/v1/kv/kept", b"42")).status == 200


async def test_a_compose_pool_survives_a_kill_a_stop_and_exchanged_addresses(checkout):
    shell(COMPOSE, checkout)

    before = await one_pool()
    identities = await node_ids(before)
    await store_a_value()
    assert shell("docker port gossip-server-1") == "8500/tcp -> 127.0.0.1:8500\n"
    compose("exec client-1 gossip event -http-addr=client-2:8500 deploy v2", checkout)
    await until(lambda: get("/v1/event/list?name=deploy"))
    for service in SERVICES:
        assert "Gossip: true" in log_of(container_of(service))
        assert "holds secrets" not in log_of(container_of(service))

    async def client_is(status):
        return (await statuses())["client-1", before["client-1"]] == status

    compose("kill client-1", checkout)
    await until(lambda: client_is(FAILED))
    explanation = compose("exec server gossip explain client-1", checkout)
    assert "client-1 failed: its machine was down, paused or cut off" in explanation
    compose("start client-1", checkout)
    assert await one_pool() == before

    compose("stop client-1", checkout)
    assert inspect(container_of("client-1"), "{{.State.ExitCode}}") == "0"
    await until(lambda: client_is(LEFT))

    compose("down", checkout)
    # Docker gives out addresses in the order of the starts, so each gets that of another.
    first, *others = sorted(SERVICES, key=before.get)
    for service in (*others, first):
        compose(f"up --detach {service}", checkout)
    compose("up --wait", checkout)

    after = await one_pool()
    assert set(after.values()) == set(before.values())
    assert [service for service in SERVICES if after[service] == before[service]] == []
    assert await node_ids(after) == identities
    assert compose("exec client-1 gossip kv get kept", checkout).strip() == "42"


@pytest.fixture
def old_checkout(tmp_path, checkout):
    """The previous release's files. Its image has the same name, so today's is restored afterwards."""
    yield unpack_previous_release(tmp_path)
    shell(BUILD, checkout)


async def test_the_key_and_the_volumes_of_the_previous_release_keep_working(old_checkout, checkout):
    shell(BUILD, old_checkout)
    shell(COMPOSE, old_checkout)
    identities = await node_ids(await one_pool())
    await store_a_value()
    old_image = inspect(container_of("server"), "{{.Image}}")

    shutil.copy(old_checkout / "docs/examples/.env", checkout / "docs/examples")
    shell(BUILD, checkout)
    compose("up --wait", checkout)

    assert inspect(container_of("server"), "{{.Image}}") != old_image
    assert await node_ids(await one_pool()) == identities
    assert compose("exec client-1 gossip kv get kept", checkout).strip() == "42"


NETWORK = """
ip netns add switch
ip -n switch link add lan up type bridge
ip link add eth0 up type veth peer name host netns switch
ip -n switch link set host up master lan
ip address add 10.0.0.4/24 dev eth0
for number in 1 2; do
    ip netns add web-$number
    ip -n switch link add web-$number up master lan type veth peer name eth0 netns web-$number
    ip -n web-$number address add 10.0.0.$number/24 dev eth0
    ip -n web-$number link set eth0 up
    ip -n web-$number link set lo up
done
"""
"""Two machines and Docker's host on one switch. The machines have no route to the containers."""


@pytest.fixture
async def other_machines(tmp_path):
    """Run a pool on web-1 and web-2, with its key in the test's folder."""
    shell("umask 077; docker run --rm gossip-agent keygen >key", tmp_path)
    shell(NETWORK)
    async with AsyncExitStack() as stack:
        stack.callback(shell, "ip link delete eth0; ip -all netns delete")
        for name in ("web-1", "web-2"):
            command = ["ip", "netns", "exec", name, *GOSSIP, "agent", f"-node={name}"]
            command += [f"-data-dir={tmp_path / name}", f"-encrypt-file={tmp_path / 'key'}"]
            command += ["-datacenter=prod", "-retry-join=10.0.0.1", "-retry-interval=1s"]
            await stack.enter_async_context(Process(name, command, log=tmp_path / f"{name}.log"))
        await until(lambda: seen_by("web-1").get("web-2") == ("10.0.0.2", ALIVE))
        yield


def seen_by(machine):
    """Each member's address and status. It is empty until the machine's agent answers."""
    url = "http://127.0.0.1:8500/v1/agent/members"
    members = json.loads(shell(f"ip netns exec {machine} curl -fs {url} || echo []"))
    return {member["Name"]: (member["Addr"], member["Status"]) for member in members}


async def both_machines_list_the_container_as(status):
    for machine in ("web-1", "web-2"):
        await until(lambda at=machine: seen_by(at).get("web-4") == ("10.0.0.4", status))


async def test_a_container_joins_a_pool_on_other_machines(other_machines, tmp_path):
    shell(JOIN, tmp_path)

    await both_machines_list_the_container_as(ALIVE)
    assert shell(MEMBERS).count("alive") == 3
    # The commands fail without a receipt from each member, so packets pass in both directions.
    shell(f"ip netns exec web-2 {shlex.join(GOSSIP)} event -wait=30s deploy v2", ROOT)
    shell("docker exec gossip gossip event -wait=30s deploy v3")
    assert "holds secrets" not in log_of("gossip")

    shell("docker kill gossip")
    await both_machines_list_the_container_as(FAILED)
    shell("docker start gossip")
    await both_machines_list_the_container_as(ALIVE)
    shell(f"ip netns exec web-2 {shlex.join(GOSSIP)} event -wait=30s deploy v4", ROOT)
    shell("docker stop gossip")
    await both_machines_list_the_container_as(LEFT)


async def test_only_the_agents_user_and_root_use_the_keys_in_a_container(checkout):
    shell(COMPOSE, checkout)
    await one_pool()
    server = container_of("server")

    assert "remove" in shell(f"docker exec {server} gossip keyring -rotate")
    assert "[3/3]" in shell(f"docker exec --user=0 {server} gossip keyring -list")
    refusal = shell(f"docker exec --user=65534 {server} gossip keyring -list 2>&1 || true")
    assert "the gossip keys are closed" in refusal

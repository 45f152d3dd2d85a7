"""Imitates Kubernetes and systemd for their recipes. `test_examples.py` starts this in a namespace."""

import asyncio
import base64
import configparser
import os
import re
import shlex
import socket
import subprocess
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest
import yaml

from agent.daemon.run import LEAVE_TIMEOUT
from simulations.cluster.network.machines import Router
from simulations.local.http_requests import request
from simulations.local.wait import eventually
from tests.support.containers import PROGRAMS, Container, as_user, put, usable_id
from tests.support.pages import ROOT

EXAMPLES = ROOT / "docs" / "examples"
KEY = base64.b64encode(bytes(32)).decode()
ALIVE = 1
ROUTER = Router()


@pytest.fixture
async def start(tmp_path):
    """Start a container at a new address."""
    async with AsyncExitStack() as stack:

        async def start(name, command, machine=None, **options):
            machine = machine or await ROUTER.new_machine()
            stack.callback(machine.close)
            folder = tmp_path / machine.address
            container = Container(name, command, folder=folder, machine=machine, **options)
            return await stack.enter_async_context(container)

        yield start


async def until(condition, *containers):
    def logs():
        return "".join(container.tail(30) for container in containers)

    return await eventually(condition, within=60, what=logs, every=0.1)


async def get(container, path):
    return (await request((container.address, 8500), "GET", path)).json()


async def statuses(container):
    return {(m["Name"], m["Addr"]): m["Status"] for m in await get(container, "/v1/agent/members")}


async def one_pool(containers, server):
    """Wait until all see each other alive, and reach the catalog of the server."""

    async def is_whole():
        for container in containers:
            nodes = {node["Node"] for node in await get(container, "/v1/catalog/nodes")}
            if (
                await statuses(container) != {(c.name, c.address): ALIVE for c in containers}
                or await get(container, "/v1/status/peers") != [f"{server.address}:8300"]
                or nodes != {c.name for c in containers}
            ):
                return False
        return True

    await until(is_whole, *containers)
    for container in containers:
        assert "Gossip: true" in container.log.read_text()
        assert "holds secrets" not in container.log.read_text()


async def status_for(container, method, host):
    """The status of a request that reaches the container under another name."""
    url = f"http://{container.address}:8500/v1/kv/a"
    async with aiohttp.request(method, url, headers={"Host": f"{host}:8500"}) as answer:
        return answer.status


def run_inside(container, *command):
    return subprocess.run(
        [PROGRAMS / command[0], *command[1:]],
        preexec_fn=container.machine.enter,
        capture_output=True,
        timeout=30,
        check=False,
    ).returncode


SEEDS, API, STATEFUL_SET = yaml.safe_load_all((EXAMPLES / "kubernetes.yaml").read_text())
POD = STATEFUL_SET["spec"]["template"]["spec"]
NAMESPACE = "staging"
SEED_NAME = f"{SEEDS['metadata']['name']}.{NAMESPACE}.svc.cluster.local"


def apply_fs_group(volume):
    """Give a volume to the pod's group, as the kubelet does at each mount."""
    context = POD["securityContext"]
    group, root = usable_id(context["fsGroup"]), volume.stat()
    matches = root.st_gid == group and root.st_mode & 0o2770 == 0o2770
    if not (matches and context.get("fsGroupChangePolicy") == "OnRootMismatch"):
        for path in (volume, *volume.rglob("*")):
            os.chown(path, -1, group)
            path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))


async def start_pod(start, folder, number):
    """Start a pod at a new address, and wait for its probe. Its name resolves to itself alone."""
    (spec,), (secret,), context = POD["containers"], POD["volumes"], POD["securityContext"]
    (claim,) = STATEFUL_SET["spec"]["volumeClaimTemplates"]
    name, machine = f"{STATEFUL_SET['metadata']['name']}-{number}", await ROUTER.new_machine()
    data, keys = folder / name, folder / f"{machine.address}-secret"
    if not data.exists():
        put(data, None, 0o777)  # as host path provisioners make it
    apply_fs_group(data)
    put(keys, None, 0o3777, 0, context["fsGroup"])
    put(keys / "..data", None, 0o2755, 0, context["fsGroup"])
    mode = secret["secret"].get("defaultMode", 0o644) | 0o440
    put(keys / "..data/key", f"{KEY}\n", mode, 0, context["fsGroup"])
    (keys / "key").symlink_to("..data/key")
    volumes = {claim["metadata"]["name"]: data, secret["name"]: keys}
    fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
    fields["status.podIP"] = machine.address
    env = {one["name"]: fields[one["valueFrom"]["fieldRef"]["fieldPath"]] for one in spec["env"]}
    pod = await start(
        name,
        [re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], a) for a in spec["command"] + spec["args"]],
        machine=machine,
        user=as_user(context["runAsUser"], context["runAsGroup"]),
        mounts={mount["mountPath"]: volumes[mount["name"]] for mount in spec["volumeMounts"]},
        environment=env,
    )
    pod.resolve(SEED_NAME, [pod.address])
    probe = spec["readinessProbe"]["httpGet"]
    await until(lambda: request((pod.address, probe["port"]), "GET", probe["path"]), pod)
    return pod


def publish(pods):
    for pod in pods:
        pod.resolve(SEED_NAME, [other.address for other in pods])


async def test_the_stateful_set_forms_one_pool_and_replaces_a_pod(start, tmp_path):
    spec, grace = STATEFUL_SET["spec"], POD["terminationGracePeriodSeconds"]
    labels = spec["template"]["metadata"]["labels"]
    assert SEEDS["spec"]["selector"] == API["spec"]["selector"] == labels
    assert (SEEDS["spec"]["clusterIP"], spec["serviceName"]) == ("None", SEEDS["metadata"]["name"])
    assert grace > LEAVE_TIMEOUT

    pods = await asyncio.gather(*(start_pod(start, tmp_path, n) for n in range(spec["replicas"])))
    publish(pods)

    await one_pool(pods, pods[0])
    assert run_inside(pods[1], "gossip", "kv", "put", "a", "1") == 0
    for suffix in ("", f".{NAMESPACE}", f".{NAMESPACE}.svc", f".{NAMESPACE}.svc.cluster.local"):
        assert await status_for(pods[2], "GET", API["metadata"]["name"] + suffix) == 200
        assert await status_for(pods[2], "GET", f"gossip-2.{spec['serviceName']}{suffix}") == 200
    assert await status_for(pods[2], "PUT", API["metadata"]["name"]) == 403
    identity = (await get(pods[2], "/v1/agent/self"))["Config"]["NodeID"]

    assert await pods[2].terminate(grace) == 0
    pods[2] = await start_pod(start, tmp_path, 2)
    publish(pods)

    await one_pool(pods, pods[0])
    assert (await get(pods[2], "/v1/agent/self"))["Config"]["NodeID"] == identity


async def test_the_unit_starts_with_a_key_that_others_cannot_read(start, tmp_path):
    unit = configparser.ConfigParser(interpolation=None, strict=False)
    unit.read(EXAMPLES / "gossip-agent.service")
    service, user = unit["Service"], 987
    assert service["Type"] == "notify"
    assert int(service["TimeoutStopSec"]) > LEAVE_TIMEOUT
    folders = {
        "CONFIGURATION_DIRECTORY": f"/etc/{service['ConfigurationDirectory']}",
        "STATE_DIRECTORY": f"/var/lib/{service['StateDirectory']}",
    }
    config, state, sockets = tmp_path / "config", tmp_path / "state", tmp_path / "sockets"
    create_key = (ROOT / "tests/docs/systemd/by_hand/create-key.sh").read_text()
    for theirs, ours in {
        folders["CONFIGURATION_DIRECTORY"]: shlex.quote(str(config)),
        f"-g {service['Group']}": f"-g {usable_id(user)}",
        "/opt/gossip-agent/bin": shlex.quote(str(PROGRAMS)),
    }.items():
        create_key = create_key.replace(theirs, ours)
    assert await (await asyncio.create_subprocess_exec("sh", "-ec", create_key)).wait() == 0
    program, *arguments = shlex.split(service["ExecStart"])

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(put(sockets, None, 0o755) / "notify"))
        manager.setblocking(False)
        (sockets / "notify").chmod(0o777)
        agent = await start(
            "one",
            [
                Path(program).name,
                *(re.sub(r"\${(\w+)}", lambda m: folders[m[1]], a) for a in arguments),
            ],
            user=as_user(user, user),
            mounts={
                folders["CONFIGURATION_DIRECTORY"]: config,
                folders["STATE_DIRECTORY"]: put(
                    state, None, int(service["StateDirectoryMode"], 8), user, user
                ),
                "/run/systemd": sockets,
            },
            environment={"NOTIFY_SOCKET": "/run/systemd/notify"},
        )

        assert await until(lambda: manager.recv(100), agent) == b"READY=1"
        assert await agent.terminate(int(service["TimeoutStopSec"])) == 0
        assert manager.recv(100) == b"STOPPING=1"

    assert "Gossip: true" in agent.log.read_text()
    assert "holds secrets" not in agent.log.read_text()

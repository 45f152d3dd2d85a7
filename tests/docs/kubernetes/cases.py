"""Follows the manual's recipes under a real Kubernetes. `make test-kubernetes` runs this file."""

import itertools
import json
import os
import random
import re
import signal
import subprocess
import time
from collections import Counter
from functools import partial

import pytest
import yaml

from simulations.peers.release import LAST_RELEASE
from tests import ROOT
from tests.docs.kubernetes.cluster import new_namespace, repeating, until
from tests.support.pages import blocks, page, section

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]

GUIDE = "guide/kubernetes"
CREATE_KEY = blocks("sh", page(GUIDE))[0]
DEPLOY, FIRE = blocks("sh", section(GUIDE, "An agent beside your application"))
(RETAIN,) = blocks("sh", section(GUIDE, "What a new pod gets"))
(WITH_A_SERVER,) = blocks("sh", section(GUIDE, "With a server"))
(ROTATE,) = blocks("sh", section(GUIDE, "Change the key"))
ROTATE_WITH_A_SERVER = (  # with the changes that the guide names
    ROTATE.replace("deploy/web -c agent", "gossip-0")
    .replace("web-gossip", "gossip-key")
    .replace("--from-file=chat-url", "")
)

ALIVE, LEFT = 1, 3
CURL_CANNOT_CONNECT = "7"
STOP_MARGIN = 5
"""A pod is owed the events that are fired until this many seconds before its SIGTERM."""


@pytest.fixture
def space(tmp_path):
    with new_namespace(tmp_path) as space:
        space.shell(CREATE_KEY)
        yield space


def members(space, pod):
    return {member["Name"]: member["Status"] for member in space.get(pod, "/v1/agent/members")}


def history(space, pod):
    return space.get(pod, "/v1/agent/history")["Entries"]


def incidents(space, pod):
    return [entry["Text"] for entry in history(space, pod) if entry["Incident"]]


def one_pool(space, size):
    """Wait until this many pods remain, all are ready, and each sees just them as alive."""

    def settled():
        pods = set(space.ready_since())
        if len(pods) != size or pods != set(space.pods()):
            return None
        for pod in pods:
            if pods != {name for name, status in members(space, pod).items() if status == ALIVE}:
                return None
        return sorted(pods)

    return until(settled)


def assert_no_failure(space, pods):
    """Nobody has failed. A test message shows that the silent chat would have been told."""
    for pod in pods:
        assert set(members(space, pod).values()) <= {ALIVE, LEFT}
    space.shell(f"kubectl exec {pods[0]} -c agent -- gossip notify -test")
    assert [message["state"] for message in space.messages] == ["test"]


def assert_no_incident(space, pods):
    for pod in pods:
        assert incidents(space, pod) == []


def await_line(space, pods, line):
    until(lambda: all(line in space.logs.texts(pod, "app") for pod in pods))


def edit(file, old, new):
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def test_the_page_of_rigs_names_the_versions_that_run(space):
    tested = " ".join(section("../tests/RIGS", "Under Kubernetes").split())
    for name, program in {
        "Kubernetes": "kubelet",
        "containerd": "containerd",
        "CoreDNS": "coredns",
        "etcd": "etcd",
    }.items():
        version = re.search(r"\d+\.\d+\.\d+", space.shell(f"{program} --version"))[0]
        assert f"{name} {version}" in tested


@pytest.fixture(scope="module")
def lost(tmp_path_factory):
    """A Deployment that has lost a pod. Other tests run while its pool waits for that pod."""
    with new_namespace(tmp_path_factory.mktemp("lost")) as space:
        space.shell(CREATE_KEY + DEPLOY)
        pod = one_pool(space, 3)[0]
        # A forced deletion alone may give the agent the time to leave.
        os.kill(space.agents()[pod], signal.SIGSTOP)
        space.shell(f"kubectl delete pod {pod} --force --grace-period=0")
        yield space, pod


def test_a_lost_pod_is_reported(lost):
    space, pod = lost

    (opened,) = until(lambda: space.messages)

    assert opened["state"] == "open"
    assert opened["text"].startswith(f"Open in {space.name}: {pod} failed: ")


def test_the_guide_s_deployment(space):
    listed = space.shell(DEPLOY)
    first = one_pool(space, 3)
    assert " alive " in listed
    address = space.address(first[0])
    assert space.curl(first[1], f"{address}:8500 || echo $?").strip() == CURL_CANNOT_CONNECT

    until(lambda: all(f"event hello {pod}" in space.logs.texts(pod, "app") for pod in first))
    space.shell(FIRE)
    await_line(space, first, "event clear-cache all")

    space.shell(RETAIN)
    pods = one_pool(space, 4)
    (new,) = set(pods) - set(first)
    await_line(space, pods, f"event hello {new}")
    assert space.logs.texts(new, "app") == ["retained color blue", f"event hello {new}"]

    old_key = (space.folder / "key").read_text()
    space.shell(ROTATE)
    assert (space.folder / "key").read_text() != old_key
    space.shell("kubectl scale deploy/web --replicas=5")
    assert_no_failure(space, one_pool(space, 5))


def test_the_sidecar_is_added_to_a_running_deployment(space):
    manifest = space.folder / "docs/examples/kubernetes-deployment.yaml"
    edit(manifest, "replicas: 3", "replicas: 2")
    _service, plain = yaml.safe_load_all(manifest.read_text())
    pod = plain["spec"]["template"]["spec"]
    (app,) = pod["containers"]
    del pod["initContainers"], pod["volumes"], app["volumeMounts"]
    app["command"] = ["sh", "-c", "trap exit TERM; sleep infinity & wait"]
    space.apply(json.dumps(plain))
    space.shell("kubectl rollout status deploy/web")
    (surge,) = re.findall(r"`(maxSurge: \d)`", page(GUIDE))
    edit(manifest, "maxSurge: 1", surge)

    # The last command could pick an old pod that is still ending.
    space.shell(DEPLOY.partition("kubectl exec")[0])

    until(lambda: space.pods().keys() == space.agents().keys())
    pods = one_pool(space, 2)
    edit(manifest, surge, "maxSurge: 1")
    space.shell(f"kubectl apply -f {manifest}; kubectl rollout status deploy/web")
    assert one_pool(space, 2) == pods
    assert_no_failure(space, pods)


def test_an_application_that_restarts_repeats_no_event(space):
    space.shell(DEPLOY)
    pods = one_pool(space, 3)
    space.shell(FIRE)
    await_line(space, pods, "event clear-cache all")

    space.shell(f"kubectl exec {pods[0]} -c app -- sh -c 'kill 1'")

    until(lambda: "stopping" in space.logs.texts(pods[0], "app"))
    space.shell(f"kubectl exec {pods[1]} -c agent -- gossip event last one")
    await_line(space, pods, "event last one")
    assert space.logs.texts(pods[0], "app").count("event clear-cache all") == 1


class Ticker:
    """Fires numbered events, each at a random pod whose application runs."""

    def __init__(self, space):
        self.space = space
        self.numbers = itertools.count()
        self.fired = {}
        """For each event's line in a log, the time just before it was fired."""

    def fire(self):
        logs = {pod: self.space.logs.texts(pod, "app") for pod in self.space.agents()}
        pod = random.choice([pod for pod, log in logs.items() if log and "stopping" not in log])
        number, now = next(self.numbers), time.time()
        request = f"--fail -X PUT -d {number} 127.0.0.1:8500/v1/event/fire/tick"
        if self.space.curl(pod, f"{request} || true"):
            self.fired[f"event tick {number}"] = now
        else:
            # Only a pod that has begun to stop since the choice may refuse.
            assert "stopping" in self.space.logs.texts(pod, "app")

    def await_more(self, count):
        goal = len(self.fired) + count
        until(lambda: len(self.fired) >= goal)

    def owed_to(self, pod, ready):
        lines = self.space.logs.lines(pod, "app")
        stop = next((when for when, text in lines if text == "stopping"), float("inf"))
        return {line for line, when in self.fired.items() if ready <= when <= stop - STOP_MARGIN}


def test_ten_pods_get_every_event_once_through_an_update_and_a_scale_down(space):
    edit(space.folder / "docs/examples/kubernetes-deployment.yaml", "replicas: 3", "replicas: 10")
    space.shell(DEPLOY)
    one_pool(space, 10)
    ready, ticker = space.ready_since(), Ticker(space)

    with repeating(ticker.fire, every=1):
        ticker.await_more(STOP_MARGIN + 2)  # so that even the first pod to end is owed an event
        space.shell("kubectl rollout restart deploy/web; kubectl rollout status deploy/web")
        assert_no_incident(space, one_pool(space, 10))
        ready |= space.ready_since()
        ticker.await_more(STOP_MARGIN + 2)
        space.shell("kubectl scale deploy/web --replicas=3")
        pods = one_pool(space, 3)
    await_line(space, pods, list(ticker.fired)[-1])

    assert len(ready) == 20
    times = list(ticker.fired.values())
    assert len(times) > 0.9 * (times[-1] - times[0]), "fewer than one event a second"
    for pod, since in ready.items():
        owed, got = ticker.owed_to(pod, since), Counter(space.logs.texts(pod, "app"))
        print(f"{pod} was owed {len(owed)} of {len(times)} events")
        assert owed
        assert owed - set(got) == set(), pod
        assert [line for line, count in got.items() if count > 1] == [], pod
        assert [line for line in got if not line.startswith(("event ", "stopping"))] == [], pod
    assert_no_incident(space, pods)
    assert_no_failure(space, pods)


def test_pods_that_are_stopped_while_they_start_do_not_fail(space):
    # An application that is stopped before it has its handler waits for the whole period.
    manifest = space.folder / "docs/examples/kubernetes-deployment.yaml"
    edit(manifest, "terminationGracePeriodSeconds: 60", "terminationGracePeriodSeconds: 15")
    space.shell(DEPLOY)
    one_pool(space, 3)

    space.shell("kubectl scale deploy/web --replicas=7")
    until(lambda: len(space.agents()) > 3)
    space.shell("kubectl scale deploy/web --replicas=3")

    pods = one_pool(space, 3)
    assert_no_incident(space, pods)
    assert_no_failure(space, pods)


def test_a_wrong_key_stops_the_update(space):
    space.shell(DEPLOY)
    old = one_pool(space, 3)
    right_key = (space.folder / "key").read_text()
    replace_secret = ROTATE[ROTATE.index("kubectl create secret") :]

    space.shell(f"{CREATE_KEY}{replace_secret}kubectl rollout restart deploy/web")

    (new,) = until(lambda: set(space.pods()) - set(old))
    until(lambda: re.search("probe failed: .*key", space.shell(f"kubectl describe pod {new}")))
    assert "Init:0/1" in space.shell(f"kubectl get pod {new}")
    assert sorted(space.ready_since()) == old

    (space.folder / "key").write_text(right_key)
    space.shell(f"{replace_secret}kubectl delete pod {new}")
    until(lambda: set(space.ready_since()) - set(old))


def test_a_lost_pod_is_closed_and_forgotten(lost):
    space, pod = lost
    pods = one_pool(space, 3)

    until(lambda: not any(pod in members(space, other) for other in pods), within=240)
    until(lambda: len(space.messages) > 1)
    space.shell(f"kubectl exec {pods[0]} -c agent -- gossip notify -test")

    opened, closed, _test = space.messages
    assert closed["id"] == opened["id"]
    assert closed["text"].startswith(f"Closed in {space.name}: {pod} never returned")


def node_ids(space):
    pods = one_pool(space, 3)
    return {pod: space.get(pod, "/v1/agent/self")["Config"]["NodeID"] for pod in pods}


def server_restarts(space):
    """The number of planned restarts that gossip-1 has seen. A failure is another kind of entry."""
    entries = [entry for entry in history(space, "gossip-1") if entry["Kind"] == "restarted"]
    return sum("gossip-0" in entry["Members"] for entry in entries)


def succeeds(space, command):
    return space.shell(f"if {command} >&2; then echo yes; fi")


def test_the_stateful_set_applies_over_the_previous_release_and_restarts_in_silence(space):
    space.add_volumes(3)
    old = ["git", "show", f"{LAST_RELEASE}:docs/examples/kubernetes.yaml"]
    create_secret, apply = WITH_A_SERVER.split("\n", 1)
    space.shell(create_secret)
    space.apply(subprocess.check_output(old, cwd=ROOT, text=True))
    identities = node_ids(space)
    until(lambda: succeeds(space, "kubectl exec gossip-1 -- gossip kv put kept 42"))

    space.shell(apply)  # The new image starts a rolling update, which ends with the server.
    space.shell("kubectl rollout status sts/gossip")

    assert node_ids(space) == identities
    until(lambda: server_restarts(space) == 1, within=30)
    kept = until(lambda: space.shell("kubectl exec gossip-1 -- gossip kv get kept || true"))
    assert kept == "42\n"

    # The manifest names no chat. Adding one is another rolling update.
    flag = "-notify=" + (space.folder / "chat-url").read_text().strip()
    patch = [{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": flag}]
    space.shell(f"kubectl patch sts/gossip --type=json --patch='{json.dumps(patch)}'")
    space.shell("kubectl rollout status sts/gossip")

    assert node_ids(space) == identities
    until(lambda: server_restarts(space) == 2, within=30)

    space.shell("kubectl delete pod gossip-0")

    until(lambda: server_restarts(space) == 3)
    assert node_ids(space) == identities
    assert_no_failure(space, sorted(identities))


def test_the_stateful_set_answers_under_its_names(space):
    space.add_volumes(3)
    space.shell(WITH_A_SERVER)
    one_pool(space, 3)
    suffixes = ("", f".{space.name}", f".{space.name}.svc", f".{space.name}.svc.cluster.local")

    for name in ("gossip-http", "gossip-1.gossip"):
        for suffix in suffixes:
            command = f"kubectl exec gossip-2 -- gossip members -http-addr={name}{suffix}:8500"
            until(partial(succeeds, space, command))


RESETTING_CLIENT = """
import socket, struct, sys
for number in range(50):
    with socket.create_connection((sys.argv[1], 8500)) as client:
        client.sendall(b"PUT /v1/event/fire/x HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
"""


def test_another_pod_cannot_write_by_resetting_its_connection(space):
    space.add_volumes(3)
    space.shell(WITH_A_SERVER)
    one_pool(space, 3)
    address = space.address("gossip-1")
    space.shell("kubectl exec gossip-1 -- python -c 'import uvloop'")

    space.shell(f"kubectl exec -i gossip-2 -- python - {address} <<'END'{RESETTING_CLIENT}END")

    assert "this machine only" in space.curl("gossip-2", f"-X PUT {address}:8500/v1/event/fire/x")
    space.curl("gossip-1", "--fail -X PUT 127.0.0.1:8500/v1/event/fire/own")
    listed = until(lambda: space.get("gossip-1", "/v1/event/list"))
    assert [event["Name"] for event in listed] == ["own"]


def scale_stateful_set(space, size):
    space.shell(f"kubectl scale sts/gossip --replicas={size}")
    one_pool(space, size)


def test_a_volume_that_missed_a_rotation_takes_the_key_of_the_secret(space):
    space.add_volumes(7)
    space.shell(WITH_A_SERVER)
    scale_stateful_set(space, 5)
    scale_stateful_set(space, 3)
    space.shell(ROTATE_WITH_A_SERVER)

    scale_stateful_set(space, 5)  # both pods get their old volumes

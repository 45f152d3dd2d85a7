"""Works in the Kubernetes that `cluster.sh` started, and in no other."""

import asyncio
import json
import os
import secrets
import shutil
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from simulations.local.wait import eventually
from tests import ROOT
from tests.docs.docker.engine import run_script

STATE = Path("/run/gossip-kubernetes")
"""The cluster's configuration. It exists only in the cluster's namespaces."""
NODE = "10.200.0.1"


def until(condition, within=120):
    return asyncio.run(eventually(condition, within=within, every=0.5))


@contextmanager
def repeating(action, every):
    """Call a function in a thread while the block runs. Its exception fails the test."""
    ended = threading.Event()

    def repeat():
        due = time.monotonic()
        while not ended.wait(due - time.monotonic()):
            action()
            due += every

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


@contextmanager
def chat(messages):
    """Yield the URL of a webhook that appends its messages to a list."""

    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self):
            messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(200)
            self.end_headers()

    with HTTPServer((NODE, 0), Webhook) as server:
        server.timeout = 0.2
        with repeating(server.handle_request, every=0):
            yield f"http://{NODE}:{server.server_port}/"


class Logs:
    """The containers' logs. The kubelet deletes them with their pod, so they are kept open."""

    def __init__(self, namespace):
        self.namespace = namespace
        self.files = {}

    def open_new_files(self):
        with suppress(FileNotFoundError):  # a pod has just been removed
            for path in Path("/var/log/pods").glob(f"{self.namespace}_*/*/*.log"):
                if path not in self.files:
                    self.files[path] = os.open(path, os.O_RDONLY)

    def lines(self, pod, container):
        """Return the time and the text of each complete line."""
        found = []
        for path, file in self.files.copy().items():
            if path.match(f"*_{pod}_*/{container}/*"):
                for line in self._read(file).split("\n")[:-1]:
                    when, _stream, _flag, text = line.split(" ", 3)
                    found.append((datetime.fromisoformat(when).timestamp(), text))
        return found

    def texts(self, pod, container):
        return [text for _, text in self.lines(pod, container)]

    def print_and_close(self):
        """Pytest shows the output if the test has failed."""
        for path, file in self.files.items():
            print(f"--- {path}\n{self._read(file)}")
            os.close(file)

    @staticmethod
    def _read(file):
        return os.pread(file, os.fstat(file).st_size, 0).decode()


class Namespace:
    """A namespace of Kubernetes, with a chat, and a folder in which the manual's commands run."""

    def __init__(self, folder):
        self.name = f"case-{secrets.token_hex(3)}"
        self.folder = folder
        self.logs = Logs(self.name)
        self.messages = []

    def shell(self, script):
        """Run commands up to the first failure, and return their standard output."""
        environment = {
            "PATH": os.environ["GOSSIP_KUBERNETES_PATH"],
            "KUBECONFIG": str(self.folder / "kubeconfig"),
            "HOME": str(STATE),
        }
        return run_script(script, self.folder, environment, within=300)

    def apply(self, manifest):
        self.shell(f"kubectl apply -f - <<'END'\n{manifest}\nEND")

    def pods(self):
        """The pods by name, including those that are being stopped."""
        items = json.loads(self.shell("kubectl get pods -o json"))["items"]
        return {pod["metadata"]["name"]: pod for pod in items}

    def address(self, pod):
        return self.pods()[pod]["status"]["podIP"]

    def ready_since(self):
        """For each ready pod, when it became so. Kubernetes rounds this down to a second."""
        return {
            name: datetime.fromisoformat(condition["lastTransitionTime"]).timestamp()
            for name, pod in self.pods().items()
            for condition in pod["status"].get("conditions", [])
            if (condition["type"], condition["status"]) == ("Ready", "True")
        }

    def agents(self):
        """The process ID of each pod's agent."""
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # it has ended
                words = (process / "cmdline").read_text().split("\0")
                if f"-datacenter={self.name}" in words:
                    (flag,) = (word for word in words if word.startswith("-node="))
                    found[flag.removeprefix("-node=")] = int(process.name)
        return found

    def curl(self, pod, arguments):
        """Run curl in a pod's network. That is much cheaper than `kubectl exec`."""
        return self.shell(
            f"nsenter --target={self.agents()[pod]} --net curl -sS --max-time 20 {arguments}"
        )

    def get(self, pod, path):
        return json.loads(self.curl(pod, f"--fail-with-body '127.0.0.1:8500{path}'"))

    def add_volumes(self, count):
        """The cluster has no provisioner, so claims need volumes that exist."""
        for number in range(count):
            name = f"{self.name}-{number}"
            Path("/var/lib/volumes", name).mkdir(parents=True)
            self.apply((STATE / "volume.yaml").read_text().replace("NAME", name))


@contextmanager
def new_namespace(folder):
    if not STATE.is_dir():
        pytest.fail("the tests' Kubernetes is not running: use `make test-kubernetes`")
    space = Namespace(folder)
    shutil.copy(STATE / "kubeconfig", folder)
    shutil.copytree(ROOT / "docs/examples", folder / "docs/examples")
    space.shell(f"kubectl create namespace {space.name}")
    # The context chooses the namespace, so that the manual's commands stay as they are.
    space.shell(f"kubectl config set-context --current --namespace={space.name}")
    space.shell("kubectl wait --for=create serviceaccount/default")
    with ExitStack() as stack:
        stack.callback(space.shell, f"kubectl delete namespace {space.name} --wait=false")
        stack.callback(space.shell, "kubectl delete deployments,statefulsets --all")
        stack.callback(lambda: print(space.shell("kubectl get pods,events"), space.messages))
        stack.callback(space.logs.print_and_close)
        stack.enter_context(repeating(space.logs.open_new_files, every=0.2))
        (folder / "chat-url").write_text(stack.enter_context(chat(space.messages)) + "\n")
        yield space

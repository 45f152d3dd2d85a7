"""Quick checks of the Dockerfile, the Compose file and the manifests for Kubernetes.

`make test-docker` and `make test-kubernetes` run them for real.
"""

import base64
import re

import pytest
import yaml

from agent.config.parse import parse
from agent.daemon.run import LEAVE_TIMEOUT
from agent.version import VERSION
from tests.support.pages import ROOT, commands, page

DOCKERFILE = (ROOT / "docs/examples/Dockerfile").read_text()
COMPOSE = yaml.safe_load((ROOT / "docs/examples/compose.yaml").read_text())
IGNORED = (ROOT / ".dockerignore").read_text().splitlines()
SERVICES = ("server", "client-1", "client-2")


@pytest.fixture
def key(tmp_path):
    (tmp_path / "key").write_bytes(base64.b64encode(bytes(32)))
    return tmp_path / "key"


def test_the_builder_gets_what_the_image_copies_and_no_key():
    copied = " ".join(re.findall(r"(?m)^COPY (?!--from)(.*) \S+$", DOCKERFILE)).split()

    assert "docs/examples" in copied
    assert [name for name in copied if not (ROOT / name).exists()] == []
    assert {line[1:] for line in IGNORED if line.startswith("!")} == set(copied)
    assert IGNORED.index("*") < IGNORED.index("!docs/examples") < IGNORED.index("**/.env")


def test_existing_keys_and_volumes_keep_their_names_and_their_owner():
    assert COMPOSE["name"] == "gossip"
    assert COMPOSE["secrets"] == {"gossip-key": {"environment": "GOSSIP_KEY"}}
    assert COMPOSE["volumes"] == dict.fromkeys(SERVICES)
    assert "\nUSER 10001:10001\n" in DOCKERFILE


@pytest.mark.parametrize("name", SERVICES)
def test_a_service_keeps_its_identity_and_has_time_to_leave(name):
    service = COMPOSE["services"][name]

    assert service["hostname"] == name
    assert service["volumes"] == [f"{name}:/var/lib/gossip"]
    assert int(service["stop_grace_period"].removesuffix("s")) > LEAVE_TIMEOUT


@pytest.mark.parametrize("name", SERVICES)
def test_a_service_names_no_owner_for_its_secret_and_publishes_only_on_loopback(name):
    service = COMPOSE["services"][name]

    assert service["secrets"] == ["gossip-key"]
    assert all(port.startswith("127.0.0.1:") for port in service.get("ports", []))


@pytest.mark.parametrize("name", SERVICES)
def test_the_agent_accepts_the_settings_of_a_service(name, key, tmp_path):
    service = COMPOSE["services"][name]
    (config,) = service["configs"]
    file = tmp_path / "agent.hcl"
    file.write_text(COMPOSE["configs"][config["source"]]["content"])
    flags = [
        flag.replace(config["target"], str(file)).replace("/run/secrets/gossip-key", str(key))
        for flag in service["command"][1:]
    ]

    assert parse(flags).server == (name == "server")


def test_the_agent_accepts_the_flags_of_the_guide(key):
    runs = commands("docker run -d", page("guide/containers"))

    assert len(runs) == 2
    for run in runs:
        flags = run[run.index("agent") + 1 :]
        parse([flag.replace("/run/secrets/gossip-key", str(key)) for flag in flags])


@pytest.mark.parametrize("name", ["kubernetes.yaml", "kubernetes-deployment.yaml"])
def test_a_manifest_names_the_image_of_this_release(name):
    """Under an unchanged tag, a node would keep the image that it has."""
    images = re.findall(r"image: (\S+)", (ROOT / "docs/examples" / name).read_text())

    assert set(images) == {f"registry.example.com/gossip-agent:{VERSION}"}


def test_the_agent_accepts_the_flags_of_the_sidecar(key, tmp_path):
    manifest = (ROOT / "docs/examples/kubernetes-deployment.yaml").read_text()
    (tmp_path / "chat-url").write_text("https://chat.example.com/hook\n")
    for theirs, ours in {
        "$(POD_NAME)": "web-1",
        "$(POD_NAMESPACE)": "staging",
        "$(POD_IP)": "127.0.0.1",
        "/run/secrets/gossip": str(key.parent),
    }.items():
        manifest = manifest.replace(theirs, ours)
    _service, deployment = yaml.safe_load_all(manifest)
    pod = deployment["spec"]["template"]["spec"]
    (sidecar,) = pod["initContainers"]

    assert not parse(sidecar["args"][1:]).server
    assert pod["terminationGracePeriodSeconds"] > LEAVE_TIMEOUT

"""Without a gossip key and a chosen address, an agent listens on loopback or does not start."""

import json
import re
import shutil
import signal
import urllib.error
from pathlib import Path

import pytest

from agent.config.exposure import parse_for_start
from agent.config.parse import SECRET_FLAGS
from agent.config.schema import AgentConfigError
from agent.secrets.in_flags import SecretFlags
from gossip.wire.keyring import encode_key
from tests.agent.released.machines import SERVER, new_machines
from tests.support.agent_process import started

pytestmark = pytest.mark.slow

KEY = encode_key(b"k" * 32)
REFUSAL = "without a gossip key, anybody who reaches this machine could join"
LOST = "pool last ran with a gossip key"
ALONE = "gossip listens on loopback only"
SEED = "-retry-join=127.0.0.1:1"
COMMAND = "import sys\nfrom agent.cli import main\nsys.exit(main(['agent', *sys.argv[1:]]))\n"


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("key").touch(0o600)
    Path("key").write_text(KEY)
    Path("a.hcl").write_text('datacenter = "dc1"\n')


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


def bind(*flags, data_dir="data"):
    return parse_for_start([f"-data-dir={data_dir}", *flags], SecretFlags(SECRET_FLAGS)).bind_addr


def next_bind(machines, name, *flags):
    return bind(f"-node={name}", *flags, data_dir=machines.data_dir(name))


def store_keyring(pool):
    Path("data").mkdir(0o700, exist_ok=True)
    Path("data/serf").mkdir(0o700, exist_ok=True)
    Path(f"data/serf/{pool}.keyring").write_text(json.dumps([KEY]))


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    "flags",
    [
        "",
        "-server -bootstrap",
        "-dev -join=127.0.0.1",
        "-encrypt=",
        "-rpc-addr=127.0.0.1:7373 -client=::1",
    ],
)
def test_a_lone_agent_is_on_loopback(flags):
    assert bind(*flags.split()) == "127.0.0.1"


@pytest.mark.parametrize(
    "flags",
    [
        SEED,
        "-join=127.0.0.1:1",
        "-server -retry-join-wan=127.0.0.1:1",
        "-discover=prod",
        "-server -store=etcd://127.0.0.1:1",
        "-advertise=10.0.0.1",
        "-client=0.0.0.0",
        "-rpc-addr=0.0.0.0:7373 -rpc-auth=secret",
        '-hcl=addresses{dns="0.0.0.0"}',
        "-server -serf-lan-bind=10.0.0.1",
        '-server -hcl=serf_lan_allowed_cidrs=["10.0.0.0/8"]',
    ],
)
def test_any_other_is_refused_and_validate_says_the_same(flags, gossip):
    with pytest.raises(AgentConfigError, match=REFUSAL) as refusal:
        bind(*flags.split())
    start = gossip("agent", "-data-dir=data", *flags.split())
    check = gossip("validate", "-data-dir=data", *flags.split(), "a.hcl")

    assert start.code == check.code == 1
    assert str(refusal.value) in start.err
    assert str(refusal.value) in check.err
    assert not Path("data").exists()


@pytest.mark.parametrize("flag", ["-serf-lan-bind=10.0.0.1", "-serf-lan-allowed-cidrs=10.0.0.0/8"])
def test_a_client_may_choose_its_network_otherwise(flag):
    assert bind(SEED, flag) == "0.0.0.0"


def test_each_advice_gives_a_start():
    with pytest.raises(AgentConfigError, match="-encrypt-file") as refusal:
        bind(SEED)
    flags = re.findall(r"-bind=[\d.]+\d", str(refusal.value))
    Path("a.hcl").write_text(re.search(r'set (\S+ = ".+?")', str(refusal.value))[1])

    assert [bind(SEED, flag) for flag in flags] == ["127.0.0.1", "0.0.0.0"]
    assert bind(SEED, "-config-file=a.hcl") == bind(SEED, "-encrypt-file=key") == "0.0.0.0"


@pytest.mark.parametrize("flag", ["-bind=", '-hcl=bind_addr=""'])
def test_an_unset_variable_is_no_address(flag):
    with pytest.raises(AgentConfigError, match="not an IP address"):
        bind(flag)


@pytest.mark.parametrize(("address", "port"), [("", 7946), (":7000", 7000)])
def test_a_file_of_serf_needs_an_address_too(address, port):
    file = Path("serf.json")
    file.write_text(json.dumps({"bind": address}))
    with pytest.raises(AgentConfigError, match=REFUSAL) as refusal:
        bind(SEED, "-config-file=serf.json")

    file.write_text("{" + re.search(r'set (".+?": ".+?")', str(refusal.value))[1] + "}")

    assert json.loads(file.read_text()) == {"bind": f"0.0.0.0:{port}"}
    assert bind(SEED, "-config-file=serf.json") == "0.0.0.0"


def test_a_stored_keyring_is_enough_only_for_its_own_pool():
    store_keyring("local")
    assert bind(SEED) == bind("-server", "-serf-wan-port=-1") == "0.0.0.0"
    with pytest.raises(AgentConfigError, match="the WAN pool has no keyring"):
        bind("-server")

    assert bind("-server", "-encrypt-file=key") == "0.0.0.0"
    store_keyring("remote")
    assert bind("-server") == "0.0.0.0"


def test_a_dangling_link_is_no_keyring():
    Path("data/serf").mkdir(parents=True)
    Path("data/serf/local.keyring").symlink_to("missing")

    assert bind() == "127.0.0.1"


def test_a_client_with_a_keyring_may_become_a_server(machines):
    machines.start("a", encrypt=KEY)
    machines.stop("a")

    assert next_bind(machines, "a", "-server") == "0.0.0.0"


def test_a_server_that_was_always_alone_moves_to_loopback_also_under_a_new_name(machines):
    machines.start("a", **SERVER)
    machines.stop("a")

    assert next_bind(machines, "a", "-server") == "127.0.0.1"
    assert bind("-node=new", "-server", data_dir=machines.data_dir("a")) == "127.0.0.1"


@pytest.mark.parametrize("fate", ["runs", "leaves", "fails"])
def test_a_founder_with_a_former_peer_is_refused(machines, fate):
    machines.start("a", **SERVER)
    machines.start("b", join="a")
    if fate == "leaves":
        machines.gossip("b", "leave")
        machines.until(lambda: machines.members("a")["b"] == "left")
    elif fate == "fails":
        machines.kill("b")
        machines.until(lambda: machines.members("a")["b"] == "failed")
    machines.stop("a")

    with pytest.raises(AgentConfigError, match=REFUSAL):
        next_bind(machines, "a", "-server")


@pytest.mark.parametrize(("pool", "name"), [("local", "LAN"), ("remote", "WAN")])
def test_a_lost_keyring_changes_no_file_and_the_key_brings_it_back(machines, gossip, pool, name):
    machines.start("a", **SERVER, encrypt=KEY)
    machines.stop("a")
    folder = machines.data_dir("a")
    (folder / f"serf/{pool}.keyring").unlink()
    before = contents(folder)

    with pytest.raises(AgentConfigError, match=f"the {name} {LOST}.*Set encrypt") as refusal:
        machines.start("a", **SERVER)
    for flags in ([], ["-bind=127.0.0.1"]):
        check = gossip("validate", "-server", f"-data-dir={folder}", *flags, "a.hcl")
        assert check.code == 1
        assert str(refusal.value) in check.err

    assert contents(folder) == before
    machines.start("a", **SERVER, encrypt=KEY)
    machines.start("b", join="a", encrypt=KEY)
    assert not list(folder.rglob("*.aside-*"))


def test_encryption_is_turned_off_as_the_refusal_advises(machines):
    machines.start("a", **SERVER, encrypt=KEY)
    machines.stop("a")
    shutil.rmtree(machines.data_dir("a") / "serf")
    with pytest.raises(AgentConfigError, match="once with encrypt_verify_incoming = false"):
        machines.start("a", **SERVER)

    machines.start("a", **SERVER, encrypt_verify_incoming=False)
    machines.stop("a")
    machines.start("a", **SERVER)

    machines.start("b", join="a")


def listening_ips(pid):
    """Return the local addresses of a process's TCP and UDP sockets, in the kernel's hex."""
    own = {path.readlink().name for path in Path(f"/proc/{pid}/fd").iterdir() if path.exists()}
    tables = [Path(f"/proc/{pid}/net/{name}") for name in ("tcp", "udp", "tcp6", "udp6")]
    rows = [row.split() for one in tables if one.exists() for row in one.read_text().splitlines()]
    return [row[1].partition(":")[0] for row in rows if f"socket:[{row[9]}]" in own]


def refusal_of(agent, path):
    with pytest.raises(urllib.error.HTTPError) as refusal:
        agent.get(path, "PUT")
    with refusal.value as answer:
        return answer.read().decode()


def test_a_lone_server_stays_on_loopback_until_its_restart(ports, monkeypatch, request):
    folder = Path.cwd()
    monkeypatch.chdir(request.config.rootpath)  # so that the child finds this build
    file = folder / "a.hcl"
    flags = ["-server", "-bootstrap", f"-data-dir={folder}/data", f"-config-file={file}"]
    flags += [f"-dns-port={ports.take()}", f"-rpc-addr=127.0.0.1:{ports.take()}"]
    peer_flags = ["-bind=127.0.0.1", "-node=peer", f"-data-dir={folder}/peer"]
    with started(*flags, code=COMMAND) as agent, started(*peer_flags) as peer:
        agent.until(ALONE)
        peer.until("Log data")
        seed = f"127.0.0.1:{peer.lan_port}"
        # TCP and UDP for both pools and DNS, and the ports of the server, HTTP and RPC.
        sockets = listening_ips(agent.process.pid)
        assert len(sockets) >= 9
        assert set(sockets) == {"0100007F"}

        assert "It listens on loopback only" in agent.get("/v1/agent/overview")[1]
        assert "-bind=127.0.0.1" in refusal_of(agent, f"/v1/agent/join/{seed}")
        file.write_text(f'retry_join = ["{seed}"]')
        assert REFUSAL in refusal_of(agent, "/v1/agent/reload")
        file.write_text(f'retry_join = ["{seed}"] bind_addr = "0.0.0.0"')
        agent.get("/v1/agent/reload", "PUT")
        agent.until("need a restart.*bind_addr.*retry_join")
        assert ALONE in agent.get("/v1/agent/self")[1]
        agent.end(signal.SIGTERM)

        file.write_text('datacenter = "dc1"')
        with started(*flags, "-bind=127.0.0.1", code=COMMAND) as again:
            again.until("Log data")
            assert again.get(f"/v1/agent/join/{seed}", "PUT")[0] == 200

"""A library member with neither a key nor `Config.bind` does not start."""

import pickle
import re

import pytest

from gossip import Cluster, Config, ConfigError, SyncCluster, Workers
from gossip.wire.keyring import encode_key

KEY = encode_key(b"k" * 32)
REFUSAL = "without a gossip key, anybody who reaches this machine could join"
OPEN = Config.lan("one", port=0)


async def bound_at(config, **files):
    async with Cluster(config, **files) as cluster:
        return cluster.config.bind


@pytest.mark.parametrize(
    "config",
    [
        OPEN,
        Config.wan("one", port=0),
        Config.local("one", port=0),
        OPEN.replace(bind=""),  # an unset variable
        OPEN.replace(advertise="127.0.0.1"),
        OPEN.replace(keys=KEY).replace(keys=()),
        pickle.loads(pickle.dumps(OPEN)),  # noqa: S301 - our own
    ],
)
async def test_the_start_is_refused(config):
    with pytest.raises(ConfigError, match=REFUSAL):
        await bound_at(config)


def test_threads_and_workers_are_refused_too(ports):
    port = ports.take()
    for options in ({}, {"workers": Workers(range(port, port + 1))}):
        with pytest.raises(ConfigError, match=REFUSAL), SyncCluster(OPEN, **options):
            pass


async def test_each_advice_gives_a_start():
    with pytest.raises(ConfigError, match="keys=") as refusal:
        await bound_at(OPEN)
    advised = re.findall(r'bind="(.+?)"', str(refusal.value))

    assert [await bound_at(OPEN.replace(bind=ip)) for ip in advised] == ["127.0.0.1", "0.0.0.0"]
    assert await bound_at(OPEN.replace(keys=KEY)) == "0.0.0.0"


async def test_a_stored_keyring_needs_no_bind(tmp_path):
    await bound_at(OPEN.replace(keys=KEY), keyring_file=tmp_path / "keyring")

    assert await bound_at(OPEN, keyring_file=tmp_path / "keyring") == "0.0.0.0"


async def test_a_refusal_changes_no_file(tmp_path):
    files = {"snapshot": tmp_path / "snapshot", "event_log": tmp_path / "log"}
    await bound_at(OPEN.replace(keys=KEY), **files)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}

    with pytest.raises(ConfigError, match=REFUSAL):
        await bound_at(OPEN, **files)

    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.virtual_time
async def test_simulated_machines_need_neither():
    async with Cluster(Config.lan("a")) as a, Cluster(Config.lan("b")) as b:
        assert await b.join([a.local_address]) == 1


@pytest.mark.parametrize("way_on", [{"keys": KEY}, {"verify_incoming": False}])
async def test_a_lost_keyring_does_not_turn_encryption_off(tmp_path, way_on):
    config = OPEN.replace(bind="127.0.0.1")
    files = {"keyring_file": tmp_path / "keyring", "snapshot": tmp_path / "snapshot"}
    await bound_at(config.replace(keys=KEY), **files)
    files["keyring_file"].unlink()

    for _ in range(2):  # the refusal records nothing
        with pytest.raises(
            ConfigError, match=r"as keys=\..* start once with verify_incoming=False"
        ):
            await bound_at(config, **files)

    await bound_at(config.replace(**way_on), **files)
    async with Cluster(config, **files) as cluster:
        assert bool(cluster.gossip_keys()) == ("keys" in way_on)


@pytest.mark.virtual_time
async def test_a_missing_keyring_file_is_refused_beyond_loopback(tmp_path):
    config, path = Config.lan("one", bind="0.0.0.0"), tmp_path / "keyring"

    with pytest.raises(ConfigError, match=f"keyring file {path} is missing"):
        await bound_at(config, keyring_file=path)

    assert await bound_at(config.replace(verify_incoming=False), keyring_file=path)


async def test_a_missing_keyring_file_is_accepted_on_loopback(tmp_path):
    assert await bound_at(OPEN.replace(bind="127.0.0.1"), keyring_file=tmp_path / "keyring")


def test_a_rotation_runs_in_a_call_of_a_sync_cluster():
    with SyncCluster(OPEN.replace(bind="127.0.0.1", keys=KEY)) as member:
        member.call(lambda cluster: cluster.keys.rotate(b"n" * 32))

        assert member.gossip_keys() == (b"n" * 32,)

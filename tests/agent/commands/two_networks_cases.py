"""``gossip init`` with a default route and a second network, as in Vagrant. Run by test_init.py."""

import json
from pathlib import Path

import pytest

from agent.commands.keygen import new_key
from agent.commands.setup.address import address_text, is_first, is_written_in, lasting_form
from agent.commands.setup.invitation import Invitation
from agent.config.parse import parse
from agent.config.schema import AgentConfigError
from agent.tls.https import names_in
from tests.support.agents import eventually
from tests.support.own_network import ip

KEY = new_key()
AS_IN_0_6_0 = ("-datacenter=prod", f"-encrypt={KEY}")
POOL = (*AS_IN_0_6_0, "-follow-seeds")


@pytest.fixture(autouse=True)
def _networks():
    ip("addr add 10.0.2.15/24 dev eth0", "addr add 10.0.0.2/24 dev eth1")
    ip("route add default via 10.0.2.2")
    yield
    ip("addr flush dev eth0", "addr flush dev eth1")


@pytest.fixture
def init(gossip, tmp_path):
    return lambda *flags: gossip("init", f"-dir={tmp_path}", *flags)


@pytest.mark.parametrize(
    ("seeds", "address"),
    [
        (["10.0.0.1"], "10.0.0.2"),
        (["10.0.2.15", "10.0.0.1:8301"], "10.0.0.2"),
        (["10.0.0.2"], "10.0.0.2"),
        (["10.0.2.7"], "10.0.2.15"),
        (["10.0.0.1", "10.0.2.7"], "10.0.2.15"),
        (["127.0.0.1", "pool.invalid", "fd00::1"], "10.0.2.15"),
    ],
)
def test_the_address_leads_to_the_seeds(init, tmp_path, seeds, address):
    flags = (*POOL, *(f"-retry-join={seed}" for seed in seeds))

    assert f"announces {address} " in init(*flags).out
    assert (tmp_path / "address.hcl").exists() == (address != "10.0.2.15")
    assert "none was changed" in init(*flags).out


@pytest.mark.parametrize("flag", ["-bind=0.0.0.0", "-advertise=10.0.2.15"])
def test_a_given_address_stands(init, flag):
    assert "announces 10.0.2.15 " in init(*POOL, "-retry-join=10.0.0.1", flag).out


def test_a_command_of_0_6_0_keeps_its_address_and_is_told_of_the_other(init):
    first = init(*AS_IN_0_6_0, "-retry-join=10.0.0.1")

    assert "announces 10.0.2.15 " in first.out
    assert "from 10.0.0.2" in first.err
    assert "none was changed" in init(*AS_IN_0_6_0, "-retry-join=10.0.0.1").out
    assert "announces 10.0.0.2 " in init(*POOL, "-retry-join=10.0.0.1").out


def test_seeds_without_a_known_address_get_a_warning(init):
    assert "not known yet" in init(*POOL, "-retry-join=exec=echo 10.0.0.1", "-dry-run").err
    assert "not known yet" not in init(*POOL, "-retry-join=10.0.2.7").err


def test_the_address_follows_its_interface(init, tmp_path):
    flags = (*POOL, "-retry-join=10.0.0.1", "-ci=deploy")
    init(*flags)

    ip("addr flush dev eth1", "addr add 10.0.0.7/24 dev eth1")

    assert parse([f"-config-dir={tmp_path}"]).bind_addr == "10.0.0.7"
    assert "announces 10.0.0.7 " in init(*flags).out


@pytest.fixture
def folder_for_a_vpn(init, stdin, tmp_path):
    """Sets up a folder through an interface that then goes, and returns what reads its address."""

    def set_up(own, seed):
        ip("link add vpn0 type veth peer name vpn1", f"addr add {own} dev vpn0", "link set vpn0 up")
        stdin(Invitation("prod", KEY, (f"{seed}:8301",)).encode().encode())
        assert f"announces {own.split('/')[0]} " in init("-invitation=-").out
        return lambda: parse([f"-config-dir={tmp_path}"]).bind_addr

    return set_up


def test_a_folder_without_its_interface_takes_only_a_seeds_network(folder_for_a_vpn, tmp_path):
    address = folder_for_a_vpn("10.8.0.2/24", "10.8.0.1")
    ip("addr add 10.8.0.9/24 dev eth1", "addr flush dev vpn0")
    with pytest.raises(AgentConfigError, match="vpn0 has no address"):
        address()

    ip("link delete vpn0")
    assert address() == "10.8.0.9"

    ip("addr delete 10.8.0.9/24 dev eth1")
    with pytest.raises(AgentConfigError, match=rf"{tmp_path}/address\.hcl.*edit this setting"):
        address()


def test_init_can_be_repeated_where_another_interface_stands_in(init):
    flags = (*POOL, "-retry-join=10.8.0.1", "-ci=deploy")
    ip(
        "link add vpn0 type veth peer name vpn1",
        "addr add 10.8.0.2/24 dev vpn0",
        "link set vpn0 up",
    )
    init(*flags)
    ip("link delete vpn0", "addr add 10.8.0.9/24 dev eth1")

    assert "none was changed" in init(*flags).out


def test_a_late_vpn_leads_to_no_public_address(folder_for_a_vpn):
    address = folder_for_a_vpn("11.0.0.2/24", "11.0.0.1")
    ip("link delete vpn0", "addr add 11.0.1.2/16 dev eth0")

    with pytest.raises(AgentConfigError, match="vpn0 has no address"):
        address()


def test_a_folder_of_0_7_0_is_told_how_to_run_elsewhere(init, tmp_path):
    flags = (*POOL, "-retry-join=10.0.0.1", "-ci=deploy")
    assert "is kept" not in init(*flags).err
    value = (tmp_path / "address.hcl").read_text().split(" = ")[1]
    (tmp_path / "address.hcl").write_text(r'bind_addr = "{{ GetInterfaceIP \"eth1\" }}"')

    result = init(*flags)

    assert "none was changed" in result.out
    assert f"change its value to {value}" in result.err


@pytest.fixture
def add_veth1a():
    """Adds an interface whose name contains ``eth1``, with a larger network."""
    yield lambda: ip(
        "link add veth1a type veth peer name other", "addr add 172.19.0.1/16 dev veth1a"
    )
    ip("link delete veth1a")


def write_address(folder, value):
    (folder / "address.hcl").write_text(f"bind_addr = {json.dumps(value)}\n")


WITH_CI = (*POOL, "-retry-join=10.0.0.1", "-ci=deploy")
OLDER_TEMPLATES = [
    '{{ GetInterfaceIP "eth1" }}',
    '{{ GetInterfaceOrSeedNetworkIP "eth1" "10.0.0.1" }}',
]


def test_a_folder_keeps_to_its_interface_beside_a_similar_name(init, tmp_path, add_veth1a):
    init(*WITH_CI)

    add_veth1a()

    config = parse([f"-config-dir={tmp_path}"])
    assert (config.bind_addr, config.notes) == ("10.0.0.2", ())
    assert "none was changed" in init(*WITH_CI).out


def test_the_service_gets_an_anchored_name(add_veth1a):
    add_veth1a()

    assert lasting_form("10.0.0.2") == '{{ GetInterfaceIP "^eth1$" }}'


@pytest.mark.parametrize("template", OLDER_TEMPLATES)
def test_init_can_be_repeated_on_an_unanchored_name(init, tmp_path, add_veth1a, template):
    write_address(tmp_path, template)
    init(*WITH_CI)
    assert parse([f"-config-dir={tmp_path}"]).addresses.https == "0.0.0.0"
    before = init(*WITH_CI)

    add_veth1a()
    after = init(*WITH_CI)

    assert "none was changed" in before.out
    assert "is a pattern" not in before.err
    assert "none was changed" in after.out
    assert '"eth1" is a pattern, and selects 172.19.0.1 of veth1a' in after.err


def test_init_can_be_repeated_where_0_9_6_had_to_write_the_address(init, tmp_path, add_veth1a):
    add_veth1a()
    init(*WITH_CI)
    write_address(tmp_path, "10.0.0.2")

    result = init(*WITH_CI)

    assert "none was changed" in result.out
    assert "is kept" not in result.err


@pytest.mark.parametrize(
    "pinned", ["10.0.0.2", '{{ GetInterfaceIP "th1" }}', '{{ GetInterfaceIP "^eth1$" }}']
)
def test_ci_listens_only_at_an_address_that_the_user_has_pinned(init, tmp_path, pinned):
    write_address(tmp_path, pinned)

    init(*WITH_CI)

    assert parse([f"-config-dir={tmp_path}"]).addresses.https == "10.0.0.2"


def test_the_anchored_name_of_the_service_is_not_taken_for_a_pinned_address():
    text = address_text("bind_addr", lasting_form("10.0.0.2"))

    assert is_written_in(text, "10.0.0.2")


def test_init_can_be_repeated_where_the_user_had_anchored_the_name(init, tmp_path):
    write_address(tmp_path, "10.0.0.2")
    init(*WITH_CI)  # 0.9.6 took an anchored name for a pinned address too
    write_address(tmp_path, '{{ GetInterfaceIP "^eth1$" }}')

    assert "none was changed" in init(*WITH_CI).out


def test_ci_may_still_call_on_the_other_network(init, tmp_path):
    flags = (*POOL, "-retry-join=10.0.0.1", "-ci=deploy")
    init(*flags)

    assert parse([f"-config-dir={tmp_path}"]).addresses.https == "0.0.0.0"
    assert {"10.0.0.2", "10.0.2.15"} <= set(names_in((tmp_path / "ci/agent-key.pem").read_bytes()))
    assert "none was changed" in init(*flags).out


def test_an_invitation_must_lead_to_another_machine(init, stdin):
    stdin(Invitation("prod", KEY, ("10.0.2.15:8301",)).encode().encode())
    assert "only to this machine" in init("-invitation=-", "-dry-run").err

    stdin(Invitation("prod", KEY, ("10.0.0.1:8301",)).encode().encode())
    assert "announces 10.0.0.2 " in init("-invitation=-").out


def test_a_machine_that_an_invitation_set_up_without_an_address_gets_none(init, stdin, tmp_path):
    invitation = Invitation("prod", KEY, ("10.0.0.1:8301",)).encode().encode()
    stdin(invitation)
    init("-invitation=-")
    (tmp_path / "address.hcl").unlink()

    stdin(invitation)
    assert "none was changed" in init("-invitation=-").out


@pytest.mark.parametrize(
    ("seed", "expected"),
    [
        ("10.0.0.2", True),
        ("pool.invalid", True),
        ("10.0.0.1", False),
        ("10.0.0.2:8311", False),
        ("exec=true", False),
    ],
)
def test_only_a_machine_without_another_seed_is_the_first(tmp_path, seed, expected):
    assert is_first(parse([f"-data-dir={tmp_path}", f"-retry-join={seed}"])) == expected


def enable_temporary_addresses():
    for name, value in (("use_tempaddr", "2"), ("accept_dad", "0")):
        Path("/proc/sys/net/ipv6/conf/eth1", name).write_text(value)


async def test_a_temporary_address_is_not_taken(init, tmp_path):
    enable_temporary_addresses()
    ip("addr add fd00::2/64 dev eth1 mngtmpaddr nodad", "route add default via fd00::9")
    await eventually(lambda: "temporary address" in init(*POOL, "-bind=::", "-dry-run").err)

    init(*POOL, "-retry-join=fd00::1")

    assert parse([f"-config-dir={tmp_path}"]).bind_addr == "fd00::2"

"""Which keys apply to HTTPS, and which to the server port."""

import pytest

from tests.agent.config.test_spellings import FILES, load

ON = {"verify_incoming": True}
OFF = {"verify_incoming": False}


@pytest.mark.parametrize(
    ("keys", "https", "server_port"),
    [
        ({}, False, False),
        (ON, True, True),
        ({"verify_incoming_rpc": True}, False, True),
        ({"verify_incoming_https": True}, True, False),
        (ON | {"verify_incoming_https": False}, True, True),
        (ON | {"tls": {"defaults": OFF}}, False, False),
        ({"tls": {"internal_rpc": ON}}, False, True),
        ({"tls": {"defaults": ON, "https": OFF}}, False, True),
        ({"tls": {"defaults": ON, "internal_rpc": OFF}}, True, False),
        ({"verify_incoming_https": True, "tls": {"defaults": OFF}}, True, False),
        ({"verify_incoming_https": True, "tls": {"https": OFF}}, False, False),
    ],
)
def test_each_port_has_its_own_verification(tmp_path, keys, https, server_port):
    config = load(tmp_path, FILES | keys)
    assert (config.https.verify_incoming, config.tls.verify_incoming) == (https, server_port)


def test_the_most_specific_file_wins(tmp_path):
    blocks = {
        "defaults": {"key_file": "shared"},
        "https": {"cert_file": "web", "ca_path": "clients"},
        "internal_rpc": {"key_file": "rpc"},
    }
    config = load(tmp_path, FILES | {"tls": blocks})
    assert (config.https.cert_file, config.https.key_file, config.https.ca_file) == (
        "web",
        "shared",
        "",
    )
    assert (config.tls.cert_file, config.tls.key_file, config.tls.ca_file) == ("cert", "rpc", "ca")


@pytest.mark.parametrize(
    ("keys", "warning"),
    [
        ({}, "no effect without ports.https"),
        ({"ports": {"https": 8501}, "client_addr": "10.0.0.1"}, "plain HTTP at 10.0.0.1"),
    ],
)
def test_verification_that_protects_nothing_gets_a_warning(tmp_path, keys, warning):
    config = load(tmp_path, FILES | keys | {"verify_incoming_https": True})
    assert warning in "".join(config.warnings())

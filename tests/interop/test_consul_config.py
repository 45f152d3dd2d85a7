"""Genuine Consul and our agent accept and reject the same configuration files."""

import subprocess
from contextlib import nullcontext
lazy from pathlib import Path

import pytest

from agent.config.parse import parse
from agent.config.schema import AgentConfigError
from tests.support.prerequisites import require

pytestmark = pytest.mark.interop

BASE = 'data_dir = "/nonexistent"\nbind_addr = "127.0.0.1"\n'
GOOD = {
    "server": 'server = true\nbootstrap_expect = 3\nretry_join = ["10.0.4.67"] # one\n#retry_join = []',
    "blocks": "ports { http = 8500 grpc = 8502 }\nconnect { enabled = true }\ntelemetry { disable_hostname = true }",
    "objects": 'ports = { http = 8500, dns = -1 }\nnode_meta = { "az" = "a", instance-type = "m5" }',
    "services": 'services { name = "a" port = 1 }\nservices { name = "b" checks = [{ ttl = "5s" }] }',
    "check": (
        'check = { id = "a" name = "a" http = "http://127.0.0.1/" interval = "1s"\n'
        'header = { X-A = ["b"] } body = "{\\"a\\": 1}" }'
    ),
    "heredoc": (
        'enable_local_script_checks = true\ncheck { id = "a" name = "a" interval = "1s" args = ["sh",'
        ' "-c", <<EOF\ntrue\nEOF\n] }'
    ),
    "watch": (
        'watches = [{ type = "event" name = "a" handler_type = "http" http_handler_config {\n'
        'path = "http://127.0.0.1/" header = { X-A = ["b", "c"] } timeout = "10s" } }]'
    ),
    "tuning": (
        'performance { raft_multiplier = 1 }\ndns_config { service_ttl { "*" = "5s" } }\n'
        'gossip_lan { gossip_nodes = 4 }\nlog_rotate_duration = "24h"\nenable_syslog = true'
    ),
    "case": 'Node_Name = "a"\nPorts { HTTP = 1 }',
    "json": "",
}
BAD = {
    "misspelt": 'retry_jion = ["a"]',
    "text for a number": 'ports { http = "8500" }',
    "text for a list": 'retry_join = "a"',
    "number for a duration": "retry_interval = 30",
    "bare word": "server = yes",
    "colon": 'node_name: "a"',
    "two blocks": "ports { http = 1 }\nports { dns = 2 }",
    "unclosed": 'node_name = "a',
    "label with a value": 'node_meta "a" = "b"',
    "segment": 'segment = "a"',
}


@pytest.mark.parametrize(
    ("name", "text", "accepted"),
    [
        *((name, text, True) for name, text in GOOD.items()),
        *((n, t, False) for n, t in BAD.items()),
    ],
)
def test_consul_and_our_agent_accept_the_same_files(
    tmp_path: Path, name: str, text: str, accepted: bool
) -> None:
    file = tmp_path / "a.hcl"
    file.write_text(BASE + text)
    if name == "json":
        file.write_text(
            '{"data_dir": "/nonexistent", "bind_addr": "127.0.0.1", "ports": [{"http": 0}]}'
        )
    done = subprocess.run(
        [require("consul"), "validate", str(file)], capture_output=True, check=False
    )
    assert (done.returncode == 0) is accepted, done
    with nullcontext() if accepted else pytest.raises(AgentConfigError):
        parse([f"-config-file={file}"])

"""Generated requests against the OpenAPI description. `test_openapi.py` runs this in a namespace."""

import asyncio
import json
import os
import socket
import sys
from pathlib import Path

import pytest

from tests.support.described import CATEGORIES, STRICT, server_with_a_past
from tests.support.loopback_only import OWN_NETWORK
from tests.support.processes import output_of

# Without the fixed wait, a generated index would block for minutes.
CONFIG = """
[parameters]
"query.wait" = "20ms"
"""
# Streams never end, and leaving ends the agent.
SPARED = {"/v1/agent/members/stream", "/v1/event/stream", "/v1/agent/leave"}
# A failed join and an unknown datacenter are 500, as in Consul. So crashes are found in the log.
CHECKS = (
    "status_code_conformance,content_type_conformance,"
    "response_headers_conformance,response_schema_conformance"
)


@pytest.fixture
async def agent():
    # Generated requests join arbitrary addresses, which must lead nowhere.
    assert os.environ.get(OWN_NETWORK) == "empty"
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
    async with server_with_a_past() as server:
        yield server


@pytest.mark.parametrize("category", CATEGORIES)
async def test_generated_requests_get_described_responses(agent, tmp_path, caplog, category):
    paths = {path for path in STRICT["paths"] if path.split("/")[2] == category} - SPARED
    (tmp_path / "openapi.json").write_text(json.dumps(STRICT))
    (tmp_path / "schemathesis.toml").write_text(CONFIG)
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("schemathesis"),
        "run",
        "openapi.json",
        f"--url=http://127.0.0.1:{agent.port}",
        f"--checks={CHECKS}",
        *(f"--include-path={path}" for path in sorted(paths)),
        "--phases=fuzzing",
        "--seed=1",
        "--max-examples=20",
        "--no-shrink",
        "--suppress-health-check=all",
        cwd=tmp_path,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = await output_of(process, within=100)
    assert process.returncode == 0, output
    operations = sum(len(STRICT["paths"][path]) for path in paths)
    assert f"Tested: {operations}" in output
    assert not [record for record in caplog.records if record.exc_info]

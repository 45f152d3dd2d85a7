"""An operator restores a server's damaged catalog by following the error message."""

import json
import signal
import subprocess
lazy from pathlib import Path

import pytest

from tests.support.agent_process import Process, started

pytestmark = pytest.mark.slow


def nodes(agent: Process) -> set[str]:
    agent.until("==> Log data will now stream in as it occurs:")
    return {node["Node"] for node in json.loads(agent.get("/v1/catalog/nodes")[1])}


def test_a_server_with_a_damaged_catalog_serves_again_after_the_command_that_it_names(
    tmp_path: Path,
) -> None:
    leader = ["-bind=127.0.0.1", f"-data-dir={tmp_path / 'data'}", "-server", "-bootstrap"]
    with started(*leader, "-node=lead") as agent:
        assert "external" not in nodes(agent)
        body = json.dumps({"Node": "external", "Address": "10.0.0.1"}).encode()
        assert agent.get("/v1/catalog/register", "PUT", body) == (200, "true")
        agent.end(signal.SIGTERM)
    catalog = tmp_path / "data" / "catalog.db"
    with catalog.open("r+b") as file:
        file.seek(4096)
        file.write(b"\xff" * 8192)

    with started(*leader, "-node=lead") as agent:
        code, _, err = agent.end()
    assert code == 1
    assert f"error: the catalog {catalog} is damaged: " in err
    subprocess.run(["sh", "-c", err.splitlines()[-1]], check=True, timeout=10)

    with started(*leader, "-node=lead") as agent:
        assert "external" in nodes(agent)

"""An agent that serves only HTTPS."""

import asyncio
import json
import re
import ssl
import sys

import aiohttp

from tests.support.agents import eventually
from tests.support.tls import Certificates


async def test_event_is_fired_over_https(tmp_path):
    Certificates(tmp_path).make("a")
    settings = {"cert_file": "a.pem", "key_file": "a-key.pem", "addresses": {"https": "127.0.0.1"}}
    (tmp_path / "c.json").write_text(json.dumps(settings))
    flags = "-config-file=c.json -data-dir=d -bind=127.0.0.1 -serf-lan-port=0 -http-port=-1 -https-port=0"
    log = tmp_path / "log"
    with log.open("w") as out:
        agent = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "agent",
            "agent",
            *flags.split(),
            cwd=tmp_path,
            stdout=out,
            stderr=out,
        )
    try:
        found = await eventually(lambda: re.search(r"HTTPS listens.*port=(\d+)", log.read_text()))
        url = f"https://127.0.0.1:{found[1]}/v1/event/fire/deploy"
        context = ssl.create_default_context(cafile=tmp_path / "ca.pem")
        async with aiohttp.ClientSession() as client, client.put(url, ssl=context) as answer:
            assert (await answer.json())["Name"] == "deploy"
    finally:
        agent.kill()
        await agent.wait()

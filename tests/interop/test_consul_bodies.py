"""Genuine Consul takes and rejects the same request bodies as our agent."""

import json
from typing import Any

import pytest

from simulations.local.http_requests import request
from simulations.local.wait import eventually
from tests.support.consul_bodies import MISSPELT, TAKEN

pytestmark = pytest.mark.interop


async def test_consul_takes_the_same_bodies(start_consul: Any) -> None:
    consul = await start_consul("consul", arguments=["-enable-script-checks"])

    async def put(path: str, body: Any) -> Any:
        return await request(
            consul.http, "PUT", f"/v1/{path}", json.dumps(body).encode(), check=False
        )

    async def is_ready() -> bool:
        return bool((await put("session/create", {})).status == 200)

    await eventually(is_ready, within=30, what="Consul leads and has its own node in the catalog")
    for case in (case for case in TAKEN if not case.later):
        answer = await put(case.path, case.body)
        assert answer.status == 200, (case, answer.body)
    for case in MISSPELT:
        answer = await put(case.path, case.body)
        assert answer.status == 400, case
        assert f'unknown field "{case.ignored}"' in answer.body.decode()

"""Requests with a token, at the server and at a client. The CPU time is that of both."""

import json
from functools import partial
from itertools import count
lazy from collections.abc import Callable

from gossip.wire.address import join_host_port
from simulations.bench.features.agents import Api, certificates, cpu_of, start, wait_for_leader
from simulations.bench.features.gaps import AGENT, Job
from simulations.bench.features.keys import FIRST_KEY, time_keys
lazy from simulations.bench.features.trial import Trial

__all__ = ["measure"]

MASTER = "5d0c6f6e-0b6f-4f0e-9d55-7a3a1b6c2e01"
SETTINGS = {
    "acl_datacenter": "dc1",
    "acl_default_policy": "deny",
    "acl_master_token": MASTER,
    "acl_agent_token": MASTER,
    "verify_outgoing": True,
    "verify_server_hostname": True,
}
RULES = """
key "app/" { policy = "write" }
key "large" { policy = "write" }
node "" { policy = "read" }
"""


async def measure(trial: Trial) -> None:
    """Time keys under a token, and then what depends on the number of rules and of tokens."""
    settings = SETTINGS | certificates(trial.folder)
    server = await start(trial, "server", settings)
    seeds = {"retry_join": [join_host_port(*server.agent.gossip)]}
    client = await start(trial, "client", settings | seeds, server=False)
    for agent in (server, client):
        await wait_for_leader(agent, f"token={MASTER}")
    admin, cpu = await Api.open(trial, server, f"token={MASTER}"), cpu_of(server, client)
    await time_keys(trial, admin.adding(await _create(admin, RULES)), cpu)
    await _time_rules(trial, admin, await Api.open(trial, client), cpu)
    await _time_tokens(trial, admin, cpu)


async def _create(admin: Api, rules: str) -> str:
    """Create a token, and return the query that sends it."""
    answer = await admin.call("PUT", "/v1/acl/create", {"Name": "job", "Rules": rules}, has="ID")
    return f"token={json.loads(answer.body)['ID']}"


async def _time_tokens(trial: Trial, admin: Api, cpu: Callable[[], float]) -> None:
    time = partial(trial.time, cpu=cpu)
    tokens = trial.input(200, "tokens")
    for _ in range(tokens.size):
        query = await _create(admin, RULES)
    token = query.removeprefix("token=")
    names = map(str, count())

    async def update() -> None:
        body = {"ID": token, "Name": next(names), "Rules": RULES}
        await admin.call("PUT", "/v1/acl/update", body, has=token)

    await time("update a token", Job.CONSTANT, tokens, update)
    list_all = admin.reading("/v1/acl/list", has=token)
    await time("list tokens after a change", Job.LINEAR, tokens, list_all, prepare=update)
    if trial.system == AGENT:
        check = admin.reading("/v1/internal/acl?versions=999999999", has='"outdated":"999999999"')
        await time("check a version after a change", Job.CONSTANT, tokens, check, prepare=update)


async def _time_rules(trial: Trial, admin: Api, client: Api, cpu: Callable[[], float]) -> None:
    time = partial(trial.time, cpu=cpu)
    rules = trial.input(100, "rules")
    text = RULES + "".join(f'key "team-{n}/" {{ policy = "read" }}\n' for n in range(rules.size))
    serials = count()
    query = ""

    async def create() -> None:
        """Give each token other rules, so that no cache has them."""
        nonlocal query
        query = await _create(admin, f'{text}key "job-{next(serials)}" {{ policy = "read" }}')

    async def read(api: Api) -> None:
        await api.adding(query).call("GET", f"/v1/kv/{FIRST_KEY}", has=FIRST_KEY)

    async def delete() -> None:
        await admin.adding(query).call("DELETE", "/v1/kv/app/none/?recurse", has="true")

    await time("create a token", Job.LINEAR, rules, create)
    for place, api in (("the server", admin), ("a client", client)):
        use = partial(read, api)
        await time(f"first use of a token at {place}", Job.LINEAR, rules, use, prepare=create)
        await time(f"read a key at {place}", Job.CONSTANT, rules, use)
    await time("delete an empty prefix", Job.CONSTANT, rules, delete)

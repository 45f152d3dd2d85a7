"""Agents that serve DNS, and ``dig`` as their independent client."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

from agent.config.dns import DnsConfig
from agent.dns.listener import DnsServer
from tests.support.prerequisites import require


@dataclass
class Reply:
    """What dig printed. Records are ``owner ttl type data``, sorted."""

    status: str
    flags: list[str]
    answer: list[str]
    authority: list[str]
    additional: list[str]
    reason: str
    size: int
    text: str

    @property
    def data(self):
        return [record.split(" ", 3)[3] for record in self.answer]


async def dig(port, question, host="127.0.0.1"):
    """Ask one question, given as dig's arguments."""
    command = [require("dig"), "-r", f"@{host}", "-p", str(port), "+tries=1", "+time=20"]
    child = await asyncio.create_subprocess_exec(
        *command, *question.split(), stdout=asyncio.subprocess.PIPE
    )
    text = (await child.communicate())[0].decode()
    assert child.returncode == 0, text
    assert not re.search("malformed|mismatch|extra bytes", text), text

    def find(pattern):
        found = re.search(pattern, text)
        return found[1] if found else ""

    def section(name):
        rows = [
            row.split(None, 4) for row in find(rf";; {name} SECTION:\n((?:.+\n)+)").splitlines()
        ]
        return sorted(f"{owner} {ttl} {kind} {data}" for owner, ttl, _, kind, data in rows)

    return Reply(
        find(r"status: (\w+)"),
        find(r";; flags: ([^;]*);").split(),
        *map(section, ("ANSWER", "AUTHORITY", "ADDITIONAL")),
        find(r"; EDE: (.*)"),
        int(find(r"rcvd: (\d+)")),
        text,
    )


class Serving:
    """The DNS interface of a `TestAgent`. Calling it asks a question."""

    def __init__(self, agent, server):
        self.agent, self.stats, self.port = agent, server.stats, agent.monitor.dns_port

    async def __call__(self, question):
        return await dig(self.port, question)

    def configure(self, **settings):
        agent = self.agent.agent
        agent.config = agent.config.replace(dns_config=DnsConfig(**settings))


@asynccontextmanager
async def serving(agent):
    """Let a running `TestAgent` serve DNS on a free port."""
    config = agent.agent.config
    agent.agent.config = config.replace(ports=replace(config.ports, dns=0))
    server = DnsServer(agent.monitor, agent.http.ask)
    try:
        await server.start()
        yield Serving(agent, server)
        assert not server.stats["errors"]
    finally:
        await server.close()


def instance(node, address, service="web", status="", meta=None, **fields):
    """The body that registers an instance. `fields` are those of the service."""
    body = {"Node": node, "Address": address, "Service": {"Service": service, "Port": 80, **fields}}
    check = {"Name": f"of {service}", "ServiceID": fields.get("ID", service), "Status": status}
    return body | {"NodeMeta": meta} | ({"Check": check} if status else {})


async def register(agent, *bodies):
    """Register in the catalog of a `TestAgent`, with the token ``master``."""
    for body in bodies:
        answer = await agent.put("/v1/catalog/register?token=master", json.dumps(body).encode())
        assert answer.status == 200, answer.text

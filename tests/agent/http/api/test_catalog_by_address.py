"""Filters on an address, which a reverse DNS lookup uses. The catalog answers them from an index."""

import json
import random
from urllib.parse import quote

import pytest
from dns import asyncquery, message, reversename

from tests.support.counted_work import calls_of
from tests.support.dig import instance, register, serving
from tests.support.forwarding import server
from tests.support.invented import Invented

pytestmark = pytest.mark.slow

TAGGED = "ServiceTaggedAddresses.lan_ipv4.Address"
FILTERS = {
    "nodes": ["Address=={0}", "Address=={0} or Address=={1}", "Node==a and Address=={0}",
              "Address=={0} or Node==a", "Address!={0}", "not Address=={0}"],
    "services": ["ServiceAddress=={0}", f"ServiceAddress=={{0}} or {TAGGED}=={{0}}",
                 f"{TAGGED}=={{1}} and Node==a", "Address=={0}", 'ServiceAddress==""'],
}  # fmt: skip


@pytest.mark.parametrize(
    "ip", ["10.0.0.1", "10.1.0.1", "10.9.9.9"], ids=["node", "service", "none"]
)
async def test_a_reverse_lookup_costs_the_same_in_a_catalog_ten_times_as_large(ip):
    async with server("one", "dc1", bootstrap=True) as one, serving(one) as dns:
        others, costs = Invented(one), []

        async def look_up():
            await register(one, instance("other", f"10.2.0.{next(changes)}"))  # outdates the caches
            question = message.make_query(reversename.from_address(ip), "PTR")
            reply = await asyncquery.udp(question, "127.0.0.1", port=dns.port, timeout=20)
            assert bool(reply.answer) == (ip != "10.9.9.9")

        changes = iter(range(100))
        for numbers in (range(1, 20), range(20, 200)):
            for n in numbers:
                await register(
                    one, instance(f"n{n}", f"10.0.0.{n}", f"s{n}", Address=f"10.1.0.{n}")
                )
                others.join(f"m{n}")
            costs.append(await calls_of(look_up))

        assert costs[1] < 1.1 * costs[0]


async def test_the_index_gives_the_lists_of_a_scan_while_entries_move_and_go():
    dice, ips = random.Random(1), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    async with server("one", "dc1", bootstrap=True) as one:
        for _ in range(60):
            node, ident = dice.choice("abc"), dice.choice("xyz")
            if dice.random() < 0.25:
                body = {"Node": node, "ServiceID": dice.choice([ident, ""])}
                await one.put("/v1/catalog/deregister", json.dumps(body).encode())
            else:
                tagged = {"lan_ipv4": {"Address": dice.choice(ips), "Port": 80}}
                fields = {"ID": ident, "Address": dice.choice([*ips, ""]), "Tags": [node + ident]}
                fields |= dice.choice([{}, {"TaggedAddresses": tagged}])
                name = dice.choice(["web", "Web", "db"])
                await register(one, instance(node, dice.choice(ips), name, **fields))
            for path, forms in FILTERS.items():
                text = dice.choice(forms).format(*map(json.dumps, dice.sample(ips, 2)))
                indexed = await one.get(f"/v1/catalog/{path}?filter={quote(text)}")
                scan = f"({text}) or Node==nobody"
                scanned = await one.get(f"/v1/catalog/{path}?filter={quote(scan)}")

                assert (indexed.status, indexed.text) == (200, scanned.text), text

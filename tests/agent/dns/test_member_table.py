"""The members of a pool, indexed for DNS names."""

from agent.dns.members import MemberTable
from gossip.events import Member, MemberStatus
from tests.support.counted_work import calls_of


def member(name, tags, status=MemberStatus.ALIVE):
    return Member(name, "10.0.0.1", 8301, tags, status, 1, 5, 2, 2, 5, 4)


def selected(table, key, value, *, below=False):
    return [host.node for host in table.select(None, key, value, below=below)]


def test_tags_match_in_any_case_and_list_an_alive_member_once():
    members = [
        member("a", {"Role": "Web.EU", "role": "web.eu"}),
        member("b", {"role": "db.eu"}),
        member("c", {"role": "web.eu"}, MemberStatus.FAILED),
    ]
    table = MemberTable(members, 1)

    assert selected(table, "role", "web.eu") == ["a"]
    assert selected(table, "role", "eu") == selected(table, "tier", "web.eu") == []
    assert selected(table, "role", "eu", below=True) == ["a", "b"]


async def test_a_tag_not_asked_before_costs_the_same_in_a_larger_pool():
    async def cost(size):
        table = MemberTable([member(f"m{n}", {"rack": str(n)}) for n in range(size)], 1)
        racks = iter("123")

        async def ask():
            assert len(selected(table, "rack", next(racks))) == 1

        return await calls_of(ask)

    assert await cost(100) == await cost(10)

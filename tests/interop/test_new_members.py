"""A new member skips earlier events beside the previous release, Serf and Consul, whoever dials."""

import contextlib

import pytest

from simulations.cluster.cluster import all_see
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent
from simulations.local.wait import eventually

pytestmark = pytest.mark.interop

WITHIN = 45
either_dials = pytest.mark.parametrize("is_dialed", [True, False], ids=["is dialed", "dials"])


class Agents:
    """Starts agents whose handler records the payloads."""

    def __init__(self, stack, ports, folder):
        self.stack, self.ports, self.folder = stack, ports, folder
        self.places = {}

    async def start(self, name, command=DEFAULT_COMMAND):
        record = self.folder / f"{name}.ran"
        record.touch()
        if name not in self.places:
            self.places[name] = {"http_port": self.ports.take(), "gossip_port": self.ports.take()}
        agent = LocalAgent(
            name,
            command,
            fork=True,
            folder=self.folder / name,
            arguments=[f"-event-handler=user:deploy=cat >>{record}"],
            **self.places[name],
        )
        self.stack.push_async_callback(agent.process.close)
        await agent.restart(WITHIN)
        return agent

    def ran(self, name):
        return (self.folder / f"{name}.ran").read_text().split()

    async def has_run(self, name, payload):
        await eventually(lambda: payload in self.ran(name), within=WITHIN)


@pytest.fixture
async def agents(ports, tmp_path):
    async with contextlib.AsyncExitStack() as stack:
        yield Agents(stack, ports, tmp_path)


async def meet(member, newcomer, *, is_dialed):
    dialer, other = (member, newcomer) if is_dialed else (newcomer, member)
    await dialer.join([other.gossip])


async def fire_and_end(start_ours, member, payload):
    """Fire through a job, which ends when the member has confirmed the event."""
    job = await start_ours(f"job-{payload}")
    await job.join([member.gossip])
    await job.fire("deploy", payload.encode(), coalesce=False)
    await job.leave()
    await job.close()


@either_dials
async def test_a_newcomer_skips_the_past_of_the_previous_release(
    agents, previous_release, is_dialed
):
    member = await agents.start("member", previous_release)
    await member.fire("deploy", b"old")
    await agents.has_run("member", "old")
    newcomer = await agents.start("newcomer")

    await meet(member, newcomer, is_dialed=is_dialed)
    await member.fire("deploy", b"new")

    await agents.has_run("newcomer", "new")
    assert agents.ran("newcomer") == ["new"]


async def test_a_newcomer_of_the_previous_release_skips_our_past_and_loses_nothing_by_an_upgrade(
    agents, previous_release
):
    member = await agents.start("member")
    await member.fire("deploy", b"old")
    newcomer = await agents.start("newcomer", previous_release)
    await newcomer.join([member.gossip])
    await all_see([member, newcomer], {"member", "newcomer"}, within=WITHIN)
    fired = []

    for release in (DEFAULT_COMMAND, previous_release):
        await newcomer.process.stop()
        fired.append(f"v{len(fired)}")
        await member.fire("deploy", fired[-1].encode())
        newcomer = await agents.start("newcomer", release)
        await member.join([newcomer.gossip])

        await agents.has_run("newcomer", fired[-1])
        assert agents.ran("newcomer") == fired


async def test_a_founder_gets_the_event_of_a_first_guest_of_the_previous_release(
    agents, previous_release
):
    founder = await agents.start("founder")
    guest = await agents.start("guest", previous_release)
    await guest.fire("deploy", b"early")

    await guest.join([founder.gossip])
    await guest.fire("deploy", b"late")

    await agents.has_run("founder", "late")
    assert agents.ran("founder") == ["early", "late"]


@pytest.fixture(params=["serf", "consul"])
def start_other(request):
    return request.getfixturevalue(f"start_{request.param}")


@either_dials
async def test_a_newcomer_skips_the_past_of_other_software(
    agents, start_ours, start_other, is_dialed
):
    member = await start_other("member")
    await fire_and_end(start_ours, member, "old")
    newcomer = await agents.start("newcomer")

    await meet(member, newcomer, is_dialed=is_dialed)
    await fire_and_end(start_ours, member, "new")

    await agents.has_run("newcomer", "new")
    assert agents.ran("newcomer") == ["new"]

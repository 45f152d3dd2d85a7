"""/v1/agent/ready"""

import base64

import pytest

from agent.config.schema import Ports
from tests.support.agents import HASTY, eventually, running

pytestmark = pytest.mark.slow

NOT_READY = "Not ready: this agent has not met another member: "
KEY, OTHER_KEY = (base64.b64encode(bytes([number]) * 32).decode() for number in (1, 2))


async def probe(agent):
    answer = await agent.get("/v1/agent/ready")
    assert answer.status == (200 if answer.text == "Ready" else 503)
    return answer.text


async def says(agent, text):
    async def has_text():
        return text in await probe(agent)

    await eventually(has_text, within=30)


def listed(folder, *addresses):
    """Return a seed that names these addresses until the next call, as a headless Service does."""
    (folder / "new").write_text(" ".join(addresses))
    (folder / "new").replace(folder / "pods")
    return f"exec=cat {folder / 'pods'}"


async def test_an_agent_without_seeds_is_ready(one):
    assert await probe(one) == "Ready"


@pytest.mark.parametrize("setting", ["retry_join", "start_join"])
async def test_a_seed_that_names_only_the_agent_counts_once_it_is_looked_up(ports, setting):
    port = ports.take()
    own = f"127.0.0.1:{port}"
    async with running(ports=Ports(http=0, serf_lan=port), **{setting: (own,)}) as first:
        assert await probe(first) == f"{NOT_READY}no address is known yet for the seed {own}"
        await first.agent.join_configured()
        await says(first, "Ready")


async def test_the_latest_lookup_decides_and_an_answer_of_its_own_does_not(ports, tmp_path):
    port = ports.take()
    own = f"127.0.0.1:{port}"
    seed = listed(tmp_path)
    async with running(ports=Ports(http=0, serf_lan=port), retry_join=(seed,)) as pod:
        await pod.agent.join_configured()
        assert await probe(pod) == f"{NOT_READY}no address is known yet for the seed exec=cat ..."
        listed(tmp_path, own, "127.0.0.1:1")
        await says(pod, f"{NOT_READY}Failed to join 127.0.0.1:1: ")
        listed(tmp_path, own)
        await says(pod, "Ready")


async def test_a_wrong_key_is_not_ready_until_it_meets_the_same_wrong_key(ports):
    port = ports.take()
    async with running("pool", encrypt=KEY) as pool:
        settings = {"encrypt": OTHER_KEY, "retry_join": (pool.gossip, f"127.0.0.1:{port}")}
        async with running("a", ports=Ports(http=0, serf_lan=port), **settings) as first:
            await first.agent.join_configured()
            await says(first, f"{NOT_READY}Failed to join {pool.gossip}: ")
            assert "key" in await probe(first)
            async with running("b", **settings) as second:
                await second.agent.join_configured()
                await says(first, "Ready")
                await says(second, "Ready")


@pytest.mark.virtual_time
async def test_meeting_a_member_counts_for_the_rest_of_the_run_and_no_longer(ports, tmp_path):
    port = ports.take()
    own = f"127.0.0.1:{port}"
    settings = {"data_dir": str(tmp_path), "pool": HASTY, "ports": Ports(http=0, serf_lan=port)}
    async with running("gone", pool=HASTY) as gone:
        seeds = (gone.gossip, own)
        async with running("b", retry_join=seeds, **settings) as pod:
            await pod.agent.join_configured()
            await says(pod, "Ready")
            await gone.agent.stop()
            await eventually(lambda: pod.agent.seeds.isolated, within=20)
            assert await probe(pod) == "Ready"
    async with running("b", retry_join=seeds, **settings) as pod:
        await pod.agent.join_configured()
        await says(pod, f"{NOT_READY}Failed to join {seeds[0]}: ")
    async with running("b", retry_join=(own,), **settings) as pod:  # scaled down to one
        await pod.agent.join_configured()
        await says(pod, "Ready")


async def test_a_stranger_gets_the_status_but_no_address():
    async with running(retry_join=("127.0.0.1:1",), http_tokens=()) as pod:
        await pod.agent.join_configured()
        await says(pod, "Failed to join 127.0.0.1:1")
        answer = await pod.ask("GET", "/v1/agent/ready", headers={"X-Forwarded-For": "192.0.2.9"})
    assert answer.status == 503
    assert answer.text == f"{NOT_READY}its log says why"


async def test_with_acls_nobody_gets_an_address():
    async with running(retry_join=("127.0.0.1:1",), acl_datacenter="dc1") as pod:
        assert await probe(pod) == f"{NOT_READY}its log says why"

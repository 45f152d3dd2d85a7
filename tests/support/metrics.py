"""Reads an agent's metrics."""

from tests import ROOT

JSON = "/v1/agent/metrics"
TEXT = "/v1/agent/metrics?format=prometheus"
ALERTS = ROOT / "agent/monitoring/metrics/alerts.yml"
DASHBOARD = ROOT / "agent/monitoring/metrics/dashboard.json"
ODD_NAMES = ("a-b", "a.b", 'x"} 1\nforged{a="\\', "größe", "\udcfe", "\udcff")


async def scrape(agent, token=""):
    """Return the values of the text format by series, and check that none is repeated."""
    answer = await agent.get(f"{TEXT}&token={token}")
    assert answer.status == 200, answer.text
    lines = [line.rsplit(" ", 1) for line in answer.text.split("\n")[:-1] if line[0] != "#"]
    assert len(dict(lines)) == len(lines)
    return {series: float(value) for series, value in lines}


def hear_of(agent, *names):
    """Count one user event and one refuted accusation under each name."""
    membership = agent.agent.cluster.node.membership
    for name in names:
        membership.meter.count_event(f"consul:event:{name}")
        membership.journal.accusers.add(name, "accused", 0.0, mistake=True)

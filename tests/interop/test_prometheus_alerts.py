"""The shipped rules, run by promtool on the metrics of whole agents in virtual time.

Each test plays a fault, and states all alerts that fire at some moments. It also states every critical
alert that fires at any time, so that a false page between those moments fails it too.
"""

import json
import re
import subprocess

import pytest

from agent.monitoring.metrics import sources
from tests.support.metrics import ALERTS, DASHBOARD
from tests.support.prerequisites import require
from tests.support.scraped_pool import INTERVAL, scraped_pool

pytestmark = [pytest.mark.system, pytest.mark.virtual_time]

FLAGS = ("-expect-back=1m", "-tag=app=web")
WARNINGS = {"ViewsDiffer", "AgentStalls"}
ABOUT_MEMBERS = "GossipMember.*"


@pytest.fixture
async def pool(tmp_path):
    async with scraped_pool(tmp_path, "abcde", *FLAGS) as pool:
        await pool.watch(30)
        yield pool


def as_previous_release(samples):
    """Return the samples as 0.9.9 gives them. It also names the members that were replaced."""
    gone = {"gossip_own_name", "gossip_side_id", "gossip_missing_members"}
    missing = sum(value for key, value in samples.items() if key[0] == "gossip_missing_members")
    kept = {key: value for key, value in samples.items() if key[0] not in gone}
    return kept | {("gossip_missing_members", 'pool="lan"'): missing}


def stored_series(scrapes, hosts, *, previous="", has_member_label=False):
    """Return promtool's input, with the labels and stale markers that Prometheus would add."""
    series = {}
    for number, scrape in enumerate(scrapes):
        for host in hosts:
            samples = scrape.get(host)
            if samples:
                samples = samples | {("process_start_time_seconds", ""): 0}  # on promtool's clock
            if samples and host in previous:
                samples = as_previous_release(samples)
            for (metric, text), value in ({("up", ""): bool(samples)} | (samples or {})).items():
                labels = dict(re.findall(r'(\w+)="([^"]+)"', text), job="gossip", instance=host)
                if has_member_label:
                    labels |= {"exported_member": labels.get("member", ""), "member": host}
                name = ",".join(f'{key}="{word}"' for key, word in labels.items() if word)
                series.setdefault(f"{metric}{{{name}}}", {})[number] = f"{value:f}"
    return [
        {
            "series": name,
            "values": " ".join(
                values.get(number, "stale" if number - 1 in values else "_")
                for number in range(len(scrapes))
            ),
        }
        for name, values in series.items()
    ]


def expectation(selector, at, alerts):
    """Return promtool's test that exactly these alerts are selected. Each is "Name" or "Name member"."""
    samples = []
    for alert in alerts:
        name, _, member = alert.partition(" ")
        labels = f'alertname="Gossip{name}"' + f',member="{member}"' * bool(member)
        samples.append({"labels": f"{{{labels}}}", "value": 1})
    about_members = selector.format(f'alertname=~"{ABOUT_MEMBERS}"')
    others = selector.format(f'alertname!~"{ABOUT_MEMBERS}"')
    expr = f"group by (alertname, member) ({about_members}) or group by (alertname) ({others})"
    return {"expr": expr, "eval_time": f"{at}s", "exp_samples": samples}


def run_promtool(folder, series, queries):
    tests = [
        {"interval": f"{INTERVAL}s", "input_series": one, "promql_expr_test": queries}
        for one in series
    ]
    path = folder / "tests.json"
    settings = {"rule_files": [str(ALERTS)], "evaluation_interval": f"{INTERVAL}s"}
    path.write_text(json.dumps(settings | {"tests": tests}))
    subprocess.run([require("promtool"), "test", "rules", path], check=True, timeout=90)


def check(pool, firing, *jobs):
    """Assert the alerts at each time in `firing`, for jobs with and without the label `member`.

    A job is the scraped machines. A capital letter is an agent of the previous release.
    """
    now = 'ALERTS{{alertstate="firing",{}}}'
    ever = 'count_over_time(ALERTS{{alertstate="firing",severity="critical",{}}}[1h])'
    queries = [expectation(now, at, alerts) for at, alerts in firing.items()]
    queries.append(expectation(ever, max(firing), set().union(*firing.values()) - WARNINGS))
    series = [
        stored_series(
            pool.scrapes,
            job.lower(),
            previous=[host.lower() for host in job if host.isupper()],
            has_member_label=has_member_label,
        )
        for job in jobs
        for has_member_label in (False, True)
    ]
    run_promtool(pool.folder, series, queries)


async def test_a_killed_member_is_named_and_is_no_partition(pool):
    await pool.kill("e")
    firing = {await pool.watch(120): {"MemberFailed e"}}
    await pool.start("e", *FLAGS)
    firing[await pool.watch(30)] = set()

    check(pool, firing, "abcde", "abc", "Abe", "ABE")


async def test_a_paused_member_has_failed_and_then_reports_its_stall(pool):
    pool.pause("e")
    firing = {await pool.watch(120): {"MemberFailed e"}}
    pool.resume("e")
    firing[await pool.watch(90)] = {"AgentStalls"}

    check(pool, firing, "abcde", "Abe", "abE")


async def test_a_reboot_is_silent_unless_it_hangs(pool):
    await pool.terminate("d")
    await pool.terminate("e")
    await pool.watch(45)
    await pool.start("d", *FLAGS)
    firing = {await pool.watch(45): set(), await pool.watch(75): {"MemberMissing e"}}
    previous = {at: {"MemberMissing"} if alerts else set() for at, alerts in firing.items()}
    await pool.start("e", *FLAGS)
    firing[await pool.watch(30)] = set()

    check(pool, firing, "abcde", "Abe")
    check(pool, previous, "ABC")


async def test_an_uneven_partition_names_only_the_smaller_side(pool):
    pool.split("de")
    during = await pool.watch(150)
    agreement = await pool.get("a", "/v1/agent/agreement")
    pool.heal()
    after = await pool.watch(90)

    failed = {"MemberFailed d", "MemberFailed e"}
    both_sides = {during: {"Partition", "ViewsDiffer", *failed}, after: set()}
    check(pool, both_sides, "abcde", "ade", "Ad", "aD")
    check(pool, {during: failed, after: set()}, "abc")
    assert agreement["Text"] == "3 of 3 agree. Listed as failed, and not asked: d and e."


async def test_a_larger_pool_in_the_same_job_hides_no_failure(pool):
    await pool.kill("e")
    at = await pool.watch(120)
    for scrape in pool.scrapes:
        scrape["z"] = {
            ("gossip_members", 'pool="lan",status="alive"'): 9,
            ("gossip_own_name", 'pool="lan",agent="z"'): 1,
        }

    check(pool, {at: {"MemberFailed e", "ViewsDiffer"}}, "az")


async def test_an_even_partition_names_only_the_member_that_is_dead(pool):
    await pool.kill("e")
    firing = {await pool.watch(90): {"MemberFailed e"}}
    pool.split("cd")
    firing[await pool.watch(150)] = {"Partition", "MemberFailed e"}
    pool.heal()
    firing[await pool.watch(90)] = {"MemberFailed e"}

    check(pool, firing, "abcde", "abc", "ac", "Ac", "aBC")


async def test_an_agent_that_is_cut_off_accuses_nobody(pool):
    pool.split("e")
    alerts = {"Partition", "AgentIsolated", "ViewsDiffer", "MemberFailed e"}

    check(pool, {await pool.watch(150): alerts}, "abcde", "Ae")


async def test_a_partition_is_found_among_more_failures_than_have_names(pool, monkeypatch):
    monkeypatch.setattr(sources, "MAX_FAILED", 2)
    await pool.start("f")
    await pool.watch(15)
    pool.split("def")
    await pool.watch(45)
    unnamed = set("abcdef") - await pool.named("a", "gossip_failed_members")
    unnamed -= await pool.named("d", "gossip_failed_members")
    assert len(unnamed) == 2
    during = await pool.watch(135)

    check(pool, {during: {"Partition", "MemberFailed"}}, "".join(sorted(unnamed)))


async def test_more_dead_members_than_have_names_are_no_partition(pool, monkeypatch):
    monkeypatch.setattr(sources, "MAX_FAILED", 2)
    for host in "cde":
        await pool.kill(host)
        await pool.watch(15)
    alerts = {"MemberFailed c", "MemberFailed e", "MemberFailed"}

    check(pool, {await pool.watch(180): alerts}, "abcde")


async def test_a_replaced_member_stops_paging_also_beside_the_previous_release(pool):
    await pool.kill("e")
    await pool.watch(30)
    await pool.start("e", *FLAGS, name="successor")
    firing = {await pool.watch(90): {"MemberFailed e"}, await pool.watch(240): set()}
    check(pool, firing, "abc")

    for scrape in pool.scrapes[4:]:
        scrape["a"]["gossip_failed_members", 'pool="lan",member="e"'] = 1
    check(pool, firing, "Abc")


async def test_a_rebuilt_machine_that_waits_for_its_name_is_no_partition(pool):
    await pool.kill("d")
    await pool.kill("e")
    await pool.watch(15)
    await pool.start("f", name="e")
    await pool.watch(15)
    assert (await pool.samples("f"))["gossip_own_name", 'pool="lan",agent="e"'] == 0
    at = await pool.watch(150)

    partitions = {"expr": "count_over_time(gossip:partition[1h]) > 2", "eval_time": f"{at}s"}
    run_promtool(pool.folder, [stored_series(pool.scrapes, "abf")], [partitions])


def test_an_unhealthy_member_keeps_its_name_beside_a_targets_label(tmp_path):
    samples = {
        ("gossip_unhealthy_members", 'member="web"'): 1,
        ("gossip_unhealthy_members", 'member=""'): 3,
    }
    series = [stored_series([{"a": samples}], "a", has_member_label=one) for one in (False, True)]
    panels = json.loads(DASHBOARD.read_text())["panels"]
    targets = [target for panel in panels for target in panel["targets"]]
    [panel] = [one["expr"] for one in targets if "{{member}}" in one.get("legendFormat", "")]
    drawn = {
        "expr": panel.replace("$job", "gossip").replace("$instance", ".*"),
        "exp_samples": [{"labels": '{member="web"}', "value": 1}, {"labels": "{}", "value": 3}],
    }
    alerts = expectation("ALERTS{{{}}}", 0, {"MemberUnhealthy web", "MemberUnhealthy"})

    run_promtool(tmp_path, series, [drawn, alerts])

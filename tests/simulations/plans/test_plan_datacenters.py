"""Plans with datacenters: names, selectors, and what is refused before anything starts."""

import json
import re

import pytest

from simulations.__main__ import main
from simulations.plans.effects import check_effects, faults_of, with_faults
from simulations.plans.file import save_plan
from simulations.plans.plan import Plan, PlanError


def plan(*steps, **fields):
    steps = [{"at": 1, **step} for step in steps]
    return Plan.parse({"datacenters": {"east": 2, "west": 2}, "steps": steps, **fields})


def test_nodes_are_named_after_their_datacenter_and_the_first_is_its_server():
    found = plan(datacenters={"eu": 1, "eu-1": 2})

    assert found.nodes == 3
    assert found.names == ["eu-000", "eu-1-000", "eu-1-001"]
    assert found.server_names == ["eu-000", "eu-1-000"]


def test_programs_and_the_workload_select_datacenters_with_the_nodes_that_join():
    found = plan(
        {"do": "join", "nodes": "west-007"},
        programs=[{"name": "app", "command": ["true"], "nodes": "dc:west"}],
        workload={"write": ["true"], "read": ["true"], "nodes": ["dc:east", "dc:west"]},
    )

    assert found.nodes_of(found.programs[0]) == ["west-000", "west-001", "west-007"]
    assert set(found.workload_nodes()) == found.all_names


def test_random_faults_stay_in_their_datacenter_and_the_written_plan_loads_again(tmp_path):
    found = plan(
        {"do": "fire", "nodes": "dc:east", "datacenter": "west"},
        {"do": "expect", "nodes": "all", "alive": "all", "pool": "wan"},
        chaos={"nodes": "dc:west", "faults": ["kill", "pause"]},
    )
    faults = faults_of(found, seed=1)
    drawn = with_faults(found, faults)

    save_plan(drawn, tmp_path / "drawn.toml")

    assert {name for fault in faults for name in fault.nodes} == {"west-000", "west-001"}
    assert Plan.load(tmp_path / "drawn.toml") == drawn


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"datacenters": {}}, "datacenters must be a table of at least one name and size"),
        ({"datacenters": 2}, "datacenters = { east = 3, west = 3 }"),
        ({"datacenters": {"east": 0}}, "datacenters.east is 0, but a datacenter needs at least 1"),
        ({"datacenters": {"east": "3"}}, "datacenters.east '3' is not a size such as 3"),
        ({"datacenters": {"East": 1}}, "write 'East' in lower case"),
        ({"datacenters": {"a.b": 1}}, "'a.b' must be 1 to 32 letters"),
        ({"datacenters": {"a" * 33: 1}}, "must be 1 to 32 letters"),
        ({"nodes": 4}, "datacenters replaces nodes"),
        ({"servers": 3}, "each datacenter has one server"),
        ({"chaos": {"nodes": "dc:north"}}, "chaos.nodes: the datacenter 'north' is unknown"),
        (
            {"programs": [{"name": "a", "command": ["true"], "env": {"GOSSIP_DATACENTER": "x"}}]},
            "GOSSIP_DATACENTER cannot be changed",
        ),
    ],
)
def test_a_bad_key_is_refused(fields, message):
    with pytest.raises(PlanError, match=re.escape(message)):
        plan(**fields)


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ({"do": "kill", "nodes": "dc:East"}, "'East' is unknown; did you mean 'east'?"),
        ({"do": "kill", "nodes": "dc:"}, "the plan has east, west"),
        ({"do": "kill", "nodes": "DC:east"}, "write dc:NAME"),
        ({"do": "kill", "nodes": "east"}, "did you mean 'dc:east'?"),
        ({"do": "kill", "nodes": "node-000"}, "are east-000 to east-001, west-000 to west-001"),
        ({"do": "kill", "nodes": "dc:east,west-000"}, "list only dc:NAME, or only nodes"),
        ({"do": "fire", "nodes": "all", "datacenter": "x"}, "datacenter 'x' is unknown"),
        ({"do": "join", "nodes": "extra"}, "must be a datacenter's name and a number"),
        ({"do": "join", "nodes": "dc:east"}, "join takes names"),
        ({"do": "join", "nodes": "east-001", "to": "dc:west"}, "join only members of its"),
        ({"do": "force_leave", "nodes": "dc:east", "to": "west-001"}, "remove only members of"),
        ({"do": "expect", "nodes": "dc:east", "failed": "dc:west"}, 'with pool = "wan"'),
        ({"do": "expect", "nodes": "all", "alive": "west-001", "pool": "wan"}, "not in the WAN"),
        ({"do": "expect", "nodes": "all", "event": "e", "pool": "wan"}, "only for alive, failed"),
        ({"do": "expect", "nodes": "all", "alive": "all", "pool": "east"}, "'east' is unknown"),
        ({"do": "expect", "nodes": "all", "alive": "first:3", "pool": "wan"}, "at most 2"),
        ({"do": "partition", "nodes": "dc:east,dc:west"}, "all running nodes on one side"),
    ],
)
def test_a_step_that_cannot_work_is_refused(step, message):
    with pytest.raises(PlanError, match=re.escape(message)):
        check_effects(plan(step))


@pytest.mark.parametrize(
    "step",
    [
        {"do": "kill", "nodes": "dc:east"},
        {"do": "fire", "nodes": "all", "datacenter": "east"},
        {"do": "expect", "nodes": "all", "alive": "all", "pool": "wan"},
    ],
)
def test_a_plan_without_datacenters_cannot_name_one(step):
    with pytest.raises(PlanError, match=r"datacenters = \{ east = 3"):
        Plan.parse({"steps": [{"at": 1, **step}]})


def test_a_datacenter_that_was_killed_can_only_be_restarted():
    kill = {"do": "kill", "nodes": "dc:west"}
    fire = {"at": 3, "do": "fire", "nodes": "dc:west"}

    check_effects(plan(kill, {"at": 2, "do": "restart", "nodes": "dc:west"}, fire))
    with pytest.raises(PlanError, match="'dc:west' selects no running node"):
        check_effects(plan(kill, fire))


@pytest.mark.parametrize("command", ["run", "cluster", "compare"])
def test_the_size_of_datacenters_is_no_option(command, tmp_path, capsys):
    status = main([command, "--nodes", "9", "two-datacenters", "--out", str(tmp_path)])

    assert status == 2
    assert "change their sizes in its file" in capsys.readouterr().err


def test_wan_settings_take_durations_and_survive_a_saved_file(tmp_path):
    tuned = plan(wan_settings={"probe_timeout": "500ms", "suspicion_mult": 3})
    save_plan(tuned, tmp_path / "plan.toml")

    assert tuned.wan_settings == {"probe_timeout": 0.5, "suspicion_mult": 3}
    assert Plan.load(tmp_path / "plan.toml") == tuned


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"probe_intervall": 5}, "did you mean 'probe_interval'"),
        ({"push_pull_interval": 5}, "push_pull_interval cannot be set: the WAN pool has gossip_"),
        ({"gossip_nodes": 1.5}, "wan_settings.gossip_nodes"),
        ({"suspicion_mult": None}, "wan_settings.suspicion_mult"),
        ({"probe_interval": "soon"}, "wan_settings.probe_interval"),
        ({"probe_interval": 1}, "is 3 s by default, so set wan_settings.probe_timeout too"),
    ],
)
def test_a_wrong_wan_setting_is_named(settings, message):
    with pytest.raises(PlanError, match=message):
        plan(wan_settings=settings)


def test_wan_settings_need_datacenters():
    with pytest.raises(PlanError, match="wan_settings needs a WAN pool"):
        Plan.parse({"wan_settings": {"suspicion_mult": 3}})


def refusal(tmp_path, capsys, command, fields):
    file = tmp_path / "plan.json"
    file.write_text(json.dumps({"datacenters": {"east": 2, "west": 2}, **fields}))

    assert main([command, str(file), "--out", str(tmp_path / "out")]) == 2
    assert not list(tmp_path.glob("out/*"))
    printed = capsys.readouterr()
    assert printed.out == ""
    return printed.err


@pytest.mark.parametrize("command", ["run", "cluster", "compare", "sweep"])
@pytest.mark.parametrize(
    ("fields", "what"),
    [
        ({"joined": True}, "joined = true"),
        ({"protocol": "swim"}, 'protocol = "swim"'),
        ({"plain": 1}, "plain"),
        ({"datacenters": {"east": 501}}, "a size of 501 nodes"),
        ({"settings": {"tcp_ping": False}}, "settings.tcp_ping"),
        ({"steps": [{"at": 1, "do": "jump", "nodes": "all", "seconds": 1}]}, "steps[0]: jump"),
    ],
)
def test_what_no_agent_can_do_is_refused_without_advice_to_use_another_command(
    tmp_path, capsys, command, fields, what
):
    error = refusal(tmp_path, capsys, command, fields)

    assert f"{what} does not combine with datacenters" in error
    assert "gossip simulate" not in error


@pytest.mark.parametrize("command", ["run", "compare", "sweep"])
@pytest.mark.parametrize(
    ("step", "message"),
    [
        ({"do": "disk_full"}, "disk_full cannot run in virtual time, because"),
        ({"do": "plaintext"}, "plaintext cannot run in virtual time, because"),
        ({"do": "restart", "new_address": True}, "new_address cannot run in virtual time, because"),
        ({"do": "kill", "power": True}, "power needs a real disk"),
        ({"do": "run", "command": ["true"]}, "programs or commands, which cannot run"),
    ],
)
def test_virtual_time_refuses_the_steps_that_need_processes(
    tmp_path, capsys, command, step, message
):
    steps = [{"at": 1, "nodes": "west-001", **step}]

    error = refusal(tmp_path, capsys, command, {"encrypted": True, "steps": steps})

    assert message in error
    assert ("--on processes" if command == "sweep" else "simulate cluster") in error


@pytest.mark.parametrize("command", ["run", "compare", "sweep"])
def test_a_setting_that_only_the_agent_rejects_is_refused_beforehand(tmp_path, capsys, command):
    error = refusal(tmp_path, capsys, command, {"settings": {"reconnect_timeout": 5}})

    assert "reconnect_timeout" in error
    assert "below the minimum" in error
    assert "settings.json" not in error

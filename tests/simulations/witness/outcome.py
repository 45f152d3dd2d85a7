"""Whether a run passes. See "Exit status" in ``plans.md``.

The other judges check the parts of the report from which this follows.
"""


def compare_outcome(history, report, status, findings):
    steps_failed = any(problem.startswith("steps[") for problem in report["problems"])
    passes = all(verdict["met"] for verdict in report["expectations"]) and not steps_failed
    if not any(history.steps("poison")):
        passes = passes and report["settled"] and not _lacks_an_event(history, report)
    findings.compare("passed", report["passed"], passes)
    findings.compare("exit status", status, 0 if passes else 1)
    findings.count("run that passes" if passes else "run that fails")


def _lacks_an_event(history, report):
    """Whether a delivery is missing that no expectation has waived."""
    if not report["undelivered"]:
        return False
    for event in report["events"]:
        running = {name for name, one in history.latest.items() if one and one.began <= event["at"]}
        has_spread = event["by"] in running or event["reached"].keys() - {event["by"]}
        lacking = running.intersection(event["missed"])
        expecting = _expecting(history, report, event)
        if has_spread and (lacking & expecting if expecting else lacking):
            return True
    return False


def _expecting(history, report, event):
    """Return the nodes of the event's pool on which a step expects it."""
    fire = history.plan["steps"][event["step"]]
    numbers = {
        number
        for number, step in history.steps("expect")
        if step.get("event") == event["name"]
        and step.get("payload") in {None, fire.get("payload")}
        and step["at"] + step.get("within", 0) >= fire["at"]
    }
    pool = fire.get("datacenter", history.lan_of(event["by"]))
    nodes = {verdict["node"] for verdict in report["expectations"] if verdict["step"] in numbers}
    return nodes.intersection(history.pools()[pool])

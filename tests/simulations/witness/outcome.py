"""Whether a run passes. See "Exit status" in ``plans.md``.

The other judges check the parts of the report from which this follows.
"""


def compare_outcome(history, report, status, findings):
    steps_failed = any(problem.startswith("steps[") for problem in report["problems"])
    passes = all(verdict["met"] for verdict in report["expectations"]) and not steps_failed
    if history.has_agents:
        passes = passes and report["settled"] and not report["undelivered"]
    findings.compare("passed", report["passed"], passes)
    findings.compare("exit status", status, 0 if passes else 1)
    findings.count("run that passes" if passes else "run that fails")

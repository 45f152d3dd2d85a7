"""How soon after each step all nodes agreed: each listed exactly the running nodes as alive."""

from math import inf

from tests.simulations.witness.durations import end_of
from tests.simulations.witness.history import ALIVE, INSTANT

MESSAGES = {"ask", "fire", "plaintext", "rotate_key", "tags"}
"""These steps do not end the wait for an agreement."""


def compare_agreements(history, report, findings):
    steps = history.plan["steps"]
    deeds = {deed["step"]: deed for deed in report["deeds"]}
    # An agent can fail to carry out a step, which the report then lists as a problem.
    done = {
        number: step
        for number, step in enumerate(steps)
        if step["do"] != "expect" and (number in deeds or not _has_problem(report, number))
    }
    findings.compare("steps carried out", sorted(deeds), sorted(done))
    disturbances = [step["at"] for step in done.values() if step["do"] not in MESSAGES]
    for number in sorted(deeds.keys() & done.keys()):
        until = end_of(history, number)
        limit = min((at for at in disturbances if at > until + INSTANT), default=inf)
        agreed_at = _first_agreement(history, until, limit)
        witnessed = {
            "at": steps[number]["at"],
            "until": until,
            "right_after": None if agreed_at is None else agreed_at - until,
        }
        reported = {key: deeds[number][key] for key in witnessed}
        findings.compare(f"agreement after steps[{number}]", reported, witnessed)
        if agreed_at is None:
            findings.count("agreement, none before the next step")
        else:
            findings.count("agreement, later" if agreed_at > until else "agreement, at once")
    findings.compare("settled", report["settled"], _all_agree(history, history.moments[-1]))


def _has_problem(report, number):
    return any(problem.startswith(f"steps[{number}] ") for problem in report["problems"])


def _first_agreement(history, since, limit):
    first = history.index_at(since + INSTANT)
    for moment in history.moments[first:]:
        at = max(since, moment.at)
        if at >= limit - INSTANT:
            break
        if _all_agree(history, moment) and _all_list_new_addresses(history, moment):
            return at
    return None


def _all_agree(history, moment):
    running = moment.staying()
    for pool, names in history.pools().items():
        members = running.keys() & names
        for name in members:
            if {one for one in names if running[name].status_of(one, pool) == ALIVE} != members:
                return False
    return True


def _all_list_new_addresses(history, moment):
    """Only a node that has moved is waited for. A poisoned member can lie about any address."""
    running = moment.staying()
    return all(
        observer.addresses.get(name) == member.addresses.get(name)
        for name, member in running.items()
        if _has_moved(history, name, moment)
        for observer in running.values()
    )


def _has_moved(history, name, moment):
    processes = (one.nodes.get(name) for one in history.moments if one.at <= moment.at)
    return len({one.addresses[name] for one in processes if one and one.addresses}) > 1

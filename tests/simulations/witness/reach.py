"""Which nodes an event or the news of a kill reached, and when. See "Figures" in ``plans.md``."""

from tests.simulations.witness.history import ALIVE, FAILED, INSTANT, LEAVING, WAN


def compare_deliveries(history, report, findings):
    reported = {}
    for event in report["events"]:
        entry = {key: event[key] for key in ("at", "name", "by", "reached")}
        reported.setdefault(event["step"], []).append({**entry, "missed": sorted(event["missed"])})
    witnessed = {
        number: list(_events_of(history, number, step))
        for number, step in history.steps("fire", "deliver")
    }
    for number in sorted(reported.keys() | witnessed.keys()):
        findings.compare(
            f"events of steps[{number}]",
            sorted(reported.get(number, []), key=_order),
            sorted(witnessed.get(number, []), key=_order),
        )
    events = [event for some in witnessed.values() for event in some]
    missing = sum(len(event["missed"]) for event in events)
    findings.compare("deliveries missing", report["figures"]["deliveries missing"], missing)
    findings.count("delivery", sum(len(event["reached"]) for event in events))
    findings.count("delivery, missing", missing)


def _order(event):
    """The report has no IDs, so the events of one step are paired by what became of them."""
    return sorted((name, round(delay, 6)) for name, delay in event["reached"].items())


def _events_of(history, number, step):
    """Yield the report's entry for each event of a step."""
    sender = step["nodes"]
    if history.before_step(number).nodes[sender] is None:
        return
    pool = step.get("datacenter", history.lan_of(sender))
    arrivals = _arrivals(history, step)
    if history.has_agents and pool == history.lan_of(sender) and not arrivals:
        return  # the agent did not take the request, as when it is paused or starting
    # An event can reach no node at all, if it is coalesced or cannot cross to its datacenter.
    arrivals += [{}] * (step.get("count", 1) - len(arrivals))
    nodes = [name for name in history.after(step["at"]).staying() if history.lan_of(name) == pool]
    for delays in arrivals:
        yield {
            "at": step["at"],
            "name": step["name"],
            "by": sender,
            "reached": {name: delays[name] for name in nodes if name in delays},
            "missed": sorted(name for name in nodes if name not in delays),
        }


def _arrivals(history, step):
    """Return the delay at each node, for each event with the step's payload, which is unique."""
    by_id = {}
    for moment in history.moments:
        for name, process in moment.nodes.items():
            for event in process.events if process else ():
                if event.payload.rstrip(".") == step["payload"]:  # `size` pads with dots
                    by_id.setdefault(event.id, {}).setdefault(name, moment.at - step["at"])
    return list(by_id.values())


def compare_detections(history, report, findings):
    reported = {
        key: {"noticed": kill["noticed"], "missed": sorted(kill["missed"])}
        for key, kill in report["kills"].items()
    }
    witnessed = _kills(history, is_wan=False)
    for key in sorted(reported.keys() | witnessed.keys()):
        findings.compare(f"detections of {key}", reported.get(key), witnessed.get(key))
    missing = sum(len(kill["missed"]) for kill in witnessed.values())
    findings.compare("detections missing", report["figures"]["detections missing"], missing)
    findings.count("detection", sum(len(kill["noticed"]) for kill in witnessed.values()))
    findings.count("detection, missing", missing)
    if history.has_agents:
        times = {
            key: sorted(kill["noticed"].values())
            for key, kill in _kills(history, is_wan=True).items()
            if kill["noticed"]
        }
        findings.compare("detections in the WAN pool", report["pools"][WAN]["detections"], times)
        findings.count("detection in the WAN pool", len(times))


def _kills(history, *, is_wan):
    """Return the report's entry for each kill that some node could notice."""
    kills = {}
    for at, victim, has_left in history.stops:
        pool = WAN if is_wan else history.lan_of(victim)
        is_restart = history.next_start(victim, at) <= at + INSTANT
        if not has_left and not is_restart and victim in history.pools()[pool]:
            kill = _kill(history, pool, victim, at)
            if kill["noticed"] or kill["missed"]:
                kills[f"{victim} at {at:.1f} s"] = kill
    return kills


def _kill(history, pool, victim, at):
    restarted = history.next_start(victim, at)
    observers = [name for name in history.after(at).staying() if name in history.pools()[pool]]
    noticed = {}
    for failure in history.failures():
        is_about_it = (failure.pool, failure.member) == (pool, victim)
        if is_about_it and failure.by in observers and at <= failure.moment.at < restarted:
            noticed.setdefault(failure.by, failure.moment.at - at)

    is_first_process = history.moments[history.index_at(at - INSTANT)].nodes[victim].began == 0
    meanwhile = history.moments[history.index_at(at) : history.index_at(restarted - INSTANT) + 1]

    def could_notice(name):
        statuses = [one.nodes[name].status_of(victim, pool) for one in meanwhile if one.nodes[name]]
        has_heard_of_start = is_first_process or {ALIVE, LEAVING} & set(statuses)
        return statuses[0] != FAILED and has_heard_of_start

    missed = [name for name in observers if name not in noticed and could_notice(name)]
    return {"noticed": noticed, "missed": sorted(missed)}

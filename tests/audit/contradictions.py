"""Finds the statements of one result that contradict each other. It needs no records, so it also suits lists."""

from collections import Counter

BROKEN_BY_RULE = {
    "everything-heals": "recovery",
    "requests-are-served": "recovery",
    "everybody-catches-up": "replication",
    "nodes-keep-running": "no-crashes",
    "data-survives-a-restart": "durability",
}
"""By the id of a Raft invariant, the promise that says the same."""


def contradictions(verdict):
    return [*check_promises(verdict), *check_scenarios(verdict), *check_durations(verdict)]


def check_promises(verdict):
    outcomes = {each["name"]: each["outcome"] for each in verdict.get("promises", ())}
    for anomaly in verdict.get("anomalies", ()):
        rule = (anomaly.get("details") or {}).get("rule")
        is_of_raft = anomaly.get("checker") in ("raft-polls", "simulation")
        for promise in (anomaly.get("promise"), BROKEN_BY_RULE.get(rule), "raft-invariants" if is_of_raft else None):
            if outcomes.get(promise) == "held":
                yield f"{promise} is held beside {anomaly['text']!r}"
    if outcomes and ("violated" in outcomes.values()) != (verdict["verdict"] == "invalid"):
        yield f"verdict: it is {verdict['verdict']}, with the promises {outcomes}"


def check_scenarios(verdict):
    plays = verdict.get("scenarios") or ()
    for name, count in Counter(play["name"] for play in plays).items():
        if count > 1 and "runs" in verdict and "runs_asked" not in verdict:
            yield f"the list has {name} {count} times"
    if any(play["outcome"] == "violated" for play in plays) and not verdict["anomalies"]:
        yield "a scenario is violated, but there is no anomaly"
    if len({bool(play.get("family")) for play in plays}) > 1:
        yield "only some scenarios have a family"


def check_parts(verdict, parts):
    """Compares a list's verdict with those of its clusters, whose outcomes the user has seen as they came."""
    outcomes = {play["name"]: play["outcome"] for play in verdict["scenarios"]}
    for play in (play for part in parts for play in part.get("scenarios", ())):
        if play["outcome"] == "violated" and outcomes.get(play["name"]) != "violated":
            yield f"{play['name']} is violated on its cluster, and {outcomes.get(play['name'])} in the list"


def check_durations(verdict):
    interrupted = verdict.get("interrupted")
    if not interrupted:
        return
    if interrupted["seconds"] > verdict["seconds"]:
        yield f"it took {verdict['seconds']} s, but was interrupted after {interrupted['seconds']} s"
    if "runs" in verdict and interrupted["seconds"] != verdict["seconds"]:
        yield f"the list took {verdict['seconds']} s, but says that it was interrupted after {interrupted['seconds']} s"

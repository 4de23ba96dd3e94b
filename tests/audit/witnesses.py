"""Checks the witness of each held promise against the raw records. It imports nothing of the product."""

import re
from itertools import pairwise
from math import inf

from tests.audit.records import S

READS = ("read", "dequeue", "drain", "catch-up")
NOT_SERVING = (None, "unavailable")


def check_witnesses(verdict, run):
    violated = {anomaly.get("promise") for anomaly in verdict.get("anomalies", ())}
    for promise in verdict.get("promises", ()):
        name, witness = promise["name"], promise.get("witness")
        if (promise["outcome"] == "held") != (witness is not None) or (witness and name in violated):
            yield f"{name} is {promise['outcome']}, with the witness {witness}"
        elif witness:
            requests = [run.requests[index] for index in witness.get("operations", ())]
            facts = CHECKS.get(name, workload)(witness, requests, promise, run)
            facts |= words(witness, requests)
            yield from (f"{name}: {witness['text']!r} needs that {fact}" for fact, holds in facts.items() if not holds)


def words(witness, requests):
    known = [witness.get("seconds", -1), *(time / S for each in requests for time in (each.sent, each.done))]
    printed = map(float, re.findall(r"(\d+\.\d) s\b", witness["text"]))
    return {
        "its times are recorded": all(any(abs(each - time) <= 0.051 for time in known) for each in printed),
        "it names its nodes": all(node in witness["text"] for node in witness.get("nodes", ())),
    }


def workload(witness, requests, promise, run):
    is_alone = run.run["options"]["workload"] == [promise["name"]]
    count, served = witness["count"], len(run.served())
    return {"so many operations succeeded": count == served if is_alone else 0 < count <= served}


def cold_data(witness, requests, promise, run):
    counts = run.run["cold_data"]["counts"]
    return {
        "every entry was intact": all(each["intact"] == each["expected"] for each in counts),
        "so many were counted": witness["count"] == sum(each["intact"] for each in counts),
        "those nodes were counted": {*witness["nodes"]} == {each["node"] for each in counts},
    }


def changes(request, key):
    if request.call["f"] == "txn":
        return any(f in ("w", "append", "add") and key in (None, str(own)) for f, own, _ in request.call["value"])
    return key in (None, request.call.get("key")) and request.call["f"] not in READS and not request.call.get("read")


def durability(witness, requests, promise, run):
    (write, read), restart, key = requests, run.faults[None], witness.get("key")
    value = read.response.get("value")
    if read.call["f"] == "txn":
        value = next(value for f, own, value in value if (f, str(own)) == ("r", key))
    between = [each for each in run.requests.values() if restart.requested < each.sent < read.sent]
    return {
        "all nodes crashed": restart.nodes == {node["name"] for node in run.run["nodes"]},
        "a write was acknowledged before": write.outcome == "ok" and write.done <= restart.requested,
        "it wrote that key": changes(write, key),
        "a later read returned data": read.outcome == "ok"
        and read.sent >= restart.confirmed
        and (value or (read.call["f"], value) == ("dequeue", 0)),
        "nothing wrote it again": not any(changes(each, key) and each.call["f"] == write.call["f"] for each in between),
    }


def are_equal(values):
    return all(
        a == b for a, b in pairwise(sorted(map(repr, each)) if isinstance(each, list) else each for each in values)
    )


def convergence(witness, reads, promise, run):
    if not reads and "key" in witness:
        by_node = run.run["replica_reads"]["agreed"][witness["key"]]["by_node"]
        return {"they agreed": len(by_node) > 1 and are_equal(by_node[node] for node in witness["nodes"])}
    if not reads:
        states = [run.run["states"][node] for node in witness["nodes"]]
        held = [{part: (own["applied"], own["content"]) for part, own in state.items()} for state in states]
        return {"several members had one state": len(held) > 1 and are_equal(held)}
    return {
        "the reads succeeded after the main phase": all(
            each.outcome == "ok" and each.sent >= run.phase("main")["end"] for each in reads
        ),
        "they went through these nodes": sorted(each.response["node"] for each in reads) == witness["nodes"],
        "they agreed": are_equal(each.response.get("value") for each in reads),
    }


def after_faults(witness, requests, run):
    ends = [fault.events[-1]["time"] for fault in run.faults.values() if fault.is_confirmed]
    delay = max(each.done for each in requests) - max(ends, default=0)
    return {
        "the requests followed a fault, and all of them": ends and min(each.sent for each in requests) >= max(ends),
        "they were answered": all(
            each.outcome != "info" or each.response.get("error") != "timeout" for each in requests
        ),
        "it took that long": abs(delay / S - witness["seconds"]) < 0.001,
    }


def recovery(witness, requests, promise, run):
    first = min(fault.requested for fault in run.faults.values())
    probed = {each.call["f"] for each in run.served() if each.done < first and each.call.get("probe")}
    return after_faults(witness, requests, run) | {
        "each operation is among them": probed <= {e.call["f"] for e in requests}
    }


def promised_nodes(promise, run):
    nodes = {node["name"] for node in run.run.get("topology") or run.run["nodes"] if node.get("clients", True)}
    return nodes - {entry.partition("@")[2] for entry in promise["withdrawn"]}


def node_recovery(witness, requests, promise, run):
    answered = {each.response["node"] for each in requests}
    return after_faults(witness, requests, run) | {"each node answered": answered == promised_nodes(promise, run)}


def failover(witness, requests, promise, run):
    [write], [node], fault, limit = requests, witness["nodes"], run.faults[witness["fault"]], promise["limit_s"] * S
    began = write.done - witness["seconds"] * S
    led = [time for time in run.leading(node) if fault.requested - 3 * S < time <= fault.requested]
    return {
        "the fault hit that node, and held": node in fault.nodes
        and "lapsed" not in str(fault.events[-1].get("evidence")),
        "another node answered a write": write.outcome != "info"
        and write.node != node
        and changes(write, None) | (write.call["f"] == "dequeue"),
        "that was during the fault": fault.requested - 1e3 <= began <= min(write.sent, fault.confirmed) + 1e3
        and write.done <= fault.held_until,
        "it was in time": write.done - began <= limit,
        "the node led": led or "the leader" not in witness["text"],
        "no loss of one node stopped writes for longer": all(each <= limit for each in stoppages(promise, run)),
    }


def stoppages(promise, run):
    """Yields for how long other nodes were asked for writes without an answer, while one fault hit one node."""
    faults = [fault for name, fault in run.faults.items() if name and fault.is_confirmed]
    for fault in faults:
        victims = set.intersection(*map(set, fault.links)) if fault.links else fault.nodes
        overlaps = sum(each.requested < fault.healing and each.events[-1]["time"] > fault.requested for each in faults)
        if len(victims) != 1 or not victims < promised_nodes(promise, run) or overlaps > 1:
            continue
        writes = [each for each in run.requests.values() if changes(each, None) and each.done > fault.confirmed]
        answered = [each.done for each in writes if each.outcome == "ok" or (each.response or {}).get("refused")]
        for begin, end in pairwise([fault.confirmed, *sorted(t for t in answered if t < fault.healing), fault.healing]):
            if end - begin > promise["limit_s"] * S:
                since = until = 0
                for each in (each for each in writes if begin <= each.sent < end and each.node not in victims):
                    since, until = each.sent if each.sent > until + S else since, max(until, each.done)
                    yield each.sent - since


def replication(witness, requests, promise, run):
    quiet = max(
        (fault.healing for fault in run.faults.values() if fault.is_confirmed and fault.healing < inf), default=0
    )
    written = min((each.sent for each in run.served() if each.sent >= quiet and changes(each, None)), default=inf)
    behind_proxy = [poll for poll in run.polls if poll.get("replica", [None])[-1]]

    def has_advanced(node):
        polls = [poll for poll in run.polls if poll["node"] == node and poll.get("role") not in NOT_SERVING]
        if own := [each for each in behind_proxy if each["node"] == node]:
            polls = [{"time": each["time"], "applied": each["replica"][1]} for each in own]
        polls = [poll | {"applied": poll["commit"]} if "applied" in poll.get("omitted", ()) else poll for poll in polls]
        polls = [poll for poll in polls if not {"applied", "commit"} <= {*poll.get("omitted", ())}]
        rose = any(old["applied"] < new["applied"] and new["time"] >= written for old, new in pairwise(polls))
        return rose and polls[-1]["applied"] >= witness["count"]

    servers = {
        each["node"] for each in behind_proxy if f"replication@{each['node']}" not in promise.get("withdrawn", ())
    }
    nodes = servers or promised_nodes(promise, run)
    return {"each replica advanced after a write that followed the faults, and stayed": all(map(has_advanced, nodes))}


def accepted_work(witness, requests, promise, run):
    request, read = requests
    is_shown = request.call["key"] == read.call["key"] and request.call["value"] in read.response["value"]
    return {"a read showed an accepted request": request.outcome == read.outcome == "ok" and is_shown}


def counted(witness, unit):
    found = re.search(rf"([\d,]+) {unit}", witness["text"])
    return found and int(found[1].replace(",", ""))


def lines_in(run, pattern):
    return sum(path.read_bytes().count(b"\n") + path.read_bytes().count(b"\r") for path in run.directory.glob(pattern))


def no_crashes(witness, requests, promise, run):
    """`check_stops` in auditor.py accounts for each exit."""
    return {
        "so many servers exited": counted(witness, "server exit") in (None, len(run.exits)),
        "the logs have so many lines": (counted(witness, "log line") or 0) <= lines_in(run, "nodes/*/*.log"),
    }


def availability(witness, requests, promise, run):
    answered = sum(each.outcome != "info" for each in run.requests.values())
    load = [each for each in run.served() if each.done < run.phase("main")["end"] and not each.call.get("probe")]
    return {
        "so many requests were served": len(load) <= witness["count"] <= answered,
        "the outage is within the limit": witness["seconds"]
        <= (run.run["options"].get("max-outage") or witness["seconds"]),
    }


def raft_invariants(witness, requests, promise, run):
    if counted(witness, "poll"):
        polls = sum(len(poll.get("raft", ())) for poll in run.polls)
        return {"so many polls were recorded": 0 < witness["count"] <= polls}
    steps = counted(witness, "simulated step")
    recorded = run.run["simulation"]["steps"] if steps else lines_in(run, "nodes/*/trace.jsonl")
    return {"so much was recorded": 0 < witness["count"] <= recorded}


CHECKS = {
    check.__name__.replace("_", "-"): check
    for check in (
        *(durability, convergence, recovery, node_recovery, failover),
        *(replication, accepted_work, no_crashes, availability, raft_invariants, cold_data),
    )
}

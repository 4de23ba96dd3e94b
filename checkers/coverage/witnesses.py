"""One function for each promise, which returns the witness that it held, or else why it was not checked.

promise_records.py asks only about promises that were made, and that no anomaly or unknown result concerns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftstorm.checkers import promises
from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import evidence_with, injected_faults
from raftstorm.checkers.cluster.progress import ReplicaLag, is_update
from raftstorm.checkers.cluster.responses import ResponseClass, is_served
from raftstorm.checkers.cluster.service_columns import ServiceColumns, service_columns
from raftstorm.checkers.cluster.silences import Silences
from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.coverage.failover_evidence import FailoverEvidence
from raftstorm.checkers.coverage.run_outline import DataLocation, RunOutline
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.faults.effects import Effect, effects_of
from raftstorm.checkers.faults.outcomes import DISK_UNUSED, OBSTACLE
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.liveness.final_recovery import track_silences
from raftstorm.checkers.operations.key_access import Key, read_keys, written_keys
from raftstorm.checkers.operations.operation import REMOVALS
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.operations.selection import last_of_each_key, matching, select, sent_between, successful
from raftstorm.checkers.promises import IGNORED, UNCLEAR, PromiseWitness, is_promised
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.replica_agreement import settled_reads
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import NOT_PROVEN, Gap, Result, Verdict

NOTHING: Final = "there was nothing to check"
IDLE: Final = "it ran only without faults"
ONLY_KILLS: Final = "only process kills were tested"


@dataclass(kw_only=True)
class CheckedRun:
    results: Sequence[Result]
    gaps: Sequence[Gap]
    recording: Recording
    run: RunOutline
    workloads: Sequence[str]
    lag: ReplicaLag = field(default_factory=lambda: ReplicaLag(0))

    def results_for(self, promise: str) -> list[Result]:
        return [result for result in self.results if promise in promises.judged_by(result)]

    @property
    def silences(self) -> Silences:
        return track_silences(self.recording, self.run)

    @property
    def restart(self) -> Event | None:
        done = (event for event in self.recording.history.nemesis if event.type is EventType.OK)
        return next((event for event in done if event.f == FINAL_RESTART), None)

    def operations_since(self, time_ns: int) -> list[Operation]:
        table = service_columns(self.recording)
        return list(table.take(table.called >= time_ns))


def consistency(checked: CheckedRun, name: str) -> PromiseWitness | str:
    """This is for a workload, or for a check of the user's."""
    results = checked.results_for(name)
    if others := [*_other_violations(results)]:
        return f"its anomalies count against {others[0]}"
    if not any(each.operations for each in results if not each.checker.endswith(": statistics")):
        return NOTHING
    if any(each.details.get("held") == [] and each.details.get("proven") is False for each in results):
        return "no isolation level was established"
    owns = checked.run.owners.get(name)
    operations = checked.recording.history.operations
    if owns:
        operations = matching(operations, owns)
    count = len(successful(operations))
    caveat = NOT_PROVEN if any(each.details.get("proven") is False for each in results) else ""
    if owns and (faults := injected_faults(checked.recording.history.nemesis)):
        begin_ns, end_ns = min(each.from_ns for each in faults), max(each.until_ns for each in faults)
        load = select(sent_between(operations, 0, end_ns + 1), lambda op: not (op.invoke.probe or op.invoke.final))
        if (ServiceColumns(load).done < begin_ns).all() and not select(load, lambda op: op.completion is None):
            if not any(op.completion and is_update(op.completion) for op in load):  # or its data has met the faults
                return IDLE
            caveat = ", ".join(filter(None, (caveat, IDLE)))
    return PromiseWitness(f"its checks passed on {plural(count, 'successful operation')}", count=count, caveat=caveat)


def _other_violations(results: Iterable[Result]) -> Iterable[str]:
    for result in results:
        yield from (*(anomaly.promise for anomaly in result.anomalies), *result.details.get(IGNORED, ()))


def durability(checked: CheckedRun) -> PromiseWitness | str:
    restart = checked.restart
    if restart is None or restart.time > (checked.run.final_reads_ns or 0):
        return "no final restart"
    results = [each for name in checked.workloads for each in checked.results_for(promises.own_promise(name))]
    if any(each.verdict is not Verdict.VALID for each in results) or any(_other_violations(results)):
        return "it needs every workload to pass"
    if unclear := [each.details[UNCLEAR] for each in results if each.details.get(UNCLEAR)]:
        return f"{unclear[0]}, but that need not be a loss"
    last_writes: dict[Key, Operation] = {}
    table = service_columns(checked.recording)
    before = successful(table.take(table.returned < restart.index).operations)
    for op in last_of_each_key(select(before, _written_keys)):
        last_writes |= dict.fromkeys(_written_keys(op), op)
    later = checked.operations_since(restart.time)
    rewritten = {key: op.invoked for op in reversed(later) for key in written_keys(op.invoke)}
    for read in reversed(later):  # an earlier one may show an old snapshot
        for key in _keys_with_data(read):
            if key in last_writes and read.returned <= rewritten.get(key, read.returned):
                text = (
                    f"{key or 'data'} was written at {last_writes[key].done_ns / NS:.1f} s, and read at "
                    f"{read.done_ns / NS:.1f} s, after all nodes had crashed"
                )
                operations = [last_writes[key].invoked, read.invoked]
                caveat = _without_power_loss(restart, checked.run.data_location)
                return PromiseWitness(text, operations=operations, key=key, caveat=caveat)
    return "no read after the final restart returned data from before it"


def _written_keys(op: Operation) -> Sequence[Key]:
    return written_keys(op.completion) if op.completion else ()


def _without_power_loss(restart: Event, location: DataLocation | None) -> str:
    """Says where the final restart left the page cache intact, so that a missing sync could not have shown."""
    if Effect.LOSES_UNSYNCED_DATA not in effects_of(restart):
        return f"{ONLY_KILLS}, not a power loss"
    if location is not None and location.outside:
        node, paths = min(location.outside.items())
        return f"{ONLY_KILLS} for {paths[0]}, which {node} keeps outside the faulty disk"
    only_killed = sorted({*evidence_with(restart, OBSTACLE), *evidence_with(restart, DISK_UNUSED)})
    if only_killed:
        return f"{ONLY_KILLS} on {join_and(only_killed)}, which wrote nothing to a faulty disk"
    if location is not None and not any(location.reread_bytes.values()):
        return f"{ONLY_KILLS}: no node was seen to read its data back from a faulty disk"
    return ""


def _keys_with_data(op: Operation) -> Sequence[Key]:
    """A store that has forgotten everything could return zero or an empty list too."""
    if op.outcome is not EventType.OK or op.value is None or not (op.value or op.f in REMOVALS):
        return ()
    if op.f == "txn":
        return [str(key) for f, key, value in op.value if f == "r" and value]
    return [op.key] if op.f in REMOVALS else read_keys(op.invoke)


def convergence(checked: CheckedRun) -> PromiseWitness | str:
    results = checked.results_for(promises.CONVERGENCE)
    if any(result.details.get(IGNORED) for result in results):
        return "a node for which it is not promised disagreed"
    promised = [
        node for node in checked.run.client_nodes if is_promised(checked.run.withdrawn, promises.CONVERGENCE, node)
    ]
    for result in results:
        if result.operations and len(nodes := result.details.get("members", ())) > 1:
            return PromiseWitness(f"{join_and(nodes)} reported the same state at the same index", nodes=nodes)
        if agreed := result.details.get("agreed"):
            [(key, nodes)] = agreed.items()
            return PromiseWitness(f"the replicas agreed, for example {join_and(nodes)} on {key}", nodes=nodes, key=key)
    reads = max(by_key(settled_reads(checked.recording.history.operations)).values(), key=len, default=[])
    # The only node that clients use may be a proxy, whose replicas are reached by repeating the read.
    if not results or not reads or len(reads) < min(2, len(promised)):
        return "no two nodes could be compared"
    nodes = sorted(str(read.completion and read.completion.node) for read in reads)
    text = f"the final reads through {join_and(nodes)} agreed, for example on {reads[0].key}"
    return PromiseWitness(text, nodes=nodes, operations=[read.invoked for read in reads], key=reads[0].key)


def recovery(checked: CheckedRun) -> PromiseWitness | str:
    if not (quiet_ns := _end_of_faults(checked)):
        return "no fault"
    first = {checked.silences.kind(op.invoke): op for op in checked.operations_since(quiet_ns)[::-1] if is_served(op)}
    if not first or None in _unrecovered_nodes(checked):
        return "not every operation was seen to work again"
    return _after_faults(f"{plural(len(first), 'kind')} of operation had worked again", first.values(), quiet_ns)


def node_recovery(checked: CheckedRun) -> PromiseWitness | str:
    if not (quiet_ns := _end_of_faults(checked)):
        return "no fault"
    silences, run, first = checked.silences, checked.run, dict[str | None, Operation]()
    for op in reversed(checked.operations_since(quiet_ns)):
        if op.completion and silences.classify(silences.kind(op.invoke), op.completion) is not ResponseClass.FAILED:
            first[op.completion.node] = op
    nodes = [node for node in run.client_nodes if is_promised(run.withdrawn, promises.NODE_RECOVERY, node)]
    unrecovered = _unrecovered_nodes(checked)
    if missing := [node for node in nodes if node in unrecovered or node not in first]:
        return f"{', '.join(missing)} did not show it"
    if not nodes or None in unrecovered:
        return "not every operation was seen to work again"
    return _after_faults(f"{join_and(nodes)} had answered again", [first[node] for node in nodes], quiet_ns, nodes)


def _end_of_faults(checked: CheckedRun) -> int | None:
    faults = injected_faults(checked.recording.history.nemesis)
    ends_ns = (fault.recorded[-1].time for fault in faults if fault.effective)
    return checked.restart.time if checked.restart else max(ends_ns, default=None)


def _unrecovered_nodes(checked: CheckedRun) -> set[str | None]:
    """None stands for the whole system. Not every operation can be probed on every node, and not every key."""
    silences = checked.silences
    unproven = [each for each in silences.unproven(silences.quiet.since_ns or 0) if not (each.node and each.kind)]
    nodes = {each.node for each in (*unproven, *silences.overdue(), *silences.was_overdue)}
    return nodes | {None for gap in checked.gaps if gap.kind == "unrecovered-node" and not gap.harmless}


def _after_faults(
    what: str, operations: Iterable[Operation], quiet_ns: int, nodes: Sequence[str] = ()
) -> PromiseWitness:
    done_ns = {op.invoked: op.done_ns for op in operations}
    seconds = (max(done_ns.values()) - quiet_ns) / NS
    text = f"{what} {seconds:.1f} s after the last fault"
    return PromiseWitness(text, operations=sorted(done_ns), nodes=list(nodes), seconds=seconds)


def failover(checked: CheckedRun) -> PromiseWitness | str:
    silences = checked.silences
    if silences.failover_excuse:
        return silences.failover_excuse
    if outages := silences.tolerance.outages:
        return f"writes stopped without {outages[0].node}, but that was no proof"
    evidence = FailoverEvidence(checked.recording, checked.run, silences.tolerance)
    return evidence.long_outage() or evidence.witness()


def replication(checked: CheckedRun) -> PromiseWitness | str:
    lag = checked.lag
    if lag.why_unchecked:
        return lag.why_unchecked
    roles = checked.run.roles
    behind_proxy = {roles.get(node) for node in lag.followers} - {*map(roles.get, checked.run.client_nodes)}
    replicas = [node for node in roles if roles[node] in behind_proxy] or checked.run.client_nodes
    nodes = [node for node in replicas if is_promised(checked.run.withdrawn, promises.REPLICATION, node)]
    if unproven := [node for node in nodes if lag.reached(node) is None]:
        return f"the position of {', '.join(unproven)} was not seen to reach a write after the last fault"
    if len(nodes) < 2 and not lag.followers.intersection(nodes):
        return "it is promised for no replica"
    index = min(lag.reached(node) or 0 for node in nodes)
    return PromiseWitness(f"the position of {join_and(nodes)} advanced to at least {index:,}", nodes=nodes, count=index)


def accepted_work(checked: CheckedRun) -> PromiseWitness | str:
    if not any(result.operations for result in checked.results_for(promises.ACCEPTED_WORK)):
        return NOTHING
    done = [op for op in checked.recording.history.operations if op.outcome is EventType.OK]
    reads = by_key([op for op in done if op.f == "read" and isinstance(op.value, list)])
    for request in (op for op in reversed(done) if op.f == "add"):
        if read := next((op for op in reads.get(request.key, ()) if request.invoke.value in op.value), None):
            text = f"work that was sent at {request.invoke.time / NS:.1f} s was done by {read.done_ns / NS:.1f} s"
            return PromiseWitness(text, operations=[request.invoked, read.invoked], key=request.key)
    return NOTHING


def no_crashes(checked: CheckedRun) -> PromiseWitness | str:
    if not (results := checked.results_for(promises.NO_CRASHES)):
        return "the servers were not watched"
    read = join_and([plural(each.operations, each.details.get("unit", "record")) for each in results])
    where = " of a node for which it is promised" if any(_other_violations(results)) else ""
    return PromiseWitness(f"{read} showed no crash{where}", count=sum(each.operations for each in results))


def cold_data(checked: CheckedRun) -> PromiseWitness | str:
    [result] = checked.results_for(COLD_DATA)
    if not (nodes := result.details["nodes"]):
        return NOTHING
    text = f"{result.operations:,} entries were intact on {join_and(nodes)}"
    return PromiseWitness(text, nodes=nodes, count=result.operations)


def availability(checked: CheckedRun) -> PromiseWitness | str:
    rows = [row for result in checked.results_for(promises.AVAILABILITY) for row in result.details["workloads"]]
    if not (count := sum(row["served"] for row in rows)):
        return NOTHING
    total, seconds = sum(row["operations"] for row in rows), max(row["longest_gap_s"] for row in rows)
    text = f"{count:,} of {total:,} requests were served, and the longest outage lasted {seconds:.1f} s"
    return PromiseWitness(text, count=count, seconds=seconds)


def _polled_invariants(result: Result, *, has_class: bool) -> PromiseWitness | str:
    checked, missing = result.details["invariants"], result.details["missing"]
    if not checked:
        return "no two nodes reported a term in their status" if "term" in missing else NOTHING
    text = (
        f"{join_and([invariant_title(rule).lower() for rule in checked])} held in {plural(result.operations, 'poll')}"
    )
    advice = f", more with {join_and(missing)}" if missing and has_class else ""
    caveat = f"{len(checked)} of {len(checked) + len(result.details['unchecked'])} rules checked{advice}"
    caveat = caveat if result.details["unchecked"] else ""
    return PromiseWitness(text, count=result.operations, caveat=caveat, invariants=[*checked])


def raft_invariants(checked: CheckedRun) -> PromiseWitness | str:
    if polled := [each for each in checked.results_for(promises.RAFT_INVARIANTS) if "invariants" in each.details]:
        return _polled_invariants(polled[0], has_class=checked.run.recovery is None or checked.run.recovery.has_class)
    if not any(result.operations for result in checked.results_for(promises.RAFT_INVARIANTS)):
        return NOTHING
    fullest = max(checked.results_for(promises.RAFT_INVARIANTS), key=lambda result: result.operations)
    unit = fullest.details.get("unit", "trace record")
    return PromiseWitness(f"they held in {plural(fullest.operations, unit)}", count=fullest.operations)


FINDERS: Final[Mapping[str, Callable[[CheckedRun], PromiseWitness | str]]] = {
    promises.DURABILITY: durability,
    promises.CONVERGENCE: convergence,
    promises.RECOVERY: recovery,
    promises.NODE_RECOVERY: node_recovery,
    promises.FAILOVER: failover,
    promises.REPLICATION: replication,
    promises.ACCEPTED_WORK: accepted_work,
    promises.NO_CRASHES: no_crashes,
    COLD_DATA: cold_data,
    promises.AVAILABILITY: availability,
    promises.RAFT_INVARIANTS: raft_invariants,
}

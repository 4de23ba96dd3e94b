"""Works out what a run really tested. Finding no anomaly means little unless anomalies could have been seen.

Each question below yields a fact or a gap. A gap is harmless if the run still tested what it was asked to, and then it
is only stated. Any other gap makes the verdict unknown. Checkers add their own harmless gaps as `details["warnings"]`.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.leadership import ReplicationGroup, polled_groups
from raftstorm.checkers.cluster.node_timelines import LEADER, Leadership
from raftstorm.checkers.cluster.replication_groups import DECLARE_GROUPS, key_groups
from raftstorm.checkers.cluster.version_changes import assess_changes
from raftstorm.checkers.coverage.gaps import CoverageNote, unread_gap
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.coverage.unread_writes import Key, read_keys, unread_writes, written_keys
from raftstorm.checkers.events import FINAL_RESTART, NOT_LEADER, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants.final_recovery import describe_silence, track_silences
from raftstorm.checkers.invariants.outages import NS, is_served, is_write, longest_gap
from raftstorm.checkers.replica_agreement import convergence_time_s
from raftstorm.checkers.verdict import Gap

LONG_OUTAGE_S: Final = 5.0
LONG_OUTAGE_SHARE: Final = 1 / 4
FATAL_OUTAGE_S: Final = 10.0
FATAL_OUTAGE_SHARE: Final = 2 / 3
FINAL_READS: Final = "final reads"
NOT_CONNECTED: Final = ("connect", "connection-refused", "no-hello")
"""The errors of requests that never left the client."""


def assess_run(recording: Recording, run: RunOutline) -> Iterator[CoverageNote]:
    yield from _planned_steps(recording.history, run)
    if not run.simulated:
        yield from _read_back(recording.history, run)
        yield from _nodes_reached(recording, run)
        if len(run.client_nodes) != 1 and (seconds := convergence_time_s(recording.history)) is not None:
            yield f"All nodes agreed within {seconds:.1f} s of healing."
    if omitted := run.omitted_workloads:
        text = f"Swarm testing left out {', '.join(omitted)} for this seed. Add --no-swarm to run every workload."
        yield Gap("omitted-workloads", text, count=len(omitted))
    yield from _leader_changes(recording, run)
    yield from assess_changes(recording.history.nemesis)
    yield from _outage(recording.history.operations, run)
    if (delay := run.delay) is not None and delay.overloaded:
        yield Gap(
            "overload",
            f"The machine was overloaded: the harness was kept waiting for {delay.total_s:.1f} s of "
            f"{delay.measured_s:.0f} s, up to {delay.max_s:.2f} s at once. Timeouts and outages may not be the "
            "system's fault. Stop other jobs or lower --rate.",
        )


def _planned_steps(history: History, run: RunOutline) -> Iterator[CoverageNote]:
    skipped: dict[tuple[str, bool], list[str]] = defaultdict(list)
    for step in run.steps:
        reason = step.skipped or "no reason was recorded"
        if step.done:
            continue
        if step.name == FINAL_READS and (progress := _describe_final_reads(history, run)):
            yield Gap("skipped-steps", f"The final reads did not finish ({reason}): {progress}.", step.harmless, 1)
        else:
            skipped[reason, step.harmless].append(step.name)
    for (reason, harmless), names in skipped.items():
        yield Gap("skipped-steps", f"Not done: {', '.join(names)} ({reason}).", harmless, len(names))


def _describe_final_reads(history: History, run: RunOutline) -> str:
    """Says who answered the final reads and who did not, or returns "" if none had been sent."""
    begin_ns = math.inf if run.final_reads_ns is None else run.final_reads_ns
    by_node: dict[str, list[Operation]] = defaultdict(list)
    for op in history.operations:
        if op.invoke.time >= begin_ns and _error_code(op) != NOT_LEADER:
            by_node[op.node or "a node"].append(op)
    parts = []
    for node, reads in sorted(by_node.items()):
        served = sum(map(is_served, reads))
        error = "" if served else f" ({_commonest_error(reads)})"
        parts.append(f"{node} answered {served or 'none'} of {len(reads)}{error}")
    return ", ".join(parts)


def _read_back(history: History, run: RunOutline) -> Iterator[CoverageNote]:
    """Only the final reads count: an earlier one may have come from a leader whose writes were rolled back."""
    if run.final_reads_ns is None:  # the run is unknown already
        return
    since = next((event.index for event in history.events if event.time >= run.final_reads_ns), len(history.events))
    unread = unread_writes(history, since=since)
    attempts = [op for op in history.operations if op.invoked >= since and not unread.keys().isdisjoint(_reads(op))]
    attempted_keys = {key for op in attempts for key in _reads(op)}
    never_read = unread_writes(history)
    final_read_failed = {key: count for key, count in unread.items() if key in attempted_keys}
    missing = never_read | final_read_failed
    if missing:
        remedy = (
            f"The final reads failed with {_commonest_error(attempts)}: check that some node serves them after healing."
            if attempts
            else "No final read was sent for them: run the test again, with a workload that ends with final reads."
        )
        yield unread_gap(
            missing, "no final read covered", f"so their loss would go unnoticed. {remedy}", harmless=False
        )
    elif unread:  # releases before 0.3 did not read retired keys again
        yield unread_gap(unread, "only reads before the final ones saw", "so a later loss would not show.", True)
    elif any(op.outcome is EventType.OK and written_keys(op.invoke) for op in history.operations):
        yield "Every written key was read at the end."


def _reads(op: Operation) -> Sequence[Key]:
    return read_keys(op.invoke)


def _nodes_reached(recording: Recording, run: RunOutline) -> Iterator[CoverageNote]:
    """A node that serves nothing is still reached if it answers, like a follower that rejects requests."""
    by_node: dict[str | None, list[Operation]] = defaultdict(list)
    for op in recording.history.operations:
        by_node[(op.completion or op.invoke).node].append(op)
    if by_node.keys() <= {None}:  # a plug-in's client need not name its node
        return
    running = {str(poll.get("node")) for poll in recording.statuses if poll.get("role") not in (None, "unavailable")}
    served = {node: by_node[node] for node in run.client_nodes if any(map(is_served, by_node[node]))}
    # A node that served nothing was never reached, was never used, or rejected every request.
    idle = [node for node in run.client_nodes if node not in served]
    unreached = [node for node in idle if not _answers(by_node[node], node in running)]
    unused = [node for node in idle if not by_node[node] and node not in unreached]
    if unreached:
        yield _unreached_gap(unreached, by_node, run)
    if unused:
        yield Gap("unused-nodes", f"No client used {', '.join(unused)}. Raise --concurrency.", count=len(unused))
    lapsed = [*_lapsed_nodes(recording, run, served)]
    yield from lapsed
    if run.client_nodes and not unreached and not unused and not lapsed:
        errors = ", ".join(dict.fromkeys(_commonest_error(by_node[node]) for node in idle))
        rejecting = f"; {', '.join(idle)} served no request ({errors})" if idle else ""
        has_other_nodes = not running <= {*run.client_nodes}
        yield f"Clients reached every node{' that serves them' if has_other_nodes else ''}{rejecting}."


def _unreached_gap(unreached: Sequence[str], by_node: Mapping[str | None, list[Operation]], run: RunOutline) -> Gap:
    error = _commonest_error(op for node in unreached for op in by_node[node])
    remedy = "Check the client port of each node."
    # If other nodes answered on their client ports, these more likely never joined the cluster.
    if len(unreached) < len(run.client_nodes):
        remedy = "See their logs, and check their client ports."
    text = f"Clients never reached {', '.join(unreached)} ({error}). {remedy}"
    return Gap("unreached-nodes", text, False, len(unreached))


def _lapsed_nodes(recording: Recording, run: RunOutline, served: Mapping[str, Sequence[Operation]]) -> Iterator[Gap]:
    """Finds the nodes that once served clients, but failed all their requests in the last round of final reads.

    That is harmless if the node refuses clients as a standby does, or if it is already reported as stuck."""
    if run.final_reads_ns is None:
        return
    roles = {poll.get("node"): poll.get("role") for poll in recording.statuses}
    for node, operations in served.items():
        last = [op for op in operations if op.invoke.time >= run.final_reads_ns]
        if not last or any(is_served(op) or _error_code(op) == NOT_LEADER for op in last):
            continue
        restarted = any(event.f == FINAL_RESTART for event in recording.history.nemesis)
        text = (
            f"{node} failed {'its only read' if len(last) == 1 else f'all {len(last):,} reads'} after "
            f"{'the final restart' if restarted else 'healing'} ({_commonest_error(last)})."
        )
        silence = track_silences(recording, run).current().get(node)
        if silence is None and roles.get(node, "") not in (None, "unavailable"):
            yield Gap("unrecovered-node", text, count=1)
        elif silence is None:
            yield Gap("unrecovered-node", f"{text} It was still unavailable at the end: see its log.", False, 1)
        elif run.recovery is None or silence.length_s < run.recovery.limit_s:
            text = f"{describe_silence(node, silence, recording.statuses)}. The run ended before the recovery limit."
            yield Gap("unrecovered-node", f"{text} Replay it to see whether {node} is stuck or only slow.", False, 1)


def _answers(operations: Sequence[Operation], running: bool) -> bool:
    """A published port accepts connections even if nothing listens behind it, so only a definite error is an answer."""
    # Every unsuccessful read is recorded as FAIL, so only writes show whether an error was definite.
    requests = [*filter(is_write, operations)] or operations
    errors = {_error_code(op) for op in requests if op.outcome is EventType.FAIL} - {*NOT_CONNECTED}
    return any(_error_code(op) == NOT_LEADER for op in operations) or (running and (bool(errors) or not operations))


def _error_code(op: Operation) -> str:
    return ((op.completion and op.completion.error) or "no response").partition(":")[0]


def _commonest_error(operations: Iterable[Operation]) -> str:
    errors = Counter(op.completion.error for op in operations if op.completion and op.completion.error)
    return errors.most_common(1)[0][0] if errors else "no response"


def _leader_changes(recording: Recording, run: RunOutline) -> Iterator[CoverageNote]:
    groups = polled_groups(recording.statuses, recording.history.nemesis)
    disturbed = any(event.fault is not None and event.type is EventType.OK for event in recording.history.nemesis)
    remedy = "lengthen your faults" if run.chosen_faults else "raise --nemesis-interval and --time-limit"
    advice = f"Faults must hit the leader for longer than its election timeout: {remedy}."
    if "" in groups:
        yield from _single_leader_changes(groups[""], run, disturbed, advice)
        return
    located = set(key_groups(recording.statuses).values())
    used = [name for name in groups if name in located]
    yield from _groups_used(list(groups), used)
    if not disturbed:
        return
    if changed := [name for name, group in groups.items() if _changed_leader(group, run)]:
        yield f"Faults caused a change of leader in {_listed(changed)}."
    if kept := [name for name in used or groups if groups[name].leaderships and name not in changed]:
        yield Gap("undisturbed-leader", f"No failover was tested in {_listed(kept)}. {advice}", count=len(kept))


def _single_leader_changes(
    group: ReplicationGroup, run: RunOutline, disturbed: bool, advice: str
) -> Iterator[CoverageNote]:
    if len(group.usual_leaders) > 1:
        yield Gap("undeclared-groups", f"{len(group.usual_leaders)} nodes led without any fault. {DECLARE_GROUPS}")
    if not disturbed:
        return
    held = {(each.node, each.term) for each in _during_main(group.leaderships, run)}
    if _changed_leader(group, run):
        yield "Faults caused a change of leader."
    elif len(held) == 1:
        node, _ = held.pop()
        begin, end = run.main
        deposed = any(begin <= each.time <= end and each.role != LEADER for each in group.timelines[node].states)
        led = f"No node but {node} was seen to lead before healing" if deposed else f"{node} stayed leader throughout"
        yield Gap("undisturbed-leader", f"{led}, so no failover was tested. {advice}")
    elif len({node for node, _ in held}) == 1:
        yield f"{held.pop()[0]} was elected again, and no other node was seen to lead."


def _during_main(leaderships: Iterable[Leadership], run: RunOutline) -> list[Leadership]:
    return [each for each in leaderships if each.end >= run.main[0] - NS and each.begin <= run.main[1] + NS]


def _changed_leader(group: ReplicationGroup, run: RunOutline) -> bool:
    elections = [new for old, new in pairwise(group.leaderships) if new.node != old.node]
    if len(group.usual_leaders) > 1:  # then only a further node that leads shows an election
        others = [timeline for node, timeline in group.timelines.items() if node not in group.usual_leaders]
        elections = [each for timeline in others for each in timeline.leaderships]
    return any(each.begin > group.first_fault_ns for each in _during_main(elections, run))


def _groups_used(groups: Sequence[str], used: Sequence[str]) -> Iterator[CoverageNote]:
    if not used:
        text = "No key could be placed in a group, so outages and failovers were not measured per group."
        yield Gap("unlocated-keys", f"{text} The client's group_of(key) must return a name that status() reports.")
    elif unused := [name for name in groups if name not in used]:
        yield f"Keys were in {_listed(used)}."
        yield Gap("unused-groups", f"No key was in {_listed(unused)}, so no data was at risk there.", count=len(unused))
    else:
        yield f"Keys were in every group ({len(groups)})."


def _listed(groups: Sequence[str]) -> str:
    more = f" and {len(groups) - 3:,} more" if len(groups) > 4 else ""
    return f"group{'s' if len(groups) > 1 else ''} {', '.join(groups[:3] if more else groups)}{more}"


def _outage(operations: Sequence[Operation], run: RunOutline) -> Iterator[CoverageNote]:
    begin, end = run.main
    gap = longest_gap([op for op in operations if op.invoke.time <= end and is_write(op)])
    length_s, main_s = (min(gap.end, end) - gap.begin) / NS, (end - begin) / NS
    if length_s < max(LONG_OUTAGE_S, LONG_OUTAGE_SHARE * main_s):
        return
    intended = run.simulated or (run.chosen_faults and not run.overloaded)
    fatal = not intended and length_s >= max(FATAL_OUTAGE_S, FATAL_OUTAGE_SHARE * main_s)
    text = f"No write succeeded for {length_s:.1f} s of {main_s:.0f} s, starting at {gap.begin / NS:.1f} s"
    remedy = "Repeat it on an idle machine." if run.overloaded else "Raise --time-limit and --nemesis-interval."
    yield Gap("outage", f"{text}, so the run tested little. {remedy}" if fatal else f"{text}.", harmless=not fatal)

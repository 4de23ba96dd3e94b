"""Works out what a run really tested. Finding no anomaly means little unless anomalies could have been seen.

`assess_run` asks these independent questions, and the file answers them in the same order:

1. Were the planned steps done?
2. Did the final reads cover every write?
3. Did clients keep reaching every node, and did everything work again at the end (recovery_gaps.py)?
4. Did the faults cause a failover?
5. Did writes succeed for most of the run?

Each answer is a `CoverageNote`: a sentence about what was tested, or a `Gap(kind, text, harmless=True)`. A gap is
harmless if the run still tested what it was asked to. Any other gap makes the verdict unknown. Checkers add their own
harmless gaps as `details["warnings"]`.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, pairwise
from typing import Final

import numpy as np

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.checkers.cluster.leadership import ReplicationGroup, polled_groups
from raftstorm.checkers.cluster.node_timelines import LEADER, Leadership, is_up
from raftstorm.checkers.cluster.quorum import reaches_majority
from raftstorm.checkers.cluster.replication_groups import DECLARE_GROUPS, key_groups
from raftstorm.checkers.cluster.responses import NOT_CONNECTED, error_code, is_redirected, is_served, is_write
from raftstorm.checkers.cluster.service_columns import ServiceColumns, service_columns
from raftstorm.checkers.cluster.silences import Service
from raftstorm.checkers.cluster.version_changes import assess_changes
from raftstorm.checkers.coverage.gaps import CoverageNote, list_names, unread_gap
from raftstorm.checkers.coverage.recovery_gaps import assess_recovery, undecided_failover
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.liveness.failover_time import longest_vacancies
from raftstorm.checkers.liveness.final_recovery import track_silences
from raftstorm.checkers.liveness.outages import longest_gap
from raftstorm.checkers.liveness.recovery_time import load_pauses
from raftstorm.checkers.operations.key_access import read_keys, written_keys
from raftstorm.checkers.operations.selection import select, sent_between, tally
from raftstorm.checkers.overload import LATE_TIMERS, overload
from raftstorm.checkers.promises import CONVERGENCE, FAILOVER, NODE_RECOVERY, is_promised, withdrawal_line
from raftstorm.checkers.replica_agreement import convergence_time_s
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Gap

LONG_OUTAGE_S: Final = 5.0
LONG_OUTAGE_SHARE: Final = 1 / 4
"""An outage is reported if it lasts both this many seconds and this share of the main phase."""
FATAL_OUTAGE_S: Final = 10.0
FATAL_OUTAGE_SHARE: Final = 2 / 3
"""An unintended outage that reaches both of these makes the verdict unknown."""
NEGLECTED_S: Final = 6
"""A node is reported if it got no updates, or no reads, in this many successive seconds in which others did."""
FINAL_READS: Final = "final reads"
NO_RESPONSE: Final = "no response"


def assess_run(recording: Recording, run: RunOutline) -> Iterator[CoverageNote]:
    yield from _planned_steps(recording.history, run)
    is_overdue = False
    if not run.simulated:
        silences = track_silences(recording, run)
        is_overdue = silences.is_any_overdue
        yield from _read_back(recording.history, run)
        failing = silences.current().keys() & silences.unproven(run.final_reads_ns or 0)
        yield from _nodes_reached(recording, run, [node for node in run.client_nodes if Service(node) in failing])
        yield from _neglected_nodes(recording.history, run)
        yield from _bypassed_proxies(recording.history, run)
        yield from assess_recovery(recording, run, silences)
        if len(run.client_nodes) != 1:
            seconds = convergence_time_s(recording.history)
            if seconds is not None:
                yield f"All nodes agreed within {seconds:.1f} s of healing."
    if omitted := run.omitted_workloads:
        text = f"Swarm testing left out {', '.join(omitted)} for this seed. Add --no-swarm to run every workload."
        yield Gap("omitted-workloads", text, count=len(omitted))
    for reason, kinds in run.omitted_faults.items():
        yield Gap("omitted-faults", f"The run had no {' or '.join(kinds)} faults, because {reason}.")
    if len(run.roles or run.client_nodes) != 1:  # another node could take over
        yield from _failovers(recording, run)
    yield from assess_changes(recording.history.nemesis)
    yield from _outage(recording, run, is_overdue)
    yield from _overload(recording.history, run)


def _overload(history: History, run: RunOutline) -> Iterator[Gap]:
    """Warns about a busy machine. A run that stood still for much of its main phase has tested too little."""
    end_ns = max(run.main[1], history.events[-1].time if history.events else 0)
    of_main = None if run.scenarios_end_ns else overload(run.delay, *run.main)  # scenarios repeat their attempts
    found = of_main or run.overload_of_run(end_ns)
    if found is None or run.delay is None:
        return
    interval = run.main if of_main else (run.main[0], end_ns)
    is_harmless = of_main is None or run.delay.by_second is None or of_main.waited_s < LONG_OUTAGE_S
    subject = "The machine was overloaded"
    if found.wait == LATE_TIMERS and run.delay.is_self_inflicted:
        subject = "The harness was overloaded by its own CPU time, which includes the clients'"
        advice = "Lower --rate."
        is_harmless = True
    elif run.delay.servers_have_run(*interval, limit_s=found.waited_s / 2):
        subject = "The servers kept the machine busy"
        advice = "Unless that is their fault, use fewer nodes, a lower --rate or more CPUs."
    elif run.delay.has_other_clusters:
        advice = "This command ran several clusters at once: lower --jobs or --rate."
    else:
        advice = "Stop other jobs or lower --rate."
    effect = "Timeouts and outages may not be the system's fault" if is_harmless else "The run tested too little"
    yield Gap("overload", f"{subject}: {found}. {effect}. {advice}", is_harmless)


def _planned_steps(history: History, run: RunOutline) -> Iterator[CoverageNote]:
    """Yields a gap for the steps that were not done, one for each reason."""
    skipped: dict[tuple[str, bool], list[str]] = defaultdict(list)
    for step in run.steps:
        if step.done:
            continue
        reason = step.skipped or "no reason was recorded"
        progress = _describe_final_reads(history, run) if step.name == FINAL_READS else ""
        if progress:
            text = f"The final reads did not finish ({reason}): {progress}."
            yield Gap("skipped-steps", text, step.harmless, count=1)
        else:
            skipped[reason, step.harmless].append(step.name)
    for (reason, harmless), names in skipped.items():
        yield Gap("skipped-steps", f"Not done: {', '.join(names)} ({reason}).", harmless, len(names))


def _describe_final_reads(history: History, run: RunOutline) -> str:
    """Says who answered the final reads and who did not, or returns "" if none had been sent."""
    begin_ns = math.inf if run.final_reads_ns is None else run.final_reads_ns
    by_node: dict[str, list[Operation]] = defaultdict(list)
    for op in sent_between(history.operations, begin_ns, math.inf):
        if not is_redirected(op):
            by_node[op.node or "a node"].append(op)
    parts = []
    for node, reads in sorted(by_node.items()):
        if served := sum(map(is_served, reads)):
            parts.append(f"{node} answered {served} of {len(reads)}")
        else:
            parts.append(f"{node} answered none of {len(reads)} ({_commonest_error(reads)})")
    return ", ".join(parts)


def _read_back(history: History, run: RunOutline) -> Iterator[CoverageNote]:
    """Reports whether the final reads covered every write.

    An earlier read is weaker evidence, because it may have come from a leader whose writes were rolled back."""
    if run.final_reads_ns is None:  # the verdict is unknown already
        return
    final_operations = sent_between(history.operations, run.final_reads_ns, math.inf)
    since = next((op.invoked for op in final_operations), len(history.events))
    # Both map a key to its number of unread writes.
    without_any_read = unread_writes(history)
    without_final_read = unread_writes(history, since=since)
    # If a final read was sent for such a key, it must have failed.
    failed_reads = [op for op in final_operations if any(key in without_final_read for key in read_keys(op.invoke))]
    failed_keys = {key for op in failed_reads for key in read_keys(op.invoke)}
    with_failed_read = {key: count for key, count in without_final_read.items() if key in failed_keys}

    if uncovered := without_any_read | with_failed_read:
        remedy = "No final read was sent for them: run the test again, with a workload that ends with final reads."
        if failed_reads:
            error = _commonest_error(failed_reads)
            remedy = f"The final reads failed with {error}: check that some node serves them after healing."
        consequence = f"so their loss would go unnoticed. {remedy}"
        yield unread_gap(uncovered, "No final read covered", consequence, harmless=False)
    elif without_final_read:  # a user's workload may leave out the keys that it has retired
        consequence = "so a later loss would not show."
        yield unread_gap(without_final_read, "Only reads before the final ones saw", consequence, harmless=True)
    elif any(step.name == FINAL_READS and not step.done for step in run.steps):
        return  # a queue, for example, may have been emptied only in part
    elif select(history.operations, lambda op: op.outcome is EventType.OK and bool(written_keys(op.invoke))):
        yield "Every written key was read at the end."


def _addressee(op: Operation) -> str | None:
    """Returns the client's own node, even if that redirected the request."""
    return (op.completion or op.invoke).node


def _by_addressee(operations: Sequence[Operation]) -> dict[str | None, Sequence[Operation]]:
    def requests_to(node: str | None) -> Sequence[Operation]:
        return select(operations, lambda op: _addressee(op) == node)

    return {node: requests_to(node) for node in tally(operations, _addressee)}


def _nodes_reached(recording: Recording, run: RunOutline, silent: Collection[str]) -> Iterator[CoverageNote]:
    """Reports whether clients reached every node. It is enough that a node answers, as a follower does by rejecting."""
    requests_to = defaultdict(tuple, _by_addressee(recording.history.operations))
    if all(node is None for node in requests_to):  # a plug-in's client need not name its node
        return
    running = {str(poll.get("node")) for poll in recording.statuses if is_up(poll)}

    serving, unused, rejecting, unreached = [], [], [], []  # each node is in exactly one of these
    for node in dict.fromkeys(run.client_nodes):
        if select(requests_to[node], is_served):
            serving.append(node)
        elif node in running and not requests_to[node]:
            unused.append(node)
        elif _has_answered(requests_to[node], is_running=node in running):
            rejecting.append(node)
        else:
            unreached.append(node)

    gaps = []
    if unreached:
        error = _commonest_error(op for node in unreached for op in requests_to[node])
        gaps.append(_unreached_gap(unreached, error, run))
    if unused:
        gaps.append(Gap("unused-nodes", f"No client used {', '.join(unused)}. Raise --concurrency.", count=len(unused)))
    gaps += _nodes_without_data({node: requests_to[node] for node in rejecting}, run)
    gaps += _refusing_nodes(recording, run, {node: requests_to[node] for node in serving}, silent)

    every_node = "every node" if running <= set(run.client_nodes) else "every node that serves them"
    if gaps or silent:
        yield from gaps
    elif rejecting:
        errors = dict.fromkeys(_commonest_error(requests_to[node]) for node in rejecting)
        yield f"Clients reached {every_node}; {', '.join(rejecting)} served no request ({', '.join(errors)})."
    elif serving:
        yield f"Clients reached {every_node}."


def _neglected_nodes(history: History, run: RunOutline) -> Iterator[Gap]:
    """Reports the longest time in which the load sent each node no update, or no read."""
    reached: dict[str, dict[int, set[str]]] = {"update": defaultdict(set), "read": defaultdict(set)}
    hanging: set[tuple[str, int]] = set()  # a node that holds its clients can get no other request
    begin_ns, end_ns = max(run.main[0], run.scenarios_end_ns), run.main[1]
    for node, requests in _by_addressee(sent_between(history.operations, begin_ns, end_ns + 1)).items():
        if node is None:
            continue
        table = ServiceColumns(requests)
        for access, is_access in (("update", table.writes), ("read", ~table.writes)):
            for second in np.unique(table.called[is_access] // NS).tolist():
                reached[access][second].add(node)
        slow = table.take(table.done - table.called >= NS)
        for called_ns, done_ns in zip(slow.called.tolist(), slow.done.tolist(), strict=True):
            hanging.update((node, second) for second in range(called_ns // NS, min(done_ns, end_ns) // NS + 1))
    used = {node for by_second in reached.values() for nodes in by_second.values() for node in nodes}
    found = [
        f"{node} got no {access} from {seconds[0]} s to {seconds[-1] + 1} s"
        for node in sorted(used)  # the others are unused or unreached
        for access, by_second in reached.items()
        if len(seconds := _longest_absence(node, by_second, hanging)) >= NEGLECTED_S
    ]
    if found:
        text = f"{list_names(found)}, so a wrong response would not have shown. Raise --rate or --concurrency."
        yield Gap("neglected-nodes", text, count=len(found))


def _bypassed_proxies(history: History, run: RunOutline) -> Iterator[Gap]:
    """Reports the faults that hit only unused proxies. A request that failed meanwhile may have passed one."""
    faults = [fault for fault in injected_faults(history.nemesis) if fault.effective] if run.unused_proxies else []
    idle = [fault for fault in faults if fault.names("targets") and {*fault.names("targets")} <= {*run.unused_proxies}]
    failed = [*select(history.operations, lambda op: not is_served(op) and not is_redirected(op))] if idle else []
    if idle := [fault for fault in idle if not any(fault.overlaps(op.invoke.time, op.done_ns) for op in failed)]:
        names = sorted({name for fault in idle for name in fault.names("targets")})
        text = (
            f"No request was seen to pass {', '.join(names)}, so the faults there tested nothing. To send the clients "
            f"through it, write {names[0]}:PORT in --services."
        )
        yield Gap("bypassed-proxies", text, harmless=len(idle) < len(faults), count=len(idle))


def _longest_absence(node: str, by_second: Mapping[int, set[str]], hanging: set[tuple[str, int]]) -> list[int]:
    periods = groupby(sorted(by_second), key=lambda second: node in by_second[second] or (node, second) in hanging)
    return max((list(seconds) for is_reached, seconds in periods if not is_reached), key=len, default=[])


def _nodes_without_data(rejected: Mapping[str, Sequence[Operation]], run: RunOutline) -> Iterator[Gap]:
    for node, requests in rejected.items():
        if failed := [op for op in requests if op.invoke.final and not is_redirected(op)]:
            text = f"The final reads waited in vain for {node} ({_commonest_error(failed)})."
            line = withdrawal_line(CONVERGENCE, [node], has_class=run.recovery is None or run.recovery.has_class)
            yield Gap("unread-nodes", f"{text} If it holds no data, set {line}.")


def _has_answered(requests: Sequence[Operation], *, is_running: bool) -> bool:
    """Returns True if the node itself rejected one of these unsuccessful requests."""
    if any(is_redirected(op) for op in requests):
        return True
    # A published port accepts connections even if nothing listens behind it, so only a definite error is an answer.
    # Every unsuccessful read is recorded as FAIL, so only writes show whether an error was definite.
    writes = [op for op in requests if is_write(op)]
    definite_errors = {
        error_code(op.completion.error) for op in writes or requests if op.completion and op.outcome is EventType.FAIL
    }
    return is_running and any(code not in NOT_CONNECTED for code in definite_errors)


def _unreached_gap(nodes: Sequence[str], error: str, run: RunOutline) -> Gap:
    remedy = "Check the client port of each node."
    if len(nodes) < len(run.client_nodes):  # other nodes answered, so these more likely never joined
        remedy = "See their logs, and check their client ports."
    text = f"Clients never reached {', '.join(nodes)} ({error}). {remedy}"
    if error != NO_RESPONSE and error_code(error) not in NOT_CONNECTED:  # the error may be the node's own
        text = f"{', '.join(nodes)} served no request ({error}). See their logs, and check their client ports."
    return Gap("unreached-nodes", text, harmless=False, count=len(nodes))


def _refusing_nodes(
    recording: Recording, run: RunOutline, served: Mapping[str, Sequence[Operation]], silent: Collection[str]
) -> Iterator[Gap]:
    """Yields a gap for each node that once served clients, and failed all its final reads although it is not `silent`.

    The gap is harmless if the node is up, and refuses clients as a standby does."""
    if run.final_reads_ns is None:
        return
    last_polls = {poll.get("node"): poll for poll in recording.statuses}
    restarted = any(event.f == FINAL_RESTART for event in recording.history.nemesis)
    occasion = "the final restart" if restarted else "healing"
    for node, operations in served.items():
        final = sent_between(operations, run.final_reads_ns, math.inf)
        if not final or node in silent or any(is_served(op) or is_redirected(op) for op in final):
            continue
        noun = "request" if any(map(is_write, final)) else "read"
        requests = f"its only {noun}" if len(final) == 1 else f"all {len(final):,} {noun}s"
        is_available = node not in last_polls or is_up(last_polls[node])
        advice = "" if is_available else " It was still unavailable at the end: see its log."
        text = f"{node} failed {requests} after {occasion} ({_commonest_error(final)}).{advice}"
        yield Gap(
            "unrecovered-node",
            text,
            harmless=is_available or not is_promised(run.withdrawn, NODE_RECOVERY, node),
            count=1,
        )


def _commonest_error(operations: Iterable[Operation]) -> str:
    errors = Counter(op.completion.error for op in operations if op.completion and op.completion.error)
    return errors.most_common(1)[0][0] if errors else NO_RESPONSE


def _failovers(recording: Recording, run: RunOutline) -> Iterator[CoverageNote]:
    """Reports whether the faults caused a failover, in the cluster or in each of its replication groups."""
    groups = polled_groups(recording.statuses, recording.history.nemesis)
    had_faults = any(event.fault is not None and event.type is EventType.OK for event in recording.history.nemesis)
    advice = _failover_advice(run)
    vacancies = _long_vacancies(recording, run)
    if not run.simulated and (outage := undecided_failover(track_silences(recording, run))):
        yield outage
    elif is_promised(run.withdrawn, FAILOVER):
        yield from vacancies.values()
    if "" in groups:  # the system declares no groups
        if len(leaders := groups[""].usual_leaders) > 1:
            yield Gap("undeclared-groups", f"{len(leaders)} nodes led without any fault. {DECLARE_GROUPS}")
        if had_faults and not vacancies:
            if run.chosen_faults and _spared_leaders(groups[""], recording):
                advice = "No fault took the leader away: stop it, or cut it off from the majority."
            yield from _unsharded_failovers(groups[""], run, advice)
        return
    with_keys = set(key_groups(recording.statuses).values())
    used = [name for name in groups if name in with_keys]
    yield from _key_placement(list(groups), used)
    if had_faults:
        led = {name: group for name, group in groups.items() if name not in vacancies}
        yield from _sharded_failovers(led, used or [*groups], run, advice)  # all count if no key could be placed


def _sharded_failovers(
    groups: Mapping[str, ReplicationGroup], used: Sequence[str], run: RunOutline, advice: str
) -> Iterator[CoverageNote]:
    changed = [name for name, group in groups.items() if _changed_leader(group, run)]
    unchanged = [name for name, group in groups.items() if name in used and group.leaderships and name not in changed]
    if changed:
        yield f"Faults caused a change of leader in {_listed(changed)}."
    if unchanged and _promises_failover(run):
        text = f"No failover was tested in {_listed(unchanged)}. {advice}"
        yield Gap("undisturbed-leader", text, count=len(unchanged))


def _spared_leaders(group: ReplicationGroup, recording: Recording) -> bool:
    """Returns True if the faults only hit other nodes or cut links, and all cuts together left a majority."""
    faults, leaders = injected_faults(recording.history.nemesis), {each.node for each in group.leaderships}
    cut = {link for fault in faults for link in fault.names("cut")}
    targets = {node for fault in faults if not fault.names("cut") for node in fault.names("targets")}
    return all(node not in targets and reaches_majority(node, {*group.timelines}, cut) for node in leaders)


def _promises_failover(run: RunOutline, leader: str | None = None) -> bool:
    terms = run.recovery
    is_stated = run.simulated or terms is None or terms.failover_source is None or bool(terms.failover_s)
    return is_stated and is_promised(run.withdrawn, FAILOVER, leader)


def _failover_advice(run: RunOutline) -> str:
    remedy = "lengthen your faults" if run.chosen_faults else "raise --time-limit, and any --nemesis-interval"
    advice = f"Faults must hit the leader for longer than its election timeout: {remedy}."
    if run.recovery and not run.simulated:
        advice += f" If no node can take over, set {withdrawal_line(FAILOVER, [], has_class=run.recovery.has_class)}."
    return advice


def _long_vacancies(recording: Recording, run: RunOutline) -> dict[str, Gap]:
    """Returns a gap for each group that may be unable to fail over. Only the user knows how long that may take."""
    history, table = recording.history, service_columns(recording)
    gaps = {}
    for vacancy in longest_vacancies(table, injected_faults(history.nemesis), recording.statuses):
        if vacancy.seconds >= LONG_OUTAGE_S:
            limit = "--failover-timeout" if run.recovery and not run.recovery.has_class else "failover_timeout_s"
            setting = "--max-outage" if vacancy.group or run.simulated else limit
            where = f" in group {vacancy.group}" if vacancy.group else ""
            text = (
                f"No node was seen to take over{where} while the leader {vacancy.leader} was away for "
                f"{vacancy.seconds:.0f} s. If one should have, {setting} sets its limit."
            )
            gaps[vacancy.group] = Gap("undisturbed-leader", text)
    return gaps


def _during_main(leaderships: Iterable[Leadership], run: RunOutline) -> list[Leadership]:
    begin, end = run.main
    return [leadership for leadership in leaderships if leadership.end >= begin - NS and leadership.begin <= end + NS]


def _changed_leader(group: ReplicationGroup, run: RunOutline) -> bool:
    if len(group.usual_leaders) <= 1:
        elections = [new for old, new in pairwise(group.leaderships) if new.node != old.node]
    else:  # several nodes lead without any fault, so only other nodes' leaderships count
        others = [timeline for node, timeline in group.timelines.items() if node not in group.usual_leaders]
        elections = [leadership for timeline in others for leadership in timeline.leaderships]
    return any(election.begin > group.first_fault_ns for election in _during_main(elections, run))


def _unsharded_failovers(group: ReplicationGroup, run: RunOutline, advice: str) -> Iterator[CoverageNote]:
    if _changed_leader(group, run):
        yield "Faults caused a change of leader."
        return
    leaderships = _during_main(group.leaderships, run)
    leaders = {leadership.node for leadership in leaderships}
    if len(leaders) != 1:
        return
    [node] = leaders
    if node in run.proxies:
        yield f"Only the proxy {node} was polled, so it is unknown whether the servers behind it failed over."
        return
    if len({leadership.term for leadership in leaderships}) > 1:
        yield f"{node} was elected again, and no other node was seen to lead."
        return
    begin, end = run.main
    deposed = any(begin <= state.time <= end and state.role != LEADER for state in group.timelines[node].states)
    who_led = f"No node but {node} was seen to lead before healing" if deposed else f"{node} stayed leader throughout"
    if _promises_failover(run, node):
        yield Gap("undisturbed-leader", f"{who_led}, so no failover was tested. {advice}")


def _key_placement(groups: Sequence[str], groups_with_keys: Sequence[str]) -> Iterator[CoverageNote]:
    if not groups_with_keys:
        text = "No key could be placed in a group, so outages and failovers were not measured per group."
        yield Gap("unlocated-keys", f"{text} The client's group_of(key) must return a name that status() reports.")
    elif unused := [name for name in groups if name not in groups_with_keys]:
        yield f"Keys were in {_listed(groups_with_keys)}."
        yield Gap("unused-groups", f"No key was in {_listed(unused)}, so no data was at risk there.", count=len(unused))
    else:
        yield f"Keys were in every group ({len(groups)})."


def _listed(groups: Sequence[str]) -> str:
    return f"{'groups' if len(groups) > 1 else 'group'} {list_names(groups)}"


def _outage(recording: Recording, run: RunOutline, is_overdue: bool) -> Iterator[CoverageNote]:
    """Reports a long time without a successful write. If it was unintended and took most of the run, it is fatal."""
    begin, end = run.main
    history, table = recording.history, service_columns(recording)
    writes = table.take(table.writes & (begin <= table.called) & (table.called <= end))
    outage = longest_gap(writes, of_writes=True)
    length_s, main_s = (min(outage.end, end) - outage.begin) / NS, (end - begin) / NS
    if length_s < max(LONG_OUTAGE_S, LONG_OUTAGE_SHARE * main_s):
        return
    text = f"No write succeeded for {length_s:.1f} s of {round(main_s, 1):g} s, starting at {outage.begin / NS:.1f} s"
    follows_fault = any(event.fault is not None and event.time < outage.end for event in history.nemesis)
    unanswered_s = min(length_s, longest_gap(writes).length / NS)  # a full set may reject all additions by design
    is_fatal = unanswered_s >= max(FATAL_OUTAGE_S, FATAL_OUTAGE_SHARE * main_s)
    if not (is_fatal or injected_faults(history.nemesis)) and (
        total := fault_free_outage(writes, history.nemesis, run.main)
    ):
        text, is_fatal = f"{text}, and for {total[0]:.1f} s in all", True
    if run.simulated or is_overdue or not is_fatal:
        yield Gap("outage", f"{text}.")
    elif overload(run.delay, *outage, limit_s=outage.length / NS):
        yield Gap("outage", f"{text}, so the run tested little. Repeat it on an idle machine.", harmless=False)
    elif run.chosen_faults and follows_fault:
        yield Gap("outage", f"{text}. That would make the run unknown if you had not chosen the faults.")
    else:
        remedy = "Raise --time-limit, and any --nemesis-interval."
        if not follows_fault:
            failed = select(sent_between(history.operations, outage.begin, outage.end), is_write)
            remedy = f"Without any fault, writes failed with {_commonest_error(failed)}."
        yield Gap("outage", f"{text}, so the run tested little. {remedy}", harmless=False)


def fault_free_outage(
    operations: Sequence[Operation], nemesis: Sequence[Event], main: tuple[int, int]
) -> tuple[float, float] | None:
    """Returns for how many of how many seconds without a fault no write was answered, if that is fatal.

    Long outages add up, provided that one of them lasts FATAL_OUTAGE_S."""
    begin, end = main
    excused = [(fault.from_ns, fault.until_ns) for fault in injected_faults(nemesis) if fault.effective]
    excused = sorted([*excused, *load_pauses(nemesis)])

    def fault_free_s(since: int, until: int) -> float:
        free_ns = 0
        for first, last in excused:
            free_ns, since = free_ns + max(0, min(first, until) - since), max(since, last)
        return (free_ns + max(0, until - since)) / NS

    writes = sorted(
        (op for op in operations if begin <= op.invoke.time <= end and is_write(op)), key=lambda op: op.done_ns
    )
    outages_s, answered, waiting_since = [0.0], begin, end
    for op in writes:
        waiting_since = min(waiting_since, max(op.invoke.time, answered))
        if is_served(op) or op is writes[-1]:
            if op.done_ns - waiting_since >= LONG_OUTAGE_S * NS:
                outages_s.append(fault_free_s(waiting_since, min(op.done_ns, end)))
            answered, waiting_since = op.done_ns, end
    is_fatal = max(outages_s) >= FATAL_OUTAGE_S and sum(outages_s) >= FATAL_OUTAGE_SHARE * fault_free_s(begin, end)
    return (round(sum(outages_s), 1), round(fault_free_s(begin, end), 1)) if is_fatal else None

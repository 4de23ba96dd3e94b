"""Applies the root-cause rules to a run's anomalies and groups the anomalies by cause."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from enum import IntEnum
from typing import Final

import msgspec

from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.results.analysis.cause.account import relevant_events, with_account
from raftstorm.results.analysis.cause.circumstances import (
    DEPOSED_LEADER,
    DUPLICATES,
    LAGGING_NODE,
    TWO_LEADERS,
    Circumstance,
    disagreement,
    find_circumstance,
    last_seen,
    repeated_requests,
)
from raftstorm.results.analysis.cause.direct_violations import (
    CRASH,
    PROPERTIES,
    from_node_checkers,
    from_simulator,
    is_about_indexes,
    is_final_check,
)
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, cited_faults, fault_claim, servers_of, victims
from raftstorm.results.analysis.cause.elections import Elections
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration, format_time
from raftstorm.results.analysis.cause.hypotheses import (
    REFUSED_BUT_APPLIED,
    VERBS,
    Explanation,
    explain_keys,
    hypothesis_claims,
)
from raftstorm.results.analysis.cause.incorrect_responses import (
    ANSWERED,
    APPLIED,
    acknowledged_before_commit,
    read_behind_client,
    read_index_ahead_of_state,
)
from raftstorm.results.analysis.cause.interrupted_requests import follow_request, is_application
from raftstorm.results.analysis.cause.log_messages import BEFORE_NS, REPLACED_DATA, last_line
from raftstorm.results.analysis.cause.lost_entries import Losses
from raftstorm.results.analysis.cause.misapplied_commands import (
    aborted_but_applied,
    compared_too_early,
    conflicting_retry_responses,
    executed_twice,
    response_of_another_command,
)
from raftstorm.results.analysis.cause.missed_writes import disappearance, find_miss, lost_additions
from raftstorm.results.analysis.cause.node_failures import crash_cause, crash_time, outage_cause
from raftstorm.results.analysis.cause.stale_reads import HOLDS_ALL, deposed_leader, new_leader
from raftstorm.results.analysis.cause.suspects import wrong_result
from raftstorm.results.analysis.cause.ties import Suspects, Tie
from raftstorm.results.analysis.failure_signature import crash_sites
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import (
    StoredAnomaly,
)
from raftstorm.results.storage.untrusted_values import mapping, plain

Rule = Callable[[Operation, Evidence], Cause | None]

RULES: Final[Sequence[Rule]] = (
    acknowledged_before_commit,
    read_behind_client,
    deposed_leader,
    new_leader,
    read_index_ahead_of_state,
    executed_twice,
    conflicting_retry_responses,
    compared_too_early,
    response_of_another_command,
)
"""Each rule examines one operation of an anomaly. All are conclusive, so the first match wins."""


SPREADING: Final = frozenset({ANSWERED, APPLIED, HOLDS_ALL, *PROPERTIES.values()}) - {CRASH}
"""Violations that corrupt state, and can therefore explain any other anomaly. A correct cluster survives a crash."""
_ASIDES: Final = ("last-seen", "returned", "missed")
"""These facts come from reads that no counterexample needs."""
Found = dict[str, list[tuple[int, Cause]]]
"""Maps each invariant id to the positions and causes of the anomalies that it explains."""

Explained = Sequence[tuple[int, Circumstance]]
"""Positions of anomalies, each with its circumstance."""


class _Rank(IntEnum):
    """The order of violations. A safety violation explains why a node crashes, and a crash why a cluster stalls."""

    SAFETY, CRASH, STALL, INFERRED, FINAL_CHECK = range(5)


def causes(records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int] = frozenset()) -> list[Cause]:
    """Returns the root causes of a verdict's anomalies: simulator findings first, then other violated invariants by
    frequency, then failed final checks, circumstances and unknown causes. `stale` has the stale reads.
    """
    found, search = Found(), _Search(evidence)
    outages = [position for position, each in enumerate(records) if each.kind in (NO_RECOVERY, STUCK_NODE)]
    remaining: Sequence[int] = [position for position in range(len(records)) if position not in outages]
    for explain in (from_simulator, search.why, from_node_checkers):
        remaining = _attribute_remaining(_explain_each(remaining, explain, records, found), records, found)
    ranks = _ranks(records, evidence)
    ordered = sorted(found, key=lambda rule: (ranks.get(rule, _Rank.INFERRED), -len(found[rule])))
    violations = [each for rule in ordered for each in _violations(found[rule], records, evidence)]
    unrecovered = [outage_cause(position, records[position], evidence) for position in outages]
    return [*violations, *_by_circumstance(remaining, records, evidence, stale), *unrecovered]


def _ranks(records: Sequence[StoredAnomaly], evidence: Evidence) -> dict[str, _Rank]:
    """Ranks the invariants that the simulator found violated."""
    ranks: dict[str, _Rank] = {}
    for record in records:
        if (observed := from_simulator(record)) is not None:
            rank = _Rank.STALL if record.kind == "liveness" else _Rank.SAFETY
            rank = _Rank.FINAL_CHECK if is_final_check(record, evidence) else rank
            ranks[observed.rule] = min(rank, ranks.get(observed.rule, rank))
    return ranks | {CRASH: _Rank.CRASH} if ranks else {}


def _violations(
    found: Sequence[tuple[int, Cause]], records: Sequence[StoredAnomaly], evidence: Evidence
) -> list[Cause]:
    """Returns the cause for the anomalies of one invariant, or one for each distinct crash."""
    sites = crash_sites(records)
    by_site: dict[str, list[tuple[int, Cause]]] = {}
    for position, each in found:
        by_site.setdefault(sites.get(position, ""), []).append((position, each))
    merged = [_merge(same, records) for same in by_site.values()]
    if found[0][1].rule == CRASH:
        return [crash_cause(each, [records[position] for position in each.anomalies], evidence) for each in merged]
    return merged if evidence.traces else [_with_suspects(each, records, evidence) for each in merged]


def _by_circumstance(
    positions: Sequence[int], records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> list[Cause]:
    """Groups the anomalies that violate no known invariant by their circumstance. Those without one come last."""
    involved = {position: evidence.operations_at(records[position].operations) for position in positions}
    found: dict[int, Circumstance | None] = dict.fromkeys(positions)
    doubtful = []
    for position, operations in involved.items():
        kind, own = records[position].kind, evidence.about(operations)
        explain = follow_request if is_application(evidence) else find_circumstance
        circumstance = found[position] = explain(kind, operations, own) if evidence.nodes else None
        # Unless a read missed a write, a partition that merely coincides says less than a hypothesis does.
        if circumstance is None or (kind not in DUPLICATES and find_miss(kind, operations, own) is None):
            doubtful.append(position)
    hypotheses = explain_keys((records[position] for position in doubtful), evidence)
    explained, unexplained = [], []
    for position, operations in involved.items():
        own, circumstance = evidence.about(operations), found[position]
        hypothesis = hypotheses.get(operations[-1].key) if operations and position in doubtful else None
        if hypothesis is not None and _may_be_chance(hypothesis, records[position].kind, operations, own):
            hypothesis = None
        if hypothesis is not None and hypothesis.is_preferred:
            circumstance = _from_hypothesis(hypothesis, own)
        if circumstance is not None:
            explained.append((position, circumstance))
        else:
            unexplained.append((position, unknown(operations, own, records[position].kind, hypothesis)))
    rest = [_with_suspects(_merge(unexplained, records), records, evidence)] if unexplained else []
    return [*summarize(explained, records, evidence, stale), *rest]


def _may_be_chance(explanation: Explanation, kind: str, operations: Sequence[Operation], evidence: Evidence) -> bool:
    """Returns True if the server may have been wrong before the suspected write, because it had replaced its data."""
    if explanation.best.kind == REFUSED_BUT_APPLIED:
        return False
    periods, written_ns = wrong_result(kind, operations, evidence)[1].periods, explanation.best.write.invoke.time
    return any(last_line([node], REPLACED_DATA, since, written_ns, evidence) for node, (since, _) in periods.items())


def _from_hypothesis(explanation: Explanation, evidence: Evidence) -> Circumstance:
    kind, write = explanation.best.kind, explanation.best.write
    return Circumstance(kind, write, [*hypothesis_claims(explanation)], servers_of(write, evidence))


def _with_suspects(found: Cause, records: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Adds the account of the nodes that served the clearest anomaly, or of the node that it names."""
    anomaly = records[found.anomalies[0]]
    if operations := evidence.operations_at(anomaly.operations):
        own = evidence.about(operations)
        assumed = own.operations_at(claim.operation or 0 for claim in found.claims if claim.fact in VERBS)
        return with_account(found, wrong_result(anomaly.kind, operations, own, *assumed[:1])[1], own)
    named = anomaly.details.get("node") or _odd_member(mapping(anomaly.details.get("held")))
    if named not in evidence.nodes or anomaly.kind == "assertion-failed":  # it has no time, so any fault may be later
        return found
    end_ns = crash_time(anomaly, evidence) or evidence.end_ns
    return with_account(found, Suspects({str(named): (0, end_ns)}), evidence)


def _odd_member(held: Mapping[str, object]) -> str | None:
    """Returns the only member whose state no other member shares."""
    odd = [node for node, state in held.items() if [*held.values()].count(state) == 1]
    return odd[0] if len(odd) == 1 else None


def _explain_each(
    positions: Iterable[int],
    explain: Callable[[StoredAnomaly], Cause | None],
    records: Sequence[StoredAnomaly],
    found: Found,
) -> list[int]:
    """Adds the causes that `explain` finds to `found`, and returns the positions of the anomalies that remain
    unexplained.
    """
    remaining = []
    for position in positions:
        if (cause := explain(records[position])) is None:
            remaining.append(position)
        else:
            found.setdefault(cause.rule, []).append((position, cause))
    return remaining


def _attribute_remaining(remaining: Sequence[int], records: Sequence[StoredAnomaly], found: Found) -> Sequence[int]:
    """Attributes unexplained anomalies to a known cause that corrupts state or explains anomalies of the same kind.

    Returns those still unexplained.
    """
    for rule in sorted(found, key=lambda rule: -len(found[rule])):
        kinds = {records[position].kind for position, _ in found[rule]}
        same = {position for position in remaining if rule in SPREADING or records[position].kind in kinds}
        found[rule] += [(position, found[rule][0][1]) for position in sorted(same)]
        remaining = [position for position in remaining if position not in same]
    return remaining


class _Search:
    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self._node_violations = (Losses(evidence), Elections(evidence))
        """Node-level violations, to which all later client-visible anomalies are attributed."""
        # An application's duplicates are left to `follow_request`, which names their faults.
        may_repeat = mapping(evidence.run.get("system")).get("at_least_once") or is_application(evidence)
        self._rules = [
            rule for rule in RULES if not (may_repeat and rule in (executed_twice, conflicting_retry_responses))
        ]

    def why(self, anomaly: StoredAnomaly) -> Cause | None:
        involved = self._evidence.operations_at(anomaly.operations)
        for detector in self._node_violations:
            if (cause := detector.explain(involved)) is not None:
                return cause
        candidates = (rule(op, self._evidence.about([op])) for rule in self._rules for op in reversed(involved))
        return next(filter(None, candidates), None) or aborted_but_applied(anomaly.kind, involved)


def _merge(found: Sequence[tuple[int, Cause]], anomalies: Sequence[StoredAnomaly]) -> Cause:
    """Merges the causes of several anomalies, keeping the clearest sentence."""
    ordered = sorted(found, key=lambda each: _clearness(each[0], each[1], anomalies[each[0]]))
    return msgspec.structs.replace(ordered[0][1], anomalies=tuple(position for position, _ in ordered))


def _clearness(position: int, cause: Cause, anomaly: StoredAnomaly) -> tuple[int, bool, int, int]:
    """Returns a sort key that ranks anomalies by clarity: those with all cited operations first, then those about
    values rather than log indexes, then smaller ones.
    """
    operations = anomaly.operations
    cited = {claim.operation for claim in cause.claims if claim.fact not in _ASIDES} - {None}
    missing = len(cited - {*operations}) if cited else 1
    return missing, is_about_indexes(anomaly) or not operations, len(operations), position


def unknown(
    operations: Sequence[Operation], evidence: Evidence, kind: str = "", hypothesis: Explanation | None = None
) -> Cause:
    """Describes an anomaly that no rule explains: who served it, and the faults during its operations."""
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history alone does not show what the nodes did")])
    claims, suspects = wrong_result(kind, operations, evidence) if operations else ([], Suspects({}))
    if not claims:
        sources = "the nodes' traces" if evidence.traces else "the history, faults and leader changes"
        claims = [Claim(text=f"not known: {sources} do not explain it")]
    if hypothesis is not None:
        return cause(UNKNOWN, [*claims, Claim(text=". The "), *hypothesis_claims(hypothesis)])
    if not operations:
        return cause(UNKNOWN, claims)
    strongest = next(
        (event for tie, event in relevant_events(suspects, evidence) if tie <= Tie.DATA and tie is not Tie.CLOCK), None
    )
    if strongest and strongest.log_line and not evidence.traces:
        claims.append(msgspec.structs.replace(strongest, text=f". {strongest.as_sentence()}"))
    # An anomaly may consist of reads alone, though what went wrong is the write that they disagree about.
    miss = find_miss(kind, operations, evidence)
    if miss is None:
        claims += _fault_claims([*operations, *repeated_requests(operations, evidence)], suspects, evidence)
    else:  # the write survived the faults before its last sighting
        period = disappearance(miss, evidence)
        claims += _fault_claims(period, suspects, evidence)
        claims += [] if period[0] is miss.write else [last_seen(period[0])]
        claims += disagreement(miss, evidence)
    return cause(UNKNOWN, claims)


def _fault_claims(operations: Sequence[Operation], suspects: Suspects, evidence: Evidence) -> Iterator[Claim]:
    """Names the most relevant fault from the first of the operations to the last, or says that there was none."""
    begin, end = min(each.invoke.time for each in operations), max(each.done_ns for each in operations)
    if not (active := [*filter(victims, evidence.during(begin, end))]):
        if not evidence.during(begin, end):
            yield Claim(text=". No fault was active", fact="no-fault", time=begin, until=end)
            yield _last_fault(evidence.during(0, begin), begin, evidence)
        return
    for tie, event in relevant_events(suspects, evidence):
        if event.fact == "fault" and event.span_ns[1] >= begin and (not tie.is_weak or len(active) == 1):
            among = f", one of {len(active)} faults meanwhile" if len(active) > 1 else ""
            yield msgspec.structs.replace(event, text=f". {event.as_sentence()}{among}")
            return


def _last_fault(earlier: Sequence[Fault], time: int, evidence: Evidence) -> Claim:
    if not earlier:
        return Claim(text=", and none had been injected")
    last = max(earlier, key=lambda fault: fault.to_ns(time))
    where = f" on {plain(join_and(victims(last)), 200)}" if victims(last) else ""
    text = f"; the last, {last.phrase}{where}, ended {format_duration(time - last.to_ns(time))} earlier"
    return fault_claim(text, last, evidence)


def summarize(
    explained: Explained, records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> list[Cause]:
    """Returns one cause for each circumstance: losses first, mere lag last, and otherwise by frequency.

    `stale` has the event indexes of the stale reads."""
    failovers = [{*found.nodes} for _, found in explained if found.id == DEPOSED_LEADER]
    groups: dict[str, list[tuple[int, Circumstance]]] = {}
    for position, found in explained:
        # A deposed leader that goes on serving is also one of two leaders.
        name = DEPOSED_LEADER if found.id == TWO_LEADERS and {*found.nodes} in failovers else found.id
        groups.setdefault(name, []).append((position, found))

    def order(name: str) -> tuple[bool, bool, bool, int]:
        is_loss = any(found.is_loss for _, found in groups[name])
        # Two leaders are the result of a fault, which the other circumstances name.
        return not is_loss, name == LAGGING_NODE, name == TWO_LEADERS, -len(groups[name])

    return [_describe(name, groups[name], records, evidence, stale) for name in sorted(groups, key=order)]


def _describe(
    name: str, group: Explained, records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> Cause:
    """Describes the clearest of the anomalies at the given positions, followed by what the others share with it."""
    ordered = sorted(group, key=lambda each: _group_clearness(each[1], records[each[0]]))
    clearest = ordered[0][1]
    example = clearest.subject
    # Checkers report only a few counterexamples, so the counts come from the whole history.
    if clearest.is_loss:
        shared = _shared(example, lost_additions(example, evidence), "lost-writes", "lost writes", "were acknowledged")
    else:
        own = [read for read in evidence.operations_at(stale) if read.node == example.node]
        shared = _shared(example, own, "stale-reads", f"stale reads on {example.node}", "completed")
        shared += _outlasted(clearest, own, evidence) if example in own else []
    found = cause(UNKNOWN, [*clearest.claims, *shared], [position for position, _ in ordered])
    operations = evidence.operations_at(records[ordered[0][0]].operations)
    model = evidence.about(operations)
    write = None if example.f in OBSERVING else example
    suspects = wrong_result(records[ordered[0][0]].kind, operations, model, write)[1]
    if name not in VERBS or _is_explained_by_response(clearest):
        begin, end = _period(clearest, evidence)
        suspects = suspects._replace(periods=dict.fromkeys(clearest.nodes, (begin, min(end, suspects.end_ns))))
    return with_account(msgspec.structs.replace(found, circumstance=name), suspects, model)


def _is_explained_by_response(found: Circumstance) -> bool:
    """Returns True if a write went wrong while it was served. Otherwise a replica may have done so much later."""
    return found.id == REFUSED_BUT_APPLIED or found.subject.outcome is EventType.INFO


def _period(found: Circumstance, evidence: Evidence) -> tuple[int, int]:
    """Returns the period of the operation and its faults. A server notices a fault, or its end, a little later."""
    moments = [*found.subject.span_ns]
    for fault in cited_faults(found.claims, evidence):
        moments += fault.from_ns, fault.to_ns(evidence.end_ns)
    return min(moments) - BEFORE_NS, max(moments) + (0 if found.id in VERBS else NEAR_NS)


def _outlasted(found: Circumstance, stale: Sequence[Operation], evidence: Evidence) -> list[Claim]:
    """Says so if a node went on serving stale reads when no fault could explain them any more."""
    late = [op for op in stale if not evidence.during(op.invoke.time - NEAR_NS, op.done_ns, evidence.faults)]
    for fault in cited_faults(found.claims, evidence):
        healed = fault.to_ns(evidence.end_ns)
        if fault.id and late and (last := late[-1]).invoke.time > healed:
            delay = format_duration(last.done_ns - healed)
            text = f". The last came {delay} after {fault.phrase} had ended, when no fault was active"
            return [Claim(text=text, fact="no-fault", time=last.invoke.time, until=last.done_ns, node=last.node)]
    return []


def _group_clearness(found: Circumstance, anomaly: StoredAnomaly) -> tuple[bool | int, ...]:
    """Prefers proven losses, values to log indexes, and small anomalies that contain the operation described."""
    return (
        not found.is_loss,
        found.explanations,
        is_about_indexes(anomaly),
        found.subject.outcome is not EventType.OK or found.subject.invoked not in anomaly.operations,
        found.subject.node not in found.nodes[:1],
        len(anomaly.operations),
    )


def _shared(example: Operation, operations: Sequence[Operation], fact: str, noun: str, verb: str) -> list[Claim]:
    """Returns a claim about the operations that completed in one burst with the example, if it is one of them."""
    bursts: list[list[Operation]] = []
    for operation in sorted(operations, key=lambda each: each.done_ns):
        if not bursts or operation.done_ns - bursts[-1][-1].done_ns > NEAR_NS:
            bursts.append([])
        bursts[-1].append(operation)
    burst = next((each for each in bursts if example in each), [])
    if len(burst) < 2:
        return []
    begin, end = burst[0].done_ns, burst[-1].done_ns
    count = f"All {len(burst):,}" if len(bursts) == 1 else f"{len(burst):,} of {len(operations):,}"
    node = example.node if len({op.node for op in burst}) == 1 else None
    where = f" on {node}" if node and fact == "lost-writes" else ""
    first, last = format_time(begin), format_time(end)
    when = f"at {first}" if first == last else f"between {first} and {last}"
    text = f". {count} {noun} {verb}{where} {when}"
    return [Claim(text=text, fact=fact, count=len(burst), node=node, time=begin, until=end)]

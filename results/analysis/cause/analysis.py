"""Applies the root-cause rules to a run's anomalies and groups the anomalies by cause."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Set
from enum import IntEnum
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.results.analysis.cause.circumstances import (
    DEPOSED_LEADER,
    DUPLICATES,
    LAGGING_NODE,
    LOST_IN_POWER_LOSS,
    TWO_LEADERS,
    Circumstance,
    disagreement,
    find_circumstance,
)
from raftstorm.results.analysis.cause.damaged_files import caveats_of, damage_of
from raftstorm.results.analysis.cause.direct_violations import (
    CRASH,
    PROPERTIES,
    from_node_checkers,
    from_simulator,
    is_about_indexes,
    is_final_check,
)
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, cited_faults, servers_of
from raftstorm.results.analysis.cause.elections import Elections
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time, is_delete, operation_claim
from raftstorm.results.analysis.cause.hypotheses import (
    NEVER_APPLIED,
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
from raftstorm.results.analysis.cause.missed_writes import find_miss, lost_additions
from raftstorm.results.analysis.cause.node_failures import crash_cause, crash_time, outage_cause
from raftstorm.results.analysis.cause.stale_reads import HOLDS_ALL, deposed_leader, new_leader
from raftstorm.results.analysis.cause.stalled_work import stall_cause
from raftstorm.results.analysis.cause.suspects import Suspects, find_suspects
from raftstorm.results.analysis.cause.ties import explanation, with_account
from raftstorm.results.analysis.failure_signature import crash_sites
from raftstorm.results.storage.claims import CAVEAT, MAX_SENTENCES, NOT_KNOWN, REDUCED, UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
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
OUTAGE_CAUSES: Final = {NO_RECOVERY: outage_cause, STUCK_NODE: outage_cause, STALLED: stall_cause}

SPREADING: Final = frozenset({ANSWERED, APPLIED, HOLDS_ALL, *PROPERTIES.values()}) - {CRASH}
"""Violations that corrupt state, and can therefore explain any other anomaly. A correct cluster survives a crash."""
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
    outages = [position for position, each in enumerate(records) if each.kind in OUTAGE_CAUSES]
    remaining: Sequence[int] = [position for position in range(len(records)) if position not in outages]
    for explain in (from_simulator, search.why, from_node_checkers):
        explained = {position: each for position in remaining if (each := explain(records[position]))}
        for position, each in explained.items():
            found.setdefault(each.rule, []).append((position, each))
        remaining = _attribute_remaining([each for each in remaining if each not in explained], records, found)
    ranks = _ranks(records, evidence)
    ordered = sorted(found, key=lambda rule: (ranks.get(rule, _Rank.INFERRED), -len(found[rule])))
    violations = [each for rule in ordered for each in _violations(found[rule], records, evidence)]
    unrecovered = [OUTAGE_CAUSES[records[each].kind](each, records[each], evidence) for each in outages]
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
    for position in doubtful:
        kind, operations = records[position].kind, involved[position]
        hypothesis = hypotheses.get(operations[-1].key) if operations else None
        own = evidence.about(operations)
        if hypothesis is not None and _is_telling(hypothesis, kind, operations, own):
            write, claims = hypothesis.best.write, [*hypothesis_claims(hypothesis)]
            found[position] = Circumstance(hypothesis.best.kind, write, claims, servers_of(write, own))
    explained = [(position, each) for position, each in found.items() if each is not None]
    unexplained = [(position, _by_events(records[position], evidence)) for position in found if not found[position]]
    rest = [_with_suspects(_merge(unexplained, records), records, evidence)] if unexplained else []
    return [*summarize(explained, records, evidence, stale), *rest]


def _is_telling(hypothesis: Explanation, kind: str, operations: Sequence[Operation], evidence: Evidence) -> bool:
    """A hypothesis may only restate a loss, or fit by chance because the server had replaced its data earlier."""
    best = hypothesis.best
    if best.kind == REFUSED_BUT_APPLIED:
        return True
    if best.kind == NEVER_APPLIED and find_miss(kind, operations, evidence):
        return False
    periods, sent_ns = find_suspects(kind, operations, evidence).periods, best.write.invoke.time
    return not any(last_line([node], REPLACED_DATA, since, sent_ns, evidence) for node, (since, _) in periods.items())


def _suspects_of(anomaly: StoredAnomaly, evidence: Evidence) -> tuple[Suspects, Evidence]:
    """Returns the nodes that served an anomaly or that it names, and the model of their replication group."""
    if operations := evidence.operations_at(anomaly.operations):
        own = evidence.about(operations)
        return find_suspects(anomaly.kind, operations, own), own
    named = anomaly.details.get("node") or _odd_member(mapping(anomaly.details.get("held")))
    if named not in evidence.nodes or anomaly.kind == "assertion-failed":  # it has no time, so any fault may be later
        return Suspects({}), evidence
    return Suspects({str(named): (0, crash_time(anomaly, evidence) or evidence.end_ns)}), evidence


def _with_suspects(found: Cause, records: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    return _with_context(found, *_suspects_of(records[found.anomalies[0]], evidence))


def _with_context(found: Cause, suspects: Suspects, evidence: Evidence) -> Cause:
    """Adds the account of the suspects, and the caveats on which the cause depends."""
    cited = cited_faults(found.claims, evidence) if found.circumstance == LOST_IN_POWER_LOSS else []
    caveats = caveats_of([each for fault in cited for node in suspects.periods for each in damage_of(fault, node)])
    key = suspects.events[-1].key if suspects.events else None
    if key is not None and "" not in evidence.groups and not evidence.timelines:
        text = f"The replication group of {plain(key, 200)} is unknown, and so is its leader"
        caveats.append(Claim(text=text, fact=CAVEAT))
    return with_account(msgspec.structs.replace(found, notes=(*found.notes, *caveats)), suspects, evidence)


def _odd_member(held: Mapping[str, object]) -> str | None:
    """Returns the only member whose state no other member shares."""
    odd = [node for node, state in held.items() if [*held.values()].count(state) == 1]
    return odd[0] if len(odd) == 1 else None


def _attribute_remaining(remaining: Sequence[int], records: Sequence[StoredAnomaly], found: Found) -> Sequence[int]:
    """Attributes anomalies to a cause that corrupts state or explains others of their kind, and returns the rest."""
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
        about_repeats = (executed_twice, conflicting_retry_responses)
        self._rules = [rule for rule in RULES if not (may_repeat and rule in about_repeats)]

    def why(self, anomaly: StoredAnomaly) -> Cause | None:
        involved = self._evidence.operations_at(anomaly.operations)
        for detector in self._node_violations:
            if (cause := detector.explain(involved)) is not None:
                return cause
        candidates = (rule(op, self._evidence.about([op])) for rule in self._rules for op in reversed(involved))
        return next(filter(None, candidates), None) or aborted_but_applied(anomaly.kind, involved)


class _Obscurity(NamedTuple):
    """Orders the anomalies of one cause, the clearest first."""

    is_unexplained: bool
    uncited: int
    """The number of operations that the cause mentions, and the anomaly lacks."""
    lacks_values: bool
    size: int


def _obscurity(claims: Sequence[Claim], anomaly: StoredAnomaly) -> _Obscurity:
    cited = {claim.operation for claim in claims if claim.fact not in ("returned", "missed")} - {None}
    return _Obscurity(
        is_unexplained=any(claim.fact == NOT_KNOWN for claim in claims),
        uncited=len(cited - {*anomaly.operations}) if cited else 1,
        lacks_values=is_about_indexes(anomaly) or not anomaly.operations,
        size=len(anomaly.operations),
    )


def _merge(found: Sequence[tuple[int, Cause]], anomalies: Sequence[StoredAnomaly]) -> Cause:
    """Merges the causes of several anomalies, keeping the clearest sentence."""
    causes_at = dict(found)
    ordered = sorted(causes_at, key=lambda at: (_obscurity(causes_at[at].claims, anomalies[at]), at))
    return msgspec.structs.replace(causes_at[ordered[0]], anomalies=tuple(ordered))


def _by_events(anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains an anomaly by a reduced schedule or by the events that are tied to it, or says that nothing does."""
    if isinstance(schedule := evidence.run.get("shrunk"), str) and schedule:
        return cause(UNKNOWN, [Claim(text=f"This run is reduced to: {plain(schedule, 2000)}", fact=REDUCED)])
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history does not show what the nodes did", fact=NOT_KNOWN)])
    suspects, own = _suspects_of(anomaly, evidence)
    miss = find_miss(anomaly.kind, own.operations_at(anomaly.operations), own)
    deleted = []
    if miss and is_delete(miss.write) and miss.write.outcome is EventType.OK:
        deleted = [operation_claim(f". The key had been deleted at {format_time(miss.written)}", miss.write)]
    claims = explanation(suspects, own, MAX_SENTENCES - len(deleted))
    if not claims:
        end_ns = suspects.end_ns or evidence.end_ns
        is_calm = all(fault.requested_ns > end_ns for fault in evidence.disruptions)
        reason = "no fault had been injected" if is_calm else "shrink the run to see which faults it needs"
        claims = [Claim(text=f"not known: {reason}", fact=NOT_KNOWN, until=end_ns if is_calm else None)]
    claims[0] = msgspec.structs.replace(claims[0], text=claims[0].text.removeprefix(". "))
    return cause(UNKNOWN, [*claims, *deleted, *(disagreement(miss, own) if miss else [])])


class _Order(NamedTuple):
    """Orders the circumstances. Two leaders come late, because the other circumstances name the fault behind them."""

    is_no_loss: bool
    is_lag: bool
    is_two_leaders: bool
    minus_count: int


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

    def order(name: str) -> _Order:
        is_loss = any(found.is_loss for _, found in groups[name])
        return _Order(not is_loss, name == LAGGING_NODE, name == TWO_LEADERS, -len(groups[name]))

    return [_describe(name, groups[name], records, evidence, stale) for name in sorted(groups, key=order)]


def _describe(
    name: str, group: Explained, records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> Cause:
    """Describes the clearest of the anomalies at the given positions, followed by what the others share with it."""
    by_position = dict(group)
    ordered = sorted(
        by_position, key=lambda at: (by_position[at].doubt, _obscurity(by_position[at].claims[:1], records[at]))
    )
    clearest, record = by_position[ordered[0]], records[ordered[0]]
    example = clearest.subject
    # Checkers report only a few counterexamples, so the counts come from the whole history.
    if clearest.is_loss:
        shared = _shared(example, lost_additions(example, evidence), "lost-writes", "lost writes", "were acknowledged")
    else:
        own = [read for read in evidence.operations_at(stale) if read.node == example.node]
        shared = _shared(example, own, "stale-reads", "stale reads", "were served")
    found = cause(UNKNOWN, [*clearest.claims, *shared], ordered)
    operations = evidence.operations_at(record.operations)
    model = evidence.about(operations)
    write = None if example.f in OBSERVING else example
    suspects = find_suspects(record.kind, operations, model, write)
    if name not in VERBS or name == REFUSED_BUT_APPLIED or example.outcome is EventType.INFO:
        # The operation went wrong while it was served. A server notices a fault, or its end, a little later.
        faults = cited_faults(found.claims, model)
        begin = min([example.invoke.time, *(fault.from_ns for fault in faults)]) - BEFORE_NS
        end = max([example.done_ns, *(fault.to_ns(model.end_ns) + NEAR_NS for fault in faults)])
        suspects = suspects._replace(periods=dict.fromkeys(clearest.nodes, (begin, min(end, suspects.end_ns))))
    return _with_context(msgspec.structs.replace(found, circumstance=name), suspects, model)


def _shared(example: Operation, operations: Sequence[Operation], fact: str, noun: str, verb: str) -> list[Claim]:
    """Counts the operations that share the example's fate."""
    if example not in operations or len(operations) < 2:
        return []
    begin, end = min(op.done_ns for op in operations), max(op.done_ns for op in operations)
    node = example.node if all(op.node == example.node for op in operations) else None
    first, last = format_time(begin), format_time(end)
    when = f"at {first}" if first == last else f"between {first} and {last}"
    text = f". {len(operations):,} {noun} {verb}{f' on {node}' if node else ''} {when}"
    return [Claim(text=text, fact=fact, count=len(operations), node=node, time=begin, until=end)]

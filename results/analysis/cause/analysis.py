"""Finds the causes of a run's anomalies, and groups the anomalies by cause.

Each anomaly gets the first of these explanations that applies:

1. A violated invariant: one that the simulator reported, that one of `RULES` infers, or that a node's checker found.
2. A circumstance, such as a failover (circumstances.py), or the hypothesis of a misreported write (hypotheses.py).
3. The events that are related to it (ties.py), or else the statement that its cause is not known.

Outages and stalled work are explained separately. An anomaly is identified by its position in verdict.json, and a
cause is worded for its clearest anomaly. `evidence` covers the whole run, and `model` is that evidence narrowed to the
replication group of one anomaly.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Set
from enum import IntEnum
from itertools import product
from typing import Final, NamedTuple

from msgspec.structs import replace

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
from raftstorm.results.analysis.cause.damaged_files import Damage, caveats_of, damage_of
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
    APPLIED_TWICE,
    NEVER_APPLIED,
    REFUSED_BUT_APPLIED,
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
LISTED_LAST: Final = {TWO_LEADERS: 1, LAGGING_NODE: 2}
"""The sort order of circumstances that name no fault. All others have 0 and come first, because they say more."""

Causes = dict[int, Cause]
"""The cause of each anomaly, by position."""
Circumstances = dict[int, Circumstance]
"""The circumstance of each anomaly, by position."""


class _Rank(IntEnum):
    """The order of violations. A safety violation explains why a node crashes, and a crash why a cluster stalls."""

    SAFETY, CRASH, STALL, INFERRED, FINAL_CHECK = range(5)


def causes(anomalies: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int] = frozenset()) -> list[Cause]:
    """Returns the causes of a verdict's anomalies, the most important first.

    `stale` has the event indexes of the run's stale reads."""
    outages = [position for position, each in enumerate(anomalies) if each.kind in OUTAGE_CAUSES]
    remaining = [position for position in range(len(anomalies)) if position not in outages]
    by_invariant: dict[str, Causes] = {}
    for explain in (from_simulator, _RuleSearch(evidence).explain, from_node_checkers):
        unexplained = []
        for position in remaining:
            if found := explain(anomalies[position]):
                by_invariant.setdefault(found.rule, {})[position] = found
            else:
                unexplained.append(position)
        remaining = _attribute_to_violations(unexplained, anomalies, by_invariant)
    ranks = _ranks(anomalies, evidence)
    ordered = sorted(by_invariant, key=lambda rule: (ranks.get(rule, _Rank.INFERRED), -len(by_invariant[rule])))
    violations = [each for rule in ordered for each in _violations(rule, by_invariant[rule], anomalies, evidence)]
    unrecovered = [OUTAGE_CAUSES[anomalies[each].kind](each, anomalies[each], evidence) for each in outages]
    return [*violations, *_other_causes(remaining, anomalies, evidence, stale), *unrecovered]


class _RuleSearch:
    """Infers a violated invariant from an anomaly's operations and from the nodes' traces."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self._node_violations = (Losses(evidence), Elections(evidence))
        """Node-level violations, to which all later client-visible anomalies are attributed."""
        # An application's duplicates are left to `follow_request`, which names their faults.
        may_repeat = mapping(evidence.run.get("system")).get("at_least_once") or is_application(evidence)
        about_repeats = (executed_twice, conflicting_retry_responses)
        self._rules = [rule for rule in RULES if not (may_repeat and rule in about_repeats)]

    def explain(self, anomaly: StoredAnomaly) -> Cause | None:
        operations = self._evidence.operations_at(anomaly.operations)
        for detector in self._node_violations:
            if found := detector.explain(operations):
                return found
        for rule, operation in product(self._rules, reversed(operations)):
            if found := rule(operation, self._evidence.about([operation])):
                return found
        return aborted_but_applied(anomaly.kind, operations)


def _attribute_to_violations(
    positions: list[int], anomalies: Sequence[StoredAnomaly], by_invariant: Mapping[str, Causes]
) -> list[int]:
    """Adds unexplained anomalies to `by_invariant`, and returns the positions of those that remain.

    An anomaly is attributed to a violation that corrupts state, or that explains another anomaly of its kind."""
    for rule in sorted(by_invariant, key=lambda rule: -len(by_invariant[rule])):
        explained = by_invariant[rule]
        first_cause = next(iter(explained.values()))
        kinds = {anomalies[position].kind for position in explained}
        for position in positions:
            if rule in SPREADING or anomalies[position].kind in kinds:
                explained[position] = first_cause
        positions = [position for position in positions if position not in explained]
    return positions


def _ranks(anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> dict[str, _Rank]:
    """Ranks the invariants that the simulator found violated."""
    ranks: dict[str, _Rank] = {}
    for anomaly in anomalies:
        if observed := from_simulator(anomaly):
            if is_final_check(anomaly, evidence):
                rank = _Rank.FINAL_CHECK
            else:
                rank = _Rank.STALL if anomaly.kind == "liveness" else _Rank.SAFETY
            ranks[observed.rule] = min(rank, ranks.get(observed.rule, rank))
    if ranks:
        ranks[CRASH] = _Rank.CRASH
    return ranks


def _violations(rule: str, explained: Causes, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> list[Cause]:
    """Returns the cause for the anomalies of one invariant, or one cause for each distinct crash."""
    sites = crash_sites(anomalies)
    by_site: dict[str, Causes] = {}
    for position, found in explained.items():
        by_site.setdefault(sites.get(position, ""), {})[position] = found
    merged = [_merge(same_site, anomalies) for same_site in by_site.values()]
    if rule == CRASH:
        return [crash_cause(each, [anomalies[position] for position in each.anomalies], evidence) for each in merged]
    # The events on the suspected nodes are added only if there are no traces, which show what the nodes did.
    return merged if evidence.traces else [_with_suspects(each, anomalies, evidence) for each in merged]


def _other_causes(
    positions: Sequence[int], anomalies: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> list[Cause]:
    """Explains the anomalies that violate no known invariant: one cause for each circumstance, and one for the rest."""
    explained = _find_circumstances(positions, anomalies, evidence)
    groups = _group_by_circumstance(explained)
    found = [_describe(name, group, anomalies, evidence, stale) for name, group in groups.items()]
    if rest := {each: _by_events(anomalies[each], evidence) for each in positions if each not in explained}:
        found.append(_with_suspects(_merge(rest, anomalies), anomalies, evidence))
    return found


def _find_circumstances(
    positions: Sequence[int], anomalies: Sequence[StoredAnomaly], evidence: Evidence
) -> Circumstances:
    """Returns the circumstances of the anomalies that have one. A hypothesis may take the place of a weak one."""
    explain = follow_request if is_application(evidence) else find_circumstance
    found: dict[int, Circumstance | None] = {}
    doubtful = []  # the positions for which hypotheses are tried
    for position in positions:
        kind, operations = anomalies[position].kind, evidence.operations_at(anomalies[position].operations)
        model = evidence.about(operations)
        found[position] = explain(kind, operations, model) if evidence.nodes else None
        # Only a duplicate or a missed write ties a circumstance to its anomaly. Otherwise the circumstance, such as a
        # partition, may merely coincide with it, and a hypothesis says more.
        if found[position] is None or (kind not in DUPLICATES and find_miss(kind, operations, model) is None):
            doubtful.append(position)
    hypotheses = explain_keys((anomalies[position] for position in doubtful), evidence)
    for position in doubtful:
        kind, operations = anomalies[position].kind, evidence.operations_at(anomalies[position].operations)
        model = evidence.about(operations)
        hypothesis = hypotheses.get(operations[-1].key) if operations else None
        if hypothesis is not None and _is_informative(hypothesis, kind, operations, model):
            write, claims = hypothesis.best.write, [*hypothesis_claims(hypothesis)]
            found[position] = Circumstance(hypothesis.best.kind, write, claims, servers_of(write, model))
    return {position: each for position, each in found.items() if each is not None}


def _is_informative(hypothesis: Explanation, kind: str, operations: Sequence[Operation], evidence: Evidence) -> bool:
    """Returns True if a hypothesis is worth stating. One about a refused write always is.

    Another one is not if it only restates a loss, or if a server had replaced its data before the write. After such a
    replacement, a hypothesis may well fit by chance."""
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
        model = evidence.about(operations)
        return find_suspects(anomaly.kind, operations, model), model
    member_states = mapping(anomaly.details.get("held"))  # recorded if the members' final states differ
    named = anomaly.details.get("node") or _odd_member(member_states)
    # A failed assertion has no time, so it is unknown which faults preceded it.
    if named not in evidence.nodes or anomaly.kind == "assertion-failed":
        return Suspects({}), evidence
    return Suspects({str(named): (0, crash_time(anomaly, evidence) or evidence.end_ns)}), evidence


def _with_suspects(found: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Adds the context of a cause's clearest anomaly."""
    return _with_context(found, *_suspects_of(anomalies[found.anomalies[0]], evidence))


def _with_context(found: Cause, suspects: Suspects, evidence: Evidence) -> Cause:
    """Adds what happened to the suspected nodes, and the caveats on which the cause depends."""
    damages: list[Damage] = []
    if found.circumstance == LOST_IN_POWER_LOSS:
        for fault, node in product(cited_faults(found.claims, evidence), suspects.periods):
            damages += damage_of(fault, node)
    caveats = caveats_of(damages)
    key = suspects.events[-1].key if suspects.events else None
    is_sharded = "" not in evidence.groups  # a cluster that is a single group has it under the empty name
    if key is not None and is_sharded and not evidence.timelines:
        text = f"The replication group of {plain(key, 200)} is unknown, and so is its leader"
        caveats.append(Claim(text=text, fact=CAVEAT))
    return with_account(replace(found, notes=(*found.notes, *caveats)), suspects, evidence)


def _odd_member(states: Mapping[str, object]) -> str | None:
    """Returns the only member whose state no other member shares."""
    odd = [node for node, state in states.items() if [*states.values()].count(state) == 1]
    return odd[0] if len(odd) == 1 else None


class _ExampleRank(NamedTuple):
    """A sort key for the anomalies of one cause. The lowest is the clearest example."""

    is_unexplained: bool
    missing_operations: int
    """The number of operations that the cause mentions and the anomaly lacks, or 1 if the cause mentions none."""
    lacks_values: bool
    size: int


def _example_rank(claims: Sequence[Claim], anomaly: StoredAnomaly) -> _ExampleRank:
    # The claims that `disagreement` appends are about final reads, which an anomaly need not contain.
    main_claims = [claim for claim in claims if claim.fact not in ("returned", "missed")]
    cited = {claim.operation for claim in main_claims if claim.operation is not None}
    return _ExampleRank(
        is_unexplained=any(claim.fact == NOT_KNOWN for claim in claims),
        missing_operations=len(cited - {*anomaly.operations}) if cited else 1,
        lacks_values=is_about_indexes(anomaly) or not anomaly.operations,
        size=len(anomaly.operations),
    )


def _merge(found: Causes, anomalies: Sequence[StoredAnomaly]) -> Cause:
    """Merges the causes of several anomalies, keeping the text of the clearest."""
    positions = sorted(found)  # so that the earlier anomaly wins a tie
    ordered = sorted(positions, key=lambda position: _example_rank(found[position].claims, anomalies[position]))
    return replace(found[ordered[0]], anomalies=tuple(ordered))


def _by_events(anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains an anomaly by a reduced schedule or by related events, or says that its cause is not known."""
    schedule = evidence.run.get("shrunk")
    if schedule and isinstance(schedule, str):
        return cause(UNKNOWN, [Claim(text=f"This run is reduced to: {plain(schedule, 2000)}", fact=REDUCED)])
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history does not show what the nodes did", fact=NOT_KNOWN)])
    suspects, model = _suspects_of(anomaly, evidence)
    miss = find_miss(anomaly.kind, model.operations_at(anomaly.operations), model)
    deleted = []
    if miss and is_delete(miss.write) and miss.write.outcome is EventType.OK:
        deleted = [operation_claim(f". The key had been deleted at {format_time(miss.written)}", miss.write)]
    claims = explanation(suspects, model, MAX_SENTENCES - len(deleted)) or [_not_known(suspects, evidence)]
    return cause(UNKNOWN, [*claims, *deleted, *(disagreement(miss, model) if miss else [])])


def _not_known(suspects: Suspects, evidence: Evidence) -> Claim:
    end_ns = suspects.end_ns or evidence.end_ns
    if all(fault.requested_ns > end_ns for fault in evidence.disruptions):
        return Claim(text="not known: no fault had been injected", fact=NOT_KNOWN, until=end_ns)
    return Claim(text="not known: shrink the run to see which faults it needs", fact=NOT_KNOWN)


def _group_by_circumstance(explained: Circumstances) -> dict[str, Circumstances]:
    """Groups anomalies by the id of their circumstance. Losses come first, and then the other groups, largest first."""
    failovers = [{*found.nodes} for found in explained.values() if found.id == DEPOSED_LEADER]
    groups: dict[str, Circumstances] = {}
    for position, found in explained.items():
        # A deposed leader that goes on serving is also one of two leaders.
        name = DEPOSED_LEADER if found.id == TWO_LEADERS and {*found.nodes} in failovers else found.id
        groups.setdefault(name, {})[position] = found
    losses = {name for name, group in groups.items() if any(found.is_loss for found in group.values())}
    names = sorted(groups, key=lambda name: (name not in losses, LISTED_LAST.get(name, 0), -len(groups[name])))
    return {name: groups[name] for name in names}


def _describe(
    name: str, group: Circumstances, anomalies: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> Cause:
    """Describes the clearest anomaly of a circumstance, and says how many operations went wrong in the same way."""
    ordered = sorted(group, key=lambda each: (group[each].rank, _example_rank(group[each].claims[:1], anomalies[each])))
    clearest, anomaly = group[ordered[0]], anomalies[ordered[0]]
    example = clearest.subject
    found = cause(UNKNOWN, [*clearest.claims, *_count_similar(clearest, evidence, stale)], ordered)
    operations = evidence.operations_at(anomaly.operations)
    model = evidence.about(operations)
    suspects = find_suspects(anomaly.kind, operations, model, write=None if example.f in OBSERVING else example)
    may_have_failed_later = name in (APPLIED_TWICE, NEVER_APPLIED) and example.outcome is not EventType.INFO
    if not may_have_failed_later:
        # The operation went wrong while it was served, so the suspects' period is narrowed to it and the cited faults.
        # The period gets a margin, because a server notices a fault, or its end, a little later.
        faults = cited_faults(found.claims, model)
        begin = min([example.invoke.time, *(fault.from_ns for fault in faults)]) - BEFORE_NS
        end = max([example.done_ns, *(fault.to_ns(model.end_ns) + NEAR_NS for fault in faults)])
        suspects = suspects._replace(periods=dict.fromkeys(clearest.nodes, (begin, min(end, suspects.end_ns))))
    return _with_context(replace(found, circumstance=name), suspects, model)


def _count_similar(circumstance: Circumstance, evidence: Evidence, stale: Set[int]) -> list[Claim]:
    """Counts the lost writes or the stale reads in the whole history, since checkers report only a few of them."""
    example = circumstance.subject
    if circumstance.is_loss:
        fact, what = "lost-writes", "lost writes were acknowledged"
        similar = lost_additions(example, evidence)
    else:
        fact, what = "stale-reads", "stale reads were served"
        similar = [read for read in evidence.operations_at(stale) if read.node == example.node]
    if example not in similar or len(similar) < 2:
        return []
    begin, end = min(op.done_ns for op in similar), max(op.done_ns for op in similar)
    node = example.node if all(op.node == example.node for op in similar) else None
    where = f" on {node}" if node else ""
    first, last = format_time(begin), format_time(end)
    when = f"at {first}" if first == last else f"between {first} and {last}"
    text = f". {len(similar):,} {what}{where} {when}"
    return [Claim(text=text, fact=fact, count=len(similar), node=node, time=begin, until=end)]

"""Finds the causes of a run's anomalies, and groups the anomalies by cause.

Each anomaly gets the first of these explanations that applies:

1. A violated invariant: one that the simulator reported, that one of `RULES` infers, or that a node's checker found.
2. A circumstance, such as a failover (circumstances.py), or the hypothesis of a misreported write (hypotheses.py).
3. The events that are related to it (ties.py), or else the statement that its cause is not known.

Outages and stalled work are explained separately. An anomaly is identified by its position in verdict.json, and a
cause is worded for its clearest anomaly. `evidence.about(operations)` narrows the evidence to their shard.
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
from raftstorm.results.analysis.cause.crash_timeline import crash_time
from raftstorm.results.analysis.cause.damaged_files import Damage, caveats_of, damage_of
from raftstorm.results.analysis.cause.direct_violations import (
    CRASH,
    PROPERTIES,
    from_node_checkers,
    from_simulator,
    is_about_indexes,
    is_final_check,
)
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, cited_faults, not_known, servers_of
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
from raftstorm.results.analysis.cause.node_failures import crash_cause, outage_cause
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

CORRUPTING: Final = frozenset({ANSWERED, APPLIED, HOLDS_ALL, *PROPERTIES.values()}) - {CRASH}
"""Violations that corrupt state, and can therefore explain any other anomaly. A correct cluster survives a crash."""
LISTED_LAST: Final = {TWO_LEADERS: 1, LAGGING_NODE: 2}
"""The sort order of circumstances that name no fault. All others have 0 and come first, because they say more."""

Causes = dict[int, Cause]
Circumstances = dict[int, Circumstance]
"""The keys of both are the positions of anomalies."""


class _Rank(IntEnum):
    """The order of violations. A safety violation explains why a node crashes, and a crash why a cluster stalls."""

    SAFETY, CRASH, STALL, INFERRED, FINAL_CHECK = range(5)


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


def _merge_into_clearest(found: Causes, anomalies: Sequence[StoredAnomaly]) -> Cause:
    """Merges the causes of several anomalies, keeping the text of the clearest."""
    positions = sorted(found)  # so that the earlier anomaly wins a tie
    ordered = sorted(positions, key=lambda position: _example_rank(found[position].claims, anomalies[position]))
    return replace(found[ordered[0]], anomalies=tuple(ordered))


def causes(anomalies: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int] = frozenset()) -> list[Cause]:
    """Returns the causes of a verdict's anomalies, the most important first.

    `stale` has the event indexes of the run's stale reads."""
    positions = [position for position, anomaly in enumerate(anomalies) if anomaly.kind not in OUTAGE_CAUSES]
    violations = _Violations(anomalies, evidence, positions)
    for explain in (from_simulator, _RuleSearch(evidence).explain, from_node_checkers):
        violations.explain_with(explain)
        violations.add_consequences()
    result = violations.causes() + _other_causes(violations.unexplained, anomalies, evidence, stale)
    for position, anomaly in enumerate(anomalies):
        if explain_outage := OUTAGE_CAUSES.get(anomaly.kind):
            result.append(explain_outage(position, anomaly, evidence))
    return result


# Violated invariants


class _Violations:
    """Assigns anomalies to the invariants whose violation explains them."""

    def __init__(self, anomalies: Sequence[StoredAnomaly], evidence: Evidence, positions: Sequence[int]) -> None:
        self._anomalies = anomalies
        self._evidence = evidence
        self._by_invariant: dict[str, Causes] = {}
        self.unexplained = set(positions)

    def explain_with(self, explain: Callable[[StoredAnomaly], Cause | None]) -> None:
        for position in sorted(self.unexplained):
            if violation := explain(self._anomalies[position]):
                self._assign(position, violation)

    def add_consequences(self) -> None:
        """Assigns further anomalies to a violation that corrupts state, or that explains others of their kind."""
        for explained in sorted(self._by_invariant.values(), key=len, reverse=True):
            violation = next(iter(explained.values()))
            kinds = {self._anomalies[position].kind for position in explained}
            for position in sorted(self.unexplained):
                if violation.rule in CORRUPTING or self._anomalies[position].kind in kinds:
                    self._assign(position, violation)

    def _assign(self, position: int, violation: Cause) -> None:
        self._by_invariant.setdefault(violation.rule, {})[position] = violation
        self.unexplained.remove(position)

    def causes(self) -> list[Cause]:
        """Returns the causes by rank, and within a rank those with the most anomalies first."""
        ranks = _ranks(self._anomalies, self._evidence)
        sizes = {invariant: len(explained) for invariant, explained in self._by_invariant.items()}
        invariants = sorted(sizes, key=lambda invariant: (ranks.get(invariant, _Rank.INFERRED), -sizes[invariant]))
        return [self._with_details(merged) for invariant in invariants for merged in self._causes_of(invariant)]

    def _causes_of(self, invariant: str) -> list[Cause]:
        """Returns one cause for all anomalies of an invariant, except that each crash site gets its own."""
        sites = crash_sites(self._anomalies)
        by_site: dict[str, Causes] = {}
        for position, violation in self._by_invariant[invariant].items():
            by_site.setdefault(sites.get(position, ""), {})[position] = violation
        return [_merge_into_clearest(same_site, self._anomalies) for same_site in by_site.values()]

    def _with_details(self, violation: Cause) -> Cause:
        if violation.rule == CRASH:
            return crash_cause(violation, self._anomalies, self._evidence)
        if self._evidence.traces:  # the cause already says what the nodes did
            return violation
        return _with_context_of_clearest(violation, self._anomalies, self._evidence)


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


# Circumstances and hypotheses


def _other_causes(
    positions: Set[int], anomalies: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> list[Cause]:
    """Explains the anomalies that violate no known invariant: one cause for each circumstance, and one for the rest."""
    circumstances = _find_circumstances(sorted(positions), anomalies, evidence)
    groups = _group_by_circumstance(circumstances)
    result = [_cause_from_circumstance(name, group, anomalies, evidence, stale) for name, group in groups.items()]
    if unexplained := positions - circumstances.keys():
        rest = {position: _cause_from_events(anomalies[position], evidence) for position in unexplained}
        result.append(_with_context_of_clearest(_merge_into_clearest(rest, anomalies), anomalies, evidence))
    return result


def _find_circumstances(
    positions: Sequence[int], anomalies: Sequence[StoredAnomaly], evidence: Evidence
) -> Circumstances:
    """Returns the circumstances of the anomalies that have one. A hypothesis replaces one that may be a coincidence."""
    explain = follow_request if is_application(evidence) else find_circumstance
    circumstances: Circumstances = {}
    doubtful: dict[int, StoredAnomaly] = {}
    for position in positions:
        anomaly = anomalies[position]
        operations = evidence.operations_at(anomaly.operations)
        shard = evidence.about(operations)
        circumstance = explain(anomaly.kind, operations, shard) if evidence.nodes else None
        if circumstance:
            circumstances[position] = circumstance
        if not circumstance or _may_be_coincidence(anomaly.kind, operations, shard):
            doubtful[position] = anomaly
    circumstances |= _hypotheses(doubtful, evidence)
    return dict(sorted(circumstances.items()))


def _may_be_coincidence(kind: str, operations: Sequence[Operation], evidence: Evidence) -> bool:
    """Only a duplicate or a missed write ties an anomaly to a circumstance such as a partition."""
    return kind not in DUPLICATES and find_miss(kind, operations, evidence) is None


def _hypotheses(anomalies: Mapping[int, StoredAnomaly], evidence: Evidence) -> Circumstances:
    """Explains the anomalies whose key would be valid if one write had been misreported."""
    by_key = explain_keys(anomalies.values(), evidence)
    circumstances = {}
    for position, anomaly in anomalies.items():
        operations = evidence.operations_at(anomaly.operations)
        shard = evidence.about(operations)
        hypothesis = by_key.get(operations[-1].key) if operations else None
        if hypothesis is not None and _is_informative(hypothesis, anomaly.kind, operations, shard):
            write, claims = hypothesis.best.write, [*hypothesis_claims(hypothesis)]
            circumstances[position] = Circumstance(hypothesis.best.kind, write, claims, servers_of(write, shard))
    return circumstances


def _is_informative(hypothesis: Explanation, kind: str, operations: Sequence[Operation], evidence: Evidence) -> bool:
    best = hypothesis.best
    if best.kind == REFUSED_BUT_APPLIED:
        return True
    if best.kind == NEVER_APPLIED and find_miss(kind, operations, evidence):
        return False  # it only restates that the write was lost
    for node, (last_correct_ns, _) in find_suspects(kind, operations, evidence).periods.items():
        if last_line([node], REPLACED_DATA, last_correct_ns, best.write.invoke.time, evidence):
            return False  # after a server has replaced its data, a hypothesis may well fit by chance
    return True


def _group_by_circumstance(circumstances: Circumstances) -> dict[str, Circumstances]:
    """Groups anomalies by the id of their circumstance. Losses come first, and then the other groups, largest first."""
    failover_nodes = [set(found.nodes) for found in circumstances.values() if found.id == DEPOSED_LEADER]
    groups: dict[str, Circumstances] = {}
    for position, circumstance in circumstances.items():
        name = circumstance.id
        if name == TWO_LEADERS and set(circumstance.nodes) in failover_nodes:
            name = DEPOSED_LEADER  # a deposed leader that goes on serving is also one of two leaders
        groups.setdefault(name, {})[position] = circumstance
    losses = {name for name, group in groups.items() if any(found.is_loss for found in group.values())}
    names = sorted(groups, key=lambda name: (name not in losses, LISTED_LAST.get(name, 0), -len(groups[name])))
    return {name: groups[name] for name in names}


def _cause_from_circumstance(
    name: str, group: Circumstances, anomalies: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> Cause:
    """Describes the clearest anomaly of a circumstance, and says how many operations went wrong in the same way."""

    def clarity(position: int) -> tuple[object, ...]:
        circumstance = group[position]
        return circumstance.rank, _example_rank([circumstance.claims[0]], anomalies[position])

    clearest_first = sorted(group, key=clarity)
    circumstance, anomaly = group[clearest_first[0]], anomalies[clearest_first[0]]
    claims = [*circumstance.claims, *_count_similar(circumstance, evidence, stale)]
    described = replace(cause(UNKNOWN, claims, clearest_first), circumstance=name)
    operations = evidence.operations_at(anomaly.operations)
    shard = evidence.about(operations)
    return _with_context(described, _suspects_in(circumstance, anomaly.kind, operations, shard), shard)


def _suspects_in(circumstance: Circumstance, kind: str, operations: Sequence[Operation], shard: Evidence) -> Suspects:
    """Returns the nodes of a circumstance, for the period of its operation and of the faults that it cites."""
    subject = circumstance.subject
    suspects = find_suspects(kind, operations, shard, write=None if subject.f in OBSERVING else subject)
    if circumstance.id in (APPLIED_TWICE, NEVER_APPLIED) and subject.outcome is not EventType.INFO:
        return suspects  # the write may have been repeated or lost at any time after its response
    # The margins allow for a server that notices a fault, or its end, a little later.
    faults = cited_faults(circumstance.claims, shard)
    begin = min([subject.invoke.time, *(fault.from_ns for fault in faults)]) - BEFORE_NS
    end = max([subject.done_ns, *(fault.to_ns(shard.end_ns) + NEAR_NS for fault in faults)])
    return suspects._replace(periods=dict.fromkeys(circumstance.nodes, (begin, min(end, suspects.end_ns))))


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


# Related events


def _cause_from_events(anomaly: StoredAnomaly, evidence: Evidence) -> Cause:
    """Explains an anomaly by a reduced schedule or by related events, or says that its cause is not known."""
    schedule = evidence.run.get("shrunk")
    if schedule and isinstance(schedule, str):
        return cause(UNKNOWN, [Claim(text=f"This run is reduced to: {plain(schedule, 2000)}", fact=REDUCED)])
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history does not show what the nodes did", fact=NOT_KNOWN)])
    suspects, shard = _suspects_of(anomaly, evidence)
    miss = find_miss(anomaly.kind, shard.operations_at(anomaly.operations), shard)
    deleted = []
    if miss and is_delete(miss.write) and miss.write.outcome is EventType.OK:
        deleted = [operation_claim(f". The key had been deleted at {format_time(miss.written)}", miss.write)]
    claims = explanation(suspects, shard, MAX_SENTENCES - len(deleted))
    if not claims:
        claims = [not_known(suspects.end_ns or evidence.end_ns, evidence)]
    return cause(UNKNOWN, [*claims, *deleted, *(disagreement(miss, shard) if miss else [])])


def _with_context_of_clearest(found: Cause, anomalies: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    suspects, shard = _suspects_of(anomalies[found.anomalies[0]], evidence)
    return _with_context(found, suspects, shard)


def _suspects_of(anomaly: StoredAnomaly, evidence: Evidence) -> tuple[Suspects, Evidence]:
    """Returns the nodes that served an anomaly or that it names, and the evidence about its shard."""
    if operations := evidence.operations_at(anomaly.operations):
        shard = evidence.about(operations)
        return find_suspects(anomaly.kind, operations, shard), shard
    member_states = mapping(anomaly.details.get("held"))  # recorded if the members' final states differ
    named = anomaly.details.get("node") or _odd_member(member_states)
    # A failed assertion has no time, so it is unknown which faults preceded it.
    if named not in evidence.nodes or anomaly.kind == "assertion-failed":
        return Suspects({}), evidence
    return Suspects({str(named): (0, crash_time(anomaly, evidence) or evidence.end_ns)}), evidence


def _odd_member(states: Mapping[str, object]) -> str | None:
    """Returns the only member whose state no other member shares."""
    odd = [node for node, state in states.items() if [*states.values()].count(state) == 1]
    return odd[0] if len(odd) == 1 else None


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

"""Finds the causes of a run's anomalies, and groups the anomalies by cause.

Each step explains some anomalies, and passes the rest on. It has one section of this file.

1. A violated invariant, such as a read that no quorum confirmed. There is one cause for each invariant.
2. A circumstance, such as a failover, or the hypothesis that one write was misreported. Each gets one cause.
3. Related events, or else the statement that the cause is not known. All remaining anomalies share this cause.

Only step 1 establishes a cause. What the others find is context, and is shown as that (`Cause.established`).

Outages and stalled work skip these steps, and get one cause each. Before all that, an invariant that status polls have
shown to be violated takes the anomalies that can have followed from it (polled_violations.py).

A `Cause` is a text made of `claims`. Its `rule` is the id of the violated invariant, and so is UNKNOWN in steps 2
and 3. Only a cause that has nothing at all to say has a claim with the fact NOT_KNOWN. A cause lists its anomalies by
their positions in verdict.json, and is worded for the first, which is the clearest. Finally it gets its *context*:
what happened to the *suspects*, which are the nodes that may have misbehaved.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from itertools import product
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.checkers.promises import CONVERGENCE, REPLICATION
from raftstorm.results.analysis.cause.circumstances import (
    DEPOSED_LEADER,
    LAGGING_NODE,
    LOST_IN_POWER_LOSS,
    TWO_LEADERS,
    Circumstance,
    disagreement,
    find_circumstance,
)
from raftstorm.results.analysis.cause.consequences import HAZARDS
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
from raftstorm.results.analysis.cause.formatting import format_time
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
from raftstorm.results.analysis.cause.interrupted_requests import follow_request, overlapping_update
from raftstorm.results.analysis.cause.log_messages import REPLACED_DATA, last_line
from raftstorm.results.analysis.cause.misapplied_commands import (
    aborted_but_applied,
    compared_too_early,
    conflicting_retry_responses,
    executed_twice,
    response_of_another_command,
)
from raftstorm.results.analysis.cause.missed_writes import (
    DUPLICATES,
    Miss,
    find_miss,
    is_gone,
    lost_additions,
    missed_delete,
)
from raftstorm.results.analysis.cause.node_failures import crash_cause, outage_cause
from raftstorm.results.analysis.cause.polled_violations import consequences_of, order_of, poll_events
from raftstorm.results.analysis.cause.related_faults import (
    Related,
    intervals,
    without_effect_since,
)
from raftstorm.results.analysis.cause.stale_reads import deposed_leader, new_leader
from raftstorm.results.analysis.cause.stalled_work import stall_cause
from raftstorm.results.analysis.cause.suspects import Suspects, find_suspects
from raftstorm.results.analysis.cause.ties import explanation, with_account
from raftstorm.results.analysis.same_failure import crash_sites
from raftstorm.results.storage.claims import (
    CANDIDATES,
    CAVEAT,
    NOT_KNOWN,
    REDUCED,
    UNKNOWN,
    Cause,
    Claim,
    cause,
)
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain

DETECTORS: Final[Sequence[Callable[[Operation, Evidence], Cause | None]]] = (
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
"""Each detector examines one operation of an anomaly. All are conclusive, so the first match wins."""
OUTAGE_CAUSES: Final = {NO_RECOVERY: outage_cause, STUCK_NODE: outage_cause, STALLED: stall_cause}

CORRUPTING: Final = frozenset({ANSWERED, APPLIED, *PROPERTIES.values()}) - {CRASH, *HAZARDS}
"""Violations that corrupt state, and can therefore explain any other anomaly. A correct cluster survives a crash."""
LISTED_LAST: Final = {TWO_LEADERS: 1, LAGGING_NODE: 2}
"""The sort order of circumstances that name no fault. All others have 0 and come first, because they say more."""


@dataclass(frozen=True, eq=False)
class _Case:
    """An anomaly that is to be explained."""

    position: int
    anomaly: StoredAnomaly
    operations: Sequence[Operation]
    shard: Evidence
    """The run's evidence, narrowed to the replication group of the operations."""
    related: Related

    def miss(self) -> Miss | None:
        """Returns the read that failed to see a write, with that write, if the anomaly has one."""
        return find_miss(self.anomaly.kind, self.operations, self.shard)

    @property
    def symptom(self) -> tuple[str, str, bool]:
        miss = self.miss() if self.anomaly.kind == "stale-read" else None
        return self.anomaly.checker, self.anomaly.kind, miss is not None and is_gone(miss, self.shard)

    def suspects(self, write: Operation | None = None) -> Suspects:
        """Returns the nodes that served it or that it names, each with the period in which it went wrong."""
        if self.operations:
            mentioned = self.shard.operations_at(listing(self.anomaly.details.get("also_told_of")))
            decisive = self.shard.operations_at(listing(self.anomaly.details.get("decisive")))  # of a cycle
            return find_suspects(
                self.anomaly.kind, decisive or self.operations, self.related[:2], self.shard, write, mentioned
            )
        return Suspects(dict.fromkeys(self.related.nodes, (0, self.related.end_ns)))


def causes(
    anomalies: Sequence[StoredAnomaly],
    evidence: Evidence,
    stale: Set[int] = frozenset(),
    related: Sequence[Related] = (),
) -> list[Cause]:
    """Returns the causes of a verdict's anomalies, the most important first.

    `stale` has the event indexes of the run's stale reads, and `related` the anomalies' intervals if they are known."""
    unexplained, outages, related = [], [], related or intervals(anomalies, evidence)
    polled = _causes_from_polls(anomalies, related, evidence)
    for position, anomaly in enumerate(anomalies):
        if any(position in each.anomalies for each in polled):
            continue
        if anomaly.kind in OUTAGE_CAUSES:
            outages.append(OUTAGE_CAUSES[anomaly.kind](position, anomaly, related[position], evidence))
        else:
            operations = evidence.operations_at(anomaly.operations)
            unexplained.append(_Case(position, anomaly, operations, evidence.about(operations), related[position]))

    violations = _find_violations(unexplained, evidence)
    result = polled + _causes_from_violations(violations, anomalies, related, evidence)
    unexplained = [case for case in unexplained if case not in violations]

    # If a check failed even before the first fault, a fault near its later anomalies may be a coincidence.
    early = [case for case in unexplained if case.operations and not evidence.during(0, case.related.end_ns)]
    symptoms = {case.symptom for case in early}
    suspect = [case for case in unexplained if case in early or case.symptom not in symptoms]
    circumstances = _find_circumstances(suspect, evidence)
    for name, group in _group_by_circumstance(circumstances).items():
        result.append(_cause_from_circumstance(name, group, evidence, stale))
    unexplained = [case for case in unexplained if case not in circumstances]

    if unexplained:
        checkers = {case.anomaly.checker for case in early}
        by_events = {case: _cause_from_events(case, evidence, case.anomaly.checker in checkers) for case in unexplained}
        clearest, merged = _merge_into_clearest(by_events)
        result.append(_with_context(merged, clearest.suspects(), clearest.related, clearest.shard))
    # A replica that has stopped says more than the data that it lacks.
    is_replica_first = {anomaly.promise for anomaly in anomalies} == {REPLICATION, CONVERGENCE}
    return outages + result if is_replica_first else result + outages


class _ExampleRank(NamedTuple):
    """A sort key for the anomalies of one cause. The lowest is the clearest example."""

    is_unexplained: bool
    missing_operations: int
    """The number of operations that the cause mentions and the anomaly lacks, or 1 if the cause mentions none."""
    lacks_values: bool
    has_several_candidates: bool
    size: int


def _example_rank(claims: Sequence[Claim], case: _Case) -> _ExampleRank:
    anomaly = case.anomaly
    # The claims that `disagreement` appends are about final reads, which an anomaly need not contain.
    main_claims = [claim for claim in claims if claim.fact not in ("returned", "missed")]
    cited = {claim.operation for claim in main_claims if claim.operation is not None}
    return _ExampleRank(
        is_unexplained=any(claim.fact == NOT_KNOWN for claim in claims),
        missing_operations=len(cited - {*anomaly.operations}) if cited else 1,
        lacks_values=is_about_indexes(anomaly) or not anomaly.operations,
        has_several_candidates=any(claim.fact == CANDIDATES for claim in claims),
        size=len(anomaly.operations),
    )


def _merge_into_clearest(explained: Mapping[_Case, Cause]) -> tuple[_Case, Cause]:
    """Returns the clearest of several anomalies, and its cause, extended to them all."""
    cases = sorted(
        explained,
        key=lambda case: (_example_rank(explained[case].claims, case), bool(case.related.faults), case.position),
    )
    return cases[0], replace(explained[cases[0]], anomalies=tuple(case.position for case in cases))


# 1. Violated invariants


def _causes_from_polls(
    anomalies: Sequence[StoredAnomaly], intervals: Sequence[Related], evidence: Evidence
) -> list[Cause]:
    result: list[Cause] = []
    for position, anomaly in sorted(enumerate(anomalies), key=lambda each: order_of(each[1])):
        taken = {each for earlier in result for each in earlier.anomalies}
        if position not in taken and (events := poll_events(anomaly)) and (found := from_simulator(anomaly)):
            later = [each for each in consequences_of(position, anomalies, intervals, evidence) if each not in taken]
            nodes = [*dict.fromkeys(event.subject for event in events)]
            related = intervals[position]._replace(nodes=nodes)
            suspects = Suspects(dict.fromkeys(nodes, (related.begin_ns, related.end_ns)), events, related.begin_ns)
            result.append(_with_context(replace(found, anomalies=(position, *later)), suspects, related, evidence))
    return result


def _find_violations(cases: Sequence[_Case], evidence: Evidence) -> dict[_Case, Cause]:
    """Asks the sources in turn, from roots to symptoms. The first violation that an anomaly gets is final."""
    violations: dict[_Case, Cause] = {}
    for explain in (
        from_simulator,
        partial(from_node_checkers, kinds={"lost-entries"}),
        Elections(evidence).explain,
        partial(from_node_checkers, kinds={"voted-twice", "two-leaders", "incomplete-leader"}),
        partial(_from_operations, evidence),
        from_node_checkers,
    ):
        for case in cases:
            if case not in violations and (violation := explain(case.anomaly)):
                violations[case] = violation
        # A violation also explains other anomalies of the same kind and, if it corrupts state, those of any kind.
        # It takes them now, so that the next source cannot give its consequences a cause of their own.
        for invariant, explained in _by_invariant(violations).items():
            kinds = {case.anomaly.kind for case in explained}
            for case in cases:
                if invariant in CORRUPTING or case.anomaly.kind in kinds:
                    violations.setdefault(case, violations[explained[0]])
    return violations


def _by_invariant(violations: Mapping[_Case, Cause]) -> dict[str, list[_Case]]:
    """Groups anomalies by their violated invariant, the largest group first."""
    groups: dict[str, list[_Case]] = {}
    for case, violation in violations.items():
        groups.setdefault(violation.rule, []).append(case)
    return {invariant: groups[invariant] for invariant in sorted(groups, key=lambda name: -len(groups[name]))}


def _from_operations(evidence: Evidence, anomaly: StoredAnomaly) -> Cause | None:
    """Infers a violated invariant from an anomaly's requests and responses, which neither polls nor traces contain."""
    operations = evidence.operations_at(anomaly.operations)
    for detect, operation in product(DETECTORS, reversed(operations)):
        # The duplicates of a forwarded request are left to `follow_request`, which names their faults.
        may_repeat = evidence.info.system.get("at_least_once") or evidence.is_forwarded(operation)
        if may_repeat and detect in (executed_twice, conflicting_retry_responses):
            continue
        if found := detect(operation, evidence.about([operation])):
            return found
    return aborted_but_applied(anomaly.kind, operations)


class _Rank(IntEnum):
    """The order of violations. A safety violation explains why a node crashes, and a crash why a cluster stalls."""

    SAFETY, CRASH, STALL, INFERRED, FINAL_CHECK = range(5)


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


def _causes_from_violations(
    violations: Mapping[_Case, Cause],
    anomalies: Sequence[StoredAnomaly],
    intervals: Sequence[Related],
    evidence: Evidence,
) -> list[Cause]:
    """Returns one cause for each invariant, by rank. Crashes get one for each site, which is the error and location."""
    groups, ranks, sites = _by_invariant(violations), _ranks(anomalies, evidence), crash_sites(anomalies)
    result = []
    for invariant in sorted(groups, key=lambda name: ranks.get(name, _Rank.INFERRED)):
        by_site: dict[str, dict[_Case, Cause]] = {}
        for case in groups[invariant]:
            by_site.setdefault(sites.get(case.position, ""), {})[case] = violations[case]
        for clearest, merged in map(_merge_into_clearest, by_site.values()):
            if invariant == CRASH:
                result.append(crash_cause(merged, anomalies, intervals, evidence))
            elif evidence.traces:  # the cause already says what the nodes did
                result.append(merged)
            else:
                result.append(_with_context(merged, clearest.suspects(), clearest.related, clearest.shard))
    return result


# 2. Circumstances and hypotheses


def _find_circumstances(cases: Sequence[_Case], evidence: Evidence) -> dict[_Case, Circumstance]:
    """Returns the circumstances of the anomalies that have one.

    Only a duplicate or a missed write ties an anomaly to a circumstance such as a partition. In other anomalies, that
    may be a coincidence, so a hypothesis takes precedence: the key would be valid if one write had been misreported."""
    circumstances, doubtful = {}, []
    for case in cases:
        if without_effect_since(case.operations, case.shard) is not None:
            continue  # the system was already broken, whatever the circumstances of this operation
        explain = follow_request if any(map(evidence.is_forwarded, case.operations)) else find_circumstance
        circumstance = explain(case.anomaly.kind, case.operations, case.related, case.shard) if evidence.nodes else None
        if circumstance and any(
            each not in case.related.faults for each in cited_faults(circumstance.claims, evidence)
        ):
            circumstance = None  # the data was still correct after that fault, or already wrong before it
        circumstances[case] = circumstance
        is_tied = circumstance and (case.anomaly.kind in DUPLICATES or case.miss())
        if case.operations and not is_tied:
            doubtful.append(case)

    hypotheses_by_key = explain_keys([case.anomaly for case in doubtful], evidence)
    for case in doubtful:
        hypotheses = hypotheses_by_key.get(case.operations[-1].key)
        if hypotheses is not None and _is_informative(hypotheses, case):
            best, claims = hypotheses.best, [*hypothesis_claims(hypotheses)]
            circumstances[case] = Circumstance(best.kind, best.write, claims, servers_of(best.write, case.shard))
    return {case: circumstance for case, circumstance in circumstances.items() if circumstance}


def _is_informative(hypotheses: Explanation, case: _Case) -> bool:
    """Returns False if something simpler explains the anomaly as well as the best hypothesis does."""
    hypothesis, is_repetition = hypotheses.best, hypotheses.best.kind == APPLIED_TWICE
    if hypothesis.kind == REFUSED_BUT_APPLIED:
        return True
    if hypothesis.kind == NEVER_APPLIED and case.miss():
        return False  # it only restates that the write was lost
    if is_repetition and (hypotheses.rivals or missed_delete(case.operations, case.shard)):
        return False
    for node, (last_correct_ns, wrong_ns) in case.suspects().periods.items():
        until_ns = wrong_ns if is_repetition else hypothesis.write.invoke.time
        if last_line([node], REPLACED_DATA, last_correct_ns, until_ns, case.shard):
            return False  # after a server has replaced its data, a hypothesis may well fit by chance
    return True


def _group_by_circumstance(circumstances: Mapping[_Case, Circumstance]) -> dict[str, dict[_Case, Circumstance]]:
    """Groups anomalies by the id of their circumstance. Losses come first, and then the other groups, largest first."""
    failover_nodes = [set(found.nodes) for found in circumstances.values() if found.id == DEPOSED_LEADER]
    groups: dict[str, dict[_Case, Circumstance]] = {}
    for case, circumstance in circumstances.items():
        name = circumstance.id
        if name == TWO_LEADERS and set(circumstance.nodes) in failover_nodes:
            name = DEPOSED_LEADER  # a deposed leader that goes on serving is also one of two leaders
        groups.setdefault(name, {})[case] = circumstance
    losses = {name for name, group in groups.items() if any(found.is_loss for found in group.values())}
    names = sorted(groups, key=lambda name: (name not in losses, LISTED_LAST.get(name, 0), -len(groups[name])))
    return {name: groups[name] for name in names}


def _cause_from_circumstance(
    name: str, group: Mapping[_Case, Circumstance], evidence: Evidence, stale: Set[int]
) -> Cause:
    """Describes the clearest anomaly of a circumstance, and says how many operations went wrong in the same way."""

    def clarity(case: _Case) -> tuple[bool, bool, int, bool, _ExampleRank]:
        found = group[case]
        is_specific = missed_delete(case.operations, case.shard) is not None  # a search lists it under this symptom
        example_rank = _example_rank(found.claims[:1], case)
        return not found.is_loss, not is_specific, len(case.related.faults), not found.is_direct, example_rank

    cases = sorted(group, key=clarity)
    clearest = cases[0]
    claims = [*group[clearest].claims, *_count_similar(group[clearest], evidence, stale)]
    merged = replace(cause(UNKNOWN, claims, [case.position for case in cases]), circumstance=name)
    subject, (begin_ns, end_ns, *_) = group[clearest].subject, clearest.related
    suspects = clearest.suspects(None if subject.f in OBSERVING else subject)
    periods = dict.fromkeys(group[clearest].nodes, (begin_ns - NEAR_NS, end_ns))
    return _with_context(merged, suspects._replace(periods=periods), clearest.related, clearest.shard)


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


# 3. Related events


def _cause_from_events(case: _Case, evidence: Evidence, needs_no_fault: bool) -> Cause:
    """Explains an anomaly by related events or else by a reduced schedule, or says that its cause is not known."""
    if not evidence.nodes:
        return cause(UNKNOWN, [Claim(text="not known: the history does not show what the nodes did", fact=NOT_KNOWN)])
    suspects, miss = case.suspects(), case.miss()
    related = case.related._replace(faults=()) if needs_no_fault else case.related
    claims, schedule = explanation(suspects, related, case.shard), evidence.info.shrunk
    if race := overlapping_update(miss, related, case.shard) if miss else []:
        claims = [*race, *explanation(suspects, related, case.shard, ". ")]
    if not claims and schedule and not evidence.info.unconfirmed:
        claims = [Claim(text=f"This run is reduced to: {plain(schedule, 2000)}", fact=REDUCED)]
    elif not claims:
        claims = [not_known(suspects.end_ns or evidence.end_ns, evidence)]
    final_reads = disagreement(miss, case.shard) if miss else []
    return cause(UNKNOWN, [*claims, *final_reads])


# The context of a cause


def _with_context(found: Cause, suspects: Suspects, related: Related, evidence: Evidence) -> Cause:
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
    return with_account(replace(found, notes=(*found.notes, *caveats)), suspects, related, evidence)

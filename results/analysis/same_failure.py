"""Reads the records of a run's failures from its verdict, and groups those that belong to the same bug.

failure_signature.py defines the record. A `run` argument is the content of run.json, of which only the system's name is
used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.cluster.silences import HAS_LEADER
from raftstorm.checkers.limits import Limit
from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.results.analysis.cause.direct_violations import (
    CANNOT_RESTART,
    CRASH,
    INDEX_CHECKERS,
    NODE_FAILED,
    OLD_INDEX_KINDS,
    SIMULATION,
    crash_error,
)
from raftstorm.results.analysis.client_view import SEEN
from raftstorm.results.analysis.failure_signature import DELETED_VALUE, BugKey, Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    has_symptom,
    is_same,
)
from raftstorm.results.analysis.sent_requests import FORMS, forms_of
from raftstorm.results.analysis.triggers import (
    CANDIDATES,
    ERRORS,
    MISSED_DELETE,
    NEVER_RETURNED,
    RARITY,
    UNACKNOWLEDGED,
    circumstances_of,
    class_of,
    classes_in,
)
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import (
    StoredAnomaly,
    StoredVerdict,
)
from raftstorm.results.storage.untrusted_values import listing, plain, whole

QUEUE_CHECKER: Final = "total-queue"
SETTINGS_LIMIT: Final = "settings_limit"
"""The key of an anomaly's details for the limit that explains it."""
_NO_CAUSE: Final = Cause(rule="", text="", claims=())


# Reading the symptoms from a verdict


def failure(system: str, anomaly: StoredAnomaly, rule: str = "") -> Failure:
    """Returns the signature of an anomaly from verdict.json, where checkers are named "workload: checker"."""
    workload, _, name = plain(anomaly.checker, 200).rpartition(": ")
    rule = plain(anomaly.details.get("rule") or rule, 80)
    return Failure(system, workload, name, plain(anomaly.kind or "invalid", 80), rule, anomaly.expected)


def crash_sites(anomalies: Sequence[StoredAnomaly]) -> dict[int, str]:
    """Maps the positions of crashes to their sites."""
    exits = [anomaly.details for anomaly in anomalies if len(listing(anomaly.details.get("log_range"))) == 2]

    def site_of(crash: Mapping[str, Any]) -> object:
        """An error that a process logged takes the site of the exit that ended the process."""
        for exited in exits:
            first_line, last_line = (whole(number) or 0 for number in exited["log_range"])
            if exited.get("node") == crash.get("node") and first_line <= (whole(crash.get("line")) or 0) <= last_line:
                return exited.get("site")
        return crash["site"]

    return {
        position: plain(site_of(anomaly.details), 400)
        for position, anomaly in enumerate(anomalies)
        if anomaly.kind == NODE_FAILED and anomaly.details.get("site")
    }


class _Anomaly(NamedTuple):
    observed: ObservedFailure
    operations: list[int]
    circumstance: str
    position: int
    part: str


def _anomalies(run: RunInfo, verdict: StoredVerdict) -> Iterator[_Anomaly]:
    """Yields every anomaly, starting with the clearest example of each cause."""
    system = plain(run.options.get("system") or "raft", 80)
    causes = {position: cause for cause in verdict.causes for position in cause.anomalies}
    sites = crash_sites(verdict.anomalies)
    positions = range(len(verdict.anomalies))
    clearest = [position for cause in verdict.causes for position in cause.anomalies[:1] if position in positions]
    for position in dict.fromkeys([*clearest, *positions]):
        anomaly, cause = verdict.anomalies[position], causes.get(position, _NO_CAUSE)
        signature = failure(system, anomaly, cause.rule)
        if anomaly.checker == RAFT_POLLS and cause.rule:  # it may be the consequence of another violation
            signature = replace(signature, rule=plain(cause.rule, 80))
        if cause.rule == CRASH and position in sites:
            cannot_restart = cause.circumstance == CANNOT_RESTART
            signature = replace(signature, site=sites[position], cannot_restart=cannot_restart)
        if NEVER_RETURNED in anomaly.details and not signature.rule:
            signature = replace(signature, lost=True)
        observed = _with_texts(signature, position, verdict, cause)
        yield _Anomaly(observed, anomaly.operations, cause.circumstance, position, anomaly.part)


def _with_texts(signature: Failure, position: int, verdict: StoredVerdict, cause: Cause) -> ObservedFailure:
    anomaly = verdict.anomalies[position]
    text = plain(anomaly.text, 1200)
    brief = brief_text(anomaly) + amount_of(anomaly, verdict, cause)
    explanation = _explanation(cause, position)
    return ObservedFailure(
        signature,
        text,
        cause="" if cause.is_missing else explanation,
        returned="returned_ns" in anomaly.details and not signature.rule,
        deleted=bool(anomaly.details.get(MISSED_DELETE)),
        unacknowledged=UNACKNOWLEDGED in anomaly.details,
        events=cause.events if explanation else (),
        brief="" if brief == text else brief,
        after=circumstances_of(anomaly),
        classes=classes_in(circumstances_of(anomaly)),
        has_leader=bool(anomaly.details[HAS_LEADER]) if HAS_LEADER in anomaly.details else None,
        forms=forms_of(anomaly),
        errors=tuple(plain(each, 300) for each in listing(anomaly.details[ERRORS]))
        if ERRORS in anomaly.details
        else None,
        established=plain("".join(claim.text for claim in cause.established), 4000) if explanation else "",
        names_forms=FORMS in anomaly.details,
        limit=limit_of(anomaly),
    )


def limit_of(anomaly: StoredAnomaly) -> Limit | None:
    try:
        return msgspec.convert(anomaly.details[SETTINGS_LIMIT], Limit)
    except (KeyError, msgspec.ValidationError):
        return None


def brief_text(anomaly: StoredAnomaly) -> str:
    """Returns what broke, without the latest fault before a crash or the listing of a cycle's transactions."""
    if how := anomaly.details.get("how"):  # how a server's process ended, such as "exited with code 1"
        ending = f"{anomaly.details.get('node')} {how} {anomaly.details.get('version_change', '')}".strip()
        return plain(": ".join(filter(None, (ending, crash_error(anomaly)))), 1200)
    if anomaly.kind in OLD_INDEX_KINDS:
        why = "That is invalid even if every value is right: such an outdated state can miss a write to this key"
        return plain(f"{anomaly.text}. {why}", 1200)
    text = anomaly.details.get(SEEN) or anomaly.details.get("brief") or anomaly.text
    if UNACKNOWLEDGED in anomaly.details:
        return plain(f"{text}. The write that disappeared was never acknowledged", 1200)
    return plain(text, 1200)


def amount_of(anomaly: StoredAnomaly, verdict: StoredVerdict, cause: Cause | None) -> str:
    """Returns a suffix such as " (one of 40)". A verdict lists few anomalies, so the checker or cause counts them."""
    for result in verdict.checkers:
        count = result.count_of(anomaly.kind) if result.checker == anomaly.checker else 0
        if count > 1:
            text_has_count = result.checker.endswith(QUEUE_CHECKER) and anomaly.kind == "lost"
            return "" if text_has_count else f" (one of {count:,})"
    burst = next((claim for claim in cause.claims if claim.count), None) if cause else None
    return f" (at least {burst.count:,} {plain(burst.fact, 40).replace('-', ' ')})" if burst else ""


def _explanation(cause: Cause, position: int) -> str:
    """Returns the first sentences of a cause, if they apply to the anomaly at this position.

    A known cause applies to all its anomalies. An unknown one can only list the events before its clearest anomaly."""
    applies = cause.is_known or (cause.account and position == cause.anomalies[0])
    if not applies:
        return ""
    return plain(cause.text if cause.brief == cause.claims else "".join(claim.text for claim in cause.brief), 4000)


def observed_failures(verdict: StoredVerdict) -> dict[int, ObservedFailure]:
    """Maps the position of each anomaly to its record, which names no system."""
    return {each.position: _without_system(each.observed) for each in _anomalies(RunInfo(), verdict)}


def observations_in(verdict: StoredVerdict) -> dict[ObservedFailure, list[int]]:
    """Returns what a run shows, each with the positions of its anomalies."""
    records = observed_failures(verdict)
    observations: dict[ObservedFailure, list[int]] = {}
    for position, observed in records.items():
        observations.setdefault(observed.observation, []).append(position)
    for observation, positions in list(observations.items()):
        if all(records[position].deleted for position in positions):
            observations[replace(observation, failure=replace(observation.failure, kind=DELETED_VALUE, lost=False))] = (
                positions
            )
    return observations


def observations_by_failure(verdict: StoredVerdict) -> list[list[ObservedFailure]]:
    """Returns the observations of each failure in a run's summary, the clearest first."""
    observations, symptoms = observations_in(verdict), signatures(RunInfo(), verdict)

    def obscurity(observation: ObservedFailure) -> tuple[object, ...]:
        related = (listing(verdict.anomalies[each].details.get(CANDIDATES)) for each in observations[observation])
        rarities = [RARITY[each] for each in observation.classes]
        is_indirect = not observation.failure.rule, observation.failure.checker != RAFT_POLLS
        return is_indirect, observation.obscurity, len(rarities), min(map(len, related)), rarities

    def of_group(group: FailureGroup) -> list[ObservedFailure]:
        """Other forms than those that the summary shows may have another bug, so they come last."""
        shown = next((forms_of(each) for each in verdict.anomalies if plain(each.text, 1200) == group.text), ())
        own = (each for each in observations if symptoms[observations[each][0]] in group.symptoms)
        return sorted(own, key=lambda each: (each.forms != shown, obscurity(each)))

    return [*map(of_group, failure_groups(RunInfo(), verdict))]


def consequences(observation: ObservedFailure, verdict: StoredVerdict) -> tuple[ObservedFailure, ...]:
    """Returns the anomalies that have a violated invariant or a crash as their cause, without that cause."""
    found = []
    for position, observed in observed_failures(verdict).items() if observation.failure.rule else ():
        alone = failure("", anomaly := verdict.anomalies[position])
        if observed.failure.rule == observation.failure.rule != alone.rule and alone.kind != NODE_FAILED:
            alone = replace(alone, lost=NEVER_RETURNED in anomaly.details)
            found.append(ObservedFailure(alone, returned="returned_ns" in anomaly.details, classes=observed.classes))
    return tuple(dict.fromkeys(found))


def signatures(run: RunInfo, verdict: StoredVerdict) -> dict[int, Failure]:
    """Maps the position of each anomaly in a verdict to its signature."""
    return {anomaly.position: anomaly.observed.failure for anomaly in _anomalies(run, verdict)}


def titles(verdict: StoredVerdict) -> dict[int, str]:
    """Maps the position of each anomaly in a verdict to the title of the failure to which it belongs."""
    groups = failure_groups(RunInfo(), verdict)
    by_symptom = {each: group.title for group in groups for each in group.symptoms}
    by_symptom |= {group.primary: group.title for group in groups}
    return {
        each.position: by_symptom.get(each.observed.failure, each.observed.title)
        for each in _anomalies(RunInfo(), verdict)
    }


def examples_of(wanted: Failure, verdict: StoredVerdict) -> dict[int, ObservedFailure]:
    """Returns the anomalies with a symptom by their positions, the clearest first.

    If some have the wanted trigger, workload or forms, the others are left out. Only the clearest of a cause keeps its
    text."""
    clearest = {position for cause in verdict.causes for position in cause.anomalies[:1]}
    examples, of_class = {}, {}
    for observed, _, _, position, _ in _anomalies(RunInfo(), verdict):
        anomaly = verdict.anomalies[position]
        is_deleted_value = wanted.kind == DELETED_VALUE and anomaly.details.get(MISSED_DELETE)
        if is_deleted_value or observed.failure.symptom == wanted.symptom:
            unexplained = replace(observed, cause="", established="", events=())
            examples[position] = observed if position in clearest else unexplained
            if class_of(observed.after) == wanted.trigger:
                of_class[position] = examples[position]
    found = of_class or examples
    found = {at: each for at, each in found.items() if wanted.rule or each.failure.workload == wanted.workload} or found
    return {at: each for at, each in found.items() if {*wanted.forms} <= {*each.forms}} or found


def texts_by_failure(run: RunInfo, verdict: StoredVerdict) -> dict[Failure, list[str]]:
    """Maps each symptom of a stored run to the texts of all its anomalies, clearest first."""
    texts: dict[Failure, list[str]] = {}
    for anomaly in _anomalies(run, verdict):
        texts.setdefault(anomaly.observed.failure, []).append(anomaly.observed.text)
    return texts


def causes_by_failure(run: RunInfo, verdict: StoredVerdict) -> dict[Failure, str]:
    """Maps each symptom to its cause or, if none is established, to its context."""
    return {each.failure: each.established or each.cause for each, *_ in _anomalies(run, verdict) if each.cause}


# Grouping the symptoms by bug


def failure_groups(run: RunInfo, verdict: StoredVerdict) -> list[FailureGroup]:
    """Groups the anomalies of one run by bug: first the unexpected ones, and then those of each `--expected` pattern.

    1. An anomaly with a violated invariant starts as a group of its own. The others are grouped if they are related.
    2. Groups with the same key are merged.
    3. Groups that are only consequences of a crash or a stall are folded into it."""
    by_pattern: dict[str, list[_Anomaly]] = {"": []}
    for anomaly in _anomalies(run, verdict):
        by_pattern.setdefault(anomaly.observed.failure.pattern, []).append(anomaly)
    result = []
    for anomalies in by_pattern.values():
        groups = [FailureGroup((anomaly.observed,)) for anomaly in anomalies if anomaly.observed.failure.rule]
        others = [anomaly for anomaly in anomalies if not anomaly.observed.failure.rule]
        for part in dict.fromkeys(anomaly.part for anomaly in others):  # nothing relates those of two clusters
            groups += _group_related([anomaly for anomaly in others if anomaly.part == part])
        result += sorted(_fold_consequences(merge_groups(groups)), key=lambda group: bool(group.evidence[0].limit))
    return result


def _group_related(anomalies: Sequence[_Anomaly]) -> list[FailureGroup]:
    """Groups the anomalies that share a circumstance or a wrong operation, directly or through others.

    The last operation of an anomaly is the one that went wrong. So the anomalies with the operations [1, 5] and [5, 9]
    are related, but [1, 5] and [1, 7] are not: one acknowledged write can be the witness for two unrelated bugs."""
    # Anomalies in values are easier to understand than anomalies in log indexes, so they come first and name a group.
    anomalies = sorted(anomalies, key=lambda anomaly: anomaly.observed.failure.checker in INDEX_CHECKERS)
    ending_with = {max(anomaly.operations): index for index, anomaly in enumerate(anomalies) if anomaly.operations}
    with_circumstance = {anomaly.circumstance: index for index, anomaly in enumerate(anomalies)}
    labels = list(range(len(anomalies)))  # anomalies with the same label are in the same group
    for index, anomaly in enumerate(anomalies):
        related = [ending_with[operation] for operation in anomaly.operations if operation in ending_with]
        if anomaly.circumstance:
            related.append(with_circumstance[anomaly.circumstance])
        if merged_labels := {labels[other] for other in related} - {labels[index]}:
            labels = [labels[index] if label in merged_labels else label for label in labels]
    groups: dict[int, list[ObservedFailure]] = {}
    for label, anomaly in zip(labels, anomalies, strict=True):
        groups.setdefault(label, []).append(anomaly.observed)
    return [FailureGroup(tuple(symptoms)) for symptoms in groups.values()]


def combine_groups(groups: Iterable[FailureGroup]) -> FailureGroup:
    """Returns a group with all the symptoms, named after the first."""
    evidence: dict[Failure, ObservedFailure] = {}
    for group in groups:
        for observed in group.evidence:
            if evidence.setdefault(observed.failure, observed).limit and not observed.limit:
                evidence[observed.failure] = observed  # a loss by design must not stand for one that is not
        if not group.evidence[0].limit:  # nor may it if another checker has noticed that one
            primary = next(iter(evidence))
            evidence[primary] = replace(evidence[primary], limit=None)
    return FailureGroup(tuple(evidence.values()))


def merge_groups(groups: Iterable[FailureGroup]) -> list[FailureGroup]:
    """Merges the groups with the same key, in order of first appearance.

    A group without a violated invariant is dropped if another makes it redundant."""
    by_key: dict[BugKey, list[FailureGroup]] = {}
    for group in groups:
        by_key.setdefault(group.key, []).append(group)
    merged = [*map(combine_groups, by_key.values())]
    redundant = redundant_groups(merged)
    return [group for position, group in enumerate(merged) if position not in redundant]


def redundant_groups(groups: Sequence[FailureGroup]) -> dict[int, int]:
    """Maps the position of each group that another makes redundant to the position of one that remains."""
    replaced_by: dict[int, int] = {}
    for position in reversed(range(len(groups))):
        if groups[position].primary.rule:
            continue
        others = (other for other in range(len(groups)) if other != position and other not in replaced_by)
        kept = next((other for other in others if _makes_redundant(groups[other], groups[position])), None)
        if kept is not None:
            replaced_by = {each: kept if by == position else by for each, by in replaced_by.items()} | {position: kept}
    return replaced_by


def _makes_redundant(kept: FailureGroup, dropped: FailureGroup) -> bool:
    # A violation that polls have shown already has its consequences. Any other may be a second bug.
    if (dropped.cause and not kept.cause) or kept.primary.checker == RAFT_POLLS:
        return False
    if kept.evidence[0].limit and not dropped.evidence[0].limit:
        return False
    # Sharing some symptoms is not enough: stale reads and lost writes both make log indexes go back.
    return is_same(kept, dropped) and all(has_symptom(kept, symptom) for symptom in dropped.symptoms)


def is_simulated_stall(symptom: Failure) -> bool:
    """Returns True if the simulator found that the cluster made no progress."""
    return symptom.checker == SIMULATION and symptom.kind == "liveness"


def _fold_consequences(groups: Sequence[FailureGroup]) -> list[FailureGroup]:
    """Folds the stalls and failed final checks of one run into its crash, or else into its first stall.

    A node that cannot restart keeps the cluster from healing, and a cluster that is stuck fails every later check."""
    stalls = [group for group in groups if is_simulated_stall(group.primary)]
    crashes = [group for group in groups if group.primary.rule == CRASH]
    if not crashes and not stalls:
        return [*groups]
    root = crashes[0] if crashes else stalls[0]

    def is_consequence(group: FailureGroup) -> bool:
        if group is root or group.primary.pattern != root.primary.pattern:
            return False
        return is_simulated_stall(group.primary) or group.primary.kind == "quiescence"  # a failed final check

    combined = combine_groups([root, *filter(is_consequence, groups)])
    return [combined if group is root else group for group in groups if not is_consequence(group)]


def flatten_groups(groups: Iterable[FailureGroup]) -> tuple[ObservedFailure, ...]:
    """Converts the groups of one run to the list of symptoms that journals store."""
    symptoms = []
    for number, group in enumerate(groups, start=1):
        for position, observed in enumerate(group.evidence):
            kept = observed if position == 0 else replace(observed, cause="", established="", events=())
            symptoms.append(replace(kept, group=number))
    return tuple(symptoms)


def failures_in(verdict: StoredVerdict, system: str = "") -> tuple[ObservedFailure, ...]:
    """Returns the failures of a run as journals store them. Each of its `observations_in` has a record."""
    if not verdict.anomalies:
        return ()
    anomalies: dict[Failure, list[ObservedFailure]] = {}
    for observed in observed_failures(verdict).values():
        anomalies.setdefault(observed.failure, []).append(observed)
    symptoms = {group: [*map(_without_system, group.evidence)] for group in failure_groups(RunInfo(), verdict)}
    listed = {each.failure for evidence in symptoms.values() for each in evidence}
    for signature, (example, *_) in anomalies.items():
        if signature not in listed:  # its group was redundant, but it may still be a failure that another run has shown
            candidates = [group for group in symptoms if group.primary.pattern == signature.pattern]
            named = replace(signature, system=candidates[0].primary.system)
            symptoms[max(candidates, key=lambda group: has_symptom(group, named))].append(example)
    groups = []
    for evidence in symptoms.values():
        records = [record for symptom in evidence for record in _variations(symptom, anomalies[symptom.failure])]
        groups.append(
            FailureGroup(tuple(replace(each, failure=replace(each.failure, system=system)) for each in records))
        )
    return flatten_groups(groups)


def _without_system(observed: ObservedFailure) -> ObservedFailure:
    return replace(observed, failure=replace(observed.failure, system=""))


def _variations(symptom: ObservedFailure, anomalies: Sequence[ObservedFailure]) -> list[ObservedFailure]:
    """Returns the record of a symptom, and one for each of its `anomalies` that differs in more than its text."""
    alike: dict[tuple[object, ...], list[ObservedFailure]] = {}
    for each in (symptom, *anomalies):
        alike.setdefault((each.after, each.observation), []).append(each)
    # A limit counts only if it explains all anomalies that came after the same faults.
    unexplained = {each.after for each in anomalies if not each.limit}
    records, deleted = [], []
    for example, *others in alike.values():
        record = replace(example, limit=None) if example.after in unexplained else example
        records.append(record)
        if all(each.deleted for each in (example, *others)):  # checkers have several names for that
            deleted.append(replace(record, failure=replace(record.failure, kind=DELETED_VALUE, lost=False)))
    return records + deleted


def restore_groups(symptoms: Iterable[ObservedFailure]) -> list[FailureGroup]:
    """Undoes `flatten_groups`."""
    groups: dict[int, list[ObservedFailure]] = {}
    for observed in symptoms:
        groups.setdefault(observed.group, []).append(observed)
    return [FailureGroup(tuple(evidence)) for evidence in groups.values()]

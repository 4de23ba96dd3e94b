"""Reads the findings of a run on real nodes from its verdict, each with the episode that it followed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.verdict import Result
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.trials.trial import findings_in, shortfalls, unknown_reasons
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import DELETED_VALUE, Failure, Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.same_failure import observed_failures
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, decode_verdict

MANY_WRONG_READS: Final = 100
"""A node that has served this many wrong reads is in a state that lasts."""


def real_findings(script: Script, verdict: Mapping[str, Any], results: Sequence[Result]) -> list[ObservedFailure]:
    """Returns a record for each symptom of a run under each of its circumstances, with the episode that it followed."""
    stored = decode_verdict(verdict)
    records = observed_failures(stored)
    a_checker_gave_up = bool(unknown_reasons(results)) and not shortfalls(results)
    findings = []
    for symptom in findings_in(verdict):
        positions = [position for position, each in records.items() if each.failure == symptom.failure]
        observed = [records[position] for position in positions]
        common = replace(
            symptom,
            has_leader=next((each.has_leader for each in observed if each.has_leader is not None), None),
            names_forms=any(each.names_forms for each in observed),
            hides_others=a_checker_gave_up or _has_lasting_effect(symptom.failure, positions, stored),
        )
        variants = []
        for after in dict.fromkeys(each.after for each in observed):
            alike = [position for position in positions if records[position].after == after]
            variant = _with_suspect(common, [stored.anomalies[position] for position in alike], script)
            variants += _for_each_set_of_forms(variant, [records[position] for position in alike])
        findings += variants
        if all(each.deleted for each in observed):  # a second symptom; see bugs.py
            deleted_value = replace(symptom.failure, kind=DELETED_VALUE, lost=False)
            findings += [replace(variant, failure=deleted_value) for variant in variants]
    return findings


def _for_each_set_of_forms(symptom: ObservedFailure, alike: Sequence[ObservedFailure]) -> list[ObservedFailure]:
    """`alike` are its anomalies under one set of circumstances. A limit counts only if it explains them all."""
    last = alike[-1]
    limit = last.limit if all(each.limit for each in alike) else None
    sets_of_forms = dict.fromkeys(each.forms for each in alike if each.names_forms) or [()]
    return [
        replace(symptom, after=last.after, classes=last.classes, limit=limit, forms=forms) for forms in sets_of_forms
    ]


def _first_suspect_episode(anomalies: Sequence[StoredAnomaly], script: Script) -> int | None:
    suspect_faults = {scripted_id(str(anomaly.details.get(triggers.SUSPECT))) for anomaly in anomalies}
    for position, episode in enumerate(script.numbered().episodes):
        if suspect_faults.intersection(fault.id for fault in episode.faults):
            return position
    return None


def _with_suspect(symptom: ObservedFailure, anomalies: Sequence[StoredAnomaly], script: Script) -> ObservedFailure:
    episode = _first_suspect_episode(anomalies, script)
    if episode is None:
        return symptom
    own_faults = {fault.id for fault in script.numbered().episodes[episode].faults}
    candidates = filter(None, (anomaly.details.get(triggers.CANDIDATES) for anomaly in anomalies))
    has_one_suspect = any(own_faults.issuperset(map(scripted_id, ids)) for ids in candidates)
    return replace(symptom, episode=episode, has_one_suspect=has_one_suspect)


def _has_lasting_effect(failure: Failure, anomaly_positions: Sequence[int], verdict: StoredVerdict) -> bool:
    """Returns True for a crash, an outage or a violation that ends the run, and for wrong data that a node kept
    serving."""
    if harm_of(failure) is not Harm.WRONG_DATA or failure.checker == RAFT_POLLS:
        return True
    causes = [cause for cause in verdict.causes if set(cause.anomalies).intersection(anomaly_positions)]
    return any((claim.count or 0) >= MANY_WRONG_READS for cause in causes for claim in cause.claims)

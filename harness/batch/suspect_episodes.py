"""Adds to the failures of a run on real nodes the episode that each followed, and whether it may hide others."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import DELETED_VALUE, Failure, Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.same_failure import observed_failures
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict

MANY_WRONG_READS: Final = 100
"""A node that has served this many wrong reads is in a state that lasts."""


def with_suspects(
    failures: Sequence[ObservedFailure], verdict: StoredVerdict, script: Script, *, has_given_up: bool
) -> tuple[ObservedFailure, ...]:
    """Takes the failures of a run that has played the `script`. `has_given_up` is True if one of its checkers has."""
    records = observed_failures(verdict)
    annotated = []
    for symptom in failures:
        positions = [position for position, each in records.items() if _is_reported_as(symptom.failure, each)]
        hides_others = has_given_up or _has_lasting_effect(symptom.failure, positions, verdict)
        alike = [verdict.anomalies[position] for position in positions if records[position].after == symptom.after]
        annotated.append(_with_suspect(replace(symptom, hides_others=hides_others), alike, script))
    return tuple(annotated)


def _is_reported_as(failure: Failure, anomaly: ObservedFailure) -> bool:
    if failure.kind == DELETED_VALUE:
        return anomaly.deleted and anomaly.failure.qualified_checker == failure.qualified_checker
    return anomaly.failure == failure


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

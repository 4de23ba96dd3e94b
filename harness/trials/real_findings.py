"""Reads the findings of a run on real nodes from its verdict, each with the episode that it followed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.verdict import Result
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.trials.reach import faults_by_episode
from raftstorm.harness.trials.trial import (
    Finding,
    Suspect,
    findings_in,
    shortfalls,
    unknown_reasons,
)
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import DELETED_VALUE, Failure, Harm, harm_of
from raftstorm.results.analysis.same_failure import observed_failures
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, decode_verdict

MANY_WRONG_READS: Final = 100
"""A node that has served this many wrong reads is in a state that lasts."""


def real_findings(script: Script, verdict: Mapping[str, Any], results: Sequence[Result]) -> list[Finding]:
    """Returns the symptoms of a run, each with its circumstances and the episode that it followed."""
    stored = decode_verdict(verdict)
    records = observed_failures(stored)
    a_checker_gave_up = bool(unknown_reasons(results)) and not shortfalls(results)
    findings = []
    for bare_finding in findings_in(verdict):
        positions = [position for position, each in records.items() if each.failure == bare_finding.failure]
        observed = [records[position] for position in positions]
        anomalies = [stored.anomalies[position] for position in positions]
        unexplained = {each.after for each in observed if not each.limit}
        finding = msgspec.structs.replace(
            bare_finding,
            after=tuple(dict.fromkeys(each.after for each in observed)),
            suspects=tuple(_suspects(anomalies, script)),
            has_leader=next((each.has_leader for each in observed if each.has_leader is not None), None),
            forms=tuple(dict.fromkeys((each.after, each.forms) for each in observed if each.names_forms)),
            limits=tuple(
                {each.after: each.limit for each in observed if each.limit and each.after not in unexplained}.items()
            ),
            hides_others=a_checker_gave_up or _has_lasting_effect(bare_finding.failure, positions, stored),
        )
        findings.append(finding)
        if observed and all(each.deleted for each in observed):
            findings.append(
                msgspec.structs.replace(finding, kind=DELETED_VALUE, lost=False)
            )  # a second symptom; see bugs.py
    return findings


def _first_suspect_episode(anomalies: Sequence[StoredAnomaly], script: Script) -> int | None:
    suspect_faults = {scripted_id(str(anomaly.details.get(triggers.SUSPECT))) for anomaly in anomalies}
    for position, episode in enumerate(faults_by_episode(script)):
        if suspect_faults.intersection(episode.fault_ids):
            return position
    return None


def _suspects(anomalies: Sequence[StoredAnomaly], script: Script) -> Iterator[Suspect]:
    for after in dict.fromkeys(map(triggers.circumstances_of, anomalies)):
        alike = [anomaly for anomaly in anomalies if triggers.circumstances_of(anomaly) == after]
        if (episode := _first_suspect_episode(alike, script)) is not None:
            own_faults = set(faults_by_episode(script)[episode].fault_ids)
            candidates = filter(None, (anomaly.details.get(triggers.CANDIDATES) for anomaly in alike))
            yield Suspect(after, episode, any(own_faults.issuperset(map(scripted_id, ids)) for ids in candidates))


def _has_lasting_effect(failure: Failure, anomaly_positions: Sequence[int], verdict: StoredVerdict) -> bool:
    """Returns True for a crash, an outage or a violation that ends the run, and for wrong data that a node kept
    serving."""
    if harm_of(failure) is not Harm.WRONG_DATA or failure.checker == RAFT_POLLS:
        return True
    causes = [cause for cause in verdict.causes if set(cause.anomalies).intersection(anomaly_positions)]
    return any((claim.count or 0) >= MANY_WRONG_READS for cause in causes for claim in cause.claims)

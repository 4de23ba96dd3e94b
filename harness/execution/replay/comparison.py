"""Compares replays with the recorded run: did the same failure come back, and was the same code tested?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import FailureGroup, failure_groups
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import (
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import mapping, plain

_PROVENANCE: Final = {"system": "system", "commit": "tested commit", "version": "server version"}
"""Fields of `tested` in run.json, and what warnings call them."""


class Recurrence(msgspec.Struct):
    """A failure and the number of replays that showed it."""

    failure: str
    runs: int
    id: str


class Comparison(msgspec.Struct, kw_only=True):
    """The outcome of a replay compared with the recorded run. It appears as `replay` in the JSON output."""

    source: str
    recorded_verdict: str | None
    runs: int
    inconclusive: int
    reproduced: bool
    """True if any recorded failure came back. Expected failures count only if the recording has no other."""
    failures: list[Recurrence]
    new_failures: list[Recurrence]
    identical: bool | None
    """Whether the history, traces and logs equal the recorded ones. None unless both runs were simulated."""
    warnings: list[str]

    def lines(self) -> Iterator[str]:
        """Yields the conclusion for the terminal."""
        yield from (f"Warning: {warning}" for warning in self.warnings)
        for each in self.failures:
            absent = (
                "Did not recur, but the replay is inconclusive" if self.inconclusive == self.runs else "Did not recur"
            )
            yield f"{'Reproduced' if each.runs else absent}{self._frequency(each)}: {each.failure}"
        if not self.failures:
            yield f"The recorded run was {self.recorded_verdict or 'never checked'}: it has no failure to reproduce."
        for each in self.new_failures:
            yield f"New failure{self._frequency(each)}: {each.failure}"
        if self.inconclusive and self.runs > 1:
            yield f"Inconclusive runs: {self.inconclusive} of {self.runs}."
        if self.identical is not None:
            yield f"The simulation {'is identical to' if self.identical else 'differs from'} the recording."
        elif self.failures and not self.reproduced and self.runs == 1:
            yield "Timing varies on real nodes: --runs 10 shows how often a failure recurs."

    def _frequency(self, recurrence: Recurrence) -> str:
        return f" ({recurrence.runs} of {self.runs} runs)" if self.runs > 1 else ""


def compare_replays(
    source: str,
    recorded_run: Mapping[str, Any],
    recorded_verdict: Mapping[str, Any],
    verdicts: Sequence[Mapping[str, Any]],
    scheduled_faults: int = 0,
) -> Comparison:
    """Compares the replays' verdicts with the recorded one, which is empty if the run was never checked."""
    known = list(failure_groups(recorded_run, recorded_verdict))
    recorded_count = len(known)
    # Signatures include the system's name. Using the recorded one lets a renamed copy of the system match.
    replayed = [failure_groups(recorded_run, verdict) for verdict in verdicts]
    runs = [RunFolder(Path(each["run"])).run() for each in verdicts if each.get("run") and not each.get("not_kept")]
    # A known crash must not pass for the unexpected one that was fixed.
    same_patterns = all(_patterns(run) == _patterns(recorded_run) for run in runs)
    is_same = FailureGroup.is_same if same_patterns else FailureGroup.matches
    for group in (group for groups in replayed for group in groups):
        if not any(is_same(group, other) for other in known):
            known.append(group)
    counts = [
        Recurrence(
            _title(group), sum(any(is_same(group, other) for other in groups) for groups in replayed), group.primary.id
        )
        for group in known
    ]
    recorded = counts[:recorded_count]
    unexpected = [count for count, group in zip(recorded, known, strict=False) if not group.primary.pattern]
    name = "portable_digest" if mapping(recorded_run.get("simulation")).get("portable_digest") else "digest"
    simulations = [mapping(run.get("simulation")) for run in (recorded_run, *runs)]
    digests = {simulation.get(name) or simulation.get("digest") for simulation in simulations}
    identical = len(digests) == 1 if runs and None not in digests else None
    warnings = list(_provenance_warnings(recorded_run, runs[0], identical)) if runs else []
    effective = min(decode_verdict(verdict).effective_faults for verdict in verdicts)
    if effective < scheduled_faults and not identical:
        where = " in one run" if len(verdicts) > 1 else ""
        reasons = [kind.reason for each in verdicts for kind in decode_verdict(each).faults or () if kind.reason]
        why = f" ({plain(reasons[0], 120)})" if reasons else ""
        warnings.append(f"only {effective} of {scheduled_faults} scheduled faults took effect{where}{why}.")
    return Comparison(
        source=source,
        recorded_verdict=plain(recorded_verdict["verdict"], 20) if "verdict" in recorded_verdict else None,
        runs=len(verdicts),
        inconclusive=sum(verdict["verdict"] == Verdict.UNKNOWN for verdict in verdicts),
        reproduced=any(count.runs for count in unexpected or recorded),
        failures=recorded,
        new_failures=counts[recorded_count:],
        identical=identical,
        warnings=warnings,
    )


def _patterns(run: Mapping[str, Any]) -> Any:
    return mapping(run.get("options")).get("expected") or []


def _title(group: FailureGroup) -> str:
    return f"{group.title} (expected)" if group.primary.pattern else group.title


def _image_ids(run: Mapping[str, Any]) -> str:
    ids = {str(mapping(image).get("id")) for image in mapping(run.get("images")).values()}
    return ", ".join(each.removeprefix("sha256:")[:12] for each in sorted(ids))


def _provenance_warnings(
    recorded: Mapping[str, Any], replay: Mapping[str, Any], identical: bool | None
) -> Iterator[str]:
    before, now = mapping(recorded.get("tested")), mapping(replay.get("tested"))
    versions = [("raftstorm version", recorded.get("version"), replay.get("version"))]
    versions += [(label, before.get(field), now.get(field)) for field, label in _PROVENANCE.items()]
    versions.append(("image", _image_ids(recorded), _image_ids(replay)))
    for label, old, new in versions:
        if old and old != new:
            width = 12 if label == _PROVENANCE["commit"] else 80
            yield f"the {label} differs: recorded {plain(old)[:width]}, now {plain(new or 'unknown')[:width]}."
    if not identical and before.get("commit") == now.get("commit") and False in (before.get("clean"), now.get("clean")):
        yield "the tested sources may differ, because of uncommitted changes."

"""Compares replays with the recorded run: did the same failure come back, and was the same code tested?"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.errors import HistoryError
from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.real.attempt import write_for_other_failure
from raftstorm.harness.shrink.replay.baselines import distinct_failures
from raftstorm.harness.shrink.replay.confirmation import answer
from raftstorm.harness.shrink.replay.variant_search import VariantSearch
from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    compare,
    is_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.fixes import Answer
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import (
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import plain

_PROVENANCE: Final = {"system": "system", "commit": "tested commit", "version": "server version"}
"""Fields of `tested` in run.json, and what warnings call them."""
_FRAME_DIRECTORY: Final = re.compile(r'^  File ".*/', re.MULTILINE)
"""The directory in a line of a traceback, which differs in another checkout."""


class Recurrence(msgspec.Struct, omit_defaults=True):
    """A failure and the number of replays that showed it."""

    failure: str
    runs: int
    id: str
    answer: Answer | None = None
    """Only for a recorded failure on real nodes, or one that variants of its simulation have searched for."""
    shrink_command: str = ""
    """Only for a new failure that the same test has shown on the same build, instead of the recorded ones."""
    reproducer: str = ""
    """If that test is a reproducer, and has shown it more than once: the same test, measured for this failure."""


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

    @property
    def needs_search(self) -> bool:
        """True if a simulated replay has passed, but may only have missed the failure."""
        return bool(self.failures) and not (self.reproduced or self.new_failures or self.identical)

    def lines(self, command: str = "") -> Iterator[str]:
        """Yields the conclusion for the terminal. `command` repeats the replay, and has no --runs."""
        yield from (f"Warning: {warning}" for warning in self.warnings)
        for each in self.failures:
            if each.answer:
                yield each.answer.describe(each.failure)
                continue
            absent = (
                "Did not recur, but the replay is inconclusive" if self.inconclusive == self.runs else "Did not recur"
            )
            yield f"{'Reproduced' if each.runs else absent}{self._frequency(each)}: {each.failure}"
        if not self.failures:
            yield f"The recorded run was {self.recorded_verdict or 'never checked'}: it has no failure to reproduce."
        for each in self.new_failures:
            yield f"Another failure{self._frequency(each)}: {each.failure}"
            may_be_one = "  No change of the test or the build was detected, so the two may be one bug."
            if each.reproducer:
                yield f"{may_be_one} After a fix:\n  {command_for('run', Path(each.reproducer))}"
            elif each.shrink_command:
                yield f"{may_be_one} To measure it:\n  {each.shrink_command}"
        if self.inconclusive and self.runs > 1:
            yield f"Inconclusive runs: {self.inconclusive} of {self.runs}."
        if self.identical is not None:
            yield f"The simulation {'is identical to' if self.identical else 'differs from'} the recording."
        if self.identical is False and any(not (each.runs or each.answer) for each in self.failures):
            yield "So a failure that did not recur need not be fixed."
        if needed := max((each.answer.runs_needed for each in self.failures if each.answer), default=0):
            yield f"To find out: {command} --runs {needed}"

    def _frequency(self, recurrence: Recurrence) -> str:
        return f" ({recurrence.runs} of {self.runs} runs)" if self.runs > 1 else ""


def compare_replays(
    source: str,
    recorded_run: RunInfo,
    recorded_verdict: Mapping[str, Any],
    verdicts: Sequence[Mapping[str, Any]],
    scheduled_faults: int = 0,
) -> Comparison:
    """Compares the replays' verdicts with the recorded one, which is empty if the run was never checked."""
    replays = [RunFolder(Path(each["run"])) for each in verdicts if each.get("run") and not each.get("not_kept")]
    runs = [replay.info() for replay in replays]
    # A known crash must not pass for the unexpected one that was fixed.
    same_patterns = all(_patterns(run) == _patterns(recorded_run) for run in runs)
    enough = Likeness.SAME if same_patterns else Likeness.MAYBE
    recorded = list(failure_groups(recorded_run, decode_verdict(recorded_verdict)))
    # Signatures include the system's name. Using the recorded one lets a renamed copy of the system match.
    replayed = [failure_groups(recorded_run, decode_verdict(verdict)) for verdict in verdicts]
    unexpected = [group for group in recorded if not group.primary.pattern]
    identical = _are_identical(RunFolder(Path(source)), recorded_run, replays)
    warnings = list(_provenance_warnings(recorded_run, runs[0], identical)) if runs else []
    if not identical:
        warnings += _fault_warnings(verdicts, scheduled_faults)
    return Comparison(
        source=source,
        recorded_verdict=plain(recorded_verdict["verdict"], 20) if "verdict" in recorded_verdict else None,
        runs=len(verdicts),
        inconclusive=sum(verdict["verdict"] == Verdict.UNKNOWN for verdict in verdicts),
        reproduced=any(_recurrence(group, replayed, enough).runs for group in unexpected or recorded),
        failures=[_recurrence(group, replayed, enough) for group in recorded],
        new_failures=[_recurrence(group, replayed, enough) for group in _new_groups(recorded, replayed, enough)],
        identical=identical,
        warnings=warnings,
    )


def with_answers(
    comparison: Comparison,
    baselines: Sequence[Baseline],
    verdicts: Sequence[Mapping[str, Any]],
    attempts: Sequence[FinishedRun],
    earlier: Sequence[FinishedRun],
    reproducer: Script | None = None,
) -> Comparison:
    """Judges the failures of a comparison as those of real nodes, where a run may pass by chance.

    If the runs were those of a reproducer, `reproducer` is its script."""

    def recurrence(observation: ObservedFailure, repeats: Repeats, result: Answer | None = None) -> Recurrence:
        runs = sum(any(is_same(observation, seen, repeats) for seen in attempt.observations) for attempt in attempts)
        return Recurrence(observation.description, runs, observation.failure.id, result)

    recorded = [baseline.observation for baseline in baselines]
    repeats = Repeats.SCENARIO if any(each.scenarios for each in baselines) else Repeats.TEST
    unexpected = [each for each in recorded if not each.failure.pattern]
    others = distinct_failures([*map(decode_verdict, verdicts)], recorded)
    reproduced = any(recurrence(each, repeats).runs for each in unexpected or recorded)
    failures = [recurrence(each.observation, repeats, answer(each, attempts, earlier)) for each in baselines]
    new_failures = [recurrence(each, repeats) for each in others]
    is_unchanged = all(_is_repetition(each, baseline) for each in attempts for baseline in baselines)
    if baselines and is_unchanged and not reproduced:
        for observation, new in zip(others, new_failures, strict=True):
            folder = _run_with(observation, verdicts)
            new.shrink_command = replay_command(folder.path, command="shrink") if folder else ""
            if folder and reproducer is not None and new.runs > 1:
                with suppress(StoreError):  # no error may replace the verdict
                    rate = Rate(new.runs, len(attempts))
                    new.reproducer = str(write_for_other_failure(folder, reproducer, observation, rate))
    return msgspec.structs.replace(comparison, reproduced=reproduced, failures=failures, new_failures=new_failures)


def _is_repetition(attempt: FinishedRun, baseline: Baseline) -> bool:
    now, then = attempt.fingerprint, baseline.fingerprint
    return (now.test, now.sources) == (then.test, then.sources) and not now.changes_since(then)


def _run_with(failure: ObservedFailure, verdicts: Sequence[Mapping[str, Any]]) -> RunFolder | None:
    """Returns a stored run in which this is the first failure, and so the one that `shrink` keeps."""
    for verdict in verdicts:
        if not verdict.get("not_kept") and distinct_failures([decode_verdict(verdict)])[:1] == [failure]:
            return RunFolder(Path(verdict["run"]))
    return None


def with_search(comparison: Comparison, search: VariantSearch) -> Comparison:
    """Adds what the variants of a simulation have shown."""
    answers = {_title(failure): search.answer(failure) for failure in search.failures}
    failures = [msgspec.structs.replace(each, answer=answers.get(each.failure)) for each in comparison.failures]
    return msgspec.structs.replace(comparison, failures=failures)


def _new_groups(
    recorded: Sequence[FailureGroup], replayed: Sequence[Sequence[FailureGroup]], enough: Likeness
) -> list[FailureGroup]:
    """Returns the failures that only the replays have, each once."""
    new: list[FailureGroup] = []
    for groups in replayed:
        for group in groups:
            if not any(compare(group, other) >= enough for other in (*recorded, *new)):
                new.append(group)
    return new


def _recurrence(group: FailureGroup, replayed: Sequence[Sequence[FailureGroup]], enough: Likeness) -> Recurrence:
    runs = sum(any(compare(group, other) >= enough for other in groups) for groups in replayed)
    return Recurrence(_title(group), runs, group.primary.id)


def _are_identical(recorded: RunFolder, recorded_run: RunInfo, replays: Sequence[RunFolder]) -> bool | None:
    """Compares simulations. Returns None unless all runs are simulations that came to their end."""
    if any(folder.is_list for folder in (recorded, *replays)):  # its digest is only that of its first cluster
        return None
    digests = [_digest(run) for run in (recorded_run, *(replay.info() for replay in replays))]
    if not replays or None in digests:
        return None
    if len(set(digests)) == 1:
        return True
    # A digest also covers what another installation words differently.
    return all(_have_same_records(recorded, replay) for replay in replays)


def _digest(run: RunInfo) -> str | None:
    return str(run.simulation.digest) if run.simulation and run.simulation.digest else None


def _have_same_records(recorded: RunFolder, replay: RunFolder) -> bool:
    readers = (_events, RunFolder.statuses, RunFolder.traces, _logs)
    try:
        return all(read(recorded) == read(replay) for read in readers)
    except (StoreError, HistoryError):  # a replay needs only run.json, so the other files may be damaged
        return False


def _events(folder: RunFolder) -> list[object]:
    """Returns the history without the descriptions of faults. Their effects show in the other records."""
    return [(event.time, event.f) if event.process == NEMESIS else event for event in folder.history().events]


def _logs(folder: RunFolder) -> dict[str, str]:
    return {node: _FRAME_DIRECTORY.sub("", text) for node, text in folder.logs().items()}


def _fault_warnings(verdicts: Sequence[Mapping[str, Any]], scheduled_faults: int) -> Iterator[str]:
    decoded = [decode_verdict(verdict) for verdict in verdicts]
    effective = min(verdict.effective_faults for verdict in decoded)
    if effective < scheduled_faults:
        where = " in one run" if len(verdicts) > 1 else ""
        reasons = [kind.reason for verdict in decoded for kind in verdict.faults or () if kind.reason]
        why = f" ({plain(reasons[0], 120)})" if reasons else ""
        yield f"only {effective} of {scheduled_faults} scheduled faults took effect{where}{why}."


def _patterns(run: RunInfo) -> Any:
    return run.options.get("expected") or []


def _title(group: FailureGroup) -> str:
    return f"{group.title} (expected)" if group.primary.pattern else group.title


def _image_ids(run: RunInfo) -> str:
    return ", ".join(each.removeprefix("sha256:")[:12] for each in sorted({*run.image_ids.values()}))


def _provenance_warnings(recorded: RunInfo, replay: RunInfo, identical: bool | None) -> Iterator[str]:
    before, now = recorded.tested, replay.tested
    versions = [("raftstorm version", recorded.version, replay.version)]
    versions += [(label, before.get(field), now.get(field)) for field, label in _PROVENANCE.items()]
    versions.append(("image", _image_ids(recorded), _image_ids(replay)))
    for label, old, new in versions:
        if old and old != new:
            width = 12 if label == _PROVENANCE["commit"] else 80
            yield f"the {label} differs: recorded {plain(old)[:width]}, now {plain(new or 'unknown')[:width]}."
    if not identical and before.get("commit") == now.get("commit") and False in (before.get("clean"), now.get("clean")):
        where = "now" if before.get("clean") is not False else "when the run was recorded"
        yield f"the tested sources may differ, because of uncommitted changes {where}."

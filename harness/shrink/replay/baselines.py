"""Reads the `Baseline` of each failure that a run or a reproducer has shown."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.raft.scenario_log import Ending, Play, violated_in
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.loading import REPRODUCES
from raftstorm.harness.provenance.stored_code import IMAGES_SIGNATURE, trusted_images
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.results.analysis.failure_signature import Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.likeness import Repeats, is_same
from raftstorm.results.analysis.list_verdict import failing_parts
from raftstorm.results.analysis.same_failure import consequences, observations_by_failure, observations_in
from raftstorm.results.analysis.sent_requests import FORMS
from raftstorm.results.analysis.triggers import FAILED_BY
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.finished_run import Conditions, FinishedRun
from raftstorm.results.storage.format_versions import unsupported_format
from raftstorm.results.storage.migration.reproducers import FORMAT, migrate_baseline
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import whole


def stored_baseline(content: Mapping[str, Any], name: str) -> Baseline | None:
    """Reads what a reproducer, or the run.json of a shrunk run, was made for. Raises BadInput."""
    if REPRODUCES not in content:
        return None
    try:
        table = msgspec.convert(content[REPRODUCES], dict[str, Any])
        if reason := unsupported_format(name, table.get("format"), FORMAT, writer=None):
            raise BadInput(reason)
        return msgspec.convert(migrate_baseline(table), Baseline)
    except msgspec.ValidationError as error:
        raise BadInput(f"`{REPRODUCES}` in {name} is invalid ({error}): remove it, or shrink again.") from error


def baselines_of(folder: RunFolder) -> list[Baseline]:
    """Returns the failure for which a run was shrunk, or else each of its failures with each class of trigger."""
    if folder.is_list:
        return _baselines_of_list(folder)
    run = folder.run()
    if stored := stored_baseline(run, "run.json"):
        return [replace(stored, build=run)]
    return [baseline_of(each, folder) for each in distinct_failures([folder.stored_verdict()])]


def _baselines_of_list(folder: RunFolder) -> list[Baseline]:
    baselines: list[Baseline] = []
    for part in failing_parts(folder):
        new = distinct_failures([part.stored_verdict()], [each.observation for each in baselines])
        baselines += [baseline_of(each, part) for each in new]
    return baselines


def baseline_of(observation: ObservedFailure, folder: RunFolder) -> Baseline:
    info, verdict = folder.info(), folder.stored_verdict()
    baseline = baseline_in(observation, verdict, finished_run(verdict, folder), info)
    images = {name: {"id": image} for name, image in trusted_images(info).items()}
    if not images:
        return baseline
    return replace(baseline, build={"images": images, "tested": {IMAGES_SIGNATURE: info.tested[IMAGES_SIGNATURE]}})


def baseline_in(observation: ObservedFailure, verdict: StoredVerdict, run: FinishedRun, info: RunInfo) -> Baseline:
    """Takes what has been read of a run with the failure."""
    shown = observations_in(verdict)
    alike = (each for each in shown if is_same(observation, each, Repeats.TEST))
    positions = shown.get(observation) or [at for each in alike for at in shown[each]]
    anomalies = [verdict.anomalies[position] for position in positions]
    restart_ns = next((phase.begin for phase in verdict.phases if phase.name == final_restart.PHASE), None)
    failed_ns = [whole(each.details.get(FAILED_BY)) for each in anomalies]
    names_forms = harm_of(observation.failure) is Harm.WRONG_DATA and any(FORMS in each.details for each in anomalies)
    needs_restart = restart_ns is not None and not any(time and time < restart_ns for time in failed_ns)
    done = run.conditions or Conditions()
    baseline = Baseline(
        observation,
        run.faults,
        promises=tuple(sorted({each.promise for each in anomalies if each.promise})),
        withdrawn=done.withdrawn,
        needs_restart=needs_restart,
        needs_power_loss=needs_restart and bool(done.cut_power),
        forms=() if names_forms else run.tested_forms,
        overtaken=done.overtaken,
        consequences=consequences(observation, verdict),
        read_mode=done.read_mode,
        fingerprint=run.fingerprint,
    )
    are_scenarios_the_test = info.options.get("scenario") or violated_in(run.scenarios)  # a live run does more
    return _with_scenarios(baseline, run.scenarios) if are_scenarios_the_test else baseline


def distinct_failures(
    verdicts: Sequence[StoredVerdict], known: Sequence[ObservedFailure] = ()
) -> list[ObservedFailure]:
    """Returns a clear example of each failure of some runs that is none of the `known` ones."""
    found = list(known)
    for verdict in verdicts:
        repeats = Repeats.SCENARIO if verdict.scenarios else Repeats.TEST
        for observations in observations_by_failure(verdict):
            for observation in (each for each in observations if each.failure == observations[0].failure):
                # Its run may name a known failure after another of its symptoms.
                symptoms = [each for each in observations if each.classes == observation.classes]
                is_known = any(is_same(each, symptom, repeats) for each in known for symptom in symptoms)
                if not is_known and not any(is_same(each, observation, repeats) for each in found):
                    found.append(observation)
    return found[len(known) :]


def _with_scenarios(baseline: Baseline, plays: Sequence[Play]) -> Baseline:
    """A failure after the scenarios needs all that had passed."""
    violated = [play for play in plays if play.outcome is Ending.VIOLATED][:1]
    names = tuple(play.name for play in violated or plays if play.outcome in (Ending.VIOLATED, Ending.PASSED))
    fields = tuple(name for play in violated for name in play.fields)
    return replace(baseline, faults={}, scenarios=names, scenario_fields=fields) if names else baseline

"""Runs a test until its failures have an answer, in turn with the recorded build if their rates are uncertain."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from raftstorm.harness.backends.search_cache import RECORDED_IMAGES
from raftstorm.harness.batch.series import Series
from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.provenance.fingerprint import SETTINGS, digests_of, fingerprint_of
from raftstorm.harness.provenance.stored_code import trusted_images
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.shrink.replay.attempts import REPLAYS, remember
from raftstorm.harness.shrink.replay.confirmation import MAX_RUNS, answer, runs_wanted
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.fixes import Answer, Conclusion
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.run_info import RunInfo, decode_run

MAX_MINUTES: Final = 30


def _finished(record: RunRecord) -> FinishedRun:
    return finished_run(record.details, record.folder)


@dataclass
class Confirmation:
    """`planner` makes a plan of the recorded test with some options replaced, such as the user's `overrides`."""

    series: Series
    baselines: Sequence[Baseline]
    planner: Callable[[Mapping[str, Any]], tuple[Plan, str]]
    overrides: Mapping[str, Any]
    echo: Callable[[str], object]

    def __post_init__(self) -> None:
        self._results = Path(self.series.plan.experiment.results)
        self._sought = [each for each in self.baselines if not each.observation.failure.pattern] or self.baselines
        self.attempts: list[FinishedRun] = []
        self.earlier = remember([], self.baselines, self._results)

    def run(self, *, until_answered: bool) -> Iterator[RunRecord]:
        """Yields the records of the new build."""
        series, asked, control = self.series, self.series.plan.experiment.runs, self._control()
        wanted, deadline_s = 1, time.monotonic() + 60 * MAX_MINUTES
        while not series.is_interrupted:
            for record in series.run(min(wanted, series.limit.jobs)) if wanted else ():
                self.attempts.append(_finished(record))
                remember(self.attempts[-1:], self.baselines, self._results)
                yield record
            answers = self.answers()
            if series.is_interrupted or (until_answered and Conclusion.FAILS in [each.conclusion for each in answers]):
                return
            if until_answered and time.monotonic() > deadline_s:
                return
            has_run_control = any(each.needs_control for each in answers) and next(control, False)
            wanted = self._runs_wanted(has_run_control) if until_answered else asked - series.started
            if not wanted and not has_run_control:
                return

    def answers(self) -> list[Answer]:
        """Returns what the runs say about each unexpected failure, or else about each expected one."""
        return [answer(each, self.attempts, self.earlier) for each in self._sought]

    def _runs_wanted(self, has_run_control: bool) -> int:
        wanted = 0
        for baseline in self._sought:
            result = answer(baseline, self.attempts, self.earlier)
            if has_run_control and result.needs_control:
                wanted = 1
                break
            wanted = max(wanted, runs_wanted(baseline, self.attempts, result, self.series.plan.experiment.runs))
        return min(wanted, MAX_RUNS - self.series.started)

    def _control(self) -> Iterator[bool]:
        """Runs the recorded build once for each item, and says why if it cannot."""
        try:
            control, build = self._restore()
            while control.started < MAX_RUNS:
                control.plan, _ = control.planner()
                records = [*control.run()]
                if control.is_interrupted:  # counting it only if it had failed already would raise the rate
                    self.series.is_interrupted = True
                    return
                attempt = replace(_finished(records[0]), fingerprint=build)
                self.earlier.append(attempt)
                remember([attempt], self.baselines, self._results)
                has_failed = any(each.is_shown_by(attempt) for each in self._sought)
                outcome = "failed as before" if has_failed else "did not show the failure"
                self.echo(f"control {control.started}: the recorded build {outcome}")
                self.series.plan, _ = self.series.planner()
                yield True
        except (RaftstormError, StoreError) as error:
            self.echo(f"The recorded build cannot run as a control: {error}")
            if not any(each.before.is_measured for each in self.answers()):
                self.echo("Without its rate, further runs can show that the failure remains, but not that it is gone.")
            self.series.plan, _ = self.series.planner()

    def _restore(self) -> tuple[Series, Fingerprint]:
        now, recorded = self.attempts[-1].fingerprint, self.baselines[0].fingerprint
        dropped = ("name", *(SETTINGS if now.settings != recorded.settings else ()))  # --param may only repeat a secret
        options = {key: value for key, value in self.overrides.items() if key not in dropped}
        # In another directory, none of them becomes `latest`.
        planner = partial(self.planner, options | {"results": str(self._results / REPLAYS), "keep": False})
        plan, _ = planner()
        settings = fingerprint_of(RunInfo(options=plan.experiment.stored_options())).settings
        digests = {name: digest for name, digest in digests_of(plan).items() if name in Fingerprint.__struct_fields__}
        build = replace(now, settings=settings, **digests)
        if images := trusted_images(decode_run(self.baselines[0].build)) if plan.experiment.compose else {}:
            build = replace(build, program=recorded.program, built=recorded.built, sources=recorded.sources)
        if changes := build.changes_since(recorded):
            raise CannotRun(f"{changes[0]} has changed, and only the images of your own compose runs can be restored.")
        return dataclasses.replace(self.series, plan=plan, planner=planner, cache={RECORDED_IMAGES: images}), build

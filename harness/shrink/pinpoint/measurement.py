"""Estimates how likely a stored run's failure was at each point in time.

change_point.py chooses the times, and forked_replay.py runs the forks. The run is first replayed unchanged, because the
estimates mean nothing if it no longer behaves as recorded.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.metadata import version
from itertools import count
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.history import History
from raftstorm.checkers.units import NS
from raftstorm.harness.backends.scratch import scratch_directory
from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.shrink.first_failure import TimedFailure, events_between, find_first_failure
from raftstorm.harness.shrink.pinpoint.change_point import ChangePointSearch, Inconclusive, Stopped, describe_curve
from raftstorm.harness.shrink.pinpoint.forked_replay import Baseline, ForkResult, ReplayError, ReplayRequest, Response
from raftstorm.harness.shrink.stored_plan import load_plan, require_simulated
from raftstorm.results.storage.failure_curve import Curve, Point, Rise
from raftstorm.results.storage.format_versions import written_by
from raftstorm.results.storage.replay_command import command_for
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder

GRACE_NS: Final = 500_000_000
"""In a fork, the failure may occur this much later than it originally did."""
START_OFFSET_NS: Final = 1_000_000
"""The first fork comes just after the main phase starts. An earlier one would change the workload or the experiment."""
LOOKBACK_NS: Final = 100_000_000
"""If nothing was recorded during the decisive interval, the last event within this time before it is reported."""


@dataclass(frozen=True)
class FailedRun:
    folder: RunFolder
    metadata: RunInfo
    plan: Plan
    history: History
    first: TimedFailure

    @property
    def main_ns(self) -> tuple[int, int] | None:
        """The start and end of the main phase, if the run reached it."""
        phase = self.metadata.main_phase
        return None if phase is None or phase.end is None else (phase.begin, phase.end)


def load_failed_run(folder: RunFolder, overrides: Mapping[str, Any]) -> FailedRun:
    """Loads an invalid simulated run. Raises BadInput for any other run."""
    require_simulated(folder)
    plan, verdict = load_plan(folder, overrides), folder.verdict()
    if verdict is None:
        raise BadInput(f"{folder.name} has no verdict: run `{command_for('check', folder.path)}` first.")
    if verdict["verdict"] != "invalid":
        raise BadInput(f"{folder.name} is {verdict['verdict']}, so there is no failure to analyse.")
    metadata, history = folder.info(), folder.history()
    first = find_first_failure(metadata, verdict, history)
    assert first is not None, "an invalid run has a failure"
    return FailedRun(folder, metadata, plan, history, first)


@contextmanager
def response_directory() -> Iterator[Path]:
    """Provides the directory for the responses of replays. Its disappearance tells them to stop."""
    with scratch_directory() as scratch:
        directory = scratch / "responses"
        directory.mkdir()
        try:
            yield directory
        finally:
            # Renaming is atomic. During a removal, a replay could create its file again, and would then never stop.
            directory.rename(directory.with_name("cancelled"))


class Pinpoint:
    def __init__(self, run: FailedRun, executor: Executor, scratch: Path, tries: int, progress: BatchProgress) -> None:
        self._run = run
        self._runner: Pool[ReplayRequest, object] = Pool(executor, _replay)
        self._response_paths = (scratch / f"{number}.jsonl" for number in count())
        self._tries = tries
        self._progress = progress
        self._forks_done = 0
        self._failed_at_ns = run.first.at_ns
        self._until_ns: int | None = None

    def curve(self) -> Curve:
        """Measures the failure probability over time.

        Raises BadInput if the replay diverges, and Stopped if interrupted before any result."""
        self._verify_replay()
        main = self._run.main_ns
        start_ns = main[0] if main is not None and main[0] < self._failed_at_ns else 0
        search = ChangePointSearch(self._sample, start_ns + START_OFFSET_NS, self._failed_at_ns, self._tries)
        self._progress.begin("forking")
        self._progress.status = lambda: [f"{self._forks_done} of about {search.expected} forks"]
        try:
            step = search.step()
        except Inconclusive as error:
            return self._curve(search.points, None, str(error), complete=False)
        except Stopped:
            if not search.points:
                raise
            return self._curve(
                search.points, None, "The search was interrupted before it had a result.", complete=False
            )
        if step is not None:
            step = msgspec.structs.replace(step, events=tuple(self._events(step)))
        return self._curve(
            search.points, step, describe_curve(search.points, step, self._failed_at_ns / NS), complete=True
        )

    def _curve(self, points: tuple[Point, ...], step: Rise | None, text: str, *, complete: bool) -> Curve:
        return Curve(
            failure=str(self._run.first.failure),
            showed_s=self._failed_at_ns / NS,
            points=points,
            step=step,
            answer=text,
            complete=complete,
            version=version("raftstorm"),
        )

    def _verify_replay(self) -> None:
        """Replays until just after the failure, or to the end if it is only detectable from the complete run."""
        main = self._run.main_ns
        after_main = main is not None and self._failed_at_ns > main[1]
        self._until_ns = None if after_main else self._failed_at_ns + GRACE_NS
        baseline = self._baseline()
        if baseline.same_history and not baseline.reproduced and self._until_ns is not None:
            self._failed_at_ns, self._until_ns = round((self._run.metadata.run_seconds or 0) * NS), None
            baseline = self._baseline()
        if not (baseline.same_history and baseline.reproduced):
            raise BadInput(f"{self._run.folder.name} no longer replays as recorded: {self._divergence_reason()}.")

    def _baseline(self) -> Baseline:
        for response in self._execute([self._request((), ())]):
            if isinstance(response, Baseline):
                return response
        raise CannotRun(f"{self._run.folder.name} could not be replayed: the replay process died.")

    def _divergence_reason(self) -> str:
        current, recorded = version("raftstorm"), self._run.metadata.version
        if (source := self._run.plan.experiment.node_source) is not None:
            return f"the node in {source} or raftstorm has changed"
        if (command := self._run.plan.experiment.node_command) is not None:
            return f"the adapter {command} is not deterministic, or it or raftstorm has changed"
        if current != recorded:
            return f"{written_by(recorded)} recorded it, and this is {current}"
        return "raftstorm or one of its dependencies has changed"

    def _sample(self, times_ns: Sequence[int], salts: Sequence[int]) -> Mapping[int, tuple[int, int]]:
        """Has each worker replay the run once, forking with its share of the salts at each of the times."""
        jobs = min(self._runner.executor.capacity, len(salts))
        return _count_forks(self._execute([self._request(times_ns, salts[job::jobs]) for job in range(jobs)]))

    def _request(self, times_ns: Sequence[int], salts: Sequence[int]) -> ReplayRequest:
        return ReplayRequest(
            experiment=self._run.plan.experiment,
            script=self._run.plan.script,
            failure=self._run.first.failure,
            until_ns=self._until_ns,
            fork_times_ns=tuple(times_ns),
            salts=tuple(salts),
            response_path=next(self._response_paths),
            history_path=self._run.folder.history_path,
        )

    def _execute(self, requests: Sequence[ReplayRequest]) -> list[Response]:
        """Runs the requests and returns their responses. On Ctrl-C, raises Stopped with the partial counts."""
        forks_before = self._forks_done

        def poll() -> list[Response]:
            responses = [response for request in requests for response in request.responses.read()]
            self._forks_done = forks_before + sum(isinstance(response, ForkResult) for response in responses)
            self._progress.refresh()
            if self._progress.interrupted():
                raise Stopped(_count_forks(responses))
            return responses

        for _ in self._runner.run(requests, poll):
            pass
        responses = poll()
        for response in responses:
            if isinstance(response, ReplayError):
                raise RuntimeError(response.traceback)
        return responses

    def _events(self, step: Rise) -> list[str]:
        from_ns, to_ns = round(step.before.at_s * NS), round(step.after.at_s * NS)
        history, traces = self._run.history, self._run.folder.traces()
        return (
            events_between(history, traces, from_ns, to_ns)
            or events_between(history, traces, from_ns - LOOKBACK_NS, from_ns)[-1:]
        )


def _count_forks(responses: Sequence[Response]) -> dict[int, tuple[int, int]]:
    """Returns (failing forks, finished forks) for each fork time."""
    counts: dict[int, tuple[int, int]] = {}
    for response in responses:
        if isinstance(response, ForkResult) and response.reproduced is not None:
            failing, finished = counts.get(response.at_ns, (0, 0))
            counts[response.at_ns] = failing + response.reproduced, finished + 1
    return counts


def _replay(request: ReplayRequest) -> None:
    from raftstorm.harness.shrink.pinpoint.forked_replay import (
        run_request,  # must be imported after the node source is loaded
    )

    run_request(request)

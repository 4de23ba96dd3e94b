"""A stored run's curve: how likely its failure was from each moment on. (step.py finds the moments, and again.py tries
them.)

The run is played once as it was before anything else: a curve of another run would say nothing about this one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.history import History
from raftstorm.harness.batch.runner import Processes
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.exploring.change_point import NS, ChangePointSearch, Stopped, describe_curve
from raftstorm.harness.exploring.first_failure import TimedFailure, events_between, find_first_failure
from raftstorm.harness.exploring.replay_messages import (
    Baseline,
    ForkResult,
    ReplayError,
    ReplayRequest,
    Response,
    ResponseReader,
)
from raftstorm.harness.run.checking.stored_run import stored_experiment
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.loading import read_schedule
from raftstorm.harness.run.config.plan import Plan, create_plan
from raftstorm.results.failure_curve import Curve, Point, Step
from raftstorm.results.formats import written_by
from raftstorm.results.store import RunFolder

LATER_NS: Final = 500_000_000
"""The failure may show so much later than it did."""
FIRST_NS: Final = 1_000_000
"""Of the main phase, or of a run that had none, before the first moment. A fork at their beginnings would change what
clients do, or the experiment itself."""
SHORTLY_NS: Final = 100_000_000
"""Where nothing was recorded at a step, what happened up to this long before it is shown."""


@dataclass(frozen=True)
class FailedRun:
    """A stored run that can be played again. `plan`: as somebody asked for it."""

    folder: RunFolder
    run: Mapping[str, Any]
    plan: Plan
    history: History
    shown: TimedFailure

    @property
    def main_ns(self) -> tuple[int, int] | None:
        """Begin and end of the main phase, if there was one."""
        phase = next((phase for phase in self.run["phases"] if phase["name"] == "main"), None)
        return None if phase is None else (phase["begin"], phase["end"])


def load_failed_run(folder: RunFolder) -> FailedRun:
    """Raises BadInput for a run without a failure that could be looked into, and StoreError."""
    run, name = folder.run(), folder.name
    simulation = run.get("simulation")
    if not isinstance(simulation, dict):
        raise BadInput(f"{name} ran on real nodes: only a run in virtual time (--cluster sim) can be played again.")
    if simulation.get("by_hand"):
        raise BadInput(f"{name} was steered by hand, and takes another way without: `raftstorm live {name}` opens it.")
    verdict = folder.verdict()
    if verdict is None:
        raise BadInput(f"{name} was not judged: `raftstorm check {name}` does that.")
    if verdict["verdict"] != "invalid":
        raise BadInput(f"{name} is {verdict['verdict']}: there is no failure to look into.")
    experiment = _asked(folder, run)
    history = folder.history()
    shown = find_first_failure(run, verdict, history)
    assert shown is not None, "it is invalid"
    return FailedRun(folder, run, create_plan(experiment, read_schedule(experiment)), history, shown)


def _asked(folder: RunFolder, run: Mapping[str, Any]) -> Experiment:
    if "asked" not in run["simulation"]:
        raise BadInput(f"run.json of {folder.name} does not hold the options: the run cannot be played again.")
    experiment = stored_experiment({**run, "options": run["simulation"]["asked"]})
    if experiment.schedule is not None:
        experiment = msgspec.structs.replace(experiment, schedule=str(folder.path / "schedule.toml"))
    return experiment


@dataclass
class Pinpoint:
    """`into`: a folder of this search's own. `stops`: whether somebody wants it to end. `tick` is called a few times a
    second, with what is being done."""

    failed: FailedRun
    processes: Processes[ReplayRequest, None]
    into: Path
    tries: int
    stops: Callable[[], bool] = lambda: False
    tick: Callable[[str], object] = lambda doing: None
    done: int = 0
    """Tries so far."""
    _doing: str = field(default="as it was", init=False)
    _showed_ns: int = field(default=0, init=False)
    _until_ns: int | None = field(default=None, init=False)
    _walks: int = field(default=0, init=False)
    _search: ChangePointSearch | None = field(default=None, init=False)

    def curve(self) -> Curve:
        """Raises BadInput for a run that takes another way now, and Stopped if there is nothing to tell yet."""
        self._play_as_it_was()
        main = self.failed.main_ns
        begins_ns = main[0] if main is not None and main[0] < self._showed_ns else 0
        search = self._search = ChangePointSearch(self._ask, begins_ns + FIRST_NS, self._showed_ns, self.tries)
        try:
            step = search.step()
        except Stopped:
            if not search.points:
                raise
            return self._told(search.points, None, "The search was ended before there was an answer.", complete=False)
        if step is not None:
            step = msgspec.structs.replace(step, events=tuple(self._events(step)))
        return self._told(search.points, step, describe_curve(search.points, step, self._showed_ns / NS), complete=True)

    def _told(self, points: tuple[Point, ...], step: Step | None, text: str, *, complete: bool) -> Curve:
        return Curve(
            failure=str(self.failed.shown.failure),
            showed_s=self._showed_ns / NS,
            points=points,
            step=step,
            answer=text,
            complete=complete,
            version=version("raftstorm"),
        )

    def _play_as_it_was(self) -> None:
        """Up to where the failure has to have shown. Where it has not by then, only the whole run shows it."""
        main = self.failed.main_ns
        self._showed_ns = self.failed.shown.at_ns
        late = main is not None and self._showed_ns > main[1]
        self._until_ns = None if late else self._showed_ns + LATER_NS
        again = self._as_it_was()
        if again.same and not again.came and self._until_ns is not None:
            self._showed_ns, self._until_ns = round(self.failed.run["run_seconds"] * NS), None
            again = self._as_it_was()
        if not (again.same and again.came):
            raise BadInput(self._why_another())

    def _as_it_was(self) -> Baseline:
        """Raises Stopped."""
        found: list[Response] = []
        self._answers([self._walk((), ())], found)
        played = next((each for each in found if isinstance(each, Baseline)), None)
        if played is None:
            raise CannotRun(f"{self.failed.folder.name} could not be played again: its process died.")
        return played

    def _why_another(self) -> str:
        name, source = self.failed.folder.name, self.failed.plan.experiment.node_source
        ours, theirs = version("raftstorm"), self.failed.run.get("version")
        if source is not None:
            return f"{name} takes another way now: the node in {source}, or raftstorm, has changed since."
        if ours != theirs:
            return f"{name} takes another way here: {written_by(theirs)} made it, and this is {ours}."
        return f"{name} takes another way now: raftstorm or what it uses has changed since."

    def _ask(self, moments_ns: Sequence[int], salts: Sequence[int]) -> Mapping[int, tuple[int, int]]:
        """Each process plays the run once, and tries its share of the salts at every moment. Raises Stopped."""
        where = f"{len(moments_ns)} moments" if len(moments_ns) > 1 else f"{moments_ns[0] / NS:.3f} s"
        self._doing = f"from {where} on"
        jobs = min(self.processes.jobs, len(salts))
        found: list[Response] = []
        try:
            self._answers([self._walk(tuple(moments_ns), tuple(salts[job::jobs])) for job in range(jobs)], found)
        except Stopped:
            raise Stopped(_counted(moments_ns, found)) from None
        return _counted(moments_ns, found)

    def _walk(self, moments_ns: tuple[int, ...], salts: tuple[int, ...]) -> ReplayRequest:
        self._walks += 1
        return ReplayRequest(
            number=self._walks,
            experiment=self.failed.plan.experiment,
            script=self.failed.plan.script,
            failure=self.failed.shown.failure,
            until_ns=self._until_ns,
            moments_ns=moments_ns,
            salts=salts,
            answers=self.into / f"{self._walks}.jsonl",
            history=self.failed.folder.history_path,
        )

    def _answers(self, walks: Sequence[ReplayRequest], found: list[Response]) -> None:
        """Appends them as they come. Raises Stopped."""
        files = [ResponseReader(each.answers) for each in walks]

        def look() -> None:
            new = [answer for file in files for answer in file.new()]
            found.extend(new)
            self.done += sum(isinstance(each, ForkResult) for each in new)
            tried = "" if self._search is None else f" | {self.done} of about {self._search.expected} tries"
            self.tick(f"{self._doing}{tried}")
            if self.stops():
                raise Stopped({})

        waiting = iter(walks)
        for _ in self.processes.run(lambda: next(waiting, None), look):
            pass
        look()
        for each in found:
            if isinstance(each, ReplayError):
                raise RuntimeError(each.text)

    def _events(self, step: Step) -> Iterator[str]:
        """What was recorded meanwhile, or else shortly before."""
        from_ns, to_ns = round(step.before.at_s * NS), round(step.after.at_s * NS)
        traces = self.failed.folder.traces()
        yield from (
            events_between(self.failed.history, traces, from_ns, to_ns)
            or events_between(self.failed.history, traces, from_ns - SHORTLY_NS, from_ns)[-1:]
        )


def _counted(moments_ns: Sequence[int], found: Sequence[Response]) -> dict[int, tuple[int, int]]:
    """How often it came, of how many tries. Those that told nothing do not count."""
    told = [each for each in found if isinstance(each, ForkResult) and each.came is not None]
    return {
        at_ns: (sum(bool(each.came) for each in told if each.at_ns == at_ns), sum(each.at_ns == at_ns for each in told))
        for at_ns in moments_ns
    }


def walk(asked: ReplayRequest) -> None:
    """Returns when all answers are in the file."""
    from raftstorm.harness.exploring.forked_replay import play  # with the node that this process simulates

    play(asked)


def start(jobs: int | None) -> Processes[ReplayRequest, None]:
    """Each plays runs in processes of its own, so there is at least one."""
    return Processes(jobs, walk, here=False)

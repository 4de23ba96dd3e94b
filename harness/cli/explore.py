"""`raftstorm explore`: seed after seed in the simulator, until something is found."""

from __future__ import annotations

import secrets
import time
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader, plugins
from raftstorm.harness.batch.progress import SearchProgress, fault_words, virtual_words
from raftstorm.harness.batch.runner import Pool, interruptible
from raftstorm.harness.cli.app import EXIT_INTERRUPTED
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, search_options
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution.dispatch import MAX_SEED
from raftstorm.harness.exploring.explorer import Explorer, SearchTotals
from raftstorm.harness.exploring.search_store import ROOT, SearchSettings, SearchStore, create_search, open_search
from raftstorm.harness.exploring.trial import DEFAULTS, Outcome, run_command
from raftstorm.harness.run.checking.stored_run import check_run
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.loading import build_experiment
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.harness.run.progress import Display, display
from raftstorm.results.errors import StoreError
from raftstorm.results.store import create

DEFAULT_MINUTES: Final = 10.0


@dataclass(frozen=True)
class Limits:
    """None: none."""

    minutes: float | None
    runs: int | None
    jobs: int | None
    keep_going: bool

    def __post_init__(self) -> None:
        for name, value in (("minutes", self.minutes), ("runs", self.runs), ("jobs", self.jobs)):
            if value is not None and not value > 0:
                raise BadInput(f"--{name} takes more than 0, not {value:g}.")

    @property
    def seconds(self) -> float | None:
        if self.minutes is None and self.runs is None:
            return DEFAULT_MINUTES * 60
        return None if self.minutes is None else self.minutes * 60


@click.command()
@click.option("--minutes", type=float, help="How long.  [default: 10, where --runs is not given]")
@click.option("--runs", type=int, help="How many.")
@click.option("--jobs", type=int, help="Processes that simulate.  [default: one for each processor]")
@click.option("--seed", type=int, help="The first seed.  [default: a fresh one]")
@click.option(
    "--learn/--blind",
    "learns",
    default=None,
    help="Accepted, without effect: every search takes seed after seed.",
)
@click.option("--keep-going", is_flag=True, help="Do not stop at the first finding.")
@click.option("--name", help="The name of the search.  [default: the time and the seed]")
@click.option("--resume", type=click.Path(path_type=Path), help="Go on with the search in this folder.")
@search_options
@json_option
@debug_option
def explore(
    minutes: float | None,
    runs: int | None,
    jobs: int | None,
    seed: int | None,
    learns: bool | None,
    keep_going: bool,
    name: str | None,
    resume: Path | None,
    as_json: bool,
    debug: bool,
    **options: Any,
) -> None:
    """Search for a run that fails: thousands of them, each with another seed, in virtual time.

    A finding is kept as a run folder in the search's own (results/explore/NAME/runs), with the command that makes it
    again. A search that was stopped goes on with --resume.

    \b
    Exit codes: 0 nothing was found, 1 something was, 2 raftstorm itself made a mistake in some run, 3 could not run,
    130 nothing was found before somebody interrupted it.
    """
    limits = Limits(minutes, runs, jobs, keep_going)
    given = {name.replace("_", "-"): value for name, value in options.items() if value is not None}
    if resume is not None:
        _refuse(given | {"seed": seed, "name": name, "learn" if learns else "blind": learns})
        book = open_search(resume)
        experiment = _experiment(book.search.options)
    else:
        if learns:
            echo("--learn has no effect: every search takes seed after seed.", err=True)
        experiment = _experiment(given)
        book = _new_book(given, seed, name)
    with node_loader.use_node_source(experiment):
        tally, made, session = _explore(experiment, book, limits)
    told = _object(book, tally, made, session)
    echo(_summary(book, tally, made, session), err=as_json)
    if as_json:
        echo_json(told)
    verdict = Verdict(told["verdict"])
    if session.unkept and verdict is not Verdict.INVALID:
        raise CannotRun(session.unkept)
    cut_short = session.interrupted is not None and verdict is Verdict.VALID
    raise click.exceptions.Exit(EXIT_INTERRUPTED if cut_short else EXIT_CODES[verdict])


def _refuse(given: Mapping[str, Any]) -> None:
    for name, value in given.items():
        if value is not None:
            raise BadInput(f"--resume goes on with a search as it was begun: leave --{name} out.")


def _new_book(given: Mapping[str, Any], seed: int | None, name: str | None) -> SearchStore:
    first_seed = secrets.randbelow(MAX_SEED) if seed is None else seed
    folder = ROOT / (name or f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{first_seed}")
    search = SearchSettings(options=dict(given), first_seed=first_seed, version=version("raftstorm"))
    return create_search(folder, search)


def _experiment(options: Mapping[str, Any]) -> Experiment:
    """Raises BadInput, also for a bug that there is not, and a node that cannot be simulated."""
    experiment = build_experiment(DEFAULTS, options)
    plugins.load("system", experiment.system).check(experiment.system_options)
    node_loader.check(experiment)
    return experiment


@dataclass(frozen=True)
class Session:
    """What this search took, without those that it goes on with. `interrupted`: how much of what was asked for was
    done, where somebody ended it early."""

    seconds: float
    interrupted: dict[str, float | None] | None
    unkept: str
    """Why it could not go on: what it came to could not be written."""


Made = list[tuple[Path | None, str, Outcome]]
"""Findings: the run folder (None: there was no room for one), the command that makes it again, what was found."""


def _explore(experiment: Experiment, book: SearchStore, limits: Limits) -> tuple[SearchTotals, Made, Session]:
    began = time.monotonic()
    progress = SearchProgress(now_s=lambda: time.monotonic() - began)
    made: Made = []
    with display(progress) as shown, interruptible(shown.say) as stopping:
        shown.say(f"search {book.folder.name}, first seed {book.search.first_seed}, in {book.folder}")
        explorer = Explorer(
            experiment,
            book,
            ends=lambda begun: stopping() or _is_over(limits, begun, progress.now_s()),
            keep_going=limits.keep_going,
        )
        progress.tally, progress.runs_before = explorer.tally, explorer.tally.runs
        progress.begin("exploring", limits.seconds)
        with Pool(limits.jobs) as pool:
            for found, outcome in explorer.explore(pool, shown.refresh):
                made.append(_keep(found, outcome, book, shown))
        seconds, runs = progress.now_s(), explorer.tally.runs - progress.runs_before
        early = stopping() and not _is_over(limits, runs, seconds)
    done = {"seconds": round(seconds, 3), "of_seconds": limits.seconds, "runs": runs, "of_runs": limits.runs}
    return explorer.tally, made, Session(seconds, done if early else None, explorer.unkept)


def _is_over(limits: Limits, begun: int, now_s: float) -> bool:
    return (limits.runs is not None and begun >= limits.runs) or (
        limits.seconds is not None and now_s >= limits.seconds
    )


def _keep(
    experiment: Experiment, outcome: Outcome, book: SearchStore, shown: Display
) -> tuple[Path | None, str, Outcome]:
    """Makes it again, with all that a run folder holds."""
    command = run_command(experiment)
    try:
        path: Path | None = _made_again(experiment, outcome, book, command, shown)
        where = str(path)
    except StoreError as error:
        path, where = None, f"not kept: {error}"
    shown.say(f"found, seed {outcome.seed}: {words(outcome)}\n  {where}\n  {command}")
    return path, command, outcome


def _made_again(experiment: Experiment, outcome: Outcome, book: SearchStore, command: str, shown: Display) -> Path:
    from raftstorm.harness.simulation.record import record

    folder = create(book.runs, f"trial-{outcome.number}-seed-{outcome.seed}")
    again = record(create_plan(experiment), folder, command=command)
    if again.digest != outcome.digest:
        shown.say(f"seed {outcome.seed} came out otherwise the second time: it should not, please report it")
    check_run(folder)
    return folder.path


def words(outcome: Outcome) -> str:
    first = outcome.findings[0]
    more = len(outcome.findings) - 1
    return f"{first.checker}: {first.kind}: {first.text.splitlines()[0]}" + (f" (and {more} more)" if more else "")


def _summary(book: SearchStore, tally: SearchTotals, made: Made, session: Session) -> str:
    lines = [
        f"{tally.runs} runs ({tally.unknown} unknown), {virtual_words(tally.virtual_s)}, {session.seconds:.0f} s: "
        f"{tally.states} distinct states, {fault_words(tally)}",
        f"{len(tally.findings)} findings" if tally.findings else "nothing was found",
        *([f"ended early: {session.unkept}"] if session.unkept else []),
        *([f"interrupted: {_done_words(session.interrupted)}"] if session.interrupted else []),
    ]
    for path, command, outcome in made:
        lines += [f"  seed {outcome.seed}: {words(outcome)}", f"    {path or 'not kept'}", f"    {command}"]
    lines += [
        f"  a mistake of raftstorm's own, seed {outcome.seed}: {(outcome.trouble or '').splitlines()[-1]}"
        for outcome in tally.troubles
    ]
    return "\n".join([*lines, f"go on: raftstorm explore --resume {book.folder}"])


def _done_words(done: Mapping[str, float | None]) -> str:
    """ "12 s of 600 s, 40 of 100 runs" """
    runs = f"{done['runs']:g} of {done['of_runs']:g} runs" if done["of_runs"] is not None else ""
    seconds = f"{done['seconds']:.0f} s of {done['of_seconds']:g} s" if done["of_seconds"] is not None else ""
    return " and ".join(filter(None, (seconds, runs)))


def _object(book: SearchStore, tally: SearchTotals, made: Made, session: Session) -> dict[str, Any]:
    kept = {outcome.number: (None if path is None else str(path), command) for path, command, outcome in made}
    verdict = Verdict.INVALID if tally.findings else Verdict.UNKNOWN if tally.troubles else Verdict.VALID
    return {
        "verdict": verdict.value,
        "search": str(book.folder),
        "seed": book.search.first_seed,
        "runs": tally.runs,
        "unknown": tally.unknown,
        "virtual_s": round(tally.virtual_s, 3),
        "cpu_s": round(tally.cpu_s, 3),
        "seconds": round(session.seconds, 3),
        "interrupted": session.interrupted,
        "states": tally.states,
        "faults": dict(sorted(tally.faults.items())),
        "findings": [
            {
                "seed": outcome.seed,
                "fork": outcome.fork,
                "digest": outcome.digest,
                "anomalies": msgspec.to_builtins(outcome.findings),
                "run": kept.get(outcome.number, (None, None))[0],
                "command": kept.get(outcome.number, (None, None))[1],
            }
            for outcome in tally.findings
        ],
        "troubles": [{"seed": outcome.seed, "trouble": outcome.trouble} for outcome in tally.troubles],
    }

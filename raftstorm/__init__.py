"""The Python API: check a history, run a test, or open a stored run.

    import raftstorm

    result = raftstorm.check("history.edn", "cas-register")
    run = raftstorm.run(cluster="sim", seed=7)
    run = raftstorm.read_run("latest")
    print(run.path, run.verdict())

Invalid values, unreadable files and missing runs raise `ValueError` or `raftstorm.errors.RaftstormError`. Importing
this module is cheap, because each function imports what it needs.
"""

from __future__ import annotations

from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    from raftstorm.checkers.library import AnyModel
    from raftstorm.checkers.verdict import Result
    from raftstorm.harness.options.plan import Plan
    from raftstorm.results.storage.store import RunFolder

__all__ = ["check", "read_run", "run"]
_observers: list[Callable[[RunFolder], object]] = []
"""They get each result of `run`. The pytest plug-in adds one during a test."""


def check(history: str | PathLike[str] | bytes, model: AnyModel | Path | None = None, **options: Any) -> Result:
    """Checks a history against a model, like `raftstorm check`.

    `history` is a file, a store directory, or the bytes of a file. `model` is a built-in model's name, an object with
    `initial` and `step(state, op)`, or the path of a Python file that defines them; by default it is inferred.
    `options` are those of `raftstorm.checkers.library.check_bytes`, and `format` may be a Python file's path."""
    from raftstorm.checkers.library import check_bytes
    from raftstorm.harness.checking.history_source import Source, load_format, load_model, read_source
    from raftstorm.harness.errors import BadInput

    try:
        source = Source("", history) if isinstance(history, bytes) else read_source(Path(history))
    except OSError as error:
        # Callers may catch either BadInput or the original type, such as FileNotFoundError.
        both = type(type(error).__name__, (BadInput, type(error)), {})
        raise both(error.errno, error.strerror, error.filename) from None
    if "format" in options:
        options["format"] = load_format(options["format"])
    return check_bytes(source.data, source.workload if model is None else load_model(model), **options)


def run(experiment: str | PathLike[str] | None = None, /, **options: Any) -> RunFolder:
    """Runs a test and checks its history, like `raftstorm run`.

    The options are those of the command, with underscores for dashes and Python lists for lists. They override
    those of the `experiment` file. With several `runs`, it returns the first one with the worst verdict. A
    reproducer runs until there is an answer, unless `runs` is given here. The result is valid only if its failure is
    gone, and unknown if nothing was shown."""
    from raftstorm.checkers.raft.scenario_log import remaining
    from raftstorm.checkers.verdict import Verdict, merge
    from raftstorm.harness.interrupts import treat_hangup_as_sigterm
    from raftstorm.harness.options.loading import normalize, override, read_experiment
    from raftstorm.harness.run import dispatch
    from raftstorm.harness.run.planning import prepare_plan
    from raftstorm.harness.shrink.replay.answered_run import AnsweredRun, Attempts
    from raftstorm.harness.shrink.replay.confirmation import stored_baseline
    from raftstorm.results.storage.stored_verdict import decode_verdict

    treat_hangup_as_sigterm()
    options = {name.replace("_", "-"): value for name, value in options.items()}
    has_exact_runs, baseline = "runs" in options, None
    if experiment:
        recorded, file = read_experiment(str(experiment))
        baseline = stored_baseline(file.content, str(experiment))
        options = override(recorded, normalize(options))
    plan, _ = prepare_plan(options)
    attempts = Attempts(baseline, Path(plan.experiment.results)) if baseline else None
    first_run_by_verdict: dict[Verdict, RunFolder] = {}
    cache: dict[str, Any] = {}
    started, runs, rest = 0, 0, tuple[str, ...]()
    goes_on = True
    while goes_on:
        seeded, folder = dispatch.create_run(plan.with_scenarios(rest) if rest else plan, started)
        started, runs = started + 1, runs + (not rest)
        verdict, interrupted = _execute_quietly(seeded, folder, cache)
        first_run_by_verdict.setdefault(Verdict(verdict["verdict"]), folder)
        if attempts:
            attempts.add(verdict)
        if attempts and not has_exact_runs:
            goes_on = Verdict.INVALID not in first_run_by_verdict and attempts.needs_another(plan.experiment.runs)
        else:
            rest = remaining(decode_verdict(verdict).scenarios)  # those that a violation has cut off
            goes_on = bool(rest) or runs < plan.experiment.runs
        if interrupted:
            break
    result = first_run_by_verdict[merge(first_run_by_verdict.keys())]
    if attempts:
        result = AnsweredRun(result.path, attempts.answer())
    for observe in _observers:
        observe(result)
    return result


def _execute_quietly(plan: Plan, folder: RunFolder, cache: dict[str, Any]) -> tuple[dict[str, Any], bool]:
    """Returns the verdict of one run, and whether it was interrupted."""
    from rich.console import Console

    from raftstorm.harness.backends.search_cache import shared_between_runs
    from raftstorm.harness.errors import CannotRun
    from raftstorm.harness.progress import PlainDisplay, Progress
    from raftstorm.harness.run import dispatch

    progress = Progress()
    with shared_between_runs(cache):
        display = PlainDisplay(progress, Console(quiet=True))
        verdict, interrupted = dispatch.execute(plan, folder, progress, display, keep_data=True)
    if verdict.get("not_kept"):
        raise CannotRun(f"The run, whose verdict is {verdict['verdict']}, was not stored: {verdict['not_kept']}")
    return verdict, interrupted


def read_run(name: str = "latest", results: str | PathLike[str] = "results/runs") -> RunFolder:
    """Opens a stored run, given its name or directory."""
    from raftstorm.results.storage.store import find

    return find(Path(results), name)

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

import warnings
from functools import partial
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    from raftstorm.checkers.library import AnyModel, CheckResult
    from raftstorm.harness.run.record import RunRecord
    from raftstorm.outcomes import RunResult

__all__ = ["check", "read_run", "run"]
_observers: list[Callable[[RunResult], object]] = []
"""They get each result of `run`. The pytest plug-in adds one during a test."""


def check(history: str | PathLike[str] | bytes, model: AnyModel | Path | None = None, **options: Any) -> CheckResult:
    """Checks a history against a model, like `raftstorm check`. The result is true only if the history is valid.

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


def run(experiment: str | PathLike[str] | None = None, /, **options: Any) -> RunResult:
    """Runs a test and checks its history, like `raftstorm run`. The result is true only if the run is valid.

    The options are those of the command, with underscores for dashes and Python lists for lists. They override
    those of the `experiment` file. With several `runs`, it returns the first one with the worst verdict. A
    reproducer runs until there is an answer, unless `runs` is given here. The result is valid only if its failure is
    gone, and unknown if nothing was shown. What the command would warn of is passed to `warnings.warn`."""
    import msgspec

    from raftstorm.harness.errors import CannotRun
    from raftstorm.harness.experiment_runs import ExperimentRuns
    from raftstorm.harness.options.loading import normalize, override, read_experiment
    from raftstorm.harness.run.interrupts import treat_hangup_as_sigterm
    from raftstorm.harness.run.planning import own_node, plan_with
    from raftstorm.harness.run.progress import quiet_display
    from raftstorm.harness.shrink.replay.baselines import stored_baseline
    from raftstorm.outcomes import RunResult

    treat_hangup_as_sigterm()
    given = normalize(options)
    recorded, file = read_experiment(str(experiment)) if experiment else ({}, None)
    baseline = stored_baseline(file.content, str(experiment)) if file else None
    node = own_node(override(recorded, given), Path(experiment or "").parent)
    planner = partial(plan_with, recorded | node)
    plan, notice = planner(given)
    for line in notice.splitlines():
        warnings.warn(line.removeprefix("warning: "), stacklevel=2)

    def require_stored(record: RunRecord) -> None:
        if reason := record.content.get("not_kept"):
            raise CannotRun(f"The run, whose verdict is {record.verdict.value}, was not stored: {reason}")

    # A worker process would import the caller's main module again, and could not be given a system that is an object.
    runs = ExperimentRuns(plan, planner, given, [baseline] if baseline else [], jobs=1, create_display=quiet_display)
    runs.execute(require_stored)
    if runs.was_aborted:
        raise KeyboardInterrupt
    for message in dict.fromkeys(message for record in runs.records for message in record.warnings):
        warnings.warn(message, stacklevel=2)
    folder = runs.worst().folder
    assert folder is not None
    overall: dict[str, Any] = {}
    if runs.is_series or runs.confirmation:
        overall["verdict"] = runs.verdict().value
    if runs.confirmation:
        overall["answer"] = msgspec.to_builtins(runs.confirmation.answers()[0])
    result = RunResult(folder.path, overall)
    for observe in _observers:
        observe(result)
    return result


def read_run(name: str = "latest", results: str | PathLike[str] = "results/runs") -> RunResult:
    """Opens a stored run, given its name or directory. The result is true only if the run is valid."""
    from raftstorm.outcomes import RunResult
    from raftstorm.results.storage.store import find

    return RunResult(find(Path(results), name).path)

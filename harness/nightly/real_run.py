"""Executes one run or search on real nodes in a child process with a timeout, and turns it into journal entries.

A run has one entry: its verdict, or else a system that does not start, or else a harness error. For a search:

1. Create its directory with what earlier nights have learned: their outcomes (`Search.record`), and the schedules of
   the bugs that are still there (`Search.known`).
2. Let the child resume that search.
3. Keep the runs that show its failures, each with an entry. Without such runs, one entry stands for the whole search.
"""

from __future__ import annotations

import atexit
import html
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from itertools import chain
from pathlib import Path
from tempfile import TemporaryFile, mkdtemp
from typing import IO, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.promises import checked_in_any
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known
from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE
from raftstorm.harness.batch.machine_load import CpuMeter
from raftstorm.harness.batch.runner import IS_CANCELLED
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.journal_entries import (
    MAX_REASON_LENGTH,
    START_FAILURES,
    RunResult,
    build_failure_entry,
    error_entry,
    verdict_entry,
)
from raftstorm.harness.nightly.matrix import Search
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.search_entries import FURTHER_RUNS, KeptRun, entry_of, kept_runs
from raftstorm.harness.options.experiment import OPTIONS, option_flags, to_flags
from raftstorm.harness.options.plugin_selection import NONE
from raftstorm.harness.plugins.system_loader import is_location
from raftstorm.harness.search.bugs import CARRIED_OVER, Reduction
from raftstorm.harness.search.search_page import render_search_page
from raftstorm.harness.search.search_store import SearchSettings, create_search, open_search
from raftstorm.harness.trials import trial
from raftstorm.harness.trials.totals import SearchTotals
from raftstorm.harness.world.load_meter import PERIOD_S, LoadMeter
from raftstorm.python_child import python_argv
from raftstorm.results.analysis.fix_evidence import Witness
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome
from raftstorm.results.storage.comments import remove_unless_commented
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import secret_parameters
from raftstorm.results.storage.replay_command import explicit_options, replay_command
from raftstorm.results.storage.store import RunFolder, make_folder
from raftstorm.results.storage.untrusted_values import mapping, plain
from raftstorm.results.views.contained import contained
from raftstorm.results.views.survey_table import SurveyTable

START_UP_NS: Final = 30 * 10**9
"""The part of a child's time, before its end, in which servers that did not become ready should have."""
TIMEOUT_MARGIN_S: Final = 900.0
"""Added to twice the main phase, for building the node image and for checking."""
SCENARIO_S: Final = 120.0
"""Each scenario may wait in vain for a recovery, and leave the next one to a fresh cluster."""
SHUTDOWN_TIMEOUT_S: Final = 60.0
VERDICT_EXIT_CODES: Final = (0, 1, 2)
STARTUP_CRASH: Final = re.compile(
    r'.*/node_image/(?P<file>[^"]+)", (?P<line>line \d+).* '
    r"(?P<error>(Syntax|Indentation|Tab|Import|ModuleNotFound|Name|Attribute|Type|Value|Key|Assertion|Runtime)Error.*)"
)
"""Matches the traceback of a node that a programming error kept from starting. OSErrors are harness errors."""
MACHINE_PROBLEM: Final = re.compile(
    r"no space left on device|toomanyrequests|temporary failure resolving|tls handshake timeout", re.IGNORECASE
)
"""Matches reasons for a failed build or start that no commit is to blame for."""


class ChildResult(NamedTuple):
    exit_code: int | None
    """None if the command was aborted."""
    last_output: str
    last_error: str
    was_overloaded: bool = False
    """True if the machine was overloaded before its end. A run that did not get to its load has no such record."""


def execute_real_run(run: PlannedRun) -> RunResult:
    started_s = time.monotonic()
    is_cancelled = IS_CANCELLED.get()
    meter = CpuMeter()

    def should_abort() -> bool:
        return is_cancelled() or time.monotonic() - started_s > _timeout_s(run)

    if run.search:
        result = _execute_search(run, run.search, should_abort)
    else:
        # The night itself measures a new failure's rate, and decides how many clusters run at once.
        once = ["--runs=1", "--jobs=1"] if run.experiment.scenario else []
        child = run_child(["run", *to_flags(run.experiment), *once], should_abort)
        first, *further = _read_entries(run, child)
        result = RunResult(first, further=tuple(further))

    is_kept = run.keep_valid if result.entry.outcome is Outcome.VALID else run.keep_failing
    if not is_kept and not result.further:
        remove_unless_commented(run.folder)
    stored = run.relative_folder if run.folder.exists() else None
    entry = msgspec.structs.replace(result.entry, run=stored, seconds=round(time.monotonic() - started_s, 3))
    return result._replace(entry=entry, cpu=meter.read())


def _timeout_s(run: PlannedRun) -> float:
    search_s = run.search.seconds if run.search else 0.0
    return TIMEOUT_MARGIN_S + 2 * run.experiment.time_limit + search_s + SCENARIO_S * len(run.experiment.scenario)


# The child process.


def secret_flags(stored_options: Mapping[str, Any], run: PlannedRun) -> list[str]:
    """A child that reads stored options needs the cell's secret parameters again."""
    return [f"--param={each}" for each in secret_parameters(stored_options, run.experiment.param)]


def run_child(arguments: Sequence[str], should_abort: Callable[[], bool]) -> ChildResult:
    """Runs a raftstorm command with --json, measuring this machine's load while waiting for it."""
    command = python_argv("-m", "raftstorm.harness.cli.child_process", *arguments, "--json")
    environment = {**os.environ, BUILDS_VARIABLE: _notes_of_builds()}
    meter = LoadMeter(time.monotonic_ns)
    with TemporaryFile() as stdout, TemporaryFile() as stderr:
        # The new session keeps Ctrl-C away from the child: the parent decides when it stops.
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, start_new_session=True, env=environment
        )
        meter.start()
        while (exit_code := process.poll()) is None:
            if should_abort():
                _abort(process)
                break
            time.sleep(PERIOD_S)
            meter.sample()
        began_ns = time.monotonic_ns() - min(START_UP_NS, round(meter.delay.measured_s * 1e9))
        return ChildResult(exit_code, _last_line(stdout), _last_line(stderr), bool(meter.overload_since(began_ns)))


@cache
def _notes_of_builds() -> str:
    directory = mkdtemp(prefix="raftstorm_builds_")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory


def _abort(process: subprocess.Popen[bytes]) -> None:
    """Interrupts the child process twice, then kills it.

    Any cluster that it leaves behind is removed before the next run."""
    for _ in range(2):
        process.send_signal(signal.SIGINT)
        time.sleep(1)
    try:
        process.wait(SHUTDOWN_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def _last_line(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode("utf-8", "replace").strip().rpartition("\n")[2]


# The entry of a run.


def _read_entries(run: PlannedRun, child: ChildResult) -> list[JournalEntry]:
    if child.exit_code not in VERDICT_EXIT_CODES:
        with suppress(StoreError):  # it may be only a run of the remaining scenarios that went wrong
            first = RunFolder(run.folder).verdict() if len(run.experiment.scenario) > 1 else None
            if first and (entry := stored_entry(run, first)).failures:
                return [entry]
        return [_entry_without_verdict(run, child)]
    try:
        verdict = msgspec.json.decode(child.last_output, type=dict[str, Any])
        if "runs" not in verdict:
            return [stored_entry(run, verdict)]
        # A violation has left the other scenarios to further runs, which are stored like those of a search.
        paths = [run.folder]
        for position, further in enumerate(verdict["runs"][1:], start=1):
            make_folder(run.folder / FURTHER_RUNS)
            paths.append(Path(further["run"]).rename(run.folder / FURTHER_RUNS / str(position)))
        kept = paths if run.keep_failing and not run.schedule else paths[:1]
        return [stored_entry(run, RunFolder(path).verdict() or {}, path) for path in kept]
    except (msgspec.MsgspecError, StoreError, OSError) as error:
        return [error_entry(run, f"the verdict cannot be read: {error}")]


def _entry_without_verdict(run: PlannedRun, child: ChildResult) -> JournalEntry:
    if child.exit_code is None:
        return error_entry(run, f"timed out after {_timeout_s(run):.0f} s")
    if start_failure := _start_failure_entry(run, child):
        return start_failure
    if child.exit_code < 0:  # its last line is then only a progress message
        number = -child.exit_code
        return error_entry(run, f"the raftstorm process was terminated by signal {number} ({signal.strsignal(number)})")
    return error_entry(run, child.last_error or f"exited with code {child.exit_code} and no message")


def _start_failure_entry(run: PlannedRun, child: ChildResult) -> JournalEntry | None:
    """Returns the failure of a commit whose system could not be built or started, if that is what happened."""
    experiment = run.experiment
    if experiment.node_source and (crash := STARTUP_CRASH.search(child.last_error)):
        return build_failure_entry(run, f"The node does not start: {crash['file']}, {crash['line']}: {crash['error']}")
    is_users_own = experiment.compose or experiment.server or experiment.image or is_location(experiment.system)
    if not is_users_own:
        return None
    with suppress(StoreError):
        metadata = RunFolder(run.folder).info()
        stage, message = metadata.start_failure, str(metadata.trouble)
        is_starved = stage == "ready" and child.was_overloaded
        is_machine_to_blame = is_starved or MACHINE_PROBLEM.search(message)
        if stage in START_FAILURES and not is_machine_to_blame:
            run = _with_recorded_version(run, metadata.tested)
            return build_failure_entry(run, plain(message, MAX_REASON_LENGTH), START_FAILURES[stage])
    return None


def stored_entry(run: PlannedRun, verdict: Mapping[str, Any], path: Path | None = None) -> JournalEntry:
    """Creates the entry for a checked run in its directory, or in `path`. Raises StoreError."""
    folder = RunFolder(path or run.folder)
    metadata = folder.info()
    # After a crash loop or a violation, `trouble` describes the system's failure, and not an error of the harness.
    error = "" if metadata.crash_loop or metadata.violated else plain(metadata.trouble or "", 600)
    return verdict_entry(_with_recorded_version(run, metadata.tested), verdict, folder, error=error)


def _with_recorded_version(run: PlannedRun, tested: Mapping[str, Any]) -> PlannedRun:
    """Adds the version that the run has recorded. The recorded commit is ignored, since a worker runs from a copy."""
    recorded = {name: tested.get(name) for name in ("version", "digest", "built", "mounted")}
    return replace(run, tested=msgspec.structs.replace(run.tested, **recorded))


# The entries of a search.


def _execute_search(run: PlannedRun, search: Search, should_abort: Callable[[], bool]) -> RunResult:
    child = run_child(_prepare_search(run, search), should_abort)
    with open_search(_search_folder(run)).journal as journal:
        outcomes = tuple(journal.read())[len(search.record or ()) :]  # without those of earlier nights
    page = _search_page(run)
    if child.exit_code is None:
        return RunResult(_entry_without_verdict(run, child), outcomes=outcomes, search_page=page)
    try:
        entries = _search_entries(run, search, child, outcomes)
        entries[0] = msgspec.structs.replace(entries[0], survey=_survey(child))
        if outcomes and child.exit_code in VERDICT_EXIT_CODES:
            counts = Counter(Outcome.INVALID if each.expected else Outcome(each.verdict.value) for each in outcomes)
            entries = [
                msgspec.structs.replace(each, searched={} if n else dict(counts)) for n, each in enumerate(entries)
            ]
    except (OSError, msgspec.MsgspecError, StoreError, BadInput) as error:
        entries = [error_entry(run, f"the search cannot be read: {error}")]
    finally:
        shutil.rmtree(_search_folder(run), ignore_errors=True)
    return RunResult(entries[0], outcomes=outcomes, search_page=page, further=tuple(entries[1:]))


def _survey(child: ChildResult) -> SurveyTable | None:
    summary = msgspec.json.decode(child.last_output) if child.exit_code in VERDICT_EXIT_CODES else {}
    if not summary.get("survey"):
        return None
    titles = {bug["number"]: bug["title"] for bug in summary["bugs"]}
    return msgspec.convert(summary["survey"] | {"titles": titles}, SurveyTable)


def _search_folder(run: PlannedRun) -> Path:
    return run.folder.with_name(f"{run.folder.name}-search")


def _prepare_search(run: PlannedRun, search: Search) -> list[str]:
    """Creates a search with the runs of earlier nights (search_record.py), and returns the command that resumes it."""
    options = _given_options(run, search)
    settings = SearchSettings(
        options=options, first_seed=run.seed, real=True, version=run.tested.raftstorm, max_jobs=search.jobs
    )
    store = create_search(_search_folder(run), settings)
    with store.journal as journal:
        for outcome in search.record or ():
            journal.append(outcome)
    with store.reductions as reductions:
        for schedule in (each.of_system("") for each in search.known):  # a search's failures name no system
            reductions.append(Reduction(source=CARRIED_OVER, failure=schedule.failure, schedule=schedule))
    flags = {"resume": store.folder, "minutes": f"{search.seconds / 60:.3f}", **explicit_options(options)}
    keep_going = [] if search.is_for_bisection else ["--keep-going"]  # a bisection needs only one failure
    secrets = secret_flags(open_search(store.folder).settings.options, run)
    return ["explore", *keep_going, *(f"--{name}={value}" for name, value in flags.items()), *secrets]


def _given_options(run: PlannedRun, search: Search) -> dict[str, Any]:
    """Returns the options that are fixed for all runs of a search. The search chooses the others."""
    given = {*search.given, "cluster", "server"} - {"seed"}
    options = msgspec.to_builtins(run.experiment)
    return {name: value for name, value in options.items() if name in given and value is not None}


def _search_page(run: PlannedRun) -> bytes:
    errors: list[str] = []
    with contained("the page of this search", errors.append), suppress(BadInput):
        return render_search_page(open_search(_search_folder(run)), run_page=None).encode()  # its runs are not kept
    return html.escape("".join(errors)).encode()


def _search_entries(
    run: PlannedRun, search: Search, child: ChildResult, outcomes: Sequence[trial.Outcome]
) -> list[JournalEntry]:
    """Moves the runs that are worth keeping to `run.folder`. Returns their entries, or else one for the search."""
    if child.exit_code not in VERDICT_EXIT_CODES:  # the search's first run may show why the servers do not start
        if file := min(_search_folder(run).glob("**/run.json"), default=None):
            file.parent.rename(run.folder)
        return [_entry_without_verdict(run, child)]
    summary = msgspec.json.decode(child.last_output, type=dict[str, Any])
    promises = checked_in_any([outcome.promises for outcome in outcomes])
    totals, errors = SearchTotals(), list[str]()
    for outcome in outcomes:
        totals.add(outcome)
    forms = sorted({name for outcome in outcomes if outcome.forms for name in outcome.forms.tested})
    requested = [Play(name, Ending.NOT_PLAYED) for name in run.experiment.scenario if name != NONE]
    plays = tuple(best_known([*requested, *(play for outcome in outcomes for play in outcome.scenarios)]))
    whole_search = {
        "promises": promises,
        "witness": Witness(dict(totals.faults), promises=promises, forms=tuple(forms), scenarios=plays),
        "scenarios": plays,
    }
    kept: list[KeptRun] = []
    with contained("the failures of this search", errors.append):
        kept = kept_runs(open_search(_search_folder(run)), outcomes)
    if kept:
        return [msgspec.structs.replace(each, **whole_search) for each in _store_kept_runs(run, kept)]
    checkers = [{"checker": "search", "reason": totals.inconclusive_reason}]
    verdict = {"verdict": totals.verdict.value, "checkers": checkers, "anomalies": []}  # as in a run's verdict.json
    entry = verdict_entry(_with_recorded_version(run, mapping(summary.get("tested"))), verdict)
    command, reason = _search_command_for_user(run, search), "".join(errors) or entry.reason
    return [msgspec.structs.replace(entry, command=command, reason=reason, **whole_search)]


def _store_kept_runs(run: PlannedRun, kept: Sequence[KeptRun]) -> list[JournalEntry]:
    """Stores the first kept run as `run.folder`, and the others inside it.

    Every entry names `run.folder` until runners.py moves those others to directories of their own."""
    entries = []
    for position, kept_run in enumerate(kept):
        destination = run.folder if position == 0 else run.folder / FURTHER_RUNS / str(position)
        shutil.copytree(kept_run.path, destination, copy_function=os.link)
        stored = stored_entry(run, RunFolder(destination).verdict() or {}, destination)
        entries.append(msgspec.structs.replace(entry_of(kept_run, stored), command=replay_command(run.folder)))
    return entries


def _search_command_for_user(run: PlannedRun, search: Search) -> str:
    options = _given_options(run, search) | {"seed": run.seed}
    flags = chain.from_iterable(option_flags(OPTIONS[name], value) for name, value in options.items())
    return shlex.join(["raftstorm", "explore", *flags, "--minutes", f"{search.seconds / 60:.3f}"])

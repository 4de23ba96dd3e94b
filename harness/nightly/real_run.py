"""A run on real nodes: a process of its own, with a time limit."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from threading import Event
from typing import IO, Any, Final

import msgspec

from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_result import RunResult, error_entry, verdict_entry
from raftstorm.harness.run.config.experiment import to_flags
from raftstorm.results.errors import StoreError
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, Revision
from raftstorm.results.report.values import mapping, plain
from raftstorm.results.store import RunFolder

LOOK_S: Final = 0.05
SPARE_S: Final = 900.0
"""Beyond twice the main phase: a node image may have to be built, and checkers take their time."""
ENDING_S: Final = 60.0
"""For a run that was told to end."""
AT_ONCE: Final = Event()
"""Set: runs of this process that are under way end at once."""
JUDGED: Final = (0, 1, 2)
"""Exit codes that come with a verdict."""


def execute_real_run(
    run: PlannedRun, tested: Revision, keeps_valid: bool, is_unwanted: Callable[[], bool] = AT_ONCE.is_set
) -> RunResult:
    """`keeps_valid`: whether its folder stays if it is valid. It ends at once when it `is_unwanted`."""
    began_s = time.monotonic()
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as said:
        code, lag_ms = _wait(_start(run, out, said), began_s + SPARE_S + 2 * run.experiment.time_limit, is_unwanted)
        ended = _ended(run, tested, code, lag_ms, _read(out), _read(said))
    if run.canary or (ended.came is Outcome.VALID and not keeps_valid):
        shutil.rmtree(run.folder, ignore_errors=True)
    kept = run.kept if run.folder.exists() else None
    ended = msgspec.structs.replace(ended, run=kept, seconds=round(time.monotonic() - began_s, 3))
    return RunResult(ended, lag_ms)


def _start(run: PlannedRun, out: IO[bytes], said: IO[bytes]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-m", "raftstorm.harness.cli.child_process", "run", *to_flags(run.experiment), "--json"],
        stdin=subprocess.DEVNULL,
        stdout=out,
        stderr=said,
        start_new_session=True,  # Ctrl-C is for the night, which says when its runs end
    )


def _wait(
    process: subprocess.Popen[bytes], until_s: float, is_unwanted: Callable[[], bool]
) -> tuple[int | None, float]:
    """Its exit code, None where it took too long; and how late this process woke meanwhile."""
    late_ms: list[float] = []
    while process.poll() is None:
        if is_unwanted() or time.monotonic() > until_s:
            _end(process)
            return None, _p99(late_ms)
        slept_s = time.monotonic()
        time.sleep(LOOK_S)
        late_ms.append(1000 * (time.monotonic() - slept_s - LOOK_S))
    return process.returncode, _p99(late_ms)


def _p99(values: list[float]) -> float:
    return sorted(values)[int(0.99 * len(values))] if values else 0.0


def _end(process: subprocess.Popen[bytes]) -> None:
    """As Ctrl-C does it: twice is at once. A cluster that outlives even that is removed before the next run."""
    for _ in range(2):
        process.send_signal(signal.SIGINT)
        time.sleep(1)
    try:
        process.wait(ENDING_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def _ended(run: PlannedRun, tested: Revision, code: int | None, lag_ms: float, out: str, said: str) -> JournalEntry:
    if code is None:
        return error_entry(run, f"it had not ended after {SPARE_S + 2 * run.experiment.time_limit:.0f} s", tested)
    if code not in JUDGED:
        return error_entry(run, (said.strip() or "it ended without a word").splitlines()[-1], tested)
    try:
        verdict = msgspec.json.decode(out.strip().splitlines()[-1], type=dict[str, Any])
        facts = RunFolder(run.folder).run()
    except (IndexError, msgspec.MsgspecError, StoreError) as error:
        return error_entry(run, f"its verdict cannot be read: {error}", tested)
    told = mapping(facts.get("tested"))
    return verdict_entry(
        run,
        verdict,
        msgspec.convert(told, Revision) if told else tested,
        lag_ms=lag_ms,
        trouble=plain(facts.get("trouble") or "", 600),
    )


def _read(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode("utf-8", "replace")

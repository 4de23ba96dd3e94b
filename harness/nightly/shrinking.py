"""What failed in virtual time is made small (`raftstorm shrink`), so that whoever replays it in the morning sees little
beside the failure."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.exploring.search_store import Lines
from raftstorm.harness.nightly.store import NightlyStore
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, run_id
from raftstorm.results.nightly.reader import SHRUNK

FOLDER: Final = "small"
MOST_MINUTES: Final = 2.0
"""For each failure."""
LOOK_S: Final = 0.25


def shrink_failures(
    book: NightlyStore, left_s: Callable[[], float], stopping: Callable[[], bool], tick: Callable[[], object]
) -> None:
    """Each simulated run that was kept for its failure, as long as there is time; those of earlier sessions are done.
    One that cannot be made smaller stays as it is."""
    told = Lines(book.folder / SHRUNK)
    told.mend()
    done = {run_id(one) for one in told.read(JournalEntry)}
    for ended in [one for one in book.ended if _is_worth_it(one) and run_id(one) not in done]:
        minutes = min(MOST_MINUTES, left_s() / 60)
        if stopping() or minutes <= 0:
            return
        small = _shrunk(book.folder, ended, minutes, stopping, tick)
        if small is not None:
            told.add(small)


def _is_worth_it(ended: JournalEntry) -> bool:
    return ended.came is Outcome.INVALID and ended.place == "sim" and ended.run is not None and not ended.canary


def _shrunk(
    night: Path, ended: JournalEntry, minutes: float, stopping: Callable[[], bool], tick: Callable[[], object]
) -> JournalEntry | None:
    """As it was if it cannot be made smaller; None if somebody ended it before that was known."""
    assert ended.run is not None
    name = Path(ended.run).name
    where = ["--results", str(night / FOLDER), "--name", name, "--minutes", f"{minutes:.3f}"]
    shutil.rmtree(night / FOLDER / name, ignore_errors=True)  # a session that was killed may have left a part of it
    process = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "raftstorm.harness.cli.child_process",
            "shrink",
            str(night / ended.run),
            *where,
            "--json",
        ],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    while process.poll() is None:
        tick()
        if stopping():
            process.send_signal(signal.SIGINT)  # it tells of the smallest so far
            break
        time.sleep(LOOK_S)
    said, _ = process.communicate()
    if process.returncode != 0:
        return None if stopping() else ended
    told = msgspec.json.decode(said.splitlines()[-1], type=dict[str, Any])
    return msgspec.structs.replace(ended, run=f"{FOLDER}/{name}", command=told["command"], story=_story(told["after"]))


def _story(size: Mapping[str, float]) -> str:
    """ "1 fault, 4 operations, 3 nodes, 1.2 s" """
    counts = [(size[f"{word}s"], word) for word in ("fault", "operation", "node")]
    words = [f"{count} {word}{'' if count == 1 else 's'}" for count, word in counts]
    return ", ".join([*words, f"{size['time_limit_s']:g} s"])

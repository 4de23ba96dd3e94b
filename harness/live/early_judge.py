"""Judges a history while it is recorded: `python -m raftstorm.harness.live.early_judge FOLDER` prints the first
contradiction as an event of the run's door.

It never tells of one that is none. An invocation is recorded before its request is sent, so nothing that somebody has
seen can come from what is not recorded yet; and what has no completion yet may or may not have happened, as after a run
that was killed. Only the workloads' checkers judge: what they find wrong stays wrong, whatever comes later.

It stays cheap. Clients move on to new registers all the time, and leaving one out makes no history wrong, so those that
they have left are forgotten. (Not so with locks: that one was lost may show in what became of other requests.) The more
a round takes, the longer it waits for the next one.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Anomaly, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.run.checking.budgets import budgets
from raftstorm.harness.run.checking.stored_run import stored_experiment, workload_results
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.tuning import tune_process
from raftstorm.results.report.values import plain
from raftstorm.results.store import RunFolder

SHARE: Final = 0.1
"""Of a core."""
LEAST_WAIT_S: Final = 1.0
CHECKER_S: Final = 5.0
"""For a checker in one round: some questions take forever, and are left to the end of the run."""
OF_REGISTERS: Final = ("read", "write", "cas")
LEFT: Final = 10_000
"""Events without one on a register, after which clients have left it."""
MOST_EVENTS: Final = 200_000
"""To judge at once; half a gigabyte."""


class Growing:
    """What there is to judge of a history that is being written."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._rest = b""
        self._decoder = msgspec.json.Decoder(Event)
        self._last: dict[str, int] = {}
        """By key, the index of its last event."""
        self._others: set[str] = set()
        """Keys of what is no register."""
        self._left: set[str] = set()
        self.events: list[Event] = []

    def read(self) -> None:
        """What was written since the last time, in whole lines."""
        lines, newline, self._rest = (self._rest + self._file.read()).rpartition(b"\n")
        for event in self._decoder.decode_lines(lines + newline):
            if event.key not in self._left:
                self.events.append(event)
                if event.key is not None:
                    self._last[event.key] = event.index
                    if event.f not in OF_REGISTERS:
                        self._others.add(event.key)

    def forget(self) -> None:
        """The registers that clients have left. Should they ever come back, what they do there is not judged here."""
        if not self.events:
            return
        before = self.events[-1].index - LEFT
        if left := {key for key, last in self._last.items() if last < before and key not in self._others}:
            self._left |= left
            self._last = {key: last for key, last in self._last.items() if key not in left}
            self.events = [event for event in self.events if event.key not in left]


def contradiction(experiment: Experiment, events: list[Event]) -> dict[str, Any] | None:
    """The first one, as an event of the door."""
    history = History(events)
    workloads = [plugins.load("workload", name) for name in experiment.workload]
    with budgets(CHECKER_S, len(events), jobs=1) as budget:
        for result in workload_results(workloads, experiment, Recording(history), budget):
            if result.verdict is Verdict.INVALID and result.anomalies:
                return _told(result.checker, result.anomalies[0], history)
    return None


def _told(checker: str, anomaly: Anomaly, history: History) -> dict[str, Any]:
    taking_part = set(anomaly.operations)
    ended = [each.completion or each.invoke for each in history.operations if each.invoke.index in taking_part]
    where = "" if anomaly.key is None else f" of {plain(anomaly.key, 40)}"
    return {
        "event": "contradiction",
        "at_s": round(max((event.time for event in ended), default=history.events[-1].time) / 1e9, 3),
        "text": f"{anomaly.kind}{where}: {plain(anomaly.text, 1200)}",
        "checker": checker,
        "kind": anomaly.kind,
        "key": anomaly.key,
    }


def _judge(folder: RunFolder) -> dict[str, Any]:
    """Goes on until there is something to tell."""
    experiment = stored_experiment(folder.run())
    with folder.history_path.open("rb") as file:
        growing = Growing(file)
        while True:
            began_s = time.process_time()
            growing.read()
            if growing.events and (found := contradiction(experiment, growing.events)):
                return found
            growing.forget()
            if len(growing.events) > MOST_EVENTS:
                text = "the history is too long to be judged while it grows: the verdict comes at the end"
                return {"event": "unwatched", "text": text}
            time.sleep(max(LEAST_WAIT_S, (time.process_time() - began_s) / SHARE))


def _end_with_the_run() -> None:
    """Which holds the other end of the input."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(0)


if __name__ == "__main__":
    tune_process()
    os.nice(19)
    threading.Thread(target=_end_with_the_run, daemon=True).start()
    print(msgspec.json.encode(_judge(RunFolder(Path(sys.argv[1])))).decode(), flush=True)

"""A subprocess that checks a history while it is recorded, and prints the first anomaly as a control event.

Checking a prefix gives no false positives. Invocations are recorded before they are sent, so nothing observed can come
from an unrecorded operation, and pending operations count as indeterminate. Only the workloads' checkers run, since
later events cannot undo their anomalies. The exception is convergence, since final reads are repeated until they are
right. So the history is checked only up to the first of them, and as if it had not been healed.

To stay cheap, it drops the keys that clients no longer use, and sleeps in proportion to the last round's CPU time.
Objects that depend on each other are kept: the loss of a lock may only show in other requests.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from itertools import takewhile
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Anomaly, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.checking.stored_run import stored_experiment, workload_results
from raftstorm.harness.checking.time_budgets import budgets
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.runtime_tuning import tune_process
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.untrusted_values import plain

CPU_SHARE: Final = 0.1
"""The fraction of one core that checking may use."""
MIN_WAIT_S: Final = 1.0
CHECKER_BUDGET_S: Final = 5.0
"""Each checker's budget per round. Harder cases are left to the final check."""
INDEPENDENT_OPERATIONS: Final = frozenset(
    {"read", "write", "cas", "add", "remove", "contains", "enqueue", "dequeue", "abandon-delivery", "append", "r", "w"}
)
"""A valid history stays valid without a key that has only these operations, or these steps of transactions."""
IDLE_EVENTS: Final = 10_000
"""Such a key is dropped after this many events that do not involve it."""
MAX_EVENTS: Final = 200_000
"""Limits memory to about 500 MB."""


class HistoryTail:
    """Follows a growing history file and holds the events that still need checking."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._rest = b""
        self._decoder = msgspec.json.Decoder(Event)
        self._last: dict[str, int] = {}
        """The index of each key's last event."""
        self._others: set[str] = set()
        """The keys that have other operations."""
        self._retired: set[str] = set()
        self.events: list[Event] = []

    def read(self) -> None:
        """Reads the complete lines written since the last call."""
        lines, newline, self._rest = (self._rest + self._file.read()).rpartition(b"\n")
        for event in self._without_retired(self._decoder.decode_lines(lines + newline)):
            self.events.append(event)
            for f, key, *_ in _steps(event) or [(event.f, event.key)]:
                if key is not None:
                    self._last[key] = event.index
                    if f not in INDEPENDENT_OPERATIONS:
                        self._others.add(key)

    def forget(self) -> None:
        """Drops the events of idle keys from memory. Later operations on them are left to the final check."""
        if not self.events:
            return
        before = self.events[-1].index - IDLE_EVENTS
        if idle := {key for key, last in self._last.items() if last < before and key not in self._others}:
            self._retired |= idle
            self._last = {key: last for key, last in self._last.items() if key not in idle}
            self.events = [*self._without_retired(self.events)]
        if not self._others:  # a fault may excuse the loss of a lock
            self.events = [event for event in self.events if event.process != NEMESIS or event.index >= before]

    def _without_retired(self, events: Iterable[Event]) -> Iterator[Event]:
        for event in events:
            if steps := _steps(event):
                if kept := [step for step in steps if step[1] not in self._retired]:
                    yield msgspec.structs.replace(event, value=kept)
            elif event.key not in self._retired:
                yield event


def _steps(event: Event) -> list[Any]:
    return event.value if event.f == "txn" and isinstance(event.value, list) else []


def find_anomaly(experiment: Experiment, events: list[Event], kinds: Collection[str] = ()) -> dict[str, Any] | None:
    """Returns the first anomaly as a control event, or None. If `kinds` are given, only those count."""
    settled = takewhile(lambda event: not event.final and event.f != FINAL_RESTART, events)
    history = History([event for event in settled if (event.process, event.f) != (NEMESIS, HEAL)])
    withdrawn = {*experiment.not_promised, *traits(experiment.select_system()).not_promised}
    workloads = [plugins.load("workload", name) for name in experiment.workload if name not in withdrawn]
    with budgets(CHECKER_BUDGET_S, len(events), jobs=1) as budget:
        for result in workload_results(workloads, experiment, Recording(history), budget):
            anomalies = [each for each in result.anomalies if not kinds or each.kind in kinds]
            if result.verdict is Verdict.INVALID and anomalies:
                return _anomaly_event(result.checker, anomalies[0], history)
    return None


def _anomaly_event(checker: str, anomaly: Anomaly, history: History) -> dict[str, Any]:
    involved = set(anomaly.operations)
    ended = [each.completion or each.invoke for each in history.operations if each.invoke.index in involved]
    where = "" if anomaly.key is None else f" of {plain(anomaly.key, 40)}"
    return {
        "event": "contradiction",
        "at_s": round(max((event.time for event in ended), default=history.events[-1].time) / 1e9, 3),
        "text": f"{anomaly.kind}{where}: {plain(anomaly.text, 1200)}",
        "checker": checker,
        "kind": anomaly.kind,
        "key": anomaly.key,
    }


def _check_continuously(folder: RunFolder, kinds: Collection[str] = ()) -> dict[str, Any]:
    """Checks repeatedly until there is an event to report."""
    experiment = stored_experiment(folder.info())
    with folder.history_path.open("rb") as file:
        tail = HistoryTail(file)
        while True:
            began_s = time.process_time()
            tail.read()
            if tail.events and (found := find_anomaly(experiment, tail.events, kinds)):
                return found
            tail.forget()
            if len(tail.events) > MAX_EVENTS:
                text = "the history is too long to check during the run; it will be checked at the end"
                return {"event": "unwatched", "text": text}
            time.sleep(max(MIN_WAIT_S, (time.process_time() - began_s) / CPU_SHARE))


def _exit_with_parent() -> None:
    """Exits when the run closes its end of standard input."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(0)


if __name__ == "__main__":
    tune_process()
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    os.nice(19)  # on Linux, the other thread keeps its priority, and so can exit promptly on a busy machine
    print(msgspec.json.encode(_check_continuously(RunFolder(Path(sys.argv[1])), sys.argv[2:])).decode(), flush=True)

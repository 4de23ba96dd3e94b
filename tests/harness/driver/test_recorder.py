"""The recorder orders events, writes them before returning, and never appends after a broken line."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType, EventWithRequests, Request
from raftstorm.checkers.history import decode, encode
from raftstorm.harness.driver.recorder import MemoryRecorder, Recorder
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.forms import Call, FormChooser


def test_events_get_index_and_time_and_are_on_disk_at_once(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with Recorder(path, iter([5, 3, 9]).__next__) as recorder:
        first = recorder.record(process=0, type=EventType.INVOKE, f="write", key="k", value=1)
        assert decode(path.read_bytes()).events == [first]
        second = recorder.record(process=NEMESIS, type=EventType.INFO, f="kill", fault="f1", evidence={"pid": 1})
        third = recorder.record(process=0, type=EventType.OK, f="write", key="k", value=1, log_index=4)
    assert decode(path.read_bytes()).events == [first, second, third]
    assert [(event.index, event.time) for event in (first, second, third)] == [(0, 5), (1, 5), (2, 9)]


def test_observers_see_each_event_after_it_was_written(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    seen: list[tuple[Event, int]] = []
    with Recorder(path, lambda: 0) as recorder:
        recorder.subscribe(lambda event: seen.append((event, len(decode(path.read_bytes()).events))))
        events = [recorder.record(process=0, type=EventType.INVOKE, f="read") for _ in range(2)]
    assert seen == [(events[0], 1), (events[1], 2)]


def test_a_history_is_never_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"older\n")
    with pytest.raises(CannotRun, match="File exists"):
        Recorder(path, lambda: 0)
    assert path.read_bytes() == b"older\n"


def test_a_missing_directory_is_reported(tmp_path: Path) -> None:
    with pytest.raises(CannotRun, match=r"The history .*history\.jsonl cannot be created: No such file"):
        Recorder(tmp_path / "nowhere" / "history.jsonl", lambda: 0)


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="no /dev/full here")
def test_a_full_disk_closes_the_history(monkeypatch: pytest.MonkeyPatch) -> None:
    plain_open = os.open
    monkeypatch.setattr(os, "open", lambda path, flags, mode: plain_open("/dev/full", os.O_WRONLY))
    recorder = Recorder(Path("full"), lambda: 0)
    with pytest.raises(CannotRun, match="The history full cannot be written: No space left"):
        recorder.record(process=0, type=EventType.INVOKE, f="read")
    with pytest.raises(CannotRun, match="The history full cannot be written: No space left"):
        recorder.record(process=0, type=EventType.INVOKE, f="read")


def test_short_writes_are_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    whole_write = os.write
    monkeypatch.setattr(os, "write", lambda file, data: whole_write(file, data[:7]))
    path = tmp_path / "history.jsonl"
    with Recorder(path, lambda: 0) as recorder:
        event = recorder.record(process=0, type=EventType.INVOKE, f="read", key="k")
    assert decode(path.read_bytes()).events == [event]


KILLED = """
import os, signal, sys
from pathlib import Path
from raftstorm.checkers.events import EventType
from raftstorm.harness.driver.recorder import Recorder
recorder = Recorder(Path(sys.argv[1]), lambda: 0)
for number in range(1000):
    recorder.record(process=number, type=EventType.INVOKE, f="write", key="k", value=number)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.processes
def test_what_was_recorded_survives_a_kill(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    ended = subprocess.run([sys.executable, "-c", KILLED, str(path)], timeout=60, check=False)
    assert ended.returncode == -signal.SIGKILL
    history = decode(path.read_bytes())
    assert [event.value for event in history.events] == list(range(1000))
    assert not history.cut


def test_only_routine_events_wait_for_their_batch():
    recorder = MemoryRecorder(lambda: 0)
    prompt, batched, faults = [], [], []
    recorder.subscribe(lambda event: prompt.append(event.index))
    recorder.subscribe(lambda event: batched.append(event.index), in_batches=True)
    recorder.subscribe_to_nemesis(lambda event: faults.append((event.index, len(batched))))

    def delivered_after(process, outcome, **fields):
        event = recorder.record(process=process, type=outcome, f="read", **fields)
        assert prompt[-1] == event.index
        return len(batched)

    assert delivered_after(0, EventType.INVOKE) == 1
    with recorder.batches():
        assert delivered_after(0, EventType.OK) == 1
        assert delivered_after(0, EventType.INVOKE) == 1
        assert delivered_after(0, EventType.FAIL) == 4
        assert delivered_after(0, EventType.INVOKE, probe=True) == 5
        assert delivered_after(1, EventType.INVOKE) == 5
        assert delivered_after(NEMESIS, EventType.INVOKE) == 7
        assert delivered_after(1, EventType.OK) == 7
    assert batched == prompt == [*range(8)]
    assert faults == [(6, 7)]


def test_requests_are_stored_as_fields_of_their_event():
    recorder = MemoryRecorder(lambda: 0)
    fields = {"index": 0, "time": 0, "process": 0, "type": EventType.OK, "f": "read", "value": {"a": "}"}}
    requests = [Request(1, "GET k", "}\n")]
    recorder.append(Event(**fields), Call(FormChooser(), forms={"plain": None}, requests=requests))
    assert recorder.lines == [encode(EventWithRequests(**fields, forms=("plain",), requests=tuple(requests)))]

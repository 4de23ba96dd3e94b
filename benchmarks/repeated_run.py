"""Lengthens a recorded run, which gives a history of any size with a real system's requests, errors and faults.

A run has three stretches: the main phase, the final reads, and the reads after the final restart. Each is repeated, and
each round has keys of its own, so a valid run stays valid. Polls and exits are repeated with their stretch. Logs and
traces are not, so this suits the runs of a user's system; generated_run.py imitates the bundled node.
"""

from __future__ import annotations

import re
import shutil
from bisect import bisect_right
from dataclasses import dataclass, field
from functools import lru_cache
from math import inf
from pathlib import Path
from typing import Any

import msgspec

from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS
from raftstorm.results.storage.store import RunFolder

Record = dict[str, Any]
NUMBERS_PER_ROUND = 10**9
"""Each round adds this to the numbers of its keys and faults, and to its log indexes."""


@dataclass
class _Stretch:
    opening: list[Record] = field(default_factory=list)
    """The events of the healing or of the final restart, which are not repeated."""
    events: list[Record] = field(default_factory=list)
    polls: list[Record] = field(default_factory=list)
    exits: list[Record] = field(default_factory=list)
    first_shift_ns: int = 0
    last_shift_ns: int = 0


def repeat(source: RunFolder, path: Path, operations: int) -> RunFolder:
    """Writes a run with about this many operations."""
    shutil.copytree(source.path / "nodes", path / "nodes")
    folder = RunFolder(path)
    run = msgspec.json.decode((source.path / "run.json").read_bytes())  # in the format of the version that wrote it
    events = _decode(source.history_path)
    rounds = max(1, round(operations / sum(event["type"] == "invoke" for event in events)))
    begins = [0, *(next((e["time"] for e in events if e["f"] == f), inf) for f in (HEAL, FINAL_RESTART))]
    stretches = _split(events, _decode(source.status_path), run.get("exits", []), begins)

    index = shift_ns = 0
    run["exits"] = []
    with folder.history_path.open("wb") as history, folder.status_path.open("wb") as status:
        for stretch in stretches:
            stretch.first_shift_ns = stretch.last_shift_ns = shift_ns
            times = [event["time"] for event in stretch.events] or [0]
            for number in range(rounds):
                own = stretch.events if number else sorted(stretch.opening + stretch.events, key=lambda e: e["index"])
                for event in own:
                    history.write(_line(_in_round(event, number, shift_ns) | {"index": index}))
                    index += 1
                status.writelines(_line(poll | {"time": poll["time"] + shift_ns}) for poll in stretch.polls)
                run["exits"] += [
                    _shifted_exit(each, shift_ns) for each in stretch.exits if _repeats(each, times, number)
                ]
                stretch.last_shift_ns = shift_ns
                shift_ns += times[-1] - times[0] + 1
            shift_ns = stretch.last_shift_ns

    for phase in run["phases"]:
        stretch = stretches[bisect_right(begins, (phase["begin"] + phase["end"]) // 2) - 1]
        if phase["name"] == "main" or phase["begin"] >= begins[1]:
            phase["begin"] += stretch.first_shift_ns
            phase["end"] += stretch.last_shift_ns
    run["run_seconds"] += shift_ns / 1e9
    run["options"]["time-limit"] += stretches[0].last_shift_ns / 1e9
    run.pop("evidence", None)  # the sizes of the files
    (path / "run.json").write_bytes(_line(run))
    return folder


def _split(events: list[Record], polls: list[Record], exits: list[Record], begins: list[float]) -> list[_Stretch]:
    stretches = [_Stretch() for _ in begins]

    def stretch_at(time_ns: int) -> _Stretch:
        return stretches[max(0, bisect_right(begins, time_ns) - 1)]

    invoked_in: dict[int, _Stretch] = {}
    for event in events:
        stretch = stretch_at(event["time"])
        if event["process"] != NEMESIS:
            if event["type"] == "invoke":
                invoked_in[event["process"]] = stretch
            invoked_in[event["process"]].events.append(event)
        elif event["f"] in (HEAL, FINAL_RESTART):
            stretch.opening.append(event)
        else:
            stretches[0].events.append(event)
    for poll in polls:
        stretch_at(poll["time"]).polls.append(poll)
    for each in exits:
        stretch_at(each["time"]).exits.append(each)
    return stretches


def _in_round(event: Record, number: int, shift_ns: int) -> Record:
    offset = number * NUMBERS_PER_ROUND
    event = event | {"time": event["time"] + shift_ns}
    for name in event.keys() & {"key", "fault"}:
        event[name] = _renamed(event[name], offset)
    for name in event.keys() & {"log_index", "min_index"}:
        event[name] += offset
    if event["f"] == "txn" and event["value"]:
        event["value"] = [[f, _renamed(key, offset), value] for f, key, value in event["value"]]
    return event


@lru_cache(maxsize=4096)
def _renamed(name: str, offset: int) -> str:
    return re.sub(r"\d+$", lambda number: str(int(number[0]) + offset), name)


def _repeats(exited: Record, times: list[int], number: int) -> bool:
    """The exits of the final restart precede the events of their stretch, and happen once."""
    return number == 0 or times[0] <= exited["time"] <= times[-1]


def _shifted_exit(exited: Record, shift_ns: int) -> Record:
    return exited | {name: exited[name] + shift_ns for name in ("started", "earliest", "time") if exited.get(name)}


def _decode(path: Path) -> list[Record]:
    return msgspec.json.Decoder().decode_lines(path.read_bytes())


def _line(record: Record) -> bytes:
    return msgspec.json.encode(record) + b"\n"

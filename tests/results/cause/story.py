"""Builders for small runs: operations, faults and node traces."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.storage.run_info import decode_run

MS = 1_000_000
NODES = ["n1", "n2", "n3", "n4", "n5"]
BASE = 5_000 * MS
"""What the nodes' clock showed when the run began."""


def done(begin: int, end: int, f: str, value: Any, *, node: str = "n1", index: int | None, **more: Any) -> list[Event]:
    """An operation that was answered; times in milliseconds."""
    argument = None if f == "read" else value
    shared = {"process": more.pop("process", 0), "f": f, "key": more.pop("key", "r1"), "node": node}
    if f == "read":
        shared["read"] = more.pop("read", "linearizable")
    call = Event(index=0, time=begin * MS, type=EventType.INVOKE, value=argument, **shared)
    return [call, Event(index=0, time=end * MS, type=EventType.OK, value=value, log_index=index, **shared, **more)]


def fault(kind: str, begin: int, end: int | None, fault: str = "f1", **value: Any) -> list[Event]:
    """One that took effect within 20 ms, and was lifted as quickly."""
    times = [(begin, "begin"), *([] if end is None else [(end, "end")])]
    return [
        Event(index=0, time=at * MS, process=NEMESIS, type=type_, f=kind, fault=fault, value={"action": what, **value})
        for time, what in times
        for at, type_ in ((time, EventType.INVOKE), (time + 20, EventType.OK))
    ]


def isolated(node: str, begin: int, end: int | None, fault_id: str = "f1") -> list[Event]:
    others = [other for other in NODES if other != node]
    cut = [link for other in others for link in (f"{node}->{other}", f"{other}->{node}")]
    return fault("partition", begin, end, fault_id, cut=cut)


def was(time: int, role: str, term: int, commit: int, last: int | None = None, **more: Any) -> dict[str, Any]:
    """A line of a trace."""
    shown = {"leader": None, "vote": None, "pid": 1, "event": "role", "applied": commit, **more}
    last = commit if last is None else last
    return {"mono": BASE + time * MS, "role": role, "term": term, "commit": commit, "last_index": last, **shown}


def story(
    events: Iterable[Event | list[Event]], traces: Mapping[str, Sequence[dict[str, Any]]] | None = None
) -> Evidence:
    flat = [one for each in events for one in (each if isinstance(each, list) else [each])]
    ordered = sorted(flat, key=lambda event: event.time)
    numbered = [replaced(event, index) for index, event in enumerate(ordered)]
    nodes = [{"name": name} for name in NODES]
    return Evidence.of(History(numbered), traces, decode_run({"mono_base_ns": BASE, "nodes": nodes}))


def replaced(event: Event, index: int) -> Event:
    return Event(**{name: getattr(event, name) for name in event.__struct_fields__} | {"index": index})

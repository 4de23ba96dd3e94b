"""The requests of a script in the order in which they were sent, with their sessions and the wrong results."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import EventWithRequests, Request
from raftstorm.checkers.operations.key_access import READ_STEPS
from raftstorm.results.analysis.sent_requests import read_completions
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import mappings, whole

PROGRAM: Final = "reproduce.py"
STANDALONE: Final = "standalone"
MIN_PAUSE_S: Final = 0.02


class Standalone(msgspec.Struct, frozen=True):
    """What it takes to send a client's requests without raftstorm."""

    setup: Sequence[str] = ()
    """The requests that prepare a server, and remove the data of an earlier attempt."""
    session: Sequence[str] = ()
    """The requests with which each connection begins."""
    program: str = ""


def standalone_of(run: RunInfo) -> Standalone | None:
    with suppress(msgspec.ValidationError):
        return msgspec.convert(run.standalone, Standalone)
    return None


class Line(NamedTuple):
    session: str
    node: str
    request: Request
    name: str = ""
    """On its first request, what the anomaly calls the transaction."""
    wrong: str = ""
    """What is wrong with its response."""
    is_setup: bool = False
    """True if it precedes all operations that overlap."""
    is_final: bool = False
    """True for the reads that follow the script and its faults."""
    pause_s: float = 0
    """How long the client itself has waited before sending it."""


def _transactions(anomaly: StoredAnomaly) -> dict[str, int | None]:
    nodes = (*mappings(anomaly.details.get("nodes")), *mappings(anomaly.details.get("shown_by")))
    return {str(node.get("name")): whole(node.get("operation")) for node in nodes}


def wrong_reads(anomaly: StoredAnomaly) -> list[tuple[int | None, object, str]]:
    """Returns the operation, the key and the fault of each wrong read. Outside a cycle, the last one conflicts."""
    if not (edges := mappings(anomaly.details.get("edges"))):
        return [(max(anomaly.operations, default=None), anomaly.key, "wrong result")]
    return [
        (_transactions(anomaly).get(str(edge.get("from"))), edge.get("key"), f"misses the write of {edge.get('to')}")
        for edge in edges
        if edge.get("type") == "rw"
    ]


def _wrong_requests(event: EventWithRequests, key: object, is_cycle: bool) -> Iterator[Request]:
    if event.f == "txn":
        parts = [at for at, step in enumerate(event.value, start=1) if step[0] in READ_STEPS and step[1] == key]
        parts = parts[:1] if is_cycle else parts  # a cycle goes through a transaction's first read of a key
    else:
        parts = [*range(1, event.requests[-1].part)] or [0] if event.read else []
    for part in parts:
        yield from [request for request in event.requests if request.part == part][-1:]


def _marks(invoked: int, event: EventWithRequests, anomaly: StoredAnomaly) -> dict[int, str]:
    """Says what is wrong with an operation's requests, by their times."""
    reads, is_cycle = (read for read in wrong_reads(anomaly) if read[0] == invoked), "edges" in anomaly.details
    wrong = {each.time: text for _, key, text in reads for each in _wrong_requests(event, key, is_cycle)}
    return dict.fromkeys(wrong, "these results conflict") if len(wrong) > 1 and not is_cycle else wrong


def transcript(completions: Mapping[int, EventWithRequests], scripted: int, anomaly: StoredAnomaly) -> list[Line]:
    """Takes completions by the indexes of their invocations. After the `scripted` ones, only the anomaly's count."""
    names = {invoked: name for name, invoked in _transactions(anomaly).items()}
    lines: list[Line] = []
    busy_until: dict[tuple[str, str], int] = {}
    overlaps_ns, began_ns = [], 0
    for position, (invoked, event) in enumerate(sorted(completions.items())):
        if not event.requests or (position >= scripted and invoked not in anomaly.operations):
            continue
        node, first = event.served_by or event.node or "", event.requests[0]
        if any(until > invoked for until in busy_until.values()):
            overlaps_ns.append(began_ns)
        began_ns = first.time
        free = (name for (name, at), until in busy_until.items() if at == node and until < invoked)
        session = next(free, chr(ord("A") + len(busy_until)))
        busy_until[session, node] = event.index
        wrong = _marks(invoked, event, anomaly)
        for before, request in zip([first, *event.requests], event.requests, strict=False):
            pause_s = round((request.time - (before.response_time or request.time)) / 1e9, 2)
            name = names.get(invoked, "") if request is first else ""
            line = Line(session, node, request, name, wrong.get(request.time, ""))
            lines.append(line._replace(is_final=position >= scripted, pause_s=pause_s if pause_s > MIN_PAUSE_S else 0))
    if overlaps_ns:  # a session has then waited for its turn
        lines = [each._replace(pause_s=0, is_setup=each.request.time < overlaps_ns[0]) for each in lines]
    lines.sort(key=lambda line: line.request.time)
    if lines and not any(line.wrong for line in lines):  # no read is to blame
        lines[-1] = lines[-1]._replace(wrong="with this, the results conflict")
    return lines


def stored_transcript(folder: RunFolder, anomaly: StoredAnomaly) -> list[Line]:
    """Returns nothing for a run that had no such script."""
    if not (scripted := folder.info().operations_in_turn):
        return []
    return transcript(read_completions(folder.history_path, folder.history().operations), scripted, anomaly)

"""Reads messages.jsonl (docs/internals/trace-format.md) for the Lamport diagram that messages.js draws.

The file may contain millions of messages, but a page only a few thousand. The first pass collects all send times, to
choose the interval to embed. The second pass reads that interval, and derives the nodes' initial states from the
records before it.

The last seconds before the end of the anomaly are its *lead-up*. The *embedded interval* is the lead-up, extended or
cut to MAX_MESSAGES. The *initial view*, which the page shows when it opens, is the lead-up cut to MAX_INITIAL_MESSAGES.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.results.model.fault_intervals import COLOURS
from raftstorm.results.storage.untrusted_values import microseconds, plain, whole
from raftstorm.results.views.report.anomaly_diagram import DiagramContext
from raftstorm.results.views.report.history_columns import StringTable, delta_encode, fault_rows

MAX_MESSAGES: Final = 4_000
MAX_COMMITS: Final = 6_000
MAX_NODES: Final = 30
INITIAL_VIEW_NS: Final = 2_000_000_000
MAX_INITIAL_MESSAGES: Final = 250
"""The limit on messages in the initial view, beyond which they become indistinguishable."""
_MIN_INTERVAL_NS: Final = 1000
"""The page counts in microseconds, so a shorter interval would be empty."""
IN_FLIGHT, DELIVERED, LOST = range(3)


class Record(msgspec.Struct, gc=False):
    """One line of messages.jsonl, before validation."""

    time: Any = None
    event: Any = None
    node: Any = None
    peer: Any = None
    message: Any = None
    text: Any = None
    term: Any = None
    role: Any = None
    commit: Any = None
    fault: Any = None
    entries: Any = None


@dataclass(frozen=True)
class Interval:
    """A time interval, in nanoseconds since the start of the run."""

    begin_ns: int
    end_ns: int

    def __contains__(self, time: int) -> bool:
        return self.begin_ns <= time <= self.end_ns


@dataclass(frozen=True)
class Outline:
    """The result of the first pass over messages.jsonl: the sorted send times, the nodes, and the interval covered."""

    sends: Sequence[int]
    nodes: Sequence[str]
    whole: Interval


@dataclass
class Message:
    sent_ns: int
    sender: int
    receiver: int
    number: str
    text: str
    term: int | None
    status: int = IN_FLIGHT
    until_ns: int = 0
    """When it was delivered or lost."""
    reason: str = ""
    duplicate: bool = False
    """True for a duplicate delivery."""


@dataclass
class NodeState:
    """A node's current state while messages.jsonl is being read."""

    role: str | None = None
    term: int | None = None
    role_since_ns: int = 0
    commit: int | None = None
    down: str | None = None
    down_since_ns: int = 0
    paused_as: tuple[str | None, int | None] = (None, None)
    """The role and term in which a paused node will continue."""


@dataclass
class MessageDiagram:
    """The part of messages.jsonl that is embedded in the report."""

    nodes: Sequence[str]
    interval: Interval
    first: Interval
    """The interval of the initial view."""
    focused: bool
    """True if the initial view shows the anomaly."""
    total: int
    """The number of messages in the file."""
    messages: list[Message] = field(default_factory=list)
    roles: list[tuple[int, int, int, str, int | None]] = field(default_factory=list)
    """Node, from, to, role, term."""
    downs: list[tuple[int, int, int, str]] = field(default_factory=list)
    """Node, from, to, "crashed" or "paused"."""
    commits: list[tuple[int, int, int]] = field(default_factory=list)
    """Node, time, index."""
    faults: dict[str, tuple[str, int, int | None]] = field(default_factory=dict)
    """Maps a fault id to its description, start and end."""

    @property
    def lost(self) -> int:
        return sum(message.status == LOST for message in self.messages)


def read_messages(path: Path, listed: Sequence[str], focus: tuple[int, int] | None) -> MessageDiagram | None:
    """Reads the messages around `focus`, an anomaly's interval in nanoseconds. `listed` gives the order of the nodes.

    Returns None if the file has no valid record. Raises OSError.
    """
    outline = _outline(path, listed)
    if outline is None:
        return None
    anomaly = Interval(*focus) if focus else None
    if anomaly is not None and anomaly.end_ns not in outline.whole:
        anomaly = None
    lead_up = _lead_up(outline.whole, anomaly)
    diagram = MessageDiagram(
        nodes=outline.nodes,
        interval=_embedded_interval(outline, lead_up),
        first=_initial_view(outline.sends, lead_up, anomaly),
        focused=anomaly is not None,
        total=len(outline.sends),
    )
    _Reader(diagram).read(path)
    return diagram


def records(path: Path) -> Iterator[tuple[int, str, Record]]:
    """Yields the time, event type and content of each valid record."""
    decoder = msgspec.json.Decoder(Record)
    with path.open("rb") as file:
        for line in file:
            try:
                record = decoder.decode(line)
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
                continue
            time = record.time if type(record.time) is int else whole(record.time)
            if time is not None and type(record.event) is str:
                yield time, record.event, record


def _outline(path: Path, listed: Sequence[str]) -> Outline | None:
    sends: list[int] = []
    node_names: dict[str, None] = {}
    begin: int | None = None
    end = 0
    for time, event, record in records(path):
        if begin is None or time < begin:
            begin = time
        if time > end:
            end = time
        if event == "send":
            sends.append(time)
        if type(record.node) is str:
            node_names[record.node] = None
        if type(record.peer) is str:
            node_names[record.peer] = None
    if begin is None:
        return None
    others = sorted({plain(name, 40) for name in node_names} - set(listed))
    return Outline(sorted(sends), [*listed, *others][:MAX_NODES], Interval(begin, max(end, begin + _MIN_INTERVAL_NS)))


def _lead_up(file: Interval, anomaly: Interval | None) -> Interval:
    """Returns the interval that leads up to the end of the anomaly, or else to the end of the file."""
    if anomaly is None:
        return Interval(max(file.begin_ns, file.end_ns - INITIAL_VIEW_NS), file.end_ns)
    margin_ns = INITIAL_VIEW_NS // 10
    end_ns = min(anomaly.end_ns + margin_ns, file.end_ns)
    begin_ns = max(anomaly.begin_ns - margin_ns, end_ns - INITIAL_VIEW_NS, file.begin_ns)
    return Interval(min(begin_ns, end_ns - _MIN_INTERVAL_NS), end_ns)


def _initial_view(sends: Sequence[int], lead_up: Interval, anomaly: Interval | None) -> Interval:
    """Shrinks the lead-up to a legible number of messages, of which a fifth may follow the anomaly."""
    begin_ns, end_ns = lead_up.begin_ns, lead_up.end_ns
    if anomaly is not None:
        last_send = bisect_right(sends, anomaly.end_ns) + MAX_INITIAL_MESSAGES // 5
        if last_send < len(sends):
            end_ns = min(end_ns, sends[last_send])
    first_send = bisect_right(sends, end_ns) - MAX_INITIAL_MESSAGES
    if first_send > 0:
        begin_ns = max(begin_ns, sends[first_send])
    return Interval(min(begin_ns, end_ns - _MIN_INTERVAL_NS), end_ns)


def _embedded_interval(outline: Outline, lead_up: Interval) -> Interval:
    """Returns the largest interval around the lead-up that stays within the message limit."""
    sends = outline.sends
    if len(sends) <= MAX_MESSAGES:
        return outline.whole
    in_lead_up = range(bisect_left(sends, lead_up.begin_ns), bisect_right(sends, lead_up.end_ns))
    spare = MAX_MESSAGES - len(in_lead_up)
    if spare <= 0:
        return Interval(sends[in_lead_up.stop - MAX_MESSAGES], lead_up.end_ns)
    first_send = in_lead_up.start - spare // 2  # half of the spare messages go to each side
    if first_send <= 0:
        return Interval(outline.whole.begin_ns, max(sends[MAX_MESSAGES - 1], lead_up.end_ns))
    if first_send + MAX_MESSAGES >= len(sends):
        return Interval(sends[-MAX_MESSAGES], outline.whole.end_ns)
    return Interval(sends[first_send], max(sends[first_send + MAX_MESSAGES - 1], lead_up.end_ns))


class _Reader:
    """The second pass over messages.jsonl, which builds a MessageDiagram."""

    def __init__(self, diagram: MessageDiagram) -> None:
        self._diagram = diagram
        self._interval = diagram.interval
        self._node_index = {name: number for number, name in enumerate(diagram.nodes)}
        self._states = [NodeState() for _ in diagram.nodes]
        self._sent: dict[str | int, Message] = {}

    def read(self, path: Path) -> None:
        for time, event, record in records(path):
            if event == "send" and time < self._interval.begin_ns:
                continue  # most of a long run precedes the embedded interval
            if event in ("deliver", "drop"):
                if self._diagram.messages:
                    self._arrive(time, event, record)
            elif event in ("fault-begin", "fault-end"):
                self._fault(time, event, record)
            elif time <= self._interval.end_ns:
                self._apply(time, event, record)
        for node in range(len(self._diagram.nodes)):
            self._end_role(node, self._interval.end_ns)
            self._end_down(node, self._interval.end_ns)
        self._diagram.messages.sort(key=lambda message: message.sent_ns)

    def _node(self, name: Any) -> int | None:
        if not isinstance(name, str):
            return None
        index = self._node_index.get(name)
        return self._node_index.get(plain(name, 40)) if index is None else index

    def _apply(self, time: int, event: str, record: Record) -> None:
        """Applies a node's event. One that precedes the embedded interval is drawn at its start."""
        node = self._node(record.node)
        if node is None:
            return
        state = self._states[node]
        drawn_ns = max(time, self._interval.begin_ns)
        match event:
            case "send":
                self._send(time, node, record)
            case "commit":
                self._commit(time, node, whole(record.commit))
            case "role":
                self._commit(time, node, whole(record.commit))
                if _role_and_term(record) != (state.role, state.term):
                    self._begin_role(node, drawn_ns, *_role_and_term(record))
            case "start":
                self._end_down(node, drawn_ns)
                self._begin_role(node, drawn_ns, *_role_and_term(record))
            case "crash":
                self._begin_down(node, drawn_ns, "crashed")
            case "pause" if state.down is None:
                state.paused_as = (state.role, state.term)
                self._begin_down(node, drawn_ns, "paused")
            case "resume" if state.down == "paused":
                self._end_down(node, drawn_ns)
                state.role, state.term = state.paused_as
                state.role_since_ns = drawn_ns

    def _begin_role(self, node: int, time: int, role: str | None, term: int | None) -> None:
        self._end_role(node, time)
        state = self._states[node]
        state.role, state.term, state.role_since_ns = role, term, time

    def _begin_down(self, node: int, time: int, reason: str) -> None:
        self._end_role(node, time)
        self._end_down(node, time)
        state = self._states[node]
        state.down, state.down_since_ns = reason, time

    def _commit(self, time: int, node: int, index: int | None) -> None:
        state = self._states[node]
        if index is None or index <= 0 or index == state.commit:
            return
        state.commit = index
        if time in self._interval and len(self._diagram.commits) < MAX_COMMITS:
            self._diagram.commits.append((node, time, index))

    def _send(self, time: int, node: int, record: Record) -> None:
        peer = self._node(record.peer)
        if peer is None or len(self._diagram.messages) >= MAX_MESSAGES:
            return
        text = "" if record.text is None else plain(record.text, 300)
        message = Message(time, node, peer, plain(record.message, 30), text, whole(record.term))
        self._sent[_message_id(record.message)] = message
        self._diagram.messages.append(message)

    def _arrive(self, time: int, event: str, record: Record) -> None:
        message = self._sent.get(_message_id(record.message))
        if message is None or time < message.sent_ns:
            return
        status = DELIVERED if event == "deliver" else LOST
        if message.status != IN_FLIGHT:  # a further delivery of the same message gets an arrow of its own
            if status == LOST or len(self._diagram.messages) >= MAX_MESSAGES:
                return
            message = replace(message, status=IN_FLIGHT, duplicate=True)
            self._diagram.messages.append(message)
        message.status, message.until_ns = status, time
        message.reason = "" if record.text is None or status == DELIVERED else plain(record.text, 200)

    def _fault(self, time: int, event: str, record: Record) -> None:
        name = plain(record.fault if record.fault is not None else record.text, 40)
        faults = self._diagram.faults
        if name not in faults:
            faults[name] = (plain(record.text or name, 80), time, None)
        if event == "fault-end":
            description, from_ns, _ = faults[name]
            faults[name] = (description, from_ns, time)

    def _end_role(self, node: int, time: int) -> None:
        state = self._states[node]
        if state.role is not None and time > state.role_since_ns:
            self._diagram.roles.append((node, state.role_since_ns, time, state.role, state.term))
        state.role = None

    def _end_down(self, node: int, time: int) -> None:
        state = self._states[node]
        if state.down is not None and time > state.down_since_ns:
            self._diagram.downs.append((node, state.down_since_ns, time, state.down))
        state.down = None


def _role_and_term(record: Record) -> tuple[str | None, int | None]:
    role = None if record.role is None else plain(record.role, 24)
    return role, whole(record.term)


def _message_id(value: Any) -> str | int:
    return value if isinstance(value, int) else plain(value, 30)


def message_columns(diagram: MessageDiagram) -> dict[str, Any]:
    """Encodes the messages as parallel lists in send order, with times in microseconds."""
    words = {name: StringTable() for name in ("text", "why")}
    messages = diagram.messages
    return {
        "nodes": list(diagram.nodes),
        "from": microseconds(diagram.interval.begin_ns),
        "to": microseconds(diagram.interval.end_ns),
        "first": [microseconds(diagram.first.begin_ns), microseconds(diagram.first.end_ns)],
        "count": len(messages),
        "sent": delta_encode([microseconds(message.sent_ns) for message in messages]),
        "took": [_transit_us(message) for message in messages],
        "fate": [message.status for message in messages],
        "again": [int(message.duplicate) for message in messages],
        "sender": [message.sender for message in messages],
        "receiver": [message.receiver for message in messages],
        "number": [message.number for message in messages],
        "term": [message.term if message.term is None else str(message.term) for message in messages],
        "text": [words["text"].number(message.text) for message in messages],
        "why": [words["why"].number(message.reason) for message in messages],
        "words": {name: numbered.listed for name, numbered in words.items()},
        "roles": [
            [node, microseconds(begin), microseconds(end), role, None if term is None else str(term)]
            for node, begin, end, role, term in diagram.roles
        ],
        "downs": [[node, microseconds(begin), microseconds(end), reason] for node, begin, end, reason in diagram.downs],
        "commits": [[node, microseconds(time), str(index)] for node, time, index in diagram.commits],
    }


def fault_bars(diagram: MessageDiagram, context: DiagramContext) -> list[dict[str, Any]]:
    """Returns the history's faults, plus those recorded only in messages.jsonl."""
    rows = fault_rows(context.faults, context.colours, context.end_ns)
    ids_in_history = {fault.id for fault in context.faults}
    for name, (description, from_ns, to_ns) in diagram.faults.items():
        if name in ids_in_history:
            continue
        kind = description.split(" ")[0]
        rows.append(
            {
                "id": name,
                "label": fault_label(name),
                "kind": kind,
                "name": f"{fault_label(name)} {description}",
                "brief": f"{fault_label(name)} {kind}",
                "colour": context.colours.get(kind, COLOURS - 1),
                "from": microseconds(from_ns),
                "to": microseconds(diagram.interval.end_ns if to_ns is None else to_ns),
                "lifted": to_ns is not None,
            }
        )
    return sorted(rows, key=lambda row: int(row["from"]))


def _transit_us(message: Message) -> int:
    """Returns the microseconds from sending to delivery or loss, or -1 if the message was still in flight."""
    if message.status == IN_FLIGHT:
        return -1
    return microseconds(message.until_ns) - microseconds(message.sent_ns)

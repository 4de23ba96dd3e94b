"""Lays out the messages that led to an invariant violation in the simulator, as a static Lamport diagram.

Each node is a row and each message an arrow. Only the last messages of the offending node are drawn, and of those the
ones that the invariant is about (`_SUBJECTS`), or that carried the entry which it names. If there are none, it is
everything except routine traffic such as heartbeats.

A *rail* is the y coordinate of a node's horizontal line. `found_ns` is when the simulator detected the violation.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftstorm.checkers.cluster.node_timelines import LEADER, RolePeriod
from raftstorm.results.analysis.cause.direct_violations import stated_time
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain, shorten, whole
from raftstorm.results.views.report.anomaly_diagram import (
    GUTTER,
    SMALL_PX,
    Arrow,
    Bar,
    DiagramContext,
    Drawing,
    Label,
    draw_axis,
    draw_faults,
    leader_bar,
)
from raftstorm.results.views.report.messages import Record, records
from raftstorm.results.views.report.time_scale import Scale, fit

MAX_MESSAGES: Final = 12
MAX_NODES: Final = 9
MAX_WIDTH: Final = 960.0
"""Scaled down, this fits beside the timeline on a screen of 1,440 pixels. The oldest messages are dropped to fit."""
MIN_MESSAGES: Final = 4
ROW: Final = 44.0
FEW_NODES: Final = 3
TALL_ROW: Final = 78.0
"""Diagrams with few nodes get taller rows, so that labels cover less of the arrows."""
_VOTES: Final = ("RequestVote", "VoteResponse")
_ROUTINE: Final = ("Heartbeat", "Forward", "ReadIndex", "RequestPreVote", "PreVote")
_SUBJECTS: Final = (
    ("reads-are-confirmed", ("ReadIndex", "ForwardReads", "Heartbeat")),
    ("reads-|clients-never-go-back", ("ReadIndex", "ForwardReads", "ForwardAnswers", "Append")),
    ("leases-end-in-time|leaders-have-a-quorum", ("HeartbeatResponse", "AppendAccepted", "AppendRejected")),
    ("leases-end-with-a-transfer|transfers-", ("TimeoutNow", *_VOTES)),
    ("commits-follow-the-match", ("Heartbeat:", "Append")),
    ("answers-|failures-are-definite|-once", ("ForwardWrites", "ForwardAnswers", "Append")),
    ("vote|elect|leader-a-term|\\blease|depose|terms", _VOTES),
)
"""Patterns for the ids of invariants, with the beginnings of the messages that they are about. The first counts."""
CLIENT: Final = "a client"


_OPEN_NS: Final = 2**63
"""The end time of a leadership that has not ended."""


@dataclass
class _Downtime:
    node: str
    crashed_ns: int
    started_ns: int | None = None


@dataclass
class _Message:
    sent_ns: int
    sender: str
    receiver: str
    text: str
    term: int | None
    until_ns: int | None = None
    """When the message was delivered or lost, or None if it was still in flight."""
    lost: bool = False


def draw_violation(path: Path, nodes: Sequence[str], anomaly: StoredAnomaly, context: DiagramContext) -> Drawing | None:
    """Draws an anomaly from verdict.json. Returns None if there are no relevant messages. Raises OSError."""
    details = anomaly.details
    stated_ns = stated_time(anomaly)
    if stated_ns is None:
        stated_ns = context.end_ns
    reader = _Reader(_involved_nodes(details, nodes), details)
    is_rounded = stated_ns % 1_000_000 == 0  # as early releases stored it
    reader.read(path, until_ns=stated_ns + (500_000 if is_rounded else 0))
    messages = [*(reader.relevant or reader.others)]
    if (arrived_ns := whole(details.get("read_arrived_ns"))) is not None:
        messages.append(_Message(arrived_ns, CLIENT, plain(details.get("node"), 40), "read", None, arrived_ns))
        nodes = [CLIENT, *nodes]
    messages.sort(key=lambda message: message.sent_ns)
    if not messages:
        return None
    found_ns = max(stated_ns, *(message.until_ns or 0 for message in messages))
    return _draw(messages, reader, nodes, found_ns, details.get("node"), context)


def _involved_nodes(details: Mapping[str, Any], nodes: Sequence[str]) -> set[str]:
    """Returns the nodes that any detail names, alone or in a list, or else all nodes."""
    values = list(details.values())
    for value in details.values():
        values += listing(value)
    return {node for node in nodes if node in values} or set(nodes)


class _Reader:
    """A reader that collects the last messages of the nodes involved in a violation, node downtimes, and leaders."""

    def __init__(self, involved: set[str], details: Mapping[str, Any]) -> None:
        rule = plain(details.get("rule") or "")
        self._involved = involved
        self._term = whole(details.get("term"))
        self._entry = whole(details.get("entry"))
        self._subjects = next((kinds for pattern, kinds in _SUBJECTS if re.search(pattern, rule)), ())
        self.relevant: deque[_Message] = deque(maxlen=MAX_MESSAGES)
        self.others: deque[_Message] = deque(maxlen=MAX_MESSAGES)
        self.downs: list[_Downtime] = []
        self.leader_spans: list[RolePeriod] = []
        self._in_flight: dict[str, _Message] = {}

    def read(self, path: Path, until_ns: int) -> None:
        for time, event, record in records(path):
            if time > until_ns:
                return
            match event:
                case "send":
                    self._send(time, record)
                case "deliver" | "drop":
                    if message := self._in_flight.pop(plain(record.message, 30), None):
                        message.until_ns = time
                        message.lost = event == "drop"
                case "role":
                    self._role(time, plain(record.node, 40), record.role, whole(record.term))
                case "crash":
                    self._role(time, plain(record.node, 40), role=None, term=None)
                    self.downs.append(_Downtime(plain(record.node, 40), time))
                case "start":
                    self._start(time, plain(record.node, 40))

    def _role(self, time: int, node: str, role: Any, term: int | None) -> None:
        """Records a node's role. A leader repeats its role after each commit, which only extends the current span."""
        last = next((span for span in self.leader_spans if span.node == node and span.end_ns == _OPEN_NS), None)
        if last is not None and (role, term) != (last.role, last.term):
            self.leader_spans[self.leader_spans.index(last)] = last._replace(end_ns=time)
            last = None
        if last is None and role == LEADER:
            self.leader_spans.append(RolePeriod(node, LEADER, term, time, _OPEN_NS))

    def _start(self, time: int, node: str) -> None:
        for down in self.downs:
            if down.node == node and down.started_ns is None:
                down.started_ns = time

    def _send(self, time: int, record: Record) -> None:
        sender, receiver = plain(record.node, 40), plain(record.peer, 40)
        text = plain(record.text or "", 300)
        if self._involved.isdisjoint((sender, receiver)):
            return
        message = _Message(time, sender, receiver, text, whole(record.term))
        if self._is_relevant(message, record):
            self.relevant.append(message)
        elif text.startswith(_ROUTINE):
            return
        else:
            self.others.append(message)
        self._in_flight[plain(record.message, 30)] = message

    def _is_relevant(self, message: _Message, record: Record) -> bool:
        if self._entry is not None:
            bounds = [index for index in listing(record.entries) if type(index) is int]
            return bool(bounds) and bounds[0] <= self._entry <= bounds[-1]
        is_old_vote = message.text.startswith(_VOTES) and self._term not in (None, message.term)
        return message.text.startswith(self._subjects) and not is_old_vote


def _draw(
    messages: Sequence[_Message],
    reader: _Reader,
    nodes: Sequence[str],
    found_ns: int,
    offender: Any,
    context: DiagramContext,
) -> Drawing:
    participants = {name for message in messages for name in (message.sender, message.receiver)}
    shown = [name for name in nodes if name in participants or name == offender][:MAX_NODES]
    downs = [down for down in reader.downs if down.node in shown]
    scale = _scale(messages, downs, found_ns)
    while scale.positions[-1] > MAX_WIDTH and len(messages) > MIN_MESSAGES:
        messages = messages[1:]
        scale = _scale(messages, downs, found_ns)
    picture = Drawing(right=scale.positions[-1], width=scale.positions[-1] + 8)
    draw_faults(picture, context, scale)
    picture.rows_top = picture.height
    row = TALL_ROW if len(shown) <= FEW_NODES else ROW
    rails = {name: picture.height + ROW / 2 + number * row for number, name in enumerate(shown)}
    picture.rows += [Label(GUTTER - 12, rail + 4, shorten(name, 15)) for name, rail in rails.items()]
    picture.height = picture.height + ROW + row * (len(shown) - 1) + 4
    for span in reader.leader_spans:
        if span.node in rails and span.end_ns >= scale.begin_ns:
            clipped = span._replace(end_ns=min(span.end_ns, found_ns))
            picture.leaders.append(leader_bar(clipped, scale, rails[span.node] - 8))
    for down in downs:
        if (down.started_ns or found_ns) >= scale.begin_ns:
            picture.leaders.append(_downtime_bar(down, scale, rails[down.node] - 8, found_ns))
    _draw_messages(picture, [one for one in messages if {one.sender, one.receiver} <= {*rails}], rails, scale)
    picture.found = [Label(scale.at(found_ns), rail, "") for name, rail in rails.items() if name == offender]
    draw_axis(picture, (), scale)
    return picture


def _scale(messages: Sequence[_Message], downs: Sequence[_Downtime], found_ns: int) -> Scale:
    changes = [time for down in downs for time in (down.crashed_ns, down.started_ns) if time is not None]
    moments = [found_ns, *(time for time in changes if time >= messages[0].sent_ns)]
    moments += [time for message in messages for time in (message.sent_ns, message.until_ns) if time is not None]
    return fit(moments, (), GUTTER)


def _label(message: _Message) -> str:
    """Returns the message's type and first field."""
    return shorten(message.text.split(",", 1)[0].removesuffix(" True"), 30)


def _downtime_bar(down: _Downtime, scale: Scale, y: float, found_ns: int) -> Bar:
    x = scale.at(down.crashed_ns)
    width = max(scale.at(down.started_ns or found_ns) - x, 2.0)
    title, is_open = f"{down.node} was down", down.started_ns is None
    return Bar(x, y, width, 16, "down", caption="", title=title, f="down", outcome="ok", open=is_open, index=-1)


def _draw_messages(picture: Drawing, messages: Sequence[_Message], rails: Mapping[str, float], scale: Scale) -> None:
    """Draws the message arrows, omitting labels that would overlap. The tooltip always has the full text."""
    free: dict[float, float] = {}  # for each height of labels, the position from which it is free
    for message in messages:
        x, from_y, to_y = scale.at(message.sent_ns), rails[message.sender], rails[message.receiver]
        points_down = to_y > from_y
        margin = 9 if points_down else -9  # the arrow starts and ends this far from the rails
        arrived = message.until_ns is not None and not message.lost
        end_x = scale.positions[-1] if message.until_ns is None else scale.at(message.until_ns)
        label, text_y = _label(message), from_y + (20 if points_down else -12)
        text_x = min(x + 6, scale.positions[-1] - SMALL_PX * len(label))
        fits = free.get(text_y, 0.0) <= text_x
        if fits:
            free[text_y] = text_x + 6 + SMALL_PX * len(label)
        picture.arrows.append(
            Arrow(
                x=x,
                y=from_y + margin,
                end_x=end_x,
                end_y=to_y - margin if arrived else (from_y + to_y) / 2,
                text=label if fits else "",
                text_x=text_x,
                text_y=text_y,
                title=f"{message.sender} to {message.receiver}: {message.text}{' (lost)' if message.lost else ''}",
                kind="vote" if message.text.startswith(_VOTES) else "other",
                lost=message.lost,
            )
        )

"""The `MessageCodec` of the bundled node: its wire format, and summaries and descriptions of its messages."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Final

from raftstorm.harness.simulation.interface import MessageSummary
from raftstorm.node_image.driver.wire import decode, encode
from raftstorm.node_image.raft import messages as raft
from raftstorm.node_image.replica import messages as replica

__all__ = ["decode", "describe", "encode", "may_duplicate", "summarize"]

_OTHER: Final = MessageSummary("other")
_SUMMARIES: Final[dict[type, Callable[[Any], MessageSummary]]] = {
    raft.RequestPreVote: lambda m: MessageSummary("pre_vote", m.term, m.last_index, m.last_term),
    raft.PreVoteResponse: lambda m: MessageSummary("pre_vote_response", m.term, reject=not m.granted),
    raft.RequestVote: lambda m: MessageSummary("vote", m.term, m.last_index, m.last_term, transfer=m.transfer),
    raft.VoteResponse: lambda m: MessageSummary("vote_response", m.term, reject=not m.granted),
    raft.AppendEntries: lambda m: MessageSummary(
        "append", m.term, m.previous_index, m.previous_term, entry_count=len(m.entries)
    ),
    raft.AppendAccepted: lambda m: MessageSummary("append_response", m.term, m.match),
    raft.AppendRejected: lambda m: MessageSummary("append_response", m.term, reject=True),
    raft.Heartbeat: lambda m: MessageSummary("heartbeat", m.term),
    raft.HeartbeatResponse: lambda m: MessageSummary("heartbeat_response", m.term, context=m.round),
    raft.InstallSnapshot: lambda m: MessageSummary("snapshot", m.term, m.index, m.snapshot_term),
    raft.InstallSnapshotResponse: lambda m: MessageSummary("snapshot_response", m.term),
    raft.ReadIndexRequest: lambda m: MessageSummary("read_index", m.term, context=m.request),
    raft.ReadIndexResponse: lambda m: MessageSummary(
        "read_index_response", m.term, m.index or 0, reject=m.index is None, context=m.request
    ),
    raft.TimeoutNow: lambda m: MessageSummary("timeout_now", m.term),
}


def summarize(message: Any) -> MessageSummary:
    convert = _SUMMARIES.get(type(message))
    return _OTHER if convert is None else convert(message)


def may_duplicate(message: Any) -> bool:
    """Returns whether the network may duplicate this message.

    Raft tolerates duplicates, but request forwarding relies on at-most-once delivery, as TCP provides. A deposed
    leader would refuse the second copy, and the follower would mistake that for the outcome of the first."""
    return not isinstance(message, replica.ReplicaMessage)


def describe(message: Any) -> str:
    """Returns a label such as 'Heartbeat: commit 11, round 3'."""
    kind: type = type(message)
    name = kind.__name__
    match message:
        case raft.AppendEntries(previous_index=previous, previous_term=term, commit=commit, entries=entries):
            what = f"{len(entries)} from {previous + 1}" if entries else "nothing"
            return f"{name}: {what}, after {previous} of term {term}, commit {commit}"
        case raft.Heartbeat(commit=commit, round=number):
            return f"{name}: commit {commit}" + (f", round {number}" if number else "")
        case raft.InstallSnapshot(index=index, offset=offset, data=data, done=done):
            return f"{name}: up to {index}, bytes {offset} to {offset + len(data)}{', the last' if done else ''}"
        case replica.ForwardWrites(writes=writes):
            return f"{name}: {len(writes)}"
        case replica.ForwardReads(reads=reads):
            return f"{name}: {len(reads)}"
        case replica.ForwardAnswers(answers=answers):
            return f"{name}: {len(answers)}"
    parts = [f"{field} {getattr(message, field)}" for field in _fields(kind)]
    return ": ".join([name, ", ".join(parts)] if parts else [name])


@cache
def _fields(kind: type) -> list[str]:
    return [field for field in getattr(kind, "__dataclass_fields__", ()) if field != "term"]

"""The `MessageCodec` of external nodes, whose traffic is the library's messages plus forwarded client requests."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from raftstorm.harness.simulation.bundled import message_codec as forwarding
from raftstorm.harness.simulation.external.protocol import Message
from raftstorm.harness.simulation.interface import MessageSummary

_LIBRARY_TAG: Final = b"\0"
"""No encoded forwarding message begins with this byte."""
_LABELS: Final = {
    "pre_vote": "RequestPreVote: last_index {0.index}, last_term {0.log_term}",
    "pre_vote_response": "PreVoteResponse: granted {granted}",
    "vote": "RequestVote: last_index {0.index}, last_term {0.log_term}",
    "vote_response": "VoteResponse: granted {granted}",
    "append": "AppendEntries: {0.entries} after {0.index} of term {0.log_term}, commit {0.commit}",
    "append_response": "AppendAccepted: match {0.index}",
    "heartbeat": "Heartbeat: commit {0.commit}",
    "heartbeat_response": "HeartbeatResponse",
    "snapshot": "InstallSnapshot: up to {0.index}",
    "snapshot_response": "InstallSnapshotResponse",
    "read_index": "ReadIndexRequest",
    "read_index_response": "ReadIndexResponse",
    "timeout_now": "TimeoutNow",
    "other": "Other",
}
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode


def encode(message: Any) -> bytes:
    if type(message) is Message:
        return _LIBRARY_TAG + _encode(msgspec.structs.astuple(message))
    return forwarding.encode(message)


def decode(data: bytes) -> Any:
    return Message(*_decode(data[1:])) if data.startswith(_LIBRARY_TAG) else forwarding.decode(data)


def summarize(message: Any) -> MessageSummary:
    if type(message) is Message:
        return MessageSummary(
            message.kind, message.term, message.index, message.log_term, message.reject, entry_count=message.entries
        )
    return forwarding.summarize(message)


def describe(message: Any) -> str:
    if type(message) is not Message:
        return forwarding.describe(message)
    if message.kind == "append_response" and message.reject:
        return "AppendRejected"
    return _LABELS[message.kind].format(message, granted=not message.reject)


def may_duplicate(message: Any) -> bool:
    return type(message) is Message

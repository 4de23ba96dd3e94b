"""What JetStream's errors mean for the outcome of a publish.

The leader of a stream checks a message before it proposes it (checkMsgHeadersPreClusteredProposal in
server/jetstream_batching.go, processClusteredInboundMsg in server/jetstream_cluster.go), and every replica checks it
again when it applies the entry (processJetStreamMsg in server/stream.go). Errors from the first are definite. Those
from the second are too if all replicas must come to the same answer; but one whose disk or limits are exhausted has not
stored what the others have. An error that is in no table is not definite.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from raftstorm.harness.request_guard import BROKEN as BROKEN
from raftstorm.harness.request_guard import MALFORMED as MALFORMED
from raftstorm.harness.system import Definite, Indefinite, Refused

NO_RESPONDERS: Final = "no-responders"
"""Status 503: the server knew of nobody who takes such messages (the stream has no leader, say), and dropped it."""
CONFLICT: Final = "conflict"

SAID_NO: Final = {
    10071: CONFLICT,  # wrong last sequence: {seq}
    10164: CONFLICT,  # wrong last sequence
    10158: "duplicate-under-way",  # duplicate message id is in process
}
"""By error code: the message has not been stored, and this send of it never will be."""
NOT_TAKEN: Final = {
    10008: "jetstream-unavailable",
    10054: "message-too-large",
    10060: "another-stream",
    10109: "sealed",
}
MAY_HAVE_HAPPENED: Final = {
    10023: "insufficient-resources",  # said before proposing, and also by a replica that applies
    10077: "store-failed",
}
NO_SUCH_STREAM: Final = 10059
NO_SUCH_MESSAGE: Final = 10037


class ApiError(msgspec.Struct, frozen=True):
    code: int = 0
    err_code: int = 0
    description: str = ""


def refusal(error: ApiError) -> Definite | Indefinite:
    """The exception for an answer with an error."""
    number = error.err_code
    if number in SAID_NO:
        return Refused(SAID_NO[number])
    if number in NOT_TAKEN:
        return Definite(NOT_TAKEN[number])
    return Indefinite(MAY_HAVE_HAPPENED.get(number, f"unknown-error: {number} {error.description}"))


def decoded(body: bytes, type_: Any) -> Any:
    """Raises Indefinite."""
    try:
        return msgspec.json.decode(body, type=type_)
    except msgspec.MsgspecError:
        raise Indefinite(MALFORMED) from None

"""Classify etcd's errors as definite or indeterminate.

Two groups are definite. etcd returns the first before it proposes anything (etcdserver/v3_server.go, the checks of
etcdserver/api/v3rpc before it, and those of etcdserver/server.go before changes of the members). It returns the second
when applying an entry changed nothing (etcdserver/apply.go, corrupt.go, lease/lessor.go, api/membership/cluster.go). A
request that timed out, or that lost its leader or its server, may have become an entry and may still be applied. An
error that is not in the table is not definite, whatever its HTTP or gRPC status.

If the same text comes from several places, the worst of them counts. The call for a lock makes several requests:
locks.py says what its errors mean.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from raftstorm.harness.request_guard import MALFORMED as MALFORMED
from raftstorm.harness.request_guard import NO_HELLO as NO_HELLO
from raftstorm.harness.request_guard import REFUSED as REFUSED
from raftstorm.harness.request_guard import TIMEOUT as TIMEOUT
from raftstorm.harness.system import Definite, Indefinite, Refused


class Meaning(NamedTuple):
    reason: str
    kind: type[Definite | Indefinite]


NO_LEASE: Final = "lease-not-found"

BEFORE_PROPOSING: Final = {
    "etcdserver: too many requests": "too-many-requests",
    "etcdserver: request is too large": "request-too-large",
    "etcdserver: not capable": "not-capable",
    "etcdserver: key is not provided": "bad-request",
    "etcdserver: value is provided": "bad-request",
    "etcdserver: lease is provided": "bad-request",
    "etcdserver: too many operations in txn request": "bad-request",
    "etcdserver: duplicate key given in txn request": "bad-request",
    "etcdserver: rpc not supported for learner": "learner",
    "raft proposal dropped": "proposal-dropped",
    "etcdserver: unhealthy cluster": "unhealthy-cluster",
    "etcdserver: re-configuration failed due to not enough started members": "too-few-members",
    "etcdserver: bad leader transferee": "no-such-member",
}
"""Dropped proposals: raft tells the proposing node that there is no leader to forward to, or that the leader is handing
over. A proposal that was forwarded and then dropped gets no error, and times out."""

NOTHING_CHANGED: Final = {
    "etcdserver: requested lease not found": NO_LEASE,
    "etcdserver: lease already exists": "lease-exists",
    "etcdserver: mvcc: required revision has been compacted": "compacted",
    "etcdserver: mvcc: required revision is a future revision": "future-revision",
    "etcdserver: corrupt cluster": "corrupt-cluster",
    "etcdserver: Peer URLs already exists": "member-exists",
    "etcdserver: member ID already exist": "member-exists",
    "etcdserver: member not found": "no-such-member",
    "etcdserver: too many learner members in cluster": "too-many-learners",
}
"""Errors from applying an entry that changed nothing. Some are also returned before proposing."""

MAY_HAVE_HAPPENED: Final = {
    "etcdserver: mvcc: database space exceeded": "no-space",
    "etcdserver: request timed out": "etcd-timeout",
    "etcdserver: request timed out, possibly due to previous leader failure": "etcd-timeout-leader-failed",
    "etcdserver: request timed out, possibly due to connection lost": "etcd-timeout-connection-lost",
    "etcdserver: leader changed": "leader-changed",
    "etcdserver: no leader": "no-leader",
    "etcdserver: not leader": "not-leader",
    "etcdserver: server stopped": "server-stopped",
    "etcdserver: request timed out, waiting for the applied index took too long": "etcd-timeout-apply",
    "etcdserver: can only promote a learner member which is in sync with leader": "learner-behind",
    "etcdserver: can only promote a learner member": "no-learner",
    "context deadline exceeded": "etcd-deadline-exceeded",
    "context canceled": "etcd-cancelled",
    "transport is closing": "transport-closing",
}
"""`no-space` comes from the node that is asked, before it proposes anything; from all nodes once the alarm is raised;
and for the entries that filled the database, which have been written (quotaApplierV3 in etcdserver/apply.go).
`no-leader` and `not-leader` come from leases, whose keep-alives are forwarded to the leader. Promotions are forwarded
too, repeatedly: a refusal may be the answer to the second request, after the first has promoted the member."""

MEANINGS: Final[Mapping[str, Meaning]] = {
    **{text: Meaning(reason, Definite) for text, reason in BEFORE_PROPOSING.items()},
    **{text: Meaning(reason, Refused) for text, reason in NOTHING_CHANGED.items()},
    **{text: Meaning(reason, Indefinite) for text, reason in MAY_HAVE_HAPPENED.items()},
}
"""The classification of each known error message."""

UNKNOWN: Final = "unknown-error"
"""The prefix for errors that are in no table; etcd's message follows."""
NOT_CAUGHT_UP: Final = "not-caught-up"
"""The node did not reach the client's last seen revision in time."""
NO_SUCH_MODE: Final = "no-such-read-mode"
CONFLICT: Final = "conflict"
"""A key changed after the transaction had read it, so the transaction wrote nothing."""
CONDITION: Final = "condition-failed"
HELD: Final = "held"
NOT_HELD: Final = "not-held"


def refusal(answer: Any) -> Definite | Indefinite:
    """Convert the body of an error response into an exception."""
    text = answer.get("message") or answer.get("error") if isinstance(answer, dict) else None
    if not isinstance(text, str):
        return Indefinite(MALFORMED)
    meaning = MEANINGS.get(text)
    return Indefinite(f"{UNKNOWN}: {text}") if meaning is None else meaning.kind(meaning.reason)

"""What the node's errors mean for the outcome of a call (docs/reference/client-protocol.md).

The node itself says whether an error is definite. But the node is what is being tested, so its word alone is not
enough: an error is definite only if the node says so and this table, which knows what each error means, does not
object.
"""

from __future__ import annotations

from typing import Any, Final

from raftstorm.harness.system import Definite, Indefinite, Refused

BAD_REQUEST: Final = "bad-request"
"""The node does not know this request, or finds it malformed."""

MAY_BE_DEFINITE: Final = {
    BAD_REQUEST: True,
    "no-leader": True,
    "not-leader": True,
    "transferring": True,
    "not-ready": True,
    "change-under-way": True,
    "not-caught-up": False,
    "not-transferred": False,
    "overwritten": True,
    "session-expired": True,
    "lease-expired": True,
    "read-not-confirmed": True,
    "unavailable": True,
    "leader-changed": True,
    "stale-sequence": False,
    "wrong-type": True,
    "out-of-range": True,
    "held": True,
    "not-held": True,
    "condition-failed": True,
}
"""`unavailable` is definite for reads and for requests refused because of overload, `leader-changed` for reads: there
the node's word counts."""

STATE_SAYS_NO: Final = frozenset({"wrong-type", "out-of-range", "held", "not-held", "condition-failed"})
"""The command became an entry of the log, but changed nothing."""

REFUSED: Final = "connection-refused"
"""The connection was refused, or broke before the server's hello: nothing was sent."""
NO_HELLO: Final = "no-hello"
"""No server spoke within the time: nothing was sent."""
TIMEOUT: Final = "timeout"
"""The request was sent, and no answer came in time."""
BROKEN: Final = "connection-broken"
"""The connection broke after the request was sent."""
MALFORMED: Final = "malformed-answer"
"""The answer makes no sense."""


def refusal(answer: dict[str, Any]) -> Definite | Indefinite:
    """The exception for an answer that is not ok."""
    error = answer.get("error")
    if not isinstance(error, str):
        return Indefinite(MALFORMED)
    if answer.get("definite") is not True or not MAY_BE_DEFINITE.get(error, False):
        return Indefinite(error)
    return Refused(error) if error in STATE_SAYS_NO else Definite(error)

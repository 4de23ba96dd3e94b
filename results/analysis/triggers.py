"""What an anomaly came after, and how failures rank: by their harm, and then by how ordinary their trigger is.

The circumstances of an anomaly are the kinds of the faults before it, and the general terms below. cause/expected.py
records them, a pattern can be narrowed to one, and a search tells bugs with the same symptom apart by them.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import IntEnum
from typing import Final

from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.results.analysis.cause.direct_violations import CRASH, NODE_FAILED
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.storage.stored_verdict import AVAILABILITY, StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain

AFTER: Final = "after"
SUSPECT: Final = "suspect"
"""An anomaly's details have its circumstances and the id of its likeliest fault under these keys."""
MISSED_DELETE: Final = "missed_delete"
"""They have this key if a read returned a value that had been deleted."""
FAILED_DELETE: Final = "failed_delete"
"""They have this key if a value is missing after its delete was refused: it was lost, or the refusal is wrong."""

NO_FAULT: Final = "no fault"
FAULT: Final = "fault"
RESTART: Final = "restart"
FAILOVER: Final = "failover"
POWER_FAILURE: Final = "power failure"
DISK_FAULT: Final = "disk fault"
_GENERAL: Final = (DISK_FAULT, POWER_FAILURE, FAILOVER, RESTART)
"""Where several of these apply, the first says most."""
_ORDINARINESS: Final = {NO_FAULT: 0, POWER_FAILURE: 2, DISK_FAULT: 3}


class Harm(IntEnum):
    WRONG_DATA = 0
    CANNOT_RESTART = 1
    CRASH = 2
    UNAVAILABILITY = 3


def harm_of(failure: Failure) -> Harm:
    if failure.rule == CRASH or failure.kind == NODE_FAILED:
        return Harm.CANNOT_RESTART if failure.cannot_restart else Harm.CRASH
    if failure.checker == AVAILABILITY or failure.kind in (STUCK_NODE, NO_RECOVERY):
        return Harm.UNAVAILABILITY
    return Harm.WRONG_DATA


def rank(failure: Failure, circumstance: str = "", *, needs_strict_power: bool = False) -> tuple[bool, Harm, int]:
    """Returns a sort key that puts the worst failure first. What Linux's file systems prevent comes last."""
    return needs_strict_power, harm_of(failure), _ORDINARINESS.get(circumstance, 1)


def circumstances_of(anomaly: StoredAnomaly) -> tuple[str, ...]:
    """Returns nothing for an anomaly that an earlier release stored."""
    return tuple(plain(each, 60) for each in listing(anomaly.details.get(AFTER)))


def narrowest(circumstances: Collection[str]) -> str:
    """Returns the circumstance that says most, or an empty string if there is none."""
    kinds = sorted({*circumstances} - {*_GENERAL, FAULT})
    return next((each for each in (*_GENERAL, *kinds, FAULT) if each in circumstances), "")


def describe(circumstance: str) -> str:
    """Returns words such as "after a failover", which a pattern accepts too."""
    return f"after a {circumstance}" if circumstance in (*_GENERAL, FAULT) else f"after {circumstance}"

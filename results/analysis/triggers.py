"""What an anomaly came after, and how failures rank: by their harm, and then by how ordinary their trigger is.

An anomaly's circumstances are the kinds of fault that may have caused it, such as "kill", and general terms, such as
"failover". cause/expected.py records them. Four of the general terms are CLASSES, of which a trigger has exactly one.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import IntEnum
from typing import TYPE_CHECKING, Final

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.results.analysis.cause.direct_violations import CRASH, NODE_FAILED
from raftstorm.results.storage.stored_verdict import AVAILABILITY, StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain

if TYPE_CHECKING:
    from raftstorm.results.analysis.failure_signature import Failure

AFTER: Final = "after"
SUSPECT: Final = "suspect"
"""An anomaly's details have its circumstances and the id of its likeliest fault under these keys."""
MISSED_DELETE: Final = "missed_delete"
"""They have this key if a read returned a value that had been deleted."""

NO_FAULT: Final = "no fault"
FAULT: Final = "fault"
RESTART: Final = "restart"
FAILOVER: Final = "failover"
POWER_FAILURE: Final = "power failure"
DISK_FAULT: Final = "disk fault"
NETWORK_OR_PROCESS: Final = "network or process fault"
UNKNOWN: Final = "unknown trigger"
CLASSES: Final = (DISK_FAULT, POWER_FAILURE, NO_FAULT, NETWORK_OR_PROCESS)
_GENERAL: Final = (DISK_FAULT, POWER_FAILURE, FAILOVER, RESTART)
"""Where several of these apply, the first says most."""
_WITH_ARTICLE: Final = frozenset({*_GENERAL, NETWORK_OR_PROCESS, FAULT})
_RARITY: Final = {NO_FAULT: 0, NETWORK_OR_PROCESS: 1, POWER_FAILURE: 2, DISK_FAULT: 3}


class Harm(IntEnum):
    WRONG_DATA = 0
    CANNOT_RESTART = 1
    CRASH = 2
    UNAVAILABILITY = 3


def harm_of(failure: Failure) -> Harm:
    if failure.rule == CRASH or failure.kind == NODE_FAILED:
        return Harm.CANNOT_RESTART if failure.cannot_restart else Harm.CRASH
    if failure.checker == AVAILABILITY or failure.kind in (STUCK_NODE, NO_RECOVERY, STALLED):
        return Harm.UNAVAILABILITY
    return Harm.WRONG_DATA


def rank(failure: Failure, circumstance: str = "", *, is_exotic: bool = False) -> tuple[bool, Harm, int]:
    """Returns a sort key that puts the worst failure first. One that needs an exotic fault comes last."""
    return is_exotic, harm_of(failure), _RARITY.get(circumstance, _RARITY[NETWORK_OR_PROCESS])


def circumstances_of(anomaly: StoredAnomaly) -> tuple[str, ...]:
    """Returns nothing for an anomaly that an earlier release stored."""
    return tuple(plain(each, 60) for each in listing(anomaly.details.get(AFTER)))


def narrowest(circumstances: Collection[str]) -> str:
    """Returns the circumstance that says most, or an empty string if there is none."""
    order = (*_GENERAL, *_kinds(circumstances), NETWORK_OR_PROCESS, FAULT)
    return next((each for each in order if each in circumstances), "")


def _kinds(circumstances: Collection[str]) -> list[str]:
    return sorted({*circumstances} - _WITH_ARTICLE)


def harshest_class(circumstances: Collection[str]) -> str:
    return next((each for each in CLASSES if each in circumstances), NETWORK_OR_PROCESS)


def class_of(circumstances: Collection[str]) -> str:
    """Returns the class of a trigger. It is unknown if a power or disk fault is only one of several kinds of fault."""
    harshest = harshest_class(circumstances) if circumstances else ""
    return UNKNOWN if harshest in (DISK_FAULT, POWER_FAILURE) and len(_kinds(circumstances)) > 1 else harshest


def describe(circumstance: str) -> str:
    """Returns words such as "after a failover", which a pattern accepts too."""
    return f"after a {circumstance}" if circumstance in _WITH_ARTICLE else f"after {circumstance}"

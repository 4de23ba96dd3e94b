"""The terms for what an anomaly came after.

cause/expected.py gives each anomaly a list of such terms, which are called its circumstances here. The list has the
kinds of fault that may have caused it, such as "kill", and general terms, such as "failover". A pattern of `--expected`
may name any of them, as in "lost after a failover".

The trigger of a bug is the set of faults that is enough to cause it. It belongs to one of the four `CLASSES`, by which
a search tells apart bugs that have the same symptom.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain

AFTER: Final = "after"
SUSPECT: Final = "suspect"
"""An anomaly's details have its circumstances and the id of its likeliest fault under these keys."""
MISSED_DELETE: Final = "missed_delete"
"""An anomaly's details have this key if a read returned a value that had been deleted."""

NO_FAULT: Final = "no fault"
FAULT: Final = "fault"
RESTART: Final = "restart"
FAILOVER: Final = "failover"
POWER_FAILURE: Final = "power failure"
DISK_FAULT: Final = "disk fault"
NETWORK_OR_PROCESS: Final = "network or process fault"
UNKNOWN: Final = "unknown trigger"
CLASSES: Final = (DISK_FAULT, POWER_FAILURE, NO_FAULT, NETWORK_OR_PROCESS)
"""Where several of these apply, the first is the class."""
_GENERAL: Final = (DISK_FAULT, POWER_FAILURE, FAILOVER, RESTART)
"""Where several of these apply, the first says most."""
_WITH_ARTICLE: Final = frozenset({*_GENERAL, NETWORK_OR_PROCESS, FAULT})
RARITY: Final = {NO_FAULT: 0, NETWORK_OR_PROCESS: 1, POWER_FAILURE: 2, DISK_FAULT: 3}
"""Orders the classes from the most common in production to the rarest."""


def circumstances_of(anomaly: StoredAnomaly) -> tuple[str, ...]:
    """Returns what an anomaly came after. Earlier releases did not store that."""
    return tuple(plain(each, 60) for each in listing(anomaly.details.get(AFTER)))


def narrowest(circumstances: Collection[str]) -> str:
    """Returns the circumstance that says most, or an empty string if there is none."""
    order = (*_GENERAL, *_kinds(circumstances), NETWORK_OR_PROCESS, FAULT)
    return next((each for each in order if each in circumstances), "")


def _kinds(circumstances: Collection[str]) -> list[str]:
    """Returns the terms that name a kind of fault."""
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

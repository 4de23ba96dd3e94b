"""The terms for what an anomaly came after.

cause/preceding_faults.py gives each anomaly a list of such terms, which are called its circumstances. The list has the
kinds of fault that may have caused it, such as "kill", and general terms, such as "failover". A pattern of `--expected`
may name any of them, as in "lost after a failover".

The trigger of a bug is the set of faults that is enough to cause it. It belongs to one of the `CLASSES`, by which
a search tells apart bugs that have the same symptom.

The terms are ordered in three ways, each for one purpose:

    CLASSES          picks the class of a trigger, if several apply
    _MOST_SPECIFIC   picks the one term that a suggested pattern names
    RARITY           ranks bugs, because a bug that needs only a common fault is more severe
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, plain

AFTER: Final = "after"
CANDIDATES: Final = "candidates"
SUSPECT: Final = "suspect"
FAILED_BY: Final = "failed_by"
"""The keys of an anomaly's details for its circumstances, the ranked ids of the faults that may have caused it, the
first of those, and the end of its interval."""
MISSED_DELETE: Final = "missed_delete"
"""An anomaly's details have this key if a read returned a value that had been deleted."""
UNACKNOWLEDGED: Final = "unacknowledged"
"""They have this key if a value was read and then lost, but its write had never been acknowledged."""
NEVER_RETURNED: Final = "never_returned"
"""They have this key if the write that a stale read missed is gone, and so is lost."""
ERRORS: Final = "repeated_errors"
"""The key for the errors that clients and logs repeated during an outage."""

NO_FAULT: Final = "no fault"
FAULT: Final = "fault"
RESTART: Final = "restart"
FAILOVER: Final = "failover"
POWER_FAILURE: Final = "power failure"
DISK_FAULT: Final = "disk fault"
NETWORK_OR_PROCESS: Final = "network or process fault"
MAINTENANCE: Final = "maintenance operation"
"""It is a part of NETWORK_OR_PROCESS, and always comes with it."""
UNKNOWN: Final = "unknown trigger"
CLASSES: Final = (DISK_FAULT, POWER_FAILURE, NO_FAULT, MAINTENANCE, NETWORK_OR_PROCESS)
"""In order of precedence. NETWORK_OR_PROCESS is the default."""
_MOST_SPECIFIC: Final = (DISK_FAULT, POWER_FAILURE, FAILOVER, RESTART)
"""The general terms that say more than a kind of fault does, in order of precedence."""
_LEAST_SPECIFIC: Final = (MAINTENANCE, NETWORK_OR_PROCESS, FAULT)
_GENERAL_TERMS: Final = frozenset({*_MOST_SPECIFIC, *_LEAST_SPECIFIC})
_ONLY_POWER: Final = frozenset({"power", FINAL_RESTART})
"""In a run with power faults, the final restart is a power failure too."""
RARITY: Final = {NO_FAULT: 0, MAINTENANCE: 1, NETWORK_OR_PROCESS: 1, POWER_FAILURE: 2, DISK_FAULT: 3, UNKNOWN: 4}
"""Orders the classes from the most common in production to the rarest."""


def circumstances_of(anomaly: StoredAnomaly) -> tuple[str, ...]:
    """Returns what an anomaly came after, or nothing if that was not recorded, as in a simulation."""
    return tuple(plain(each, 60) for each in listing(anomaly.details.get(AFTER)))


def narrowest(circumstances: Collection[str]) -> str:
    """Returns the most specific circumstance, or an empty string if there is none."""
    order = (*_MOST_SPECIFIC, *_kinds(circumstances), *_LEAST_SPECIFIC)
    return next((each for each in order if each in circumstances), "")


def _kinds(circumstances: Collection[str]) -> list[str]:
    """Returns the terms that are not general: kinds of fault, such as "kill", or NO_FAULT."""
    return sorted({*circumstances} - _GENERAL_TERMS)


def harshest_class(circumstances: Collection[str]) -> str:
    """Returns the first of `CLASSES` that applies."""
    return next((each for each in CLASSES if each in circumstances), NETWORK_OR_PROCESS)


def class_of(circumstances: Collection[str]) -> str:
    """Returns the class of a trigger, or UNKNOWN. It returns "" if no circumstances were recorded."""
    if not circumstances:
        return ""
    harshest = harshest_class(circumstances)
    kinds = {*_kinds(circumstances)}
    if harshest in (DISK_FAULT, POWER_FAILURE) and len(kinds) > 1 and kinds != _ONLY_POWER:
        return UNKNOWN  # one of the other kinds of fault may have been enough
    return harshest


def classes_in(circumstances: Collection[str]) -> tuple[str, ...]:
    """Returns the classes of the faults that are related to an anomaly with these circumstances."""
    may_be_mild = class_of(circumstances) in (UNKNOWN, MAINTENANCE, NETWORK_OR_PROCESS)
    named = {*circumstances, NETWORK_OR_PROCESS} if may_be_mild else circumstances
    return tuple(each for each in CLASSES if each in named)


def describe_guess(trigger: str) -> str:
    """Words a class that no experiment has confirmed, as in "near a power failure"."""
    return {NO_FAULT: "near no fault", UNKNOWN: "near several kinds of fault"}.get(trigger, f"near a {trigger}")


def describe(circumstance: str) -> str:
    """Returns words such as "after a failover", which a pattern accepts too."""
    return f"after a {circumstance}" if circumstance in _GENERAL_TERMS else f"after {circumstance}"

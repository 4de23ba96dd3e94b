"""Keeps an error in minimizing or describing a violation from costing the verdict."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Final

from raftstorm.checkers.checker import OutOfTime
from raftstorm.checkers.counterexample import HasInvocation
from raftstorm.checkers.formatting.exception_text import describe_exception
from raftstorm.checkers.verdict import Anomaly

MAX_LISTED: Final = 20
log: Final = logging.getLogger("raftstorm.contained")
log.addHandler(logging.NullHandler())


def explained(explain: Callable[[], Anomaly], kind: str, involved: Iterable[HasInvocation] = ()) -> Anomaly:
    """Returns the anomaly that `explain` builds for a violation that is already established.

    If it raises, the anomaly has the general `kind`, the last of the `involved` operations, and the error as its text.
    """
    try:
        return explain()
    except OutOfTime:
        reason = "time ran out"
    except Exception as error:
        log.warning("describing a violation failed", exc_info=error)
        reason = describe_exception(error, ["raftstorm"])
    indexes = sorted({each.invoked for each in involved if each.invoked >= 0})  # others set up the initial state
    text = f"raftstorm could not describe this violation: {reason}"
    return Anomaly(kind=kind, text=text, operations=indexes[-MAX_LISTED:], details={"minimal": False})

"""Why an attempt at a scenario cannot pass. Each reason says what the user can change, or that nothing is needed.

NotReached      the situation did not come about
    LostRace        a cut came too early or too late for a message
    TimedOut        a step waited in vain
    Unsupported     the set-up lacks something
    Suspicious      a node seems to have broken a rule
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.catalog import INVARIANTS, invariant_id
from raftstorm.checkers.raft.scenario_log import Lack

NOTHING_TO_CHANGE: Final = "Nothing needs to change: a correct server may behave like this."
PLAY_AGAIN: Final = "That depends on timing: play it with another seed, or with a longer election timeout."


class NotReached(Exception):
    """The situation did not come about. The text says what was missing, and `advice` what would help.

    With `is_final`, the polls show that it cannot arise on this server, so there is no further attempt.
    With `may_be_chance` too, one such attempt is not enough to show that."""

    def __init__(self, text: str, *, is_final: bool = False, may_be_chance: bool = False, advice: str = "") -> None:
        super().__init__(text)
        self.is_final = is_final
        self.may_be_chance = may_be_chance
        self.advice = advice

    @property
    def usual_advice(self) -> str:
        return NOTHING_TO_CHANGE if self.is_final else PLAY_AGAIN


class LostRace(NotReached):
    """A cut came too early or too late for a message, as is common on a busy machine. It earns a further attempt."""


class TimedOut(NotReached):
    def __init__(self, text: str, seconds: float) -> None:
        super().__init__(f"{text} within {seconds:.3g} s")

    @property
    def usual_advice(self) -> str:
        return "Play it again. If the server is only slow, raise recovery_timeout_s."


class Unsupported(NotReached):
    """The set-up lacks something. `what` completes "needs", and `remedy` is a sentence that says how to provide it."""

    def __init__(
        self, what: str, remedy: str = NOTHING_TO_CHANGE, *, because: str = "", may_be_chance: bool = False
    ) -> None:
        text = f"needs {what}: {because}" if because else f"needs {what}"
        super().__init__(text, is_final=True, may_be_chance=may_be_chance, advice=remedy)
        self.lacks = [] if because else [Lack(what, remedy)]
        """Scenarios with the same lack share a line, which would hide an observation of their own."""

    @classmethod
    def lacking(cls, lacks: Sequence[Lack]) -> Unsupported:
        remedies = dict.fromkeys(lack.remedy for lack in lacks)
        reason = cls(join_and([lack.what for lack in lacks]), " ".join(remedies))
        reason.lacks = list(lacks)
        return reason


class Suspicious(NotReached):
    """A node seems to have broken a rule, but the records cannot prove it. That makes the command unknown, so it is
    only for what no correct library does. `rule` is the scenario's first one by default."""

    def __init__(self, what: str, rule: str = "", *, is_final: bool = False) -> None:
        super().__init__(what, is_final=is_final)
        self.rule = invariant_id(rule)
        if rule and self.rule not in INVARIANTS:
            raise ValueError(f"{rule!r} is no invariant")

"""Records the actions of the nemesis in the history."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

from raftstorm.checkers.events import NEMESIS, EventType
from raftstorm.checkers.faults.outcomes import NO_EFFECT, Deviation, Outcome


class EventSink(Protocol):
    """The part of a recorder that the nemesis needs."""

    def record(
        self,
        *,
        process: int | str,
        type: EventType,
        f: str,
        value: Any,
        error: str | None = None,
        fault: str | None = None,
        evidence: Any = None,
        effects: list[str] | None = None,
    ) -> object: ...


class LoggedAction:
    """A nemesis action in the history. Creating it records the invocation, and each method records a completion.

    `ok` means that the effect was verified, and `fail` that nothing was done. `info` means that the effect is unknown,
    so the fault counts as active until it is healed."""

    def __init__(
        self,
        sink: EventSink,
        f: str,
        value: dict[str, Any],
        *,
        fault: str | None = None,
        effects: Iterable[str] | None = None,
    ) -> None:
        self._sink, self._f, self._value, self._fault = sink, f, value, fault
        self._effects = None if effects is None else sorted(map(str, effects))
        self._record(EventType.INVOKE)

    def deviate(self, deviation: Deviation, evidence: Any) -> Outcome:
        """Records what was done instead of the plan, and returns that."""
        outcome = deviation.outcome(self._value, self._effects)
        self._f, self._value, self._effects = outcome.f, outcome.value, outcome.effects
        code = NO_EFFECT if outcome.type is EventType.FAIL else "unverified"
        error = None if outcome.type is EventType.OK else f"{code}: {deviation.reason}"
        self._record(outcome.type, error=error, evidence=evidence)
        return outcome

    def ok(self, evidence: Any) -> None:
        self._record(EventType.OK, evidence=evidence)

    def fail(self, error: str, evidence: Any = None) -> None:
        self._record(EventType.FAIL, error=error, evidence=evidence)

    def info(self, error: str, evidence: Any = None) -> None:
        self._record(EventType.INFO, error=error, evidence=evidence)

    def _record(self, type: EventType, *, error: str | None = None, evidence: Any = None) -> None:
        self._sink.record(
            process=NEMESIS,
            type=type,
            f=self._f,
            value=self._value,
            fault=self._fault,
            error=error,
            evidence=evidence,
            effects=self._effects,
        )

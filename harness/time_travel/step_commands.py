"""The `run` and `step` commands, which advance virtual time by a duration or to a breakpoint."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.units import NS
from raftstorm.harness.errors import BadInput
from raftstorm.harness.steering import parser
from raftstorm.harness.time_travel.breakpoints import CONDITION_ABBREVIATIONS, CONDITIONS, Observer
from raftstorm.harness.world.random_streams import Fork
from raftstorm.harness.world.virtual import VirtualWorld

MAX_DURATION_S: Final = 600.0
BREAKPOINT_TIMEOUT_S: Final = 60.0
"""The virtual time after which `run until` gives up."""
BUSY_S: Final = 20.0
"""The real time after which the simulation pauses early, so that the client does not time out."""

Response = dict[str, Any]


@dataclass(frozen=True)
class Advance:
    """A step of the simulation that continues until `done`, which is evaluated before each event."""

    done: Callable[[], bool]
    response: Callable[[], Response]
    until_ns: int = 0
    """The clock moves on to this time afterwards, if no event is due before it."""
    rewind_on_error: bool = False
    """If true, an error response rewinds to before the command."""


class Stepper:
    """Converts `run` and `step` commands into `Advance` objects.

    `status` provides the default response, and `interrupted` detects a new command."""

    def __init__(
        self, world: SteppingWorld, observer: Observer, status: Callable[[], Response], interrupted: Callable[[], bool]
    ) -> None:
        self._world = world
        self._observer = observer
        self._status = status
        self._interrupted = interrupted

    def run(self, rest: Sequence[str]) -> Advance:
        """Handles `run 5s` and `run until CONDITION`. Raises BadInput."""
        if rest and rest[0] == "until":
            return self.until(" ".join(rest[1:]))
        if len(rest) != 1:
            raise BadInput(f"run takes a duration or a condition: run 5s; run until {', '.join(CONDITIONS)}.")
        seconds = parser.duration(rest[0])
        if not 0 < seconds <= MAX_DURATION_S:
            raise BadInput(f"run takes up to {MAX_DURATION_S:g} s at once.")
        world = self._world
        ends, busy = world.now() + round(seconds * NS), self._busy()

        def respond() -> Response:
            response = self._status()
            if world.due_ns <= ends:
                response["text"] += f"; {(ends - world.now()) / NS:.1f} s remain; use run again to continue"
            return response

        return Advance(lambda: world.due_ns > ends or busy(), respond, ends)

    def until(self, condition: str) -> Advance:
        """Advances to a breakpoint. Raises BadInput."""
        condition = CONDITION_ABBREVIATIONS.get(condition, condition)
        if condition not in CONDITIONS:
            raise parser.unknown_word(condition, list(CONDITIONS))
        check, world = CONDITIONS[condition](self._observer), self._world
        began, ends, busy = world.now(), world.now() + round(BREAKPOINT_TIMEOUT_S * NS), self._busy()
        hits: list[str] = []

        def done() -> bool:
            hits[:] = filter(None, [check()])
            return bool(hits) or world.due_ns > ends or busy()

        def respond() -> Response:
            election = self._observer.election
            if hits and election.get("text", "").startswith(f"{hits[0]},"):
                return {"text": election["text"]}  # already timed from the fault that caused it
            if hits:
                return {"text": f"{hits[0]}{elapsed_text(world.now() - began)}"}
            return {"text": f"not reached within {(world.now() - began) / NS:.3g} s: {self._status()['text']}"}

        return Advance(done, respond)

    def _busy(self) -> Callable[[], bool]:
        """Returns a cheap test for whether to pause early, because of a timeout or a new command."""
        ends_s, world = time.monotonic() + BUSY_S, self._world
        return lambda: world.events % 1024 == 0 and (time.monotonic() > ends_s or self._interrupted())


def elapsed_text(passed_ns: int) -> str:
    seconds = passed_ns / NS
    return f" ({round(seconds * 1000, 3):.3g} ms later)" if seconds < 1 else f" ({seconds:.3f} s later)"


class SteppingWorld(VirtualWorld):
    """A virtual world that calls the hook `before` ahead of each event.

    The hook may block, and may change the simulation."""

    def __init__(self, seed: int, forks: Sequence[Fork], before: Callable[[], object]) -> None:
        super().__init__(seed, forks=forks)
        self._before: Callable[[], object] | None = before
        self.events = 0
        """The number of events processed so far."""

    @property
    def due_ns(self) -> int:
        """The time of the next event."""
        return self._now if self._queue or not self._heap else self._heap[0][0]

    def pass_to(self, time_ns: int) -> None:
        """Moves the clock forward. No event may be due before `time_ns`."""
        self._now = max(self._now, time_ns)

    def _step(self) -> bool:
        if self._before is not None:
            self._before()
            self.events += 1
        return super()._step()

    def _cancel_all(self) -> None:
        self._before = None
        super()._cancel_all()

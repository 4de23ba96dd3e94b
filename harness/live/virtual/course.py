"""How far time goes on: by so many seconds, until something has come about, or until something is done."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.live.virtual.clock import StandingWorld
from raftstorm.harness.live.virtual.until import CONDITIONS, Sight
from raftstorm.harness.run.steering import parser as said
from raftstorm.harness.world.virtual import NS

MOST_S: Final = 600.0
"""That time goes on for at once."""
PATIENCE_S: Final = 60.0
"""So long something is waited for."""
BUSY_S: Final = 20.0
"""Of real time, after which whoever waits gets an answer: time stands still where it is by then."""

Answer = dict[str, Any]


@dataclass(frozen=True)
class Course:
    """Time goes on until `over`, which is asked before each event."""

    over: Callable[[], bool]
    answer: Callable[[], Answer]
    until_ns: int = 0
    """What the clock shows then, if nothing is left to happen before."""
    tried: bool = False
    """If the answer is an error, it is as if nothing had been said."""


class Courses:
    """Those that somebody asks for. `status`: what is answered where there is nothing better to say. `called`: whether
    somebody does not wait for the answer and wants something else."""

    def __init__(
        self, world: StandingWorld, sight: Sight, status: Callable[[], Answer], called: Callable[[], bool]
    ) -> None:
        self._world = world
        self._sight = sight
        self._status = status
        self._called = called

    def run(self, rest: Sequence[str]) -> Course:
        """`run 5s`, `run until answer`. Raises BadInput."""
        if rest and rest[0] == "until":
            return self.until(" ".join(rest[1:]))
        if len(rest) != 1:
            raise BadInput(f"run takes a time, or what to wait for: run 5s; run until {', '.join(CONDITIONS)}.")
        seconds = said.duration(rest[0])
        if not 0 < seconds <= MOST_S:
            raise BadInput(f"run takes up to {MOST_S:g} s at once.")
        world = self._world
        ends, busy = world.now() + round(seconds * NS), self._busy()

        def come() -> Answer:
            answer = self._status()
            if world.due_ns <= ends:
                answer["text"] += f"; {(ends - world.now()) / NS:.1f} s are left, but this took long: say it again"
            return answer

        return Course(lambda: world.due_ns > ends or busy(), come, ends)

    def until(self, condition: str) -> Course:
        """Its first word is enough. Raises BadInput."""
        condition = next((name for name in CONDITIONS if name.split()[0] == condition), condition)
        if condition not in CONDITIONS:
            raise said.unknown(condition, list(CONDITIONS))
        seen, world = CONDITIONS[condition](self._sight), self._world
        began, ends, busy = world.now(), world.now() + round(PATIENCE_S * NS), self._busy()
        words: list[str] = []

        def over() -> bool:
            words[:] = filter(None, [seen()])
            return bool(words) or world.due_ns > ends or busy()

        def come() -> Answer:
            if words:
                return {"text": f"{words[0]}{later(world.now() - began)}"}
            return {"text": f"not within {(world.now() - began) / NS:.3g} s: {self._status()['text']}"}

        return Course(over, come)

    def _busy(self) -> Callable[[], bool]:
        """Whether it has taken too long since now, or somebody calls. It is asked before each event, and looks now and
        then."""
        ends_s, world = time.monotonic() + BUSY_S, self._world
        return lambda: world.events % 1024 == 0 and (time.monotonic() > ends_s or self._called())


def later(passed_ns: int) -> str:
    seconds = passed_ns / NS
    return f" ({seconds * 1000:.3g} ms later)" if seconds < 1 else f" ({seconds:.3f} s later)"

"""Generates queue and stack histories with repeated elements and overlapping drains.

Each operation takes effect at a random point in its interval. In a `wrong` history, two responses are swapped.
"""

from __future__ import annotations

import random
from collections import deque
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History

NAMES: Final = {"fifo-queue": ("enqueue", "dequeue"), "stack": ("push", "pop")}


@dataclass(frozen=True)
class Mix:
    """A workload. `values` is the number of distinct elements (0 for unlimited). `repeats`, `drains` and `unknown` are
    the probabilities of a repeated element, of a removal being a drain, and of a timeout.
    """

    model: str
    operations: int
    clients: int
    values: int = 0
    repeats: float = 0.0
    drains: float = 0.0
    unknown: float = 0.0
    adds: float = 0.5
    wrong: bool = False


@dataclass
class _Open:
    process: int
    f: str
    argument: Any
    response: Any = None
    done: bool = False


class _Clients:
    def __init__(self, mix: Mix, seed: int) -> None:
        self.mix, self.rng = mix, random.Random(seed)
        self.contents: deque[int] = deque()
        self.events: list[Event] = []
        self.added: list[int] = []

    def run(self) -> History:
        mix, rng = self.mix, self.rng
        processes = list(range(mix.clients))
        open_: dict[int, _Open] = {}
        begun = 0
        while begun < mix.operations or open_:
            at = rng.randrange(mix.clients)
            call = open_.get(at)
            if call is None:
                if begun < mix.operations:
                    begun += 1
                    open_[at] = self.invoke(processes[at])
            elif not call.done:
                self.take_effect(call)
            else:
                lost = rng.random() < mix.unknown
                self.record(call, EventType.INFO if lost else EventType.OK, None if lost else call.response)
                processes[at] += mix.clients * lost
                del open_[at]
        return History(self.events)

    def invoke(self, process: int) -> _Open:
        adds, takes = NAMES[self.mix.model]
        if self.rng.random() < self.mix.adds:
            call = _Open(process, adds, self.element())
        else:
            call = _Open(process, "drain" if self.rng.random() < self.mix.drains else takes, None)
        self.record(call, EventType.INVOKE, call.argument)
        return call

    def element(self) -> int:
        mix = self.mix
        if mix.values:
            return self.rng.randrange(mix.values)
        new = len(self.added) if not self.added or self.rng.random() >= mix.repeats else self.rng.choice(self.added)
        self.added.append(new)
        return new

    def take_effect(self, call: _Open) -> None:
        call.done = True
        if call.argument is not None:
            call.response = call.argument
            self.contents.append(call.argument)
        elif call.f == "drain":
            call.response = list(self.contents)
            self.contents.clear()
        elif self.contents:
            call.response = self.contents.pop() if self.mix.model == "stack" else self.contents.popleft()

    def record(self, call: _Open, kind: EventType, value: Any) -> None:
        at = len(self.events)
        self.events.append(Event(index=at, time=at * 1000, process=call.process, type=kind, f=call.f, value=value))


def history(mix: Mix, seed: int) -> History:
    found = _Clients(mix, seed).run()
    return _swap_responses(found, random.Random(seed)) if mix.wrong else found


def _swap_responses(valid: History, rng: random.Random) -> History:
    """Swaps the responses of two adjacent removals that differ, if there are any."""
    events = list(valid.events)
    removals = [at for at, event in enumerate(events) if event.type is EventType.OK and event.f in ("dequeue", "pop")]
    pairs = [
        (one, other)
        for one, other in zip(removals, removals[2:], strict=False)
        if events[one].value != events[other].value
    ]
    if pairs:
        one, other = rng.choice(pairs)
        first, second = events[one], events[other]
        events[one] = msgspec.structs.replace(first, value=second.value)
        events[other] = msgspec.structs.replace(second, value=first.value)
    return History(events)

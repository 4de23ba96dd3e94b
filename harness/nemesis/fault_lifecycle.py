"""The life of one fault, from the command that asked for it until it is lifted.

    planned -> begun, proven -> in force (sustained) -> ended, proven
       |           |
       |           +- no effect: undone, drawn again
       +- no target: drawn again

Each fault has a task of its own, so that a slow one delays no other. A fault that could not be lifted keeps its
injection (`stuck` says why), and healing tries again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis.commands import Begin
from raftstorm.harness.nemesis.details import EXACT
from raftstorm.harness.nemesis.event_log import Entry, EventSink
from raftstorm.harness.nemesis.fault import ClusterView, FaultKind, Injection, NoTarget
from raftstorm.harness.nemesis.weighted_shuffle import WeightedShuffle
from raftstorm.harness.node.capabilities import Capabilities, Evidence
from raftstorm.harness.world import Cancelled, Task, World
from raftstorm.harness.world.gather import given_up
from raftstorm.harness.world.sync import Event

DRAWS: Final = 5
"""How often a fault is drawn without taking effect before it is given up."""
LOOKS: Final = 20
"""How often it looks for a target, in all draws together. Usually the fault's own end comes first. Neither limit counts
for a kind that has not taken effect yet: without it, a run that asked for it proves nothing."""
LATE_S: Final = 2.0
"""How long a fault lasts that found its target only after its time was over, unless the run ends before."""
LOOKS_FOR_ONE: Final = 4
"""After this many looks without a target, another variant is drawn."""
AGAIN_S: Final = 0.5
"""Between two looks: about the duration of an election."""
LIFTS: Final = 8
LIFT_AGAIN_S: Final = 0.25
"""The first wait between two attempts to lift; each wait is twice as long as the one before, up to a second. Altogether
that is long enough for a server that was killed by another fault to come back and report its clock."""
LIFT_AGAIN_MOST_S: Final = 1.0
SPARED: Final = "a quorum was lost, and has not recovered yet"


@dataclass(frozen=True)
class FaultContext:
    """What the faults of a run share."""

    world: World
    capabilities: Capabilities
    sink: EventSink
    look: Callable[[], ClusterView]
    effective: set[str] = field(default_factory=set)
    """Kinds that have taken effect."""


def held_by(injection: Injection | None) -> tuple[str, ...]:
    """The nodes that an injection holds although its kind is not exclusive (`HoldingInjection`)."""
    held: tuple[str, ...] = getattr(injection, "held", ())
    return held


class FaultLifecycle:
    """`command` has been checked against the kinds."""

    def __init__(self, context: FaultContext, kind: FaultKind, command: Begin) -> None:
        self._context = context
        self._kind = kind
        self._command = command
        self._end_asked = context.world.future()
        self._injection: Injection | None = None
        self._variant = ""
        self._draws = 0
        self._missed = False
        self._given_up = Event(context.world)
        self.fault = command.fault
        """The id of the current draw, or of the last one."""
        self.stuck: str | None = None
        """Why it could not be lifted."""

    @property
    def targets(self) -> tuple[str, ...]:
        """The nodes that it currently hits."""
        return () if self._injection is None else self._injection.targets

    @property
    def held(self) -> tuple[str, ...]:
        """The nodes that no other exclusive fault may hit."""
        return self.targets if self._kind.exclusive else held_by(self._injection)

    @property
    def words(self) -> str:
        return f"{self._kind.name} {self._variant} {self.fault}"

    def ask_end(self) -> None:
        """It will end as soon as it can. Asking twice is not an error."""
        if not self._end_asked.done():
            self._end_asked.set_result(None)

    def give_up(self) -> None:
        """It ends as soon as it can, and stops looking for a target."""
        self._given_up.set()
        self.ask_end()

    async def live(self) -> None:
        """The whole life of the fault. Control trouble is recorded, not raised."""
        await self._draw()
        if self._injection is None:
            return
        if self._end_asked.done():
            await self._last_a_while()
        sustaining = self._sustain(self._injection)
        try:
            await self._end_asked
        except Cancelled:
            await given_up([sustaining] if sustaining is not None else [])
            raise
        if sustaining is not None:
            await sustaining
        await self.lift()

    async def _last_a_while(self) -> None:
        """For `LATE_S`, or until it is given up."""
        with suppress(TimeoutError):
            async with self._context.world.timeout(LATE_S):
                await self._given_up.wait()

    async def _draw(self) -> None:
        """Draws until one takes effect, or until time or attempts run out."""
        rng = self._context.world.random(f"nemesis-{self._command.fault}")
        deck = WeightedShuffle(self._kind.variants, rng)
        self._variant = EXACT if self._command.exact is not None else self._command.variant or deck.deal()
        for look in count(1):
            if await self._take_hold(rng) or self._command.once or self._draws == DRAWS:
                return
            await self._context.world.sleep(AGAIN_S)
            if self._given_up.is_set() or ((self._end_asked.done() or look == LOOKS) and not self._is_due()):
                return
            if look % LOOKS_FOR_ONE == 0 and not self._command.insist and self._command.exact is None:
                self._variant = deck.deal()

    def _is_due(self) -> bool:
        """Whether the run still needs a fault of this kind, and the time was left to chance."""
        drawn = not self._command.insist and self._command.exact is None
        return drawn and self._kind.name not in self._context.effective

    async def _take_hold(self, rng: Random) -> bool:
        """Whether the fault is in force now, or may be."""
        try:
            injection = self._plan(self._context.look(), rng)
        except NoTarget as error:
            self._miss(str(error))
            return False
        # Nothing is awaited between the look and this line, so no two faults can plan for the same node.
        self._injection = injection
        self._missed = False
        return await self._begin(injection, self._next_entry(injection))

    def _plan(self, view: ClusterView, rng: Random) -> Injection:
        """Raises NoTarget."""
        if self._command.exact is not None:
            return self._kind.exact(self._command.exact, view)
        spared = view.spared and not self._command.insist
        if spared and self._kind.exclusive:
            raise NoTarget(SPARED)
        injection = self._kind.plan(self._variant, view, rng)
        if spared and held_by(injection):
            raise NoTarget(SPARED)
        return injection

    def _miss(self, why: str) -> None:
        """Recorded once for all consecutive looks without a target."""
        if not self._missed:
            self._missed = True
            self._next_entry(None).fail(f"no-target: {why}")

    def _next_entry(self, injection: Injection | None) -> Entry:
        """For the next draw, which gets its own id."""
        self._draws += 1
        self.fault = self._command.fault if self._draws == 1 else f"{self._command.fault}.{self._draws}"
        return self._entry("begin", injection)

    async def _begin(self, injection: Injection, entry: Entry) -> bool:
        try:
            evidence = await injection.begin(self.fault, self._context.capabilities)
        except ControlError as error:
            entry.info(f"control: {error}")
            return True
        if evidence.effective:
            self._context.effective.add(self._kind.name)
            entry.ok(evidence.details)
            return True
        undone = await self._undo(injection)
        entry.fail(f"no-effect: {evidence.reason}", {"begin": evidence.details, "undo": undone.details})
        return not undone.effective

    async def _undo(self, injection: Injection) -> Evidence:
        evidence = await self._end_repeatedly(injection)
        if evidence.effective:
            self._injection = None
        else:
            self.stuck = evidence.reason
        return evidence

    def _sustain(self, injection: Injection) -> Task[None] | None:
        sustain = getattr(injection, "sustain", None)
        if sustain is None:
            return None
        return self._context.world.spawn(self._sustained(sustain), name=f"sustain-{self.fault}")

    async def _sustained(self, sustain: Callable[..., Any]) -> None:
        try:
            await sustain(self.fault, self._context.capabilities, self._context.world, self._end_asked)
        except ControlError as error:
            Entry(self._context.sink, self._kind.name, {"action": "sustain"}, fault=self.fault).info(
                f"control: {error}"
            )

    async def lift(self) -> None:
        """Lifts what is in force, and records it. Afterwards nothing is in force, or `stuck` says why."""
        if self._injection is None:
            return
        entry = self._entry("end", self._injection)
        evidence = await self._end_repeatedly(self._injection)
        if evidence.effective:
            self._injection, self.stuck = None, None
            entry.ok(evidence.details)
            return
        self.stuck = evidence.reason or "it is still in force"
        (entry.info if evidence.details.get("control") else entry.fail)(f"not-lifted: {self.stuck}", evidence.details)

    async def _end_repeatedly(self, injection: Injection) -> Evidence:
        evidence = await self._end_once(injection)
        for number in range(LIFTS - 1):
            if evidence.effective:
                break
            await self._context.world.sleep(min(LIFT_AGAIN_S * 2**number, LIFT_AGAIN_MOST_S))
            evidence = await self._end_once(injection)
        return evidence

    async def _end_once(self, injection: Injection) -> Evidence:
        try:
            return await injection.end(self.fault, self._context.capabilities)
        except ControlError as error:
            return Evidence(effective=False, details={"control": str(error)}, reason=str(error))

    def _entry(self, action: str, injection: Injection | None) -> Entry:
        value: dict[str, Any] = {"action": action, "kind": self._kind.name, "variant": self._variant}
        described: Mapping[str, Any] = injection.describe() if injection is not None and action == "begin" else {}
        value |= {"targets": list(injection.targets) if injection is not None else [], **described}
        return Entry(self._context.sink, self._kind.name, value, fault=self.fault)

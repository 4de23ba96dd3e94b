"""The language of planned faults, and its player.

A *program* is a sequence of steps. Random faults, schedule files, searches and shrinkers all produce one:

    away = Inject("partition", "isolate-leader")
    failover = Episode("failover", (Until(all_nodes=True), away, Until(new_leader=True), Heal(away.id)))

`Inject`, `Heal`, `Load` and `Note` are the nemesis's own commands (commands.py). A program has a clock, which `Sleep`
advances. It stands still during an `Until`, so the order of the steps is the same on a machine of any speed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Protocol

from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.commands import Heal, Inject, Load, Note
from raftstorm.harness.world import World


@dataclass(frozen=True)
class Sleep:
    seconds: float

    @property
    def nanoseconds(self) -> int:
        return round(self.seconds * NS)


@dataclass(frozen=True)
class Until:
    """Delays the next injection or healing until no other one is in progress, and all of this holds."""

    writes: int = 0
    """This many writes were sent and acknowledged since a fault was last injected or healed."""
    new_leader: bool = False
    """A node leads that did not when the fault to be healed began. It is true of a system without leaders."""
    all_nodes: bool = False
    """Every node that served at the start does again, and has applied what was committed before the last healing."""
    timeout_s: float | None = None
    served_share: float = 0.0
    """The cluster has served writes for at least this share of the main phase so far."""
    fired: bool = False
    """Every step of the trigger to be healed has fired, and its action has ended. The timeout applies to each."""


@dataclass(frozen=True)
class Episode:
    """The steps of one experiment, such as a failover. Episodes of the same name can replace each other."""

    name: str
    steps: tuple[ProgramStep, ...]
    _: KW_ONLY
    family: str = field(default="", compare=False)
    """The group of similar episodes that it belongs to."""
    choices: tuple[str, ...] = field(default=(), compare=False)
    """Identifies the entry of a table that it comes from."""
    trigger_labels: tuple[str, str] | None = field(default=None, compare=False)
    """If it acts at an event, a narrow and a wide description of that (episodes/labels.py), such as
    ("kill when a node is elected", "any action when a node is elected")."""
    took_s: float = field(default=1.0, compare=False)
    """How long it takes with its waits, if a run has shown that."""

    @property
    def faults(self) -> list[Inject]:
        return faults_in(self.steps)


Action = Inject | Heal | Load | Note
ProgramStep = Action | Sleep | Until | Episode
Steps = Sequence[ProgramStep]


def flatten(steps: Iterable[ProgramStep]) -> Iterator[Action | Sleep | Until]:
    for step in steps:
        if isinstance(step, Episode):
            yield from flatten(step.steps)
        else:
            yield step


def faults_in(steps: Iterable[ProgramStep]) -> list[Inject]:
    return [step for step in flatten(steps) if isinstance(step, Inject)]


def sleeps_s(steps: Iterable[ProgramStep]) -> float:
    """Returns how long a program takes without its waits."""
    return sum(step.nanoseconds for step in flatten(steps) if isinstance(step, Sleep)) / NS


def with_times(steps: Iterable[ProgramStep]) -> Iterator[tuple[float, Action | Until]]:
    """Yields each step with its time on the program's clock, in seconds. `from_times` is the inverse."""
    clock_ns = 0
    for step in flatten(steps):
        if isinstance(step, Sleep):
            clock_ns += step.nanoseconds
        else:
            yield clock_ns / NS, step


def from_times(timed: Iterable[tuple[float, ProgramStep]]) -> Iterator[ProgramStep]:
    """Yields the program that takes each step at its time. The times must not decrease."""
    clock_ns = 0
    for at_s, step in timed:
        at_ns = round(at_s * NS)
        if at_ns > clock_ns:
            yield Sleep((at_ns - clock_ns) / NS)
            clock_ns = at_ns
        yield step


class Conditions(Protocol):
    """Sends actions to the nemesis once their conditions hold (driver/conditions.py)."""

    async def send(self, action: Action, condition: Until | None) -> None: ...


async def play(world: World, steps: Iterable[ProgramStep], to: Callable[[Action], object] | Conditions) -> None:
    """Plays a program from now on. It reads a step only when that is due, so the program may be endless.

    The actions of a program without `Until` can go to a plain function."""
    due_ns = world.now()
    condition = None
    for step in flatten(steps):
        if isinstance(step, Sleep):
            due_ns += step.nanoseconds
            if due_ns > world.now():
                await world.sleep((due_ns - world.now()) / NS)
        elif isinstance(step, Until):
            condition = step
        elif callable(to):
            to(step)
        elif isinstance(step, Inject | Heal):
            await to.send(step, condition)
            condition = None
            due_ns = world.now()
        else:
            await to.send(step, None)
            due_ns = world.now()


@dataclass(frozen=True)
class Span:
    """A fault with its times on the program's clock: a view of a program, as a schedule file or a history has it."""

    at_s: float
    until_s: float
    fault: Inject
    _: KW_ONLY
    begin_when: Until | None = None
    end_when: Until | None = None
    episode: str = ""
    """The name of the episode that begins with this fault."""

    @property
    def has_conditions(self) -> bool:
        return self.begin_when is not None or self.end_when is not None

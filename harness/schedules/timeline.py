"""The data model of a scripted schedule."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from raftstorm.harness.nemesis.commands import Heal, Inject, Load, Note
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.schedule import Condition, ScheduledCommand
from raftstorm.harness.plugins.client import Invocation


@dataclass(frozen=True)
class ScriptedFault:
    """A fault that lasts from `at_s` to `until_s`, in seconds since the start of the main phase.

    It has either a variant, which picks its targets when it starts, or exact details (`FaultKind.from_schedule`).
    """

    at_s: float
    until_s: float
    kind: str
    variant: str | None = None
    exact: Mapping[str, Any] | None = None
    note: str = ""
    """Written to the file as a comment."""
    begin_when: Condition | None = None
    end_when: Condition | None = None
    """With either condition, all later times of the schedule are postponed by the waits."""
    episode: str = ""
    """Names the kind of episode that begins with this fault. The following faults without a name belong to it."""
    strict: bool = False
    """Whether its power failures may lose whatever POSIX allows, rather than only what ext4 or XFS can."""
    any_byte: bool = False
    """Whether its power failures may cut an append at any byte, even if they are not strict."""

    @property
    def cuts_power(self) -> bool:
        return cuts_power(self.kind, self.exact)

    @property
    def has_conditions(self) -> bool:
        return self.begin_when is not None or self.end_when is not None


MAX: Final = "max"
"""How schedule files spell an unlimited request rate."""


@dataclass(frozen=True)
class TimedCommand:
    """A scripted load change or note, with its time."""

    at_s: float
    command: Load | Note


@dataclass(frozen=True)
class Script:
    """The scripted faults and operations of a run.

    `operations` is sorted by time, in nanoseconds since the main phase began. If it is empty, the workloads generate
    the operations."""

    faults: tuple[ScriptedFault, ...] = ()
    operations: tuple[Invocation, ...] = ()
    timed_commands: tuple[TimedCommand, ...] = ()
    warning: str = field(default="", compare=False)
    """A likely mistake in the file that does not prevent a run."""

    @property
    def kinds(self) -> tuple[str, ...]:
        """The fault kinds in the script, sorted."""
        return tuple(sorted({fault.kind for fault in self.faults}))

    @property
    def has_conditions(self) -> bool:
        """True if the main phase ends with the schedule, and the time limit is only an upper bound."""
        return any(fault.has_conditions for fault in self.faults)

    @property
    def has_strict_power(self) -> bool:
        return any(fault.strict and fault.cuts_power for fault in self.faults)

    def with_power_semantics(self, *, strict: bool) -> Script:
        """Returns the script with all its power failures, including those of triggers, strict or not."""
        return replace(self, faults=tuple(replace(fault, strict=strict and fault.cuts_power) for fault in self.faults))

    def with_repeats(self, at_s: float, length_s: float, times: int) -> Script:
        """Returns the script with what begins in a period played `times` times, back to back."""
        faults, commands = list(self.faults), list(self.timed_commands)
        repeated_faults = [each for each in faults if 0 <= round(each.at_s - at_s, 9) < length_s]
        repeated_commands = [each for each in commands if 0 <= round(each.at_s - at_s, 9) < length_s]
        for shift_s in (number * length_s for number in range(1, times)):
            for fault in repeated_faults:
                begin_s, until_s = round(fault.at_s + shift_s, 9), round(fault.until_s + shift_s, 9)
                faults.append(replace(fault, at_s=begin_s, until_s=until_s))
            commands += [replace(each, at_s=round(each.at_s + shift_s, 9)) for each in repeated_commands]
        return replace(self, faults=tuple(faults), timed_commands=tuple(sorted(commands, key=lambda each: each.at_s)))

    def commands(self) -> list[ScheduledCommand]:
        """Returns the commands for the nemesis, sorted by time. At the same instant, ends come first."""
        commands = []
        for number, fault in enumerate(sorted(self.faults, key=lambda fault: fault.at_s), start=1):
            commands.append(_begin(f"f{number}", fault))
            commands.append(ScheduledCommand(fault.until_s, Heal(f"f{number}"), fault.end_when))
        commands += [ScheduledCommand(entry.at_s, entry.command) for entry in self.timed_commands]
        return sorted(commands, key=lambda timed: (timed.at_s, isinstance(timed.command, Inject)))


def _begin(name: str, fault: ScriptedFault) -> ScheduledCommand:
    """Returns the command that begins a fault.

    If only the fault's end has a condition, the beginning gets an empty condition. The fault's duration then counts
    from when it took effect."""
    condition = (fault.begin_when or Condition()) if fault.has_conditions else None
    command = Inject(
        fault.kind, fault.variant, id=name, insist=True, exact=fault.exact, strict=fault.strict, any_byte=fault.any_byte
    )
    return ScheduledCommand(fault.at_s, command, condition)

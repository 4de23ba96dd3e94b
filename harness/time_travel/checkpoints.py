"""Checkpoints for rewinding a simulation, implemented as a chain of forked processes.

At a checkpoint the process forks and waits while its child continues. To rewind, the child writes the target to a
shared file and exits. Its parent replays up to the target, or also exits if it is past it. Each process has at most one
child, which dies with it, so killing any of them leaves nothing behind.

Checkpoints cost memory, so they are thousands of events apart, and further apart as the run grows.
"""

from __future__ import annotations

import gc
import os
import tempfile
from typing import Any, Final, NoReturn

import msgspec

from raftstorm.harness.simulation.forking import fork

INITIAL_INTERVAL: Final = 5000
"""The initial distance between checkpoints. Replaying it takes about 0.1 s."""
MAX_CHECKPOINTS: Final = 64
DOUBLE_AFTER: Final = 16
"""The distance doubles after each group of this many checkpoints."""
NEVER: Final = 2**63 - 1
"""An event number that is never reached."""
EXIT_REWIND: Final = 3
"""The exit code of a process that has written a rewind target."""


class LoggedCommand(msgspec.Struct, frozen=True):
    """A command and when it was issued. `acts` is False if it only advanced time and needs no replay."""

    event: int
    """The number of simulator events before the command."""
    at_ns: int
    do: tuple[str, ...]
    acts: bool = True


class SeekTarget(msgspec.Struct, frozen=True):
    """Where to pause: at `at_ns` or before event number `event`, whichever comes first."""

    commands: tuple[LoggedCommand, ...]
    """All commands issued up to the target."""
    event: int
    at_ns: int
    response: dict[str, Any]
    """The response to send on arrival."""
    lost: bool = False
    """True if the rewind recovers from a crashed child rather than following a command."""


class Checkpoints:
    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 - shared with all forks
        self._count = 0
        self.due = 0
        """The event number of the next checkpoint."""

    def take(self, commands: tuple[LoggedCommand, ...], event: int, at_ns: int) -> SeekTarget | None:
        """Takes a checkpoint. Returns None at first, and a target each time the simulation rewinds to here."""
        self._count += 1
        interval = INITIAL_INTERVAL << self._count // DOUBLE_AFTER
        self.due = event + interval if self._count < MAX_CHECKPOINTS else NEVER
        gc.collect()
        gc.freeze()  # keeps the collector from dirtying shared pages
        here, target = SeekTarget(commands, event, at_ns, {}), None
        while (child := fork()) != 0:
            earlier, target = target, self._wait_for_target(child, here)
            if earlier is not None and earlier.lost and target.lost:
                os._exit(1)  # two crashes in a row
        return target

    def rewind(self, target: SeekTarget) -> NoReturn:
        """Exits this process, so that an earlier checkpoint takes over and seeks the target."""
        self._file.seek(0)
        self._file.truncate()
        self._file.write(msgspec.json.encode(target))
        os._exit(EXIT_REWIND)

    def _wait_for_target(self, child: int, here: SeekTarget) -> SeekTarget:
        """Waits for the child process and returns the point that it asked to rewind to.

        Exits if the run is over or that point precedes this checkpoint."""
        _, status = os.waitpid(child, 0)
        code = os.waitstatus_to_exitcode(status)
        if code == 0:
            os._exit(0)
        self._file.seek(0)
        written = self._file.read()
        if code != EXIT_REWIND or not written:
            lost = f"The simulator process exited ({code}); rewound to {here.at_ns / 1e9:.3f} s."
            return msgspec.structs.replace(here, response={"error": lost}, lost=True)
        target = msgspec.json.decode(written, type=SeekTarget)
        if len(target.commands) < len(here.commands) or target.event < here.event or target.at_ns < here.at_ns:
            os._exit(EXIT_REWIND)
        return target

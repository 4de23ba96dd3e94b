"""Directory entries: their visible state, their durable state, and the journal of changes in between.

A name is a (directory inode, file name) pair that refers to an inode. As in real file systems, there is one ordered
journal. Syncing a directory commits the journal up to the last change that affects it, and a power failure keeps a
prefix of the journal.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

Inode = int
Name = tuple[Inode, bytes]


@dataclass(frozen=True, slots=True)
class Step:
    """An atomic change: each affected name with its new inode, or None if it is removed. A rename affects two names."""

    names: tuple[tuple[Name, Inode | None], ...]

    def touches(self, folder: Inode) -> bool:
        return any(parent == folder for (parent, _), _ in self.names)


@dataclass
class Namespace:
    current: dict[Name, Inode] = field(default_factory=dict)
    durable: dict[Name, Inode] = field(default_factory=dict)
    journal: list[Step] = field(default_factory=list)
    """Applying these steps to `durable` gives `current`."""
    implied: int = 0
    """How many of them precede the sync of a new or resized file. ext4 commits its journal then, but POSIX does not
    require that."""
    links: dict[Inode, list[Name]] = field(default_factory=dict)
    """The inverse of `current`: the names of each inode that has any, oldest first."""

    def change(self, *names: tuple[Name, Inode | None]) -> None:
        step = Step(names)
        for name, inode in names:
            if (previous := self.current.get(name)) is not None:
                self.links[previous].remove(name)
                if not self.links[previous]:
                    del self.links[previous]
            if inode is not None:
                self.links.setdefault(inode, []).append(name)
        _apply(self.current, step)
        self.journal.append(step)

    def _rebuild_links(self) -> None:
        self.links = {}
        for name, inode in self.current.items():
            self.links.setdefault(inode, []).append(name)

    def entries(self, folder: Inode) -> dict[bytes, Inode]:
        return {name: inode for (parent, name), inode in self.current.items() if parent == folder}

    def steps_to_sync(self, folder: Inode) -> int:
        """Returns the number of journal steps that syncing the given directory makes durable."""
        return max((number for number, step in enumerate(self.journal, 1) if step.touches(folder)), default=0)

    def sync(self, steps: int) -> None:
        """Makes the given number of journal steps durable, oldest first."""
        for step in self.journal[:steps]:
            _apply(self.durable, step)
        del self.journal[:steps]
        self.implied = max(0, self.implied - steps)

    def lose_power(self, rng: Random) -> tuple[list[Step], list[Step]]:
        """Keeps a random prefix of the journal. Returns the lost steps, and those of them that ext4 would have kept."""
        self.sync(rng.randint(0, len(self.journal)))
        lost, implied = self.journal, self.implied
        self.journal, self.implied = [], 0
        self.current = dict(self.durable)
        self._rebuild_links()
        return lost, lost[:implied]

    def drop(self, folder: Inode) -> None:
        """Removes all entries of a directory."""
        for names in (self.current, self.durable):
            for name in [name for name in names if name[0] == folder]:
                del names[name]
        self._rebuild_links()

    def used(self) -> set[Inode]:
        """Returns the inodes that have a name or may regain one after a crash."""
        journaled = {inode for step in self.journal for _, inode in step.names if inode is not None}
        return {*self.current.values(), *self.durable.values(), *journaled}


def _apply(names: dict[Name, Inode], step: Step) -> None:
    for name, inode in step.names:
        if inode is None:
            names.pop(name, None)
        else:
            names[name] = inode

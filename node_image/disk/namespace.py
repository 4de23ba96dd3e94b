"""Directory entries: their visible state, their durable state, and the journal of changes in between.

A name is a (directory inode, file name) pair that refers to an inode. As in real file systems, there is one ordered
journal. Syncing a directory commits the journal up to the last change that affects it, and a power failure keeps a
prefix of the journal.
"""

from __future__ import annotations

from dataclasses import dataclass, field

Inode = int
Name = tuple[Inode, bytes]


@dataclass(frozen=True, slots=True)
class NameChange:
    """An atomic change: each affected name with its new inode, or None if it is removed. A rename affects two names."""

    names: tuple[tuple[Name, Inode | None], ...]
    at: int
    """Its position in the order of all changes to the volume."""

    def touches(self, folder: Inode) -> bool:
        return any(parent == folder for (parent, _), _ in self.names)


@dataclass
class Namespace:
    current: dict[Name, Inode] = field(default_factory=dict)
    durable: dict[Name, Inode] = field(default_factory=dict)
    journal: list[NameChange] = field(default_factory=list)
    """Applying these steps to `durable` gives `current`."""
    links: dict[Inode, list[Name]] = field(default_factory=dict)
    """The inverse of `current`: the names of each inode that has any, oldest first."""

    def change(self, step: NameChange) -> None:
        for name, inode in step.names:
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

    def steps_until(self, at: int) -> int:
        """Returns the number of journal steps up to a position in the order of all changes."""
        return sum(step.at <= at for step in self.journal)

    def sync(self, steps: int) -> None:
        """Makes the given number of journal steps durable, oldest first."""
        for step in self.journal[:steps]:
            _apply(self.durable, step)
        del self.journal[:steps]

    def lose_power(self, kept: int) -> list[NameChange]:
        """Keeps this many steps of the journal, and returns the lost ones."""
        self.sync(kept)
        lost, self.journal = self.journal, []
        self.current = dict(self.durable)
        self._rebuild_links()
        return lost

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


def _apply(names: dict[Name, Inode], step: NameChange) -> None:
    for name, inode in step.names:
        if inode is None:
            names.pop(name, None)
        else:
            names[name] = inode

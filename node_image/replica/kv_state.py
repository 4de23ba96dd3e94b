"""The key-value state: plain values, objects and their TTLs.

    values     a key's plain value (a register), which is any JSON value
    objects    a key's set, counter, queue, list or lock
    leases     for values and locks with a TTL, the entry that set it

A key is in `values` or `objects`, never both, and an operation of another type fails with `wrong-type`. A lease refers
to a plain value or a held lock. Nothing here reads a clock: leases end through log entries (see `expiry`).
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import Any, NamedTuple, TypeVar

from .data_types import OBJECTS, Lock, Object, Set

AnyObject = TypeVar("AnyObject", bound=Object)

Query = str | list[Any]
"""What a read returns: a key, ["keys", key, ...] or ["contains", key, element]."""


class Refused(Exception):
    """A command or read is not allowed in the current state, which remains unchanged. The message is the error code."""


class Lease(NamedTuple):
    log_index: int
    """The index of the entry that started the lease, which distinguishes it from later leases on the key."""
    ttl_ms: int


class State:
    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        self.objects: dict[str, Object] = {}
        self.leases: dict[str, Lease] = {}
        self.new_leases: list[str] = []
        """Keys whose lease has started since the list was last taken. This is not replicated state."""
        self._sorted_keys: list[str] | None = None
        """The sorted keys of `values`, built on the first range query."""

    def read(self, query: Query) -> Any:
        """Returns the result of a read, or None if the key is missing.

        Raises Refused if the key's type does not support the read.
        """
        if isinstance(query, str):
            found = self.objects.get(query) if self.objects else None
            return self.values.get(query) if found is None else found.value()
        kind, *rest = query
        if kind == "keys":
            return [self.read(key) for key in rest]
        key, element = rest
        members = self.find(key, Set)
        return members is not None and element in members.elements

    def has_value_in(self, prefix: str) -> bool:
        """Returns True if any key that starts with `prefix` has a plain value."""
        if self._sorted_keys is None:
            self._sorted_keys = sorted(self.values)
        for position in range(bisect_left(self._sorted_keys, prefix), len(self._sorted_keys)):
            key = self._sorted_keys[position]
            if not key.startswith(prefix):
                return False
            if self.values[key] is not None:
                return True
        return False

    def find(self, key: str, kind: type[AnyObject]) -> AnyObject | None:
        """Returns the key's object, or None if the key is missing. Raises Refused if it has another type."""
        found = self.objects.get(key)
        if isinstance(found, kind):
            return found
        if found is not None or key in self.values:
            raise Refused("wrong-type")
        return None

    def open(self, key: str, kind: type[AnyObject]) -> AnyObject:
        """Returns the key's object, creating it if the key is missing. Raises Refused if it has another type."""
        found = self.find(key, kind)
        if found is None:
            found = self.objects[key] = kind()
        return found

    def put(self, key: str, value: Any) -> None:
        """Sets a plain value and clears its TTL. Raises Refused if the key has another type."""
        if self.objects and key in self.objects:
            raise Refused("wrong-type")
        if self._sorted_keys is not None and key not in self.values:
            insort(self._sorted_keys, key)
        self.values[key] = value
        if self.leases:
            self.leases.pop(key, None)

    def remove(self, key: str) -> None:
        """Removes an existing plain value."""
        del self.values[key]
        if self._sorted_keys is not None:
            del self._sorted_keys[bisect_left(self._sorted_keys, key)]

    def begin_lease(self, key: str, lease: Lease) -> None:
        self.leases[key] = lease
        self.new_leases.append(key)

    def end_lease(self, key: str, index: int) -> None:
        """Removes the value or frees the lock that the entry at `index` leased, unless it has been replaced."""
        lease = self.leases.get(key)
        if lease is None or lease.log_index != index:
            return
        del self.leases[key]
        found = self.objects.get(key)
        if isinstance(found, Lock):
            found.holder = None
        else:
            self.remove(key)

    def dump(self) -> list[Any]:
        objects = {key: [found.kind, found.value()] for key, found in self.objects.items()}
        return [self.values, objects, self.leases]

    @classmethod
    def load(cls, dumped: list[Any]) -> State:
        state = cls()
        state.values, objects, leases = dumped
        state.objects = {key: OBJECTS[kind](value) for key, (kind, value) in objects.items()}
        state.leases = {key: Lease(*lease) for key, lease in leases.items()}
        return state

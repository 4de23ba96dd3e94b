"""The fault state of each direction between two nodes."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Final

import msgspec

from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, ConnectionSelector, Impairment, combine

now: Final = time.monotonic


class HeldTraffic(msgspec.Struct):
    """The amount of traffic that a partition has withheld on one link, excluding data still in kernel buffers."""

    dials: int = 0
    bytes: int = 0
    probes: int = 0
    """The dials that were the harness's probes."""


@dataclass
class Path:
    """The fault state of one direction between two nodes.

    Faults are keyed by id, and `waiting` callbacks run on every change."""

    random: Random
    cuts: dict[str, HeldTraffic] = field(default_factory=dict)
    impairments: dict[str, Impairment] = field(default_factory=dict)
    affected: dict[str, int] = field(default_factory=dict)
    """The servers' own writes, connects and closes that each cut or impairment has met."""
    waiting: set[Callable[[], None]] = field(default_factory=set)
    passed_bytes: int = 0
    resets: int = 0
    """The number of connections that faults have reset."""
    resetting: set[str] = field(default_factory=set)
    """The ids of the active reset faults."""
    delayed_bytes: int = 0
    """The number of bytes that impairments have delayed."""
    selector: ConnectionSelector = field(default_factory=ConnectionSelector)
    _free_at: float = 0.0
    """The time at which a bandwidth-limited path finishes sending its backlog."""

    @property
    def open(self) -> bool:
        return not self.cuts and not combine(self.impairments.values()).clogged

    def cut(self, fault: str) -> None:
        self.cuts.setdefault(fault, HeldTraffic())
        self.affected.setdefault(fault, 0)
        self._changed()

    def heal(self, fault: str) -> None:
        self.cuts.pop(fault, None)
        self.affected.pop(fault, None)
        self._changed()

    def impair(self, fault: str, impairment: Impairment) -> None:
        self.impairments[fault] = impairment
        self.affected.setdefault(fault, 0)
        self._changed()

    def remove_impairment(self, fault: str) -> None:
        self.impairments.pop(fault, None)
        self.affected.pop(fault, None)
        self._changed()

    def arrives_at(self, size: int) -> float:
        """Returns the arrival time of `size` bytes sent now. Later changes to the path do not affect it."""
        at = now()
        if not self.impairments:
            return at
        impairment = combine(self.impairments.values())
        if impairment.bytes_per_s:
            at = self._free_at = max(at, self._free_at) + size / impairment.bytes_per_s
        self.delayed_bytes += size
        return at + max(0.0, impairment.delay_s + impairment.jitter_s * self.random.uniform(-1.0, 1.0))

    def count_affected(self, *, held: bool) -> None:
        for fault in self.affected:
            if held or not self.impairments.get(fault, NO_IMPAIRMENT).connection:
                self.affected[fault] += 1

    def hold(self, size: int, *, dial: bool, probe: bool = False) -> None:
        for held in self.cuts.values():
            held.dials += dial
            held.bytes += size
            held.probes += dial and probe

    def _changed(self) -> None:
        self.selector = self.selector.following(combine(self.impairments.values()))
        for wake in [*self.waiting]:
            wake()

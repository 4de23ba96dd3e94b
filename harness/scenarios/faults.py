"""Injects a scenario's faults through the nemesis, so that they are verified and recorded like any other."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import evidence_with
from raftstorm.checkers.coverage.fault_coverage import affected_traffic
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.outcomes import deviation_of
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.disk import FAILURES, DiskFault
from raftstorm.harness.nemesis.fault_lifecycle import FaultLifecycle
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node.capabilities import RESUME_WAIT_S
from raftstorm.harness.scenarios.links import Link
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.observer import Observer
from raftstorm.harness.world import Task

PARTITION: Final = "partition"
PACKETS: Final = "packets"
PAUSE: Final = "pause"
KILL: Final = "kill"
POWER: Final = "power"
DISK: Final = "disk"
MEMBERSHIP: Final = "membership"
CLOCK: Final = "clock"
KINDS: Final = (PARTITION, PACKETS, PAUSE, KILL, POWER, DISK, MEMBERSHIP, CLOCK)
REPAIR_S: Final = 2 * RESUME_WAIT_S
"""The repair of a disk waits for a server that has outlived the error to respond, and then to accept a write."""
ONE_ERROR: Final = "eio"
"""The shape of a disk fault that fails a single call."""
_DISK_ERRORS: Final = (*FAILURES, ONE_ERROR)
UNVERIFIED: Final = "a fault was not verified"


class NotHealed(Exception):
    """No further scenario can be played. The run's own healing reports what is wrong."""


class NotRestarted(NotHealed):
    """A server cannot start again."""


@dataclass(eq=False)
class Fault:
    kind: str
    nemesis: Nemesis
    lifecycle: FaultLifecycle
    task: Task[None]
    stops: Sequence[str]
    """The nodes that may not respond while it lasts."""
    is_torn: bool
    places: Sequence[Sequence[str]]
    """Each node or link on which it acts, unless it is a partition."""
    splits_message: bool = False
    """True if it holds a connection after some of its bytes."""
    open_links: Collection[Link] = ()
    """Those that a partition does not cut."""
    pending_step: str = ""
    """What is narrated once a partition that has only begun is in place."""
    result: Event | None = None
    """The completion of its injection."""
    ending: Event | None = None
    """That of its healing."""

    @property
    def is_verified(self) -> bool:
        """True once its injection has ended. `Stage.confirm` raises if that was without effect."""
        return self.result is not None

    @property
    def verified_at(self) -> int:
        """A time at which it was in effect."""
        assert self.result is not None, "the fault has not been verified yet"
        return self.result.time

    def is_in_place(self) -> bool:
        """Returns True once all rules of a partition are in place, which is before it is verified."""
        return self.is_verified or self.nemesis.has_applied_cut(self.lifecycle.fault)

    @property
    def was_in_sync(self) -> bool:
        """True if the power failed during a sync, as was asked."""
        return self.is_torn and self.result is not None and not deviation_of(self.result)

    @property
    def was_at_disk_call(self) -> bool:
        """True if the power failed at the chosen disk call, and not because the wait for it was over."""
        reports = evidence_with(self.result, "at_work").values() if self.result else ()
        return any(report["at_work"] for report in reports)

    @property
    def failed_call(self) -> str:
        """The crash point of the single disk call that it has failed, or "" if there was no such call."""
        reports = evidence_with(self.result, "point").values() if self.result else ()
        return next((str(report["point"]) for report in reports), "")

    @property
    def affected_traffic(self) -> int | None:
        """How much a delay or a hold has caught, once it has been undone."""
        return affected_traffic(self.ending.evidence if self.ending else None)


class Faults:
    def __init__(self, nemesis: Nemesis, kinds: Mapping[str, FaultKind], observer: Observer, limit_s: float) -> None:
        self._nemesis = nemesis
        self._observer = observer
        self._limit_s = limit_s
        self.kinds = dict(kinds)
        if DISK in self.kinds:  # a disk that is only slow need not keep other faults from its node
            self.kinds[DISK] = replace(DiskFault(), exclusive=False)
        self.active: list[Fault] = []
        self._numbers = count(1)

    def observe(self, event: Event) -> None:
        for fault in self.active:
            if event.fault != fault.lifecycle.fault or event.type is EventType.INVOKE:
                continue
            if fault.result is not None:
                fault.ending = event
            else:
                fault.result = event
                self._observer.stopped.update(fault.stops)

    def begin(self, kind: str, **details: Any) -> Fault:
        """Starts to inject a fault, with the details that a schedule would give."""
        command = Inject(kind, id=f"s{next(self._numbers)}", exact=details, once=True)
        lifecycle = self._nemesis.create(self.kinds[kind], command)
        stops = details["nodes"] if kind in (PAUSE, KILL, POWER) or details.get("shape") in _DISK_ERRORS else ()
        places = details.get("links") or [[node] for node in details.get("nodes", ())]
        task = self._nemesis.start(lifecycle)
        fault = Fault(kind, self._nemesis, lifecycle, task, stops, "torn" in details, places, "after_bytes" in details)
        self.active.append(fault)
        return fault

    async def confirm(self, fault: Fault) -> Fault:
        """Waits until the fault is verified."""
        result = await self._observer.wait(lambda: fault.result, UNVERIFIED, self._limit_s)
        if result.type is not EventType.OK:
            raise NotReached(f"the {result.f} fault did not take effect ({result.error})")
        return fault

    async def inject(self, kind: str, **details: Any) -> Fault:
        return await self.confirm(self.begin(kind, **details))

    def may_hinder(self, group: Sequence[str]) -> bool:
        """Returns True if a fault may keep these running nodes from committing, though their links are open."""
        for fault in self.active:
            is_in_place = fault.result is not None and fault.result.type is EventType.OK
            if not is_in_place or fault.kind not in (PARTITION, PACKETS, PAUSE, KILL, POWER, DISK):
                return True
            if fault.kind == DISK and fault.stops:  # its server may still run, and lead
                return True
            if fault.splits_message and any(receiver in group for _, receiver in fault.places):
                return True  # a server may wait for the rest in its main loop, even if the sender is dead
            if fault.kind != PARTITION and any({*place} <= {*group} for place in fault.places):
                return True
        return False

    async def replace_cut(self, old: Fault | None, new: Fault | None) -> None:
        """Ends the old cut once the new one is in place, so that no message passes in between. Both are verified."""
        if old and new:
            await self._observer.wait(new.is_in_place, UNVERIFIED, self._limit_s)
            if new.result is None:
                old.lifecycle.give_up()
        if new:
            await self.confirm(new)
        if old:
            await self.undo(old)

    async def undo(self, *faults: Fault, seconds: float | None = None) -> None:
        """Heals these faults at the same time. With `seconds`, one that takes longer only ends the attempt."""
        for fault in faults:
            fault.lifecycle.give_up()
        limit_s = seconds or REPAIR_S + 2 * self._limit_s
        await self._observer.within(limit_s, lambda: all(fault.task.done() for fault in faults))
        for fault in faults:
            if not fault.task.done():
                raise (NotReached if seconds else NotHealed)(f"the fault {fault.lifecycle.label} did not end in time")
            await fault.task
            if (error := fault.lifecycle.heal_error) and fault.stops:
                raise NotRestarted(f"a server did not run again ({error})")
            if error:
                raise NotHealed(f"a fault could not be healed ({error})")
            self._observer.stopped.difference_update(fault.stops)
        self.active = [fault for fault in self.active if fault not in faults]
        if started := [node for fault in faults for node in fault.stops]:
            await self._observer.refresh(*started, seconds=seconds or self._limit_s)

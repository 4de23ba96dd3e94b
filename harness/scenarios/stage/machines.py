"""The verbs that fault processes, disks and clocks, and those that end any fault."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.faults.outcomes import was_unseen
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.plugins.node.capabilities import DiskFailure
from raftstorm.harness.scenarios import progress
from raftstorm.harness.scenarios.cluster import Nodes
from raftstorm.harness.scenarios.faults import (
    CLOCK,
    DISK,
    KILL,
    ONE_ERROR,
    PARTITION,
    PAUSE,
    POWER,
    REPAIR_S,
    Fault,
)
from raftstorm.harness.scenarios.needs import (
    LACKS,
    STATUS_WITHOUT_MAJORITY,
)
from raftstorm.harness.scenarios.not_reached import NotReached, Suspicious, TimedOut
from raftstorm.harness.scenarios.stage.base import ARMING_S, names, verb
from raftstorm.harness.scenarios.stage.network import NetworkVerbs


class MachineVerbs(NetworkVerbs):
    @verb
    async def pause(self, *nodes: str) -> Fault:
        """Messages wait for a paused node, and its term stands still."""
        self._check_running(nodes)
        return await self._inject(f"pause {names(nodes)}", PAUSE, nodes=nodes)

    @verb
    async def kill(self, *nodes: str) -> Fault:
        """This is for a step that only needs a restart. A power failure would let other bugs end the scenario."""
        self._check_running(nodes)
        await self._requests.disconnect(*nodes)
        fault = await self._inject(f"kill {names(nodes)}", KILL, nodes=nodes)
        self._cluster.attempt.killed += nodes
        return fault

    @verb
    async def crash(self, *nodes: str) -> Fault:
        """Cuts the power, which loses what was not synced. It only kills if the set-up has no power faults."""
        if not self.has(POWER):
            return await self.kill(*nodes)
        self._check_running(nodes)
        await self._requests.disconnect(*nodes)
        return await self._inject(f"cut the power of {names(nodes)}", POWER, nodes=nodes)

    @verb
    async def crash_in_next_sync(self, node: str) -> Fault:
        """Returns before the crash, for which `confirm` waits. It comes after a few seconds if there is no sync."""
        crash = self._begin_on([node], POWER, torn=True)
        await self._observer.sleep(ARMING_S * (1 + 2 * self.attempt))
        self.say(f"let {node} lose power during its next sync")
        return crash

    @verb
    async def crash_after_disk_calls(self, node: str, calls: int) -> Fault:
        """Like `crash_in_next_sync`, once so many writes, syncs and changes of files have passed."""
        crash = self._begin_on([node], POWER, after_effects=calls)
        await self._observer.sleep(ARMING_S / 2 * (1 + 2 * self.attempt))
        self.say(f"let {node} lose power at its disk call {calls + 1}")
        return crash

    def _begin_on(self, nodes: Nodes, kind: str, **details: Any) -> Fault:
        self.needs(kind)
        return self._faults.begin(kind, nodes=self._check_nodes(nodes), **details)

    @verb
    async def slow_disk(self, node: str, seconds: float) -> Fault:
        """Lets each sync of the node take this long."""
        self._check_nodes([node])
        text = f"let each sync of {node} take {seconds * 1000:.0f} ms"
        return await self._inject(text, DISK, nodes=[node], shape="slow", sync_s=round(seconds, 3))

    @verb
    async def fail_disk(self, node: str, calls: str) -> Fault:
        """Lets a node's "writes" or "syncs" fail. Its server may exit, and `undo` then restarts it."""
        self._check_running([node])
        failures = {"writes": DiskFailure.WRITES, "syncs": DiskFailure.SYNCS}
        if calls not in failures:
            raise ValueError(f'calls must be "writes" or "syncs", not {calls!r}')
        return await self._inject(f"let the {calls} of {node} fail", DISK, nodes=[node], shape=failures[calls].value)

    @verb
    async def fail_disk_call(self, node: str, other_than: Sequence[str], seconds: float) -> Fault:
        """Lets one call fail: the first within this time that is unlike the `failed_call` of earlier such faults.

        It returns before that call. Wait until the fault `is_verified`. `undo` restarts a server that has exited."""
        self._check_running([node])
        failure = self._begin_on([node], DISK, shape=ONE_ERROR, other_than=list(other_than), within_s=seconds)
        await self._observer.sleep(ARMING_S / 2 * (1 + 2 * self.attempt))
        self.say(f"let the next new kind of disk call of {node} fail")
        return failure

    @verb
    async def jump_clock(self, nodes: Nodes, seconds: float) -> Fault:
        """Sets the wall clocks of these nodes forward, or back if `seconds` is negative. They may be paused."""
        return await self.confirm(self.begin_jump_clock(nodes, seconds))

    def begin_jump_clock(self, nodes: Nodes, seconds: float) -> Fault:
        """Does not wait for the proof, since a lease could be over by then."""
        jump = self._begin_on(nodes, CLOCK, offset_s=seconds)
        direction = "forward" if seconds > 0 else "back"
        self.say(f"set the wall clock of {names(nodes)} {direction} by {abs(seconds):g} s")
        return jump

    # Ending faults

    @verb
    async def confirm(self, fault: Fault) -> Fault:
        """Waits until a fault that has only begun is verified."""
        self._check_active([fault])
        if fault.kind == PARTITION:
            await self._replace_cut(fault, fault.pending_step)
            return fault
        return await self._faults.confirm(fault)

    def _check_active(self, faults: Sequence[Fault]) -> None:
        self._cluster.attempt.check_awaited()
        if any(fault not in self._faults.active for fault in faults):
            raise ValueError("undo() takes what a verb such as delay(), pause() or kill() has returned, and only once")

    def begin_undo(self, fault: Fault) -> None:
        """Does not wait for the proof. `undo` must follow."""
        self._check_active([fault])
        fault.lifecycle.give_up()

    @verb
    async def undo(self, *faults: Fault) -> None:
        """Ends these faults at the same time."""
        self._check_active(faults)
        crashed = [
            node for fault in faults if fault.is_verified and fault.kind in (KILL, POWER) for node in fault.stops
        ]
        has_link = any(sender in crashed for sender, _ in self._cluster.links.open)
        is_lone_start = bool(crashed) and self._cluster.cut is not None and not has_link
        if is_lone_start:
            self.needs(STATUS_WITHOUT_MAJORITY)
        for fault in faults:
            if fault.result and not fault.stops:  # its effect comes before its proof
                self.say(f"end the {fault.kind} fault on {join_and(fault.result.value['targets'])}")

        repair_s = REPAIR_S if any(fault.kind == DISK and fault.stops for fault in faults) else 0
        try:
            await self._faults.undo(*faults, seconds=repair_s + self._restart_s)
        except NotReached:
            if not is_lone_start:
                raise
            self._cluster.note_lone_start(has_responded=False)  # the next attempt may do without
            text = f"{names(crashed)} reported no status after a restart without a majority"
            raise NotReached(text, advice=LACKS[STATUS_WITHOUT_MAJORITY].remedy) from None
        if is_lone_start:
            self._cluster.note_lone_start(has_responded=True)
        for fault in faults:
            self._after_undo(fault)

    def _after_undo(self, fault: Fault) -> None:
        if fault is self._cluster.cut:
            self._cluster.cut = None
        if fault.kind == PARTITION:
            self._note_open_links()
        if fault.kind == CLOCK and fault.ending is not None and was_unseen(fault.ending):
            # The jump of a paused node is verified only as it ends.
            raise NotReached("the paused server was not seen to run with the wrong clock")
        if fault.stops and fault.kind == DISK:
            self.say(f"repair the disk of {names(fault.stops)}")
        elif fault.stops:
            self.say(f"{names(fault.stops)} {'runs' if len(fault.stops) == 1 else 'run'} again")

    def _note_open_links(self) -> None:
        """Another cut may have begun before one was undone."""
        cuts = [fault for fault in self._faults.active if fault.kind == PARTITION]
        if cuts:
            self._cluster.links.leave_open(cuts[-1].open_links, self.now())
        else:
            self._cluster.links.open_all(self.now())

    @property
    def _restart_s(self) -> float:
        return max(self.step_s, self.recovery_s / 3)

    @verb
    async def begin_restart(self, down: Fault) -> Poll:
        """Begins to undo a crash of a node without a majority, and returns its first status. `undo` must follow.

        By the time that `undo` has verified a restart, the node may be a candidate."""
        began_ns = self.now()
        self.begin_undo(down)
        if not await self.within(self._restart_s, lambda: all(self[node].sent > began_ns for node in down.stops)):
            self._cluster.note_lone_start(has_responded=False)
            self.needs(STATUS_WITHOUT_MAJORITY)
            raise TimedOut(f"{names(down.stops)} reported no status after a restart", self._restart_s)
        return self[down.stops[0]]

    @verb
    async def restart_alone(self, crash: Fault, partners: Nodes = ()) -> Poll:
        """Cuts all links and undoes a crash. Returns the node's first status, which shows what it had on its disk.

        A server that reports none without a majority is connected to these partners instead, or to all nodes."""
        await self.confirm(crash)
        if self.has(STATUS_WITHOUT_MAJORITY):
            await self.connect()
        else:
            await self.connect(dict.fromkeys([*crash.stops, *(partners or self.nodes)]))
        await self._requests.disconnect(*crash.stops)
        began_ns = self.now()
        await self.undo(crash)
        await self.look()
        return self.since(began_ns, crash.stops[0])[0]

    @verb
    async def restart_with_log(self, crash: Fault, before: Poll) -> Poll:
        """Like `restart_alone`, for a node that must still have what it had committed at the status `before`."""
        after = await self.restart_alone(crash)
        if after.last_index is not None and after.end < before.reached:
            what = f"{after.node} had committed entry {before.reached}, and came back with a log up to {after.end}"
            raise Suspicious(what, "Log recovery")
        return after

    @verb
    async def drop_messages(self, *nodes: str) -> None:
        """Restarts nodes that are cut off, if they can start alone. That loses what TCP still has for them."""
        running = [node for node in self._check_nodes(nodes) if node in self.running]
        if running and self.has(KILL) and self.has(STATUS_WITHOUT_MAJORITY):
            down = await self.kill(*running)
            await self.undo(down)

    @verb
    async def heal(self) -> None:
        """Ends all faults, and waits until TCP has resent what the cuts have dropped."""
        await self._cluster.end_faults()

    @verb
    async def settle(self) -> None:
        """Heals all faults, and requires that every node catches up."""
        await progress.settle(self._cluster)

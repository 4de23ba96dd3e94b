"""A simulated machine: a disk and clocks that survive crashes, and a node while its process runs.

The node's effects are executed one at a time, so that a crash can occur between any two.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from random import Random
from typing import Any, Final, Protocol

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.disk import Disk, DiskError
from raftstorm.harness.simulation.interface import (
    Clocks,
    CorruptStorage,
    Effect,
    Implementation,
    Node,
    NodeSettings,
    Observer,
)
from raftstorm.harness.simulation.network import Network
from raftstorm.harness.simulation.safety import Safety, Violation
from raftstorm.harness.simulation.step_tracer import StepTracer
from raftstorm.harness.simulation.triggers.events import ProtocolEvents, StateSample
from raftstorm.harness.world.virtual import VirtualWorld

NodeInput = Callable[[Node, Clocks], list[Effect]]

PERIOD_NS: Final = 1_000
"""A node that wants to be woken at once is woken after this long: time must advance."""


@dataclass(frozen=True)
class DiskSpeed:
    """Mean latencies in seconds. Each operation takes 0.5 to 1.5 times as long."""

    sync_s: float = 0.0005
    replace_s: float = 0.002


DEFAULT_DISK_SPEED: Final = DiskSpeed()


@dataclass(frozen=True)
class Oscillator:
    """The rate and starting values of a machine's monotonic and wall clocks."""

    rate: float = 1.0
    offset_s: float = 0.0
    """The monotonic clock when the world begins."""
    epoch_s: float = 1.7e9
    """The wall clock when the world begins: all machines start with the correct time."""


class MachineContext(Protocol):
    """The parts of the cluster that a machine uses."""

    @property
    def world(self) -> VirtualWorld: ...
    @property
    def network(self) -> Network: ...
    @property
    def safety(self) -> Safety: ...
    @property
    def events(self) -> ProtocolEvents: ...
    def reply(self, machine: Machine, connection: int, response: dict[str, Any]) -> None: ...
    @property
    def observer(self) -> Observer | None: ...
    def ended(self, machine: Machine) -> None: ...

    @property
    def implementation(self) -> Implementation: ...

    def abort(self, error: Exception) -> None: ...


class Machine:
    def __init__(self, context: MachineContext, config: NodeSettings, rng: Random, oscillator: Oscillator) -> None:
        self.name = config.node
        self.config = config
        self.node: Node | None = None
        self.pid = 0
        """The id of the current or last process. Each start increments it."""
        self.disk = Disk(context.world.adopt(f"machine-{self.name}", Random(rng.getrandbits(64))))
        self.speed = self.normal_speed = DEFAULT_DISK_SPEED
        self.crash_in: int | None = None
        """Lose power after this many more effects."""
        self.crash_torn = False
        """True if power will fail in the middle of the next sync."""
        self.paused = False
        self.damaged = False
        """True if a fault has corrupted the disk, in which case the node is right to refuse to start."""
        self.wall_shift_s = 0.0
        self.traces: list[bytes] = []
        """Lines of trace.jsonl."""
        self.log: list[str] = []
        """Lines of node.log."""
        self.steps = 0
        """The number of inputs that its processes have received."""
        self.tracers: dict[int, StepTracer] = {}
        """The steps to trace, by number."""
        self.cut_tails = 0
        self.removed_segments = 0
        self._context = context
        self._world = context.world
        self._events = context.events
        self._rng = rng
        self._oscillator = oscillator
        self._inbox: list[Callable[[], None]] = []
        """Inputs that came while the process was paused."""
        self._wake_at = inf
        self._reported_state = (0, "", 0)
        """The term, role and commit index last reported to the observer."""
        self._sample: StateSample | None = None
        """The node's state after its last input, if protocol events were being reported."""

    # Process lifecycle

    @property
    def runs(self) -> bool:
        return self.node is not None

    @property
    def is_healthy(self) -> bool:
        """True if the process is active and its disk is healthy."""
        active = self.node is not None and self.node.started and not self.paused
        return active and self.speed == self.normal_speed and not self.disk.failing

    def start(self) -> bool:
        """Starts the node's process. Returns False if it cannot recover from its disk."""
        assert self.node is None, f"{self.name} runs"
        self.pid += 1
        self.crash_in = None
        self.crash_torn = False
        self.paused = False
        self._wake_at = inf
        self._sample = None
        try:
            rng = self._world.adopt(f"machine-{self.name}", Random(self._rng.getrandbits(64)))
            files = self.disk.read()
            node = self._context.implementation.create_node(
                self.config, files, rng, self.clocks(), self._context.safety
            )
        except DiskError as error:
            self.log_message(f"ERROR   files: the process ends: {error}")
            return False
        except CorruptStorage as error:
            level = "ERROR   " if self.damaged else "CRITICAL"
            self.log_message(f"{level} storage: the node must not start: {error}")
            return False
        except Exception as error:
            self._log_failure(error)
            return False
        self.node = node
        self.log_message(f"INFO    raft: start: term {node.raft.term}, applied {node.replica.applied}")
        self._context.safety.loaded_snapshots[self.name] = node.replica.applied
        self._notify("start", term=node.raft.term)
        self._step(node, type(node).start)
        if self.node is node:  # it survived writing its first trace record
            self._context.implementation.observe(node, self._context.safety)
            self._context.safety.compare_state(node)
        return True

    def write_final_trace(self) -> None:
        """Writes a final trace record when the run ends."""
        if self.node is not None and not self.paused:
            for effect in self.node.stop(self.clocks()):
                if type(effect).__name__ == "Trace":
                    self._trace(self.node, effect)

    def kill(self) -> None:
        """Ends the process as SIGKILL would."""
        self._end()
        self.disk.kill()

    def lose_power(self, tear: str | None = None) -> None:
        """Cuts the power. The write in progress to the file `tear` survives only in part."""
        self._end()
        self.disk.lose_power(tear)

    def wipe(self, voters: frozenset[str]) -> int:
        """Empties the disk and sets the initial voters. Returns the number of files removed."""
        assert self.node is None, f"{self.name} runs"
        files = len(self.disk.read())
        self.disk.wipe()
        self.config = replace(self.config, voters=voters)
        self._context.safety.rules.on_replace(self.name)
        if self._context.network.filter is not None:
            self._context.network.filter.on_replace(self.name)
        return files

    def _end(self) -> None:
        self.node = None
        self.paused = False
        self._inbox.clear()
        self._context.ended(self)
        self._notify("crash")

    def pause(self) -> None:
        """Suspends the process as SIGSTOP would."""
        self.paused = True
        self._notify("pause")

    def resume(self) -> None:
        """Resumes the process, which handles its queued inputs in order."""
        self.paused = False
        self._notify("resume")
        inbox, self._inbox = self._inbox, []
        for waiting in inbox:
            waiting()

    def _notify(self, event: str, **fields: Any) -> None:
        self._events.emit(event, self.name)
        if self._context.observer is not None:
            self._context.observer.on_event(self.name, event, **fields)

    def clocks(self) -> Clocks:
        oscillator = self._oscillator
        passed = self._world.now() * oscillator.rate / NS
        return Clocks(oscillator.offset_s + passed, oscillator.epoch_s + passed + self.wall_shift_s)

    def log_message(self, line: str) -> None:
        """Appends a line to the node's log."""
        self.log.append(f"{self._world.now() / NS:.6f} {self.name} {line}")

    # Inputs

    def receive(self, sender: str, message: Any, sent_at: int) -> None:
        """Delivers a message that a peer sent at the time `sent_at` (ns)."""

        def receive(node: Node, clocks: Clocks) -> list[Effect]:
            self._context.safety.on_receive(node, sender, message, clocks, sent_at)
            if self._events.listeners:
                self._events.emit_message("receive", self.name, sender, message, sent_at)
            return node.peer_message(sender, message, clocks)

        self.submit(receive)

    def submit(self, node_input: NodeInput) -> None:
        """Passes an input to the process. It is queued during a pause, and lost if the process is down."""
        node = self.node
        if node is None:
            return
        if self.paused:
            self._inbox.append(partial(self._submit_to, node, node_input))
        else:
            self._step(node, node_input)

    def _submit_to(self, node: Node, node_input: NodeInput) -> None:
        if self.node is node:
            self.submit(node_input)

    def _step(self, node: Node, node_input: NodeInput) -> None:
        safety = self._context.safety
        self.steps += 1
        outer_step = safety.step
        safety.step = (self.name, self.steps)
        if self.steps in self.tracers:
            self.tracers[self.steps].trace(node, partial(self._handle, node, node_input))
        else:
            self._handle(node, node_input)
        safety.step = outer_step

    def _handle(self, node: Node, node_input: NodeInput) -> None:
        safety, installed = self._context.safety, self._context.safety.installed
        try:
            before = (self._sample or self._events.sample(node.raft)) if self._events.listeners else None
            effects = node_input(node, self.clocks())
            safety.on_step(node)
            self._sample = before and self._events.emit_changes(before, node.raft, safety.installed > installed)
            if self._context.observer is not None:
                self._notify_state(node)
            self._execute(node, effects)
        except DiskError as error:
            self.log_message(f"ERROR   files: the process ends: {error}")
            self.kill()
        except Exception as error:
            self._log_failure(error)
            self.kill()
        self._wake_later()

    def _log_failure(self, error: Exception) -> None:
        """Logs an exception of the node under test, and re-raises any other."""
        if isinstance(error, Violation):
            raise error
        if not self._context.implementation.is_node_failure(error):
            self._context.abort(error)
            raise error
        self.log_message("CRITICAL the node failed\n" + "".join(traceback.format_exception(error)).rstrip())

    def _notify_state(self, node: Node) -> None:
        raft = node.raft
        state = (raft.term, raft.role, raft.commit)
        if state != self._reported_state:
            self._reported_state = state
            term, role, commit = state
            self._notify("role", term=term, role=role.value, commit=commit)

    def _wake_later(self) -> None:
        node = self.node
        if node is None:
            return
        deadline = node.deadline()
        if deadline >= self._wake_at:
            return
        self._wake_at = deadline
        due = int((deadline - self._oscillator.offset_s) / self._oscillator.rate * NS)
        self._world.call_at(max(due, self._world.now()) + PERIOD_NS, partial(self._wake, node, deadline))

    def _wake(self, node: Node, deadline: float) -> None:
        if self.node is not node or self._wake_at != deadline:
            return
        if self.paused:
            self._inbox.append(partial(self._wake, node, deadline))
            return
        self._wake_at = inf
        if node.deadline() <= self.clocks().monotonic:
            self._step(node, type(node).tick)
        else:
            self._wake_later()

    # Effects

    def _execute(self, node: Node, effects: Iterable[Effect]) -> None:
        for effect in effects:
            if self.crash_in is not None:
                if self.crash_in == 0:
                    self._fail_power()
                    return
                self.crash_in -= 1
            _EXECUTORS[type(effect).__name__](self, node, effect)
            if self.node is not node:
                return

    def _fail_power(self, tear: str | None = None) -> None:
        self.log_message("INFO    machine: the power fails")
        self.lose_power(tear)

    def _send(self, node: Node, effect: Effect) -> None:
        self._context.safety.on_send(self.name, effect.peer, effect.message)
        self._context.network.send(self.name, effect.peer, effect.message)
        if self._events.listeners:
            self._events.emit_message("send", self.name, effect.peer, effect.message)

    def _reply(self, node: Node, effect: Effect) -> None:
        if (application := self._context.safety.application) is not None:
            application.on_response(self.name, node.replica.applied, effect.connection, effect.response)
        self._context.reply(self, effect.connection, effect.response)

    def _write(self, node: Node, effect: Effect) -> None:
        self.disk.write(effect.file, effect.data)

    def _sync(self, node: Node, effect: Effect) -> None:
        size = self.disk.begin_sync(effect.file)
        if self.crash_torn and self.disk.can_tear(effect.file):
            self._fail_power(tear=effect.file)
            return
        self._events.emit("sync", self.name)
        last_ready = self._context.safety.rules.last_ready(self.name)
        self._when_done(node, self.speed.sync_s, effect.token, partial(self._synced, effect.file, size, last_ready))

    def _synced(self, file: str, size: int, last_ready: int) -> None:
        self.disk.synced(file, size)
        self._context.safety.rules.on_synced(self.name, last_ready)
        self._events.emit("synced", self.name)

    def _replace(self, node: Node, effect: Effect) -> None:
        self.disk.begin_replace(effect.file, effect.data)
        self._events.emit("save-snapshot", self.name)
        done = partial(self.disk.replaced, effect.file, effect.data)
        self._when_done(node, self.speed.replace_s, effect.token, done)

    def _truncate(self, node: Node, effect: Effect) -> None:
        self.disk.truncate(effect.file, effect.size)
        self.cut_tails += 1

    def _remove(self, node: Node, effect: Effect) -> None:
        self.disk.remove(effect.file)
        self.removed_segments += 1

    def _trace(self, node: Node, effect: Effect) -> None:
        clocks = {"mono": self._world.now(), "wall": int(self.clocks().wall * NS)}
        self.traces.append(msgspec.json.encode({**clocks, **effect.record, "pid": self.pid}))

    def _restart(self, node: Node, effect: Effect) -> None:
        self.log_message(f"INFO    machine: restarting: {effect.reason}")
        pending_power_fault = self.crash_in, self.crash_torn
        self.kill()
        self.start()
        self.crash_in, self.crash_torn = pending_power_fault

    def _when_done(self, node: Node, typical_s: float, token: int, done: Callable[[], None]) -> None:
        delay = int(typical_s * NS * (0.5 + self._rng.random()))
        self._world.call_at(self._world.now() + delay, partial(self._finish, node, token, done))

    def _finish(self, node: Node, token: int, done: Callable[[], None]) -> None:
        """Completes a disk operation.

        The disk finishes it even while the process is paused, and the process is notified on resuming."""
        if self.node is not node:
            return
        try:
            done()
        except DiskError as error:
            self.log_message(f"ERROR   files: the process ends: {error}")
            self.kill()
            return
        self.submit(lambda node, clocks: node.synced(token, clocks))


_EXECUTORS: Final[dict[str, Callable[[Machine, Node, Any], None]]] = {
    "Send": Machine._send,
    "Reply": Machine._reply,
    "Write": Machine._write,
    "Sync": Machine._sync,
    "Replace": Machine._replace,
    "Truncate": Machine._truncate,
    "Remove": Machine._remove,
    "Trace": Machine._trace,
    "Restart": Machine._restart,
}

"""Power and disk faults, injected by the FUSE disk (node_image/disk).

The disk reports what it lost or changed, and a probe confirms that I/O fails as requested. An unresponsive disk is a
harness error, never a finding.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager
from copy import copy
from fnmatch import fnmatchcase
from random import Random
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.fault_intervals import Moment
from raftstorm.checkers.faults.crash_points import LINUX, POSIX, crash_point_of, lost_names, read_crash_point
from raftstorm.checkers.faults.outcomes import DISK_UNUSED, Done, Obstacle
from raftstorm.checkers.servers.server_exits import FAILED_CALLS, READ_ONLY_FOR, SILENT_FOR
from raftstorm.harness.errors import ControlError, DiskUnusable, HelperFailed, ServerEnded, StartFailed
from raftstorm.harness.on_nodes import disk_client, files
from raftstorm.harness.on_nodes.disk_client import PROBE
from raftstorm.harness.on_nodes.server_launch import PID_FILE
from raftstorm.harness.on_nodes.server_processes import GONE
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import (
    RESUME_WAIT_S,
    CallChoice,
    Corruption,
    DiskFailure,
    Evidence,
    FileKind,
    Torn,
)
from raftstorm.harness.plugins.node.trigger_steps import TriggerStep
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.shell.execution import (
    Details,
    FaultError,
    NodeCapability,
    call,
    call_within,
    evidence,
    required,
    run,
    took_effect,
)
from raftstorm.harness.shell.node_status import node_status
from raftstorm.harness.shell.process_faults import POLL_INTERVAL_S, STATUS_TIMEOUT_S, ShellProcesses, running_pid
from raftstorm.harness.shell.process_state import signal
from raftstorm.harness.shell.server import is_child_of_manager, log_tail, node_pid, service_command, start_node
from raftstorm.harness.world import World

DISK_VERSION: Final = 2
"""The version of the commands in node_image/disk/control.py. A user's --image may have been built with another."""
REQUEST_TIMEOUT_S: Final = 30.0
"""The request timeout. Responses usually take milliseconds, but up to ten seconds under heavy load."""
SYNC_TIMEOUT_S: Final = 60.0
OPERATION_WAIT_S: Final = 3.0
"""How long a power fault waits for the targeted disk operation before it cuts the power anyway."""
SEEDED_MARKER: Final = "disk-seeded"
"""A file in the state directory whose timestamp separates a disk's initial content from a managed server's writes."""
STATUS: Final = {"do": "status"}
POWER_ON: Final = {"do": "power"}
REPAIR: Final = {"do": "repair"}
_CLEAR_FAULTS: Final = {"do": "set"}
_SETTINGS: Final = {
    DiskFailure.FULL: {"no_space": True},
    DiskFailure.WRITES: {"write_fails": True},
    DiskFailure.SYNCS: {"sync_fails": True},
    DiskFailure.READS: {"read_fails": True},
}
_EXPECTED_ERRORS: Final = {
    DiskFailure.FULL: ("write", "ENOSPC"),
    DiskFailure.WRITES: ("write", "EIO"),
    DiskFailure.SYNCS: ("sync", "EIO"),
    DiskFailure.READS: ("read", "EIO"),
}
"""The probe step that must fail for each failure, and its errno."""
_FAULTS: Final = ("sync_s", "stalled", *(name for setting in _SETTINGS.values() for name in setting))
_MIN_SYNC_FRACTION: Final = 0.75
"""The file system makes a slow sync take at least four fifths of the requested time."""
_NOTHING_DISCARDED: Final = (
    "no data was discarded, because the server has not called fsync, and its kernel does not let the faulty disk "
    "observe sync(2) and syncfs(2). Use an engine that runs as root"
)
_UNSEEN_SYNCS: Final = (
    "This node's kernel did not let the faulty disk observe sync(2) and syncfs(2), so data that was synced only with "
    "those counts as unsynced."
)

ANY: Final = ("*",)
"""The glob patterns that match every file."""


async def sync_disk(node: Node) -> None:
    """Makes all of a node's data durable. Raises ControlError."""
    with required("sync the disk"):
        await call_within(SYNC_TIMEOUT_S, node, files.sync_tree, node.layout.data)


async def mark_seeded(node: Node) -> None:
    """Call it once the disk has its initial content. Raises ControlError."""
    with required("prepare the faulty disk"):
        await call(node, files.write_text, f"{node.layout.state}/{SEEDED_MARKER}", "")


async def wait_for_disk(node: Node) -> None:
    """Waits until the node's FUSE disk is mounted, and checks its version. Raises DiskUnusable or ControlError."""
    if not await call(node, disk_client.wait_until_mounted, node.layout.state):
        raise DiskUnusable(f"Node {node.name} could not mount its faulty disk: {await _last_words(node)}")
    try:
        [response] = await request_disk(node, {"do": "version"})
    except FaultError:  # the first disks lacked that command
        response = {}
    if response != {"version": DISK_VERSION}:
        raise DiskUnusable(
            f"The image of node {node.name} has the faulty disk of another raftstorm version: "
            "build your --image again on the image that `raftstorm image build` prints."
        )


async def request_disk(
    node: Node, *requests: dict[str, Any] | str, timeout_s: float = REQUEST_TIMEOUT_S
) -> list[Details]:
    """Sends requests to a node's disk and returns one response each. Raises FaultError or ControlError."""
    layout = node.layout
    commands = msgspec.to_builtins(requests)
    responses = await call_within(
        timeout_s + 1, node, disk_client.request, layout.state, layout.data, commands, timeout_s
    )
    if responses is None:
        problem = f"the disk does not answer; {await _last_words(node)}"
        raise ControlError(f"The disk of node {node.name} could not be controlled: {problem}")
    return [*map(_with_text, responses)]


async def _last_words(node: Node) -> str:
    lines = (await call(node, files.read_text, f"{node.layout.logs}/disk.log")).splitlines()
    return f"its log ends with: {lines[-1]}" if lines else "its log is empty"


async def wait_for_call(node: Node, step: TriggerStep, watch: dict[str, Any], within_s: float) -> Details:
    """Waits for a disk call that matches `watch` (node_image/disk/held_calls.py) and the step's crash points.

    Returns the call, or an empty dict if none came in time. Raises FaultError or ControlError."""
    among = [*map(read_crash_point, step.points)]
    not_among = [*map(read_crash_point, step.other_than)]
    request = {"do": "watch", "within_s": within_s, **watch, "among": among, "not_among": not_among}
    [found] = await request_disk(node, request, timeout_s=2 * within_s)
    return found


async def describe_unsupported_calls(node: Node, within_s: float = math.inf) -> str | None:
    """Returns a sentence about the calls that a node's disk has recently refused as not supported, if any."""
    try:
        [status] = await request_disk(node, STATUS)
    except (ControlError, FaultError):
        return None
    calls = " and ".join(call for call, age_s in status.get("unsupported_ages_s", {}).items() if age_s < within_s)
    if not calls:
        return None
    return f"{node.name} used {calls}, which raftstorm's disk for power and disk faults does not support."


async def failed_call_times(node: Node, now: Callable[[], int]) -> list[Moment] | None:
    """Returns when a node's disk has failed calls of its server, by the clock `now`, or None if it is unreachable."""
    sent_ns = now()
    try:
        [response] = await request_disk(node, {"do": "failures"})
    except ControlError:
        return None
    received_ns = now()
    return [Moment(sent_ns - round(age_s * 1e9), received_ns - round(age_s * 1e9)) for age_s in response["ages_s"]]


@asynccontextmanager
async def excusing_unsupported_calls(nodes_with_disks: Callable[[], Sequence[Node]]) -> AsyncIterator[None]:
    """Turns a failed start into a harness error if a disk has refused a call."""
    try:
        yield
    except (StartFailed, ServerEnded) as error:
        for node in nodes_with_disks():
            if refused := await describe_unsupported_calls(node):
                raise HelperFailed(f"{refused} {error}") from error
        raise


def _with_text(response: Details) -> Details:
    """Adds the printed form of a response's records, for the readers of a history."""
    if point := crash_point_of(response):
        response["point"] = str(point)
    if "lost_names" in response:
        response["names"] = list(map(str, lost_names(response)))
    return response


class DiskCapability(NodeCapability):
    """The base of the power and disk capabilities.

    `in_use` has the nodes whose servers are known to write to their faulty disks, and is shared with triggers."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System, in_use: set[str] | None = None) -> None:
        super().__init__(world, nodes, system)
        self._in_use = set() if in_use is None else in_use
        self._processes = ShellProcesses(world, nodes, system)
        self._rng = world.random("disks")

    async def _check_disk_used(self, node: Node) -> None:
        """Raises FaultError if the server keeps its data outside the faulty disk, where a fault would test nothing."""
        if not await self._is_disk_used(node):
            message = f"{node.name}: {Obstacle.NOTHING_WRITTEN.text}; is its data directory one?"
            raise FaultError(message, Done.NOTHING, Obstacle.NOTHING_WRITTEN)

    async def _is_disk_used(self, node: Node) -> bool:
        is_seeded = node.server is not None or traits(self._system).host_service is not None
        marker = f"{node.layout.state}/{SEEDED_MARKER}" if is_seeded else None
        # The result is remembered, because the search would block later while a trigger holds a call in that directory.
        if node.name in self._in_use or await call(node, files.has_file, node.layout.data, marker):
            self._in_use.add(node.name)
        return node.name in self._in_use

    async def _restart_after(self, before: Evidence, names: Collection[str]) -> Evidence:
        """Restarts these nodes' servers if the step that gave the evidence `before` was effective, and merges both."""
        if not before.effective:
            return before
        started = await self._processes.restart(names)
        details = {name: {**before.details[name], **started.details[name]} for name in before.details}
        return evidence(details, [started.reason] if started.reason else [])

    async def _kill(self, node: Node) -> Details:
        killed = await self._processes.kill([node.name])
        if killed.reason:
            raise FaultError(killed.reason, killed.done[node.name] if killed.done else Done.UNKNOWN)
        return {"killed": killed.details[node.name]["pid"]}

    async def _try_start(self, node: Node) -> Details:
        """Tries to start the server, and records its last log line if it exits."""
        try:
            pid = await start_node(self._system, node)
            responds = await self._responds_within(node, REQUEST_TIMEOUT_S)
            if not responds and await node_pid(self._system, node) is None:  # it may exit after `start` has returned
                raise ServerEnded(node.name, await log_tail(node))
            return {"starts": True, "pid": pid}
        except ServerEnded as error:
            return {"starts": False, "refuses": error.last_line}

    async def _responds_within(self, node: Node, within_s: float) -> bool:
        """Waits for the server to respond. Returns False as soon as it has exited."""
        deadline_ns = self._world.now() + int(within_s * 1e9)
        while await node_status(self._world, self._system, node, timeout_s=STATUS_TIMEOUT_S) is None:
            if await node_pid(self._system, node) is None or self._world.now() > deadline_ns:
                return False
            await self._world.sleep(POLL_INTERVAL_S)
        return True

    def _seed(self) -> int:
        return self._rng.getrandbits(32)


class ShellPower(DiskCapability):
    semantics = LINUX
    """The rules for which unsynced changes a power failure may lose."""
    _loses_all = False

    def losing_all(self) -> ShellPower:
        harshest = copy(self)
        harshest._loses_all = True
        return harshest

    def strict(self) -> ShellPower:
        strict = copy(self)
        strict.semantics = POSIX
        return strict

    async def cut(self, names: Collection[str], *, after_effects: int | None = None, torn: Torn = False) -> Evidence:
        cuts_all_nodes = self._nodes.keys() <= set(names)

        async def cut_node(node: Node) -> Details:
            # A supporting node that has written nothing, such as a cache, must not make a total outage ineffective.
            is_supporting = node.layout.supporting_ports is not None
            may_be_unused = node.layout.data_optional or (cuts_all_nodes and is_supporting)
            if may_be_unused and not await self._is_disk_used(node):  # there is no disk call to wait for
                return await self._cut(node, after_effects=None, torn=False) | {DISK_UNUSED: True}
            await self._check_disk_used(node)
            return await self._cut(node, after_effects, torn)

        return await self._each(names, cut_node, "cut")

    async def restore(self, names: Collection[str]) -> Evidence:
        return await self._restart_after(await self._each(names, self._switch_on, "restore"), names)

    async def verify_healed(self) -> Evidence:
        return await self._each(self._nodes, self._verify, "verify")

    async def _cut(self, node: Node, after_effects: int | None, torn: Torn) -> Details:
        """Cuts one node's power: during a sync if `torn`, after `after_effects` disk calls, or else at once."""
        pid = await running_pid(self._system, node)
        may_be_restarted = traits(self._system).host_service and await is_child_of_manager(node, pid)
        command = {"do": "cut", "pid": pid, "seed": self._seed(), "after": after_effects, "tear": torn}
        start_ns = self._world.now()
        outage = await self._request_cut(node, {**command, "within_s": OPERATION_WAIT_S})
        outage |= took_effect(self._world, start_ns)
        state = await signal(node, pid, "KILL")
        if state != GONE:
            raise FaultError(f"{node.name}: process {pid} still runs without power, in state {state}")
        node.stopped_ns.append(start_ns)
        if may_be_restarted:  # no service manager does that on a machine without power
            await run(node, service_command(node, "stop"), timeout_s=2 * REQUEST_TIMEOUT_S)
        if "call" in outage:
            outage["summary"] = f"the power failed just before a {outage['call']} call on {outage['path']}"
        sees_all_syncs = outage.pop("sees_all_syncs", False)
        if not sees_all_syncs and (outage["lost_bytes"] or outage["names"]):
            outage["caveat"] = _UNSEEN_SYNCS
        may_sync_unseen = outage.pop("may_sync_unseen", False)
        details = {"pid": pid, "state": state, **outage}
        if may_sync_unseen:
            raise FaultError(f"{node.name}: {_NOTHING_DISCARDED}", Done.POWER, details=details)
        if torn and not outage["at_work"]:  # the timeout cut the power, rather than a call of the server
            message = f"{node.name}: the server did not sync anything that could be torn within {OPERATION_WAIT_S:g} s"
            raise FaultError(message, Done.POWER, details=details)
        return details

    async def _request_cut(self, node: Node, command: dict[str, Any]) -> Details:
        """Asks the disk to cut the power, and returns its report."""
        options = [] if self.semantics == LINUX else ["strict" if self.semantics == POSIX else "any_byte"]
        if self._loses_all:
            options.append("lose_all")
        [report] = await request_disk(node, command | dict.fromkeys(options, True))
        return report

    async def _switch_on(self, node: Node) -> Details:
        await request_disk(node, POWER_ON)
        return {}

    async def _verify(self, node: Node) -> Details:
        [status] = await request_disk(node, STATUS)
        if status["off"]:
            raise FaultError(f"{node.name} has no power")
        return {"off": False}


class SyncedFile(NamedTuple):
    """A file with `size` synced bytes.

    The first `settled` bytes were already durable before the last sync that extended it."""

    path: str
    size: int
    settled: int


class Damage(NamedTuple):
    """A bit flip at `byte`, or a truncation there if `bit` is None."""

    path: str
    byte: int
    bit: int | None


def choose_damage(
    synced: Iterable[SyncedFile], corruption: Corruption, rng: Random, among: Sequence[str] = ANY
) -> Damage | None:
    """Chooses random damage in a file that matches one of the patterns, or returns None if there is none.

    The pattern is chosen first, so that a snapshot is hit as often as all log segments together. Damage at the end of
    the newest log file looks like a torn write, which a correct system discards. So the last file by path is never
    truncated, and its bits are flipped only before data that was synced later.
    """
    by_path = sorted(synced)
    if not by_path:
        return None
    *older, last = by_path
    candidates = [(file.path, file.size) for file in older]
    if corruption is Corruption.BIT_FLIP:
        candidates.append((last.path, last.settled))

    def matching(pattern: str) -> list[tuple[str, int]]:
        return [(path, size) for path, size in candidates if size and fnmatchcase(path, pattern)]

    groups = [group for group in map(matching, among) if group]
    if not groups:
        return None
    path, size = rng.choice(rng.choice(groups))
    return Damage(path, rng.randrange(size), rng.randrange(8) if corruption is Corruption.BIT_FLIP else None)


def file_patterns(system: System, file_kind: FileKind | None) -> Sequence[str]:
    """Returns the system's glob patterns for one kind of file, or for all kinds."""
    declared = traits(system).files
    if file_kind is None:
        return list(declared.values()) if declared else ANY
    return [declared[file_kind]] if declared else ()


def majority_error(damaged: Collection[str], nodes: Collection[str]) -> str | None:
    """Returns an error message unless the damaged nodes are a minority."""
    if 2 * len(damaged) < len(nodes):
        return None
    return f"{', '.join(sorted(damaged))} would be damaged together, and the other copies have to be a majority"


class CorruptibleDisks(DiskCapability, ABC):
    """The backend-independent part of corrupting and repairing files."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System, in_use: set[str] | None = None) -> None:
        super().__init__(world, nodes, system, in_use)
        self._corrupted: set[str] = set()

    async def corrupt(
        self, names: Collection[str], corruption: Corruption, file_kind: FileKind | None = None
    ) -> Evidence:
        among = file_patterns(self._system, file_kind)
        if not among:
            return Evidence.refused(f"{self._system.name} does not declare which files hold its {file_kind}")
        if error := majority_error(self._corrupted.union(names), self._nodes):
            return Evidence.refused(error)
        self._corrupted.update(names)
        return await self._each(names, lambda node: self._corrupt(node, corruption, among), corruption)

    async def repair(self, names: Collection[str]) -> Evidence:
        repaired = await self._each(names, self._repair, "repair")
        if repaired.effective:
            self._corrupted.difference_update(names)
        return await self._restart_after(repaired, names)

    async def _corrupt(self, node: Node, corruption: Corruption, among: Sequence[str]) -> Details:
        """Kills the server, corrupts a file that matches one of the patterns, and tries to restart it."""
        await self._check_disk_used(node)
        killed = await self._kill(node)
        damage = choose_damage(await self._synced_files(node), corruption, self._rng, among)
        if damage is None:
            raise FaultError(f"{node.name}: there is no file that could be damaged that way", Done.KILL)
        return {**killed, **await self._apply_damage(node, damage), **await self._try_start(node)}

    @abstractmethod
    async def _synced_files(self, node: Node) -> Sequence[SyncedFile]: ...

    @abstractmethod
    async def _apply_damage(self, node: Node, damage: Damage) -> Details: ...

    @abstractmethod
    async def _repair(self, node: Node) -> Details: ...


class ShellDisks(CorruptibleDisks):
    def __init__(self, world: World, nodes: Sequence[Node], system: System, in_use: set[str] | None = None) -> None:
        super().__init__(world, nodes, system, in_use)
        self._failed: set[str] = set()
        """The nodes whose disks have returned errors since their last repair."""
        self.accepts_writes: Callable[[str, float], Awaitable[bool]] | None = None
        """Returns whether a write that needs this node succeeds within this many seconds."""

    async def slow(self, names: Collection[str], sync_s: float) -> Evidence:
        return await self._each(names, lambda node: self._slow(node, sync_s), "slow")

    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence:
        return await self._each(names, lambda node: self._fail(node, failure), failure)

    async def disturb_call(self, names: Collection[str], outcome: str, choice: CallChoice | None = None) -> Evidence:
        return await self._each(names, lambda node: self._disturb_call(node, outcome, choice), outcome)

    async def verify_healed(self) -> Evidence:
        return await self._each(self._nodes, self._verify, "verify")

    async def _hold_chosen_call(self, node: Node, choice: CallChoice) -> None:
        watch = {
            "do": "watch",
            "within_s": choice.within_s,
            "call": None,
            "path": None,
            "among": [],
            "not_among": [*map(read_crash_point, choice.other_than)],
            "skip": 0,
            "hold": True,
            "stop_file": "",
            "pid_file": f"{node.layout.state}/{PID_FILE}",
        }
        [held] = await request_disk(node, watch, timeout_s=choice.within_s + REQUEST_TIMEOUT_S)
        if not held:
            message = f"{node.name}: the server made no further kind of disk call within {choice.within_s:g} s"
            raise FaultError(message, Done.NOTHING)

    async def _disturb_call(self, node: Node, outcome: str, choice: CallChoice | None) -> Details:
        if choice is not None:
            await self._hold_chosen_call(node, choice)
        [disturbed] = await request_disk(node, {"do": "disturb", "outcome": outcome, "within_s": OPERATION_WAIT_S})
        if not disturbed:
            raise FaultError(
                f"{node.name}: the server did not change or sync a file within {OPERATION_WAIT_S:g} s", Done.NOTHING
            )
        if outcome != "stall":
            self._failed.add(node.name)
        effect = "was stalled" if outcome == "stall" else f"failed with {outcome.upper()}"
        return {**disturbed, "summary": f"one {disturbed['call']} call on {disturbed['path']} {effect}"}

    async def _slow(self, node: Node, sync_s: float) -> Details:
        await self._check_disk_used(node)
        _, probe = await request_disk(node, {"do": "set", "sync_s": sync_s}, PROBE)
        if probe["sync"] != "ok" or probe["sync_s"] < _MIN_SYNC_FRACTION * sync_s:
            raise FaultError(f"{node.name}: a sync took {probe['sync_s']:g} s, not {sync_s:g} s")
        return {"probe": probe}

    async def _fail(self, node: Node, failure: DiskFailure) -> Details:
        await self._check_disk_used(node)
        restarts = failure is DiskFailure.READS  # a running server may never read its files, but a starting one must
        process = await self._kill(node) if restarts else {"pid": await node_pid(self._system, node)}
        _, probe = await request_disk(node, {"do": "set", **_SETTINGS[failure]}, PROBE)
        self._failed.add(node.name)
        step, error = _EXPECTED_ERRORS[failure]
        if probe[step] != error:
            raise FaultError(f"{node.name}: the probe's {step} returned {probe[step]} instead of {error}")
        started = await self._try_start(node) if restarts else {}
        return {**process, "probe": probe, **started}

    async def _synced_files(self, node: Node) -> Sequence[SyncedFile]:
        [response] = await request_disk(node, {"do": "files"})
        return [SyncedFile(*file) for file in response["files"]]

    async def _apply_damage(self, node: Node, damage: Damage) -> Details:
        [response] = await request_disk(node, {"do": "damage", **damage._asdict()})
        return response

    async def _repair(self, node: Node) -> Details:
        repaired, before, probe = await request_disk(node, REPAIR, _CLEAR_FAULTS, PROBE)
        self._check_healthy(node, probe)
        names: Sequence[str] = ("syncs", "syncs_failed", "slowest_sync_s", FAILED_CALLS)
        counts = {name: before[name] for name in names}
        return {**repaired, **counts, "probe": probe, **await self._kill_if_unresponsive(node)}

    async def _kill_if_unresponsive(self, node: Node) -> Details:
        """Kills a server that stopped serving at a disk error but did not exit, so that it is restarted too."""
        if node.name not in self._failed:
            return {}
        self._failed.remove(node.name)
        if not await self._responds_within(node, RESUME_WAIT_S):
            symptom = SILENT_FOR
        elif self.accepts_writes is not None and not await self.accepts_writes(node.name, RESUME_WAIT_S):
            symptom = READ_ONLY_FOR
        else:
            return {}
        if await node_pid(self._system, node) is None:
            return {}
        return {**await self._kill(node), symptom: RESUME_WAIT_S}

    async def _verify(self, node: Node) -> Details:
        status, probe = await request_disk(node, STATUS, PROBE)
        if status["damaged"]:
            raise FaultError(f"{node.name}: {', '.join(status['damaged'])} is damaged")
        if active := [name for name in _FAULTS if status.get(name)]:
            raise FaultError(f"{node.name}: the disk is not repaired: {', '.join(active)}")
        self._check_healthy(node, probe)
        return {"probe": probe}

    def _check_healthy(self, node: Node, probe: Details) -> None:
        failures = {step: probe[step] for step in ("write", "sync", "read") if probe[step] != "ok"}
        if failures:
            raise FaultError(f"{node.name}: the disk is not repaired: {failures}")

"""The disk's control socket. Each connection carries one JSON command and its response.

    {"do": "version"}                                      reports the version of these commands
    {"do": "status"}                                       reports the active faults
    {"do": "set", "sync_s": 0.2, "no_space": true, ...}    replaces the active faults
    {"do": "cut", "pid": 17, "seed": 1, "after": null, "tear": false, "within_s": 5, "strict": false,
     "any_byte": false, "lose_all": false}                 cuts the power, now or after more disk operations
    {"do": "power"}                                        restores the power, and cancels a pending cut
    {"do": "failures"}                                     lists how long ago faults have failed the server's calls
    {"do": "files"}                                        lists each file's path, its durable size, and its size
                                                           before the last sync that extended it
    {"do": "damage", "path": "wal-1", "byte": 17, "bit": 3}
                                                           flips a bit, or truncates the file if "bit" is null
    {"do": "repair"}                                       undoes all damage
    {"do": "begin", "sync_delay_s": 0.01}                  sets the disk's speed, and forgets the crash points so far
    {"do": "points"}                                       lists the crash points that have occurred
    {"do": "watch", "within_s": 60, ...}                   waits for a call and holds it (held_calls.Watch)
    {"do": "disturb", "outcome": "eio", "within_s": 5}     stalls or fails the held call, or else the next one

The response is a JSON object. If the command failed, its "error" field gives the reason.
"""

from __future__ import annotations

import json
import os
import select
import socket
import time
from contextlib import suppress
from dataclasses import asdict
from random import Random
from typing import Any, Final

from .corruption import VolumeDamage, damage, repair
from .crash_points import Call, Occurrences, read_point
from .event_loop import EventLoop
from .filesystem import Faults, FileSystem, PowerCut, SyncStats
from .held_calls import Watch
from .volume import Outage, Unsynced

VERSION: Final = 2
"""Raise it whenever a command changes, so that the harness refuses an image that was built before."""
_MAX_REPORTED: Final = 20
"""The maximum number of files, and of directory changes, in the report of an outage."""
TORN_SYNC_PROBABILITY: Final = 0.5
"""The probability that a power failure tears a write if it happens while a sync is held. A trigger may have waited long
for that sync, and without tearing, the failure would often lose nothing or only whole changes."""


class Control:
    def __init__(self, loop: EventLoop, filesystem: FileSystem) -> None:
        self._loop = loop
        self._disk = filesystem
        self._damages: list[VolumeDamage] = []

    def listen(self, path: str) -> None:
        """Starts serving commands. The socket appears at `path` only once it is ready to accept them."""
        listening = socket.socket(socket.AF_UNIX)
        listening.bind(path + ".new")
        listening.listen(128)
        os.replace(path + ".new", path)
        self._loop.on_ready(listening.fileno(), lambda: self._loop.start(self._handle(listening.accept()[0])))

    async def _handle(self, connection: socket.socket) -> None:
        """Handles one connection. An invalid command gets an error response."""
        # The client may have timed out or been cancelled. An exception here would end the whole file system.
        with connection, suppress(OSError):
            connection.setblocking(False)
            try:
                response = await self._execute(json.loads(await self._read_line(connection)))
            except (ValueError, KeyError, TypeError, AttributeError, OSError) as error:
                response = {"error": str(error) or type(error).__name__}
            unsent = json.dumps(response).encode() + b"\n"
            while unsent:
                await self._loop.wait_ready(connection.fileno(), select.POLLOUT)
                unsent = unsent[connection.send(unsent) :]

    async def _read_line(self, connection: socket.socket) -> bytes:
        received = b""
        while not received.endswith(b"\n"):
            await self._loop.wait_ready(connection.fileno(), select.POLLIN)
            part = connection.recv(65536)
            if not part:
                raise ValueError("the command is incomplete")
            received += part
        return received

    async def _execute(self, command: dict[str, Any]) -> dict[str, Any]:
        match command.pop("do"):
            case "version":
                return {"version": VERSION}
            case "status":
                return self._status()
            case "set":
                return self._set(**command)
            case "cut":
                return await self._cut(**command)
            case "power":
                self._disk.end_pending_cut()
                self._disk.faults.off = False
                return self._status()
            case "failures":
                return {"ages_s": [time.monotonic() - at for at in self._disk.failure_times]}
            case "files":
                files = self._disk.volume.durable_files()
                return {"files": [[file.path, file.size, min(file.settled, file.size)] for file in files]}
            case "damage":
                self._damages.append(damage(self._disk.volume, **command))
                return self._damages[-1].to_json()
            case "repair":
                return self._repair()
            case "begin":
                self._disk.sync_delay_s = command["sync_delay_s"]
                self._disk.occurrences = Occurrences()
                self._disk.began_at = self._disk.volume.position
                return {}
            case "points":
                return {"points": self._disk.occurrences.to_json()}
            case "watch":
                return await self._watch(**command)
            case "disturb":
                return _describe_call(await self._disk.calls.disturb(**command))
            case other:
                raise ValueError(f"unknown command {other!r}")

    def _status(self) -> dict[str, Any]:
        syncs = self._disk.syncs
        return {
            **asdict(self._disk.faults),
            "stalled": self._disk.calls.stalled,
            "damaged": [corruption.path for corruption in self._damages],
            "syncs": syncs.count,
            "syncs_failed": syncs.failed,
            "failed_calls": self._disk.failed_calls,
            "reread_bytes": self._disk.reread_bytes,
            "slowest_sync_s": round(syncs.slowest_s, 6),
            "unsupported_ages_s": {call: time.monotonic() - at for call, at in self._disk.unsupported.items()},
        }

    def _set(self, **faults: Any) -> dict[str, Any]:
        """Replaces the active disk faults, resets the sync statistics and returns the previous status."""
        before = self._status()
        self._disk.faults = Faults(**faults, off=self._disk.faults.off)
        self._disk.syncs = SyncStats()
        self._disk.failed_calls = 0
        self._disk.calls.end_stalls()
        return before

    async def _watch(self, within_s: float, among: list[Any], not_among: list[Any], **fields: Any) -> dict[str, Any]:
        points = [read_point(**point) for point in among]
        other_than = {read_point(**point) for point in not_among}
        return _describe_call(
            await self._disk.calls.watch(Watch(points=points, other_than=other_than, **fields), within_s)
        )

    async def _cut(self, pid: int, seed: int, after: int | None, within_s: float, **how: Any) -> dict[str, Any]:
        """Cuts the power, and reports what was lost. `how` holds `tear`, `strict`, `any_byte` and `lose_all`."""
        cut = PowerCut(pid, Random(seed), calls_left=after or 0, **how)
        held = self._disk.calls.held
        report = _describe_call(held)
        if self._disk.sync_calls:
            report["sees_all_syncs"] = True
        if after is not None or cut.tear:  # tearing has to wait for a sync
            outage, report["at_work"] = await self._cut_later(cut, within_s)
            report["calls"] = (after or 0) - cut.calls_left
        else:
            cut.tear = held is not None and held.name == "sync" and cut.rng.random() < TORN_SYNC_PROBABILITY
            outage = self._disk.lose_power(cut)
        if self._disk.may_sync_unseen:
            report["may_sync_unseen"] = True
        return {"semantics": "posix" if cut.strict else "linux", **_describe_outage(outage), **report}

    async def _cut_later(self, cut: PowerCut, within_s: float) -> tuple[Outage, bool]:
        """Cuts the power at a later call of the server, or at the timeout.

        Returns the outage, and True if it happened at a call."""
        self._disk.end_pending_cut()
        self._disk.pending_cut = cut
        await cut.fired.wait(within_s)
        if cut.outage is not None:
            return cut.outage, True
        if cut.fired.is_set:
            raise ValueError("the power failure was cancelled, or the server had ended")
        self._disk.end_pending_cut()
        return self._disk.lose_power(cut), False

    def _repair(self) -> dict[str, Any]:
        """Undoes the damage in reverse order and reports which files were repaired."""
        damages, self._damages = self._damages[::-1], []
        return {"repaired": [corruption.path for corruption in damages if repair(self._disk.volume, corruption)]}


def _describe_outage(outage: Outage) -> dict[str, Any]:
    report = {
        "lost_bytes": outage.lost_bytes,
        "kept_bytes": sum(loss.kept_bytes for loss in outage.files),
        "files": [loss._asdict() for loss in outage.files[:_MAX_REPORTED]],
        "lost_names": _shortened(outage.names),
    }
    if outage.only_under_posix:
        report["lost_only_under_posix"] = _shortened(outage.only_under_posix)
    return report


def _shortened(changes: list[Unsynced]) -> list[dict[str, str]]:
    """Limits a list of undone changes. Those of files that the server had removed are the first to be omitted."""
    if len(changes) > _MAX_REPORTED:
        removed = {change.path for change in changes if change.kind == "removing"}
        of_existing_files = [change for change in changes if change.path not in removed]
        changes = of_existing_files + [change for change in changes if change.path in removed]
    return [change._asdict() for change in changes[:_MAX_REPORTED]]


def _describe_call(call: Call | None) -> dict[str, Any]:
    return {} if call is None else {"call": call.name, "path": call.path, "crash_point": call.point.to_json()}

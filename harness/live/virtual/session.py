"""A session in virtual time, as seen from its door: what is said there goes to the simulation's own process."""

from __future__ import annotations

import asyncio
import platform
import shlex
import socket
import sys
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.live.attendance import until_deserted
from raftstorm.harness.live.door import Door
from raftstorm.harness.live.virtual.line import Wanted
from raftstorm.harness.live.virtual.opening import stored_run
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.progress import Display, Progress
from raftstorm.harness.run.provenance import identify_system
from raftstorm.harness.script import write_script
from raftstorm.results.store import RunFolder

MOST_BYTES: Final = 64 * 1024 * 1024
"""Of a line from there: a list of messages may be long."""


class VirtualSession:
    """In the place of a `Runner` (harness/execution/real_runner.py), where the nodes are simulated."""

    def __init__(self, plan: Plan, folder: RunFolder, progress: Progress, shown: Display, door: Door) -> None:
        self._plan = plan
        self._folder = folder
        self._progress = progress
        self._shown = shown
        self._door = door
        self._writer: asyncio.StreamWriter | None = None
        self._awaited: deque[asyncio.Future[dict[str, Any]]] = deque()
        """Answers, in the order of what was asked."""
        self._turn = asyncio.Lock()
        self._stopping: asyncio.Task[Any] | None = None
        self._phase = ""
        self._ending = False
        self.stopped = False
        self.run: dict[str, Any] | None = None
        """What run.json holds is there alone."""

    @property
    def recording(self) -> bool:
        return self._writer is not None

    def stop(self) -> None:
        """Ends the run in order."""
        self.stopped = True
        self._stopping = asyncio.ensure_future(self._obey(["stop"]))

    async def record(self) -> None:
        """Raises CannotRun where the simulation ends before its time."""
        wanted = self._wanted()
        ours, theirs = socket.socketpair()
        with theirs:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "raftstorm.harness.live.virtual"), stdin=theirs.fileno(), start_new_session=True
            )
        reader, self._writer = await asyncio.open_unix_connection(sock=ours, limit=MOST_BYTES)
        leaving = asyncio.ensure_future(self._end_deserted())
        opening = asyncio.ensure_future(self._open(wanted))
        try:
            await self._hear(reader)
        finally:
            leaving.cancel()
            opening.cancel()
            self._door.steered_by(None)
            self._writer.close()  # without it the simulation ends by itself
            await process.wait()

    def _wanted(self) -> Wanted:
        """What of it can be told already is kept."""
        command = shlex.join(["raftstorm", *sys.argv[1:]])
        experiment = self._plan.experiment
        wanted = Wanted(experiment, str(self._folder.path.resolve()), command)
        if experiment.opens is not None:
            stored = RunFolder(Path(experiment.opens))
            wanted = stored_run(stored, self._folder, command)
            experiment = wanted.experiment
            if experiment.schedule is not None:
                self._folder.save_schedule(stored.schedule())
        elif self._plan.script is not None:
            self._folder.save_schedule(write_script(self._plan.script))
        self._folder.save_run(
            {
                "name": self._folder.name,
                "version": version("raftstorm"),
                "tested": msgspec.to_builtins(identify_system(experiment)),
                "created": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
                "seed": experiment.seed,
                "command": command,
                "options": experiment.stored_options(),
                "python": platform.python_version(),
                "phases": [],
            }
        )
        return wanted

    async def _open(self, wanted: Wanted) -> None:
        """The door hears what is said once time stands still."""
        async with self._turn:
            ready = await self._ask(wanted)
        text = ready.get("text") or ready["error"]  # a copy answers for a simulation that died on its way
        self._shown.say(text)
        self._door.steered_by(self._obey)
        self._door.tell({"event": "still", **ready, "text": text})

    async def _hear(self, reader: asyncio.StreamReader) -> None:
        """Until the run is kept."""
        while line := await reader.readline():
            message: dict[str, Any] = msgspec.json.decode(line)
            if "event" in message:
                self._pass_on(message)
            elif "failed" in message:
                raise CannotRun(message["failed"])
            elif "kept" in message:
                return
            elif self._awaited:
                if not (awaited := self._awaited.popleft()).done():
                    awaited.set_result(message)
            elif self._ending:  # nobody can go on from where an earlier copy had to take over
                break
            else:  # the same, and nobody has asked
                self._door.tell({"event": "back", "at_s": message.get("at_s"), "text": message.get("error", "")})
        raise CannotRun("The simulation ended by itself, and nothing of it is kept.")

    def _pass_on(self, event: dict[str, Any]) -> None:
        if event["event"] != "phase":
            self._door.tell(event)
        elif event["text"] != self._phase:  # it may have come back to the same one
            self._phase = event["text"]
            self._progress.begin(self._phase)
            self._door.enter(self._phase)

    async def _ask(self, what: Any) -> dict[str, Any]:
        assert self._writer is not None
        answer: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._awaited.append(answer)
        self._writer.write(msgspec.json.encode(what) + b"\n")
        return await answer

    async def _obey(self, words: Sequence[str]) -> dict[str, Any]:
        if list(words) == ["stop"] and not self._ending:  # it waits for nobody: time that goes on stands still at once
            self._ending = True
            answer = await self._ask(["stop"])
            self._door.steered_by(None)
            return answer
        async with self._turn:
            if self._ending:
                return {"text": self._phase, "status": None, "error": "It is not done: the session ends."}
            return await self._ask(list(words))

    async def _end_deserted(self) -> None:
        patience_s = self._plan.experiment.unattended
        await until_deserted(self._door, patience_s)
        self._shown.say(f"nobody was at the door for {patience_s:g} s: stopping")
        with suppress(OSError):
            await self._obey(["stop"])

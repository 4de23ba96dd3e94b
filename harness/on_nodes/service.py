"""Borrows a host's service for one run, and returns it as it was. The arguments are STATE, a method and its arguments.

A run takes only a stopped service with an empty data directory. It records each change before making it, so that
`raftstorm clean` can undo it. By then someone else may have used the service, so that is ruled out first.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from raftstorm.harness.on_nodes.server_processes import (
    Process,
    main_process,
    predates_run,
    process_table,
    read,
    recorded,
    server_processes,
)

RECORD = "service.json"
COMMAND_TIMEOUT_S = 40
CLOCK_SLACK_S = 0.1


def mounts() -> dict[str, str]:
    """Maps each mount point to its source. Unlike stat, this works on a disk that has died."""
    rows = (line.split() for line in read("/proc/self/mounts").splitlines())
    return {row[1].replace("\\040", " "): row[0] for row in rows}


def _content(directory: Path) -> list[Path]:
    return [path for path in sorted(directory.iterdir()) if path.name != "lost+found" or any(path.iterdir())]


def _set_access(path: Path, uid: int, gid: int, mode: int) -> None:
    now = path.stat()
    if (now.st_uid, now.st_gid, now.st_mode) != (uid, gid, mode):
        os.chown(path, uid, gid)
        path.chmod(mode)


class BorrowedService:
    """`record` has the fields of harness.plugins.system.Service, and what the run has changed."""

    def __init__(self, state: str) -> None:
        self.state = state
        self.record = json.loads(read(f"{state}/{RECORD}") or "{}")

    def _save(self, **fields: object) -> None:
        self.record |= fields
        with open(f"{self.state}/{RECORD}.new", "w") as file:
            json.dump(self.record, file)
            file.flush()
            os.fsync(file.fileno())
        os.replace(file.name, f"{self.state}/{RECORD}")

    def _named_process(self) -> Process | None:
        if self.record["pid_file"]:
            text = read(self.record["pid_file"])
        else:
            command = ["sh", "-c", self.record["pid_command"]]
            text = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S).stdout
        word = (text.split() or [""])[0]
        return process_table().get(int(word)) if word.isdecimal() else None

    def _running(self) -> Process | None:
        """Returns the main process. One that is younger than the pid file has only reused the pid."""
        process = self._named_process()
        if process is None or not self.record["pid_file"]:
            return process
        started = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + process.start_s
        with suppress(OSError):
            if started < os.path.getmtime(self.record["pid_file"]) + CLOCK_SLACK_S:
                return process
        return None

    def pid(self) -> int | None:
        process = self._running()
        return None if process is None or predates_run(process, self.state) else process.pid

    def require_stopped(self, definition: str) -> None:
        self.record = json.loads(definition)
        if process := self._running():
            stop = self.record["stop_command"]
            raise OSError(f"it is already running, as process {process.pid}. If nobody needs it, run `{stop}` there.")
        if process := self._named_process():  # an init script might signal it
            raise OSError(f"{self.record['pid_file']} is older than the process {process.pid} in it: remove the file.")

    def borrow(self, definition: str) -> str:
        """Returns the real path of the data directory."""
        self.require_stopped(definition)
        data = Path(self.record["data_directory"]).resolve()
        if data.exists() and (content := _content(data)):
            raise OSError(
                f"{data} already has data, such as {content[0].name}, and each run ends by emptying it. Move the "
                "data away, or give the service and `data_directory` an empty directory."
            )
        model = (data if data.exists() else data.parent).stat()
        access = model.st_uid, model.st_gid, model.st_mode
        self._save(data_directory=str(data), created=not data.exists(), access=access, files={})
        data.mkdir(exist_ok=True)
        self.restore_access()
        return str(data)

    def restore_access(self) -> None:
        _set_access(Path(self.record["data_directory"]), *self.record["access"])

    def replace_file(self, name: str) -> None:
        """Writes stdin into a file, which keeps its owner and mode."""
        path, files = Path(name).resolve(), self.record["files"]
        backup = f"{self.state}/original-{len(files)}" if path.exists() else None
        if files.setdefault(str(path), backup) == backup and backup:
            with open(backup, "wb", opener=lambda name, flags: os.open(name, flags | os.O_SYNC, 0o600)) as file:
                file.write(path.read_bytes())
        self._save()
        path.write_bytes(sys.stdin.buffer.read())
        self._save()  # its time tells this change from a later one

    def stop(self) -> None:
        """Runs the stop command, unless the run has never started the service, or its pid is now another process's."""
        if os.path.exists(f"{self.state}/server.parent") and (self._running() or not self._named_process()):
            for process in reversed(server_processes(self.state, main_process(self.state))):
                process.send(signal.SIGCONT)
            command = ["timeout", "-sKILL", str(COMMAND_TIMEOUT_S), "sh", "-c", self.record["stop_command"]]
            subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def last_use(self) -> float:
        """For a run that has died, returns until when it used the service. Raises OSError if another does now."""
        process, own = self._running(), server_processes(self.state, main_process(self.state))
        if process is not None and process.pid not in [each.pid for each in own]:
            raise OSError(
                f"the service has been started since, as process {process.pid}. If nobody needs it, run "
                f"`{self.record['stop_command']}` there, and try again."
            )
        if recorded(f"{self.state}/server.parent") and own:
            return float("inf")
        paths = [Path(self.state, name) for name in (RECORD, "server.exits")]
        return max(path.stat().st_mtime for path in paths if path.exists())

    def reset(self, used_until: float, *, by_owner: bool) -> list[str]:
        """Restores the files and empties the data directory. Returns a sentence about each thing that it leaves."""
        if process := self._running():
            raise OSError(f"`{self.record['stop_command']}` has not stopped the service's process {process.pid}.")
        notes, configured = [], os.path.getmtime(f"{self.state}/{RECORD}")
        for name, backup in self.record["files"].items():
            if not by_owner and os.path.exists(name) and os.path.getmtime(name) > configured:
                original = backup and shutil.copy(backup, f"{name}.before-raftstorm-{int(configured)}")
                notes.append(f"{name} was edited later, and is left" + (f" beside {original}." if original else "."))
            elif backup:
                shutil.copyfile(backup, name)
            else:
                Path(name).unlink(missing_ok=True)
        data = Path(self.record["data_directory"])
        if data.exists() and not self._empty(data, used_until):
            notes.append(f"{data} is left, because the run may not have created all that it has now.")
        os.unlink(f"{self.state}/{RECORD}")
        return notes

    def _empty(self, data: Path, used_until: float) -> bool:
        leads_elsewhere = data.resolve() != data or any(point.startswith(f"{data}/") for point in mounts())
        if leads_elsewhere or any(path.lstat().st_ctime > used_until for path in (data, *data.rglob("*"))):
            return not _content(data)
        for path in _content(data):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.restore_access()
        if self.record["created"]:
            data.rmdir()
        return True


if __name__ == "__main__":
    try:
        print(getattr(BorrowedService(sys.argv[1]), sys.argv[2])(*sys.argv[3:]) or "")
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(str(error))

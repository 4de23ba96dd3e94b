"""Borrows a host's service for one run, and returns it as it was. The arguments are STATE, a method and its arguments.

A run takes only a stopped service with an empty data directory. It records each change before making it, so that
`raftstorm clean` can undo it. Only a living run deletes data. Once it has died, anyone may have written to the
directory, so its content is moved aside.
"""

from __future__ import annotations

import json
import os
import re
import select
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from raftstorm.harness.on_nodes.disk_client import heal_disk
from raftstorm.harness.on_nodes.server_processes import (
    Process,
    environment,
    main_process,
    predates_run,
    process_table,
    read,
    server_processes,
    signal_server,
    unit_processes,
)

RECORD = "service.json"
COMMAND_TIMEOUT_S = 40
SETTLE_TIMEOUT_S = 15
"""How long a service may take to write its pid file, to listen, or to exit, after a command has returned."""
GRACE_S = 2
CLOCK_SLACK_S = 0.1
NOT_INSTALLED = (5, 127)
"""The exit codes of a service manager that lacks the service, and of a shell that lacks the command."""
UNITS = Path("/run/systemd/system")
DROP_IN = (
    "[Unit]\nStartLimitIntervalSec=0\nFailureAction=none\nSuccessAction=none\n"
    "[Service]\nRestart=no\nRestartForceExitStatus=\nTimeoutStartSec=infinity\n"
)
"""Without restarts, a kill leaves the unit failed, which triggers an action such as a reboot (systemd.unit(5))."""
NOT_DATA = re.compile(
    r"^/(dev|proc|sys|run|tmp|var/tmp|var/cache|var/log)/|[./](out|err|pid|lock)$| \(deleted\)$"
    r"|^(?!.*/\d+\.log$).*(/logs?/|[./]log$)"  # a file such as 0000.log is a segment of data
)
READ_ONLY_REMOUNT = 0x1021
"""These bits are MS_BIND, MS_REMOUNT and MS_RDONLY."""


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


def _run(*command: str | Path) -> str:
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
    if result.returncode:
        raise OSError(result.stderr.strip() or f"{command[0]} exited with code {result.returncode}")
    return result.stdout.strip()


def _wait(condition: Callable[[], object], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while not (result := condition()) and time.monotonic() < deadline:
        time.sleep(0.1)
    return bool(result)


def _require_connection() -> None:
    """A command outlives a harness that dies, but its output then has no reader."""
    output = select.poll()
    output.register(1, select.POLLHUP)
    if output.poll(0):
        raise OSError("the run has died during its cleanup.")


def _inode(path: Path) -> tuple[int, ...] | None:
    """Identifies a file, also for a server whose mount namespace gives it another path."""
    with suppress(OSError):
        return path.stat()[1:3]
    return None


def data_elsewhere(pids: list[int], data: Path, logs: list[str]) -> str | None:
    """Returns a path which shows that a server's data is not in `data`. Its main process comes first in `pids`."""
    inside, written = {_inode(path) for path in (data, *data.rglob("*"))} - {None}, []
    for link in (link for pid in pids for link in Path(f"/proc/{pid}/fd").glob("*") if int(link.name) > 2):
        if _inode(link) in inside:
            continue
        with suppress(OSError):
            if link.is_file() and link.lstat().st_mode & 0o200:  # the link's mode says how it was opened
                written.append(os.readlink(link))
    if files := [path for path in written if path not in logs and not NOT_DATA.search(path)]:
        return files[0]
    with suppress(OSError):  # a server may open its files only to save them, in a directory of its own
        cwd, user = Path(f"/proc/{pids[0]}/cwd"), os.stat(f"/proc/{pids[0]}").st_uid
        is_own = cwd.stat().st_uid == user != 0 or os.readlink(cwd).startswith("/var/lib/")
        if is_own and not _content(data) and _inode(cwd) not in map(_inode, (data, *data.parents)):
            return os.readlink(cwd)
    return None


class BorrowedService:
    """`record` has the fields of harness.plugins.system.Service, and what the run has changed."""

    def __init__(self, state: str) -> None:
        self.state = state
        self.record = json.loads(read(f"{state}/{RECORD}") or "{}")

    @property
    def _data(self) -> Path:
        return Path(self.record["data_directory"])

    @property
    def _aside(self) -> Path:
        """Where a dead run's data goes. It is the same for a cleanup that is repeated."""
        run = Path(self.state).parent
        parent = self._data.parent if os.access(self._data.parent, os.W_OK) else run.parent
        return parent / f"{self._data.name}.raftstorm-{run.name}"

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
        data = self._data.resolve()
        if not data.is_dir():
            create = f"install -d -o USER -m 750 {shlex.quote(str(data))}"
            raise OSError(f"there is no directory {data}. Correct `data_directory`, or create it with `{create}`.")
        if content := _content(data):
            raise OSError(
                f"{data} already has data, such as {content[0].name}, and each run ends by emptying it. Move the "
                "data away, or give the service and `data_directory` an empty directory."
            )
        model = data.stat()
        self._save(data_directory=str(data), access=(model.st_uid, model.st_gid, model.st_mode), files={})
        return str(data)

    def restore_access(self) -> None:
        _set_access(self._data, *self.record["access"])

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

    def check_stop_command(self) -> None:
        """Tries it before the first start. Other failures prove nothing, since there is nothing to stop yet."""
        if (code := self._run_stop_command()) in NOT_INSTALLED:
            stop = self.record["stop_command"]
            raise OSError(f"`{stop}` finds no such service or program (exit code {code}): correct `stop_command`.")

    def launch(self, command: str) -> None:
        """Runs the start command and waits for the pid. systemd would wait for readiness, which may need a quorum."""
        starter = subprocess.Popen(["sh", "-c", command], env=environment(os.getpid()))
        while not _wait(lambda: starter.poll() is not None, GRACE_S):
            if (unit := self._find_unit()) and _run("systemctl", "show", "--value", "-pSubState", unit) == "start":
                return
        if starter.returncode:
            sys.exit(starter.returncode)
        _wait(lambda: os.path.exists(f"{self.state}/service.failed") or self.pid(), SETTLE_TIMEOUT_S)

    def _find_unit(self) -> str | None:
        """Returns the server's systemd unit, if the run has started all of it."""
        if UNITS.exists() and (pid := self.pid()) and unit_processes(pid, self.state, process_table()):
            found = re.search(r"(?m):(?:/[^/\n]+\.slice)+/([^/\n]+\.service)$", read(f"/proc/{pid}/cgroup"))
            return found[1] if found else None
        return None

    def take_over(self, port: str) -> None:
        """Follows the first start. systemd would undo a kill sooner than any command could prevent it."""
        if (unit := self._find_unit()) and os.access(UNITS, os.W_OK):
            drop_in = UNITS / f"{unit}.d/zz-raftstorm.conf"
            self._save(unit=unit, drop_in=str(drop_in))
            drop_in.parent.mkdir(exist_ok=True)
            drop_in.write_text(DROP_IN)
            _run("systemctl", "daemon-reload")
            Path(self.state, "service.unit").write_text(unit)
        listens = re.compile(rf":{int(port):04X} \S+ 0A ").search
        _wait(lambda: listens(read("/proc/net/tcp") + read("/proc/net/tcp6")) or not self.pid(), SETTLE_TIMEOUT_S)
        self.check_data()

    def check_data(self) -> None:
        if pid := self.pid():
            pids = [pid, *(each.pid for each in server_processes(self.state, [pid]))]
            if path := data_elsewhere(pids, self._data, [self.record["log_file"], self.record["pid_file"]]):
                signal_server("KILL", self.state, pid)  # a graceful stop may overwrite that data
                raise OSError(
                    f"its server uses {path}, which is not in {self._data}, so it was killed. Give the service and "
                    "`data_directory` the same directory, and keep any logs in /var/log."
                )

    def _run_stop_command(self) -> int:
        command = ["timeout", "-sKILL", str(COMMAND_TIMEOUT_S), "sh", "-c", self.record["stop_command"]]
        return subprocess.call(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def stop(self) -> None:
        """Runs the stop command, unless the run has never started the service, or its pid is now another process's."""
        if os.path.exists(f"{self.state}/server.parent") and (self._running() or not self._named_process()):
            for process in reversed(server_processes(self.state, main_process(self.state))):
                process.send(signal.SIGCONT)
            self._run_stop_command()

    def shut_down(self, *, by_owner: bool) -> list[str]:
        """Stops the server and saves a dead run's faulty disk, before the run's processes are killed. Returns notes."""
        stop, notes = self.record["stop_command"], []
        process, own = self._running(), server_processes(self.state, main_process(self.state))
        if not by_owner and process is not None and process.pid not in [each.pid for each in own]:
            raise OSError(
                f"the service has been started since, as process {process.pid}. If nobody needs it, run "
                f"`{stop}` there, and try again."
            )
        has_disk = mounts().get(str(self._data)) == "raftstorm"
        must_copy = has_disk and not by_owner and heal_disk(self.state)
        if process is not None and not by_owner and (must_copy or not has_disk):
            notes += self._copy_before_stop(process.pid)
        self.stop()
        if not _wait(lambda: not self.pid(), SETTLE_TIMEOUT_S):
            signal_server("KILL", self.state, self.pid() or 0)
            notes.append(f"`{stop}` did not stop the service, so it was killed: check `stop_command`.")
            _wait(self.pid, GRACE_S)  # if a supervisor starts it again, `reset` fails
        if has_disk:
            self._close_disk(must_copy)
        if by_owner:
            _require_connection()
        return notes

    def _copy_before_stop(self, pid: int) -> list[str]:
        """A server that stops may save its state over a file that someone has put back meanwhile."""
        signal_server("STOP", self.state, pid)
        try:
            self._aside.mkdir(mode=0o700, exist_ok=True)
            _run("cp", "-aT", "--backup=numbered", self._data, self._aside / "before-stop")
        finally:
            signal_server("CONT", self.state, pid)
        return [f"the service was still running. Its files from before its stop are in {self._aside}/before-stop."]

    def _close_disk(self, must_copy: bool) -> None:
        """Makes the faulty disk read-only, since a later write would vanish with it."""
        import ctypes  # the frequent commands do not wait for it

        is_busy = ctypes.CDLL(None).mount(None, bytes(self._data), None, ctypes.c_ulong(READ_ONLY_REMOUNT), None)
        if must_copy and is_busy:
            raise OSError(f"a process is writing to {self._data}. End it, and try again.")
        if must_copy:
            self._set_aside(_content(self._data), "cp", "-a")
            Path(self.state, "disk-saved").touch()

    def _set_aside(self, paths: list[Path], *command: str) -> None:
        for path in paths:
            self._aside.mkdir(mode=0o700, exist_ok=True)
            _run(*command, "--backup=numbered", path, self._aside)
        if paths:
            _run("sync", "--file-system", self._aside)

    def reset(self, *, by_owner: bool) -> list[str]:
        """Empties the data directory, and restores the files and the unit. Returns a note on each thing it leaves."""
        if process := self._running():
            raise OSError(f"`{self.record['stop_command']}` has not stopped the service's process {process.pid}.")
        notes, configured = self._empty(by_owner), os.path.getmtime(f"{self.state}/{RECORD}")
        for name, backup in self.record["files"].items():
            if self._data in Path(name).parents:
                continue
            if not by_owner and os.path.exists(name) and os.path.getctime(name) > configured:
                original = backup and shutil.copy(backup, f"{name}.before-raftstorm-{int(configured)}")
                notes.append(f"{name} was edited later, and is left" + (f" beside {original}." if original else "."))
            elif backup:
                shutil.copyfile(backup, name)
            else:
                Path(name).unlink(missing_ok=True)
        if "unit" in self.record:
            for action in ("stop", "reset-failed"):  # a unit that is still ending would restart with its own policy
                subprocess.run(["systemctl", action, self.record["unit"]], capture_output=True)
            Path(self.record["drop_in"]).unlink(missing_ok=True)
            with suppress(OSError):
                Path(self.record["drop_in"]).parent.rmdir()
            _run("systemctl", "daemon-reload")
        os.unlink(f"{self.state}/{RECORD}")
        return notes

    def _empty(self, by_owner: bool) -> list[str]:
        data, store, notes = self._data, Path(self.state).with_name("data-store"), []
        if not by_owner and any(store.glob("*")) and not Path(self.state, "disk-saved").exists():
            self._set_aside([store], "mv")
            notes.append(f"the faulty disk had ended, so its files have numbers for names in {self._aside}/data-store.")
        if data.resolve() != data or any(point.startswith(f"{data}/") for point in mounts()):
            notes.append(f"{data} is left, because a link or a mount now leads elsewhere from it.")
        elif data.exists():
            if by_owner:
                self._delete_data()
            self._set_aside(_content(data), "mv")
            self.restore_access()
        if self._aside.exists():
            notes.append(f"what was in {data} is now in {self._aside}. Delete that if none of it is yours.")
        return notes

    def _delete_data(self) -> None:
        """Deletes only what was there while the run was alive."""
        paths = sorted(set(self._data.rglob("*")) - {self._data / "lost+found"}, reverse=True)
        for path in paths:
            _require_connection()
            if path.is_dir() and not path.is_symlink():
                path.rmdir()
            else:
                path.unlink()


if __name__ == "__main__":
    try:
        if output := getattr(BorrowedService(sys.argv[1]), sys.argv[2])(*sys.argv[3:]):
            print(output)
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(str(error))

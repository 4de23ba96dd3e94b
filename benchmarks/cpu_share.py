"""Divides the CPU time of an otherwise idle machine between the servers under test and everything else."""

import time
from collections import Counter
from contextlib import suppress
from pathlib import PurePath
from threading import Event, Thread

import psutil

INTERVAL_S = 0.5
"""A server's last use of the CPU before its exit is missed, so the servers' share is a little too low."""
LOOKS = 3
"""A new process may yet become a server. Reading all of them each time would take a tenth of a core."""


def busy_s() -> float:
    times = psutil.cpu_times()
    return times.user + times.nice + times.system + times.irq + times.softirq


class CpuShare:
    """A context. A server is a process whose program, script or module has the name `server`."""

    def __init__(self, server: str) -> None:
        self._server = server
        self._used_s: dict[psutil.Process, float] = {}
        self._servers: set[int] = set()
        self._has_ended = Event()
        self._sampler = Thread(target=self._sample)
        self.total_s = 0.0

    def __enter__(self) -> "CpuShare":
        self._before_s = busy_s() - time.process_time()
        self._sampler.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended.set()
        self._sampler.join()
        self.total_s = busy_s() - time.process_time() - self._before_s

    @property
    def servers_s(self) -> float:
        return sum(self._used_s.values())

    def _sample(self) -> None:
        looks = Counter[int]()
        while not self._has_ended.wait(INTERVAL_S):
            looks = Counter({pid: looks[pid] + 1 for pid in psutil.pids()})  # a pid may be used again
            for pid in looks:
                if looks[pid] <= LOOKS or pid in self._servers:
                    with suppress(psutil.Error):
                        self._read(pid)

    def _read(self, pid: int) -> None:
        process = psutil.Process(pid)
        if self._is_server(process.cmdline()):
            times = process.cpu_times()
            self._servers.add(pid)
            self._used_s[process] = times.user + times.system

    def _is_server(self, command: list[str]) -> bool:
        names = [PurePath(word).name for word in command if not word.startswith("-")]
        if names and names[0].startswith("python"):
            del names[0]
        return names[:1] == [self._server]

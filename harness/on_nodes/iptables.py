"""Changes and reads the node's firewall through one iptables-restore for each address family, which stays open.

With nftables, a program that has deleted a rule takes about 15 ms to exit, and any program takes a few to start.
"""

from __future__ import annotations

import os
import select
import subprocess
import threading
import tty
from collections.abc import Sequence
from typing import NamedTuple

_DONE = b"# done\n"
"""With -v, iptables-restore prints each comment once it has read that far."""
ECHO_TIMEOUT_S = 2.0
TIMEOUT_S = 20.0


class Chain(NamedTuple):
    """A chain of ours, and the built-in chains that jump to it."""

    program: str
    """This is "iptables" or "ip6tables"."""
    table: str
    name: str
    hooks: Sequence[str]
    rules: Sequence[str] = ()


class _Restore:
    """One transaction after another. The program exits at an error, and is then started again."""

    def __init__(self, program: str) -> None:
        self._command = [f"{program}-restore", "-w", "5", "--noflush", "-v"]
        self._process: subprocess.Popen[bytes] | None = None
        self._output = -1
        self._stays_open: bool | None = None
        """False for iptables 1.8.4 and 1.8.5 on nftables, which read all their input before they act."""
        self.lock = threading.Lock()

    def commit(self, table: str, lines: Sequence[str]) -> list[str]:
        """Returns what the commands have printed. Raises OSError."""
        if self._stays_open is None:
            self._start()
            self._stays_open = self._exchange(b"", ECHO_TIMEOUT_S).endswith(_DONE)
        text = "\n".join([f"*{table}", *lines, "COMMIT\n"]).encode()
        output = self._exchange(text, TIMEOUT_S) if self._stays_open else self._run_once(text)
        if not output.endswith(_DONE):
            raise OSError(" ".join(output.decode(errors="replace").split()) or f"{self._command[0]} did not respond")
        return output.removesuffix(_DONE).decode(errors="replace").splitlines()

    def _start(self) -> None:
        output, terminal = os.openpty()  # it flushes each line only to a terminal
        tty.setraw(terminal)
        try:
            self._process = subprocess.Popen(self._command, 0, stdin=subprocess.PIPE, stdout=terminal, stderr=terminal)
        except OSError:
            os.close(output)
            raise
        finally:
            os.close(terminal)
        self._output = output

    def _exchange(self, text: bytes, timeout_s: float) -> bytes:
        """The output ends with _DONE unless the program has failed."""
        if self._process is None or self._process.poll() is not None:
            self._stop()
            self._start()
        assert self._process is not None
        assert self._process.stdin is not None
        output = b""
        try:
            self._process.stdin.write(text + _DONE)
            while not output.endswith(_DONE) and select.select([self._output], [], [], timeout_s)[0]:
                output += os.read(self._output, 1 << 16)
        except OSError:  # it has exited
            pass
        if not output.endswith(_DONE):
            self._stop()
        return output

    def _stop(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            os.close(self._output)
            self._process = None

    def _run_once(self, text: bytes) -> bytes:
        result = subprocess.run(self._command, input=text, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return result.stdout + (b"" if result.returncode else _DONE)


_RESTORES = {program: _Restore(program) for program in ("iptables", "ip6tables")}


class _Table(NamedTuple):
    """The words of each line of `iptables -S -v`."""

    lines: list[list[str]]

    @classmethod
    def read(cls, program: str, table: str) -> _Table:
        return cls([line.split() for line in _RESTORES[program].commit(table, ["-S -v"])])

    @property
    def chains(self) -> list[str]:
        return [line[1] for line in self.lines if line[:1] == ["-N"]]

    def rules(self, chain: str) -> list[list[str]]:
        return [line for line in self.lines if line[:2] == ["-A", chain]]

    def jumps(self, hook: str, chain: str) -> int:
        return sum(_value(rule, "-j") == chain for rule in self.rules(hook))


def _value(rule: list[str], option: str) -> str | None:
    return rule[rule.index(option) + 1] if option in rule else None


def set_chains(chains: Sequence[Chain]) -> None:
    """Creates each chain or replaces its rules, and leads the packets of its hooks through it."""
    for program, table, name, hooks, rules in chains:
        with _RESTORES[program].lock:
            before = _Table.read(program, table)
            additions = [f"-A {name} {rule}" for rule in rules]
            jumps = [f"-I {hook} -j {name}" for hook in hooks if not before.jumps(hook, name)]
            _RESTORES[program].commit(table, [f":{name} - [0:0]", *additions, *jumps])


def remove_chains(chains: Sequence[Chain]) -> list[str]:
    """Removes those that exist. Returns the names of all chains that are left in their tables."""
    left = set()
    for program, table, name, hooks, _ in chains:
        with _RESTORES[program].lock:
            now = _Table.read(program, table)
            if name in now.chains:
                deletions = [f"-D {hook} -j {name}" for hook in hooks for _ in range(now.jumps(hook, name))]
                _RESTORES[program].commit(table, [*deletions, f"-F {name}", f"-X {name}"])
                now = _Table.read(program, table)
        left.update(now.chains)
    return sorted(left)


def list_chains(programs: Sequence[str], table: str) -> list[str]:
    names = set()
    for program in programs:
        with _RESTORES[program].lock:
            names.update(_Table.read(program, table).chains)
    return sorted(names)


def count_packets(chains: Sequence[Chain]) -> list[list[int]]:
    """Returns the counter of each rule that drops, rejects or queues. A chain that is gone or not in use has none."""
    counts = []
    for program, table, name, hooks, _ in chains:
        with _RESTORES[program].lock:
            now = _Table.read(program, table)
        rules = now.rules(name) if all(now.jumps(hook, name) for hook in hooks) else []
        stopping = [rule for rule in rules if _value(rule, "-j") in ("DROP", "REJECT", "NFQUEUE")]
        counts.append([int(_value(rule, "-c") or 0) for rule in stopping])
    return counts

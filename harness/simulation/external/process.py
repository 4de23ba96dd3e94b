"""Starts an adapter process and exchanges JSON lines with it.

The simulator checkpoints itself by forking, and a fork must not use its parent's adapter. On its first request it
starts its own, and replays what each node has received since its last start.
"""

from __future__ import annotations

import math
import os
import platform
import re
import select
import shlex
import signal
import subprocess
import time
from contextlib import suppress
from typing import Any, Final, NoReturn

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.simulation.external.protocol import VERSION, Hello, Response
from raftstorm.harness.simulation.forking import allowed_cpus, pin_to_cpus

MAX_LINE_BYTES: Final = 16 << 20
TIMEOUT_VARIABLE: Final = "RAFTSTORM_ADAPTER_TIMEOUT"
DEFAULT_TIMEOUT_S: Final = 10.0
STDERR_BYTES: Final = 16 << 10
EXCERPT_CHARACTERS: Final = 600
_POLL_MS: Final = 100
_NOT_CRASHES: Final = (0, -signal.SIGKILL, -signal.SIGTERM, -signal.SIGINT, -signal.SIGHUP)
"""Exit statuses that point to the adapter or its environment rather than to the library."""
_WATCHDOG: Final = ("/bin/sh", "-c", "read _; kill -KILL 0")
"""Leads the adapter's process group, and kills it when stdin closes, however the simulator's process has ended."""
_PANIC: Final = re.compile(r"^(?:panic: |fatal error: |Exception in thread |.*\bpanicked at\b)", re.MULTILINE)

_encode: Final = msgspec.json.Encoder().encode
_decode: Final = msgspec.json.Decoder(Response).decode


class AdapterError(BadInput):
    """The adapter did not follow the protocol. This is never a finding about the library."""


class AdapterCrashed(Exception):
    """The adapter's process panicked or aborted while it handled a request."""

    def __init__(self, status: str, stderr: str) -> None:
        panic = _PANIC.search(stderr)
        lines = stderr[panic.start() :].splitlines()[:2] if panic else stderr.strip().splitlines()[-3:]
        quote = excerpt(" ".join(" ".join(lines).split()))
        super().__init__(f'{status}, stderr "{quote}"' if quote else f"{status}, nothing on stderr")
        self.stderr = stderr


class AdapterProcess:
    """A running adapter that has completed its handshake. Raises AdapterError.

    If `transcript` is a list, every (request, response) pair of lines is appended to it.
    """

    def __init__(self, command: str, transcript: list[tuple[bytes, bytes]] | None = None) -> None:
        if platform.system() != "Linux":
            raise AdapterError("--node-command requires Linux.")
        self.command = command
        self.transcript = transcript
        self._timeout_s = _timeout_s()
        self._journals: dict[int, list[tuple[bytes, int]]] = {}
        """Each node's requests since its last start, with the hashes of the responses."""
        self._request = self._stderr = b""
        self._response = bytearray()
        self._failure: Exception | None = None
        self._cpus = allowed_cpus()
        self.hello = self._launch()

    def request(self, request: dict[str, Any]) -> Response:
        """Sends a request to one node.

        Raises AdapterError or AdapterCrashed; after that, every later call raises too."""
        if self._failure is not None:
            raise self._failure
        if os.getpid() != self._owner:
            self._relaunch()
        line = _encode(request) + b"\n"
        raw = self._exchange(line)
        if request["type"] == "start":
            self._journals[request["node"]] = []
        self._journals.setdefault(request["node"], []).append((line, hash(raw)))
        if self.transcript is not None:
            self.transcript.append((line, raw))
        try:
            response = _decode(raw)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            self.reject(f"sent a malformed response ({excerpt(str(error))})")
        if response.error:
            self.reject(f"reported an error ({excerpt(response.error)})")
        return response

    def reject(self, problem: str) -> NoReturn:
        """Raises an AdapterError that shows the last exchange."""
        stderr = self._stderr[-EXCERPT_CHARACTERS:]
        lines = [f"The adapter {self.command} {problem}."]
        for label, data in (("request: ", self._request), ("response:", self._response), ("stderr:  ", stderr)):
            if data:
                lines.append(f"  {label} {excerpt(data.decode(errors='replace').strip())}")
        self._failure = AdapterError("\n".join(lines))
        raise self._failure

    def close(self) -> None:
        """Kills the adapter's process group. A fork only closes its copies of the parent's pipes."""
        child = self._child
        assert child.stdin is not None
        if child.stdin.closed:
            return
        if os.getpid() == self._owner:
            with suppress(ProcessLookupError):
                os.killpg(self._watchdog.pid, signal.SIGKILL)
                child.kill()  # in case it has left the group
        for process in (child, self._watchdog):
            process.wait()  # returns at once in a fork, whose child it is not
            for pipe in filter(None, (process.stdin, process.stdout, process.stderr)):
                pipe.close()
        self._failure = self._failure or AdapterError(f"The adapter {self.command} has been closed.")
        pin_to_cpus(self._cpus)

    def _launch(self) -> Hello:
        self._owner = os.getpid()
        self._watchdog, self._child = _spawn(self.command)
        child = self._child
        try:
            self._stdin, self._stdout, self._errors = (
                pipe.fileno() for pipe in filter(None, (child.stdin, child.stdout, child.stderr))
            )
            os.set_blocking(self._stdin, False)
            os.set_blocking(self._errors, False)
            self._poll = select.poll()
            self._poll.register(self._stdout, select.POLLIN)
            self._poll.register(self._errors, select.POLLIN)
            return self._handshake()
        except BaseException:
            self.close()
            raise

    def _handshake(self) -> Hello:
        try:
            fields = msgspec.json.decode(self._exchange(_encode({"type": "hello", "protocol": VERSION}) + b"\n"))
            if isinstance(fields, dict) and fields.get("protocol", VERSION) != VERSION:
                self.reject(f"does not speak version {VERSION} of the node protocol")
            hello = msgspec.convert(fields, Hello)
        except AdapterCrashed:
            self.reject("exited before the handshake")
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            self.reject(f"sent a malformed handshake ({excerpt(str(error))})")
        dependent = hello.features & {"membership_on_append", "joint_consensus", "learners"}
        if dependent and "membership" not in hello.features:
            self.reject(f"declares {min(dependent)} without membership")
        return hello

    def _relaunch(self) -> None:
        self.close()
        self._failure = None
        self._launch()
        for journal in self._journals.values():
            for line, expected in journal:
                with suppress(AdapterCrashed):
                    if hash(self._exchange(line)) == expected:
                        continue
                self.reject("is not deterministic: it responded differently when its requests were replayed")

    def _exchange(self, line: bytes) -> bytes:
        self._request, self._response = line, bytearray()
        if unsent := self._write(line):
            self._poll.register(self._stdin, select.POLLOUT)
        waited_s, last = 0.0, time.monotonic()
        while waited_s < self._timeout_s:
            events = self._poll.poll(_POLL_MS)
            if not events and self._child.poll() is not None:  # its children may keep stdout open
                self._handle_exit()
            for descriptor, _ in events:
                if descriptor == self._stdout:
                    if self._read_response():
                        return bytes(self._response)
                elif descriptor == self._errors:
                    if not self._read_stderr():
                        self._poll.unregister(descriptor)
                elif not (unsent := self._write(unsent)):
                    self._poll.unregister(descriptor)
            # Time during which this process was suspended or starved does not count against the adapter.
            now = time.monotonic()
            waited_s, last = waited_s + min(now - last, _POLL_MS / 1000), now
        return self.reject(f"did not respond within {self._timeout_s:g} s (does it flush stdout after each line?)")

    def _write(self, data: bytes) -> bytes:
        """Writes as much as the pipe takes and returns the rest."""
        try:
            return data[os.write(self._stdin, data) :]
        except BlockingIOError:
            return data
        except BrokenPipeError:
            self._handle_exit()

    def _read_response(self) -> bool:
        """Reads available output and returns True once the line is complete."""
        chunk = os.read(self._stdout, 1 << 16)
        if not chunk:
            self._handle_exit()
        self._response += chunk
        if len(self._response) > MAX_LINE_BYTES:
            self.reject(f"sent a line of more than {MAX_LINE_BYTES >> 20} MiB")
        newline = chunk.find(b"\n")
        if 0 <= newline < len(chunk) - 1:
            self.reject("sent several lines for one request (logs belong on stderr)")
        return newline >= 0

    def _read_stderr(self) -> bool:
        """Reads available output from the adapter's stderr. Returns False at the end of the stream."""
        chunk = os.read(self._errors, 1 << 16)
        self._stderr = (self._stderr + chunk)[-STDERR_BYTES:]
        return bool(chunk)

    def _handle_exit(self) -> NoReturn:
        try:
            code = self._child.wait(self._timeout_s)
        except subprocess.TimeoutExpired:
            self.reject("closed its stdin or stdout")
        with suppress(BlockingIOError):
            self._read_stderr()
        status = f"exit code {code}" if code >= 0 else f"signal {-code}, {signal.strsignal(-code)}"
        if code in _NOT_CRASHES:
            self.reject(f"exited without responding ({status})")
        self._failure = AdapterCrashed(status, self._stderr.decode(errors="replace"))
        raise self._failure


def _spawn(command: str) -> tuple[subprocess.Popen[bytes], subprocess.Popen[bytes]]:
    """Starts the adapter and its watchdog, and returns both processes."""
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise AdapterError(f"Cannot start --node-command {command}: {error}.") from error
    if not words:
        raise AdapterError("Cannot start an empty --node-command.")
    pipe, null = subprocess.PIPE, subprocess.DEVNULL
    watchdog = subprocess.Popen(_WATCHDOG, stdin=pipe, stdout=null, stderr=null, process_group=0)
    cpus = allowed_cpus()
    # The two processes take turns, so sharing one CPU costs nothing and avoids a cross-CPU wake-up per exchange.
    pin_to_cpus()
    try:
        adapter = subprocess.Popen(words, bufsize=0, stdin=pipe, stdout=pipe, stderr=pipe, process_group=watchdog.pid)
    except (OSError, ValueError) as error:
        pin_to_cpus(cpus)
        watchdog.communicate()
        hint = f"; did you mean ./{words[0]}?" if "/" not in words[0] and os.path.isfile(words[0]) else "."
        problem = getattr(error, "strerror", error)
        raise AdapterError(f"Cannot start --node-command {command}: {problem}{hint}") from error
    return watchdog, adapter


def _timeout_s() -> float:
    with suppress(ValueError):
        if 0 < (seconds := float(os.environ.get(TIMEOUT_VARIABLE, DEFAULT_TIMEOUT_S))) < math.inf:
            return seconds
    raise BadInput(f"{TIMEOUT_VARIABLE} must be a positive number of seconds.")


def excerpt(text: str) -> str:
    """Shortens an adapter's text and escapes its control characters."""
    shown = "".join(c if c.isprintable() else repr(c)[1:-1] for c in text[:EXCERPT_CHARACTERS])
    return f"{shown}..." if len(text) > EXCERPT_CHARACTERS else shown

"""One process of a client program: it matches response lines to requests, and notes every breach of the protocol.

Each request has an id that is never used again, so a late response cannot be taken for another request's. A line that
names no request in progress changes no outcome: the request that it may have been meant for times out.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, Literal

import msgspec

from raftstorm.harness.plugins.node.client_access import RunningProgram
from raftstorm.harness.plugins.system import Indefinite
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.untrusted_values import plain

log = logging.getLogger("client-program")  # outside "raftstorm", so that it goes to client.log only
log.setLevel(logging.INFO)

MAX_LINE_BYTES: Final = 16 << 20
MAX_STDERR_BYTES: Final = 64 << 20
MAX_LOGGED_PER_KIND: Final = 20
EXITED: Final = "client-exited"
MALFORMED: Final = "malformed-response"


class ProgramResponse(msgspec.Struct, forbid_unknown_fields=True):
    """Unknown fields are refused, since a misspelled `value` or `error` would otherwise change the verdict."""

    id: int
    value: Any = msgspec.UNSET
    log_index: int | None = None
    error: str | None = None
    outcome: Literal["indeterminate", "failed", "refused", "not-leader", "unsupported"] | None = None
    requests: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.outcome is not None and self.error is None:
            raise ValueError("an `outcome` needs an `error`")
        if self.error == "":
            raise ValueError("`error` is empty: leave it out on success")


class _Identified(msgspec.Struct):
    id: int


_decode: Final = msgspec.json.Decoder(ProgramResponse).decode


def quote(line: bytes) -> str:
    """Secrets are masked first, because a shortened one would not be recognised."""
    return plain(mask(line[:65536].decode(errors="replace"), foreign=True), 200)


class Problems:
    """What a run's client program did wrong, by kind."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._first: dict[str, str] = {}
        self.contradiction: str | None = None
        """A problem after which the recorded outcomes cannot be trusted."""

    def add(self, kind: str, detail: str) -> str:
        """`kind` completes "the client program ...". Returns the whole statement."""
        text = f"the client program {kind}: {detail}"
        self._counts[kind] += 1
        self._first.setdefault(kind, text)
        if self._counts[kind] <= MAX_LOGGED_PER_KIND:
            log.warning("%s", text)
        return text

    def take(self) -> list[str]:
        """Describes the first problem of each kind since the previous call."""
        texts = [
            text if self._counts[kind] == 1 else f"{text} (the first of {self._counts[kind]:,})"
            for kind, text in self._first.items()
        ]
        self._counts.clear()
        self._first.clear()
        return texts


class _Lines:
    """Splits a stream into lines. One above the limit is cut short, at one byte more than the limit."""

    def __init__(self) -> None:
        self.unfinished = bytearray()

    def feed(self, data: bytes) -> Iterator[bytes]:
        *complete, rest = data.split(b"\n")
        for part in complete:
            self._keep(part)
            line, self.unfinished = bytes(self.unfinished), bytearray()
            yield line
        self._keep(rest)

    def _keep(self, part: bytes) -> None:
        self.unfinished += part[: MAX_LINE_BYTES + 1 - len(self.unfinished)]


class ProgramProcess:
    """The `ProgramOutput` of one process. Whoever launches it sets `program`."""

    program: RunningProgram

    def __init__(self, problems: Problems) -> None:
        self._problems = problems
        self._last_id = 0
        self._pending: dict[int, asyncio.Future[tuple[ProgramResponse, bytes]]] = {}
        """The requests without a response. The futures of those that were abandoned are cancelled."""
        self._stdout, self._stderr = _Lines(), _Lines()
        self._stderr_bytes = 0
        self._stderr_tail: deque[bytes] = deque(maxlen=3)
        self._waiting_since = 0.0
        self.first_mistake: str | None = None
        self.exit_expected = False
        self.exited = asyncio.Event()
        self._exit_code: int | None = None

    @property
    def silent_s(self) -> float:
        """How long it has owed a response without writing any."""
        return time.monotonic() - self._waiting_since if self._pending else 0.0

    @property
    def unfinished_line(self) -> bytes:
        return bytes(self._stdout.unfinished)

    def describe_exit(self) -> str:
        how = "its exit code is unknown" if self._exit_code is None else f"exit code {self._exit_code}"
        return f"{how}{self.describe_stderr()}"

    def describe_stderr(self) -> str:
        tail = " / ".join(map(quote, self._stderr_tail))
        return f"; its error output ends with: {tail}" if tail else ""

    def send(self, request: Mapping[str, Any]) -> asyncio.Future[tuple[ProgramResponse, bytes]]:
        """Returns the future response and its line. It fails with Indefinite; cancel it to abandon the request."""
        self._last_id += 1
        line = msgspec.json.encode({"id": self._last_id, **request})
        future: asyncio.Future[tuple[ProgramResponse, bytes]] = asyncio.get_running_loop().create_future()
        if self.exited.is_set():
            future.set_exception(Indefinite(EXITED))
            return future
        if not self._pending:
            self._waiting_since = time.monotonic()
        self._pending[self._last_id] = future
        self.program.write(line + b"\n")
        return future

    def on_stdout(self, data: bytes) -> None:
        for line in self._stdout.feed(data):
            if len(line) > MAX_LINE_BYTES:
                self._note_mistake(f"wrote a line of more than {MAX_LINE_BYTES >> 20} MiB", quote(line))
            elif line.strip():
                self._on_line(line)

    def _on_line(self, line: bytes) -> None:
        try:
            response = _decode(line)
        except (ValueError, RecursionError, msgspec.DecodeError) as error:
            self._on_malformed(line, error)
            return
        if (future := self._claim(response.id, line)) is not None:
            future.set_result((response, line))

    def _on_malformed(self, line: bytes, error: Exception) -> None:
        with suppress(ValueError, RecursionError, msgspec.DecodeError):
            request_id = msgspec.json.decode(line, type=_Identified).id
            self._note_mistake("wrote a malformed response", f"{quote(line)} ({quote(str(error).encode())})")
            if (future := self._claim(request_id, line)) is not None:
                future.set_exception(Indefinite(MALFORMED))
            return
        advice = "stdout is for one JSON object with an integer `id` per line, and logs belong on stderr"
        self._note_mistake("wrote a line that is no response", f"{quote(line)} ({advice})")

    def _note_mistake(self, kind: str, detail: str) -> None:
        text = self._problems.add(kind, detail)
        self.first_mistake = self.first_mistake or text

    def _claim(self, request_id: int, line: bytes) -> asyncio.Future[tuple[ProgramResponse, bytes]] | None:
        """Marks a request as answered, and returns its future if someone still waits for it."""
        future = self._pending.pop(request_id, None)
        if future is not None:
            self._waiting_since = time.monotonic()
            return None if future.done() else future
        if 0 < request_id <= self._last_id:
            text = self._problems.add("responded twice to one request", quote(line))
            self._problems.contradiction = self._problems.contradiction or text
        else:
            self._note_mistake("responded to a request that was never sent", quote(line))
        return None

    def on_stderr(self, data: bytes) -> None:
        logged, self._stderr_bytes = self._stderr_bytes, self._stderr_bytes + len(data)
        if logged > MAX_STDERR_BYTES:
            return
        for line in filter(bytes.strip, self._stderr.feed(data)):
            self._stderr_tail.append(line)
            log.info("%s", line.decode(errors="replace").rstrip())
        if self._stderr_bytes > MAX_STDERR_BYTES:
            log.warning("the error output exceeds %d MiB, so the rest is left out", MAX_STDERR_BYTES >> 20)

    def on_exit(self, code: int | None) -> None:
        self.on_stderr(b"\n")
        self._exit_code = code
        self.exited.set()
        if not self.exit_expected:
            self._problems.add("exited", self.describe_exit())
        pending, self._pending = self._pending, {}
        for future in pending.values():
            if not future.done():
                future.set_exception(Indefinite(EXITED))

"""Named random streams that derive from one seed.

A stream depends only on the seed and its name, so consuming more of one does not change the others. Names are hashed
with BLAKE2b, because Python's `hash` varies between processes. A fork reseeds streams at a given time, leaving
everything before it identical.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from hashlib import blake2b
from math import isfinite
from random import Random
from typing import Final

STREAMS: Final = ("swarm", "network", "machine", "generator", "nemesis", "bit-flips")
"""The prefixes of stream names. `generator`, which decides client operations, is read only at the start of a run."""
_FORK: Final = re.compile(r"(?P<at>\d+(?:\.\d+)?):(?P<salt>\d+)(?::(?P<streams>[a-z-]+(?:\+[a-z-]+)*))?")


def stream(seed: int, name: str) -> Random:
    digest = blake2b(f"{seed}/{name}".encode(), digest_size=16).digest()
    return Random(int.from_bytes(digest, "big"))


@dataclass(frozen=True)
class Fork:
    """Reseeds streams with `salt` at the world time `at_s`. `streams` lists name prefixes, and is empty for all."""

    at_s: float
    salt: int
    streams: tuple[str, ...] = ()

    def touches(self, name: str) -> bool:
        return not self.streams or any(name == prefix or name.startswith(f"{prefix}-") for prefix in self.streams)

    def stream(self, seed: int, name: str) -> Random:
        """Returns the RNG with which a stream continues after the fork."""
        return stream(seed, f"{name}/{self.salt}")

    def __str__(self) -> str:
        at = f"{self.at_s:.6f}".rstrip("0").rstrip(".")
        return f"{at}:{self.salt}" + (f":{'+'.join(self.streams)}" if self.streams else "")


def parse_fork(text: str) -> Fork:
    """Parses `SECONDS:SALT[:STREAM+...]`, such as "12.5:7" or "0:7:network+machine". Raises ValueError."""
    match = _FORK.fullmatch(text.strip())
    if match is None or not isfinite(float(match["at"])):
        raise ValueError(f"{text!r} is not a fork: use SECONDS:SALT[:STREAM+...], such as 12.5:7:network")
    streams = tuple(match["streams"].split("+")) if match["streams"] else ()
    for name in streams:
        if name not in STREAMS:
            raise ValueError(f"{text!r} forks the unknown random stream {name!r}: choose from {', '.join(STREAMS)}")
    return Fork(float(match["at"]), int(match["salt"]), streams)

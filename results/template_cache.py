"""Templates are compiled once, and not by every process that writes a page: that took 0.2 s of each report.

What was compiled stands where Python keeps its own modules: in __pycache__ beside the source. Jinja looks whether it
still fits the source and the version of Python.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from importlib.util import cache_from_source
from pathlib import Path

from jinja2.bccache import Bucket, BytecodeCache

from raftstorm.results.errors import StoreError
from raftstorm.results.store import write_atomically


class Compiled(BytecodeCache):
    def get_cache_key(self, name: str, filename: str | None = None) -> str:
        return cache_from_source(filename or name)

    def load_bytecode(self, bucket: Bucket) -> None:
        with suppress(OSError), open(bucket.key, "rb") as file:
            bucket.load_bytecode(file)

    def dump_bytecode(self, bucket: Bucket) -> None:
        if sys.dont_write_bytecode:
            return
        path = Path(bucket.key)
        with suppress(OSError, StoreError):  # an installation that only others can write
            path.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(path, bucket.bytecode_to_string())

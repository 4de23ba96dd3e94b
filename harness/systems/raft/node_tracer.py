"""Traces a bundled node with coverage.py. It is uploaded with that package as sitecustomize.py, so it starts first.

A node may be killed at any moment, so a thread appends what is new to a log, as one JSON object for each look.
"""

from __future__ import annotations

import atexit
import json
import os
import threading
import time
from pathlib import Path
from typing import NoReturn

LOG_VARIABLE = "RAFTSTORM_COVERAGE"
INTERVAL_S = 0.5


class Tracer:
    def __init__(self, source: Path, log: Path) -> None:
        from coverage import Coverage

        self._source = source
        self._log = log
        self._written: dict[str, set[tuple[int, int]]] = {}
        self._lock = threading.Lock()
        own = Path(__file__).resolve().parent
        self._coverage = Coverage(
            data_file=None, config_file=False, branch=True, include=f"{source}/*", omit=f"{own}/*"
        )
        # The compiled tracer loads only if the node has the harness's version of Python.
        self._coverage.set_option("run:disable_warnings", ["no-ctracer", "no-data-collected"])

    def start(self) -> None:
        threading.Thread(target=self._write_regularly, daemon=True).start()  # first, so that it is not traced itself
        self._coverage.start()
        atexit.register(self._write)
        exit_at_once = os._exit

        def write_and_exit(status: int) -> NoReturn:
            self._write()
            exit_at_once(status)

        os._exit = write_and_exit  # a node exits in this way after a disk error

    def _write_regularly(self) -> None:
        while True:
            time.sleep(INTERVAL_S)
            self._write()

    def _write(self) -> None:
        with self._lock:
            data = self._coverage.get_data()
            new = {}
            for file in data.measured_files():
                written = self._written.setdefault(file, set())
                if arcs := set(data.arcs(file) or ()) - written:
                    written.update(arcs)
                    new[Path(file).relative_to(self._source).as_posix()] = sorted(arcs)
            if new:
                with self._log.open("a") as log:
                    log.write(f"\n{json.dumps(new)}")  # a killed node may have left its last line unfinished


if __name__ == "sitecustomize":
    Tracer(Path(__file__).resolve().parent.parent, Path(os.environ[LOG_VARIABLE])).start()

"""Sends what a copy of the node logs with `logging` to the log of the simulated machine that runs it."""

from __future__ import annotations

import logging
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.step_tracer import calling_machine


@contextmanager
def logging_to_machines(machines: Collection[Machine], source: Path) -> Iterator[None]:
    """Collects records of the level INFO and above, as the process of a real node does."""
    handler, level = _Handler(machines, source), logging.root.level
    logging.root.addHandler(handler)
    logging.root.setLevel(min(level, logging.INFO))
    try:
        yield
    finally:
        logging.root.setLevel(level)
        logging.root.removeHandler(handler)


class _Handler(logging.Handler):
    def __init__(self, machines: Collection[Machine], source: Path) -> None:
        super().__init__(logging.INFO)
        self.setFormatter(logging.Formatter("%(levelname)-7s %(name)s: %(message)s"))
        self._machines = machines
        self._source = source.resolve()

    def emit(self, record: logging.LogRecord) -> None:
        machine = calling_machine(sys._getframe(1))
        if machine in self._machines:
            try:
                text = self.format(record)
            except Exception as error:  # a real node's handler also reports it, and goes on
                text = f"Logging error in {record.filename}, line {record.lineno}: {error!r}"
            machine.log_message(text)
        elif self._would_be_printed(record) and logging.lastResort is not None:
            logging.lastResort.handle(record)

    def _would_be_printed(self, record: logging.LogRecord) -> bool:
        """Returns True for a plug-in's warning, which Python prints as long as there is no handler."""
        is_ours = record.name.startswith("raftstorm") or Path(record.pathname).is_relative_to(self._source)
        return record.levelno >= logging.WARNING and not is_ours and logging.root.handlers == [self]

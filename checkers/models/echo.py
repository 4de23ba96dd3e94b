"""Maelstrom's echo workload, as a step function (see custom_model.py)."""

from __future__ import annotations

from raftstorm.checkers.catalog.custom_model import Op


class Echo:
    """Each response repeats its request."""

    initial = None
    read_only = ("echo",)

    def step(self, state: None, op: Op) -> tuple[bool, None]:
        return op.input == (op.output.get("echo") if isinstance(op.output, dict) else op.output), state

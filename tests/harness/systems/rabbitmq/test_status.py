"""Parsing the status that erl_call prints."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import CommandResult, Node

pytest.importorskip("pamqp")

from raftstorm.harness.systems.rabbitmq.system import QueueStatus, query_status


class FixedOutput:
    """A control whose commands always print the same output."""

    def __init__(self, printed: str | None) -> None:
        self._printed = printed

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        assert "erl_call -name n1@10.0.0.1 " in command
        if self._printed is None:
            raise ControlError("the line is broken")
        return CommandResult(0, self._printed, "")


@pytest.mark.parametrize(
    ("printed", "result"),
    [
        ('{ok, "leader 3 17 n1@10.0.0.1"}', QueueStatus("leader", 3, 17, "n1")),
        ('{ok, "follower 3 17 n2@10.0.0.2"}', QueueStatus("follower", 3, 17, "n2")),
        ('{ok, "pre_vote 3 17 none"}', QueueStatus("pre_vote", 3, 17, None)),
        ('{ok, "joining 0 2 none"}', QueueStatus("joining", 0, 2, None)),
        ("{error, {{badmatch, false}, []}}", None),
        ("", None),
        (None, None),
    ],
)
def test_status(printed: str | None, result: QueueStatus | None) -> None:
    control: Any = FixedOutput(printed)
    node = Node(name="n1", host="127.0.0.1", port=1, peer_address="10.0.0.1:7000", control=control)
    assert asyncio.run(query_status(node, 1.0)) == result

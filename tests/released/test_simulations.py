"""A stored simulation replays, and says whether it is still the same run."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.command import command
from tests.released.conftest import releases_with

IDENTICAL = "The simulation is identical to the recording."
DIFFERS = "The simulation differs from the recording."


def replay(name: str, capsys: pytest.CaptureFixture[str]) -> str:
    assert command("replay", name, "--results", "runs") in (0, 1)
    return capsys.readouterr().out


@pytest.mark.heavy
@releases_with("runs/triggers")
def test_the_records_decide_if_the_digests_differ(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """That release described its faults with other fields, which the digest covers."""
    assert IDENTICAL in replay("triggers", capsys)
    recorded, replayed = (json.loads(Path("runs", name, "run.json").read_text()) for name in ("triggers", "latest"))
    assert recorded["simulation"]["digest"] != replayed["simulation"]["digest"]


@pytest.mark.heavy
@releases_with("runs/triggers")
@pytest.mark.parametrize("file", ["history.jsonl", "status.jsonl", "nodes/n1/trace.jsonl", "nodes/n2/node.log"])
def test_one_line_less_is_a_difference(stored: Path, file: str, capsys: pytest.CaptureFixture[str]) -> None:
    path = Path("runs/triggers", file)
    path.write_bytes(b"".join(path.read_bytes().splitlines(keepends=True)[:-1]))
    assert DIFFERS in replay("triggers", capsys)


@pytest.mark.heavy
@releases_with("search-that-learned")
def test_a_run_of_the_first_simulator_says_that_it_differs(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    output = replay("invalid", capsys)
    assert DIFFERS in output
    assert "the raftstorm version differs: recorded 0.1.0" in output

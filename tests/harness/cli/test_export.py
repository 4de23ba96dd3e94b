"""A run's history keeps its verdict when it is exported and checked against a model."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.verdict import Verdict
from tests.command import command

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures("in_tmp_path")]
CODES = {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A valid run with some stale follower reads."""
    results = tmp_path_factory.mktemp("results")
    arguments = ["--cluster", "sim", "--seed", "7", "--time-limit", "8", "--rate", "60", "--nemesis", "partition,clock"]
    assert command("run", *arguments, "--name", "base", "--results", str(results)) == 0
    return results / "base"


def with_stale_read(history: bytes, mode: str) -> bytes:
    """Plants a read of a key's first value, long after it was overwritten."""
    events = [json.loads(line) for line in history.splitlines()]
    at = next(position for position, event in enumerate(events) if event["f"] == "heal")
    written = [event for event in events[:at] if (event["f"], event["type"], event.get("key")) == ("write", "ok", "r0")]
    assert len(written) > 2
    request = {"process": 10**6, "f": "read", "key": "r0", "read": mode, "time": events[at]["time"]}
    events[at:at] = [
        {"type": type_, "value": value, **request} for type_, value in (("invoke", None), ("ok", written[0]["value"]))
    ]
    return b"".join(json.dumps(event | {"index": index}).encode() + b"\n" for index, event in enumerate(events))


def check_file(path: str, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    capsys.readouterr()
    code = command("check", path, "--model", "cas-register", "--json")
    output: dict[str, Any] = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert CODES[Verdict(output["verdict"])] == code
    return output


@pytest.fixture(params=["history.jsonl", "exported.edn"])
def path(request: pytest.FixtureRequest) -> str:
    """The history in raftstorm's format or in Jepsen's."""
    return str(request.param)


def write_history(history: bytes, path: str) -> None:
    Path("history.jsonl").write_bytes(history)
    if path != "history.jsonl":
        assert command("export", "history.jsonl", "--out", path) == 0


def test_a_valid_run_is_also_valid_against_a_model(run: Path, path: str, capsys: pytest.CaptureFixture[str]) -> None:
    write_history((run / "history.jsonl").read_bytes(), path)
    output = check_file(path, capsys)
    assert output["verdict"] == "valid"
    assert [result["checker"] for result in output["checkers"]] == ["linearizable", "read-consistency"]
    assert output["checkers"][1]["operations"] > 100


@pytest.mark.parametrize(("mode", "verdict"), [("linearizable", "invalid"), ("lease", "invalid"), ("stale", "valid")])
def test_a_stale_read_violates_a_stronger_guarantee(
    run: Path, mode: str, verdict: str, path: str, capsys: pytest.CaptureFixture[str]
) -> None:
    write_history(with_stale_read((run / "history.jsonl").read_bytes(), mode), path)
    assert check_file(path, capsys)["verdict"] == verdict

"""The online checker finds anomalies early and reports no false positives."""

from __future__ import annotations

import asyncio
import io
import random
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.checking import online_checker
from raftstorm.harness.checking.online_checker import HistoryTail, find_anomaly
from raftstorm.harness.checking.online_checker_process import run_online_checker
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.storage.store import RunFolder
from tests.end_to_end.cleanup.machine import processes_of
from tests.sampling import slow_after
from tests.workloads.runs import OPTIONS, Run

WORKLOADS = plugins.names("workload")


def recorded(folder: Path, workload: str, **more: Any) -> bytes:
    Run(plugins.load("workload", workload), folder, **more)
    return (folder / "history.jsonl").read_bytes()


def experiment(workload: str) -> Experiment:
    """Declares a large drift to disable lease timing checks, since in-memory leases never expire."""
    keys = {"keys": OPTIONS.keys, "ops_per_key": OPTIONS.ops_per_key}
    return Experiment(workload=(workload,), **keys, call_timeout=1.0, drift=50.0)


def check_prefixes(history: bytes, workload: str, rounds: int) -> tuple[list[dict[str, Any]], HistoryTail]:
    """Checks random prefixes of a history, including ones that end within a line."""
    file = io.BytesIO()
    tail = HistoryTail(file)
    ends = sorted(random.Random(rounds).sample(range(len(history)), rounds - 1))
    found = []
    for begin, end in zip([0, *ends], [*ends, len(history)], strict=True):
        file.write(history[begin:end])
        file.seek(begin)
        tail.read()
        if tail.events:
            found += [find_anomaly(experiment(workload), tail.events)]
        tail.forget()
    return [each for each in found if each is not None], tail


@pytest.mark.heavy
@pytest.mark.parametrize("workload", slow_after(5, WORKLOADS))
def test_no_prefix_of_a_valid_history_has_an_anomaly(tmp_path, monkeypatch, workload):
    monkeypatch.setattr(online_checker, "IDLE_EVENTS", 100)
    found, _ = check_prefixes(recorded(tmp_path, workload, crashes=True, seconds=3.0), workload, 25)
    assert found == []


@pytest.mark.heavy
@pytest.mark.parametrize("workload", ["register", "set", "append"])
def test_idle_keys_are_dropped(tmp_path, monkeypatch, workload):
    monkeypatch.setattr(online_checker, "IDLE_EVENTS", 200)
    history = recorded(tmp_path, workload, seconds=8.0)
    found, tail = check_prefixes(history, workload, 20)
    assert found == []
    assert 0 < len(tail.events) < history.count(b"\n") / 2


@pytest.mark.heavy
def test_an_anomaly_is_found_before_the_end(tmp_path):
    history = recorded(tmp_path, "register", bug="stale-reads")
    found, _ = check_prefixes(history[: len(history) // 2], "register", 5)
    assert {"event": "contradiction", "kind": found[0]["kind"]}.items() <= found[0].items()
    assert found[0]["text"].startswith(f"{found[0]['kind']} of r")
    assert 0 < found[0]["at_s"] < 4


async def begun(name: str) -> None:
    while not processes_of(name):  # noqa: ASYNC110 - it is another process's
        await asyncio.sleep(0.02)


@pytest.mark.processes
def test_the_subprocess_publishes_anomalies(tmp_path):
    history = recorded(tmp_path, "register", bug="stale-reads")
    folder = RunFolder(tmp_path / "watched")
    folder.path.mkdir()
    folder.save_run({"options": experiment("register").stored_options()})
    events: list[Any] = []

    async def run() -> None:
        with folder.history_path.open("wb", buffering=0) as file:
            watching = asyncio.ensure_future(run_online_checker(folder, events.append))
            await begun(str(tmp_path))
            file.write(history)
            async with asyncio.timeout(30):
                await watching

    asyncio.run(run())
    assert [event["event"] for event in events] == ["contradiction"]
    assert folder.log_path.read_text() == ""


@pytest.mark.heavy
def test_cancelling_ends_the_subprocess(tmp_path):
    folder = RunFolder(tmp_path / "over")
    folder.path.mkdir()
    folder.save_run({"options": experiment("register").stored_options()})
    folder.history_path.touch()

    async def run() -> None:
        watching = asyncio.ensure_future(run_online_checker(folder, print))
        await begun(str(tmp_path))
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)

    asyncio.run(run())
    assert processes_of(str(tmp_path)) == {}

"""Judging while a history is written: it finds what is wrong, and never anything else."""

from __future__ import annotations

import asyncio
import io
import random
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.live import early_judge
from raftstorm.harness.live.early_judge import Growing, contradiction
from raftstorm.harness.live.watcher import watch
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.store import RunFolder
from tests.end_to_end.cleanup.machine import processes_of
from tests.workloads.runs import OPTIONS, Run

WORKLOADS = plugins.names("workload")


def recorded(folder: Path, workload: str, **more: Any) -> bytes:
    Run(plugins.load("workload", workload), folder, **more)
    return (folder / "history.jsonl").read_bytes()


def experiment(workload: str) -> Experiment:
    """Clocks drift too much for anybody to say how long a lease lasts: those in memory do not end by time."""
    keys = {"keys": OPTIONS.keys, "ops_per_key": OPTIONS.ops_per_key}
    return Experiment(workload=(workload,), **keys, call_timeout=1.0, drift=50.0)


def found_on_the_way(history: bytes, workload: str, rounds: int) -> tuple[list[dict[str, Any]], Growing]:
    """What a judge says who looks at so many moments, lines that are half written among them."""
    file = io.BytesIO()
    growing = Growing(file)
    ends = sorted(random.Random(rounds).sample(range(len(history)), rounds - 1))
    found = []
    for begin, end in zip([0, *ends], [*ends, len(history)], strict=True):
        file.write(history[begin:end])
        file.seek(begin)
        growing.read()
        if growing.events:
            found += [contradiction(experiment(workload), growing.events)]
        growing.forget()
    return [each for each in found if each is not None], growing


@pytest.mark.parametrize("workload", WORKLOADS)
def test_no_moment_of_a_valid_history_contradicts_itself(tmp_path, monkeypatch, workload):
    monkeypatch.setattr(early_judge, "LEFT", 100)
    found, _ = found_on_the_way(recorded(tmp_path, workload, crashes=True, seconds=3.0), workload, 25)
    assert found == []


def test_keys_that_clients_have_left_are_forgotten(tmp_path, monkeypatch):
    monkeypatch.setattr(early_judge, "LEFT", 200)
    history = recorded(tmp_path, "register", seconds=8.0)
    found, growing = found_on_the_way(history, "register", 20)
    assert found == []
    assert 0 < len(growing.events) < history.count(b"\n") / 2


def test_a_contradiction_is_found_before_the_end(tmp_path):
    history = recorded(tmp_path, "register", bug="stale-reads")
    found, _ = found_on_the_way(history[: len(history) // 2], "register", 5)
    assert {"event": "contradiction", "kind": found[0]["kind"]}.items() <= found[0].items()
    assert found[0]["text"].startswith(f"{found[0]['kind']} of r")
    assert 0 < found[0]["at_s"] < 4


async def begun(name: str) -> None:
    while not processes_of(name):  # noqa: ASYNC110 - it is another process's
        await asyncio.sleep(0.02)


def test_a_run_that_goes_on_is_watched_by_a_process_of_its_own(tmp_path):
    history = recorded(tmp_path, "register", bug="stale-reads")
    folder = RunFolder(tmp_path / "watched")
    folder.path.mkdir()
    folder.save_run({"options": experiment("register").stored_options()})
    told: list[Any] = []

    async def run() -> None:
        with folder.history_path.open("wb", buffering=0) as file:
            watching = asyncio.ensure_future(watch(folder, told.append))
            await begun(str(tmp_path))
            file.write(history)
            async with asyncio.timeout(30):
                await watching

    asyncio.run(run())
    assert [event["event"] for event in told] == ["contradiction"]
    assert folder.log_path.read_text() == ""


def test_nobody_watches_a_run_that_is_over(tmp_path):
    folder = RunFolder(tmp_path / "over")
    folder.path.mkdir()
    folder.save_run({"options": experiment("register").stored_options()})
    folder.history_path.touch()

    async def run() -> None:
        watching = asyncio.ensure_future(watch(folder, print))
        await begun(str(tmp_path))
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)

    asyncio.run(run())
    assert processes_of(str(tmp_path)) == {}

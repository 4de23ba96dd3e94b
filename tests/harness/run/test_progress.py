"""Tests the progress display, with and without a terminal."""

from __future__ import annotations

import os
from contextlib import suppress
from io import StringIO
from typing import Any

import pytest
from rich.console import Console

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness.run.progress import LiveDisplay, PlainDisplay, Progress, RunConsole


class Clock:
    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        return self.now


def event(**fields: Any) -> Event:
    common: dict[str, Any] = {"index": 0, "time": 0, "process": 1, "type": EventType.OK, "f": "read", "value": None}
    return Event(**(common | fields))


def fault(action: str) -> Event:
    return event(
        process=NEMESIS, f="kill", fault="f1", value={"action": action, "variant": "leader", "targets": ["n2"]}
    )


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def progress(clock: Clock) -> Progress:
    progress = Progress(now_s=clock, leader=lambda: "n2 in term 3")
    progress.begin("main", 30.0)
    return progress


def test_plain_lines_are_printed_per_phase_and_periodically(progress: Progress, clock: Clock) -> None:
    output = StringIO()
    display = PlainDisplay(progress, Console(file=output))
    for tenth in range(1201):
        clock.now = tenth / 10
        progress.observe(event())
        display.refresh()
    lines = output.getvalue().splitlines()
    assert len(lines) == 3
    assert (
        lines[1]
        == "main 60 s, 0 s to go | 10 ops/s | ok 601 failed 0 indeterminate 0 | leader n2 in term 3 | faults: none"
    )


def test_a_broken_pipe_does_not_end_the_run(progress: Progress) -> None:
    read_end, write_end = os.pipe()
    survived = False
    with suppress(BrokenPipeError), os.fdopen(write_end, "w") as pipe:  # closing flushes the buffer
        display = PlainDisplay(progress, RunConsole(file=pipe))
        display.echo("somebody reads this")
        os.close(read_end)
        display.echo("nobody reads this")
        display.refresh()
        progress.begin("healing")
        display.refresh()
        survived = True
    assert survived


def test_active_faults(progress: Progress) -> None:
    progress.observe(event())
    progress.observe(fault("begin"))
    assert "faults: kill n2" in progress.line()
    progress.observe(fault("end"))
    assert "faults: none" in progress.line()


def test_only_the_phase_is_shown_before_the_first_operation(progress: Progress) -> None:
    progress.begin("node image")
    progress.note("Step 3/9")
    assert progress.line() == "node image 0 s | Step 3/9"


def test_the_panel_shows_the_same_progress(progress: Progress) -> None:
    output = StringIO()
    progress.observe(event(type=EventType.INFO))
    with LiveDisplay(progress, Console(file=output, force_terminal=True, width=100)) as display:
        display.refresh()
    shown = output.getvalue()
    assert all(word in shown for word in ("main", "30 s to go", "indeterminate 1", "n2 in term 3"))


def test_rate_and_leader_are_hidden_outside_client_phases(progress: Progress) -> None:
    progress.observe(event())
    progress.begin("checking")
    output = StringIO()
    with LiveDisplay(progress, Console(file=output, force_terminal=True, width=100)) as display:
        display.refresh()
    assert progress.line() == "checking 0 s | ok 1 failed 0 indeterminate 0"
    assert "ok 1" in output.getvalue()
    assert not any(word in output.getvalue() for word in ("/s", "leader", "faults"))


def test_the_bar_is_on_a_separate_line(progress: Progress, clock: Clock) -> None:
    output = StringIO()
    clock.now = 15.0
    Console(file=output, width=100).print(progress.view())
    assert [line.split()[0][0] for line in output.getvalue().splitlines()] == ["m", "━", "o", "l", "f"]

"""The status line appears for slow work and is erased afterwards."""

from __future__ import annotations

import io
import threading

import pytest

from raftstorm.harness.checking.time_budgets import budgets
from raftstorm.harness.cli import spinner as module
from raftstorm.harness.cli.spinner import spinner


class Stream(io.StringIO):
    """`written` is set at the first write."""

    def __init__(self, terminal: bool) -> None:
        super().__init__()
        self.terminal = terminal
        self.written = threading.Event()

    def isatty(self) -> bool:
        return self.terminal

    def flush(self) -> None:
        self.written.set()


@pytest.mark.parametrize(
    ("terminal", "line"), [(True, "\rchecking: 0 s, 3 of 3 keys\x1b[K"), (False, "checking: 0 s, 3")]
)
def test_slow_work_shows_progress(terminal: bool, line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "ON_TERMINAL_S", (0.0, 60.0))
    monkeypatch.setattr(module, "ELSEWHERE_S", (0.0, 60.0))
    with budgets(60, 3) as budget:
        assert list(budget().map(abs, [-1, 2, -3])) == [1, 2, 3]
    stream = Stream(terminal)
    with spinner("checking", stream):
        assert stream.written.wait(30)
    assert stream.getvalue().startswith(line)
    assert stream.getvalue().endswith("\r\x1b[K" if terminal else "keys\n")


def test_quick_work_prints_nothing() -> None:
    stream = Stream(True)
    with spinner("checking", stream):
        pass
    assert stream.getvalue() == ""

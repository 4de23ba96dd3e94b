"""Checking a short history must not import modules that only other commands need."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.cli.test_check import EDN, KV, OURS
from tests.harness.cli.test_help import loaded_by

FOR_OTHER_WORK = (
    "asyncio",
    "raftstorm.checkers.consistency",
    "raftstorm.checkers.transactions",
    "concurrent.futures",
    "raftstorm.harness.options.experiment",
    "raftstorm.harness.checking.stored_run",
    "jinja2",
    "multiprocessing",
    "numba",
    "numpy",
    "rich",
)


@pytest.mark.processes
@pytest.mark.parametrize(("text", "model"), [(EDN, "register"), (KV, "kv"), (OURS, "cas-register")])
def test_a_short_check_imports_few_modules(text: str, model: str, tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_text(text)
    loaded = loaded_by("check", str(path), "--model", model)
    assert "raftstorm.checkers.linearizability" in loaded
    assert not loaded.intersection(FOR_OTHER_WORK)

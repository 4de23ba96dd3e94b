"""Golden scripts of message exchanges. Update them with `python -m tests.node_image.interaction --rewrite`, and review
the diff.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.node_image.interaction.script import run_script, scripts


@pytest.mark.parametrize("script", scripts(), ids=lambda path: path.stem)
def test_script_output_is_unchanged(script: Path) -> None:
    text = script.read_text("utf-8")
    assert run_script(text).splitlines() == text.splitlines()


def test_changed_output_is_detected() -> None:
    text = "add-nodes 3\n----\nok\n\npropose n1 x\n----\nat 1/1\n"
    assert (
        run_script(text)
        == "add-nodes 3\n----\nok\n\npropose n1 x\n----\nrefused: not the leader; the leader is not known\n"
    )


def test_unknown_command_reports_its_line() -> None:
    with pytest.raises(ValueError, match="line 2: unknown command vote"):
        run_script("# Hello.\nvote n1\n")


def test_missing_output_is_filled_in() -> None:
    assert run_script("# One.\nadd-nodes 1\n\nstatus\n").splitlines() == [
        "# One.",
        "add-nodes 1",
        "----",
        "ok",
        "",
        "status",
        "----",
        "n1: follower, term 0, vote None, leader None, last 0, commit 0, voters n1",
    ]

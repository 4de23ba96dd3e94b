"""Tests load changes, notes and roles in schedules."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Load, Note
from raftstorm.harness.schedules import Bounds, read_script, write_script

BOUNDS = Bounds(("n1", "n2", "n3"), 30.0)
TEXT = """\
[[fault]]
at = 1.0
until = 2.0
kind = "clock"
nodes = ["leader"]
offset_s = -30.0

[[load]]
at = 3.0
per_second = 500

[[load]]
at = 4.0
per_second = "max"

[[note]]
at = 3.5
text = "the second \\"election\\" is faster"
"""


def test_commands_are_sorted_and_round_trip(tmp_path: Path) -> None:
    (tmp_path / "story.toml").write_text(TEXT)
    script = read_script(str(tmp_path / "story.toml"), BOUNDS)
    assert [change for _, change in script.timetable.changes] == [
        Load(500),
        Note('the second "election" is faster'),
        Load(None),
    ]
    (tmp_path / "again.toml").write_text(write_script(script))
    assert read_script(str(tmp_path / "again.toml"), BOUNDS) == script


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[[load]]\nat = 1\nper_second = -1", "'per_second' must be a number of operations"),
        ("[[load]]\nat = 1\nper_second = true", "'per_second' must be a number of operations"),
        ("[[load]]\nat = 31\nper_second = 1", "the main phase ends at 30 s"),
        ("[[note]]\nat = 1", "it has no 'text'"),
        ("[[note]]\nat = 1\ntxt = 'a'", "did you mean 'text'"),
        ("[[fault]]\nat = 1\nfor = 2\nkind = 'kill'\nnodes = ['leader', 'leader']", "names a node twice"),
        ("[[fault]]\nat = 1\nfor = 2\nkind = 'kill'\nnodes = ['follower-3']", "there is no node 'follower-3'"),
    ],
)
def test_invalid_tables(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "story.toml").write_text(text)
    with pytest.raises(BadInput, match=message):
        read_script(str(tmp_path / "story.toml"), BOUNDS)

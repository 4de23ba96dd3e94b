"""pinpoint.json, in the terminal and in the report."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.failure_curve import Curve, Point, Rise, read_curve, render_curve, save_curve
from raftstorm.results.views.report import render
from raftstorm.results.views.report.timeline_tracks import probability_track
from tests.results.fake_runs import make

BEFORE, AFTER = Point(3.804, 14, 30), Point(3.81, 30, 30)
CURVE = Curve(
    failure="votes-are-kept (safety), simulation",
    showed_s=4.072,
    points=(Point(0.5, 0, 30), Point(3.804, 30, 60), Point(3.81, 60, 60)),
    step=Rise(BEFORE, AFTER, 1e-6, ("kill one on n3 began (3.805 s)",)),
    answer="It became inevitable between 3.804 and 3.810 s: tried anew, it comes in 14 of 30 before.",
)


def test_round_trip(tmp_path: Path) -> None:
    assert read_curve(tmp_path) is None
    save_curve(tmp_path, CURVE)
    assert read_curve(tmp_path) == CURVE


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"{", "is corrupt"),
        (b'{"format": 9, "version": "7.0"}', "written by raftstorm 7.0 in a format"),
    ],
)
def test_unreadable_files_are_reported(content: bytes, message: str, tmp_path: Path) -> None:
    (tmp_path / "pinpoint.json").write_bytes(content)
    with pytest.raises(StoreError, match=message):
        read_curve(tmp_path)


def test_it_fits_a_terminal() -> None:
    text = render_curve(CURVE)
    assert max(map(len, text.splitlines())) <= 80
    assert ["".join(line.split(" s ")[0].split()) for line in text.splitlines() if " of " in line][:3] == [
        "0.500",
        ">3.804",
        ">3.810",
    ]
    assert text.endswith("What happened: kill one on n3 began (3.805 s).")
    quiet = msgspec.structs.replace(CURVE, step=Rise(BEFORE, AFTER, 1e-6))
    assert "No fault, election or restart" in " ".join(render_curve(quiet).split())


def test_it_is_a_track_of_the_report(tmp_path: Path) -> None:
    run = make(tmp_path / "run", operations=50, seconds=5)
    assert '"curve":null' in render(run).read_text()
    save_curve(run, CURVE)
    track = probability_track(CURVE)
    assert track is not None
    assert track["step"] == [3_804_000, 3_810_000]
    assert '"points":[[500000,0,30],[3804000,30,60],[3810000,60,60]]' in render(run).read_text()
    (run / "pinpoint.json").write_text("{")
    assert "pinpoint.json is corrupt" in render(run).read_text()

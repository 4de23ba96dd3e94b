"""An anomaly that overlaps a clock fault is shown with each node's offset."""

import re

import pytest

import raftstorm

JUMP = '[[fault]]\nat = 0\nfor = 3\nkind = "clock"\nnodes = ["n2"]\noffset_s = -30\n'
STROBE = '[[fault]]\nat = 0\nfor = 3\nkind = "clock"\nnodes = ["n2", "n3"]\noffset_s = 5\nperiod_s = 0.2\n'
CUT = '[[fault]]\nat = 0.5\nfor = 1\nkind = "partition"\nvariant = "isolate-leader"\n'


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("clocks", "expected"),
    [
        ("", None),
        (JUMP, "n1: 0; n2: -30 s; n3: 0"),
        (JUMP + STROBE, "n1: 0; n2: between -30 s and -25 s; n3: between 0 and +5 s"),
    ],
    ids=["none", "a jump", "offsets add up"],
)
def test_offsets_beside_a_stale_read(clocks, expected, tmp_path):
    schedule = tmp_path / "schedule.toml"
    schedule.write_text(clocks + CUT)
    stale = {"workload": "register", "read_mode": "stale", "check_reads_as": "linearizable", "rate": 60}
    options = {"cluster": "sim", "nodes": 3, "time_limit": 3, "seed": 1, "results": str(tmp_path)}
    run = raftstorm.run(schedule=str(schedule), **stale, **options)
    assert run.verdict()["verdict"] == "invalid"
    shown = re.findall(r"Clock offsets:</b> ([^<\n]*)", run.report_path.read_text())
    assert expected in shown if expected else not shown

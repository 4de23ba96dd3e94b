"""A script and its timetable describe the same program, and every pass keeps a script valid."""

from random import Random

import pytest

from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.program import Until
from raftstorm.harness.schedules import Bounds, from_timetable, read_script, write_script
from raftstorm.harness.schedules.passes import keep_faults, rescale, skip_start, truncate
from tests.spans import span


def random_timetable(rng):
    """Its faults overlap freely, also across episodes."""
    spans = []
    for number, at in enumerate(sorted(rng.sample(range(30), rng.randint(1, 6))), start=1):
        conditions = {name: Until(writes=number) for name in ("begin_when", "end_when") if rng.random() < 0.4}
        episode = rng.choice(["", "", "x", "y"])
        spans.append(
            span(at, at + rng.randint(1, 9), "clock", "strobe-all", id=f"f{number}", episode=episode, **conditions)
        )
    return spans, [(at, Load(at)) for at in sorted(rng.sample(range(30), rng.randint(0, 3)))]


@pytest.mark.parametrize("seed", range(40))
def test_a_timetable_survives_becoming_a_script_and_every_pass_gives_a_valid_file(seed, tmp_path):
    rng = Random(seed)
    spans, changes = random_timetable(rng)
    script = from_timetable(spans, changes)
    assert script.timetable == (spans, changes)
    kept = {each.fault.id for each in rng.sample(spans, rng.randint(1, len(spans)))}
    fewer = keep_faults(script, kept)
    assert {each.fault.id for each in fewer.spans} == kept
    for derived in (fewer, truncate(script, 31), skip_start(script, 0.5), rescale(script, 40, stretch=0.5, gap_s=1)[0]):
        (tmp_path / "schedule.toml").write_text(write_script(derived))
        stored = read_script(str(tmp_path / "schedule.toml"), Bounds(("n1",), 40))
        assert stored.timetable == derived.numbered().timetable

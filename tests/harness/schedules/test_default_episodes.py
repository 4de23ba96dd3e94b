"""What a default run draws for five nodes with a leader."""

from random import Random

import pytest

from raftstorm.harness.episodes.context import RunContext
from raftstorm.harness.episodes.drawing import Drawing
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.episodes.timing import Timing
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.schedules import Bounds, read_script, write_script
from raftstorm.harness.schedules.episodes import in_a_row

TIMING = Timing(failover_s=1, timeout_s=3.5, latency_s=0.01, served_per_s=200, writes_per_s=60, followers=4)


def drawn(nemesis, seed, count):
    plan = read_plan({"cluster": "local", "nemesis": nemesis})
    context = RunContext(SearchSpace(plan=plan, kinds=plan.kinds), TIMING, plan.node_names, Random(seed))
    drawing = Drawing()
    return [drawing.plain_failover(context), *(drawing.draw(context) for _ in range(count - 1))]


@pytest.mark.parametrize("seed", range(3))
def test_leaders_that_are_cut_off_often_have_their_clock_set_back(seed):
    faults = [fault for episode in drawn("partition,clock", seed, 14) for fault in episode.faults]
    assert sum((fault.exact or {}).get("offset_s", 0) < 0 for fault in faults) >= 5


def test_every_kind_comes_early_and_every_episode_can_be_stored(tmp_path):
    episodes = drawn("kill,pause,clock,partition", 1, 60)
    kinds = list(dict.fromkeys(fault.kind for episode in episodes[:4] for fault in episode.faults))
    assert (kinds[0], set(kinds)) == ("partition", {"kill", "pause", "clock", "partition"})
    script = in_a_row(episodes, TIMING.ready, 1000)
    (tmp_path / "schedule.toml").write_text(write_script(script))
    stored = read_script(str(tmp_path / "schedule.toml"), Bounds(("n1", "n2", "n3", "n4", "n5"), 1000))
    assert stored.timetable == script.timetable

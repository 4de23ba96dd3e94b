"""How the steps of an episode become the entries of a schedule."""

import pytest

from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.program import Episode, Sleep, Until
from raftstorm.harness.schedules.episodes import BRIEFLY, in_a_row

KILL, PAUSE = Inject("kill", "one"), Inject("pause", "one")
READY, WRITTEN = Until(all_nodes=True), Until(writes=5)


def compiled(*steps, throughout=None):
    return in_a_row([Episode("name", steps)], READY, 10, throughout)


def test_the_remaining_faults_are_healed_at_the_end_the_latest_first():
    spans = compiled(KILL, Sleep(1), PAUSE, WRITTEN, throughout=Inject("packets")).spans
    assert [(each.fault.kind, each.at_s, each.until_s, each.begin_when, each.end_when) for each in spans] == [
        ("packets", 0.5, 1.53, READY, BRIEFLY),
        ("kill", 0.5, 1.52, READY, BRIEFLY),
        ("pause", 1.5, 1.51, Until(), WRITTEN),
    ]


@pytest.mark.parametrize(("rate", "writes"), [(0, 0), (15, 5)])
def test_no_condition_waits_for_writes_while_the_load_is_paused(rate, writes):
    script = compiled(KILL, Load(rate), WRITTEN, Heal(KILL.id))
    assert script.timetable.changes == [(0.51, Load(rate))]
    assert script.spans[0].end_when.writes == writes

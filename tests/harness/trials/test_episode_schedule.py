"""How the steps of an episode become the entries of a schedule."""

import pytest

from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.trials.episode_schedule import BRIEFLY, Episode, Fault, Heal, compile_episodes

KILL, PAUSE = Fault("kill", "one"), Fault("pause", "one")
READY, WRITTEN = Condition(all_nodes=True), Condition(writes=5)


def compiled(*steps, throughout=None):
    return compile_episodes([Episode("family", "name", steps)], READY, 10, throughout)


def test_the_remaining_faults_are_healed_at_the_end_the_latest_first():
    faults = compiled(KILL, 1, PAUSE, WRITTEN, throughout=Fault("packets")).faults
    assert [(each.kind, each.at_s, each.until_s, each.begin_when, each.end_when) for each in faults] == [
        ("packets", 0.49, 1.54, READY, BRIEFLY),
        ("kill", 0.5, 1.53, READY, BRIEFLY),
        ("pause", 1.51, 1.52, Condition(), WRITTEN),
    ]


@pytest.mark.parametrize(("rate", "writes"), [(0, 0), (15, 5)])
def test_no_condition_waits_for_writes_while_the_load_is_paused(rate, writes):
    script = compiled(KILL, Load(rate), WRITTEN, Heal(KILL))
    assert [(each.at_s, each.command) for each in script.timed_commands] == [(0.51, Load(rate))]
    assert script.faults[0].end_when.writes == writes

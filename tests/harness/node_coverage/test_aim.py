"""Aiming, at a change whose reach the test decides from each seed's real choices."""

import msgspec
import pytest

from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.node_coverage.aim import Aim, TracedRun, choices_of
from raftstorm.harness.run.planning import build_experiment

PLACE = ("replica/expiry.py", 10)


def runs_that_reached(*reached, entered=True):
    return [
        TracedRun(number=number, checked=frozenset([PLACE] * each), entered=frozenset([PLACE] * (each or entered)))
        for number, each in enumerate(reached)
    ]


@pytest.mark.parametrize(
    ("places", "runs", "is_traced", "is_aimed"),
    [
        pytest.param([], [], False, False, id="no change"),
        pytest.param([PLACE], [], True, False, id="nothing is known"),
        pytest.param([PLACE], runs_that_reached(1, 1, 1), False, False, id="every run reaches it"),
        pytest.param([PLACE], runs_that_reached(1, 0, 0), True, True, id="a rare line"),
        pytest.param([PLACE], runs_that_reached(*[0] * 16), False, True, id="a line out of reach"),
        pytest.param([PLACE], runs_that_reached(*[0] * 16, entered=False), True, True, id="a function not entered"),
    ],
)
def test_which_runs_are_traced_and_aimed(places, runs, is_traced, is_aimed):
    aim = Aim(places, runs)
    assert (aim.should_trace(18), aim.applies_to(18)) == (is_traced, is_aimed)
    assert aim.should_trace(32)
    assert not aim.applies_to(17)


@pytest.mark.heavy
@pytest.mark.parametrize("needed", ["workload=queue", "snapshot_every_entries=10000"])
def test_most_runs_get_the_choice_that_reaches_the_change(needed):
    template = build_experiment(DEFAULTS, {"nodes": 3, "nemesis": "kill,partition,membership,pause"})

    def experiment_with(seed):
        return msgspec.structs.replace(template, seed=seed)

    runs, reached = [], []
    for number in range(28):
        aim = Aim([PLACE], runs)
        seed = aim.choose_seed(number, experiment_with) if aim.applies_to(number) else number
        [choices] = choices_of([experiment_with(seed)])
        reached.append(needed in choices)
        if aim.should_trace(number):
            places = frozenset([PLACE] if needed in choices else [])
            runs.append(TracedRun(number=number, choices=choices, checked=places, entered=places))
    assert sum(reached[12:]) >= 11

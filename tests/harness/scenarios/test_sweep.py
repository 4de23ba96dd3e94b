"""Several clusters share the steps of a sweep."""

import pytest

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.harness.scenarios.shared_list import SharedList
from raftstorm.harness.scenarios.stage import Stage
from raftstorm.harness.scenarios.sweep import MAX_STEPS, Sweep
from tests.harness.scenarios.test_libraries import run

NAME = "crash-at-each-truncation-step"


@pytest.mark.parametrize(
    ("sweep", "taken", "gaps"),
    [
        (Sweep(), 0, [0]),
        (Sweep(3, {0, 1}, {2}), 3, [3]),
        (Sweep(4, {0, 1}, {2, 3}), None, []),
        (Sweep(5, {0, 2}, {1, 3, 4}), None, [1]),  # that round was a short one
        (Sweep(5, {0, 1}, {3, 4}), None, [2]),  # the cluster that took it has not reported it
        (Sweep(MAX_STEPS, {*range(MAX_STEPS)}), None, []),
    ],
)
def test_numbers_are_taken_until_two_are_no_steps(sweep, taken, gaps):
    assert (sweep.take(), sweep.gaps()) == (taken, gaps)


@pytest.fixture
def other_cluster(textbook, tmp_path, monkeypatch):
    """Has taken the scenario, and has played its first step."""
    shared = SharedList(tmp_path / "list", "other")
    shared.path.touch()
    shared.take(NAME)
    with shared.edit() as state:
        state.learnt.sweeps[NAME] = Sweep(begun=1, played={0})

    def join(player, *arguments, create=ScenarioPlayer.__init__):
        create(player, *arguments)
        if len(player.log.plays) > 1:
            player._shared = shared._replace(run="helper")
        players.append(player)

    players = []
    monkeypatch.setattr(ScenarioPlayer, "__init__", join)
    return shared, players


@pytest.mark.heavy
@pytest.mark.parametrize("mistake", ["none", "unfinished-truncation"])
def test_a_cluster_helps_with_the_steps_of_another_and_reports_only_a_finding(other_cluster, mistake):
    shared, players = other_cluster
    run(f"healthy-cluster-commits,{NAME}", mistake, ["several-files"], "--jobs=1")
    outcomes = {play.name: play.outcome for play in players[0].log.plays}
    with shared.edit() as state:
        sweep = state.learnt.sweeps[NAME]
    if mistake == "none":
        assert (NAME in outcomes, sweep.length > 3, sweep.has_new_steps, sweep.gaps()) == (False, True, False, [])
    else:
        assert outcomes[NAME] is Ending.VIOLATED


@pytest.mark.heavy
def test_a_step_after_which_the_nodes_did_not_catch_up_is_left_to_be_repeated(other_cluster, monkeypatch):
    shared, _ = other_cluster

    def sweep():
        with shared.edit() as state:
            return state.learnt.sweeps[NAME]

    async def settle_before_the_steps(stage, settle=Stage.settle):
        await settle(stage)
        if sweep().begun > 1:
            raise NotReached("a node advanced too slowly to wait for")

    monkeypatch.setattr(Stage, "settle", settle_before_the_steps)
    run(f"healthy-cluster-commits,{NAME}", "none", ["several-files"], "--jobs=1")
    assert (sweep().played, sweep().gaps()) == ({0}, [1])

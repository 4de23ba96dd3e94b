"""What a search leaves out, given the episodes that a failure has followed."""

import pytest

from raftstorm.harness.episodes.context import ISOLATE_LEADER, exact, isolate, trigger, trigger_step
from raftstorm.harness.episodes.labels import blamed_labels_of, labels_of
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.search.real.avoidance import what_to_avoid


def at(point, action, **keys):
    trigger_labels = (f"{action} at {point}", f"anything at {point}")
    return Episode(
        f"{action} {point} {keys}", (trigger(trigger_step("disk", action, **keys)),), trigger_labels=trigger_labels
    )


def row(name, *faults):
    return Episode(name, faults)


@pytest.mark.parametrize(
    ("suspects", "avoided"),
    [
        ([at("vote", "power")], ["power at vote"]),
        ([at("vote", "power"), at("vote", "power", node="absent")], ["power at vote"]),
        ([at("vote", "power"), at("vote", "kill")], ["anything at vote"]),
        ([at("vote", "power"), at("wal", "power")], ["power at vote", "power at wal"]),
        ([at("vote", "power"), at("wal", "power"), at("snap", "power")], ["power faults"]),
        ([row("one", ISOLATE_LEADER)] * 3, ["one"]),
        ([row("one", ISOLATE_LEADER), row("two", isolate("leader"))], ["partition faults on the leader"]),
        ([row("one", ISOLATE_LEADER), at("wal", "isolate", target="leader")], ["partition faults on the leader"]),
        ([row("one", ISOLATE_LEADER), row("two", isolate("n2"))], ["one", "two"]),
        (
            [row("one", ISOLATE_LEADER), row("two", Inject("pause", "leader"))],
            ["partition and pause faults on the leader"],
        ),
        ([row("one", exact("kill", nodes=["leader"])), row("two", isolate("leader"))], ["one", "two"]),
    ],
)
def test_the_narrowest_label_that_the_suspects_share_is_avoided(suspects, avoided):
    assert what_to_avoid([*map(labels_of, suspects)], [""], ["set", "lock"]) == avoided


@pytest.mark.parametrize(
    ("points", "workloads", "pool", "avoided"),
    [
        (["vote"], ["lock"], ["set", "lock"], ["kill at vote"]),
        (["vote", "wal"], ["lock"], ["set", "lock"], ["the workload lock"]),
        ([], ["lock"], ["set", "lock"], ["the workload lock"]),
        (["vote", "wal"], ["lock"], ["lock"], ["kill at vote", "kill at wal"]),
        (["vote", "wal"], ["lock", "set"], ["set", "lock"], ["kill at vote", "kill at wal"]),
    ],
)
def test_a_workload_is_avoided_if_it_alone_shows_a_failure_with_several_triggers(points, workloads, pool, avoided):
    assert what_to_avoid([labels_of(at(point, "kill")) for point in points], workloads, pool) == avoided


def test_a_disk_error_is_not_blamed_on_the_kill_that_shows_its_damage():
    def error_at(point, action):
        steps = trigger(trigger_step("disk", action), trigger_step("applied", "kill"))
        return Episode(point, (steps,), trigger_labels=(f"{action} at {point}", f"anything at {point}"))

    episodes = [error_at("vote", "eio"), error_at("wal", "enospc"), error_at("snap", "eio")]
    assert what_to_avoid([blamed_labels_of(each) for each in episodes], [""], ["set"]) == ["I/O faults"]
    assert {"I/O faults", "kill faults"} <= {*labels_of(episodes[0])}

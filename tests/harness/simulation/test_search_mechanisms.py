"""Each mechanism of the search finds a planted bug that the same runs miss without it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest

from raftstorm.harness.nemesis.variant_subset import VariantSubset
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.simulation import random_node_settings
from raftstorm.harness.simulation.simulate import Simulation, simulate
from raftstorm.node_image.driver.effects import Remove
from raftstorm.node_image.driver.group_commit import SNAPSHOT_FILE, GroupCommit
from raftstorm.node_image.raft import Raft
from raftstorm.node_image.raft.config import RaftConfig
from raftstorm.node_image.raft.durability import Durability
from raftstorm.node_image.raft.log import Log
from raftstorm.node_image.raft.membership import Membership
from raftstorm.node_image.raft.replication import Replication
from tests.harness.simulation.triggers.helpers import plan, step, trigger
from tests.sampling import sizes

SEEDS = range(1, 4)


def finds_bug(plans: Iterable[Plan]) -> bool:
    return any(simulate(each).findings for each in plans)


def random_faults(kinds: str, seeds: range, **options: Any) -> Iterable[Plan]:
    return (plan(nemesis=kinds, nemesis_interval=1.0, seed=seed, **options) for seed in seeds)


def random_chains(variant: str, first: int = 1, **options: Any) -> Iterable[Plan]:
    """`first` is a seed that finds the bug. The later ones allow for changes in the use of random numbers."""
    for seed in range(first, first + 12):
        every = plan(nemesis="trigger", nemesis_interval=1.0, seed=seed, **options)
        yield replace(every, kinds={"trigger": VariantSubset(every.kinds["trigger"], (variant,))})


@pytest.mark.heavy
@sizes("seeds", SEEDS[:1], slow=SEEDS)
def test_event_triggers_find_a_snapshot_that_is_not_replaced_atomically(
    seeds: range, monkeypatch: pytest.MonkeyPatch
) -> None:
    options = {"node_settings": "snapshot_every_entries=20,segment_bytes=200"}
    at_the_event = plan(trigger(step("save-snapshot", "kill"), at_s=2.0), **options)
    assert not finds_bug([at_the_event])
    save = GroupCommit.save

    def remove_then_save(self: Any, snapshot: Any) -> list[Any]:
        exists, self.has_saved = getattr(self, "has_saved", False), True
        return [*[Remove(SNAPSHOT_FILE)] * exists, *save(self, snapshot)]

    monkeypatch.setattr(GroupCommit, "save", remove_then_save)
    assert finds_bug([at_the_event])
    assert not finds_bug(random_faults("kill", seeds, **options))


@pytest.mark.heavy
@sizes("seeds", SEEDS[:1], slow=SEEDS)
def test_replay_finds_a_follower_that_cannot_handle_very_old_appends(
    seeds: range, monkeypatch: pytest.MonkeyPatch
) -> None:
    merge = Log.merge

    def merge_recent(self: Log, previous_index: int, previous_term: int, entries: Any) -> Any:
        assert previous_index > self.committed - 60
        return merge(self, previous_index, previous_term, entries)

    monkeypatch.setattr(Log, "merge", merge_recent)
    assert finds_bug(random_chains("replay", first=5, time_limit=8.0))
    assert not finds_bug(random_faults("packets,pause", seeds, time_limit=8.0))


@pytest.mark.heavy
def test_tiny_limits_find_an_entry_that_never_fits_a_message(monkeypatch: pytest.MonkeyPatch) -> None:
    plans = (plan(swarm=True, nemesis="none", time_limit=1.0, seed=seed) for seed in range(100))
    tiny = next(
        each for each in plans if "max_bytes_per_message=1" in Simulation(each).outcome.experiment.node_settings
    )
    assert not finds_bug([tiny])
    original = Log.slice

    def slice_strictly(self: Log, first: int, max_entries: int, max_bytes: int) -> Any:
        entries, size = original(self, first, max_entries, max_bytes)
        assert size <= max_bytes
        return entries, size

    monkeypatch.setattr(Log, "slice", slice_strictly)
    assert finds_bug([tiny])
    monkeypatch.setattr(random_node_settings, "SHARES", (0.0,))
    assert not finds_bug([tiny])


@pytest.mark.heavy
def test_tiny_limits_find_a_limit_that_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    original = Log.slice
    monkeypatch.setattr(Log, "slice", lambda self, first, entries, size: original(self, first, entries, 1 << 20))
    [finding] = simulate(plan(nemesis="kill", node_settings="max_bytes_per_message=1")).findings
    assert finding.rule == "messages-respect-limits"
    assert not finds_bug([plan(nemesis="kill")])


@pytest.mark.heavy
def test_zero_settings_find_a_limit_that_is_accepted_but_unusable(monkeypatch: pytest.MonkeyPatch) -> None:
    def validate_all_but_inflight(self: Any) -> None:
        if self.max_inflight:
            validate(self)

    validate = RaftConfig.__post_init__
    monkeypatch.setattr(RaftConfig, "__post_init__", validate_all_but_inflight)
    plans = [plan(swarm=True, nemesis="none", time_limit=1.0, seed=seed) for seed in SEEDS]
    assert finds_bug(plans)
    monkeypatch.setattr(random_node_settings, "ZERO_SHARE", 0.0)
    assert not finds_bug(plans)


def test_follower_that_keeps_its_durable_index_through_an_overwrite(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Durability, "truncate", lambda self, index: None)
    [finding] = simulate(plan(nemesis="clock", time_limit=1.0)).findings
    assert "as durable before it has written it" in finding.text


@pytest.mark.heavy
def test_candidate_that_counts_its_votes_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Raft, "_count", lambda self, voter, granted: self._campaign.count(voter, granted))
    assert any("but does not lead it" in finding.text for finding in simulate(plan(nemesis="none")).findings)


@pytest.mark.heavy
@sizes("seeds", SEEDS[:1], slow=SEEDS)
def test_careless_operator_finds_a_demoted_leader_that_stays_in_office(
    seeds: range, monkeypatch: pytest.MonkeyPatch
) -> None:
    removes_leader = Membership.removes_leader.fget

    def is_no_member(self: Any) -> bool:
        return removes_leader(self) and self._state.id not in self._state.configuration.learners

    monkeypatch.setattr(Membership, "removes_leader", property(is_no_member))
    assert finds_bug(random_chains("demote", first=4))
    assert not finds_bug(random_faults("membership", seeds))


@pytest.mark.heavy
@sizes("seeds", SEEDS[:1], slow=SEEDS)
def test_replacement_within_a_term_finds_a_leader_that_remembers_the_old_log(
    seeds: range, monkeypatch: pytest.MonkeyPatch
) -> None:
    forget_removed, configuration_changed = Replication.forget_removed, Replication.configuration_changed
    forgotten: dict[Replication, dict[str, Any]] = {}

    def remember(self: Any) -> None:
        forgotten.setdefault(self, {}).update(self.progress)
        forget_removed(self)

    def recall(self: Any) -> None:
        self.progress |= {peer: old for peer, old in forgotten.get(self, {}).items() if peer in self._state.peers}
        configuration_changed(self)

    monkeypatch.setattr(Replication, "forget_removed", remember)
    monkeypatch.setattr(Replication, "configuration_changed", recall)
    assert finds_bug(random_chains("replace"))
    assert not finds_bug(random_faults("replace,membership", seeds))

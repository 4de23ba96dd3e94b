"""Our scenarios, in the order in which they are played. Each belongs to the family that its module is named after."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftstorm.harness.scenarios.families import (
    basics,
    boundaries,
    commitment,
    crash_steps,
    crashes,
    disk_errors,
    elections,
    expiry,
    followers,
    kept_votes,
    late_messages,
    leases,
    member_reads,
    members,
    non_voters,
    reads,
    snapshots,
    stale_logs,
    transfers,
    votes,
)
from raftstorm.harness.scenarios.scenario import Scenario

SWEEPS: Final = "crash-steps"
"""The family whose scenarios repeat their situation for each step of a procedure, and so take long."""
_BASIC: Final = (basics.healthy_cluster_commits, basics.each_majority_commits)
_HARMLESS: Final = (
    *_BASIC,
    basics.minority_commits_nothing,
    basics.leader_stays,
    elections.short_log_campaigns,
    elections.old_log_campaigns,
    elections.two_candidates,
    elections.candidate_after_append,
    votes.late_vote,
    elections.leader_dies_after_pre_votes,
    commitment.figure_8,
    reads.new_leader_reads,
    commitment.late_acknowledgement,
    reads.deposed_leader_is_asked,
    reads.late_response_to_read,
    reads.read_follows_waiting_read,
    reads.earlier_term_confirms_read,
    stale_logs.deposed_leader_appends,
    stale_logs.short_stale_log,
    stale_logs.long_stale_log,
    commitment.follower_commit_bound,  # after those two, which also expose a bug in heartbeats, and can pass
    snapshots.short_stale_log_gets_snapshot,
    snapshots.long_stale_log_gets_snapshot,
    snapshots.stale_log_follows_snapshot,
    boundaries.follower_meets_snapshot,
    boundaries.candidate_meets_snapshot,
    votes.crash_after_vote,
    votes.crash_during_vote,
    kept_votes.vote_survives_snapshot,
    kept_votes.vote_survives_compaction,
    crashes.crash_after_acknowledgement,
    crashes.crash_after_commit,
    crashes.crash_during_append,
    crashes.crash_during_truncation,
    crashes.crash_around_truncation,
    crashes.crash_during_snapshot,
    crashes.crash_around_snapshot,
    crashes.deposed_during_sync,
    crashes.newer_term_during_sync,
    snapshots.snapshot_loses_leader,
    transfers.transfer_loses_leader,
    votes.crash_after_election,
    followers.lagging_follower_is_read,
    followers.restarted_follower_is_read,
    followers.forwarded_write_loses_leader,
    transfers.transfer_during_writes,
    transfers.read_after_transfer,
    transfers.transfer_to_lagging_node,
    transfers.transfer_to_stalled_node,
    leases.frozen_leader_loses_time,
    leases.cut_off_leader_loses_time,
    leases.slow_responses_then_cut,
    leases.slow_clock_leads,
    leases.campaign_during_lease,
    leases.voter_clock_jumps,
    leases.voter_restarts_during_lease,
    expiry.leader_clock_jumps_during_lock,
    expiry.follower_clock_jumps_during_lock,
    expiry.lock_expires_without_follower,
    expiry.retry_after_timeout,
    late_messages.late_append,
    late_messages.late_append_below_snapshot,
    late_messages.late_snapshot,
    late_messages.late_rejection,
    votes.acknowledgement_after_restart,
    votes.vote_after_restart,
    crash_steps.crash_at_each_install_step,
    crash_steps.crash_at_each_compaction_step,
    crash_steps.crash_at_each_truncation_step,
    crash_steps.crash_at_each_vote_step,
    crash_steps.error_at_each_install_step,
    crash_steps.error_at_each_compaction_step,
    crash_steps.error_at_each_truncation_step,
    crash_steps.error_at_each_vote_step,
    disk_errors.leader_cannot_store,
    disk_errors.follower_cannot_store,
    disk_errors.voter_cannot_store,
    basics.partial_partition_lasts,
)
_LEAVING_TRACES: Final = (
    followers.follower_is_read_during_snapshot,  # the large values of these three stay
    snapshots.snapshot_receiver_restarts,
    snapshots.snapshot_sender_is_lost,
    members.change_is_overwritten,  # last, because after a change only a leader's own report shows its voters
    members.snapshot_during_change,
    members.snapshot_replaces_change,
    members.change_survives_restart,
    members.change_commits_unnoticed,
    members.change_survives_compaction,
    members.change_meets_snapshot,
    kept_votes.vote_survives_change,
    members.change_arrives_in_snapshot,
    members.two_changes_at_once,
    members.change_before_first_commit,
    non_voters.learner_gets_entry,
    non_voters.learner_is_asked_to_vote,
    non_voters.removed_node_keeps_running,
    non_voters.learner_confirms_read,
    non_voters.removed_node_confirms_read,
    non_voters.leader_stores_own_removal,
    members.leader_removes_itself,
    non_voters.promoted_node_votes,
    non_voters.promoted_node_campaigns,
    members.removed_node_returns,
    members.node_starts_before_it_is_added,
    members.node_is_added_while_down,
    members.removal_loses_leader,
    member_reads.removed_leader_is_read,
    member_reads.leader_leaves_last_voter,
    member_reads.last_voter_is_read,
)
_LONG: Final = (
    elections.two_candidates,
    crash_steps.crash_at_each_compaction_step,
    crash_steps.crash_at_each_install_step,
    crash_steps.crash_at_each_vote_step,
    crash_steps.crash_at_each_truncation_step,
    crash_steps.error_at_each_compaction_step,
    crash_steps.error_at_each_install_step,
    crash_steps.error_at_each_truncation_step,
    crash_steps.error_at_each_vote_step,
    boundaries.follower_meets_snapshot,
    boundaries.candidate_meets_snapshot,
    crashes.crash_during_truncation,
    crashes.crash_during_snapshot,
    disk_errors.voter_cannot_store,
    disk_errors.follower_cannot_store,
    transfers.transfer_loses_leader,
)
"""Those of `_HARMLESS` that take the longest, because they repeat their situation."""


def _with_family(scenario: Scenario) -> Scenario:
    module = scenario.steps.__module__.rpartition(".")[2]
    return scenario._replace(family=module.replace("_", "-"), is_basic=scenario in _BASIC)


SCENARIOS: Final[Mapping[str, Scenario]] = {each.name: _with_family(each) for each in (*_HARMLESS, *_LEAVING_TRACES)}


def leaving_traces(names: Sequence[str]) -> tuple[str, ...]:
    """Returns the scenarios after which a cluster must not play any of the others."""
    last = {scenario.name for scenario in _LEAVING_TRACES}
    return tuple(name for name in names if name in last)


def longest_first(names: Sequence[str]) -> tuple[str, ...]:
    """A list ends sooner if no cluster begins a long scenario when the others are nearly done."""
    long = [scenario.name for scenario in _LONG if scenario.name in names]
    return (*long, *(name for name in names if name not in long))

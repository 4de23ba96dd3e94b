"""Steers a Raft cluster into the situations that the paper warns of.

A `Scenario` has a name, the rules that it tests, what it needs, and its steps. The steps are a function of a `Stage`
(stage.py), which has the verbs. They bind nodes to roles as they go, and each waits for what the nodes report. They
return a `Witness`, or raise `NotReached`.

The steps decide neither outcome. Only the invariants and the history decide a violation, so wherever correct servers
differ, a scenario may at worst fail to be reached. It passes only if the records show that each of its rules could
have failed. occasions.py looks for that in the witness, unless the steps do so themselves.

To add one, write it beside its relatives, list it in `SCENARIOS` and in docs/reference/scenarios.md, and give it its
mistakes in tests/harness/scenarios/matrix.py. The run's `ScenarioPlayer` plays them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.harness.scenarios import (
    basics,
    chunks,
    commitment,
    crash_steps,
    crashes,
    deposed_leaders,
    disk_errors,
    elections,
    expiry,
    followers,
    interruptions,
    late_messages,
    leases,
    members,
    transfers,
)
from raftstorm.harness.scenarios.scenario import Scenario

SCENARIOS: Final[Mapping[str, Scenario]] = {
    scenario.name: scenario
    for scenario in (
        basics.healthy_cluster_commits,
        basics.each_majority_commits,
        basics.minority_commits_nothing,
        basics.leader_stays,
        elections.short_log_campaigns,
        elections.old_log_campaigns,
        elections.two_candidates,
        elections.candidate_after_append,
        elections.late_vote,
        commitment.figure_8,
        commitment.new_leader_reads,
        commitment.late_acknowledgement,
        deposed_leaders.deposed_leader_is_asked,
        deposed_leaders.late_response_to_read,
        deposed_leaders.deposed_leader_appends,
        deposed_leaders.short_stale_log,
        deposed_leaders.long_stale_log,
        commitment.follower_commit_bound,  # after those two, which also expose a bug in heartbeats, and can pass
        deposed_leaders.short_stale_log_gets_snapshot,
        deposed_leaders.long_stale_log_gets_snapshot,
        crashes.crash_after_vote,
        crashes.crash_during_vote,
        crashes.crash_after_acknowledgement,
        crashes.crash_after_commit,
        crashes.crash_during_append,
        crashes.crash_during_truncation,
        crashes.crash_around_truncation,
        crashes.crash_during_snapshot,
        crashes.crash_around_snapshot,
        crashes.deposed_during_sync,
        crashes.newer_term_during_sync,
        interruptions.snapshot_loses_leader,
        interruptions.transfer_loses_leader,
        crashes.crash_after_election,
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
        late_messages.acknowledgement_after_restart,
        late_messages.vote_after_restart,
        crash_steps.crash_at_each_install_step,
        crash_steps.crash_at_each_compaction_step,
        crash_steps.crash_at_each_truncation_step,
        disk_errors.leader_cannot_store,
        disk_errors.follower_cannot_store,
        disk_errors.voter_cannot_store,
        basics.partial_partition_lasts,
        followers.follower_is_read_during_snapshot,  # these three come late, because their large values stay
        chunks.snapshot_receiver_restarts,
        chunks.snapshot_sender_is_lost,
        members.change_is_overwritten,  # last, because after a change only a leader's own report shows its voters
        members.change_survives_restart,
        members.change_survives_compaction,
        members.change_arrives_in_snapshot,
        members.two_changes_at_once,
        members.change_before_first_commit,
        members.learner_gets_entry,
        members.learner_is_asked_to_vote,
        members.removed_node_keeps_running,
        members.leader_stores_own_removal,
        members.leader_removes_itself,
        members.promoted_node_votes,
        members.promoted_node_campaigns,
        members.removed_node_returns,
        members.node_starts_before_it_is_added,
        members.node_is_added_while_down,
        interruptions.removal_loses_leader,
    )
}

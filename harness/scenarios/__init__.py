"""Steers a Raft cluster into the situations that the paper warns of.

A `Scenario` has a name, the rules that it tests, what it needs, and its steps. The steps are a function of a `Stage`
(stage.py), which has the verbs. They bind nodes to roles as they go, and each waits for what the nodes report. They
return a `Witness`, or raise `NotReached`.

The steps decide neither outcome. Only the invariants and the history decide a violation, so wherever correct servers
differ, a scenario may at worst fail to be reached. It passes only if occasions.py finds in the witness that each of its
rules could have failed.

To add one, write it beside its relatives, list it in `SCENARIOS` and in docs/reference/scenarios.md, and give it its
mistakes in tests/harness/scenarios/matrix.py. The run's `ScenarioPlayer` plays them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.harness.scenarios import commitment, crashes, deposed_leaders, elections, interruptions
from raftstorm.harness.scenarios.scenario import Scenario

SCENARIOS: Final[Mapping[str, Scenario]] = {
    scenario.name: scenario
    for scenario in (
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
        interruptions.removal_loses_leader,  # last, because majorities cannot be counted once the members have changed
    )
}

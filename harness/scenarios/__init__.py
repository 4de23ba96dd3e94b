"""Steers a Raft cluster into the situations that the paper warns of.

A scenario is a function of a `Stage` (stage.py), which has the verbs. It binds nodes to roles as it goes, and each step
waits for what the nodes report. It returns a `Witness` of its situation, or raises `NotReached`. It asserts nothing:
only the invariants and the history decide a violation. So wherever correct servers differ, a scenario may at worst fail
to be reached.

To add one, write it beside its relatives, list it in `SCENARIOS` and in docs/reference/scenarios.md, and give it a bug
that it exposes in tests/harness/scenarios. The run's `ScenarioPlayer` plays them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftstorm.harness.scenarios import commitment, crashes, deposed_leaders, elections, interruptions
from raftstorm.harness.scenarios.stage import Stage, Witness

SCENARIOS: Final[Mapping[str, Callable[[Stage], Awaitable[Witness]]]] = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in (
        elections.short_log_campaigns,
        elections.old_log_campaigns,
        elections.two_candidates,
        elections.late_vote,
        commitment.figure_8,
        commitment.follower_commit_bound,
        commitment.new_leader_reads,
        commitment.late_acknowledgement,
        deposed_leaders.deposed_leader_is_asked,
        deposed_leaders.deposed_leader_appends,
        deposed_leaders.short_stale_log,
        deposed_leaders.long_stale_log,
        deposed_leaders.short_stale_log_gets_snapshot,
        deposed_leaders.long_stale_log_gets_snapshot,
        crashes.crash_after_vote,
        crashes.crash_during_vote,
        crashes.crash_after_acknowledgement,
        crashes.crash_during_append,
        crashes.crash_around_truncation,
        crashes.crash_around_snapshot,
        crashes.newer_term_during_sync,
        interruptions.snapshot_loses_leader,
        interruptions.transfer_loses_leader,
        interruptions.removal_loses_leader,  # last, because majorities cannot be counted once the members have changed
    )
}

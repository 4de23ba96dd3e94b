"""Tells a user of `raftstorm doctor` what Raft's invariants need of the client."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import chain

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.polled_invariants import RULES, missing_fields, reported_fields
from raftstorm.checkers.raft.polls import poll_traces
from raftstorm.harness.doctor import Check
from raftstorm.harness.driver.status_monitor import INTERVAL_S, Monitor
from raftstorm.harness.errors import PluginError
from raftstorm.harness.world import World


def leaders_terms(monitor: Monitor) -> dict[str, int]:
    """Returns the highest term in which a node leads each group."""
    return dict(sorted((group, term) for (group, _), term in monitor.claims().items()))


async def check_raft(world: World, monitor: Monitor, terms_before_failover: dict[str, int]) -> AsyncIterator[Check]:
    if monitor.raft is None:
        terms = leaders_terms(monitor)
        if any(terms.get(group, 0) > term for group, term in terms_before_failover.items()):
            found = (
                "the term rose with the election. If this is Raft, set implements_raft = True to check its invariants"
            )
            yield Check("raft", None, found)
        return
    await world.sleep(2 * INTERVAL_S)  # without a failover, no node may have been polled since the first write
    try:
        monitor.raise_error()
    except PluginError as error:
        hint = "correct status() or log_entries(); `raftstorm docs raft` says what they return"
        yield Check("raft", False, str(error), hint)
        return
    reported = reported_fields(poll_traces(Recording(History([]), statuses=monitor.raft.lines)))
    if not reported:
        hint = "make status() return Status(role=..., term=...) on at least two nodes, or remove implements_raft"
        yield Check("raft", False, "no invariant can be checked", hint)
        return
    missing = [fields for rule in RULES if (fields := missing_fields(rule, reported))]
    advice = f"; the others need {join_and([*dict.fromkeys(chain(*missing))])}" if missing else ""
    yield Check("raft", True, f"{len(RULES) - len(missing)} of {len(RULES)} invariants can be checked{advice}")

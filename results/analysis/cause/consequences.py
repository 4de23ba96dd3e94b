"""What can follow from a violated invariant, and so is no evidence of a second bug later in the same run.

Unless an invariant is listed here, it leaves the cluster in a state from which anything can follow.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.results.analysis.cause.direct_violations import CRASH, SIMULATION
from raftstorm.results.analysis.failure_signature import Failure, Harm, harm_of

_TWO_LEADERS: Final = frozenset({"one-leader-a-term"})
_TWO_VOTES: Final = frozenset({"one-vote-a-term", "elected-by-a-quorum", *_TWO_LEADERS})
_LOST_COMMITS: Final = frozenset({"leaders-are-complete", "committed-for-good"})
HAZARDS: Final[Mapping[str, frozenset[str]]] = {
    "terms-only-grow": frozenset(
        {"terms-are-kept", "votes-are-kept", "votes-are-durable-first", *_TWO_VOTES, *_LOST_COMMITS}
    ),
    "terms-are-kept": frozenset({"votes-are-kept", "votes-are-durable-first", *_TWO_VOTES, *_LOST_COMMITS}),
    "votes-are-kept": _TWO_VOTES,
    "votes-are-final": _TWO_VOTES | {"votes-are-kept"},
    "one-vote-a-term": _TWO_LEADERS,
    "elected-by-a-quorum": _TWO_LEADERS | _LOST_COMMITS,
    "votes-are-durable-first": frozenset({"terms-are-kept", "votes-are-kept", *_TWO_LEADERS}),
    "entries-are-durable-first": frozenset({"entries-are-kept"}),
    "leaders-count-what-is-durable": _LOST_COMMITS,
    "own-term-is-counted": _LOST_COMMITS,
    "voters-compare-logs": _LOST_COMMITS,
}
"""Violations that do no harm until a crash or an election follows, with the invariants that detect the harm.

In the simulator, those invariants end the run before the harm can spread, so it can continue past some expected
hazards. On real nodes, whatever else follows a hazard is a failure of its own, unless polls have shown such harm."""

READS: Final = frozenset(
    {
        *("reads-are-confirmed", "reads-wait-for-a-commit", "reads-see-what-is-committed", "reads-tell-their-index"),
        *("leases-end-in-time", "leases-end-with-a-transfer", "voters-keep-leases", "lease-is-over-first"),
        "clients-never-go-back",
    }
)
"""These let clients see old values, but leave the nodes' state intact."""
_DELAYS: Final = frozenset(
    {
        *("newer-terms-are-told", "candidates-are-answered", "a-majority-is-enough", "requests-get-responses"),
        "messages-respect-limits",
    }
)
"""Like all liveness violations, these can only delay progress."""
_LIVENESS_KINDS: Final = ("liveness", "quiescence")
_IN_OFFSETS: Final = {
    "lost": (
        "lost-message",
        "poll-skipped",
        "conflicting-offset",
        "duplicate-message",
        "send-went-back",
        "lost-commit",
    ),
    "orders-differ": ("conflicting-offset", "duplicate-message", "poll-skipped"),
    "reordered": ("send-went-back",),
    "took-effect-twice": ("duplicate-message",),
    "answered-differently": ("duplicate-message", "conflicting-offset", "poll-skipped"),
}
"""How each anomaly in the messages of a stream shows in their offsets."""


def restates(known: Failure, other: Failure) -> bool:
    """Returns True if the other failure is the known one as the offsets show it, which may be sooner."""
    return other.workload == known.workload and other.kind in _IN_OFFSETS.get(known.kind, ())


def may_cause(earlier: Failure, later: Failure) -> bool:
    """Returns True if the later failure of a run can be a mere consequence of the earlier one."""
    if earlier.rule == CRASH:  # a correct cluster is safe whichever nodes crash
        return _is_delay(later)
    if earlier.checker != SIMULATION:  # observed from outside: a symptom, not a cause
        return False
    if earlier.rule in HAZARDS:
        return later.rule in HAZARDS[earlier.rule]
    if earlier.rule in READS:
        return later.rule in READS or bool(later.workload and not later.rule)
    return _is_delay(later) if _is_delay(earlier) else True


def may_lead_to(polled: Failure, later: Failure) -> bool:
    """Like `may_cause`, for a violation that polls have shown. The run went on, so it may well show a second bug."""
    if polled.rule in HAZARDS:
        return later.rule in HAZARDS[polled.rule]
    if harm_of(polled) is Harm.UNAVAILABILITY:
        return harm_of(later) is Harm.UNAVAILABILITY
    return later.rule not in {*HAZARDS, *_TWO_LEADERS}  # a wrong log does not make a node break these


def may_delay(rule: str) -> bool:
    """Returns True if a violation of this invariant can keep the cluster from making progress."""
    return rule not in HAZARDS and rule not in READS


def _is_delay(failure: Failure) -> bool:
    return failure.checker == SIMULATION and (failure.kind in _LIVENESS_KINDS or failure.rule in _DELAYS)

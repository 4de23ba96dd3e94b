"""Checks the configurations that nodes report, once a change of the members is over (Raft paper, section 6).

Libraries let a change take effect when it is appended or when it is applied, and publish it a moment later. So
configurations are not compared at an index. These rules look at a node only when no change is in progress, it has
applied an entry that was committed after the last one, and it has kept its configuration for a while since.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, product
from typing import Final

from raftstorm.checkers.traces.records import Poll, Polls, cited, records
from raftstorm.checkers.verdict import Anomaly

STEADY_NS: Final = 1_000_000_000
STEADY_POLLS: Final = 3
"""Two polls may have a pause between them."""

Stretch = Sequence[Poll]
"""Successive polls of one process, with the same role and configuration."""


def _is_steady(polls: Stretch) -> bool:
    return len(polls) >= STEADY_POLLS and polls[-1].sent - polls[0].polled >= STEADY_NS


def _stretches(polls: Polls) -> list[Stretch]:
    first = {(node, poll.settled): poll for node, poll in reversed([*records(polls)]) if poll.settled}
    committed: dict[int, int] = {}
    for poll in first.values():
        committed[poll.settled] = max(poll.reached, committed.get(poll.settled, 0))
    found: list[Stretch] = []
    for trace in polls.values():
        for (settled, members, *_), own in groupby(trace, lambda it: (it.settled, it.members, it.pid, it.role)):
            if settled and members:
                found.append([poll for poll in own if poll.reached > committed[settled]])
    return [*filter(_is_steady, found)]


def _comparisons(polls: Polls) -> Iterator[tuple[Poll, Poll]]:
    """Yields polls of a leader and of one of its members, when each has long applied all that the other had.

    That excludes a change with an unknown outcome, which may take effect late."""
    stretches = _stretches(polls)
    for leading, other in product((each for each in stretches if each[0].role == "leader"), stretches):
        leader, node = leading[0], other[0].node
        if leader.settled == other[0].settled and node != leader.node and node in (leader.members or ()):
            index = max(min(poll.end for poll in each) for each in (leading, other))
            one, two = ([poll for poll in each if poll.reached >= index] for each in (leading, other))
            if _is_steady(one) and _is_steady(two):
                yield one[-1], two[-1]


def count_comparisons(polls: Polls) -> int:
    return sum(1 for _ in _comparisons(polls))


def different_configurations(polls: Polls) -> Iterator[Anomaly]:
    for leader, other in _comparisons(polls):
        if leader.members != other.members:
            index = min(leader.reached, other.reached)
            yield Anomaly(
                kind="different-configurations",
                text=f"{other.node} used {other.members}, and the leader {leader.node} used {leader.members}, although "
                f"both had reached entry {index}, which was committed after the last change (Raft paper, section 6)",
                details={"node": other.node, "index": index, **cited(leader, other)},
            )


def _leaders_after_changes(polls: Polls) -> list[Poll]:
    latest = (each[-1] for each in _stretches(polls))
    return [poll for poll in latest if poll.role == "leader" and poll.possible and poll.members]


def count_kept_changes(polls: Polls) -> int:
    return len(_leaders_after_changes(polls))


def lost_changes(polls: Polls) -> Iterator[Anomaly]:
    for leader in _leaders_after_changes(polls):
        for node, possible in leader.possible.items():
            if leader.members and not leader.members.outgoing and leader.members.standing(node) not in possible:
                yield Anomaly(
                    kind="lost-change",
                    text=f"an acknowledged change had made {node} {' or '.join(sorted(possible))}, but later the "
                    f"leader {leader.node} used {leader.members} in term {leader.term} (Raft paper, section 6)",
                    details={"node": leader.node, "index": leader.reached, **cited(leader)},
                )

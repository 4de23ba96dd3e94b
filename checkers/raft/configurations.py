"""Checks the configurations that nodes report, once a change of the members is over (Raft paper, section 6).

Libraries let a change take effect when it is appended or when it is applied, and publish it a moment later. So
configurations are not compared at an index. These rules look at a node only when no change is in progress, it has
applied an entry that was committed after the last one, and it has kept its configuration for a while since.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import groupby, islice, product
from typing import Final

from raftstorm.checkers.raft.records import Poll, Polls, cited
from raftstorm.checkers.verdict import Anomaly

STEADY_NS: Final = 1_000_000_000
STEADY_POLLS: Final = 3
"""Two polls may have a pause between them."""

Stretch = Sequence[Poll]
"""Successive polls of one process, with the same role and configuration."""


def _is_steady(polls: Stretch) -> bool:
    return len(polls) >= STEADY_POLLS and polls[-1].sent - polls[0].polled >= STEADY_NS


def _applied(poll: Poll) -> int:
    """A change that takes effect when it is applied may do so long after its commit."""
    return poll.reached if poll.applied is None else poll.applied


def _committed_by(polls: Polls, time_ns: int, settled: int) -> int:
    """Returns the highest commit among the nodes' first polls from this time on, until the next change."""
    later = (islice(trace, bisect_left(trace, time_ns, key=lambda poll: poll.sent), None) for trace in polls.values())
    return max(next((poll.reached for poll in each if poll.settled == settled), 0) for each in later)


def _stretches(polls: Polls) -> list[Stretch]:
    """A system may also append a change by itself. Without `last_index`, only a later entry shows that it is kept."""
    found: list[Stretch] = []
    for trace in polls.values():
        for (settled, members), group in groupby(trace, lambda poll: (poll.settled, poll.members)):
            if settled and members:
                same = [*group]
                committed = _committed_by(polls, same[0].sent if same[0].last_index is None else settled, settled)
                for _, own in groupby(same, lambda poll: (poll.pid, poll.role)):
                    found.append([poll for poll in own if _applied(poll) > committed])
    return [*filter(_is_steady, found)]


def _comparisons(polls: Polls) -> Iterator[tuple[Poll, Poll]]:
    """Yields polls of a leader and of one of its members, when each has long applied all that the other had.

    That excludes a change with an unknown outcome, which may take effect late."""
    stretches = _stretches(polls)
    for leading, other in product((each for each in stretches if each[0].role == "leader"), stretches):
        leader, node = leading[0], other[0].node
        if leader.settled == other[0].settled and node != leader.node and node in (leader.members or ()):
            index = max(min(poll.end for poll in each) for each in (leading, other))
            one, two = ([poll for poll in each if _applied(poll) >= index] for each in (leading, other))
            if _is_steady(one) and _is_steady(two):
                yield one[-1], two[-1]


def count_comparisons(polls: Polls) -> int:
    return sum(1 for _ in _comparisons(polls))


def different_configurations(polls: Polls) -> Iterator[Anomaly]:
    for leader, other in _comparisons(polls):
        if leader.members != other.members:
            index = min(_applied(leader), _applied(other))
            yield Anomaly(
                kind="different-configurations",
                text=f"{other.node} used {other.members}, and the leader {leader.node} used {leader.members}, although "
                f"both had reached entry {index}, which was committed after the last change (Raft paper, section 6)",
                details={"node": other.node, "index": index, "time": other.settled, **cited(leader, other)},
            )


def _leaders_after_changes(polls: Polls) -> list[Poll]:
    latest = (each[-1] for each in _stretches(polls))
    return [poll for poll in latest if poll.role == "leader" and poll.possible and _names_nodes(poll, polls)]


def _names_nodes(poll: Poll, polls: Polls) -> bool:
    """A member that is listed under an id, as one that has not started yet may be, could be any missing node."""
    listed = {*poll.members.voters, *poll.members.learners} if poll.members else set()
    return listed <= {*polls, *poll.possible} or listed >= {*poll.possible}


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
                    details={"node": leader.node, "index": leader.reached, "time": leader.settled, **cited(leader)},
                )

"""The record of a scenario, what its steps return, and the records by which that is judged."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import Crash
from raftstorm.harness.scenarios.observer import FOLLOWERS_LOG, NotReached, Suspicious, Unsupported
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import LONE_START, Stage


class Witness(NamedTuple):
    """The records that should show a situation. occasions.py decides whether they do."""

    node: str
    """The node under test. It must lead and serve afterwards."""
    text: str
    polls: Sequence[Poll] = ()
    requests: Sequence[Request] = ()
    may_be_luck: bool = False
    """True if a race that no record shows could have hidden a mistake. It then takes a second witness to pass."""
    rules: Sequence[str] = ()
    """The rules that could have failed, if the set-up has left only some of the scenario's."""


@dataclass
class Records:
    """What an attempt has recorded, for occasions.py."""

    witness: Witness
    polls: Sequence[Poll]
    """All polls of the attempt, up to the end of its steps."""
    crashes: Sequence[Crash]
    quorum: int
    starts_alone: bool

    def __post_init__(self) -> None:
        self.node = self.witness.node
        self.rule = ""
        """The rule for which an occasion is being looked for."""
        cited = sorted({id(poll): poll for poll in self.witness.polls}.values(), key=lambda poll: poll.polled)
        self.own = [poll for poll in cited if poll.node == self.node]
        self.others = [poll for poll in cited if poll.node != self.node]

    def require(self, is_shown: object, otherwise: str) -> None:
        if not is_shown:
            raise NotReached(f"the records do not show that {self.node} {otherwise}")

    def suspect(self, seems_wrong: object, what: str) -> None:
        if seems_wrong:
            raise Suspicious(f"{self.node} {what}", self.rule)

    def require_log_ends(self) -> None:
        if any(poll.last_index is None for poll in self.own):
            raise Unsupported(FOLLOWERS_LOG)

    def after(self, poll: Poll) -> list[Poll]:
        """Returns the later polls of the same node, whether they are cited or not."""
        return [each for each in self.polls if each.node == poll.node and each.polled > poll.polled]

    def has_won(self, candidate: Poll) -> bool:
        return any((poll.role, poll.term) == ("leader", candidate.term) for poll in self.after(candidate))

    def restart(self) -> tuple[Poll, Crash, Poll]:
        """Returns the node's last crash, with the cited polls just before and after it."""
        crash = next((each for each in self.crashes[::-1] if self.node in each.nodes), None)
        self.require(crash and self.own[0].sent < crash.time < self.own[-1].sent, "crashed and came back")
        assert crash is not None
        before = [poll for poll in self.own if poll.sent < crash.time]
        return before[-1], crash, self.own[len(before)]

    def restart_alone(self) -> tuple[Poll, Crash, Poll]:
        if not self.starts_alone:  # a leader may have sent it what it had lost
            raise Unsupported(f"needs {LONE_START}")
        return self.restart()

    def requests(self, *, reads: bool) -> list[Request]:
        return [each for each in self.witness.requests if (each.invocation.f == "read") == reads]


Steps = Callable[[Stage], Awaitable[Witness]]


class Scenario(NamedTuple):
    name: str
    rules: tuple[str, ...]
    """The ids of the invariants that it tests. It passes only if each of them had an occasion to fail."""
    needs: tuple[str, ...]
    """Fields of a status, kinds of fault, and whatever else `Stage.needs` knows."""
    steps: Steps
    checks_witness: bool = False
    """Its steps raise NotReached unless its rules could have failed, so occasions.py is not asked."""
    is_basic: bool = False
    """The later scenarios are skipped if it breaks its own rule. It comes before the measurement of elections."""
    is_users: bool = False
    has_steps: bool = False
    """It repeats its situation for many steps of a procedure, and plays all of them only if it is played alone."""


def scenario(*rules: str, needs: tuple[str, ...] = (), **details: Any) -> Callable[[Steps], Scenario]:
    return lambda steps: Scenario(steps.__name__.replace("_", "-"), rules, needs, steps, **details)


situation: Final = partial(scenario, checks_witness=True)
"""Declares a scenario whose evidence depends on its situation, rather than on its rule."""

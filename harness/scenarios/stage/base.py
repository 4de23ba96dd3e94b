"""What all verbs build on: the set-up, the requirements of an attempt, and the statuses of the nodes."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterable, Sequence
from functools import wraps
from random import Random
from typing import Any, Concatenate, Final, NoReturn, ParamSpec, TypeVar

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.catalog import invariant_id
from raftstorm.checkers.raft.polled_invariants import EVEN_COMMITS, PROGRESS_RULES
from raftstorm.checkers.raft.records import Poll
from raftstorm.checkers.raft.scenario_log import Stall
from raftstorm.harness.scenarios import progress
from raftstorm.harness.scenarios.cluster import Cluster, Nodes
from raftstorm.harness.scenarios.needs import (
    LACKS,
    with_implied,
)
from raftstorm.harness.scenarios.not_reached import NotReached, Suspicious, Unsupported

T = TypeVar("T")
P = ParamSpec("P")
S = TypeVar("S", bound="StageBase")
Links = Iterable[tuple[str, str]]

ARMING_S: Final = 0.25
"""How long it usually takes until a disk waits for the call in which it is to lose power."""


def names(nodes: Iterable[str]) -> str:
    """Returns a text such as "n1, n2 and n3"."""
    return join_and(sorted(nodes))


def verb(
    method: Callable[Concatenate[S, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[S, P], Coroutine[Any, Any, T]]:
    """Notes each call of an async verb, so that the next verb can tell if `await` was missing."""

    @wraps(method)
    def begin(stage: S, /, *arguments: P.args, **named: P.kwargs) -> Coroutine[Any, Any, T]:
        attempt = stage._cluster.attempt
        attempt.check_awaited()
        coroutine = method(stage, *arguments, **named)
        frame = inspect.currentframe()
        caller = frame.f_back if frame else None
        place = f" (at {caller.f_code.co_filename}:{caller.f_lineno})" if caller else ""
        attempt.latest_verb = coroutine, f"stage.{method.__name__}(){place}"
        return coroutine

    return begin


class StageBase:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._observer = cluster.observer
        self._faults = cluster.faults
        self._requests = cluster.requests
        self.nodes: Sequence[str] = tuple(cluster.nodes)
        self.quorum = cluster.quorum
        """The size of a majority of all nodes."""
        self.recovery_s = cluster.recovery_s
        self.failover_s = cluster.failover_s
        """The longest outage that is promised while one node is faulty, if any."""
        self.lock_ttl_s = cluster.requests.lock_ttl_s
        self.request_timeout_s = cluster.requests.timeout_s
        self.slow_clocks = cluster.slow_clocks
        """The nodes whose clocks run slower than the others."""

    # The set-up

    def now(self) -> int:
        """Returns the time in nanoseconds of the run."""
        return self._cluster.world.now()

    @property
    def election_s(self) -> float:
        """About how long the cluster takes to replace a leader."""
        return self._cluster.election_s

    @property
    def step_s(self) -> float:
        """How long a verb waits before it gives up."""
        return self._observer.limit_s

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 0."""
        return self._cluster.attempt.number

    @property
    def rng(self) -> Random:
        """Random numbers that the run's seed determines."""
        return self._cluster.rng

    @property
    def has_pre_vote(self) -> bool:
        """True if the server was seen to ask for pre-votes before it raises its term."""
        return self._cluster.has_pre_vote

    @property
    def shows_snapshots(self) -> bool:
        """True if the statuses would tell that a node has taken a snapshot."""
        return self._cluster.reports("snapshot_index") or self._cluster.reports("entries")

    def has(self, need: str) -> bool:
        """Returns True if the set-up has something that `needs=` takes."""
        return self._lacking([need]) is None

    def needs(self, *needs: str) -> None:
        """Ends the scenario unless the set-up has all these."""
        if reason := self._lacking(needs):
            raise reason

    def _lacking(self, needs: Sequence[str]) -> Unsupported | None:
        for need in needs:
            if need not in LACKS:
                raise ValueError(f"{need!r} is not one of the needs {', '.join(LACKS)}")
        lacks = [self._cluster.lack_of(need) for need in with_implied(tuple(needs))]
        missing = list(dict.fromkeys(lack for lack in lacks if lack is not None))
        return Unsupported.lacking(missing) if missing else None

    def promises(self, rule: str) -> bool:
        """Returns False if the system has withdrawn the invariant with this title or id."""
        return self._cluster.promises(invariant_id(rule))

    def must_catch_up(self, node: str) -> bool:
        """Returns False if the system does not promise that this node follows its leader."""
        return node not in self._cluster.unawaited

    def commit_quorum(self, voters: int) -> int:
        """Returns how many of so many voters must have an entry. Some libraries need only half of an even number."""
        if self.promises(EVEN_COMMITS):
            return voters // 2 + 1
        return (voters + 1) // 2

    # What must have happened. The steps go on in any case, since they may still show harm.

    def require(self, condition: object, otherwise: str | NotReached) -> None:
        """The attempt can pass only if this is true. `otherwise` says what has not happened."""
        attempt = self._cluster.attempt
        if not condition and attempt.unmet is None:
            attempt.unmet = otherwise if isinstance(otherwise, NotReached) else NotReached(otherwise)

    def needs_to_pass(self, *needs: str) -> None:
        """Keeps the scenario from passing if the set-up lacks one of these. Its steps go on, and may find a bug."""
        if reason := self._lacking(needs):
            self.require(False, reason)

    def suspect(self, condition: object, what: str, rule: str = "") -> None:
        """Reports what no correct server does, unless an earlier requirement was not met.

        `rule` is the title or id of an invariant."""
        self.require(not condition, Suspicious(what, rule))

    def report_stall(self, rule: str, node: str, since: int, text: str) -> NoReturn:
        """Ends the scenario as a violation of a rule about progress, unless the machine was overloaded."""
        self._check_nodes([node])
        raise progress.Stalled(Stall(progress_rule(rule), node, since, self.now(), text))

    def say(self, text: str) -> None:
        """Adds a step to the report."""
        if not isinstance(text, str):  # it would make the stored run unreadable
            raise TypeError(f"a step must be a text, not {text!r:.60}")
        self._cluster.say(text)

    # Nodes, and what they report

    def __getitem__(self, node: str) -> Poll:
        """Returns a node's latest status."""
        if node not in self.nodes:
            raise ValueError(f"{node!r} is not one of the nodes {', '.join(self.nodes)}")
        return self._observer.latest[node]

    @property
    def members(self) -> list[str]:
        """The nodes that have not been removed."""
        return self._observer.members

    @property
    def running(self) -> list[str]:
        """The nodes that are neither down nor paused."""
        return [node for node in self.nodes if node not in self._observer.stopped]

    @property
    def polls(self) -> list[Poll]:
        """All statuses of this attempt, in order."""
        return self.since(self._cluster.attempt.began_ns, *self.nodes)

    def since(self, time: int, *nodes: str) -> list[Poll]:
        """Returns the statuses of these nodes from this time on."""
        return self._observer.since(time, *nodes)

    def after(self, poll: Poll) -> list[Poll]:
        """Returns the later statuses of the same node."""
        return self.since(poll.polled + 1, poll.node)

    def leader_among(self, *nodes: str) -> str | None:
        """Returns the node that leads the highest term which any of these is in, without waiting."""
        return self._observer.leader(nodes)

    def others(self, *nodes: str) -> list[str]:
        """Returns the remaining members, in an order that the seed chooses."""
        self._check_nodes(set(nodes))
        rest = [node for node in self.members if node not in nodes]
        return self.rng.sample(rest, len(rest))

    def halves(self, leader: str, *first: str) -> tuple[list[str], list[str]]:
        """Splits the other members into two halves. The first half begins with `first`."""
        followers = [*first, *self.others(leader, *first)]
        middle = len(followers) // 2
        return followers[:middle], followers[middle:]

    def _check_nodes(self, nodes: Iterable[str]) -> list[str]:
        self._cluster.attempt.check_awaited()
        if isinstance(nodes, str):
            raise TypeError(f"expected a list of nodes, such as [{nodes!r}]")
        given = list(nodes)
        for node in given:
            if node not in self.nodes:
                raise ValueError(f"{node!r} is not one of the nodes {', '.join(self.nodes)}")
        if len(set(given)) < len(given):
            raise ValueError(f"a node is named twice in {given}")
        return given

    def _check_running(self, nodes: Nodes) -> None:
        if not self._check_nodes(nodes) or not self._observer.stopped.isdisjoint(nodes):
            raise ValueError("expected at least one node, and none that is paused or down already")


def progress_rule(rule: str) -> str:
    """Returns the id of a rule that a stall can violate."""
    if invariant_id(rule) not in PROGRESS_RULES:
        raise ValueError(f"{rule!r} is no rule about progress")
    return invariant_id(rule)

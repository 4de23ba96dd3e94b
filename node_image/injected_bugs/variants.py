"""Injects a catalogued bug by replacing a class or function of the server with a buggy variant.

    @inject(NO_PREVIOUS_CHECK, replaces=Log)
    class TrustingLog(Log): ...

    node = variant(Node, frozenset({"no-previous-check"}))(config, files, rng, clocks)

The server has no hook for this: `State.__init__` simply calls `Log(...)`. So the variant of `State` is a subclass with
the same method, in which the name `Log` means `TrustingLog`. The variants of `Raft` and `Node` follow in the same way.
No module is modified, so one process can hold correct nodes beside nodes with any bug.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from types import FunctionType
from typing import Any, Final, TypeVar

from ..bugs import Bug
from ..driver.group_commit import GroupCommit
from ..driver.node import Node
from ..raft.campaign import Campaign
from ..raft.follower import Follower
from ..raft.leader import Leadership
from ..raft.lease import Rounds
from ..raft.log import Log
from ..raft.membership import Membership
from ..raft.raft import Raft
from ..raft.reads import ForwardedReads
from ..raft.replication import Replication
from ..raft.state import Outbox, State
from ..replica.machine import StateMachine
from ..replica.replica import Replica
from ..storage import recover

T = TypeVar("T")

PARTS: Final[Mapping[Any, tuple[Any, ...]]] = {
    Node: (recover, Raft, Replica, GroupCommit),
    Raft: (State, Follower, ForwardedReads, Campaign, Leadership),
    State: (Log, Outbox),
    Leadership: (Replication, Rounds, Membership),
    Replica: (StateMachine,),
}
"""The classes and functions that a bug can replace, by the class whose methods call them."""

_VARIANTS: Final[dict[tuple[Any, str], Any]] = {}
"""Maps the correct class or function and a bug's name to the buggy variant."""


def inject(bug: Bug, *, replaces: T) -> Callable[[T], T]:
    """Returns a decorator that registers a subclass or function as the buggy variant for `bug`.

    One bug may need several variants.
    """
    assert any(replaces in parts for parts in PARTS.values()), f"{replaces} is missing from PARTS"

    def register(buggy: T) -> T:
        assert (replaces, bug.name) not in _VARIANTS
        _VARIANTS[replaces, bug.name] = buggy
        return buggy

    return register


def variant(correct: T, bugs: frozenset[str]) -> T:
    """Returns the class or function with `bugs` in it and in all its parts, or `correct` if they affect none."""
    found: T = _variant(correct, bugs)
    return found


@cache
def _variant(correct: Any, bugs: frozenset[str]) -> Any:
    registered = [_VARIANTS[correct, bug] for bug in bugs if (correct, bug) in _VARIANTS]
    assert len(registered) <= 1, f"two bugs replace the same code: {', '.join(sorted(bugs))}"
    parts = {part.__name__: variant(part, bugs) for part in PARTS.get(correct, ()) if variant(part, bugs) is not part}
    if not parts:
        return registered[0] if registered else correct
    bases = (*registered, _with_parts(correct, parts))
    return type(correct.__name__, bases, {"__slots__": ()})


def _with_parts(owner: type, parts: Mapping[str, Any]) -> type:
    """Returns a subclass whose methods call `parts` instead of the globals with those names."""
    methods = {}
    for part in parts:
        callers = {name: method for name, method in vars(owner).items() if _calls(method, part)}
        assert callers, f"no method of {owner.__name__} calls {part}"
        methods.update({name: _with_globals(method, parts) for name, method in callers.items()})
    return type(owner.__name__, (owner,), {"__slots__": (), **methods})


def _calls(method: object, name: str) -> bool:
    return isinstance(method, FunctionType) and name in method.__code__.co_names


def _with_globals(function: FunctionType, names: Mapping[str, Any]) -> FunctionType:
    namespace = {**function.__globals__, **names}
    copy = FunctionType(function.__code__, namespace, function.__name__, function.__defaults__, function.__closure__)
    copy.__kwdefaults__ = function.__kwdefaults__
    return copy

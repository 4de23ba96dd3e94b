"""The part of `Stage` that users' own scenarios get, under the same names. It is a promise, so it stays small.

It checks each argument, because a mistake in a scenario must be reported with its line, and never as a finding.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from traceback import walk_tb
from typing import Any, Final, TypeVar

from raftstorm.checkers.raft.catalog import INVARIANTS, invariant_id
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness import plugins
from raftstorm.harness.errors import CannotRun, PluginError
from raftstorm.harness.scenarios.faults import CLOCK, KINDS, Fault, NotHealed
from raftstorm.harness.scenarios.observer import NotReached, Stopped
from raftstorm.harness.scenarios.progress import Stalled
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Scenario, Witness
from raftstorm.harness.scenarios.stage import FIVE_NODES, SNAPSHOTS, Stage
from raftstorm.harness.world import Cancelled

T = TypeVar("T")
FIELDS: Final = ("vote", "commit", "applied", "last_index", "last_term", "snapshot_index")
LIMIT_S: Final = 600
NEEDS: Final = (*FIELDS, *(kind for kind in KINDS if kind != CLOCK), SNAPSHOTS, FIVE_NODES)


class UserStage:
    """Steers a Raft cluster. A verb that waits raises NotReached if it waits in vain."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._begun: list[tuple[Coroutine[Any, Any, Any], str]] = []
        self.nodes: Sequence[str] = tuple(stage.nodes)
        self.election_s: float = stage.election_s
        """About how long the cluster takes to replace a leader."""

    def __getitem__(self, node: str) -> Poll:
        """Returns a node's latest status."""
        return self._stage[self._names([node])[0]]

    def others(self, *nodes: str) -> list[str]:
        """Returns the remaining nodes, in an order that the seed chooses."""
        return self._stage.others(*self._names(nodes))

    def elect(self, *among: str) -> Awaitable[str]:
        """Waits until one of these nodes leads, or any node. Returns it."""
        return self._awaited(self._stage.elect, *self._names(among))

    def commit(self, *among: str, count: int = 1, key: str | None = None) -> Awaitable[str]:
        """Commits writes through whichever of these nodes leads, and returns that node."""
        if type(count) is not int or count < 1:
            raise ValueError(f"count must be a positive integer, not {count!r}")
        return self._awaited(self._stage.commit, *self._names(among), count=count, key=key and self._key(key))

    def write(self, node: str, key: str | None = None) -> Request:
        """Sends a node a write of a new value, and does not wait. Without `key`, it takes a new one."""
        requests, [node] = self._stage.requests, self._names([node])
        request = requests.write(node, self._key(key) if key else requests.new_key())
        self._stage.say(f"send {node} a write of {request.key}")
        return request

    def read(self, node: str, key: str) -> Request:
        """Sends a node a read of the key of an earlier write, and does not wait."""
        request = self._stage.requests.read(self._names([node])[0], self._key(key))
        self._stage.say(f"send {node} a read of {key}")
        return request

    def connect(self, *groups: Iterable[str], one_way: Iterable[tuple[str, str]] = ()) -> Awaitable[None]:
        """Leaves only the links within these groups, and those from the first to the second node of each pair."""
        links = [(sender, receiver) for sender, receiver in map(self._names, one_way)]
        return self._awaited(self._stage.connect, *filter(None, map(self._names, groups)), one_way=links)

    def delay(self, senders: Iterable[str], receivers: Iterable[str], share: float = 0.2) -> Awaitable[Fault]:
        """Delays the messages between these nodes by this share of `election_s`."""
        senders, receivers = self._names(senders), self._names(receivers)
        if all(sender == receiver for sender in senders for receiver in receivers):
            raise ValueError("there is no link from these senders to these receivers")
        if not self._stage.delay_s(share) > 0:
            raise ValueError(f"share must be above 0, not {share!r}")
        return self._awaited(self._stage.delay, senders, receivers, share)

    def pause(self, *nodes: str) -> Awaitable[Fault]:
        """Messages wait for a paused node."""
        return self._awaited(self._stage.pause, *self._running(nodes))

    def kill(self, *nodes: str) -> Awaitable[Fault]:
        return self._awaited(self._stage.kill, *self._running(nodes))

    def crash(self, *nodes: str) -> Awaitable[Fault]:
        """Cuts the power, which loses what was not synced. It only kills if the set-up has no power faults."""
        return self._awaited(self._stage.crash, *self._running(nodes))

    def undo(self, *faults: Fault) -> Awaitable[None]:
        """Ends what `delay`, `pause`, `kill` or `crash` has returned."""
        self._check_awaited()
        if any(each not in self._stage.faults.active for each in faults):
            raise ValueError("undo() takes what delay(), pause(), kill() or crash() has returned, and only once")
        return self._awaited(self._stage.undo, *faults)

    def wait(self, condition: Callable[[], T | None], otherwise: str) -> Awaitable[T]:
        """Returns the first true value of `condition()`. `otherwise` describes what has not happened."""

        def checked() -> T | None:
            if inspect.iscoroutine(result := condition()):
                result.close()
                raise TypeError("the condition of wait() must not be async")
            return result

        return self._awaited(self._stage.wait, checked, otherwise)

    def sleep(self, seconds: float) -> Awaitable[None]:
        self._stage.say(f"wait {seconds:.3g} s")
        return self._awaited(self._stage.sleep, seconds)

    def _names(self, nodes: Iterable[str]) -> list[str]:
        self._check_awaited()
        if isinstance(nodes, str):
            raise TypeError(f"expected a list of nodes, such as [{nodes!r}]")
        names = [*nodes]
        if unknown := [each for each in names if each not in self.nodes]:
            raise ValueError(f"{unknown[0]!r} is not one of the nodes {', '.join(self.nodes)}")
        if len({*names}) < len(names):
            raise ValueError(f"a node is named twice in {names}")
        return names

    def _running(self, nodes: Sequence[str]) -> list[str]:
        if not (names := self._names(nodes)) or not self._stage.observer.stopped.isdisjoint(names):
            raise ValueError("expected at least one node, and none that is paused or down already")
        return names

    def _key(self, key: str) -> str:
        if key not in self._stage.requests.keys:
            raise ValueError(f"{key!r} is not the key of an earlier write()")
        return key

    def _awaited(self, verb: Callable[..., Coroutine[Any, Any, T]], *arguments: Any, **named: Any) -> Awaitable[T]:
        self._check_awaited()
        own, caller = inspect.stack(0)[1:3]
        step = f"stage.{own.function}() (at {caller.filename}:{caller.lineno})"
        self._begun.append((coroutine := verb(*arguments, **named), step))
        return coroutine

    def _check_awaited(self) -> None:
        """A step that was silently left out could let the scenario pass."""
        while self._begun:
            coroutine, step = self._begun.pop()
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                coroutine.close()
                raise PluginError(f"A scenario lacks `await` before {step}.")


def user_scenario(
    *rules: str, needs: Sequence[str] = ()
) -> Callable[[Callable[[UserStage], Awaitable[Witness]]], Scenario]:
    """Declares a scenario. `rules` are the ids or titles of the invariants that it tests."""
    if not all(isinstance(each, str) for each in rules) or isinstance(needs, str):
        raise TypeError('write @scenario(), or for example @scenario("Log persistence", needs=["last_index"])')
    for kind, names, known in (("invariant", map(invariant_id, rules), [*INVARIANTS]), ("need", needs, [*NEEDS])):
        if unknown := [name for name in names if name not in known]:
            raise ValueError(str(plugins.unknown(kind, unknown[0], known)))

    def declare(function: Callable[[UserStage], Awaitable[Witness]]) -> Scenario:
        async def steps(stage: Stage) -> Witness:
            try:
                async with stage.observer.world.timeout(LIMIT_S):
                    witness = await function(own := UserStage(stage))
            except (NotReached, NotHealed, Stalled, Stopped, CannotRun, Cancelled, KeyboardInterrupt, GeneratorExit):
                raise
            except BaseException as error:  # also sys.exit() and pytest.fail()
                if isinstance(error, TimeoutError) and isinstance(error.__context__, Cancelled):
                    line = next(at for frame, at in walk_tb(error.__context__.__traceback__) if frame.f_code is code)
                    raise PluginError(
                        f"The scenario {name} did not end within {LIMIT_S} s (at {code.co_filename}:{line})."
                    ) from error
                raise PluginError(f"The scenario {name} raised {plugins.describe(error)}.") from error
            own._check_awaited()
            if not (isinstance(witness, Witness) and witness.node in stage.nodes and isinstance(witness.text, str)):
                place = f"at {code.co_filename}:{code.co_firstlineno}"
                raise PluginError(
                    f"The scenario {name} must return Witness(node, text), not {witness!r:.60} ({place})."
                )
            return Witness(witness.node, witness.text, [stage[witness.node]])

        name, code = function.__name__.replace("_", "-"), function.__code__
        if not inspect.iscoroutinefunction(function) or name in ("all", "none"):
            raise TypeError("a scenario is an `async def`, and has another name than all or none")
        return Scenario(name, (*map(invariant_id, rules),), (*needs,), steps, checks_witness=True, is_users=True)

    return declare

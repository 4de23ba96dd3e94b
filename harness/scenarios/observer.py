"""What the nodes report during a scenario, and waiting for it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeVar

from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.not_reached import TimedOut
from raftstorm.harness.world import World

T = TypeVar("T")
WAIT_INTERVAL_S: Final = 0.01


class Stopped(Exception):
    """The main phase has ended."""


@dataclass
class Observer:
    world: World
    nodes: Sequence[str]
    hasten: Callable[[str], object]
    """Makes a node's next poll a full one, even if it has no news."""
    on_wait: Callable[[], None]
    """Raises if the scenario must end, as after a violation."""
    limit_s: float
    """How long a step may take."""
    polls: list[Poll] = field(default_factory=list)
    """Those of the current scenario, in order."""
    latest: dict[str, Poll] = field(default_factory=dict)
    stopped: set[str] = field(default_factory=set)
    """The nodes that are down or paused."""
    absent: set[str] = field(default_factory=set)
    """The nodes that a scenario is removing or has removed. Their terms do not count, and they need not respond."""

    @property
    def members(self) -> list[str]:
        return [node for node in self.nodes if node not in self.absent]

    def add(self, poll: Poll) -> None:
        self.polls.append(poll)
        self.latest[poll.node] = poll

    def leader(self, among: Iterable[str]) -> str | None:
        """Returns the node that leads the highest term which any of these is in."""
        running = {node: self.latest[node] for node in among if node not in self.stopped | self.absent}
        return leader_of(running, min_term=max((poll.term for poll in running.values()), default=0))

    async def within(self, seconds: float, condition: Callable[[], T | None]) -> T | None:
        """Returns the first true value of `condition`, or None after this time.

        Unlike `World.until`, it calls `on_wait` before each pause, which may end the scenario."""
        deadline_ns = self.world.now() + seconds * 1e9
        while not (result := condition()) and self.world.now() < deadline_ns:
            self.on_wait()
            await self.world.sleep(WAIT_INTERVAL_S)
        return result or None

    async def sleep(self, seconds: float) -> None:
        await self.within(seconds, lambda: False)

    async def wait(self, condition: Callable[[], T | None], otherwise: str, seconds: float | None = None) -> T:
        if (result := await self.within(seconds or self.limit_s, condition)) is None:
            raise TimedOut(otherwise, seconds or self.limit_s)
        return result

    def since(self, time_ns: int, *nodes: str) -> list[Poll]:
        return [poll for poll in self.polls if poll.polled >= time_ns and poll.node in nodes]

    async def refresh(self, *nodes: str, seconds: float | None = None) -> None:
        """Waits for a poll that begins after now, of these nodes or else of all that run."""
        began_ns = self.world.now()
        awaited = [node for node in nodes or self.members if node not in self.stopped]

        def is_fresh() -> bool:
            awaited[:] = [node for node in awaited if node not in self.latest or self.latest[node].sent < began_ns]
            for node in awaited:
                self.hasten(node)
            return not awaited

        if not await self.within(seconds or self.limit_s, is_fresh):
            raise TimedOut(f"{join_and(awaited)} reported no term", seconds or self.limit_s)

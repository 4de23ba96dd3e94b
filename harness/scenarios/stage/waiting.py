"""The verbs that wait for time, or for a status."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from raftstorm.checkers.raft.records import LAG_NS, Poll
from raftstorm.harness.scenarios import progress
from raftstorm.harness.scenarios.cluster import WAKE_UP_S, Nodes
from raftstorm.harness.scenarios.not_reached import TimedOut
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage.base import ARMING_S, StageBase, T, verb


class WaitingVerbs(StageBase):
    def is_overdue(self, since: int, limit_s: float) -> bool:
        """Returns True once a wait for progress should end. It goes on while overload may be the reason."""
        return self._cluster.is_overdue(since, limit_s)

    def was_overloaded(self, since: int) -> bool:
        """Returns True if the machine has stalled since this time."""
        return self._cluster.overload_since(since) is not None

    @verb
    async def sleep(self, seconds: float) -> None:
        """Waits. `election_s` is about the duration of an election."""
        if seconds >= ARMING_S:
            self.say(f"wait {seconds:.3g} s")
        await self._observer.sleep(seconds)

    @verb
    async def within(self, seconds: float, condition: Callable[[], T | None]) -> T | None:
        """Returns the first true value of `condition()`, or None after this time."""
        return await self._observer.within(seconds, _not_async(condition))

    @verb
    async def wait(self, condition: Callable[[], T | None], otherwise: str, seconds: float | None = None) -> T:
        """Returns the first true value of `condition()`. `otherwise` says what has not happened."""
        electors = self._cluster.connected_majority()
        return await self._wait_with_requests(_not_async(condition), otherwise, seconds or self.step_s, electors)

    async def _wait_with_requests(
        self, condition: Callable[[], T | None], otherwise: str, seconds: float, electors: Nodes
    ) -> T:
        """Some systems stop their timers while they are idle, and elect a leader only once a request arrives."""
        led_ns = self.now()
        deadline_ns = led_ns + seconds * 1e9
        idle_ns = max(WAKE_UP_S, 3 * self.election_s) * 1e9
        wake_ups: list[Request] = []
        while True:
            left_s = (deadline_ns - self.now()) / 1e9
            if result := await self._observer.within(min(WAKE_UP_S / 4, left_s), condition):
                return result
            if self.now() >= deadline_ns:
                has_asked = wake_ups and set(electors) == set(self._cluster.connected_majority())
                await progress.require_majority(self._cluster, wake_ups[0].sent if has_asked else self.now())
                raise TimedOut(otherwise, seconds)
            if not electors or self.leader_among(*electors) or any(write.is_ok for write in wake_ups):
                led_ns = self.now()
                wake_ups = []
            elif self.now() > led_ns + idle_ns:
                key = wake_ups[0].key if wake_ups else self._requests.new_key()
                wake_ups += self._cluster.write_to_each(electors, key)

    @verb
    async def see(
        self, node: str, shows: Callable[[Poll], object], otherwise: str, *, since: int = 0, seconds: float = 0
    ) -> Poll:
        """Waits for a status of this node that `shows` something. With `since`, it may be any from then on."""
        since = since or self[node].polled
        return await self.wait(lambda: next(filter(shows, self.since(since, node)), None), otherwise, seconds)

    @verb
    async def refresh(self, *nodes: str) -> None:
        """Waits for a new status of these nodes, or else of all members that run."""
        await self._observer.refresh(*self._check_nodes(nodes))

    @verb
    async def responds(self, node: str, seconds: float) -> bool:
        """Returns True if a node reports a new status within this time."""
        self._check_nodes([node])
        began_ns = self.now()

        def has_responded() -> bool:
            if self[node].sent >= began_ns:
                return True
            self._observer.hasten(node)
            return False

        return bool(await self._observer.within(seconds, has_responded))

    @verb
    async def look(self) -> None:
        """Keeps the cluster as it is until the statuses can prove which nodes lack a vote or an entry."""
        await self.refresh()
        await self._observer.sleep(LAG_NS / 1e9)
        await self.refresh()

    @verb
    async def glance(self) -> None:
        """Like `look`, for a state that ends with the next timeout. Most statuses are not even half as late."""
        await self._observer.sleep(LAG_NS / 2e9)
        await self.refresh()

    @verb
    async def equal_logs(self) -> None:
        """Gives the followers a moment to get the last entry."""

        def are_equal() -> bool:
            return len({(self[node].end, self[node].reached) for node in self.members}) == 1

        await self.within(self.election_s, are_equal)

    @contextmanager
    def _meanwhile(self, coroutine: Coroutine[Any, Any, None], name: str) -> Iterator[None]:
        with self._cluster.world.background() as tasks:
            tasks.spawn(coroutine, name=name)
            yield

    @contextmanager
    def polling_closely(self, node: str) -> Iterator[None]:
        """Meanwhile, each status of this node is recorded, even if it has no news."""

        async def hasten() -> None:
            while True:
                self._observer.hasten(node)
                await self._cluster.world.sleep(WAIT_INTERVAL_S)

        with self._meanwhile(hasten(), "polls"):
            yield


def _not_async(condition: Callable[[], T | None]) -> Callable[[], T | None]:
    """A coroutine is true, so an async condition would end a wait at once."""

    def checked() -> T | None:
        result = condition()
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("the condition of a wait must not be async")
        return result

    return checked

"""Keeps a session open between the polls of a node. Opening a connection costs more than the poll itself."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Generic, Protocol, TypeVar

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.world import World


class Session(Protocol):
    """It must connect again after a failure."""

    def close(self) -> None: ...


S = TypeVar("S", bound=Session)


class PollSessions(Generic[S]):
    """Implements `KeepsPollsOpen` for a system. Outside of such a period, each poll has a session of its own."""

    def __init__(self, create: Callable[[World, Node, float], S]) -> None:
        self._create = create
        self._idle: dict[World, dict[tuple[str, int, float], S]] = {}

    @contextmanager
    def kept_open(self, world: World) -> Iterator[None]:
        idle = self._idle[world] = {}
        try:
            yield
        finally:
            self._idle.pop(world, None)
            for session in idle.values():
                session.close()

    @contextmanager
    def session(self, world: World, node: Node, timeout_s: float) -> Iterator[S]:
        """Polls that overlap get different sessions, so that none waits for another."""
        key = node.host, node.port, timeout_s
        session = self._idle.get(world, {}).pop(key, None) or self._create(world, node, timeout_s)
        try:
            yield session
        except BaseException:
            session.close()
            raise
        idle = self._idle.get(world)
        if idle is None or idle.setdefault(key, session) is not session:
            session.close()

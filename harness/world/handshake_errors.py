"""Error handling for the handshake of a new connection."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from raftstorm.harness.world import Disconnected, Unreachable


class Closable(Protocol):
    def close(self) -> None: ...


@contextmanager
def handshake(connection: Closable, *failures: type[Exception]) -> Iterator[None]:
    """Closes the connection on any error.

    A disconnect or one of `failures` becomes Unreachable, since no request has been sent yet.
    """
    expected: tuple[type[Exception], ...] = (Disconnected, *failures)
    try:
        yield
    except expected as error:
        connection.close()
        raise Unreachable(str(error)) from error
    except BaseException:
        connection.close()
        raise

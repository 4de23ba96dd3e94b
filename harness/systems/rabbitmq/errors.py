"""What it means that RabbitMQ did not acknowledge an element.

The channel looks for the queue first, and returns the element if it knows of none. Then it introduces itself to the
queue's leader, once, and refuses the element if it gets no answer (`enqueue` in rabbit_fifo_client.erl). Both come
before any member is asked to store something. From then on it sends the element again, to every new leader, until it is
stored. So whatever ends the waiting (the channel or the connection is closed or breaks, or time is up), the element may
be in the queue, or may get there yet.

Elements that are taken out stay in the queue until the client acknowledges them, which it does only when it has them.
So taking out has no unknown outcome: what was not received was not removed.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from pamqp.commands import Basic, Channel, Connection
from pamqp.exceptions import CLASS_MAPPING

from raftstorm.harness.request_guard import MALFORMED as MALFORMED
from raftstorm.harness.request_guard import failure_reason
from raftstorm.harness.world import Disconnected

NOT_TAKEN: Final[Mapping[type, str]] = {
    Basic.Return: "no-such-queue",
    Basic.Nack: "no-leader",
}
"""By the answer to an element: it is not in the queue, and this send of it never will be."""


class Closed(Disconnected):
    """The server closed the channel or the connection, or said what makes no sense. `str(error)` is the reason:
    `not-found`, `internal-error`."""


def closed(closing: Channel.Close | Connection.Close) -> Closed:
    known = CLASS_MAPPING.get(closing.reply_code)
    return Closed(str(getattr(known, "name", closing.reply_code)).lower())


def reason(error: Exception, *, greeted: bool) -> str:
    """`greeted`: whether the server had opened a channel."""
    return str(error) if isinstance(error, Closed) else failure_reason(error, greeted)

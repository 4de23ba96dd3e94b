"""Says which guarantees a database's settings give up by design. `init` needs that without a driver."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

Setting = Callable[[str], str | None]

_OFF: Final = ("0", "off", "false", "no")
_ASYNCHRONOUS: Final = "If replication is asynchronous, as it is without {}, a failover may lose commits by design."


def postgres_limits(setting: Setting, is_replicated: bool) -> Iterator[str]:
    if setting("fsync") in _OFF:
        yield "With fsync off, a power failure may lose commits by design."
    if setting("synchronous_commit") in _OFF:
        yield "With synchronous_commit off, a crash may lose commits by design."
    if is_replicated and not setting("synchronous_standby_names") and setting("synchronous_mode") in (None, *_OFF):
        yield _ASYNCHRONOUS.format("consensus, synchronous_standby_names or Patroni's synchronous_mode")


def mysql_limits(setting: Setting, is_replicated: bool) -> Iterator[str]:
    if (flush := setting("innodb_flush_log_at_trx_commit")) in ("0", "2"):
        fault = "a crash" if flush == "0" else "a power failure"
        yield f"With innodb_flush_log_at_trx_commit={flush}, {fault} may lose commits by design."
    if setting("wsrep_on") not in (None, *_OFF):
        yield "Galera is not serializable across nodes: use --param level=repeatable-read."
    elif is_replicated and not setting("group_replication_group_name"):
        yield _ASYNCHRONOUS.format("consensus or semisynchronous replication")

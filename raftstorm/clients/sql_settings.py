"""Says which guarantees a database's settings give up by design. `init` needs that without a driver."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from raftstorm.checkers.limits import Limit

Setting = Callable[[str], str | None]

POSTGRES_PORTS: Final = (5432, 5433, 26257, 6432, 9999)
"""Those of PostgreSQL, YugabyteDB, CockroachDB, PgBouncer and Pgpool-II."""
MYSQL_PORTS: Final = (3306, 4000, 6033, 4006, 6446)
"""Those of MySQL, TiDB, ProxySQL, MaxScale and MySQL Router."""
WORKLOADS: Final = ("register", "set", "counter", "append", "rw-register", "bank", "claims")
OFF: Final = ("0", "off", "false", "no")
WEAKER_LEVEL: Final = "--param level=repeatable-read"
_DATA: Final = ("durability", *WORKLOADS)
_POWER: Final = ("power failure", "disk fault")


def _asynchronous(settings: str) -> Limit:
    text = f"If replication is asynchronous, as it is without consensus or {settings}, a failover may lose commits."
    return Limit(text, _DATA, ("failover",))


def postgres_limits(setting: Setting, is_replicated: bool) -> Iterator[Limit]:
    if setting("fsync") in OFF:
        yield Limit("With fsync off, a power failure may lose commits.", _DATA, _POWER)
    if setting("synchronous_commit") in OFF:
        text = "With synchronous_commit off, a crash may lose commits."
        yield Limit(text, _DATA, ("restart", *_POWER), survives_shutdown=True)
    if is_replicated and not setting("synchronous_standby_names") and setting("synchronous_mode") in (None, *OFF):
        yield _asynchronous("synchronous_standby_names, which Patroni's synchronous_mode sets")
    elif is_replicated and setting("synchronous_commit") in ("local", *OFF):
        yield _asynchronous("synchronous_commit=on")


def mysql_limits(setting: Setting, is_replicated: bool) -> Iterator[Limit]:
    if (flush := setting("innodb_flush_log_at_trx_commit")) in ("0", "2"):
        fault, faults = ("a crash", ("restart", *_POWER)) if flush == "0" else ("a power failure", _POWER)
        text = f"With innodb_flush_log_at_trx_commit={flush}, {fault} may lose commits."
        yield Limit(text, _DATA, faults, survives_shutdown=True)
    if setting("log_bin") not in (None, *OFF) and (interval := setting("sync_binlog")) not in (None, "1"):
        yield Limit(f"With a binary log and sync_binlog={interval}, a power failure may lose commits.", _DATA, _POWER)
    is_galera, is_group = setting("wsrep_on") not in (None, *OFF), bool(setting("group_replication_group_name"))
    roles = ("master", "source", "slave", "replica")
    is_semisynchronous = any(setting(f"rpl_semi_sync_{role}_enabled") in ("1", "on") for role in roles)
    if is_galera or (is_group and setting("group_replication_single_primary_mode") in OFF):
        text = f"{'Galera' if is_galera else 'Multi-primary Group Replication'} is not serializable across nodes."
        yield Limit(text, ("append", "rw-register", "claims"), withdrawal=WEAKER_LEVEL, level="read-committed")
    elif is_replicated and not is_group and not is_semisynchronous:
        yield _asynchronous("semisynchronous replication")

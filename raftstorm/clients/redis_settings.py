"""Says which faults lose data by design under a Redis server's settings. `init` needs this without redis-py."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from raftstorm.checkers.limits import Limit

PORTS: Final = (6379, 22121, 7617)
"""Those of Redis, twemproxy and Predixy."""
_DATA: Final = ("durability", "register", "set", "counter")
_LOSES: Final = "Redis loses acknowledged writes"


def expected_losses(setting: Callable[[str], str | None], is_replicated: bool) -> Iterator[Limit]:
    """`setting` returns the value of a setting, or None for its default."""
    if setting("appendonly") != "yes":
        text = f"Without `appendonly yes`, {_LOSES} when it is killed or loses power."
        yield Limit(text, _DATA, ("restart", "power failure", "disk fault"), survives_shutdown=setting("save") != "")
    elif setting("appendfsync") != "always" or setting("no-appendfsync-on-rewrite") == "yes":
        text = f"Without `appendfsync always` and `no-appendfsync-on-rewrite no`, {_LOSES} in power and disk faults."
        yield Limit(text, _DATA, ("power failure", "disk fault"))
    if setting("appendonly") == "yes" and setting("aof-load-corrupt-tail-max-size") in (None, "0"):
        text = (
            "If a power failure leaves zeros at the end of its log, Redis does not start until redis-check-aof has "
            "repaired it, unless your version has aof-load-corrupt-tail-max-size and you set it."
        )
        option = "--expected 'Crash freedom containing Bad file format'"
        yield Limit(text, ("no-crashes",), ("power failure", "disk fault"), "Bad file format", option)
    if setting("maxmemory") not in (None, "0") and setting("maxmemory-policy") not in (None, "noeviction"):
        yield Limit("This `maxmemory-policy` may evict the test's keys without any fault: set it to noeviction.")
    if is_replicated:
        yield Limit(f"Replication is asynchronous, so {_LOSES} if the primary is replaced.", _DATA, ("failover",))

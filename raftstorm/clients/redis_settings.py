"""Says which faults lose data by design under a Redis server's settings. `init` needs this without redis-py."""

from __future__ import annotations

from collections.abc import Callable, Iterator


def expected_losses(setting: Callable[[str], str | None], is_replicated: bool) -> Iterator[str]:
    """`setting` returns the value of a setting, or None for its default."""
    if setting("appendonly") != "yes":
        yield (
            "Without `appendonly yes`, Redis loses acknowledged writes in kill, restart, power and disk faults: set "
            'it, or leave those out of `nemesis` and set not_promised = ["durability"].'
        )
    elif setting("appendfsync") != "always" or setting("no-appendfsync-on-rewrite") == "yes":
        yield (
            "Without `appendfsync always` and `no-appendfsync-on-rewrite no`, Redis loses acknowledged writes in power "
            "and disk faults, and on a slow disk in a kill: set both, or leave those out of `nemesis`."
        )
    if setting("appendonly") == "yes" and setting("aof-load-corrupt-tail-max-size") in (None, "0"):
        yield (
            "If a power failure leaves zeros at the end of its log, Redis does not start until redis-check-aof has "
            "repaired it: set aof-load-corrupt-tail-max-size if your version has it, or pass "
            "--expected 'Crash freedom containing Bad file format' to a search."
        )
    if setting("maxmemory") not in (None, "0") and setting("maxmemory-policy") not in (None, "noeviction"):
        yield "This `maxmemory-policy` may evict the test's keys without any fault: set it to noeviction."
    if is_replicated:
        yield (
            "Replication is asynchronous, so a partition, kill or pause that replaces the leader can lose acknowledged "
            'writes. To test only recovery and convergence, set not_promised = ["register", "set", "counter"].'
        )

"""Which anomalies a limit of the servers' settings explains."""

import pytest

from raftstorm.clients.redis_settings import expected_losses
from raftstorm.results.analysis.cause.settings_limits import with_limits
from raftstorm.results.views.headline import headlines

LIMITS = list(expected_losses({"appendonly": "yes"}.get, is_replicated=True))


def anomaly(kind, promise, after, text="wrong"):
    return {"checker": f"{promise}: c", "kind": kind, "promise": promise, "text": text, "details": {"after": [after]}}


def limits_shown(*anomalies):
    return [each.limit for each in headlines(with_limits({"verdict": "invalid", "anomalies": anomalies}, LIMITS))]


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (anomaly("lost", "set", "power failure"), "appendfsync"),
        (anomaly("stale-read", "register", "failover"), "asynchronous"),
        (anomaly("node-failed", "no-crashes", "power failure", "Bad file format reading"), "--expected"),
        (anomaly("node-failed", "no-crashes", "power failure", "Segmentation fault"), ""),
        (anomaly("lost", "set", "restart"), ""),
        (anomaly("lost", "set", "no fault"), ""),
        (anomaly("duplicated", "set", "failover"), ""),
        (anomaly("no-recovery", "recovery", "failover"), ""),
    ],
)
def test_a_limit_explains_only_its_promises_after_its_faults(found, words):
    [shown] = limits_shown(found)
    assert words in shown
    assert shown in ["", *map(str, LIMITS)]
    assert bool(shown) == bool(words)


def test_a_run_lists_what_a_limit_explains_last():
    shown = limits_shown(anomaly("lost", "set", "failover"), anomaly("stale-read", "register", "restart", "old"))
    assert [*map(bool, shown)] == [False, True]

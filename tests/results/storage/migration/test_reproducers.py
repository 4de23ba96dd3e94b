"""Reproducers from earlier releases."""

import pytest

from raftstorm.results.storage.migration.reproducers import FORMAT, migrate_reproducer, options_to_digest

OUTAGE = {"sighting": {"failure": {"kind": "no-recovery"}}, "fingerprint": {"test": "1"}}
ONLY_RESTART = {"final-restart": True, "nemesis": "none"}
SPLIT = {"scenarios": ["crash-around-snapshot"], "fingerprint": {"test": "1", "client": "2"}, "build": {}}


def migrated(content, release="0.15.0", run=None):
    return migrate_reproducer(content, f"# A schedule of format 1, written by raftstorm {release}", lambda: run or {})


@pytest.mark.parametrize(
    ("content", "power_loss"),
    [
        (ONLY_RESTART | {"reproduces": {}}, False),
        (ONLY_RESTART | {"reproduces": {}, "final-power-loss": True}, True),
        (ONLY_RESTART | {"reproduces": {}, "nemesis": ["kill"]}, None),
        (ONLY_RESTART | {"reproduces": {"format": FORMAT}}, None),
        (ONLY_RESTART, None),
    ],
)
def test_a_final_restart_without_faults_was_a_kill(content, power_loss):
    assert migrated(content).get("final-power-loss") is power_loss


@pytest.mark.parametrize(
    ("release", "run", "timeout"),
    [
        ("0.10.0", {}, 0),
        ("0.10.0", {"options": {"failover-timeout": 0}}, 0),
        ("0.10.0", {"options": {}}, None),
        ("0.11.0", {}, None),
    ],
)
def test_an_outage_may_have_implied_a_failover(release, run, timeout):
    assert migrated({"reproduces": OUTAGE}, release, run).get("failover-timeout") == timeout


def test_the_failing_build_comes_from_the_reproducers_own_run():
    run = {"reproduces": OUTAGE, "images": {"db": {"id": "sha256:1"}}}
    assert migrated({"reproduces": OUTAGE}, run=run)["reproduces"]["build"] == run
    assert "build" not in migrated({"reproduces": OUTAGE | {"fingerprint": {}}}, run=run)["reproduces"]


@pytest.mark.parametrize(
    ("nemesis", "is_split", "parts"),
    [
        (["power", "packets"], False, ["crash-during-snapshot"]),
        (["power"], False, []),
        (["power", "packets"], True, []),
    ],
)
def test_a_scenario_that_was_split_needs_the_parts_that_it_played(nemesis, is_split, parts):
    table = SPLIT | {"is_split": is_split}
    content = migrated({"scenario": ["crash-around-snapshot"], "nemesis": nemesis, "reproduces": table})
    assert content["scenario"] == content["reproduces"]["scenarios"] == ["crash-around-snapshot", *parts]
    assert content["reproduces"]["fingerprint"] == {"test": "" if parts else "1", "client": "2"}


@pytest.mark.parametrize(
    ("options", "hashed"),
    [
        ({"guarantee": "serializable", "rate": 8}, {"expect": "serializable", "rate": 8}),
        ({"failover-timeout": 0, "final-power-loss": False}, {}),
        ({"failover-timeout": 5, "final-power-loss": True}, {"failover-timeout": 5, "final-power-loss": True}),
    ],
)
def test_the_digest_of_a_test_stays_the_same(options, hashed):
    assert options_to_digest(options) == hashed

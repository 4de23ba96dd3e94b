"""Tests option defaults, precedence and validation messages."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.plugins.system import Traits
from raftstorm.harness.run.planning import build_experiment, prepare_plan, read_plan
from raftstorm.harness.run.resolution import skipped_faults
from raftstorm.harness.systems.raft.system import SYSTEM as RAFT

EVERY_KIND = {
    "clock",
    "cpu",
    "disk",
    "reset",
    "kill",
    "membership",
    "packets",
    "memory",
    "partition",
    "pause",
    "power",
    "restart",
    "terminate",
}
"""Docker supports every default fault; the others must be requested by name."""


def test_defaults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuse_check, "is_missing", lambda: False)
    experiment = build_experiment()
    assert experiment.workload == (
        "register",
        "follower-reads",
        "lease-reads",
        "leases",
        "sessions",
        *RAFT.episode_workloads,
    )
    assert set(experiment.nemesis) == {"partition", "kill", "power", "pause", "clock"}
    assert set(build_experiment({"nemesis": "all"}).nemesis) == EVERY_KIND
    simulated = build_experiment({"cluster": "sim"})
    assert simulated.swarm
    assert simulated.nemesis == build_experiment({"cluster": "sim", "nemesis": "all"}).nemesis
    assert set(simulated.nemesis) == EVERY_KIND - {"cpu", "memory", "reset", "terminate"} | {"trigger"}
    assert (experiment.nodes, experiment.processes, experiment.time_limit) == (5, 10, 30.0)


def test_a_single_node_gets_no_faults_between_nodes_unless_they_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuse_check, "is_missing", lambda: False)
    assert set(build_experiment({"nodes": 1}).nemesis) == {"kill", "power", "pause", "clock"}
    assert {"partition", "packets", "membership"}.isdisjoint(build_experiment({"nodes": 1, "nemesis": "all"}).nemesis)
    assert build_experiment({"nodes": 1, "nemesis": "partition"}).nemesis == ("partition",)


def test_without_fuse_power_and_disk_faults_are_left_out_or_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuse_check, "is_missing", lambda: True)
    everything = read_plan({"nemesis": "all"})
    assert set(everything.kinds) == EVERY_KIND - {"disk", "power"}
    assert skipped_faults(everything) == {fuse_check.MISSING: ["disk", "power"]}
    assert skipped_faults(read_plan({"nemesis": "kill"})) == {}
    assert not everything.faulty_disks
    with pytest.raises(BadInput, match=r"--cluster docker cannot do power faults here: there is no /dev/fuse on this"):
        build_experiment({"nemesis": "kill,power"})
    assert "power" in build_experiment({"cluster": "sim"}).nemesis


def test_faulty_disks_are_used_only_when_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuse_check, "is_missing", lambda: False)
    assert [read_plan({"nemesis": kinds}).faulty_disks for kinds in ("kill", "power", "disk,kill")] == [
        False,
        True,
        True,
    ]
    assert skipped_faults(read_plan({"nemesis": "all"})) == {}
    assert [read_plan({"interactive": True, "cluster": name}).faulty_disks for name in ("docker", "local")] == [
        True,
        False,
    ]


def test_fuse_detection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///var/run/docker.sock")
    assert (fuse_check.is_missing("/dev/null"), fuse_check.is_missing("/dev/no-such-device")) == (False, True)
    monkeypatch.setenv("DOCKER_HOST", "tcp://10.0.0.9:2376")
    assert not fuse_check.is_missing("/dev/no-such-device"), "that machine is not seen from here"


def test_flags_win_over_the_file(tmp_path: Path) -> None:
    file = tmp_path / "nightly.toml"
    file.write_text('workload = ["register"]\ntime_limit = 120\nnodes = 3\n')
    experiment = build_experiment(load_file(str(file)), {"nodes": 7})
    assert (experiment.workload, experiment.time_limit, experiment.nodes) == (("register",), 120.0, 7)


@pytest.mark.parametrize(
    ("options", "added"),
    [
        ({}, ("lease-reads", "leases", "sessions")),
        ({"read-mode": "linearizable"}, ("leases", "sessions")),
        ({"system": "etcd"}, ("leases",)),
        ({"nemesis": "partition,kill"}, ()),
        ({"time-limit": 10}, ()),
        ({"rate": 20}, ()),
        ({"workload": "register,follower-reads"}, ()),
        ({"cluster": "sim", "nemesis": "usual"}, ()),  # a swarm
    ],
)
def test_clock_faults_add_the_workloads_that_use_clocks(options: dict[str, Any], added: tuple[str, ...]) -> None:
    experiment = build_experiment({"nemesis": "partition,clock", **options})
    assert experiment.workload == ("register", "follower-reads", *added)


def test_the_command_of_a_run_with_clock_faults_keeps_its_workloads() -> None:
    """A night starts its runs with such flags."""
    experiment = build_experiment({"nemesis": "clock", "workload": "register,follower-reads"})
    settings = "--node-settings snapshot_every_entries=40,trailing_entries=10"
    assert run_command(experiment) == f"raftstorm run --workload register,follower-reads --nemesis clock {settings}"
    assert run_command(build_experiment({"nemesis": "kill"})) == f"raftstorm run --nemesis kill {settings}"


def test_the_bundled_node_gets_settings_for_episodes_and_the_users_win() -> None:
    config = read_plan({"node-settings": "trailing_entries=3"}).system_options["config"]
    assert config == {"snapshot_every_entries": 40, "trailing_entries": 3}
    assert read_plan({"nemesis-interval": 5}).system_options["config"] == {}
    assert read_plan({"system": "etcd"}).system_options["config"] == {}
    with pytest.raises(BadInput, match="no node setting named 'nonsense'"):
        prepare_plan({"cluster": "local", "node-settings": "nonsense=1"})


def test_all_workloads_are_those_that_the_system_can_run() -> None:
    """The workload that demonstrates the limits of locks is excluded, and so are Maelstrom's duplicates."""
    excluded = ("mutex", "lease-reads", "watch", "stream", "lin-kv", "txn-list-append", "txn-rw-register")
    assert build_experiment({"workload": "all"}).workload == tuple(
        name for name in plugins.names("workload") if name not in excluded
    )
    of_etcd = build_experiment({"workload": "all", "system": "etcd"}).workload
    assert {"register", "leases", "append", "watch"} <= set(of_etcd)
    assert not {"queue", "counter", "sessions", "mutex"} & set(of_etcd)


@pytest.mark.parametrize(("option", "kinds"), [("none", ()), ("kill,pause,kill", ("kill", "pause"))])
def test_nemesis(option: str, kinds: tuple[str, ...]) -> None:
    assert build_experiment({"nemesis": option}).nemesis == kinds


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        ({"workload": "registre"}, r"no workload named 'registre': did you mean 'register'\?"),
        ({"nemesis": "partitions"}, r"no fault named 'partitions': did you mean 'partition'\?"),
        ({"nemesis": "all,kill"}, "takes either one of all, usual, none, or a list of these kinds"),
        ({"workload": "all,regster"}, "did you mean 'register'"),
        ({"workload": ""}, "No workload is selected"),
        ({"schedule-shape": "swizzle"}, r"did you mean 'swizzled'\?"),
        ({"read-mode": "linear"}, "no read mode named 'linear'"),
        ({"check-reads-as": "linear"}, "no read mode named 'linear'"),
        ({"system": "rafd"}, r"did you mean 'raft'\?"),
        ({"nodes": 0}, "--nodes takes 1 to"),
        ({"nodes": 99}, "--nodes takes 1 to"),
        ({"nodes": "five"}, "'nodes' must be an integer, not a string"),
        ({"concurrency": "0"}, "Invalid concurrency"),
        ({"concurrency": "two"}, "Invalid concurrency"),
        ({"time-limit": 0}, "--time-limit takes 1 s or more"),
        ({"time-limit": float("nan")}, "--time-limit takes 1 s or more"),
        ({"time-limit": 1e9}, "--time-limit takes less than 10,000,000 s"),
        ({"max-outage": 1e9}, "--max-outage takes less than 10,000,000 s"),
        ({"rate": -1}, "--rate takes 0 or more, not -1"),
        ({"max-outage": 0}, "--max-outage takes more than 0 s"),
        ({"max-recovery": float("nan")}, "--max-recovery takes more than 0 s"),
        ({"min-availability": 101}, "--min-availability takes 0 to 100 percent"),
        ({"drift-bound": 20}, "--drift-bound only applies to drifting clocks: add --drift"),
        ({"drift": 30, "drift-bound": 100}, "--drift-bound takes 0 to less than 100 percent"),
        ({"drift": 0.5}, "--drift takes 0, or 1 to 50 percent"),
        (
            {"drift": 5, "nemesis": "clock"},
            "A run with --drift cannot do clock faults: a drifting server",
        ),
        ({"drift": 5, "system": "etcd"}, "--system etcd does not support --drift"),
        ({"keys": 0}, "--keys takes 1 or more"),
        ({"node-source": "/nowhere/at/all"}, "is not a directory"),
        ({"workload": ["register", "register"]}, "named twice"),
    ],
)
def test_invalid_options(options: dict[str, Any], sentence: str) -> None:
    with pytest.raises(BadInput, match=sentence):
        build_experiment(options)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("nodes = \nkeys = 3\n", "line 1"),
        ("keys = 3\nnodes = = 3\n", "line 2"),
        ("node = 3\n", r"unknown option 'node': did you mean 'nodes'\?"),
    ],
)
def test_invalid_files(tmp_path: Path, text: str, sentence: str) -> None:
    file = tmp_path / "bad.toml"
    file.write_text(text)
    with pytest.raises(BadInput, match=sentence):
        load_file(str(file))


def test_missing_file() -> None:
    with pytest.raises(BadInput, match="cannot be read: No such file"):
        load_file("/nowhere/nightly.toml")


def test_drift_excludes_clock_faults_except_in_the_simulator(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuse_check, "is_missing", lambda: False)
    drifting = read_plan({"drift": 5, "seed": 3})
    assert set(drifting.experiment.nemesis) == {"partition", "kill", "power", "pause"}
    assert sorted(drifting.clock_rates.values()) == [0.95, 0.95, 1.05, 1.05, 1.05]
    assert read_plan({"drift": 30, "drift-bound": 50}).system_options["config"]["clock_drift_bound"] == 0.5
    assert read_plan({"drift": 5, "nemesis": "clock", "cluster": "sim"}).clock_rates == {}
    assert read_plan({"drift": 0, "nemesis": "clock"}).clock_rates == {}


def test_a_system_whose_members_cannot_change(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has every other kind of fault, and no nodes that leave."""
    fixed, load = SimpleNamespace(unsupported={}, read_modes=()), plugins.load
    monkeypatch.setattr(plugins, "load", lambda kind, name: fixed if kind == "system" else load(kind, name))
    monkeypatch.setattr(fuse_check, "is_missing", lambda: False)
    assert set(build_experiment({"nemesis": "all"}).nemesis) == EVERY_KIND - {"membership"}
    with pytest.raises(BadInput, match="--system raft cannot do membership faults: it does not support"):
        build_experiment({"nemesis": "membership"})


@pytest.mark.parametrize(
    ("drift", "bound", "share"),
    [(None, None, 0.9), (5.0, None, 0.9), (11.0, None, 0.9), (12.0, None, None), (40.0, 60.0, 0.4), (40.0, 20.0, None)],
)
def test_lease_duration_is_checked_only_within_the_drift_bound(
    drift: float | None, bound: float | None, share: float | None
) -> None:
    """Beyond the bound, lease duration is not checked: 1 / 1.11 is just above nine tenths."""
    experiment = build_experiment({"cluster": "sim", "drift": drift, "drift-bound": bound})
    assert experiment.workload_options(Traits()).lease_share == (None if share is None else pytest.approx(share))

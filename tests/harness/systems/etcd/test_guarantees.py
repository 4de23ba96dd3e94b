"""Complete etcd runs are valid where etcd gives a guarantee, and invalid where it does not."""

from __future__ import annotations

import json
import platform
import subprocess
from collections.abc import Callable
from pathlib import Path
from shutil import which
from typing import Any

import pytest

from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.variant_subset import restrict_variants
from tests.command import command
from tests.end_to_end.conformance.checks import every_variant
from tests.end_to_end.conformance.sites import NAMES, Site, on_one_local
from tests.paths import ROOT

pytestmark = pytest.mark.processes
here = pytest.mark.skipif(
    platform.system() != "Linux" or which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)"
)


Run = Callable[..., tuple[int, dict[str, Any]]]


@pytest.fixture
def run(name: str, in_tmp_path: None, capsys: pytest.CaptureFixture[str]) -> Run:
    """Run etcd, and return the exit code and the verdict."""

    def do(*arguments: str, cluster: str = "local") -> tuple[int, dict[str, Any]]:
        where = ["--system", "etcd", "--cluster", cluster, "--nodes", "3", "--rate", "120"]
        code = command("run", *where, "--seed", "1", "--name", name, "--json", *arguments)
        out, err = capsys.readouterr()
        assert out, err
        return code, json.loads(out.splitlines()[-1])

    return do


SCHEDULE = """
[[fault]]
at = 4.0
for = 4.0
kind = "partition"
variant = "isolate-leader"

[[fault]]
at = 9.0
for = 2.0
kind = "kill"
nodes = ["n2"]
"""
"""These faults leave a majority, so that even a busy machine completes enough operations."""

CUT_OFF = """
[[fault]]
at = 0.5
for = 1.0
kind = "partition"
variant = "isolate-one"
begin_when = {all_nodes = true, writes = 10, timeout = 60}
end_when = {writes = 60, timeout = 60}
"""

CHANGES = {"membership": ("leader", "followers", "hand-over"), "replacements": ("leader",)}


@pytest.mark.slow
@here
def test_etcd_keeps_its_guarantees(tmp_path: Path, run: Run) -> None:
    (tmp_path / "story.toml").write_text(SCHEDULE)
    workloads = ["--workload", "register,follower-reads,append,rw-register,set,lock,leases,watch"]
    few = ["--concurrency", "1n"]  # few clients pass locks around faster
    code, verdict = run(*workloads, *few, "--schedule", "story.toml", "--time-limit", "16")
    assert (code, verdict["verdict"]) == (0, "valid"), verdict["anomalies"] or verdict["checkers"]
    assert all(fault["effective"] == fault["lifted"] > 0 for fault in verdict["faults"])


@here
def test_serializable_reads_are_not_linearizable(tmp_path: Path, run: Run) -> None:
    """An isolated follower keeps serving them."""
    (tmp_path / "story.toml").write_text(CUT_OFF)
    reads = ["--read-mode", "stale", "--check-reads-as", "linearizable", "--workload", "register"]
    code, verdict = run(*reads, "--schedule", "story.toml", "--time-limit", "180")
    assert (code, verdict["verdict"]) == (1, "invalid")
    stale = [anomaly for anomaly in verdict["anomalies"] if anomaly["kind"] == "stale-read"]
    assert stale
    assert stale[0]["operations"]


async def changes(site: Site) -> None:
    for kind in restrict_variants(load_kinds(["membership", "replace"]), CHANGES).values():
        await every_variant(kind)(site)


@pytest.mark.slow
@here
def test_members_are_removed_and_added_back() -> None:
    with on_one_local(system="etcd", names=NAMES[:3], faulty_disks=False) as do:
        do(changes)


@pytest.mark.slow
@here
def test_lock_without_fencing_is_not_exclusive(run: Run) -> None:
    """The holder's node is paused for longer than the lease."""
    story = str(ROOT / "docs/findings/etcd/held-by-two.toml")
    code, verdict = run("--workload", "mutex", "--schedule", story, "--time-limit", "16")
    assert (code, verdict["verdict"]) == (1, "invalid")
    assert [anomaly["kind"] for anomaly in verdict["anomalies"]] == ["two-holders"]


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.usefixtures("node_image")
def test_in_containers(tmp_path: Path, run: Run) -> None:
    (tmp_path / "story.toml").write_text('[[fault]]\nat = 2\nfor = 2\nkind = "partition"\nvariant = "isolate-leader"\n')
    code, verdict = run("--schedule", "story.toml", "--time-limit", "8", cluster="docker")
    assert (code, verdict["verdict"]) == (0, "valid"), verdict["anomalies"] or verdict["checkers"]
    assert [(fault["kind"], fault["effective"], fault["lifted"]) for fault in verdict["faults"]] == [
        ("partition", 1, 1)
    ]


@pytest.mark.slow
@here
def test_a_lease_expires_late_if_the_leaders_clock_is_set_back(tmp_path: Path, run: Run) -> None:
    """Etcd 3.4 orders its leases by the wall clock (etcd-io/etcd 12291)."""
    version = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=True).stdout
    if "Version: 3.4." not in version:
        pytest.skip("later releases have the fix")
    (tmp_path / "back.toml").write_text(
        '[[fault]]\nat = 3\nfor = 12\nkind = "clock"\nnodes = ["leader"]\noffset_s = -30'
    )
    code, verdict = run("--workload=leases", "--schedule=back.toml", "--time-limit=16", "--keys=16", "--concurrency=32")
    assert (code, {anomaly["kind"] for anomaly in verdict["anomalies"]}) == (1, {"lease-expired-late"})

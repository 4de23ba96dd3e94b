"""Real runs of a system whose second role has no client."""

import json
import re
import shutil
import sys

import pytest

from raftstorm.harness.doctor.cluster import recommend_limits
from raftstorm.testing import Cluster
from tests.command import RUN_NAME
from tests.end_to_end.processes import run, wait
from tests.harness.systems.custom import two_tiers

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")


@pytest.fixture(autouse=True)
def system_file(tmp_path):
    shutil.copy(two_tiers.__file__, tmp_path / "system.py")


def count_writes(history, node):
    events = map(json.loads, history.read_text().split("\n")[:-1])  # the last line may be incomplete
    return sum((event["f"], event["type"], event.get("node")) == ("write", "ok", node) for event in events)


@pytest.mark.processes
def test_faults_hit_each_role_and_only_the_replicas_fail_over(tmp_path):
    options = {"system": "system.py", "cluster": "local", "nodes": 3, "concurrency": 6, "final_restart": False}
    options["rate"] = 40
    cluster = Cluster(tmp_path / RUN_NAME, options, tmp_path, print)
    try:
        cluster.wait_until_up()
        old = cluster.wait_leader()
        cluster.isolate("leader", hold=True)
        new = cluster.wait_leader(other_than=old)
        assert {old, new} == {"n1", "n2"}
        history = cluster.folder / "history.jsonl"
        before = count_writes(history, new)
        wait(lambda: count_writes(history, new) > before + options["concurrency"], "writes through the new leader")
        cluster.undo()
        for kind, *words in (["kill", "lock"], ["pause", "one@lock"], ["clock", "lock", "5s"]):
            assert cluster.fault(kind, *words, hold=True)["targets"] == ["n3"]
            cluster.undo()
        verdict = cluster.stop()
    finally:
        cluster.close()
    (availability,) = [result for result in verdict["checkers"] if result["checker"] == "availability"]
    (failover,) = availability["details"]["failovers"]
    assert failover["leader"] == old
    assert failover["failover_ms"] > 0
    assert '"title":"role: lock"' in (tmp_path / f"{RUN_NAME}/report.html").read_text()


@pytest.mark.slow
@pytest.mark.processes
def test_doctor_shows_the_roles_and_measures_a_failover(tmp_path):
    options = ["--system=system.py", "--cluster=local", "--nodes=3", "--nemesis=kill", "--json"]
    _, out, err = run(tmp_path, "doctor", *options)
    assert re.search(r"^n3 +lock +- +yes$", err, re.MULTILINE)
    found = {row["item"]: row["found"] for row in json.loads(out)["checks"] if row["ok"]}
    assert found["node n3"] == "is supporting"
    assert found["kill fault on lock"] == "took effect on n3 and was healed"
    seconds = re.fullmatch(r"(\S+) s after n\d was isolated; use --time-limit \d+, .*", found["failover"])
    assert float(seconds[1]) > two_tiers.LEASE_S / 2


@pytest.mark.parametrize(("failover_s", "limits"), [(0.3, (30, 20)), (7.0, (150, 30)), (30.0, (600, 120))])
def test_the_recommended_limits_follow_the_failover_time(failover_s, limits):
    assert recommend_limits(failover_s) == limits

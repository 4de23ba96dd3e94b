"""Faults between clients and servers, in whole runs of a driver that retries."""

import sys

import pytest

from tests.end_to_end.processes import MAIN, finish, start
from tests.harness.systems.custom import retrying

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
]
ON_ANY_MACHINE = f"""
from raftstorm.results.analysis.cause import hypotheses
from tests.main_phase import extend_main_phase
hypotheses.TIME_LIMIT_S = 120  # a slow machine must finish the search for a cause too
extend_main_phase()
{MAIN}
"""
SCHEDULE = """
[[fault]]
at = 0
for = 0.1
kind = "client-network"
shape = "drop-responses"
nodes = ["n1"]
probability = 0.2
end_when = {writes = 40, timeout = 30}
"""


@pytest.mark.parametrize(("request_ids", "exit_code"), [("false", 1), ("true", 0)])
def test_lost_responses_expose_a_retry_without_a_request_id(tmp_path, request_ids, exit_code):
    (tmp_path / "faults.toml").write_text(SCHEDULE)
    options = ["--cluster=local", "--nodes=1", "--concurrency=4", "--time-limit=3", "--schedule=faults.toml"]
    options += [
        "--rate=40",
        "--keys=1",
        "--seed=1",
        f"--system={retrying.__file__}",
        f"--param=request_ids={request_ids}",
    ]
    code, out, err = finish(start(tmp_path, "run", *options, program=ON_ANY_MACHINE))
    assert code == exit_code, out + err
    (verdict,) = tmp_path.glob("results/runs/2*/verdict.json")
    assert ("applied-twice" in verdict.read_text()) == (exit_code == 1)

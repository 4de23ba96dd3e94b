"""The check at the end of a run on real nodes."""

import sys

import pytest

from tests.end_to_end.processes import MAIN, finish, start

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs the local backend")]
CHECKER_WITH_A_LOOP = """
import asyncio
from raftstorm.checkers.raft.node_traces import ElectionSafety

def check(*arguments, check=ElectionSafety.check):
    print(asyncio.run(asyncio.sleep(0, "the checker's loop has run")))
    return check(*arguments)

ElectionSafety.check = check
"""


def test_a_checker_may_run_an_event_loop_of_its_own(tmp_path):
    options = ["--cluster=local", "--nodes=1", "--nemesis=none", "--time-limit=1"]
    _, out, err = finish(start(tmp_path, "run", *options, program=CHECKER_WITH_A_LOOP + MAIN))
    assert "the checker's loop has run" in out, out + err

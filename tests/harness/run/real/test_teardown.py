"""The removal of a cluster that has stayed up during the check."""

import sys

import pytest

from tests.end_to_end.processes import MAIN, finish, start

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs the local backend")]
SIGNAL_DURING_TEARDOWN = """
import contextlib, signal
from raftstorm.harness.run.real import testbed

class Teardown(contextlib.AsyncExitStack):
    async def aclose(self):
        if not self._exit_callbacks:
            return
        signal.raise_signal(signal.SIGTERM)
        await super().aclose()
        print("the cluster is gone")

testbed.AsyncExitStack = Teardown
"""


def test_sigterm_lets_the_teardown_finish_and_starts_no_further_run(tmp_path):
    options = ["--cluster=local", "--nodes=1", "--nemesis=none", "--time-limit=1", "--runs=2"]
    _, out, err = finish(start(tmp_path, "run", *options, program=SIGNAL_DURING_TEARDOWN + MAIN))
    assert out.count("the cluster is gone") == 1, out + err

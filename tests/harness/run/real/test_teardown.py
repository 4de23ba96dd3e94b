"""The removal of a cluster that has stayed up during the check."""

import sys

import pytest

from tests.end_to_end.processes import MAIN, finish, start

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs the local backend")]
SIGNAL_DURING_TEARDOWN = """
import signal
from raftstorm.harness.run.real import deploy

async def tear_down(*arguments, tear_down=deploy._tear_down, **options):
    signal.raise_signal(signal.SIGTERM)
    await tear_down(*arguments, **options)
    print("the cluster is gone")

deploy._tear_down = tear_down
"""


def test_sigterm_lets_the_teardown_finish_and_starts_no_further_run(tmp_path):
    options = ["--cluster=local", "--nodes=1", "--nemesis=none", "--time-limit=1", "--runs=2"]
    _, out, err = finish(start(tmp_path, "run", *options, program=SIGNAL_DURING_TEARDOWN + MAIN))
    assert out.count("the cluster is gone") == 1, out + err

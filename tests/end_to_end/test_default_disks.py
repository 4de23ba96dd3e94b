"""The default power loss on a real faulty disk. tests/harness/run/test_default_power.py has the other cases."""

import pytest

from tests.command import RUN_NAME
from tests.end_to_end import file_server
from tests.harness.nemesis.test_disks_on_nodes import needs_faulty_disks
from tests.harness.systems.custom.fake_file import verdict_of

pytestmark = [
    pytest.mark.processes,
    pytest.mark.usefixtures("in_tmp_path"),
    needs_faulty_disks,
]


@pytest.mark.parametrize(
    ("quirk", "expected_code", "starts_again"),
    [
        ("never-syncs", 1, False),
        ("xattr-at-start", 0, True),
        pytest.param("xattr-in-write", 0, True, marks=pytest.mark.slow),
        pytest.param("none", 0, False, marks=pytest.mark.slow),
    ],
)
def test_a_final_restart_cuts_the_power_if_the_server_can_use_the_disk(quirk, expected_code, starts_again):
    options = ["--cluster=local", "--nodes=1", "--nemesis=none", "--final-restart", "--time-limit=2", "--json"]
    code, _, err = verdict_of(
        "run", f"--system={file_server.__file__}", f"--param=quirk={quirk}", f"--name={RUN_NAME}", *options
    )
    is_qualified = "only process kills were tested" in " ".join(err.split())
    assert (code, "starting again" in err, is_qualified) == (expected_code, starts_again, starts_again), err


@pytest.mark.parametrize(("quirk", "reason"), [("syncfs", None), ("data-elsewhere", "/elsewhere/")])
def test_durability_is_held_outright_only_for_data_that_was_on_the_faulty_disk(quirk, reason):
    options = ["--cluster=local", "--nodes=1", "--nemesis=none", "--final-restart", "--time-limit=1", "--json"]
    code, verdict, err = verdict_of(
        "run", f"--system={file_server.__file__}", f"--param=quirk={quirk}", f"--name={RUN_NAME}", *options
    )
    [durability] = (each for each in verdict["promises"] if each["name"] == "durability")
    assert (code, durability["outcome"]) == (0, "held"), err
    assert reason in durability["reason"] if reason else not durability.get("reason")

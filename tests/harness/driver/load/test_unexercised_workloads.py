"""A workload's promise is held only if the workload has met the faults."""

from pathlib import Path

import pytest

from tests.harness.scenarios import virtual_textbook
from tests.harness.systems.custom.fake_file import RUN, verdict_of, write_fake

pytestmark = pytest.mark.virtual_time

WITH_IDS = """
from itertools import count
from tests.harness.scenarios import virtual_textbook

IDS = count()

class Node(virtual_textbook.Textbook):
    def generate(self):
        return next(IDS)

SYSTEM = virtual_textbook.TextbookSystem(Node)
"""


def record(verdict, name):
    return next((each["outcome"], each.get("reason", "")) for each in verdict["promises"] if each["name"] == name)


def test_scenarios_check_only_the_workload_that_they_use(monkeypatch):
    virtual_textbook.use_textbook_backend(monkeypatch)
    Path("system.py").write_text(WITH_IDS)
    cluster = "--system=system.py", "--cluster=local", "--nodes=3"
    options = "--workload=register,unique-ids", "--scenario=short-stale-log", "--runs=1", "--json"
    code, verdict, _ = verdict_of("run", *cluster, *options)
    assert (code, record(verdict, "register")) == (0, ("held", ""))
    assert record(verdict, "unique-ids") == ("not checked", "it ran only without faults")


@pytest.mark.parametrize(
    ("idle_from_s", "expected"),
    [
        (0, ("not checked", "it ran only without faults")),
        (1, ("held", "it ran only without faults")),
        (2.5, ("held", "")),
    ],
)
def test_a_schedule_may_keep_the_load_from_the_faults(idle_from_s, expected):
    write_fake()
    loads = "".join(f"[[load]]\nat = {at_s}\nper_second = {rate}\n" for at_s, rate in ((idle_from_s, 0), (4, 100)))
    Path("pause.toml").write_text(f'[[fault]]\nat = 2\nfor = 1\nkind = "pause"\nnodes = ["n1"]\n{loads}')
    _, verdict, _ = verdict_of(*RUN, "--schedule=pause.toml", "--time-limit=6")
    assert record(verdict, "register") == expected

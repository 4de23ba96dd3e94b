"""A lease service that has become slower than its leases, in complete runs."""

from pathlib import Path

import pytest

from tests.harness.systems.custom.fake_file import SYSTEM, verdict_of

pytestmark = pytest.mark.virtual_time

SOURCE = """
import time
from raftstorm.client import Refused
from tests.virtual_time import FakeClient, FakeSystem

STATE, HELD = {{"token": 0}}, {{}}

class Leases(FakeClient):
    def is_late(self):
        self.machine()
        return time.monotonic() >= STATE.setdefault("began", time.monotonic()) + 6

    def acquire(self, key):
        return self.acquire_for(key, 10**6)

    def acquire_for(self, key, seconds):
        time.sleep({delay_s} * self.is_late())
        if HELD.get(key, (None, 0))[1] > time.monotonic():
            raise Refused("held")
        STATE["token"] += 1
        HELD[key] = STATE["token"], time.monotonic() + seconds
        return STATE["token"]

    def release(self, key, token):
        time.sleep({delay_s} * self.is_late())
        holder, until = HELD.get(key, (None, 0))
        if holder != token or until <= time.monotonic() or ({never_releases} and self.is_late()):
            raise Refused("not-held")
        del HELD[key]

SYSTEM = FakeSystem(Leases)
"""


@pytest.mark.parametrize(
    ("workload", "delay_s", "never_releases", "recovery"),
    [("leases", 1.1, False, "held"), ("leases", 0, True, "violated"), ("lock", 1.1, True, "violated")],
)
def test_only_a_lease_that_may_have_expired_need_not_be_released(workload, delay_s, never_releases, recovery):
    Path("system.py").write_text(SOURCE.format(delay_s=delay_s, never_releases=never_releases))
    Path("pause.toml").write_text('[[fault]]\nat = 4\nfor = 3\nkind = "pause"\nnodes = ["n1"]\n')
    options = f"--workload={workload}", "--schedule=pause.toml", "--time-limit=10", "--json"
    code, verdict, err = verdict_of("run", *SYSTEM, *options)
    outcomes = {each["name"]: each["outcome"] for each in verdict["promises"]}
    assert (code, outcomes["recovery"]) == (never_releases, recovery), err

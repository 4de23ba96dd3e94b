"""`raftstorm doctor` judges a client under a settled leader, and says what to change."""

import pytest

from tests.command import command_output
from tests.harness.systems.custom.fake_file import SYSTEM, write_fake

pytestmark = pytest.mark.virtual_time

ELECTIONS = """
from raftstorm.client import NotLeader, Status

def age_s(machine):
    return time.monotonic() - machine.booted_s

def read(self, key):
    machine = self.machine()
    if {rejects}:
        machine.has_rejected = True
        raise NotLeader
    return machine.memory.get(key)

def status(self):
    machine = self.machine()
    return Status(role="leader", term={term})

Store.read, Store.status = read, status
"""


def doctor():
    code, out, _ = command_output("doctor", *SYSTEM, "--nemesis=none")
    return code, " ".join(out.split())


def write_elections(term, rejects):
    boot = "machine.booted_s, machine.has_rejected = time.monotonic(), False"
    write_fake(ELECTIONS.format(term=term, rejects=rejects), on_boot=boot)


def test_the_first_elections_are_not_blamed_on_the_client():
    write_elections(term="1 + min(4, int(age_s(machine)))", rejects="age_s(machine) < 4.5")
    code, out = doctor()
    assert code == 0, out


def test_a_leader_that_never_settles_is_a_warning():
    write_elections(term="1 + int(age_s(machine))", rejects="False")
    code, out = doctor()
    assert (code, "no leader lasted" in out) == (0, True), out


@pytest.mark.parametrize(
    ("term", "hint"), [("1 + machine.has_rejected", "the leader changed meanwhile"), ("1", "make status() return")]
)
def test_a_rejection_is_explained_by_whether_the_leader_has_changed(term, hint):
    write_elections(term=term, rejects="True")
    code, out = doctor()
    assert (code, hint in out) == (3, True), out


@pytest.mark.parametrize(
    ("result", "hint"),
    [
        ("memory.get(key, 0)", "return None if there is nothing there"),
        ("memory.get(key) and 1", "ask for the strongest consistency level"),
    ],
)
def test_a_wrong_result_has_a_remedy(result, hint):
    write_fake(f"def read(self, key):\n    memory = self.machine().memory\n    return {result}\nStore.read = read")
    code, out = doctor()
    assert (code, hint in out) == (3, True), out


FIXED_LEADER = """
Store.status = lambda self: "leader" if self.node.name == "n1" else "follower"
"""


def test_a_missing_failover_is_a_warning():
    write_fake(FIXED_LEADER)
    _, out, _ = command_output("doctor", *SYSTEM, "--nodes=3", "--nemesis=kill")
    assert "warning failover no other node led within 60 s" in " ".join(out.split())

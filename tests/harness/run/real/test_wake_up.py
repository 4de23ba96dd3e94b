"""Every wait for a leader sends requests, since some servers hold an election only on demand."""

from pathlib import Path

import pytest

from tests.command import command_output
from tests.harness.systems.custom.fake_file import QUIET, RUN, SYSTEM, verdict_of, write_fake

pytestmark = pytest.mark.virtual_time

LAZY = """
from raftstorm.client import NotLeader

def require_leader(machine, wakes):
    if machine.led_in != machine.starts:
        machine.led_in = machine.starts if wakes else None
        raise NotLeader

def read(self, key):
    require_leader(machine := self.machine(), {woken_by_reads})
    return machine.memory.get(key)

def write(self, key, value):
    require_leader(machine := self.machine(), {woken_by_writes})
    machine.memory[key] = value

Store.read, Store.write = read, write
Store.status = lambda self: "leader" if self.machine().led_in == self.machine().starts else "follower"
"""
BOOT = "machine.memory, machine.led_in = machine.disk, None"


def write_lazy(woken_by_reads, woken_by_writes=True):
    write_fake(LAZY.format(woken_by_reads=woken_by_reads, woken_by_writes=woken_by_writes), on_boot=BOOT)


@pytest.mark.parametrize("woken_by_reads", [True, False])
def test_a_server_that_elects_on_demand_starts_heals_and_restarts(woken_by_reads):
    write_lazy(woken_by_reads)
    # The fault outlasts the load, so that only the healing can wake the server.
    Path("kill.toml").write_text('[[fault]]\nat = 0.9\nfor = 0.1\nkind = "kill"\nnodes = ["n1"]\n')
    code, verdict, err = verdict_of(*RUN, "--schedule=kill.toml", "--time-limit=1", "--final-restart")
    held = [each["name"] for each in verdict["promises"] if each["outcome"] == "held"]
    assert (code, "recovery" in held, "durability" in held) == (0, True, True), err


def test_a_server_that_no_request_wakes_after_its_restart_has_not_recovered():
    write_lazy("machine.starts == 1", "machine.starts == 1")
    code, verdict, _ = verdict_of(*RUN, *QUIET, "--final-restart")
    assert (code, verdict["anomalies"][0]["kind"]) == (1, "no-recovery")


def test_doctor_wakes_a_server_too():
    write_lazy(woken_by_reads=True)
    code, out, err = command_output("doctor", *SYSTEM)
    assert code == 0, out + err

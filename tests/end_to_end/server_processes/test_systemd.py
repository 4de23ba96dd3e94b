"""A unit of a real systemd: faults last although it restarts at once, and a dead run costs the user no file."""

import re
import shlex
import signal
from contextlib import ExitStack
from random import Random

import pytest
from docker.errors import APIError

from raftstorm.harness.backends.docker import fuse_check
from tests.end_to_end.processes import MAIN, finish, run, start, wait
from tests.end_to_end.server_processes import system
from tests.end_to_end.server_processes.test_contract import begin, during, events, served
from tests.hosts import SUDOER, hosts

pytestmark = [pytest.mark.docker, pytest.mark.skipif(bool(fuse_check.is_missing()), reason="it needs faulty disks")]
UNIT = """[Unit]
DefaultDependencies=no
StartLimitIntervalSec=0
[Service]
Type={}
ExecStart=/usr/bin/python3 -SI /srv/server.py plain 8000 service /srv
StandardOutput=null
Restart=always
RestartSec=0
"""
AWKWARD_LOGIN = """
echo 'echo Welcome; echo home >&2' > /home/storm/.bashrc
echo 'Defaults umask=0077, umask_override' > /etc/sudoers.d/umask
sed -i 's/MaxSessions 100/MaxSessions 2/' /etc/ssh/sshd_config; kill -HUP $(cat /run/sshd.pid)
"""
SHORT = ["--time-limit=1", "--no-final-restart", "--seed=1"]
RESTORED = "Restart=always\nMainPID=0\noriginal\n"


@pytest.fixture(scope="module")
def machines(node_image, tmp_path_factory):
    with ExitStack() as stack:
        try:
            created = stack.enter_context(hosts(["n1"], node_image, tmp_path_factory.mktemp("hosts"), systemd=True))
        except (APIError, AssertionError) as error:
            pytest.skip(f"systemd does not start in an unprivileged container here: {error}")
        created.machines[0].run(f"printf %s {shlex.quote(system.SOURCE)} > /srv/server.py; {AWKWARD_LOGIN}")
        yield created


@pytest.fixture
def host(machines):
    [machine] = machines.machines
    machine.run("mkdir -p /srv/data; echo original > /srv/settings")
    install_unit(machine, "simple")
    return machine


@pytest.fixture
def options(machines):
    return ["--system", f"{system.__file__}:UNIT", "--cluster=ssh", "--inventory", machines.inventory(user=SUDOER)]


def install_unit(host, kind):
    host.run(f"echo '{UNIT.format(kind)}' > /etc/systemd/system/ids.service; systemctl daemon-reload")


def service_state(host):
    return host.run("systemctl show -p Restart,MainPID ids; cat /srv/settings; ls -A /srv/data")


def test_a_kill_and_a_power_failure_last(host, options, tmp_path, name):
    install_unit(host, "notify")  # it never reports that it is ready, like a member without a quorum
    table = '[[fault]]\nkind = "{}"\nat = {}\nfor = 2\nnodes = ["n1"]\nbegin_when = {{writes = 3, timeout = 60}}\n'
    (tmp_path / "faults.toml").write_text(table.format("kill", 0.1) + table.format("power", 2.2))
    limits = ["--time-limit=150", "--rate=60", "--no-final-restart"]
    code, out, err = run(tmp_path, "run", *options, *limits, "--schedule=faults.toml", "--name", name)
    assert (code, "supervisor" in out) == (0, False), out + err
    assert f"using n1 at 127.0.0.1 port {host.ssh_port}" in out + err
    for kind in ("kill", "power"):
        outage = during(events(tmp_path, name), kind)
        assert any(event["f"] == "generate" for event in outage)
        assert served(outage) == set()
    assert service_state(host) == RESTORED


@pytest.mark.slow
def test_an_expected_exit_is_recognized(host, options, tmp_path, name):
    process = begin(tmp_path, name, options, [], 200)
    wait(lambda: served(events(tmp_path, name)), "a response", process)
    host.run("systemctl kill -s USR1 ids")
    before = len(events(tmp_path, name))
    wait(lambda: served(events(tmp_path, name)[before + 200 :]), "a restart", process)
    process.terminate()
    code, out, err = finish(process)
    assert code != 1, out + err


@pytest.mark.parametrize(
    ("stop", "message"),
    [("systemctl stop idss", "finds no such service"), pytest.param("true", "did not stop", marks=pytest.mark.slow)],
)
def test_a_wrong_stop_command_is_reported(host, options, tmp_path, stop, message):
    arguments = ["run", *options, *SHORT, "--nemesis=none"]
    _, out, err = run(tmp_path, *arguments, environment={"STOP_COMMAND": stop})
    assert f"`{stop}` {message}" in out + err
    assert service_state(host) == RESTORED


def run_until(folder, options, step, delay_s):
    (folder / "power.toml").write_text('fault = [{at = 0.1, for = 0.2, kind = "power", nodes = ["n1"]}]')
    program = f"from {__package__}.dying import die_at; die_at({step!r}, {delay_s}); {MAIN}"
    return finish(start(folder, "run", *options, *SHORT, "--schedule=power.toml", program=program))


def write_and_clean(host, folder, command):
    """Checks that a user's file survives the command. Returns False if the user could not write it."""
    error = host.run("(echo precious > /srv/data/mine) 2>&1 || true")
    assert not error or re.search("Input/output error|I/O error|Read-only|not connected", error)
    _, out, err = run(folder, *command)
    places = ["/srv/data", *re.findall(r"is now in (\S+)\. ", out + err)]
    found = host.run(f"cat {' '.join(f'{place}/mine' for place in places)} || true")
    assert error or found == "precious\n", out + err
    host.run("rm -rf /srv/data/mine /srv/data.*")
    assert service_state(host) == RESTORED, out + err
    return not error


def test_a_file_on_the_faulty_disk_of_a_dead_run_survives(host, options, tmp_path):
    assert run_until(tmp_path, options, "take_over", 60)[0] == -signal.SIGKILL
    assert write_and_clean(host, tmp_path, ["clean", *options[-2:]])


@pytest.mark.slow
@pytest.mark.parametrize("part", range(2))
def test_a_file_survives_wherever_the_harness_has_died(host, options, tmp_path, part):
    commands = [["clean", *options[-2:]], ["run", *options, *SHORT, "--nemesis=none"]]
    steps = re.findall(r"(?m)^step (.*)", run_until(tmp_path, options, None, 0)[1])[part::2]
    rng, survived = Random(part), 0
    for step in reversed(steps):
        code, *_ = run_until(tmp_path, options, step, rng.choice([0.05, 0.2, 60]))
        print(code, step[-100:])
        survived += write_and_clean(host, tmp_path, rng.choices(commands, [3, 1])[0]) and code == -signal.SIGKILL
    assert survived > len(steps) / 2  # a disk without power refuses the file, and some steps depend on timing

"""A process that a command leaves behind cannot write into the results of later commands."""

import subprocess
from types import SimpleNamespace

import pytest

from raftstorm.harness.backends.control.ssh_shell import OpenProgram, shell_request
from raftstorm.harness.shell.server import with_own_output

pytestmark = pytest.mark.processes
BACKGROUND = "mkfifo go done; (cat go; echo late; echo late >&2; : > done) & echo out; echo err >&2; exit 3"
RELEASE = ": > go; cat done"


@pytest.fixture
def shell(tmp_path):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen("sh", cwd=tmp_path, bufsize=0, **pipes) as sh:
        streams = {"sendall": sh.stdin.write, "recv": sh.stdout.read, "recv_stderr": sh.stderr.read}
        program = OpenProgram(SimpleNamespace(exec_command=lambda _: None, **streams))
        yield lambda command: program.run(shell_request(command))


def test_output_between_commands_is_discarded(shell, tmp_path):
    assert shell(BACKGROUND) == (3, b"out\n", b"err\n")
    subprocess.run(["sh", "-c", RELEASE], cwd=tmp_path, check=True)
    assert shell("echo 42") == (0, b"42\n", b"")


def test_a_users_process_cannot_write_during_a_later_command(shell):
    assert shell(with_own_output(BACKGROUND)) == (3, b"out\n", b"err\n")
    assert shell(f"{RELEASE}; echo 42") == (0, b"42\n", b"")

"""Runs commands on a system file whose one server is fake, in tests that are marked `virtual_time`."""

import json
from pathlib import Path

from tests.command import command_output

SYSTEM = ["--system=system.py", "--cluster=local", "--nodes=1"]
RUN = ["run", *SYSTEM, "--name=it", "--concurrency=4", "--rate=100", "--json"]
QUIET = ["--nemesis=none", "--time-limit=2"]
TEMPLATE = """
import asyncio, logging, time
from tests.virtual_time import FakeSystem, Registers

class Store(Registers):
    def write(self, key, value):
        machine = self.machine()
        machine.memory[key] = value
        {on_write}

class System(FakeSystem):
    async def boot(self, machine):
        {on_boot}

{patch}
SYSTEM = System(Store)
"""


def write_fake(patch="", *, on_boot="pass", on_write="pass"):
    """Writes system.py, and returns the number of the patch's last line."""
    source = TEMPLATE.format(patch=patch, on_boot=on_boot, on_write=on_write)
    Path("system.py").write_text(source)
    return source.count("\n") - 1


def one_kill():
    Path("kill.toml").write_text('[[fault]]\nat = 0.3\nfor = 0.2\nkind = "kill"\nnodes = ["n1"]\n')
    return ["--schedule=kill.toml", "--time-limit=1"]


def verdict_of(*arguments):
    """Returns the exit code, the verdict and stderr."""
    code, out, err = command_output(*arguments)
    assert code < 3, out + err
    return code, json.loads(out.splitlines()[-1]), err


def checker(verdict, name):
    return next(result for result in verdict["checkers"] if result["checker"] == name)

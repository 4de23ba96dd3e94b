"""A stand-in for a node's agent."""

import json
from collections import namedtuple

from raftstorm.harness.plugins.node import CallResult, CommandResult

Start = namedtuple("Start", "parent state log port directory programs command")


class FakeAgent:
    """Part of a fake `Control`. A call of the function `start` goes to the method `on_start`, through JSON."""

    async def before_call(self, name):
        """Lets time pass, or raises ControlError."""

    async def call(self, python, function, arguments, *, timeout_s):
        name = function.rpartition(":")[2]
        await self.before_call(name)
        try:
            value = getattr(self, f"on_{name}")(*json.loads(json.dumps(arguments)))
        except OSError as error:
            return CallResult(None, str(error))
        return CallResult(json.loads(json.dumps(value)))

    def on_exists(self, path):
        return False

    def on_mark_deployed(self, state):
        return None

    def on_rotate_assertions(self, directory):
        return []


class Launcher(FakeAgent):
    """Records the arguments of `server_launch.start`, which returns `pid`."""

    def __init__(self, pid=None):
        self.pid = self._started_pid = pid
        self.starts = []

    def on_start(self, parent, state, log, port, directory, programs, command):
        self.starts.append(Start(parent, state, log, port, directory, programs, command))
        self.pid = self._started_pid
        return self.pid

    def on_main_pid(self, state):
        return self.pid

    def on_send_signal(self, name, pids):
        self.pid = None

    def on_wait_for_exit(self, pid, within_s):
        return self.pid is None

    def on_tail(self, path, lines):
        return "starting\nthe configuration is not JSON\n"

    def on_empty_directory(self, directory):
        return 0, []

    async def run(self, command, **options):
        return CommandResult(0, "", "")

"""A harness that is killed during a chosen step. A step is the first use of one command on a host."""

import asyncio
import os
import re
import signal

from raftstorm.harness.backends.control.ssh import SshControl


def die_at(chosen, delay_s):
    """Also prints each step."""
    execute, steps = SshControl._execute, []

    async def execute_or_die(self, command, *arguments):
        step = repr(re.sub(r"(?<=raftstorm[-/])[\w-]+|\{.run.*\}|[\d.]+", "", command))
        if step not in steps:
            steps.append(step)
            print("step", step, flush=True)
        running = asyncio.ensure_future(execute(self, command, *arguments))
        if chosen and chosen in step:
            await asyncio.wait([running], timeout=delay_s)
            os.kill(os.getpid(), signal.SIGKILL)
        return await running

    SshControl._execute = execute_or_die

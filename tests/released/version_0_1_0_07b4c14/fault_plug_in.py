from raftstorm.harness.nemesis.shell_fault import ShellFault


class OneProcessor(ShellFault):
    """The servers that are hit share one processor."""

    name = "one-processor"
    begins = 'taskset -acp 0 "$PID"'
    ends = 'taskset -acp "0-$(($(nproc --all) - 1))" "$PID"'
    holds = """taskset -cp "$PID" | grep -q ': 0$'"""


FAULT = OneProcessor()

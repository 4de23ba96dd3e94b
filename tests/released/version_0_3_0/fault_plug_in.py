from raftstorm.harness.nemesis.shell_fault import ShellFault


class OneProcessor(ShellFault):
    """Pins the targeted servers to one CPU."""

    name = "one-processor"
    effects = ()  # the server keeps running, and its files are safe
    inject = 'taskset -acp 0 "$PID"'
    heal = 'taskset -acp "0-$(($(nproc --all) - 1))" "$PID"'
    probe = """taskset -cp "$PID" | grep -q ': 0$'"""


FAULT = OneProcessor()

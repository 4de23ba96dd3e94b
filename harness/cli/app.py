"""The `raftstorm` command group. It turns an exception that ends a command into a message and an exit code.

Exit codes: 0 valid, 1 invalid, 2 unknown, 3 could not run. Errors print one sentence on stderr, and a traceback only
with --debug.
"""

from __future__ import annotations

import errno
import io
import os
import shlex
import sys
from difflib import get_close_matches
from importlib import import_module
from typing import Any, Final, NamedTuple

import click

from raftstorm.checkers.errors import HistoryError
from raftstorm.harness.errors import RaftstormError, UntrustedCode
from raftstorm.harness.run.interrupts import treat_hangup_as_sigterm
from raftstorm.harness.runtime_tuning import tune_process
from raftstorm.results.storage.errors import StoreError

EXIT_CANNOT_RUN = 3
EXIT_INTERRUPTED = 130
EXIT_BROKEN_PIPE = 141
"""The conventional exit code of a process that SIGPIPE terminated."""
MAX_ERROR_LINE = 4000
KEPT_AT_EACH_END = 300


class _CommandEntry(NamedTuple):
    module: str
    summary: str


COMMAND_GROUPS: Final = {
    "Run tests": {
        "run": _CommandEntry("run", "Start a cluster, inject faults and check the history."),
        "explore": _CommandEntry("explore", "Search for failures, on real nodes or in the simulator."),
        "nightly": _CommandEntry("nightly", "Run a test matrix and compare it with earlier results."),
    },
    "Inject faults interactively": {
        "live": _CommandEntry("live", "Start a cluster and control it from the keyboard."),
        "do": _CommandEntry("do", "Send a command to a running test."),
    },
    "Investigate a failure": {
        "replay": _CommandEntry("replay", "Run a recorded test again, to reproduce it or verify a fix."),
        "shrink": _CommandEntry("shrink", "Reduce a failing run to a minimal one."),
        "pinpoint": _CommandEntry("pinpoint", "Find when a simulated failure became inevitable."),
        "schedule": _CommandEntry("schedule", "Export a run's faults as an editable schedule."),
    },
    "Review results": {
        "runs": _CommandEntry("runs", "List and search stored runs."),
        "compare": _CommandEntry("compare", "Compare two runs side by side."),
        "serve": _CommandEntry("serve", "Browse runs and nightly results in a web browser."),
        "report": _CommandEntry("check", "Regenerate a run's report.html."),
    },
    "Check histories": {
        "check": _CommandEntry("check", "Check a stored run, or a history file from another tool."),
        "export": _CommandEntry("check", "Export a history for Knossos or Elle."),
    },
    "Set up and learn": {
        "init": _CommandEntry("init", "Set up the tests of your own system, or of a copy of the bundled node."),
        "doctor": _CommandEntry("maintenance", "Check this machine, or a system under test."),
        "image": _CommandEntry("maintenance", "Build the node container image."),
        "clean": _CommandEntry("maintenance", "Remove what killed runs and --keep left behind."),
        "bugs": _CommandEntry("bugs", "List the bundled node's deliberate bugs, or hunt them."),
        "docs": _CommandEntry("manual", "Read the manual."),
    },
}
"""The sections of --help. A command's module is imported only when it is used, which keeps startup fast."""
COMMANDS: Final = {name: entry for group in COMMAND_GROUPS.values() for name, entry in group.items()}


class _BrokenPipe(Exception):
    """Raised when the reader of stdout has closed the pipe."""


class _Commands(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        command = getattr(import_module(f"raftstorm.harness.cli.{COMMANDS[cmd_name].module}"), cmd_name)
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in COMMANDS and not args[0].startswith("-"):
            nearest = get_close_matches(args[0], COMMANDS, n=1, cutoff=0.5)
            hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(sorted(COMMANDS))}."
            raise click.UsageError(f"No such command {args[0]!r}: {hint}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, COMMANDS))
        for title, group in COMMAND_GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in group.items()])

    def invoke(self, ctx: click.Context) -> Any:
        """Runs the command, hiding a broken pipe from click.

        click would exit with code 1, which raftstorm reserves for an invalid verdict."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError as error:
            raise _BrokenPipe from error


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(package_name="raftstorm", prog_name="raftstorm")
def cli() -> None:
    """Inject faults into a cluster and check that it keeps its guarantees.

    \b
    raftstorm run                                 test the bundled server for 30 s
    raftstorm init --compose docker-compose.yml   write a client for your own system
    raftstorm explore raftstorm.toml              search that system for bugs
    raftstorm replay latest                       reproduce the last run
    raftstorm check FILE --model NAME             check a Jepsen or Porcupine history

    Exit codes: 0 valid, 1 invalid, 2 unknown, 3 could not run.
    """


def main(arguments: list[str] | None = None) -> None:
    """Runs one command and exits with its code."""
    arguments = (sys.argv[1:] if arguments is None else arguments) or ["--help"]
    debug = "--debug" in arguments
    tune_process()
    treat_hangup_as_sigterm()
    _escape_unencodable_output()
    try:
        code = cli.main(arguments, prog_name="raftstorm", standalone_mode=False)
    except click.exceptions.Exit as exit_:
        code = exit_.exit_code
    except (click.Abort, KeyboardInterrupt):
        code = _report_error("interrupted.", debug, EXIT_INTERRUPTED)
    except click.NoSuchOption as error:
        code = _report_error(_describe_unknown_option(error), debug, EXIT_CANNOT_RUN)
    except click.ClickException as error:
        code = _report_error(error.format_message(), debug, EXIT_CANNOT_RUN)
    except UntrustedCode as error:
        named = shlex.join(["raftstorm", *arguments, *error.flags])
        code = _report_error(f"{error} If you trust it, run: {named}", debug, EXIT_CANNOT_RUN)
    except (RaftstormError, StoreError, HistoryError) as error:
        code = _report_error(str(error), debug, EXIT_CANNOT_RUN)
    except _BrokenPipe:
        # Otherwise Python fails to flush stdout at exit, and changes the exit code.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        code = EXIT_BROKEN_PIPE
    except Exception as error:
        code = _report_error(_describe_unexpected(error), debug, EXIT_CANNOT_RUN)
    sys.exit(code or 0)


def _escape_unencodable_output() -> None:
    """Escapes characters that the output encoding lacks (LANG=C, PYTHONIOENCODING=ascii) instead of failing."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")


def _describe_unknown_option(error: click.NoSuchOption) -> str:
    """Names the successor of a renamed option, which need not look like it."""
    from raftstorm.results.storage.migration.options import RENAMED_OPTIONS

    name = error.option_name
    successor = f"--{RENAMED_OPTIONS.get(name.removeprefix('--'))}"
    flags = [flag for parameter in error.ctx.command.params for flag in parameter.opts] if error.ctx else []
    if successor not in flags:
        return error.format_message()
    longer = next((flag for flag in flags if flag.startswith(name)), None)
    alternative = f" Or did you mean {longer!r}?" if longer else ""
    return f"No such option {name!r}: it has been renamed to {successor!r}.{alternative}"


def _describe_unexpected(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno == errno.ENOSPC:
        return "there is no space left on the output device."
    from raftstorm.harness import plugins

    if plugins.raised_by_plugin(error):
        return f"a plug-in raised {plugins.describe(error)}; --debug shows the traceback."
    return f"this is a bug in raftstorm: {type(error).__name__}: {error} (--debug shows the traceback)."


def _report_error(message: str, debug: bool, code: int) -> int:
    if debug:
        import traceback

        traceback.print_exc()
    from raftstorm.harness.cli.output import echo  # imports msgspec

    lines = map(_without_middle, message.split("\n"))
    echo("raftstorm: " + "\n".join(lines), err=True)
    return code


def _without_middle(line: str) -> str:
    """Shortens a line that quotes a huge value. Its ends say where the value is, and what to do about it."""
    if len(line) <= MAX_ERROR_LINE:
        return line
    omitted = len(line) - 2 * KEPT_AT_EACH_END
    return f"{line[:KEPT_AT_EACH_END]} [{omitted:,} more characters] {line[-KEPT_AT_EACH_END:]}"

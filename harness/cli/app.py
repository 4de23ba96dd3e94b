"""The `raftstorm` command group. This is the only place where exceptions become messages and exit codes.

Exit codes: 0 valid, 1 invalid, 2 unknown, 3 could not run. Errors print one sentence on stderr, and a traceback only
with --debug.
"""

from __future__ import annotations

import errno
import io
import os
import sys
from difflib import get_close_matches
from importlib import import_module
from typing import Any, Final, NamedTuple

import click

from raftstorm.checkers.errors import HistoryError
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.run.tuning import tune_process
from raftstorm.results.errors import StoreError

EXIT_CANNOT_RUN = 3
EXIT_INTERRUPTED = 130
EXIT_BROKEN_PIPE = 141
"""The conventional exit code of a process that SIGPIPE terminated."""


class _Told(NamedTuple):
    module: str
    """In this package."""
    about: str
    """For the list of commands."""


COMMANDS: Final = {
    "run": _Told("run", "Run an experiment: deploy, drive, break, judge, report."),
    "do": _Told("do", "Break, mend and watch a run while it goes on."),
    "live": _Told("live", "Bring a cluster up, and break it by hand."),
    "explore": _Told("explore", "Search for a run that fails, in virtual time."),
    "nightly": _Told("nightly", "Make many runs by a plan, every night."),
    "shrink": _Told("shrink", "Make a failing simulated run as small as possible."),
    "pinpoint": _Told("pinpoint", "Find the moment from which on a simulated run had to fail."),
    "check": _Told("judging", "Judge a history: a stored run, or a file from any tool."),
    "export": _Told("judging", "Write a history in the format that Knossos and Elle read."),
    "report": _Told("judging", "Render a stored run's report.html again."),
    "runs": _Told("runs", "List the stored runs, newest last."),
    "compare": _Told("compare", "Show two runs beside each other."),
    "serve": _Told("serve", "Show runs and nights in a browser: search, compare, comment."),
    "bugs": _Told("bugs", "List the deliberate bugs that nodes can have, or hunt them."),
    "schedule": _Told("schedule", "Write the timeline of a stored run as a schedule to replay."),
    "image": _Told("maintenance", "Build the node's container image."),
    "clean": _Told("maintenance", "Remove what killed runs (and --keep) left behind."),
    "doctor": _Told("maintenance", "Check what this machine has and lacks for runs."),
    "docs": _Told("manual", "Read a page of the manual; without a name, list the pages."),
}
"""A command is imported only when it is used, not even for the list: importing all of them takes longer than an
election."""


class _BrokenPipe(Exception):
    """The reader of stdout closed the pipe."""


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
        with formatter.section("Commands"):
            formatter.write_dl([(name, COMMANDS[name].about) for name in self.list_commands(ctx)])

    def invoke(self, ctx: click.Context) -> Any:
        """Hides a broken pipe from click, which would exit with 1: here that means invalid."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError as error:
            raise _BrokenPipe from error


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(package_name="raftstorm", prog_name="raftstorm")
def cli() -> None:
    """Break a Raft cluster on purpose, and decide from what its clients saw whether it kept its promises.

    \b
    raftstorm run                          five nodes, four kinds of fault for 30 s, a verdict and a report
    raftstorm run --bug ack-before-sync    the same against a node with a known bug
    raftstorm bugs                         the list of these bugs
    raftstorm run options.toml             options from a file; flags override them
    raftstorm nightly night.toml           many runs by a plan, and what is new about them
    raftstorm explore                      seed after seed in the simulator, until a run fails
    raftstorm shrink RUN                   make a failing simulated run as small as possible
    raftstorm pinpoint RUN                 when a simulated run's failure became inevitable
    raftstorm check RUN                    judge a stored run again
    raftstorm check FILE --model NAME      judge any history, also from Jepsen, Porcupine or Elle
    raftstorm doctor                       what this machine lacks
    raftstorm docs                         the manual

    Exit codes: 0 valid, 1 invalid, 2 unknown, 3 could not run.
    """


def main(arguments: list[str] | None = None) -> None:
    """Runs one command and exits with its code."""
    arguments = (sys.argv[1:] if arguments is None else arguments) or ["--help"]
    debug = "--debug" in arguments
    tune_process()
    _escape_unencodable_output()
    try:
        code = cli.main(arguments, prog_name="raftstorm", standalone_mode=False)
    except click.exceptions.Exit as exit_:
        code = exit_.exit_code
    except (click.Abort, KeyboardInterrupt):
        code = _report_error("interrupted.", debug, EXIT_INTERRUPTED)
    except click.ClickException as error:
        code = _report_error(error.format_message(), debug, EXIT_CANNOT_RUN)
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


def _describe_unexpected(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno == errno.ENOSPC:
        return "there is no space left where the output goes."
    from raftstorm.harness import plugins

    if plugins.raised_by_plugin(error):
        return f"a plug-in raised {plugins.describe(error)}; --debug shows the traceback."
    return f"this is a bug in raftstorm: {type(error).__name__}: {error} (--debug shows where)."


def _report_error(message: str, debug: bool, code: int) -> int:
    if debug:
        import traceback

        traceback.print_exc()
    from raftstorm.harness.cli.output import echo  # imports msgspec

    echo(f"raftstorm: {message}", err=True)
    return code

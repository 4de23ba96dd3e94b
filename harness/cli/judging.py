"""`raftstorm check`, `raftstorm export` and `raftstorm report`: commands for recorded histories.

Modules that only some calls need are imported late: that takes many times as long as judging a short history.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click
import msgspec

from raftstorm.checkers import library
from raftstorm.checkers.formats import AUTO, READERS, read
from raftstorm.checkers.formats.text import MOST_BYTES
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.options import EXIT_CODES, checker_option, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.waiting import waiting
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.checking.budgets import TIME_LIMIT_S
from raftstorm.harness.run.checking.history_file import JudgeOptions, judge_file
from raftstorm.results.errors import StoreError
from raftstorm.results.store import RunFolder, find, write_atomically
from raftstorm.results.summary import summary

STANDARD_INPUT = "-"
EXPORTED = "jepsen-edn"


def _seconds(context: click.Context, parameter: click.Parameter, value: float) -> float:
    """Refuses nan, which click accepts as a number in range."""
    if math.isnan(value):
        raise click.BadParameter("nan is not a number of seconds.")
    return value


@click.command()
@click.argument("path", metavar="PATH")
@click.option("--model", help=f"What kind of object the operations used: {', '.join(library.MODELS)}.")
@click.option("--format", "format_", default=AUTO, help=f"auto, {', '.join(READERS)}.  [default: auto]")
@click.option("--initial", help="The object's initial value, as JSON.  [default: the model's own]")
@click.option(
    "--expect",
    metavar="LEVEL",
    help="The consistency level that transactions must have.  [default: strict-serializable]",
)
@click.option(
    "--keyed/--no-keys",
    default=None,
    help="Whether values are written as [key value].  [default: what the events suggest]",
)
@click.option(
    "--nil-reads",
    type=click.Choice(["value", "nothing"]),
    help="jepsen-edn, jepsen-json: an ok read of nil means the value nil, or nothing.  [default: as in Knossos' model]",
)
@click.option(
    "--time-limit",
    type=click.FloatRange(min=0, min_open=True),
    default=TIME_LIMIT_S,
    callback=_seconds,
    show_default=True,
    help="Seconds that each checker may take before its verdict is unknown.",
)
@click.option(
    "--jobs",
    type=click.IntRange(min=1),
    help="Processes that judge keys in parallel.  [default: one per processor, if that is faster]",
)
@checker_option
@click.option("--explain", is_flag=True, help="Show the operations that contradict each other, and how they overlap.")
@click.option("--out", type=click.Path(path_type=Path), help="Write a report to this file, as one HTML page.")
@results_option
@json_option
@debug_option
def check(
    path: str,
    model: str | None,
    format_: str,
    initial: str | None,
    expect: str | None,
    keyed: bool | None,
    nil_reads: str | None,
    time_limit: float,
    jobs: int | None,
    checker: list[str] | None,
    explain: bool,
    out: Path | None,
    results: Path,
    as_json: bool,
    debug: bool,
) -> None:
    """Judge a history: a stored run (its name or folder), a file of ours or of another tool, or - for standard input.

    \b
    raftstorm check latest                                     the newest stored run, judged by its workloads
    raftstorm check history.edn --model cas-register           a history from Jepsen
    raftstorm check - --model list-append --json < elle.edn    the verdict as one JSON object
    """
    _need_model(model, {"--initial": initial, "--expect": expect, "--nil-reads": nil_reads})
    asked = JudgeOptions(
        model=model,
        format=format_,
        initial=library.DEFAULT if initial is None else _json(initial),
        expect=expect,
        keyed=keyed,
        nil_reads_say_nothing=None if nil_reads is None else nil_reads == "nothing",
        time_limit_s=time_limit,
        jobs=jobs,
    )
    with waiting("judging"):
        verdict, history, report_path = _judge(path, asked, results, checker or [])
    unwritten: StoreError | None = None
    if out is not None:
        from raftstorm.results.report import render_history

        try:
            report_path = render_history(out, verdict, history)
        except StoreError as error:
            unwritten = error
    echo(summary(verdict, report_path), err=as_json)
    if explain and verdict["anomalies"]:
        from raftstorm.results.explain import explain as explained

        echo("\n" + explained(verdict, history), err=as_json)
    if as_json:
        echo_json(verdict)
    if unwritten is not None:  # reported last, so that the verdict is not lost
        raise unwritten
    raise click.exceptions.Exit(EXIT_CODES[Verdict(verdict["verdict"])])


def _need_model(model: str | None, given: Mapping[str, str | None]) -> None:
    for option, value in given.items():
        if model is None and value is not None:
            raise BadInput(f"{option} only works together with --model.")


def _judge(
    path: str, asked: JudgeOptions, results: Path, checkers: Sequence[str]
) -> tuple[dict[str, Any], History, Path | None]:
    """A run that is judged by its workloads keeps the verdict; any other request leaves the run as it is."""
    is_file = path == STANDARD_INPUT or Path(path).is_file()
    if checkers and (is_file or asked.model is not None):
        raise BadInput("--checker adds to the checkers of a run: give a run's name or folder, and no --model.")
    if is_file:
        verdict, history = judge_file(_name(path), _bytes(path), asked)
        return verdict, history, None
    if asked.model is not None and not Path(path).exists() and not (results / path).exists():
        raise BadInput(f"There is no file {path}, and no run of that name in {results}.")
    folder = find(results, path)
    if asked.model is not None:
        verdict, history = judge_file(str(folder.history_path), _bytes(str(folder.history_path)), asked)
        return verdict, history, None
    from raftstorm.harness.run.checking.stored_run import check_run

    verdict = check_run(folder, time_limit_s=asked.time_limit_s, jobs=asked.jobs, checkers=checkers)
    return verdict, _left(folder), folder.report_path


def _left(folder: RunFolder) -> History:
    """The history to show; empty if it was lost or damaged, which the verdict mentions."""
    try:
        return folder.history()
    except (StoreError, HistoryError):
        return History([])


def _name(path: str) -> str:
    return "standard input" if path == STANDARD_INPUT else path


def _bytes(path: str) -> bytes:
    try:
        if path == STANDARD_INPUT:
            return sys.stdin.buffer.read()
        if Path(path).stat().st_size > MOST_BYTES:  # before it fills the memory
            raise BadInput(f"{path} is larger than {MOST_BYTES >> 30} GiB, the largest size that can be read.")
        return Path(path).read_bytes()
    except OSError as error:
        raise BadInput(f"{_name(path)} cannot be read: {error.strerror}.") from error


def _json(text: str) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise BadInput(f"--initial takes a JSON value, such as 0, null or '\"text\"', not {text!r}.") from error


@click.command()
@click.argument("path", metavar="RUN|FILE")
@click.option("--format", "format_", default=EXPORTED, show_default=True, help="What to write.")
@click.option("--key", help="Write only the operations on this key, and leave the key out.")
@click.option("--keyed/--no-keys", default=None, help="Whether values are written as [key value], as for check.")
@click.option("--out", type=click.Path(path_type=Path), help="The file to write.  [default: standard output]")
@results_option
@debug_option
def export(
    path: str, format_: str, key: str | None, keyed: bool | None, out: Path | None, results: Path, debug: bool
) -> None:
    """Write a history in the format that Knossos and Elle read. `raftstorm docs checking` describes it."""
    if format_ != EXPORTED:
        raise BadInput(f"Histories cannot be written as {format_!r}, only as {EXPORTED}.")
    if path != STANDARD_INPUT and not Path(path).is_file():
        path = str(find(results, path).history_path)
    try:
        history, _ = read(
            _bytes(path), nil_reads_say_nothing=True, keyed=keyed
        )  # of Knossos' own, where it comes back to it
        from raftstorm.checkers.formats.export import jepsen_edn

        data = b"".join(jepsen_edn(history, key=key))
    except HistoryError as error:
        raise BadInput(f"{_name(path)} cannot be written as {format_}: {error}.") from error
    if out is None:
        click.echo(data, nl=False)
    else:
        write_atomically(out, data)


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@results_option
@debug_option
def report(run: str, results: Path, debug: bool) -> None:
    """Render a stored run's report.html again."""
    from raftstorm.results.report import render

    folder: RunFolder = find(results, run)
    echo(str(render(folder.path)))

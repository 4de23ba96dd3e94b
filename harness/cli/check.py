"""The `check`, `export` and `report` commands.

Modules that only some invocations need are imported late, because that takes longer than checking a short history.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click
import msgspec

from raftstorm.checkers import library
from raftstorm.checkers.checker import CHECK_TIME_LIMIT_S
from raftstorm.checkers.errors import BadOption
from raftstorm.checkers.formats import AUTO, READERS, read
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.operations.timestamp_order import ORDERS
from raftstorm.checkers.readings import open_question
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.checking.history_file import CheckOptions, check_file
from raftstorm.harness.checking.history_source import Source, history_files, read_source, read_standard_input
from raftstorm.harness.cli.options import (
    EXIT_CODES,
    Duration,
    debug_option,
    json_option,
    results_option,
    split_names,
    verbose_option,
)
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.spinner import spinner
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder, find, is_run, write_atomically
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary

STANDARD_INPUT = "-"
EXPORTED = "jepsen-edn"
map_option = click.option(
    "--map",
    "map_",
    metavar="MEANING=NAME,...",
    multiple=True,
    help="What the file's fields and values mean, as in process=proc,type.ok=Finish,f.get=0,ignore=shard. The columns "
    "of CSV without a header are 1, 2, ...  [default: by name]",
)


def _positive(context: click.Context, parameter: click.Parameter, value: float) -> float:
    if not value > 0:
        raise click.BadParameter(f"{value:g} is not a number of seconds above 0.")
    return value


@click.command()
@click.argument("path", metavar="PATH")
@click.argument("more", metavar="[FILE]...", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--model",
    metavar="NAME|FILE.py",
    help=f"The model to check against: {', '.join(library.MODELS)}, a Maelstrom workload, or a Python file with a "
    "custom model.  [default: inferred]",
)
@click.option(
    "--format",
    metavar="NAME|FILE.py",
    default=AUTO,
    help=f"auto, {', '.join(READERS)}, or a Python file whose function operations(file) yields the operations.  "
    "[default: auto]",
)
@map_option
@click.option("--initial", help="The object's initial value, as JSON.  [default: depends on the model]")
@click.option(
    "--guarantee",
    metavar="LEVEL",
    help="The isolation level that transactions must satisfy. For a run's history.jsonl, also at-least-once, "
    "exactly-once or lease-ttl=SECONDS, separated by commas.  [default: the run's level, or strict-serializable]",
)
@click.option(
    "--keyed/--no-keys",
    default=None,
    help="Whether each operation's value is a [key value] pair.  [default: inferred]",
)
@click.option(
    "--nil-reads",
    type=click.Choice(["value", "nothing"]),
    help="How to interpret a read of nil: 'value' if the object was empty, 'nothing' if the result was not "
    "recorded.  [default: as the file declares; otherwise the verdict is unknown if it matters]",
)
@click.option(
    "--order",
    type=click.Choice(ORDERS),
    help="Which order to trust if the timestamps contradict the order of the lines.  [default: both must give the "
    "same verdict]",
)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=Duration(),
    default=CHECK_TIME_LIMIT_S,
    callback=_positive,
    show_default=True,
    help="How long each checker may take, in seconds or as in 2m, before its verdict is unknown. The default is per "
    "100,000 operations.",
)
@click.option(
    "--jobs",
    type=click.IntRange(min=1),
    help="Maximum number of processes that check keys in parallel.  [default: one per CPU for large histories]",
)
@click.option(
    "--checker",
    multiple=True,
    callback=split_names,
    help="An additional checker to run. Can be repeated or comma-separated.",
)
@click.option("--system", metavar="FILE.py", help="The client file of a stored run, to run its model and checks.")
@click.option(
    "--plugin", metavar="FILE.py:NAME", multiple=True, callback=split_names, help="A plug-in that a stored run used."
)
@click.option("--explain", is_flag=True, help="Show each counterexample's operations on a timeline.")
@click.option("--out", type=click.Path(path_type=Path), help="Write an HTML report to this file.")
@results_option
@verbose_option
@json_option
@debug_option
def check(
    path: str,
    more: Sequence[Path],
    map_: Sequence[str],
    initial: str | None,
    nil_reads: str | None,
    checker: list[str] | None,
    system: str | None,
    plugin: list[str] | None,
    explain: bool,
    out: Path | None,
    results: Path,
    verbose: bool,
    as_json: bool,
    **flags: Any,
) -> None:
    """Check a stored run, a history file or one per client, a Jepsen or Maelstrom store, or standard input (-).

    \b
    raftstorm check latest                                     the newest stored run
    raftstorm check history.edn --model cas-register           a history from Jepsen
    raftstorm check operations.csv --model my_model.py         against your own model
    raftstorm check - --model list-append --json < elle.edn    print the verdict as JSON
    """
    options = CheckOptions(
        map=",".join(map_),
        initial=library.DEFAULT if initial is None else _json(initial),
        ignore_nil_reads=None if nil_reads is None else nil_reads == "nothing",
        **flags,
    )
    with spinner("checking"):
        verdict, history, report_path = _check(path, more, options, results, checker or [], system, plugin or [])
    write_error: StoreError | None = None
    if out is not None:
        from raftstorm.results.views.report import render_history

        try:
            report_path = render_history(out, verdict, history())
        except StoreError as error:
            write_error = error
    # A history file always gets the verbose summary: it has few checkers, and their table names the algorithm used.
    echo(summary(decode_verdict(verdict), report_path, verbose=verbose or not verdict.get("run")), err=as_json)
    if draft := verdict.get("format_file"):
        echo(f"\nInstead of --map, you can complete this file and pass it as --format FILE.py:\n\n{draft}", err=as_json)
    if explain and verdict["anomalies"]:
        from raftstorm.results.views.anomaly_text import explain as explained

        echo("\n" + explained(verdict, history()), err=as_json)
    if as_json:
        echo_json(verdict)
    if write_error is not None:  # reported last, so that the verdict is not lost
        raise write_error
    raise click.exceptions.Exit(EXIT_CODES[Verdict(verdict["verdict"])])


def _check(
    path: str,
    more: Sequence[Path],
    options: CheckOptions,
    results: Path,
    checkers: Sequence[str],
    system: str | None,
    plugin: Sequence[str],
) -> tuple[dict[str, Any], Callable[[], History], Path | None]:
    """Checks a stored run or a history file. Only checking a stored run without --model updates its verdict."""
    is_file = bool(more) or _is_history(path)
    for flag, given in {"--checker": checkers, "--system": system, "--plugin": plugin}.items():
        if given and (is_file or options.model is not None):
            raise BadInput(f"{flag} applies only to a stored run, and cannot be combined with --model.")
    if not is_file and options.model is not None and not Path(path).exists() and not (results / path).exists():
        raise BadInput(f"There is no file {path}, and no run of that name in {results}.")
    if is_file or options.model is not None:
        source = _read(path, results, more)
        verdict, history = check_file(source.name, source.data, options, source.workload)
        return verdict, lambda: history, None
    folder = find(results, path)
    options.reject_model_options(stored_run=True)
    if folder.is_unfinished_simulation():
        from raftstorm.harness.shrink.replay.killed_simulation import recreate_simulation

        recreate_simulation(folder, {name: value for name, value in (("system", system), ("plugin", plugin)) if value})
    from raftstorm.harness.checking.stored_run import check_run
    from raftstorm.harness.run.capacity import memory_advice

    with memory_advice(folder.path, lambda text: echo(text, err=True)):
        verdict = check_run(
            folder,
            time_limit_s=options.time_limit_s,
            jobs=options.jobs,
            checkers=checkers,
            guarantee=options.guarantee,
            system=system,
            plugin=plugin,
        )
    return verdict, lambda: _stored_history(folder), folder.report_path


def _stored_history(folder: RunFolder) -> History:
    """Loads a stored run's history, or returns an empty one if the file is missing or corrupt."""
    try:
        return folder.history()
    except (StoreError, HistoryError):
        return History([])


def _is_history(path: str) -> bool:
    """Returns True if the path names a standalone history rather than a stored run."""
    return path == STANDARD_INPUT or (not is_run(Path(path)) and bool(history_files(Path(path))))


def _read(path: str, results: Path, more: Sequence[Path] = ()) -> Source:
    try:
        if more:
            return read_source(Path(path), more)
        if path == STANDARD_INPUT:
            return read_standard_input()
        if _is_history(path):
            return read_source(Path(path))
        folder = find(results, path)
        folder.require_one_history()
        return read_source(folder.history_path)
    except OSError as error:
        raise BadInput(f"{error.filename or path} cannot be read: {error.strerror}.") from error
    except MemoryError:
        raise BadInput(f"{path} does not fit into the memory that this process may use.") from None


def _json(text: str) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise BadInput(f"--initial takes a JSON value, such as 0, null or '\"text\"', not {text!r}.") from error


@click.command()
@click.argument("path", metavar="RUN|FILE")
@click.option("--format", "format_", default=EXPORTED, show_default=True, help="The output format.")
@map_option
@click.option("--key", help="Export only the operations on this key, and omit the key from their values.")
@click.option("--keyed/--no-keys", default=None, help="Whether each operation's value is a [key value] pair.")
@click.option("--out", type=click.Path(path_type=Path), help="The file to write.  [default: standard output]")
@results_option
@debug_option
def export(
    path: str,
    format_: str,
    map_: Sequence[str],
    key: str | None,
    keyed: bool | None,
    out: Path | None,
    results: Path,
) -> None:
    """Write a history in the format that Knossos and Elle read. `raftstorm docs history-files` describes it."""
    if format_ != EXPORTED:
        raise BadInput(f"Histories cannot be written as {format_!r}, only as {EXPORTED}.")
    source = _read(path, results)
    try:
        history, _ = read(source.data, keyed=keyed, map=",".join(map_))
        if doubt := open_question(history):  # the exported file would hide that its meaning was guessed
            raise BadOption(doubt)
        from raftstorm.checkers.formats.export import jepsen_edn

        data = b"".join(jepsen_edn(history, key=key))
    except (HistoryError, BadOption) as error:
        raise BadInput(f"{source.name} cannot be written as {format_}: {str(error).removesuffix('.')}.") from error
    if out is None:
        click.echo(data, nl=False)
    else:
        write_atomically(out, data)


@click.command()
@click.argument("run", metavar="RUN", default="latest")
@results_option
@debug_option
def report(run: str, results: Path) -> None:
    """Render the report.html of a stored run or search again."""
    from raftstorm.harness.search.search_store import ROOT, SETTINGS_FILE, open_search
    from raftstorm.results.views.report import render

    for search in (Path(run), results.parent / ROOT.name / run):
        if (search / SETTINGS_FILE).exists() and not is_run(results / run):
            from raftstorm.harness.search.search_page import write_search_page

            echo(str(write_search_page(open_search(search))))
            return
    folder: RunFolder = find(results, run)
    echo(str(render(folder.path, is_running=folder.is_in_progress())))

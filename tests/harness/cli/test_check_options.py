"""Each option of `raftstorm check` either takes effect or is rejected, for every format and model."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.formats import READERS, read
from raftstorm.checkers.formats.interpretation import ROW_FORMATS
from raftstorm.checkers.library import MODELS, check_bytes
from raftstorm.harness.checking import history_file
from raftstorm.harness.cli.check import check
from tests.checkers.formats.writers import WRITERS, Call, json_lines, log, native, sequential
from tests.command import command
from tests.sampling import sizes

Step = tuple[str, Any, Any]


def update(f: str, value: Any = 1) -> Step:
    return f, value, value


def query(result: Any, f: str = "read") -> Step:
    return f, None, result


def txn_read(result: Any) -> Step:
    return "txn", [["r", "x", None]], [["r", "x", result]]


TXN_WRITE = update("txn", [["w", "x", 1]])
ACQUIRE, RELEASE = query(None, "acquire"), query(None, "release")
CASES: dict[str, tuple[list[Step], Any]] = {
    **dict.fromkeys(("register", "cas-register"), ([query(7), update("write"), query(1)], 7)),
    "kv": ([query("a", "get"), update("put", "b"), query("b", "get")], "a"),
    "list-append": ([update("txn", [["append", "x", 1]]), txn_read([])], 7),
    "rw-register": ([txn_read(1), TXN_WRITE], 1),
    "multi-register": ([txn_read(7), TXN_WRITE], {"x": 7}),
    **dict.fromkeys(("mutex", "owner-mutex", "reentrant-mutex"), ([RELEASE, ACQUIRE], 0)),
    "fenced-mutex": ([query(3, "acquire"), RELEASE], 7),
    **dict.fromkeys(("fifo-queue", "unordered-queue"), ([query(7, "dequeue"), update("enqueue")], [7])),
    "total-queue": ([query(7, "dequeue"), update("enqueue")], 7),
    "stack": ([query(7, "pop"), update("push")], [7]),
    **dict.fromkeys(("set", "g-set"), ([update("add"), query([1, 7])], [7])),
    **dict.fromkeys(("counter", "g-counter", "pn-counter"), ([update("add"), query(8, "final-read")], 7)),
    **dict.fromkeys(("bank", "overdraft-bank"), ([query({"a": 1}), query({"a": 1})], 7)),
    "long-fork": ([TXN_WRITE, txn_read(2)], 7),
    "causal-reverse": ([update("add"), update("add", 2), query([2])], 7),
    "monotonic": ([query(2), query(1)], 7),
    "unique-ids": ([query(1, "generate"), query(1, "generate")], 7),
    "broadcast": ([update("broadcast"), query([])], 7),
    "kafka": ([("send", [["send", "k", n]], [["send", "k", [0, n]]]) for n in (1, 2)], 7),
    "echo": ([("echo", "a", {"echo": "b"})] * 2, 7),
    "etcd": ([("range", {"Start": "k"}, {"Revision": 2})] * 2, 7),
    "model.py": ([query(7), query(7)], 7),
}
"""For each model, a history and an initial value that changes its verdict unless it is rejected."""
VALID = ("fenced-mutex", "bank", "overdraft-bank")
pytestmark = pytest.mark.usefixtures("in_tmp_path")


def etcd_report(calls: list[Call]) -> str:
    rows = [({"Type": "range", "Range": c.input}, c.output, c.start, c.end) for c in calls]
    return json_lines([dict(zip(("Input", "Output", "Call", "Return"), row, strict=True)) for row in rows])


def writers(model: str) -> list[Any]:
    names = ("raftstorm", "EDN with key fields", "JSON array", "history.txt", "csv", "json-rows", "porcupine-json")
    return [*map(WRITERS.get, names), *[etcd_report] * (model == "etcd")]


def calls_of(model: str, *more: Step) -> list[Call]:
    return [call._replace(key=1 if model == "kv" else None) for call in sequential(*CASES[model][0], *more)]


def test_the_cases_cover_every_option_format_and_model() -> None:
    assert CASES.keys() >= MODELS.keys()
    assert {read(write(calls_of(model)).encode())[1] for model in CASES for write in writers(model)} == READERS.keys()
    by_matrix = {
        "model",
        "format",
        "map_",
        "initial",
        "guarantee",
        "keyed",
        "nil_reads",
        "order",
        "time_limit_s",
        "jobs",
        "checker",
    }
    input_and_output = {"path", "more", "results", "explain", "out", "as_json", "debug", "verbose"}
    assert {parameter.name for parameter in check.params} == by_matrix | input_and_output | {"system", "plugin"}


@pytest.mark.parametrize("option", ["--system", "--plugin"])
def test_the_options_of_stored_runs_are_refused_for_a_file(option, tmp_path, capsys) -> None:
    history = tmp_path / "history.edn"
    history.write_text("{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :ok :f :write :value 1}\n")
    assert command("check", str(history), option, "mine.py:NAME") == 3
    assert f"{option} applies only to a stored run" in capsys.readouterr().err


class Runner:
    """Runs the command, and records the history and the limits that reach the checkers."""

    def __init__(self, model: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
        self._model, self._capsys = model, capsys
        check_all, budgets = history_file.library.check_all, history_file.budgets

        def record_history(*arguments: Any) -> Any:
            self.history = arguments[0]
            return check_all(*arguments)

        def record_limits(seconds: float, operations: int, jobs: int | None) -> Any:
            self.limits = seconds, jobs
            return budgets(seconds, operations, 1)

        monkeypatch.setattr(history_file.library, "check_all", record_history)
        monkeypatch.setattr(history_file, "budgets", record_limits)

    def __call__(self, text: str, *options: str) -> int:
        Path("history").write_text(text)
        code = command("check", "history", "--model", self._model, *options)
        self.out, self.err = self._capsys.readouterr()
        assert "bug in raftstorm" not in self.err
        return code

    def rejected(self, option: str) -> bool:
        return not self.out and option in self.err


@pytest.mark.heavy
@pytest.mark.parametrize("model", CASES)
@sizes("stride", 4, slow=1)
def test_used_or_rejected(
    stride: int, model: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("model.py").write_text("initial = 0\ndef step(s, op): return op.output in (s, {'Value': s}), s")
    run, calls, initial = Runner(model, capsys, monkeypatch), calls_of(model), json.dumps(CASES[model][1])
    # Each model starts at another format, so that the small cases together still use all of them.
    chosen = writers(model)[[*CASES].index(model) % stride :: stride]
    for write in writers(model) if model in ("etcd", "model.py") else chosen:  # these two treat a format specially
        text = write(calls)
        plain = run(text, "--time-limit", "77", "--jobs", "3", "--explain")
        assert (plain, run.limits) == (0 if model in VALID else 1, (77, 3)), run.err
        assert ("\n1. " in run.out) == bool(plain)
        format_ = read(text.encode())[1]
        assert run(text, "--format", "jepsen-edn" if format_ == "csv" else "csv") == 3
        assert run(text, "--checker", "mine") == 3
        assert run(text, "--map", "key=absent") == 3
        ambiguous = model == "rw-register"  # its initial value is also written, which makes the verdict unknown
        assert run(text, "--initial", initial) == (2 if ambiguous else 1 - plain) or run.rejected("--initial")
        assert run(text, "--guarantee", "serializable") == 1 - plain or run.rejected("--guarantee")
        assert run(text, "--guarantee", "serializable", "--initial", initial) == (2 if ambiguous else 3)
        run(text, "--keyed")
        assert run.rejected("--keyed") or all(op.key == "1" for op in run.history.operations)
        check_order(run, write, calls, format_)
        if model != "model.py" or format_ != "porcupine-json":  # there the model gets Output unchanged, never nil
            check_nil_reads(run, write, model)


def check_order(run: Runner, write: Any, calls: list[Call], format_: str) -> None:
    text = write([calls[0]._replace(start=110, end=115), calls[1]._replace(process=1, start=220, end=225)])
    text = text.replace("110", "330").replace("115", "335")  # the first lines now have the later timestamps
    run(text, "--order", "time")
    assert run.rejected("--order") if format_ == "jepsen-log" else run.history.events[0].time in (220, 220_000_000)
    run(text, "--order", "lines")
    if format_ in ROW_FORMATS:
        assert run.rejected("--order")
    else:
        assert (run.history.events[0].process, run.history.conflicting_times) == (0, ())


def check_nil_reads(run: Runner, write: Any, model: str) -> None:
    run(write(calls_of(model)), "--nil-reads", "nothing")
    if not run.rejected("--nil-reads"):
        step = {"kv": query(None, "get"), "multi-register": txn_read(None)}.get(model, query(None))
        for meaning, kept in (("nothing", False), ("value", True)):
            run(write(calls_of(model, step)), "--nil-reads", meaning)
            last = run.history.operations[-1]
            assert (last.outcome == "ok" and last.value == step[2], run.history.ambiguous_nil) == (kept, False)


@pytest.mark.parametrize(
    "option", ["--initial 0", "--nil-reads value", "--format csv", "--keyed", "--order time", "--map f=op"]
)
def test_a_stored_run_rejects_file_options(option: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("run").mkdir()
    Path("run/history.jsonl").write_text(native(calls_of("register")))
    assert command("check", "run", *option.split()) == 3
    assert f"{option.split()[0]} needs --model" in capsys.readouterr().err


@pytest.mark.parametrize(
    "model", ["register", "kv", "list-append", "rw-register", "stack", "set", "unique-ids", "broadcast"]
)
def test_inferred_model(model: str) -> None:
    assert f"the model {model} from" in check_bytes(log(calls_of(model)).encode()).details["remark"]


def test_a_maelstrom_store_names_the_model(capsys: pytest.CaptureFixture[str]) -> None:
    (directory := Path("store/g-counter/20240101T000000")).mkdir(parents=True)
    (directory / "history.txt").write_text(log(sequential(update("add"), query(0), query(1))))
    Path("store/latest").symlink_to(directory.resolve())
    assert command("check", "store") == 0
    assert "Inferred --model g-counter from the directory name" in capsys.readouterr().out


def test_keys_of_no_workload_are_checked_too() -> None:
    calls = sequential(update("write"), query(1), query(2))
    Path("history").write_text(
        native([call._replace(key="r0" if at < 2 else "other") for at, call in enumerate(calls)])
    )
    assert command("check", "history") == 1

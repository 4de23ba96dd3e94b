"""The transactional workloads at declared isolation levels."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import decode, encode
from raftstorm.checkers.verdict import merge
from raftstorm.client import Client
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import read_plan
from raftstorm.workloads import append, bank, claims, counter
from tests.checkers.formats.writers import native, sequential
from tests.checkers.transactions.histories import history, parse
from tests.command import command
from tests.workloads.runs import OPTIONS, Run

LEVELS = ("read-uncommitted", "read-committed", "snapshot-isolation", "serializable", "strict-serializable")


def first_violated(workload, recorded) -> tuple[str | None, list[str]]:
    """Returns the weakest level that is invalid, with its anomalies. All stronger ones must be invalid too."""
    results = {
        level: [checker.check(Recording(recorded), Budget()) for checker in workload.create_checkers(options)]
        for level in LEVELS
        for options in [replace(OPTIONS, isolation=level)]
    }
    verdicts = [merge(result.verdict for result in each) for each in results.values()]
    valid = verdicts.count("valid")
    assert verdicts == ["valid"] * valid + ["invalid"] * (len(LEVELS) - valid)
    if valid == len(LEVELS):
        return None, []
    return LEVELS[valid], [*dict.fromkeys(anomaly.kind for anomaly in results[LEVELS[valid]][0].anomalies)]


def load(*steps, failed: int | None = None):
    calls = [call._replace(process=at) for at, call in enumerate(sequential(*steps))]
    return decode(native([c._replace(outcome="fail") if c.process == failed else c for c in calls]).encode())


def balances(**changes: int) -> dict[str, int]:
    return dict.fromkeys(bank.ACCOUNTS, 100) | changes


TRANSFER = ("transfer", *[{"from": "a", "to": "b", "amount": 60}] * 2)


@pytest.mark.parametrize(
    ("steps", "level", "kinds"),
    [
        ([TRANSFER, ("read", None, balances(a=40, b=160))], None, []),
        ([TRANSFER, ("read", None, balances())], "strict-serializable", ["no-snapshot"]),
        ([TRANSFER, ("read", None, balances(b=160))], "snapshot-isolation", ["wrong-total"]),
        ([TRANSFER, TRANSFER, ("read", None, balances(a=-20, b=220))], "snapshot-isolation", ["negative-balance"]),
        ([("read", None, balances(z=0))], "read-uncommitted", ["other-accounts"]),
    ],
)
def test_bank_demands_only_the_declared_level(steps, level, kinds) -> None:
    assert first_violated(bank, load(*steps)) == (level, kinds)


def test_an_allowed_finding_does_not_hide_a_forbidden_one() -> None:
    [checker] = bank.create_checkers(replace(OPTIONS, isolation="update-atomic"))
    result = checker.check(Recording(load(("read", None, balances(a=-20)))), Budget())
    assert [anomaly.kind for anomaly in result.anomalies] == ["negative-balance"]
    assert [anomaly["kind"] for anomaly in result.details["beside"]] == ["wrong-total"]
    assert result.details["held"] == ["read-committed"]


def claim(owner: int):
    return "cas", [None, owner], [None, owner]


@pytest.mark.parametrize(
    ("steps", "failed", "level", "kinds"),
    [
        ([claim(1), claim(2), ("read", None, 1)], 1, None, []),
        ([claim(1), ("read", None, None)], None, "strict-serializable", ["missed-claim"]),
        ([("read", None, 1), claim(1)], None, "strict-serializable", ["future-owner"]),
        ([claim(1), claim(2), ("read", None, [1, 2])], None, "serializable", ["two-owners"]),
        ([claim(1), ("read", None, 1)], 0, "read-committed", ["aborted-owner"]),
        ([("read", None, 7)], None, "read-uncommitted", ["unexpected-owner"]),
    ],
)
def test_claims_demand_only_the_declared_level(steps, failed, level, kinds) -> None:
    assert first_violated(claims, load(*steps, failed=failed)) == (level, kinds)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("workload", "bug", "level"),
    [(claims, None, None), (claims, "old-ranges", "serializable"), (append, "keeps-refused", "read-committed")],
)
def test_generated_histories(workload, bug, level, tmp_path: Path) -> None:
    assert first_violated(workload, Run(workload.WORKLOAD, tmp_path, bug=bug, seconds=1.2).history)[0] == level


@pytest.mark.parametrize(
    ("readers", "exit_code", "line"),
    [
        (1, 2, "too few transactions succeeded to establish a level"),
        (
            40,
            0,
            "strong-snapshot-isolation held (strongest found); expected read-committed; found but allowed: G2-item",
        ),
    ],
)
def test_the_summary_names_the_strongest_level(readers, exit_code, line, tmp_path: Path, capsys) -> None:
    reads = "; ".join(f"2 {10 + 2 * number}-{11 + 2 * number} rx1 ry1" for number in range(readers))
    skew = parse(f"0 0-9 rx ay1; 1 0-9 ry ax1; {reads}")
    keys = {"x": "append0", "y": "append1"}
    recorded = history(replace(txn, steps=[[f, keys[key], value] for f, key, value in txn.steps]) for txn in skew)
    path, report = tmp_path / "history.jsonl", tmp_path / "report.html"
    path.write_bytes(b"".join(map(encode, recorded.events)))
    assert command("check", str(path), "--guarantee", "READ COMMITTED", "--out", str(report)) == exit_code
    assert f"Isolation append: {line}" in " ".join(capsys.readouterr().out.split())
    assert line in report.read_text()
    assert command("check", str(path), "--guarantee", "serializable") == 1
    assert command("check", str(path), "--guarantee", "serialisable") == 3


@pytest.mark.heavy
def test_a_run_stores_its_level_and_can_be_checked_at_another(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def levels() -> set[str]:
        checkers = json.loads(capsys.readouterr().out)["checkers"]
        return {checker["details"]["promised"] for checker in checkers if "held" in checker["details"]}

    results = ["--results", str(tmp_path), "--json"]
    options = ["--cluster", "sim", "--nodes", "3", "--nemesis", "none", "--time-limit", "1"]
    assert command("run", *options, "--workload", "append,bank", "--guarantee", "causal", *results) == 0
    assert levels() == {"causal"}
    assert command("check", "latest", "--guarantee", "PL-3", *results) == 0
    assert levels() == {"serializable"}
    stored = json.loads((tmp_path / "latest/verdict.json").read_text())["checkers"]
    assert {checker["details"]["promised"] for checker in stored if "held" in checker["details"]} == {"causal"}
    assert command("check", "latest", *results) == 0
    assert levels() == {"causal"}


def test_an_unused_level_is_noted(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "history.jsonl"
    Run(counter.WORKLOAD, tmp_path, seconds=1.0)
    assert command("check", str(path), "--guarantee", "causal", "--json") == 0
    assert "causal did not apply" in json.loads(capsys.readouterr().out)["remark"]


@pytest.mark.processes
def test_a_client_class_declares_the_default_level(tmp_path: Path) -> None:
    compose = tmp_path / "compose.yml"
    compose.write_text("services:\n  db:\n    image: db\n    ports: ['5432']\n")

    class Database(Client):
        isolation = "read-committed"

        def transact(self, steps): ...

        def read_together(self, keys): ...

    options = {"system": Database, "compose": str(compose), "nemesis": "none"}
    assert read_plan(options).experiment.guarantee == "read-committed"
    assert read_plan(options, {"guarantee": "serializable"}).experiment.guarantee == "serializable"
    Database.isolation = "read-comitted"
    with pytest.raises(BadInput, match="did you mean 'read-committed'"):
        read_plan(options | {"system": type("Misspelled", (Database,), {})})

"""The pytest plugin: `def test_failover(raftstorm_cluster): ...` gets a running cluster under load
(docs/guides/testing.md).

Every project that has raftstorm installed loads it, so it imports next to nothing.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Generator, Iterator
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

import raftstorm
from raftstorm.testing import Cluster, SessionOver

if TYPE_CHECKING:
    from raftstorm.outcomes import RunResult

SUMMARY_COLUMNS: Final = 80


def _options(item: pytest.Item) -> dict[str, Any]:
    """Merges the project, module, class and test options. The most specific wins."""
    options: dict[str, Any] = {}
    for line in item.config.getini("raftstorm"):
        name, equals, value = line.partition("=")
        if not equals:
            pytest.fail(f"The pytest setting raftstorm takes lines like nodes=3, not {line!r}.", False)
        options[name.strip().replace("-", "_")] = value.strip()
    for marker in reversed([*item.iter_markers("raftstorm")]):
        if marker.args:
            pytest.fail(f"The marker raftstorm takes keyword arguments, like nodes=3, not {marker.args[0]!r}.", False)
        options |= marker.kwargs
    if "system" in options:
        from raftstorm.harness.plugins import register_system

        options["system"] = register_system(options["system"])
    if options.setdefault("unknown", "fail") not in ("fail", "pass"):
        pytest.fail(f"unknown must be 'fail' or 'pass', not {options['unknown']!r}.", False)
    return options


def _run_name(item: pytest.Item) -> str:
    """Derives a unique run name from the test id."""
    test = re.sub(r"[^A-Za-z0-9_.]+", "-", item.nodeid.partition("::")[2]).strip("-_.")[:50]
    return f"{test or 'test'}-{time.strftime('%Y%m%dT%H%M%S')}-{secrets.token_hex(2)}"


_SESSION: Final = pytest.StashKey[tuple[Cluster, set[str]]]()
"""Stores a test's cluster and the verdicts that let it pass."""
_HAS_SUMMARY: Final = pytest.StashKey[bool]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("raftstorm", "Options of `raftstorm run` for every raftstorm_cluster, like nodes=3.", type="linelist")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "raftstorm(unknown='fail', **options): options of `raftstorm run` for the test's raftstorm_cluster; "
        "unknown='pass': an unknown verdict does not fail the test",
    )


@pytest.fixture
def raftstorm_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A running cluster under load. Its history is checked when the test ends."""
    item: pytest.Item = request.node
    options = _options(item)
    passing = {"valid", "unknown"} if options.pop("unknown") == "pass" else {"valid"}
    home = item.config.rootpath
    folder = home / options.pop("results", "results/runs") / options.pop("name", _run_name(item))
    cluster = Cluster(folder, options, home, partial(_report_progress, item.config))
    try:
        try:
            cluster.wait_until_up()
        except SessionOver as reason:
            raise pytest.fail.Exception(str(reason), pytrace=False) from None
        item.stash[_SESSION] = cluster, passing
        yield cluster
    finally:
        cluster.close()


def _report_progress(config: pytest.Config, line: str) -> None:
    """Writes progress to the terminal, bypassing output capture. xdist workers have no terminal."""
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    capture = config.pluginmanager.get_plugin("capturemanager")
    if terminal is not None:
        with nullcontext() if capture is None else capture.global_and_fixture_disabled():
            terminal.ensure_newline()
            terminal.write_line(line)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Checks during the call phase, so that an anomaly is a test failure rather than a teardown error."""
    runs: list[RunResult] = []
    raftstorm._observers.append(runs.append)
    try:
        result = yield
    except (Exception, pytest.fail.Exception) as error:
        if _SESSION in item.stash:
            _apply_verdict(item, decides=isinstance(error, SessionOver))
        if runs and (verdict := runs[-1].verdict()) and verdict["verdict"] != "valid":
            error.add_note(f"\n{_summarize(verdict, runs[-1].path)}")
            item.stash[_HAS_SUMMARY] = True
        raise
    finally:
        raftstorm._observers.pop()
    if _SESSION in item.stash:
        _apply_verdict(item, decides=True)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Leaves out the log of a failed `raftstorm.run`. Faults fill it with tracebacks, and its directory has them."""
    report = yield
    if _HAS_SUMMARY in item.stash:
        report.sections = [section for section in report.sections if section[0] != "Captured log call"]
    return report


def _apply_verdict(item: pytest.Item, *, decides: bool) -> None:
    """Fails the test on a bad verdict if `decides` is set; otherwise adds the verdict to its report."""
    cluster, passing = item.stash[_SESSION]
    summary = _summarize({"run": str(cluster.folder), **cluster.stop()}, cluster.folder)
    if cluster.is_virtual:
        summary += f"\nTo repeat this test: seed={cluster.stop().get('seed')}"
    if decides and cluster.stop()["verdict"] not in passing:
        raise pytest.fail.Exception(summary, pytrace=False) from None
    item.add_report_section("call", "raftstorm", summary)


def _summarize(verdict: dict[str, Any], folder: Path) -> str:
    """Returns the summary that `raftstorm run` prints, after a first line for pytest's one-line report."""
    from raftstorm.results.storage.sanitize import for_terminal
    from raftstorm.results.storage.stored_verdict import decode_verdict
    from raftstorm.results.views.headline import headlines
    from raftstorm.results.views.summary import summary

    decoded = decode_verdict(verdict)
    reasons = [failure.title for failure in headlines(decoded)] or [
        f"{result['checker']} is inconclusive"
        for result in verdict.get("checkers", ())
        if result["verdict"] == "unknown"
    ]
    report = folder / "report.html"
    lines = [
        ", ".join([f"raftstorm: {verdict['verdict'].upper()}", *reasons[:1]]),
        summary(decoded, report if report.exists() else None, width=SUMMARY_COLUMNS),
    ]
    if not report.exists():
        lines.append(f"Run: {folder}")
    return for_terminal("\n".join(lines))

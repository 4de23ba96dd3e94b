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
from typing import Any, Final

import pytest

from raftstorm.testing import Cluster, SessionOver

MOST_REASONS: Final = 3


def _options(item: pytest.Item) -> dict[str, Any]:
    """Those of the project, of the module, of the class and of the test: the nearest wins."""
    options: dict[str, Any] = {}
    for line in item.config.getini("raftstorm"):
        name, equals, value = line.partition("=")
        if not equals:
            pytest.fail(f"raftstorm in the configuration of pytest takes lines like nodes=3, not {line!r}.", False)
        options[name.strip().replace("-", "_")] = value.strip()
    for marker in reversed([*item.iter_markers("raftstorm")]):
        if marker.args:
            pytest.fail(f"The marker raftstorm takes options with names, like nodes=3, not {marker.args[0]!r}.", False)
        options |= marker.kwargs
    if "system" in options:
        from raftstorm.harness.plugins import register_system

        options["system"] = register_system(options["system"])
    if options.setdefault("unknown", "fail") not in ("fail", "pass"):
        pytest.fail(f"unknown is to fail or to pass, not {options['unknown']!r}.", False)
    return options


def _run_name(item: pytest.Item) -> str:
    """From the test's id, and new each time."""
    test = re.sub(r"[^A-Za-z0-9_.]+", "-", item.nodeid.partition("::")[2]).strip("-_.")[:50]
    return f"{test or 'test'}-{time.strftime('%Y%m%dT%H%M%S')}-{secrets.token_hex(2)}"


_SESSION: Final = pytest.StashKey[tuple[Cluster, set[str]]]()
"""Of a test: its cluster, and the verdicts with which it passes."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("raftstorm", "Options of `raftstorm run` for every raftstorm_cluster, like nodes=3.", type="linelist")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "raftstorm(unknown='fail', **options): options of `raftstorm run` for the test's raftstorm_cluster; "
        "unknown='pass': a verdict that is unknown does not fail the test",
    )


@pytest.fixture
def raftstorm_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A running Raft cluster under load, to break; what its clients saw is judged at the end of the test."""
    item: pytest.Item = request.node
    options = _options(item)
    passing = {"valid", "unknown"} if options.pop("unknown") == "pass" else {"valid"}
    home = item.config.rootpath
    folder = home / options.pop("results", "results/runs") / options.pop("name", _run_name(item))
    cluster = Cluster(folder, options, home, partial(_tell, item.config))
    try:
        try:
            cluster.wait_until_up()
        except SessionOver as reason:
            raise pytest.fail.Exception(str(reason), pytrace=False) from None
        item.stash[_SESSION] = cluster, passing
        yield cluster
    finally:
        cluster.close()


def _tell(config: pytest.Config, line: str) -> None:
    """Whoever waits at the terminal: what is printed otherwise is kept until the test has ended. Workers of xdist have
    none."""
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    capture = config.pluginmanager.get_plugin("capturemanager")
    if terminal is not None:
        with nullcontext() if capture is None else capture.global_and_fixture_disabled():
            terminal.ensure_newline()
            terminal.write_line(line)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Judges within the test's call: a broken promise is a failure of the test, not an error after it."""
    try:
        result = yield
    except (Exception, pytest.fail.Exception) as error:
        if _SESSION in item.stash:
            _judge(item, decides=isinstance(error, SessionOver))
        raise
    if _SESSION in item.stash:
        _judge(item, decides=True)
    return result


def _judge(item: pytest.Item, *, decides: bool) -> None:
    """Adds the verdict to the test's report, or lets the test fail for it."""
    cluster, passing = item.stash[_SESSION]
    words = _words(cluster)
    if decides and cluster.stop()["verdict"] not in passing:
        raise pytest.fail.Exception(words, pytrace=False) from None
    item.add_report_section("call", "raftstorm", words)


def _words(cluster: Cluster) -> str:
    """The verdict, what contradicts each other or is not known, and where to read on."""
    verdict = cluster.stop()
    reasons = [
        f"{anomaly['kind']}{f' of {key}' if (key := anomaly.get('key')) is not None else ''}: {anomaly['text']}"
        for anomaly in verdict.get("anomalies", ())
    ] or [
        f"{result['checker']}: {result['reason']}"
        for result in verdict.get("checkers", ())
        if result["verdict"] == "unknown"
    ]
    if len(reasons) > MOST_REASONS:
        reasons[MOST_REASONS:] = [f"and {len(reasons) - MOST_REASONS} more, in the report"]
    if verdict.get("remark"):
        reasons.append(verdict["remark"])
    report = cluster.folder / "report.html"
    where = [f"Report: {report}" if report.exists() else f"Run: {cluster.folder}"]
    from raftstorm.results.replay_command import replay_command

    where.append(f"Replay: {replay_command(cluster.folder)}")
    if cluster.is_virtual:
        where.append(f"The same again: seed={verdict.get('seed')}")
    # pytest's summary has the first line alone
    first = ", ".join([f"raftstorm: {verdict['verdict'].upper()}", *reasons[:1]])
    return "\n  ".join(map(_printable, [first, *reasons[1:], *where]))


def _printable(text: str) -> str:
    """Without what a terminal would obey: there are keys and values of others' in it."""
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in text)

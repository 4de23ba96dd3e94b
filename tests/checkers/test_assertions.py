"""Assertion records, as the real SDK writes them."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.servers.assertions import Output, check_assertions
from raftstorm.checkers.verdict import Verdict

PROGRAM = """from antithesis.assertions import *
always(True, "holds"); always(False, "fails", {"term": 3}); always(True, "fails")
always_or_unreachable(False, "optional")
unreachable("dead code")
sometimes(False, "late"); sometimes(True, "late"); sometimes(False, "never"); reachable("live code")
def uncalled():
    reachable("cold"); unreachable("really dead"); always(False, "skipped"); always_or_unreachable(False, "unused")
"""


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    directory = tmp_path_factory.mktemp("sdk")
    (directory / "server.py").write_text(PROGRAM)
    subprocess.run([sys.executable, "-m", "antithesis.catalog", ".", "-o", "catalog.json"], cwd=directory, check=True)
    variables = {"ANTITHESIS_SDK_LOCAL_OUTPUT": "out", "ANTITHESIS_ASSERTION_CATALOG": "catalog.json"}
    subprocess.run([sys.executable, "server.py"], cwd=directory, env=os.environ | variables, check=True)
    return (directory / "out").read_text()


def only(text, *words):
    return "".join(line for line in text.splitlines(keepends=True) if all(word in line for word in words))


@pytest.mark.processes
def test_each_failed_assertion_is_one_anomaly_with_its_location(written):
    result = check_assertions([Output("n2", 1, written), Output("n1", 2, written), Output("n2", 3, written)])
    assert result.verdict is Verdict.INVALID
    found = [(each.details["rule"], each.details["begin_line"]) for each in result.anomalies]
    assert found == [("fails", 2), ("optional", 3), ("dead code", 4)]
    assert result.anomalies[0].text.endswith(
        'server.py:2 in <module>, on n2 after its start number 1, with {"term": 3}; also on n1.'
    )


@pytest.mark.processes
@pytest.mark.parametrize(
    ("node", "error", "verdict"),
    [("n1", "input/output error", "valid"), ("n2", "input/output error", "invalid"), ("n1", "bad index", "invalid")],
)
def test_an_assertion_may_report_an_injected_disk_error(written, node, error, verdict):
    value = {"action": "begin", "targets": ["n1"]}
    fault = {"process": NEMESIS, "f": "disk", "value": value, "fault": "f1", "effects": ["impairs-disk"]}
    nemesis = [Event(index=at, time=at, type=type, **fault) for at, type in enumerate((EventType.INVOKE, EventType.OK))]
    text = only(written, '"term"').replace('"term"', f'"rename a b: {error}"')
    assert check_assertions([Output(node, 1, text)], nemesis).verdict == verdict


@pytest.mark.processes
def test_coverage(written):
    assert check_assertions([Output("n1", 1, written)]).details["warnings"] == [
        '3 of 7 assertions never held: always "skipped", reachable "cold", sometimes "never".'
    ]


@pytest.mark.processes
def test_one_start_of_one_node_covers_an_assertion(written):
    never = Output("n1", 1, only(written, '"late"', '"condition": false'))
    once = Output("n2", 2, only(written, '"late"', '"condition": true'))
    assert check_assertions([never]).verdict is Verdict.VALID
    assert check_assertions([never]).details["warnings"]
    assert not check_assertions([once, never]).details["warnings"]


@pytest.mark.processes
@pytest.mark.parametrize(
    ("damage", "verdict"),
    [
        (lambda line: line[:-20], Verdict.VALID),
        (lambda line: line[:-20] + "\n", Verdict.UNKNOWN),
        (lambda line: line.replace('"always"', '"eventually"'), Verdict.UNKNOWN),
        (lambda line: "\0" * 50 + line, Verdict.INVALID),
        (lambda line: f'{{"antithesis_setup": {{}}}}\nnoise\n{line.strip()}', Verdict.INVALID),
    ],
)
def test_damaged_files(written, damage, verdict):
    line = only(written, '"optional"', '"hit": true')
    assert check_assertions([Output("n1", 1, damage(line))]).verdict is verdict


def sdk_record(language, version):
    return f'{{"antithesis_sdk":{{"language":{{"name":"{language}"}},"sdk_version":"{version}"}}}}\n'


@pytest.mark.parametrize(
    ("texts", "warns"),
    [
        ([""], True),
        ([sdk_record("C++", "0.4.5")], True),
        ([sdk_record("C++", "0.4.50")], False),
        (["", sdk_record("Go", "0.4.5")], False),
    ],
)
def test_output_that_may_not_have_been_flushed_gets_a_warning(texts, warns):
    result = check_assertions([Output("n1", start, text) for start, text in enumerate(texts, 1)])
    assert ["does not flush" in warning for warning in result.details["warnings"]] == [True] * warns

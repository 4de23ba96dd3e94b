"""A violation of each built-in model, in each form of file, is invalid with a counterexample in every output."""

import html
import json
from random import Random
from xml.etree import ElementTree

import pytest

from raftstorm.checkers.library import MODELS
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.junit import junit
from tests.checkers.planted.forms import FORMATS, Writer
from tests.checkers.planted.violations import VIOLATIONS, Step
from tests.command import command_output

CONTAINED_ERRORS = ("raftstorm could not", "the analysis failed", "the checker itself failed")


def check_every_output(model, format, seed, directory):
    rng = Random(f"{model} {format} {seed}")
    steps = VIOLATIONS[model](rng)
    arguments = getattr(Writer(model, steps, rng, directory), format)()
    report = directory / "report.html"
    code, out, terminal = command_output(
        "check", *arguments, f"--model={model}", "--json", "--explain", f"--out={report}"
    )
    assert code == 1, terminal
    verdict, page = json.loads(out), html.unescape(report.read_text())
    xml = junit("history", decode_verdict(verdict)).decode()
    assert not [error for error in CONTAINED_ERRORS for output in (out, terminal, xml, page) if error in output]

    anomalies = verdict["anomalies"]
    assert verdict["verdict"] == "invalid"
    assert any(2 * (len(steps) - 1) in anomaly["operations"] or "cas" in anomaly["kind"] for anomaly in anomalies)
    assert all(anomaly["lines"] for anomaly in anomalies)
    assert "✗ INVALID" in terminal
    assert "order in time" in terminal
    assert " ".join(anomalies[0]["text"].split()) in " ".join(terminal.replace("-\n   ", "-").split())
    assert verdict["checkers"][0]["anomalies"][0]["text"] in ElementTree.fromstring(xml).findtext("*/*/failure")
    assert "<title>Invalid: " in page
    assert anomalies[0]["text"] in page
    # An acknowledgement is not the value that was written.
    assert not [text for text in ('wrote "OK"', "wrote true", "added true", 'd "OK"') if text in terminal]


@pytest.mark.parametrize("seed", range(4))
def test_a_file_with_the_keys_of_a_workload_may_have_any_responses(seed, tmp_path):
    steps = [Step("write", 1), Step("cas", [1, 2]), Step("cas", [1, 3], False), Step("read", None, 2)]
    writer = Writer("cas-register", steps, Random(seed), tmp_path)
    writer.key = "r1"
    code, out, _ = command_output("check", *writer.raftstorm())
    assert code == 0, out


def test_every_model_has_a_violation():
    assert VIOLATIONS.keys() == MODELS.keys()


@pytest.mark.parametrize("model", MODELS)
def test_each_model_in_one_form(model, tmp_path):
    check_every_output(model, FORMATS[[*MODELS].index(model) % len(FORMATS)], 0, tmp_path)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param([1], marks=pytest.mark.heavy, id="small"),
        pytest.param(range(2, 30), marks=pytest.mark.slow, id="full"),
    ],
)
@pytest.mark.parametrize("model", MODELS)
def test_each_model_in_every_format(model, seeds, tmp_path):
    for seed in seeds:
        for format in FORMATS:
            check_every_output(model, format, seed, tmp_path)

"""junit.xml of a night, with names that never change: CI systems tell by them what is new, fixed or flaky.

Each cell is a class of tests. One of them says whether its runs say anything; and each failure that was ever seen there
is one, named by its identity, which passes on a night that does not show it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final
from xml.etree import ElementTree

from raftstorm.results.failure import Failure
from raftstorm.results.junit import clean
from raftstorm.results.nightly.expected_failures import is_expected
from raftstorm.results.nightly.fix_detection import has_failure
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.text_summary import canary_found, runs

SUITE: Final = "raftstorm nightly"


def render_junit(night: NightlyResult, earlier: Sequence[NightlyResult], expected: Sequence[str]) -> bytes:
    suite = ElementTree.Element("testsuite", name=SUITE)
    if night.canary:
        _canary(suite, night)
    known = _known([*earlier, night])
    for cell in dict.fromkeys(run.cell for run in night.runs):
        made = [run for run in night.runs if run.cell == cell]
        _runs(suite, cell, made)
        for failure in known.get(cell, ()):
            _failure(suite, cell, failure, made, is_expected(failure, expected))
    for name, element in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        suite.set(name, str(len(suite.findall(f"*/{element}"))))
    suite.set("tests", str(len(suite)))
    suites = ElementTree.Element("testsuites")
    suites.append(suite)
    ElementTree.indent(suites)
    text: bytes = ElementTree.tostring(suites, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _known(nights: Sequence[NightlyResult]) -> Mapping[str, Sequence[Failure]]:
    """The failures of each cell, in an order that does not depend on when they were seen."""
    found: dict[str, set[Failure]] = {}
    for night in nights:
        for run in night.runs:
            if run.failures:
                found.setdefault(run.cell, set()).update(seen.failure for seen in run.failures)
    return {cell: sorted(failures) for cell, failures in found.items()}


def _case(suite: ElementTree.Element, cell: str, name: str, seconds: float = 0.0) -> ElementTree.Element:
    classname = clean(f"raftstorm.{cell}")
    return ElementTree.SubElement(suite, "testcase", classname=classname, name=clean(name), time=f"{seconds:.1f}")


def _canary(suite: ElementTree.Element, night: NightlyResult) -> None:
    case = _case(suite, "canary", "is found")
    if not canary_found(night):
        ElementTree.SubElement(case, "error", type="canary", message=f"not found in {runs(len(night.canary))}")


def _runs(suite: ElementTree.Element, cell: str, made: Sequence[JournalEntry]) -> None:
    """An error where most say nothing: such a cell must not look green."""
    case = _case(suite, cell, "runs", sum(run.seconds for run in made))
    came = Counter(run.came for run in made)
    told = ", ".join(f"{came[kind]} {kind}" for kind in Outcome if came[kind])
    reasons = [f"seed {run.seed}: {run.came}: {run.reason}" for run in made if run.reason]
    if 2 * (came[Outcome.VALID] + came[Outcome.INVALID]) < len(made):
        ElementTree.SubElement(case, "error", type="unknown", message=told).text = clean("\n".join(reasons))
    else:
        ElementTree.SubElement(case, "system-out").text = clean("\n".join([told, *reasons]))


def _failure(
    suite: ElementTree.Element, cell: str, failure: Failure, made: Sequence[JournalEntry], expected: bool
) -> None:
    judge = ": ".join(filter(None, (failure.workload, failure.checker)))
    case = _case(suite, cell, f"{judge}: {failure.rule or failure.kind}")
    showing = [run for run in made if has_failure(run, failure)]
    if not showing:
        return
    said = f"in {len(showing)} of {runs(len(made))}"
    if expected:
        ElementTree.SubElement(case, "skipped", message=f"expected: {said}")
        return
    text = next(seen.text for seen in showing[0].failures if seen.failure == failure)
    told = [f"seed {run.seed}: {run.command}" for run in showing]
    element = ElementTree.SubElement(case, "failure", type=clean(failure.kind), message=clean(f"{said}: {text}"))
    element.text = clean("\n".join([text, "", *told]))

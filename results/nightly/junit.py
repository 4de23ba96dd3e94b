"""Renders the junit.xml of a nightly run. Test names are stable, so CI systems can tell what is new, fixed or flaky.

Each cell is a test class. Its `runs` test requires conclusive runs without an unexpected failure. Every failure that
the cell has ever had is another test, which passes if runs that could have shown the failure did not. So is each Raft
scenario.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import Ending, best_known
from raftstorm.results.analysis.expected_patterns import split_pattern
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.likeness import (
    is_same,
    may_be_same,
)
from raftstorm.results.bugs.finished_run import is_conclusive
from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.comparison import Comparison, CurrentFailure, bugs_of_nights, groups_in
from raftstorm.results.nightly.journal_entry import CellRun, format_counts, is_checked
from raftstorm.results.nightly.reader import NO_WORKLOAD, NightlyResult
from raftstorm.results.nightly.reproductions import Reproduction
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.junit import clean

SUITE: Final = "raftstorm nightly"


def render_junit(result: NightlyResult, earlier: Sequence[NightlyResult], comparison: Comparison) -> bytes:
    suites = Element("testsuites")
    suite = SubElement(suites, "testsuite", name=SUITE)
    if result.canary_found is not None:
        case = _add_case(suite, "canary", "is found")
        if not result.canary_found:
            SubElement(case, "error", type="canary", message=f"not found in {plural(len(result.canary), 'run')}")
    if comparison.unexplained:  # these failures have no test of their own
        _add_error(_add_case(suite, "summary", "lists every failure"), " ".join(comparison.errors))
    if result.has_checked_no_workload:
        _add_error(_add_case(suite, "summary", "checks a workload"), NO_WORKLOAD)
    if gaps := result.scenario_gaps():
        _add_error(_add_case(suite, "summary", "tests its scenarios"), "; ".join(gaps))
    if skipped := result.skipped_runs_note():
        case = _add_case(suite, "summary", "executes the planned runs")
        SubElement(case, "error" if result.thin_cells() else "skipped", message=clean(skipped))
    for pattern in comparison.unmatched:
        SubElement(_add_case(suite, "expected", pattern), "skipped", message="the pattern matched nothing")
    past = [run for older in earlier for run in older.conclusive if run.failures]
    for cell, runs in (result.by_cell() or {"nightly": []}).items():
        current = [failure for failure in comparison.failures if cell in failure.cells]
        _add_runs_case(suite, cell, runs, [each.group.title for each in current if not each.expected])
        past_failures = [bug.group for bug in bugs_of_nights(run for run in past if run.cell == cell)]
        _add_failure_cases(suite, cell, runs, current, past_failures, comparison)
        _add_scenario_cases(suite, cell, runs, current)
    for reproduction in result.reproductions():
        _add_reproduction_case(suite, reproduction)
    for cell, reason in result.skipped.items():
        SubElement(_add_case(suite, cell, "runs"), "skipped", message=clean(reason))
    for name, element in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        suite.set(name, str(len(suite.findall(f"*/{element}"))))
    suite.set("tests", str(len(suite)))
    indent(suites)
    document: bytes = tostring(suites, encoding="utf-8", xml_declaration=True)
    return document + b"\n"


def _add_case(suite: Element, cell: str, name: str, seconds: float = 0.0) -> Element:
    return SubElement(suite, "testcase", classname=clean(f"raftstorm.{cell}"), name=clean(name), time=f"{seconds:.1f}")


def _add_error(case: Element, line: str) -> None:
    SubElement(case, "error", type="raftstorm", message=clean(line))


def _add_runs_case(suite: Element, cell: str, runs: Sequence[CellRun], unexpected: Sequence[str]) -> None:
    case = _add_case(suite, cell, "runs", sum(run.seconds for run in runs))
    reasons = [f"seed {run.seed}: {run.outcome}: {run.reason}" for run in runs if run.reason]
    if is_checked(runs) or any(run.expected for run in runs):
        if unexpected:
            SubElement(
                case, "failure", type="invalid", message=clean(f"{format_counts(runs)} ({'; '.join(unexpected)})")
            )
        SubElement(case, "system-out").text = clean(
            "\n".join([format_counts(runs), text_summary.tested(runs), *reasons])
        )
    else:
        message = f"too few runs were checked ({format_counts(runs)})"
        SubElement(case, "error", type="unknown", message=message).text = clean("\n".join(reasons))


def _add_scenario_cases(suite: Element, cell: str, runs: Sequence[CellRun], current: Sequence[CurrentFailure]) -> None:
    failed = [run for run in runs if any(run.shows(each.group) for each in current if not each.expected)]
    violated = {play.name: play for run in failed for play in run.scenarios if play.outcome is Ending.VIOLATED}
    for play in best_known([*violated.values(), *(play for run in runs for play in run.scenarios)]):
        case = _add_case(suite, cell, f"scenario {play.name}", (play.end - play.begin) / 1e9)
        if play.name in violated:
            SubElement(case, "failure", type="scenario", message=clean(play.text))
        elif play.outcome is Ending.SUSPECTED:
            SubElement(case, "error", type="suspicion", message=clean(play.text))
        elif play.outcome is Ending.PASSED:
            SubElement(case, "system-out").text = clean(play.text)
        else:
            outcome = "expected" if play.outcome is Ending.VIOLATED else play.outcome
            SubElement(case, "skipped", message=clean(": ".join(filter(None, (outcome, play.text)))))


def _add_reproduction_case(suite: Element, reproduction: Reproduction) -> None:
    case = _add_case(suite, reproduction.cell, "shows the expected failure")
    if reproduction.failure is None:
        message = f'"{reproduction.pattern}" did not occur in {plural(reproduction.runs, "run")}'
        SubElement(case, "error", type="missed", message=clean(message))
    else:
        SubElement(case, "system-out").text = clean(f"{reproduction.text}\nRepeat: {reproduction.command}")


def _add_failure_cases(
    suite: Element,
    cell: str,
    runs: Sequence[CellRun],
    current: Sequence[CurrentFailure],
    past: Sequence[FailureGroup],
    comparison: Comparison,
) -> None:
    # The clearest symptom of a bug varies between runs, so a test keeps the name of its first occurrence in the cell.
    names = {group.primary.key: _test_name(group) for group in [*groups_in(runs), *past]}
    oldest_first = [*past, *groups_in(runs)]
    for failure in current:
        name = names.get(failure.failure.key) or _test_name(failure.group)
        case = _add_case(suite, cell, name + _distinction(failure.group, oldest_first))
        with text_summary.explaining(failure, partial(_add_error, case)):
            _describe_failure(case, failure, runs)
    for group in past:
        if not any(may_be_same(group, failure.group) for failure in current):
            case = _add_case(suite, cell, _test_name(group) + _distinction(group, oldest_first))
            if reason := _why_not_passed(group, runs, comparison):
                SubElement(case, "skipped", message=reason)


def _why_not_passed(group: FailureGroup, runs: Sequence[CellRun], comparison: Comparison) -> str:
    """Returns why the runs of a cell, which lack an earlier failure, are no evidence against it."""
    if any(is_same(group.primary, each.failure) for each in comparison.untested):
        return "no longer tested: the options of its cell have changed"
    for unchecked in comparison.unchecked:
        if is_same(group.primary, unchecked.failure):
            return text_summary.why_unchecked(unchecked)
    if not is_conclusive(sum(run.has_tested(group) for run in runs), len(runs)):
        return "not checked: too few runs could have shown it"
    return ""


def _test_name(group: FailureGroup) -> str:
    primary = group.primary
    text = split_pattern(primary.pattern)[1]
    return ": ".join(filter(None, (primary.workload, primary.checker, primary.rule or primary.kind, text)))


def _distinction(group: FailureGroup, oldest_first: Sequence[FailureGroup]) -> str:
    """Returns a bug's client forms if an older bug has its signature. CI systems merge tests that have one name."""
    namesakes = [other for other in oldest_first if other.primary.key == group.primary.key]
    first_occurrence = next((other for other in namesakes if may_be_same(other, group)), None)
    if first_occurrence is None or first_occurrence is namesakes[0]:
        return ""
    return f" (with {', '.join(first_occurrence.kept_forms)})"


def _describe_failure(case: Element, failure: CurrentFailure, runs: Sequence[CellRun]) -> None:
    scope = f" across {len(failure.cells)} cells" if len(failure.cells) > 1 else ""
    frequency = f"in {text_summary.frequency(failure)} conclusive runs{scope}"
    if failure.expected:
        SubElement(case, "skipped", message=clean(f"expected: {failure.group.title}, {frequency}"))
        return
    # The failure's example may be from another cell, with other faults.
    seeds = [str(run.seed) for run in runs if any(is_same(failure.group, group) for group in run.groups)]
    own = next((group for run in runs for group in run.groups if is_same(failure.group, group)), failure.group)
    details = [
        own.text,
        f"May be by design: {failure.limit}" if failure.limit else "",
        *(f"{label}: {text}" for label, text in own.evidence[0].explanation.items()),
        *(plain(event.as_event(), 400) for event in own.events),
        f"Detected as: {text_summary.evidence(failure)}",
        f"Bisection: {text_summary.describe_bisection(failure.bisection)}" if failure.bisection else "",
        *(f"{label}: {link or commit}" for label, (commit, link) in text_summary.commit_links(failure).items()),
        f"Seeds: {', '.join(seeds)}",
        f"Replay{text_summary.replay_location(failure)}: {failure.command}",
    ]
    message = f"{failure.group.title}, {frequency}: {own.text}"
    element = SubElement(case, "failure", type=clean(failure.failure.kind), message=clean(message))
    element.text = clean("\n".join(filter(None, details)))

"""The nightly summary for terminals and notifications, and the phrases that the other formats share with it."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from datetime import datetime
from typing import Final, NamedTuple

from msgspec.structs import asdict

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.analysis.cause.direct_violations import SIMULATION
from raftstorm.results.analysis.expected_patterns import (
    is_named,
    misspelling,
    no_fault_warning,
    split_name,
    split_pattern,
)
from raftstorm.results.analysis.failure_signature import Failure, failure_title
from raftstorm.results.analysis.metrics import THROUGHPUT, metric_label
from raftstorm.results.analysis.rates import RISK
from raftstorm.results.analysis.triggers import describe
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.nightly.comparison import (
    AbsentFailure,
    Comparison,
    CurrentFailure,
    Status,
    UncheckedFailure,
    UntestedFailure,
)
from raftstorm.results.nightly.journal_entry import BUILD, Bisection, CellRun, format_counts
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.regressions import Regression
from raftstorm.results.nightly.reproductions import Reproduction
from raftstorm.results.nightly.versions import (
    SHORT,
    changed_options,
    checkout_command,
    commit_link,
    is_commit_id,
    version_label,
    version_range,
)
from raftstorm.results.storage.recorded_cluster import describe_build
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import contained
from raftstorm.results.views.headings import Heading, by_heading
from raftstorm.results.views.survey_table import TITLE, SurveyTable

# These limits keep the summary within 24 lines, apart from events, searches, and expecting or skipped cells.
MAX_FAILURES: Final = 8
MAX_OTHER_ROWS: Final = 3
MAX_DETAILED: Final = 2
MAX_WIDTH: Final = 60
_FILE_OPTIONS: Final = ("--node-source", "--node-command", "--compose", "--server")
_SIMULATED_KINDS: Final = {
    "safety": "a broken safety rule",
    "promise": "a broken invariant",
    "liveness": "a lack of progress",
    "quiescence": "a wrong state after the last fault",
}


class Row(NamedTuple):
    status: str
    title: str
    frequency: str = ""
    note: str = ""


def render_text(result: NightlyResult, comparison: Comparison) -> str:
    """Returns the summary, most urgent items first, without a trailing newline."""
    _, absent, regressions = summary_rows(comparison)
    rows = [
        *_truncate(heading_rows(comparison), MAX_FAILURES),
        *_truncate(absent, MAX_OTHER_ROWS),
        *_truncate(regressions, MAX_OTHER_ROWS),
        *map(reproduction_row, result.reproductions()),
    ]
    canary = " The canary was found." if result.canary_found else ""
    lines = [f"{headline(result, comparison)}. {format_counts(result.runs)}.{canary}"]
    if gaps := result.coverage_gaps():
        more = [f"{len(gaps) - MAX_OTHER_ROWS} more in index.html"] if len(gaps) > MAX_OTHER_ROWS else []
        lines.append(f"Not fully checked: {'; '.join(gaps[:MAX_OTHER_ROWS] + more)}.")
        if reasons := inconclusive_reasons(result):
            most_frequent, _ = reasons[0]
            lines.append(f"Reason: {most_frequent}")
    if change := result.change_note():
        lines.append(f"Change: {change}")
    if uncovered := result.coverage_note(MAX_OTHER_ROWS):
        lines.append(f"Coverage: {plain(uncovered, 400)}")
    if skipped := result.skipped_runs_note():
        lines.append(plain(skipped, 400))
    lines += _align(rows)
    lines += filter(None, [tested(result.runs), *git_problems(result)])
    if unmatched := unmatched_patterns(comparison):
        lines.append(unmatched)
    lines += covered_circumstances(comparison)
    lines += [f"SKIPPED  {cells}: {reason}" for cells, reason in skip_reasons(result)]
    unexpected = [heading for heading in headings(comparison) if not heading.example.expected]
    for position, heading in enumerate(unexpected[:MAX_FAILURES]):
        with explaining(heading.example, lines.append):
            if heading.title:  # a search's list is shown as the search shows it
                example = heading.example
                lines += [heading.title, f"  {title(example.failure, comparison)}: {plain(example.group.brief, 300)}"]
                facts = {**example.explanation, "Trigger": example.trigger}
                lines += [f"    {label.lower()}: {plain(text, 600)}" for label, text in facts.items() if text]
                lines += [f"  {line}" for line in _next_steps(example)]
                lines += [f"  {further_symptom(failure, comparison)}" for failure in heading.further]
            elif position < MAX_DETAILED:
                lines += _details(heading.example, comparison)
    if any(each.failure for each in result.reproductions()):
        lines.append(f"Details of the expected failures: {portable_path(result.folder / 'index.html')}")
    for name, survey in surveys(result).items():
        lines += [f"{name}. {TITLE}:", *survey.lines()]
    return "\n".join(lines)


def explaining(failure: CurrentFailure, report: Callable[[str], object]) -> AbstractContextManager[None]:
    return contained(f"the failure {failure.failure.id}", report)


def tested(runs: Sequence[CellRun]) -> str:
    builds = sorted({describe_build(asdict(run.tested)) for run in runs})
    return f"Tested: {plain('; '.join(builds), 1200)}." if builds else ""


def surveys(result: NightlyResult) -> dict[str, SurveyTable]:
    """Returns the table of each search cell, by its heading."""
    by_cell = {f"Search of {plain(run.cell, MAX_WIDTH)}": run.survey for run in result.runs if run.survey}
    return {f"{name}: {survey.shortfall}" if survey.pending else name: survey for name, survey in by_cell.items()}


def _details(failure: CurrentFailure, comparison: Comparison) -> list[str]:
    lines = [f"{title(failure.failure, comparison)}: {plain(failure.established or failure.text, 300)}"]
    if context := failure.explanation.get("Context"):
        lines.append(f"  context: {plain(context, 300)}")
    if failure.limit:
        lines.append(f"  may be by design: {failure.limit}")
    lines += [f"    {plain(event.as_event(), 300)}" for event in failure.events]
    lines += [f"  {label.lower()}: {text}" for label, text in search_facts(failure).items()]
    return lines + _next_steps(failure)


def _next_steps(failure: CurrentFailure) -> list[str]:
    lines = []
    if failure.bisection is not None:
        lines.append(f"  {describe_bisection(failure.bisection)}")
    if failure.shrink_error:
        lines.append(f"  not shrunk: {plain(failure.shrink_error, 600)}")
    size = f" ({plain(failure.shrunk_size, MAX_WIDTH)})" if failure.shrunk_size else ""
    return [*lines, f"  replay{size}{replay_location(failure)}: {failure.command}"]


def headings(comparison: Comparison) -> list[Heading[CurrentFailure]]:
    return by_heading(
        comparison.failures, lambda each: each.group, lambda each: (each.failure.system, each.expected, each.limit)
    )


def heading_rows(comparison: Comparison) -> list[Row]:
    """Returns the row of each heading's example, which is its most urgent failure."""
    return [_failure_row(heading.example, comparison) for heading in headings(comparison)]


def further_symptom(failure: CurrentFailure, comparison: Comparison) -> str:
    return f"also {failure.status}: {title(failure.failure, comparison)}, in {frequency(failure)} runs"


def _failure_row(failure: CurrentFailure, comparison: Comparison) -> Row:
    with explaining(failure, comparison.errors.append):
        what = f"{title(failure.failure, comparison)}, {_cells(failure.cells)}"
        what += ", may be by design" if failure.limit else ""
        return Row(failure.status, what, frequency(failure), origin(failure))
    return Row(failure.status, plain(failure.failure.id, MAX_WIDTH))


def headline(result: NightlyResult, comparison: Comparison) -> str:
    listed = sum(not failure.expected for failure in comparison.failures)
    unexpected = listed + comparison.unexplained
    reproduced = sum(each.failure is not None for each in result.reproductions())  # those that a cell must show
    expected = len(comparison.failures) - listed + reproduced
    counts = {"unexpected failure": unexpected, "expected failure": expected, "regression": len(comparison.regressions)}
    parts = [plural(count, noun) for noun, count in counts.items() if count]
    if result.coverage_gaps() and not unexpected:
        parts.insert(0, "Inconclusive")
    text = ", ".join(parts) or "No failures"
    if comparison.untested:
        text += f", {plural(len(comparison.untested), 'earlier failure')} no longer tested"
    if comparison.unchecked:
        text += f", {plural(len(comparison.unchecked), 'earlier failure')} not checked"
    if result.skipped:
        text += f", {plural(len(result.skipped), 'cell')} skipped"
    if skipped_runs := sum(result.skipped_runs().values()):
        text += f", {plural(skipped_runs, 'run')} skipped"
    return text


def summary_rows(comparison: Comparison) -> tuple[list[Row], list[Row], list[Row]]:
    """Returns table rows for the current failures, the earlier ones that have not recurred, and the regressions."""
    current = [_failure_row(each, comparison) for each in comparison.failures]
    absent = [untested_row(each, comparison) for each in comparison.untested]
    absent += [unchecked_row(each, comparison) for each in comparison.unchecked]
    absent += [absence_row(each, comparison) for each in comparison.absent]
    return current, absent, [_regression_row(each) for each in comparison.regressions]


def unmatched_patterns(comparison: Comparison) -> str:
    """Returns a sentence that names the `expected` patterns which matched nothing, if there are any."""
    names = ", ".join(repr(plain(pattern, 200)) for pattern in comparison.unmatched)
    hints = [plain(hint, 400) for pattern in comparison.unmatched if (hint := misspelling(pattern))]
    return " ".join([f"Expected, but matched nothing: {names}.", *hints]) if names else ""


def covered_circumstances(comparison: Comparison) -> list[str]:
    """Returns a sentence for each expected failure on real nodes, and a warning if no fault came before it."""
    sentences = []
    for failure in comparison.failures:
        if failure.expected and failure.circumstances:
            pattern = plain(failure.failure.pattern or failure_title(failure.failure), 200)
            covered = ", ".join(  # each circumstance, with the path of a run that shows it
                plain(describe(circumstance), 80) + (f" ({plain(run, 200)})" if run else "")
                for circumstance, run in failure.circumstances.items()
            )
            sentences.append(f"Expected {pattern!r} covered {failure.group.title} {covered}.")
            if failure.failure.is_invariant and len(failure.evidence) > 1:
                sentences.append(f"With its presumed consequences, that is: {plain(evidence(failure), 600)}.")
            if warning := no_fault_warning(pattern, failure.circumstances, "Warning"):
                sentences.append(warning)
    return [*dict.fromkeys(sentences)]


def search_facts(failure: CurrentFailure) -> dict[str, str]:
    """Returns what is known about a failure on real nodes, by label."""
    patterns = [] if failure.expected else [json.dumps(plain(each, 600)) for each in failure.patterns]
    facts = {
        "Effect": "the server cannot restart" if failure.group.cannot_restart else "",
        "Trigger": plain(failure.trigger, 600),
        "Possibly the same as": plain(failure.possibly_same_as, 400),
        "To expect it": ", ".join(patterns),
        "That also covers": plain("; ".join(failure.also_covers), 1200) if patterns else "",
    }
    return {label: text for label, text in facts.items() if text}


def investigation(failure: CurrentFailure) -> dict[str, str]:
    """Returns all that a night has found out about a failure beyond its example, by label."""
    bisection = failure.bisection
    facts = {
        **search_facts(failure),
        "Detected as": evidence(failure),
        "Bisection": describe_bisection(bisection) if bisection else None,
        "Changed files": changed_files(bisection) if bisection else None,
        "Shrunk to": failure.shrunk_size,
        "Not shrunk": failure.shrink_error,
    }
    return {label: text for label, text in facts.items() if text}


def reproduction_row(reproduction: Reproduction) -> Row:
    pattern, failure = reproduction.pattern, reproduction.failure
    name = failure_title(failure) if failure and failure.rule == pattern else plain(pattern, MAX_WIDTH)
    what = f"{name}, {_cells([reproduction.cell])}"
    if failure is None:
        return Row("MISSED", what, f"not in {plural(reproduction.runs, 'run')}")
    return Row("EXPECTED", what, f"in run {reproduction.runs}", f"after {format_number(reproduction.seconds)} s")


def skip_reasons(result: NightlyResult) -> list[tuple[str, str]]:
    """Returns the names of the skipped cells that share a reason, and that reason."""
    cells: dict[str, list[str]] = {}
    for cell, reason in result.skipped.items():
        cells.setdefault(plain(reason, 600), []).append(cell)
    return [(", ".join(names), reason) for reason, names in cells.items()]


def inconclusive_reasons(result: NightlyResult) -> list[tuple[str, int]]:
    """Returns why runs were inconclusive and how many each reason affects, most frequent first."""
    runs = (run for run in result.runs if not run.has_verdict)
    return Counter(plain(f"{run.cell}: {run.reason or run.outcome}", 400) for run in runs).most_common()


def title(failure: Failure, comparison: Comparison) -> str:
    """Names a failure, with whatever sets it apart from others of that name in parentheses."""
    name = next((each.group.title for each in comparison.failures if each.failure == failure), failure_title(failure))
    qualifier = _pattern_qualifier(failure, name) or _signature_qualifier(failure, comparison)
    return f"{name} ({qualifier})" if qualifier else name


def _pattern_qualifier(failure: Failure, title: str) -> str:
    """Returns what the `expected` pattern, `SYMPTOM [after CIRCUMSTANCE] [containing TEXT]`, adds to the title."""
    if not failure.pattern:
        return ""
    before_text, text = split_pattern(failure.pattern)
    if is_named(failure, before_text):  # the pattern is this failure's symptom, without a circumstance
        return plain(text, 40) if text and text not in title else ""
    symptom, circumstance = split_name(before_text)
    if circumstance is not None and is_named(failure, symptom):
        return plain(circumstance, 40)
    return f"after {plain(failure.pattern, 40)}"  # the pattern names another failure, which has caused this one


def _signature_qualifier(failure: Failure, comparison: Comparison) -> str:
    """Returns a failure's system, its workload or both, if other failures have the same title and pattern."""
    listed = [each.failure for each in comparison.failures] + [each.failure for each in comparison.absent]
    same_title = [other for other in listed if other != failure and failure_title(other) == failure_title(failure)]
    lookalikes = [other for other in same_title if other.pattern == failure.pattern]
    words = []
    if any(other.system != failure.system for other in lookalikes):
        words.append(comparison.system_names.get(failure.system, failure.system))
    if any(other.system == failure.system for other in lookalikes):
        words.append(failure.workload or failure.checker)
    return plain(" ".join(words), 40)


def frequency(failure: CurrentFailure) -> str:
    return f"{failure.seen} of {failure.of}"


def evidence(failure: CurrentFailure) -> str:
    """Lists the kinds of anomaly that belong to a failure, each with what has reported it."""
    checkers: dict[str, set[str]] = {}
    for symptom in failure.group.symptoms:
        has_other_rule = symptom.rule not in ("", failure.failure.rule)  # a consequence of the failure
        name = failure_title(symptom) if has_other_rule else symptom.kind.replace("-", " ")
        if symptom.checker == SIMULATION:
            checkers.setdefault(_SIMULATED_KINDS.get(name, name), set()).add("the simulator")
        else:
            checkers.setdefault(name, set()).add(f"the check {symptom.checker}")
    return "; ".join(f"{kind}, by {join_and(sorted(names))}" for kind, names in checkers.items())


def replay_location(failure: CurrentFailure) -> str:
    """Returns " after `git checkout COMMIT`" if the command needs files of the repository, which no artifact holds."""
    commit = failure.tested.commit
    if commit is None or not is_commit_id(commit):
        return ""
    words = failure.command.split()
    names_files = any(word in _FILE_OPTIONS or ".py" in word or word.endswith(".toml") for word in words)
    if not names_files and not failure.tested.build:
        return ""
    build = f" && {failure.tested.build}" if failure.tested.build not in (None, failure.command) else ""
    changes = ", plus the uncommitted changes" if failure.tested.clean is False else ""  # None means unknown
    return f" after `{checkout_command(commit)}{build}`{changes}"


def origin(failure: CurrentFailure) -> str:
    """Describes when a failure first appeared."""
    if failure.status is Status.FOUND:
        return "no earlier results"
    if failure.status is Status.RARE:
        label = version_label(failure.since)
        is_previous_unknown = failure.before is not None and not version_label(failure.before)
        if not label or is_previous_unknown:
            return "first occurrence, version unknown"
        return f"first occurrence, {plain(label, 40)} passed before"
    text = _range_or_date(failure)
    return f"{text}, expected" if failure.expected else text


def _range_or_date(failure: CurrentFailure) -> str:
    """Returns "GOOD..BAD (3 commits)" if the versions are known, or else "since 2 December"."""
    versions = version_range(failure.before, failure.since) if failure.before else ""
    options = changed_options(failure.before, failure.since) if failure.before else []
    details = [plural(failure.commits, "commit")] if failure.commits else []
    details += [f"changed options: {plain(', '.join(options), 200)}"] if options else []
    if not versions:
        return ", ".join([f"since {format_day(failure.first_seen)}", *details])
    if failure.since.clean is False:
        details.append("uncommitted changes")
    return f"{plain(versions, 80)} ({', '.join(details)})" if details else plain(versions, 80)


def describe_bisection(bisection: Bisection) -> str:
    good, bad = bisection.good[:SHORT], bisection.bad[:SHORT]
    is_build = bisection.failure.checker == BUILD
    also_fails_at_good = bisection.candidates == 0
    if not bisection.confirmed and bisection.obstacle:
        return f"{good}..{bad} cannot be bisected: {plain(bisection.obstacle, 600)}"
    if also_fails_at_good and bisection.obstacle:
        return f"the failure now also occurs at {good}: {plain(bisection.obstacle, 400)}"
    if also_fails_at_good and is_build:
        return f"{good} now fails in the same way, so the cause is not among the commits since then"
    if also_fails_at_good:
        return f"the failure also occurs at {good}, so it is older than this range"
    if not bisection.is_finished:
        return _describe_unfinished(bisection)
    result = f'first bad commit: {bad} "{plain(bisection.subject, 100)}"'
    if is_build:
        return result
    if bisection.risk is None:  # only a bisection on real nodes has one
        return f"{result} ({plural(bisection.seeds, 'seed')} per commit)"
    return f"{result} ({1 - RISK:.0%} confidence, {plural(bisection.seeds, 'run')} per good commit)"


def _describe_unfinished(bisection: Bisection) -> str:
    good, bad = bisection.good[:SHORT], bisection.bad[:SHORT]
    suspects = f"one of the {bisection.candidates} commits in {good}..{bad}"
    if bisection.candidates == 1:
        suspects = f'{bad} "{plain(bisection.subject, 100)}"'
    doubt = "" if bisection.confirmed else f", unless {good} fails too"
    outlook = plain(bisection.obstacle, 400) or "time ran out, and the next run of this command continues"
    return f"the cause is in {suspects}{doubt}; {outlook}"


def changed_files(bisection: Bisection) -> str:
    """Lists the files that the first bad commit changes, if it is known."""
    more = bisection.file_count - len(bisection.files)
    return plain(", ".join(bisection.files), 4000) + (f" and {more} more" if more > 0 else "")


def commit_links(failure: CurrentFailure) -> dict[str, tuple[str, str | None]]:
    """Returns the tested and the first bad commit by their labels, each with its page on the forge if that is known."""
    commits = {"Tested commit": failure.tested.commit}
    bisection = failure.bisection
    if bisection is not None and bisection.found_first_bad_commit:
        commits["First bad commit"] = bisection.bad
    return {
        label: (commit[:SHORT], commit_link(failure.tested.repository, commit))
        for label, commit in commits.items()
        if commit and is_commit_id(commit)
    }


def commit_subjects(failure: CurrentFailure) -> dict[str, str]:
    """Returns the subjects of the commits of `commit_links`, as far as they were recorded."""
    subjects = {
        "Tested commit": failure.tested.subject,
        "First bad commit": failure.bisection and failure.bisection.subject,
    }
    return {label: plain(subject, 100) for label, subject in subjects.items() if subject}


def git_problems(result: NightlyResult) -> list[str]:
    problems = {run.tested.git_problem for run in result.runs if run.tested.git_problem}
    return [f"Commits are neither recorded nor bisected: {plain(problem, 600)}." for problem in sorted(problems)]


def format_day(timestamp: str) -> str:
    """Formats an ISO 8601 timestamp as "2 December"."""
    try:
        date = datetime.fromisoformat(timestamp)
    except ValueError:
        return plain(timestamp, 30) or "an unknown date"
    return f"{date.day} {date:%B}"


def format_number(value: float) -> str:
    """Rounds to two significant digits, as in 0.38, 67 or 2,100."""
    rounded = f"{value:.2g}"
    return rounded if value < 99.5 else f"{float(rounded):,.0f}"  # from 100 on, `rounded` has an exponent


def _cells(cells: Sequence[str]) -> str:
    if len(cells) == 1:
        return plain(cells[0], MAX_WIDTH)
    tables = {cell.partition("/")[0] for cell in cells}  # the cells of one [[cell]] table share this prefix
    return f"{plain(min(tables), MAX_WIDTH)} ({len(cells)} cells)" if len(tables) == 1 else f"{len(cells)} cells"


def untested_row(untested: UntestedFailure, comparison: Comparison) -> Row:
    what = f"{title(untested.failure, comparison)}, {_cells(untested.cells)}"
    if not untested.changed_options:
        return Row("UNTESTED", what, "no longer tested, because its cell no longer runs")
    options = plain(", ".join(untested.changed_options), 200)
    return Row("UNTESTED", what, f"no longer tested, because its cell has other options: {options}")


def unchecked_row(unchecked: UncheckedFailure, comparison: Comparison) -> Row:
    what = f"{title(unchecked.failure, comparison)}, {_cells(unchecked.cells)}"
    return Row("UNCHECKED", what, why_unchecked(unchecked))


def why_unchecked(unchecked: UncheckedFailure) -> str:
    if unchecked.cut_short:
        return f"not checked: another violation ended {unchecked.cut_short} of {plural(unchecked.runs, 'run')} early"
    return "not checked: no run could have shown it"


def absence_row(absent: AbsentFailure, comparison: Comparison) -> Row:
    name, counts = title(absent.failure, comparison), f"{absent.seen} of {absent.of} before, 0 of {absent.clean} now"
    if absent.more:
        return Row("GONE?", name, f"{counts}; {plural(absent.more, 'more run')} to confirm")
    return Row("GONE", name, counts)


def _regression_row(regression: Regression) -> Row:
    what = f"{plain(metric_label(regression.figure), MAX_WIDTH)}, {_cells([regression.cell])}"
    time_unit = "ms" if regression.figure.endswith(" ms") else "s"
    unit = "ops/s" if regression.figure == THROUGHPUT else time_unit
    change = f"{format_number(regression.old)} -> {format_number(regression.new)} {unit}"
    versions = plain(version_range(regression.before, regression.since), 80)
    return Row("SLOWER", what, change, f"{versions} ({regression.pairs} pairs)")


def _truncate(rows: Sequence[Row], limit: int) -> list[Row]:
    if len(rows) <= limit:
        return [*rows]
    return [*rows[: limit - 1], Row("", f"and {len(rows) - limit + 1} more in index.html")]


def _align(rows: Sequence[Row]) -> list[str]:
    status = max((len(row.status) for row in rows), default=0)
    name = max((len(row.title) for row in rows), default=0)
    counts = max((len(row.frequency) for row in rows if row.note), default=0)
    return [
        f"{row.status:<{status}}  {row.title:<{name}}   {row.frequency:<{counts}}   {row.note}".rstrip() for row in rows
    ]

"""Which failures of a search are one bug, that every view shows the same list, and what is reduced next."""

import html
import re
from collections import Counter
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.checkers.limits import Limit
from raftstorm.harness.nightly.search_entries import kept_runs, only_its_failures
from raftstorm.harness.search import bug_entries as stored_list
from raftstorm.harness.search.bug_entries import bug_entries, headings_of, list_lines
from raftstorm.harness.search.real.earlier_bugs import _bugs_to_try
from raftstorm.harness.search.real.reduction_queue import waiting_for_reduction
from raftstorm.harness.search.search_page import render_search_page, write_search_page
from raftstorm.harness.search.search_store import EarlierBug, SearchSettings, create_search, open_search
from raftstorm.harness.serve.failure_pages import _searched_bugs
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import DELETED_VALUE, ObservedFailure
from raftstorm.results.analysis.triggers import UNKNOWN, class_of, classes_in, harshest_class
from raftstorm.results.bugs.bug_list import Reduction, ranked_bugs
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.occurrences import occurrences_in
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly import journal_entry
from raftstorm.results.nightly.comparison import compare_results
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.text_summary import headings, render_text
from tests.browser import opened
from tests.paths import ROOT
from tests.results.bugs.findings import finding_of

CRASH = {"checker": "server-exits", "kind": "node-failed", "rule": "nodes-keep-running"}
SYMPTOMS = {
    "lost": {"checker": "set: set-full", "kind": "lost"},
    "element": {"checker": "set: linearizable", "kind": "lost-element"},
    "stale": {"checker": "register: linearizable", "kind": "stale-read"},
    "gone": {"checker": "register: linearizable", "kind": "lost-write"},
    "vague": {"checker": "set: linearizable", "kind": "not-linearizable"},
    "high": {"checker": "counter: bounds", "kind": "counter-too-high"},
    "low": {"checker": "counter: bounds", "kind": "counter-too-low"},
    "stuck": {"checker": "recovery", "kind": "stuck-node"},
    "crash": {**CRASH, "site": "nil map"},
    "panic": {**CRASH, "site": "bad index"},
    "dead": {**CRASH, "site": "bad header", "cannot_restart": True},
}
AFTER = {
    "none": ("no fault",),
    "cut": ("failover", "fault", "network or process fault", "partition"),
    "kill": ("fault", "kill", "network or process fault", "restart"),
    "power": ("fault", "power", "power failure", "restart"),
    "disk": ("disk", "disk fault", "fault"),
    "mixed": ("failover", "fault", "partition", "power", "power failure", "restart"),
}
SHORT = {"no fault": "none", "network or process fault": "net", "power failure": "power", "disk fault": "disk"}


def finding(name, after=None, **more):
    return finding_of(text=name, after=AFTER[after] if after else (), **SYMPTOMS[name], **more)


def under(name, *afters, **more):
    """Returns the records of one symptom under several circumstances."""
    return [finding(name, after, **more) for after in afters]


def as_deleted_value(record):
    return msgspec.structs.replace(record, failure=msgspec.structs.replace(record.failure, kind=DELETED_VALUE))


def outcome(number, failures):
    """Each failure is a record, or a list of records."""
    findings = []
    for group, failure in enumerate(failures, start=1):
        records = failure if isinstance(failure, list) else [failure]
        findings += [msgspec.structs.replace(each, group=group) for each in records]
    return FinishedRun(number=number, seed=number, outcome=Outcome.INVALID, failures=tuple(findings))


def runs(*descriptions):
    """Each run is written as its failures, such as "lost/cut stale/power". Each has a suspect episode of its own."""
    return [
        outcome(number, [under(*word.split("/"), episode=at) for at, word in enumerate(text.split())])
        for number, text in enumerate(descriptions)
    ]


def reduced(name, after, *, source=0, rate=(2, 2), recipe="isolate", strict=False, **others):
    failure = finding(name).failure
    symptoms = tuple((finding(each).failure, share) for each, share in {name: 1.0, **others}.items())
    classified = msgspec.structs.replace(failure, trigger=harshest_class(AFTER[after]))
    schedule = ShortSchedule(
        failure=failure, text="", options={}, size="", failed=rate[0], runs=rate[1], recipe=recipe,
        circumstances=AFTER[after], symptoms=symptoms, needs_strict_power=strict,
        observation=ObservedFailure(classified, classes=classes_in(AFTER[after])),
    )  # fmt: skip
    return Reduction(source=source, failure=failure, schedule=schedule)


def attempt(name, source, after="cut"):
    return Reduction(source=source, failure=finding(name).failure, attempts=3, trigger=class_of(AFTER[after]))


def listing(outcomes, reductions=()):
    def describe(bug):
        names = "+".join(dict.fromkeys(each.group.text for each in bug.occurrences))
        return f"{names}/{SHORT.get(bug.failure.trigger, '?')}:{len(bug.outcomes)}"

    return " ".join(map(describe, ranked_bugs(outcomes, reductions)))


@pytest.mark.parametrize(
    ("outcomes", "reductions", "listed"),
    [
        (["lost/cut", "lost/kill"], [], "lost/net:2"),
        (["lost/disk", "lost/power", "lost/cut", "lost/none"], [], "lost/none:1 lost/net:1 lost/power:1 lost/disk:1"),
        (["lost/cut/none"], [], "lost/none:1 lost/net:1"),
        (["crash/cut panic/cut"], [], "panic/net:1 crash/net:1"),
        (["lost/cut", "element/cut"], [], "lost+element/net:2"),
        (["high/cut", "low/cut"], [], "high+low/net:2"),
        (["lost/cut", "lost/power"], [reduced("lost", "cut")], "lost/net:1 lost/power:1"),
        (["lost/cut stale/cut", "stale/none"], [reduced("lost", "cut", stale=1)], "lost+stale/net:1 stale/none:1"),
        (["lost/cut", "stale/cut"], [reduced("lost", "cut", stale=0.5)], "lost+stale/net:2"),
        (["lost/cut", "stale/cut"], [reduced("lost", "cut", stale=0.4)], "lost/net:1 stale/net:1"),
        (["lost/cut", "stale/cut"], [reduced("lost", "cut"), reduced("stale", "cut")], "stale/net:1 lost/net:1"),
        (
            ["lost/cut", "stale/cut", "crash/kill"],
            [reduced("lost", "cut", stale=0.8), reduced("crash", "kill", stale=0.5)],
            "lost+stale+crash/net:3",
        ),
        (["lost/mixed", "lost/mixed"], [reduced("lost", "power")], "lost/power:1 lost/?:1"),
        (["lost/mixed stale/mixed"], [reduced("lost", "power", stale=1)], "lost+stale/power:1"),
        (["lost/cut vague/cut"], [reduced("lost", "cut", vague=1)], "lost+vague/net:1"),
        (["stale/cut gone/cut"], [reduced("stale", "cut", gone=0.7)], "stale/net:1 gone/net:1"),
        (["lost/cut gone/cut"], [reduced("lost", "cut", stale=1, gone=1)], "lost/net:1 gone/net:1"),
        (["lost/power"], [reduced("lost", "cut")], "/net:0 lost/power:1"),
    ],
)
def test_the_three_rules(outcomes, reductions, listed):
    assert listing(runs(*outcomes), reductions) == listed


def test_a_run_counts_for_the_scenario_that_was_measured_for_it():
    def measured(after, source):
        reduction = reduced("lost", after, source=source)
        return msgspec.structs.replace(
            reduction, schedule=msgspec.structs.replace(reduction.schedule, scenarios=(after,))
        )

    reductions = [measured("cut", source=0), measured("power", source=1)]
    assert listing(runs("lost/cut", "lost/mixed"), reductions) == "lost/net:1 lost/power:1"


def test_a_deleted_value_that_returns_is_a_symptom_of_its_own():
    stale, other = runs("stale/cut", "stale/cut")
    deleted = as_deleted_value(other.unexpected[0])
    bugs = ranked_bugs([stale, msgspec.structs.replace(other, failures=(*other.unexpected, deleted))])
    assert [bug.failure.kind for bug in bugs] == [DELETED_VALUE, "stale-read"]


def test_bugs_with_a_schedule_come_first_and_then_harm_and_trigger_decide():
    outcomes = runs("stuck/none", "crash/cut", "dead/power", "stale/disk", "lost/power", "low/none", "vague/power")
    reductions = [reduced("crash", "cut"), reduced("vague", "power", strict=True)]
    names = re.sub(r"/\S+", "", listing(outcomes, reductions))
    assert names == "crash vague dead low lost stale stuck"


def test_the_most_reliable_schedule_has_the_highest_rate_and_then_the_most_runs():
    rates = [(2, 4), (2, 2), (0, 0), (3, 3), (4, 5)]
    [bug] = ranked_bugs(runs("lost/cut"), [reduced("lost", "cut", rate=rate) for rate in rates])
    assert [(each.schedule.failed, each.schedule.runs) for each in bug.reductions[:3]] == [(3, 3), (2, 2), (4, 5)]


@pytest.mark.parametrize(
    ("outcomes", "reductions", "chosen"),
    [
        (["crash/cut", "lost/cut"], [], ("lost", 1)),
        (["stale/cut", "lost/cut", "lost/cut"], [], ("lost", 1)),
        (["lost/cut", "lost/cut", "crash/mixed"], [], ("lost", 0)),
        (["lost/power", "low/power", "stale/mixed", "lost/cut"], [reduced("lost", "power")], ("lost", 3)),
        (["lost/power/cut"], [attempt("lost", 0, "power")], ("lost", 0)),
        (["lost/cut", "lost/cut", "crash/cut"], [attempt("lost", 0)], ("crash", 2)),
        (["lost/cut", "lost/cut"], [attempt("lost", 0)], ("lost", 1)),
        (["lost/cut"] * 3, [attempt("lost", 0), attempt("lost", 1)], None),
        (["lost/cut", "stale/cut"], [reduced("lost", "cut", stale=1)], None),
        (["lost/cut", "lost/power"], [reduced("lost", "cut")], ("lost", 1)),
        (["lost/cut", "lost/mixed", "stale/cut"], [reduced("lost", "cut")], ("lost", 1)),
        (["lost/cut", "stale/cut", "crash/cut"], [reduced("lost", "cut")], ("crash", 2)),
        (["lost/mixed"] * 3, [reduced("lost", "cut"), reduced("lost", "cut", source=1)], None),
        (["lost/cut crash/cut"], [reduced("lost", "cut")], ("crash", 0)),
    ],
)
def test_what_is_reduced_next(outcomes, reductions, chosen):
    waiting = waiting_for_reduction(runs(*outcomes), reductions)
    assert next(((each.group.text, each.outcome.number) for each in waiting), None) == chosen


def test_failures_of_one_run_with_the_same_suspect_are_reduced_once():
    run = outcome(0, [finding("crash", "power", episode=3), finding("dead", "power", episode=3)])
    assert len(waiting_for_reduction([run], [])) == 2
    assert waiting_for_reduction([run], [attempt("dead", 0, "power")]) == []


def random_journals(seed):
    rng = Random(seed)
    names, afters = rng.sample([*SYMPTOMS], rng.randint(2, 6)), [*AFTER]
    outcomes = [
        outcome(number, [under(name, *rng.sample(afters, rng.randint(1, 2))) for name in rng.sample(names, 2)])
        for number in range(rng.randint(1, 8))
    ]
    reductions = []
    for number in range(rng.randint(0, 5)):
        source = rng.choice(outcomes)
        name = rng.choice(source.unexpected).text
        shares = {each: rng.choice((0.2, 0.5, 1.0)) for each in rng.sample(names, 2) if each != name}
        rate = rng.choice([(2, 2), (2, 4), (4, 5), (0, 0)])
        found = reduced(name, rng.choice(afters[:-1]), source=source.number, rate=rate, recipe=f"r{number}", **shares)
        found = msgspec.structs.replace(found, run=f"reduced/{number}/trial")
        reductions.append(found if rng.random() < 0.8 else attempt(name, source.number))
    return outcomes, reductions


def stored(folder, outcomes, reductions):
    store = create_search(folder / "search", SearchSettings(options={}, first_seed=0, version="", real=True))
    for name in [*map(store.run_name, outcomes), *(each.run for each in reductions if each.run)]:
        (store.folder / name).mkdir(parents=True)
        (store.folder / name / "verdict.json").write_text("{}")
    for journal, records in ((store.journal, outcomes), (store.reductions, reductions)):
        journal.path.write_bytes(b"".join(map(journal.line_format.encode, records)))
    return store


def identity(occurrence):
    return occurrence.outcome.number, occurrence.group.text, occurrence.after


@pytest.mark.parametrize("seed", range(3))
def test_every_failure_is_in_exactly_one_entry_and_classes_are_never_merged(seed):
    for outcomes, reductions in map(random_journals, range(100 * seed, 100 * seed + 100)):
        bugs = ranked_bugs(outcomes, reductions)
        listed = Counter(identity(each) for bug in bugs for each in bug.occurrences)
        assert listed == Counter(map(identity, occurrences_in(outcomes)))
        for bug in bugs:
            for each in bug.occurrences:
                was_decided = any(reduction.source == each.outcome.number for reduction in bug.reductions)
                assert class_of(each.after) == bug.failure.trigger or (class_of(each.after) == UNKNOWN and was_decided)
            assert bug.schedule or len({each.failure.symptom for each in bug.occurrences}) == 1


@pytest.mark.parametrize("seed", range(20))
def test_the_order_of_runs_and_reductions_does_not_matter(seed, tmp_path):
    outcomes, reductions = random_journals(seed)
    expected, rng = bug_entries(stored(tmp_path, outcomes, reductions), outcomes), Random(seed)
    for attempt in range(3):
        rng.shuffle(outcomes)
        rng.shuffle(reductions)
        assert bug_entries(stored(tmp_path / str(attempt), outcomes, reductions), outcomes) == expected


def night_of(store, outcomes):
    return comparison_of(store, outcomes).failures


def comparison_of(store, outcomes):
    invalid = journal_entry.Outcome.INVALID
    run = CellRun(cell="c", number=0, seed=0, backend="docker", outcome=invalid, tested=Revision(system="it"))
    kept = enumerate(kept_runs(store, outcomes))
    entries = tuple(only_its_failures(each, msgspec.structs.replace(run, number=number)) for number, each in kept)
    return compare_results(NightlyResult(Path(), entries), [], ())


@pytest.mark.parametrize("seed", range(20))
def test_all_four_views_show_the_stored_entries(seed, tmp_path, monkeypatch):
    outcomes, reductions = random_journals(seed)
    store = stored(tmp_path, outcomes, reductions)
    entries = bug_entries(store, outcomes, save=True)
    monkeypatch.setattr(stored_list, "ranked_bugs", lambda *_: pytest.fail("a view has grouped the failures again"))
    expected = [(entry.group.title, entry.trigger, len(entry.seeds), entry.patterns) for entry in entries]
    names = [entry.name for heading in headings_of(entries) for entry in (heading.example, *heading.further)]

    assert sorted(names) == sorted(entry.name for entry in entries)
    assert re.findall(r"^  (\d+\. .* runs?)", "\n".join(list_lines(entries, store)), re.M) == names
    assert re.findall(r"<(?:h3|summary)>(\d+\. .*?)</", html.unescape(render_search_page(store))) == names
    comparison = comparison_of(store, outcomes)
    sizes = sorted((heading.title, len(heading.further)) for heading in headings_of(entries))
    assert sorted((heading.title, len(heading.further)) for heading in headings(comparison)) == sizes
    assert f"\n{headings(comparison)[0].title}\n" in render_text(NightlyResult(Path(), ()), comparison)
    night = [(each.group.title, each.trigger, each.seen, [*each.patterns]) for each in night_of(store, outcomes)]
    assert sorted(night) == sorted(expected)
    assert [row.entry for row in _searched_bugs(SimpleNamespace(searches=tmp_path), pytest.fail)] == entries


@pytest.mark.parametrize("seed", range(20))
def test_a_pattern_covers_its_own_entry_and_names_any_other_that_it_covers(seed, tmp_path):
    outcomes, reductions = random_journals(seed)
    store = stored(tmp_path, outcomes, reductions)
    entries, bugs = bug_entries(store, outcomes), ranked_bugs(outcomes, reductions)
    night = {each.group.title: each for each in night_of(store, outcomes)}
    for entry in entries:
        for number, bug in enumerate(bugs, start=1):
            matches = [matching_pattern(each.failure, "", entry.patterns, each.after) for each in bug.occurrences]
            if number == entry.number:
                assert all(matches)
            else:
                assert any(matches) == (str(number) in re.findall(r"\d+", entry.expected_flags.partition("#")[2]))
                assert any(matches) == (entries[number - 1].group.title in night[entry.group.title].also_covers)


def test_serve_keeps_the_classes_of_two_searches_apart(tmp_path):
    for name, text in (("a", "lost/none"), ("b", "lost/cut"), ("c", "lost/kill")):
        stored(tmp_path, runs(text), []).folder.rename(tmp_path / name)
    rows = _searched_bugs(SimpleNamespace(searches=tmp_path), pytest.fail)
    assert [sorted(name for name, _ in row.searches) for row in rows] == [["a"], ["b", "c"]]


@pytest.mark.parametrize("damage", [b"", b"[]", b'{"journal_lengths": [1, 0], "bugs": [{}]}', None])
def test_a_list_that_is_damaged_or_out_of_date_is_made_again(damage, tmp_path):
    outcomes = runs("lost/cut", "stale/cut")
    store = stored(tmp_path, outcomes, [])
    bug_entries(store, outcomes[:1], save=True)
    if damage is not None:
        (store.folder / "bugs.json").write_bytes(damage)
    assert len(bug_entries(store, outcomes[: 1 + (damage is None)])) == 1 + (damage is None)


@pytest.mark.parametrize("name", ["../search/runs/trial-0-seed-0", "{folder}/runs/trial-0-seed-0", ""])
def test_a_stored_name_does_not_lead_out_of_its_search(name, tmp_path):
    store = stored(tmp_path, runs("lost/cut"), [])
    assert store.kept_run("runs/trial-0-seed-0")
    assert store.kept_run(name.format(folder=store.folder)) is None


@pytest.mark.parametrize("seed", range(20))
def test_every_area_gets_a_reduction_before_any_gets_a_second(seed):
    rng = Random(seed)
    outcomes = runs(*(f"{rng.choice([*SYMPTOMS])}/{rng.choice([*AFTER])}" for _ in range(12)))
    waiting, reductions = {each.area for each in occurrences_in(outcomes)}, []
    while waiting:
        chosen = waiting_for_reduction(outcomes, reductions)[0]
        assert chosen.area in waiting
        waiting.remove(chosen.area)
        reductions.append(Reduction(source=chosen.outcome.number, failure=chosen.failure, trigger=chosen.key.trigger))


def test_a_final_restart_by_power_failure_is_a_power_failure():
    assert class_of((*AFTER["power"], "final-restart")) == "power failure"
    assert class_of((*AFTER["mixed"], "final-restart")) == UNKNOWN


def test_each_class_of_a_symptom_has_an_example_of_its_own(tmp_path):
    outcomes = runs("lost/cut/power")
    store = stored(tmp_path, outcomes, [])
    assert [entry.group.text for entry in bug_entries(store, outcomes)] == ["lost", ""]
    anomalies = [{**SYMPTOMS["lost"], "text": name, "details": {"after": AFTER[name]}} for name in ("power", "cut")]
    (store.run_path(outcomes[0]) / "verdict.json").write_bytes(msgspec.json.encode({"anomalies": anomalies}))
    assert [entry.group.text for entry in bug_entries(store, outcomes)] == ["cut", "power"]


def test_a_heading_names_only_a_reduced_trigger_and_further_guesses_take_one_line(tmp_path):
    outcomes = runs("lost/cut", "lost/power", "stale/kill", "stuck/cut", "crash/power", "crash/cut", "stale/disk")
    store = stored(tmp_path, outcomes, [reduced("lost", "power", source=1)])
    entries = bug_entries(store, outcomes)
    assert [line for line in list_lines(entries, store) if "raftstorm replay" not in line] == [
        "Wrong data after a power failure (these may be one bug)",
        "  1. lost (set), in 1 of 7 runs: lost",
        "     trigger: isolate. It fails in 2 of 2 runs",
        "  5. lost (set; near a network or process fault), in 1 of 7 runs",
        "Crash, trigger not established (these may be one bug)",
        "  2. crash: nil map (near a network or process fault), in 1 of 7 runs",
        "  3. crash: nil map (near a power failure), in 1 of 7 runs",
        "Stale data, trigger not established (these may be one bug)",
        "  4. stale read (register; near a network or process fault), in 1 of 7 runs: stale",
        "  6. stale read (register; near a disk fault), in 1 of 7 runs",
        "Outage, trigger not established",
        "  7. stuck node (near a network or process fault), in 1 of 7 runs: stuck",
    ]
    assert sum("--expected" in line for line in list_lines(entries, store, verbose=True)) == 7


def test_the_page_copies_a_bug_report(browser, tmp_path):
    store = stored(tmp_path, runs("lost/cut"), [msgspec.structs.replace(reduced("lost", "cut"), run="reduced/1/trial")])
    report = "# Lost\n\n</pre><script>fail()</script>"
    (store.folder / "reduced/1/trial/bug-report.md").write_text(report)
    with opened(browser, permissions=["clipboard-read"]) as page:
        page.goto(write_search_page(store).as_uri())
        page.get_by_role("button", name="Copy").click()
        assert page.evaluate("navigator.clipboard.readText()") == report


EIGHTEEN = ROOT.parent / "shared" / "inputs" / "two-bugs-eighteen-entries"


@pytest.mark.skipif(not EIGHTEEN.is_dir(), reason="the recorded search is not part of the repository")
def test_eighteen_entries_fit_on_a_screen(monkeypatch):
    store = open_search(EIGHTEEN)
    monkeypatch.setattr(store, "kept_run", lambda name: EIGHTEEN / name if name else None)
    entries = bug_entries(store, [*store.journal.read()])
    lines = [*list_lines(entries, store)]
    assert len(lines) <= 34  # the summary has six more
    assert sorted(map(int, re.findall(r"^  (\d+)\. ", "\n".join(lines), re.M))) == [*range(1, 19)]
    assert len({entry.group.text for entry in entries}) == 18


def test_no_fault_is_blamed_for_a_harm_that_needs_none(tmp_path):
    store = create_search(tmp_path / "search", SearchSettings(options={}, first_seed=1, version="", real=True))
    entries = bug_entries(store, runs("lost/none", "lost/cut", "stale/power"))
    assert ["may be failure 1 again" in entry.explanation.get("Context", "") for entry in entries] == [
        False,
        True,
        False,
    ]


def test_bugs_are_compared_with_those_of_the_last_search(tmp_path):
    store = create_search(tmp_path / "search", SearchSettings(options={}, first_seed=1, version="", real=True))
    outcomes = runs("gone/cut", "stale/power")
    with store.journal as journal, store.earlier_bugs as earlier:
        for each in outcomes:
            journal.append(each)
        for after in ("cut", "power"):
            earlier.append(EarlierBug("monday", [reduced("lost", after).schedule.observation], passed=3))
    assert [entry.status for entry in bug_entries(store, outcomes)] == ["still failing", "new"]
    page = render_search_page(store)
    assert page.count("Not seen again") == page.count("lost, after a power failure (from search monday; nor in 3") == 1


@pytest.mark.parametrize(("passed", "searches"), [(0, ["monday"]), (3, [])])
def test_a_reproducer_is_remembered_until_a_search_has_tried_it(tmp_path, passed, searches):
    settings = SearchSettings(options={}, first_seed=1, version="", real=True)
    monday, tuesday = (create_search(tmp_path / name, settings) for name in ("monday", "tuesday"))
    [failed] = runs("lost/power")
    with monday.journal as journal, monday.reductions as reductions:
        journal.append(failed)
        reductions.append(reduced("lost", "power"))
    with tuesday.earlier_bugs as earlier:
        earlier.append(EarlierBug("monday", bug_entries(monday, [failed])[0].observations, passed))
    assert [search.folder.name for search, _ in _bugs_to_try(tuesday)] == searches


def test_a_polled_violation_is_listed_as_itself_and_not_as_its_consequence():
    shared = {"rule": "logs-match", "after": AFTER["cut"], "group": 1}
    violation = finding_of(text="violation", checker="raft-polls", kind="different-entries", **shared)
    loss = finding_of(text="loss", **SYMPTOMS["lost"], **shared)
    (occurrence,) = occurrences_in([msgspec.structs.replace(outcome(0, ()), failures=(violation, loss))])
    assert occurrence.failure == violation.failure


def test_a_failure_that_a_limit_explains_is_listed_and_reduced_last():
    limit = Limit("There is no log.", ("set",), ("power failure",))
    explained = [finding("lost", "power", limit=limit), finding("lost", "cut")]
    outcomes = [outcome(0, [explained]), outcome(1, [finding("stuck", "disk")])]
    outcomes = msgspec.json.decode(msgspec.json.encode(outcomes), type=list[FinishedRun])
    bugs = [(bug.failure.kind, SHORT[bug.failure.trigger], bug.limit) for bug in ranked_bugs(outcomes)]
    assert bugs == [("lost", "net", None), ("stuck-node", "disk", None), ("lost", "power", limit)]
    assert [each.listed.limit for each in waiting_for_reduction(outcomes, [])] == [None, None, limit]

"""Seeded searches of real nodes, and every view of them.

Only the verdicts are made up. The journals are derived from them by the code that a search uses."""

import asyncio
import html
import json
import re
from contextlib import suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace

import click
import pytest
from msgspec.structs import replace

from raftstorm.harness.cli.explore import _report
from raftstorm.harness.cli.search_session import RealSession
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.search_entries import kept_runs
from raftstorm.harness.nightly.search_run import _store_kept_runs
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.search.explorer import Explorer
from raftstorm.harness.search.real.short_schedule import short_schedule_of
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.harness.serve.run_store import RunStore
from raftstorm.harness.serve.server import application
from raftstorm.harness.shrink.real.attempt import Attempt, Target
from raftstorm.harness.shrink.real.candidate import Schedule
from raftstorm.harness.shrink.real.search import Shrunk
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import signatures
from raftstorm.results.bugs.bug_list import Reduction
from raftstorm.results.bugs.occurrences import occurrences_in
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import create
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.search.test_bugs import AFTER, SYMPTOMS
from tests.harness.serve.serving import Response
from tests.spans import span

PAGES = ("/", "/failures/", "/searches/", "/searches/it/", "/nights/", "/nights/one/", "/nights/one/?cell=c")
FORMS = ("scan", "merge", "xadd")
PATTERNS = ("lost", "stale read after a failover", "with form scan", "counter after no fault", "matches nothing")


def _anomaly(rng, names, afters, has_forms):
    symptom = SYMPTOMS[rng.choice(names)]
    details = {"after": [*AFTER[rng.choice(afters)]]}
    if "site" in symptom:
        details |= {"site": symptom["site"], "node": "n1"}
    elif ":" in symptom["checker"]:
        details |= {name: 1 for name in ("returned_ns", "missed_delete") if rng.random() < 0.15}
        if has_forms:
            details["forms"] = sorted(rng.sample(FORMS, rng.randint(0, 2)))
    operations = sorted(rng.sample(range(4), 2))  # few, so that symptoms are often grouped
    text = f"<i>{symptom['kind']}</i> {rng.randrange(1000)}"
    return {**symptom, "text": text, "operations": operations, "details": details}


def verdict_of(anomalies, patterns):
    causes = [
        {"rule": each["rule"], "text": "it exited", "claims": [{"text": "it exited"}], "anomalies": [position]}
        | {"circumstance": "cannot-restart" if each.get("cannot_restart") else ""}
        for position, each in enumerate(anomalies)
        if "rule" in each
    ]
    verdict = {"verdict": "invalid" if anomalies else "valid", "anomalies": anomalies, "checkers": []}
    verdict["operations"] = {"total": 4}
    verdict |= {"cause": causes[0], "other_causes": causes[1:]} if causes else {}
    expected = {
        at: matching_pattern(failure, "", patterns, each["details"]["after"], each["details"].get("forms", ()))
        for at, failure in signatures(RunInfo(), decode_verdict(verdict)).items()
        for each in [anomalies[at]]
    }
    return verdict | {"anomalies": [each | {"expected": expected[at]} for at, each in enumerate(anomalies)]}


def outcome_of(number, verdict):
    return replace(finished_run(decode_verdict(verdict)), number=number, seed=number)


def store_run(path, verdict, **options):
    folder = create(path.parent, path.name)
    folder.save_run({"options": {"system": "it", "cluster": "docker", **options}})
    folder.save_verdict(verdict)
    folder.history_path.touch()


def _reduction(rng, source, verdicts, store, number):
    """`verdicts` are those of the attempts. The reduction finds a schedule if one of them shows the failure."""
    reduction = Reduction(
        source=source.outcome.number, failure=source.failure, trigger=source.key.trigger, used_forms=source.forms
    )
    schedule = Schedule(from_timetable((span(1, 2, "kill", "all"),) * rng.randint(0, 1)), 5.0, False)
    path, outcomes = store.folder / f"reduced/{number}/trial-1", [*map(outcome_of, range(9), verdicts)]
    attempts = [
        Attempt(each.number, schedule, path, each, Target(source.observation).reproductions(each)) for each in outcomes
    ]
    failing = [attempt for attempt in attempts if attempt.reproductions]
    if not failing:
        return replace(reduction, attempts=len(attempts))
    needed = failing[0].reproductions[0].forms[: rng.randint(0, 2)]
    shrunk = Shrunk(schedule, Rate(len(failing), len(attempts)), failing[0], attempts, rng.random() < 0.2, 1, needed)
    store_run(path, verdicts[failing[0].number])
    return replace(reduction, schedule=short_schedule_of(source, shrunk), run=f"reduced/{number}/trial-1")


def generate_search(results, seed):
    """Stores a search below results/explore, and returns it."""
    rng = Random(seed)
    names, afters = rng.sample([*SYMPTOMS], rng.randint(1, 6)), rng.sample([*AFTER], rng.randint(1, 4))
    patterns, has_forms = rng.sample(PATTERNS, rng.choice((0, 0, 1, 2))), rng.random() < 0.7

    def verdict():
        return verdict_of([_anomaly(rng, names, afters, has_forms) for _ in range(rng.randint(0, 5))], patterns)

    settings = SearchSettings(options={"system": "it", "expected": patterns}, first_seed=0, version="", real=True)
    store, outcomes = create_search(results / "explore/it", settings), []
    for number in range(rng.randint(1, 4)):
        outcomes.append(outcome_of(number, stored := verdict()))
        if rng.random() < 0.9:  # a run may have been deleted
            store_run(store.run_path(outcomes[-1]), stored)
    sources = [*occurrences_in(outcomes)]
    reductions = [
        _reduction(rng, source, [verdict() for _ in range(rng.randint(1, 4))], store, number)
        for number, source in enumerate(rng.sample(sources, min(len(sources), rng.randint(0, 3))))
    ]
    for journal, records in ((store.journal, outcomes), (store.reductions, reductions)):
        journal.path.write_bytes(b"".join(map(journal.line_format.encode, records)))
    return store


def end_search(store, capsys):
    """Ends `explore --verbose --json`. Returns its exit code, the text for the terminal and the JSON object."""
    experiment = Experiment(expected=tuple(store.settings.options.get("expected", ())))
    explorer = Explorer(experiment, store, keep_going=True)
    for outcome in store.journal.read():
        explorer.totals.add(outcome)
    session = RealSession(experiment, store, explorer, SimpleNamespace(scenarios=()), None, None)
    session.verbose = True
    with pytest.raises(click.exceptions.Exit) as ended:
        _report(session, as_json=True)
    printed = capsys.readouterr()
    return ended.value.exit_code, printed.err, json.loads(printed.out)


def store_night(store):
    """Stores the search as the only cell of a night, and returns the night's directory."""
    night = store.folder.parent.parent / "nights/one"
    run = PlannedRun("c", 0, Experiment(seed=0, results=str(night / "runs"), name="c-0"), tested=Revision(system="it"))
    entries = _store_kept_runs(run, kept_runs(store, [*store.journal.read()]))
    night.mkdir(parents=True, exist_ok=True)
    numbered = (replace(each, number=number, ended="2027-01-01T03:00:00Z") for number, each in enumerate(entries))
    Path(night, JOURNAL).write_bytes(b"".join(map(ENTRY_LINES.encode, numbered)))
    return night


def pages_of(results, paths=PAGES):
    """Returns the responses of `serve` by their paths."""
    responses = {}
    store = RunStore(results / "runs", results / "nights")
    store._update()  # a page would not wait for the index
    app = application(store)

    async def get(path):
        messages, (route, _, query) = [], path.partition("?")

        async def send(message):
            messages.append(message)

        request = {"method": "GET", "path": route, "query_string": query.encode(), "headers": [(b"host", b"localhost")]}
        with suppress(Exception):  # after a response with the status 500, the error is raised again
            await app({"type": "http", **request}, asyncio.Queue().get, send)
        responses[path] = Response(messages[0]["status"], messages[1]["body"].decode(), {})

    for path in paths:
        asyncio.run(get(path))
    for link in re.findall(r'href="(one\?.*?)"', "".join(each.text for each in responses.values()))[:2]:
        asyncio.run(get(f"/failures/{html.unescape(link)}"))
    return responses

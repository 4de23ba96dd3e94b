"""The lists of failures of all stored searches and nights, and of generated searches, as users see them.

tests/golden.py says how to rewrite lists/."""

import json
import shutil
from pathlib import Path

import pytest

from raftstorm.harness.search.bug_entries import FILE, bug_entries, list_lines
from raftstorm.harness.search.real.reduction_queue import waiting_for_reduction
from raftstorm.harness.search.search_store import open_search
from raftstorm.results.nightly.outputs import write_outputs
from tests.golden import assert_golden
from tests.harness.search.generated_searches import generate_search, store_night
from tests.released.archives import RELEASES

GOLDEN = Path(__file__).with_name("lists")
ENTRY = ("number", "id", "class", "symptoms", "seeds", "patterns", "also_covers", "possibly_same_as", "needed_forms")
FOUND = ("word", "seen", "of", "patterns", "expected")


def search_lines(folder):
    store = open_search(folder)
    outcomes = [*store.journal.read()]
    entries = bug_entries(store, outcomes)
    yield from list_lines(entries, store, verbose=True)
    yield from (json.dumps([entry.to_json(store)[name] for name in ENTRY]) for entry in entries)
    queue = waiting_for_reduction(outcomes, [*store.reductions.read()])
    yield f"to reduce: {', '.join(f'{each.failure.id} of run {each.outcome.number}' for each in queue)}"


def night_lines(folder, earlier=()):
    yield write_outputs(folder, [*earlier], [])
    for each in json.loads((folder / "night.json").read_text())["found"]:
        yield json.dumps([each["failure"]["id"], each["failure"]["trigger"], *(each[name] for name in FOUND)])


def compare(name, lines, tmp_path):
    assert_golden(GOLDEN / f"{name}.txt", "\n".join(lines).replace(f"{tmp_path}/", "") + "\n")


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_what_a_release_stored_is_listed_as_before(release, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    lines = []
    for stored in sorted(release.glob("*/explore.json")):
        folder = Path(shutil.copytree(stored.parent, stored.parent.name))
        lines += [f"# {folder}", *search_lines(folder)]
        if (folder / FILE).exists():
            (folder / FILE).unlink()
            lines += [f"# {folder}, from its journals", *search_lines(folder)]
    for stored in sorted(release.glob("*/2*/night.json")):
        folder = Path(shutil.copytree(stored.parent, stored.parent.relative_to(release)))
        lines += [f"# {folder}", *night_lines(folder)]
    if lines:
        compare(release.name, lines, tmp_path)


@pytest.mark.heavy
def test_generated_searches_are_listed_as_before(tmp_path, monkeypatch):
    lines = []
    for seed in range(12):
        (tmp_path / str(seed)).mkdir()
        monkeypatch.chdir(tmp_path / str(seed))
        store = generate_search(Path("results"), seed)
        lines += [f"# seed {seed}", *search_lines(store.folder), *night_lines(store_night(store))]
    compare("generated", lines, tmp_path)

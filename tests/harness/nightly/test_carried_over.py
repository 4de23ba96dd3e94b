"""What a night stores follows the cell's present secrets and forms."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftstorm.harness.cli import explore
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly import journal_entries, search_run, shrinking
from raftstorm.harness.nightly.matrix import Search
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.session import short_schedules
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.search.search_store import open_search
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.nightly.failure_period import latest_period
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.storage import masking
from raftstorm.results.storage.run_info import RunInfo
from tests.harness.search.test_forms import needing

SECRET, MASKED = "password=opensesame78", "password=[masked password]"
SCHEDULE = needing("a", "a").schedule


@pytest.fixture
def run(tmp_path):
    return PlannedRun("c", 0, Experiment(param=("size=1", SECRET), seed=1, name="c-0", results=str(tmp_path)))


def test_a_search_cell_gets_its_secret_parameters(run, monkeypatch, tmp_path):
    secrets = masking.Secrets()
    secrets.add_parameter(*SECRET.split("="))
    monkeypatch.setattr(masking, "known_secrets", lambda: secrets)
    search = Search(60, frozenset({"param"}))
    assert SECRET in search_run._given_options(run, search)["param"]
    store = open_search(search_run._create_store(run, search).folder)
    assert explore._resumed_options(store, {"param": [SECRET]}, from_file=False)["param"] == ["size=1", MASKED, SECRET]
    with pytest.raises(BadInput, match="keeps the original options"):
        explore._resumed_options(store, {"param": [SECRET, "size=2"]}, from_file=False)


@pytest.mark.parametrize("size", ["size=1", "size=2"])
def test_shrinking_and_its_replays_get_the_secret_parameters(run, size, monkeypatch):
    stored = SimpleNamespace(path="failed", info=lambda: RunInfo(options={"param": [size, MASKED], "seed": 1}))
    monkeypatch.setattr(shrinking, "main_failure", lambda _: SCHEDULE.observation)
    monkeypatch.setattr(shrinking, "shrink_in_worker", lambda *arguments: " ".join(arguments[-1]))
    progress = SimpleNamespace(time_left_s=lambda: 60)
    assert shrinking.find_short_schedule(stored, SCHEDULE.group, run, progress) == SECRET
    options = shrinking.options_of(stored, run)
    assert ("param" in options, SECRET in str(options)) == (size == "size=2", False)
    assert shrinking.replay_of(run, replace(SCHEDULE, text="", options=options)).experiment.param == (size, SECRET)


@pytest.mark.parametrize(("forms", "replays"), [("ab", 1), ("b", 0)])
def test_a_schedule_is_not_replayed_once_the_cell_leaves_out_its_form(forms, replays):
    night = SimpleNamespace(runs=[SimpleNamespace(cell="c", schedule=SCHEDULE)])
    assert len(short_schedules([night], [PlannedRun("c", 0, Experiment(), forms=frozenset(forms))])) == replays


@pytest.mark.parametrize(
    ("schedule", "forms", "is_gone"),
    [(SCHEDULE, "a", True), (SCHEDULE, "b", False), (None, "abc", True), (None, "b", False)],
)
def test_leaving_out_a_form_is_no_fix(schedule, forms, is_gone):
    def entries(version, forms, outcome):
        run = PlannedRun(
            "c", 0, Experiment(seed=1, cluster="local"), tested=Revision(version=version), forms=frozenset(forms)
        )
        return [
            replace(journal_entries.entry_of(run, FinishedRun(seed=0, outcome=outcome)), number=n, seed=n)
            for n in range(5)
        ]

    failing = [replace(each, failures=SCHEDULE.group.evidence) for each in entries("1", "ab", Outcome.INVALID)]
    nights = [[*failing, replace(failing[0], schedule=schedule)], entries("2", forms, Outcome.VALID)]
    assert (latest_period(SCHEDULE.group, nights).runs_missing == 0) is is_gone

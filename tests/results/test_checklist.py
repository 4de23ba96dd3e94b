"""The checklist of a list of scenarios."""

from raftstorm.checkers.raft.scenario_log import Ending, Lack, Play
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict
from raftstorm.results.views.summary import summary

FIVE_NODES = Lack("five nodes", "Add two nodes.")


def test_scenarios_that_lack_the_same_share_a_line():
    plays = [
        Play("one-leader", Ending.PASSED, end=1, family="basics"),
        Play("late-vote", Ending.NOT_REACHED, "no vote came late", end=2, family="votes"),
        *(Play(f"copy-{n}", Ending.NOT_REACHED, end=3, family="votes", lacks=[FIVE_NODES]) for n in range(3)),
    ]
    assert summary(StoredVerdict("valid", scenarios=plays), width=100, verbose=True).splitlines()[2:7] == [
        "basics        ✓     1 passed",
        "votes         ?---  1 not reached (late-vote); 3 skipped",
        "",
        "Scenarios     1 passed; 1 not reached (late-vote); 3 skipped",
        "Skipped       each of 3 scenarios needs five nodes. Add two nodes.",
    ]


def test_a_list_that_stops_at_the_basics_names_no_skipped_scenario():
    reason = "it was skipped, because one-leader did not pass"
    plays = [Play("one-leader", Ending.VIOLATED, end=1, family="basics")]
    plays += [Play(f"later-{n}", Ending.NOT_REACHED, reason, family=f"family-{n % 8}") for n in range(72)]
    anomaly = StoredAnomaly("two-leaders", "n1 and n2 both led term 3", "raft-polls")
    text = summary(StoredVerdict("invalid", anomalies=[anomaly], scenarios=plays), width=80)
    assert "each of 72 scenarios was skipped, because one-leader did not pass" in " ".join(text.split())
    assert ("later-" in text, len(text.splitlines()) <= 24) == (False, True)
    assert text.endswith("n1 and n2 both led term 3")

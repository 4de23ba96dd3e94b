"""The record of a run must keep every failure that a later run could be compared with."""

from random import Random

import pytest

from raftstorm.harness.run.finished_run import finished_run
from raftstorm.results.analysis.same_failure import failure_groups, observations_in
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import RUN_LINES
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.search.generated_searches import PATTERNS, _anomaly, verdict_of
from tests.harness.search.test_bugs import AFTER, SYMPTOMS


@pytest.mark.parametrize("seed", range(40))
def test_it_has_each_anomaly_and_the_titles_of_its_summary(seed):
    rng = Random(seed)
    anomalies = [_anomaly(rng, [*SYMPTOMS], [*AFTER], has_forms=True) for _ in range(rng.randint(1, 12))]
    verdict = decode_verdict(verdict_of(anomalies, rng.sample(PATTERNS, rng.randint(0, 2))))
    run = RUN_LINES.decode(RUN_LINES.encode(finished_run(verdict, system="it")), "it")
    assert {*run.observations} == {*observations_in(verdict)}
    assert [group.title for group in run.groups] == [group.title for group in failure_groups(RunInfo(), verdict)]


def test_a_run_that_could_not_be_stored_keeps_its_failures_and_enters_no_rate(tmp_path):
    verdict = verdict_of([_anomaly(Random(0), ["lost"], ["power"], has_forms=False)], ()) | {"not_kept": "full"}
    run = finished_run(decode_verdict(verdict), RunFolder(tmp_path))
    assert (run.failures[0].failure.kind, run.fingerprint) == ("lost", Fingerprint())

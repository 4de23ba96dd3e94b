"""A headline says what the clients saw, in order of time."""

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.sequential import SequentialByValue
from raftstorm.harness.checking.history_file import CheckOptions, check_file
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.anomaly_text import explain
from raftstorm.results.views.headline import headlines

HEADER = "client,op,key,value,status,start_ns,end_ns,node"
MS = 1_000_000


def checked(rows, unit_ns=MS):
    lines = [f"{row[0]},{row[1]},x,{row[2]},ok,{row[3] * unit_ns},{row[4] * unit_ns},{row[5]}" for row in rows]
    return check_file("ops.csv", "\n".join([HEADER, *lines]).encode(), CheckOptions())


OWN_STALE_READ = [(7, "write", 16, 0, 10, "n1"), (7, "write", 17, 20, 30, "n1"), (7, "read", 16, 40, 50, "n2")]


FORWARDS = "process 7 wrote 16 on n1 at 0.010 s, then wrote 17 on n1 at 0.030 s, and then read 16 on n2 at 0.050 s"


def test_a_stale_read_is_told_forwards_and_its_proof_is_kept():
    verdict = decode_verdict(checked(OWN_STALE_READ)[0])
    (headline,) = headlines(verdict)
    assert (headline.text, headline.proof) == (FORWARDS, verdict.anomalies[0].text)


def test_a_cycle_of_a_follower_read_is_told_forwards():
    history = checked(OWN_STALE_READ)[1]
    verdict = verdict_object([SequentialByValue().check(Recording(history), Budget())], history, ())
    (headline,) = headlines(decode_verdict(with_causes(verdict, Evidence.of(history))))
    assert headline.text.replace(" to x", "").replace(" from x", "") == FORWARDS
    assert "must come before" in headline.proof


def test_times_that_are_nanoseconds_apart_look_different():
    late = [(*row[:3], row[3] + 5 * 10**9, row[4] + 5 * 10**9, row[5]) for row in OWN_STALE_READ]
    verdict, history = checked([(1, "write", 1, 0, 1, "n1"), *late], unit_ns=1)
    assert headlines(decode_verdict(verdict))[0].text.endswith("5.000000030 s, and then read 16 on n2 at 5.000000050 s")
    assert "5.000000040 s  5.000000050 s" in explain(verdict, history, width=200)

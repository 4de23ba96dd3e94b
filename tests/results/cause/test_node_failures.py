"""What is said of a crash or an outage, compared with the scripted life of a server."""

from dataclasses import replace
from random import Random

import msgspec
import pytest

from raftstorm.checkers.history import History
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.checkers.servers.stack_traces import last_crash
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.results.analysis.cause.damaged_files import names_file, shared_words
from raftstorm.results.analysis.cause.log_messages import _ELECTED, REPLACED_DATA, affirms
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.failure_signature import Failure, failure_title
from raftstorm.results.analysis.likeness import (
    is_same,
)
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from raftstorm.results.views.summary import summary
from tests.results.cause.story import MS, done, fault, isolated, story

ERROR = (
    "Bad file format reading the append only file a.2.aof: make a backup of your AOF file, then use ./check-aof --fix"
)
ERROR += " <filename.manifest>"


def read(at, node="n1", **more):
    return done(at, at + 5, "read", 1, index=None, process=at, node=node, **more)


def with_evidence(events, **report):
    return [events[0], msgspec.structs.replace(events[1], evidence={"n1": report}), *events[2:]]


def explain(lives, events, *, polls=(), reported=-1, log=None):
    """`lives` has the start, the end and the exit code of each process of n1. Only one exit is an anomaly."""
    log = log or [f"7:S 28 Dec 2026 23:28:02.270 # {ERROR}"]
    exits = [
        ServerExit(node="n1", code=code, started=start * MS, earliest=end * MS, time=end * MS, log=log)
        for start, end, code in lives
    ]
    evidence = story(events)
    statuses = [{"time": time * MS, "node": "n1", "role": "follower"} for time in polls]
    evidence = replace(
        evidence, info=decode_run({**evidence.info.content, "exits": msgspec.to_builtins(exits)}), statuses=statuses
    )
    return with_causes(verdict_object([check_exits([exits[reported]], [])], History([]), ()), evidence)


@pytest.mark.parametrize("redirects", ["none", "recorded", "unnoticed", "polls too"])
@pytest.mark.parametrize("seed", range(10))
def test_the_last_response_and_the_first_crash_are_the_true_ones(seed, redirects):
    rng = Random(seed)
    stopped, starts = rng.randrange(2000, 9000), rng.randrange(2, 9)
    lives = [(0, stopped, 137)] + [(stopped + 2000 * k, stopped + 2000 * k + 500, 1) for k in range(1, starts + 1)]
    times = range(100, lives[-1][1], 300)
    up, down = [time for time in times if time + 5 < stopped], [time for time in times if time > stopped]
    redirected = {"none": [], "recorded": [read(time, served_by="n2") for time in down]}
    events = [*map(read, up), *redirected.get(redirects, map(read, down))]
    events.append(fault("power", stopped, None, targets=["n1"]))
    verdict = explain(lives, events, polls=times if redirects == "polls too" else up, reported=rng.randrange(1, starts))

    [found] = headlines(decode_verdict(verdict))
    assert found.title == "n1 cannot restart"
    failure = found.events[-1]
    assert (failure.time, failure.text) == (lives[1][1] * MS, f"failed to start, the first of at least {starts} times")
    claimed = [claim.time for claim in found.context if claim.fact == "last-response"]
    truth = {"unnoticed": [up[-1] * MS], "polls too": []}.get(redirects, [(up[-1] + 5) * MS])
    assert claimed == truth


@pytest.mark.parametrize(
    ("lives", "reads", "title", "event"),
    [
        ([(0, 1000, 1)], [500], "Crash on n1", "1.00 s n1 crashed"),
        ([(0, 1000, 137), (2000, 2500, 1)], [500], "Crash on n1", "2.50 s n1 crashed"),
        ([(0, 1000, 1), (2000, 2500, 1)], [500], "n1 cannot restart", "1.00 s n1 crashed, the first of at least 2"),
        ([(0, 1000, 1), (2000, 2500, 1)], [500, 4000], "Crash on n1", "1.00 s n1 crashed, the first of at least 2"),
        ([(0, 1000, 1), (2000, 9000, 1)], [500, 8000], "Crash on n1", "9.00 s n1 crashed"),
    ],
)
def test_a_server_cannot_restart_only_if_it_never_served_again(lives, reads, title, event):
    verdict = explain(lives, [*map(read, reads)])
    [found], [group] = headlines(decode_verdict(verdict)), failure_groups(RunInfo(), decode_verdict(verdict))
    assert (found.title, group.primary.cannot_restart) == (title, "cannot" in title)
    assert found.events[-1].as_event().startswith(event)


@pytest.mark.parametrize(("polls", "title"), [([2400, 8400], "n1 cannot restart"), ([2400, 5000, 8400], "Crash on n1")])
def test_a_status_that_answers_while_the_server_loads_is_no_recovery(polls, title):
    [found] = headlines(
        decode_verdict(explain([(0, 1000, 137), (2000, 2500, 1), (4000, 8500, 1)], [read(500)], polls=polls))
    )
    assert found.title == title


def test_a_failed_restart_is_reported_with_its_file_and_the_earlier_disk_error():
    torn = {"files": [{"path": "0-data/a.2.aof", "lost_bytes": 257}], "caveat": "It may have called syncfs."}
    events = [fault("disk", 1000, 2000, targets=["n1"], shape="sync-fails"), read(9000)]
    events.append(with_evidence(fault("power", 9100, None, "f2", targets=["n1"]), **torn))
    verdict = explain([(0, 1500, 74), (2000, 9100, 137), (10_000, 10_500, 1), (12_000, 12_500, 1)], events)
    [found] = headlines(decode_verdict(verdict))
    assert found.sentence == "n1 cannot restart: Bad file format reading the append only file a.2.aof"
    assert verdict["failures"][0]["title"] == "crash: Bad file format reading the append only file"
    assert found.context_text == (
        "2 faults may be related: at 9.1 s, n1 lost power, and data/a.2.aof lost its 257 unsynced bytes; at 1.0 s, "
        "n1 got EIO from its syncs until 2.0 s. n1 last responded at 9.0 s, and has failed at every start since 10.5 s"
    )
    assert [event.text.split()[0] for event in found.events] == ["got", "exited:", "lost", "failed"]
    assert (
        "syncfs" in summary(decode_verdict(verdict)),
        "syncfs" in summary(decode_verdict(verdict), verbose=True),
    ) == (False, True)


@pytest.mark.parametrize(
    ("log", "site"),
    [
        (["29:M 28 Dec 2026 23:27:47.439 # Can't persist AOF 7"], "Can't persist AOF #"),
        (["2026-12-28T23:30:12Z|00108|raft|EMER|log is short"], "log is short"),
        (["ovsdb-server: I/O error: open: /data/kv.db failed"], "ovsdb-server: I/O error: open: # failed"),
        (["2026/12/28 23:30:12 could not bind port 80"], "could not bind port #"),
        (["12:00:01 ERROR no quorum", "12:00:02 INFO bye"], "no quorum"),
        (["opening the database failed (80)", "server stopped."], "opening the database failed (#)"),
        (["connecting failed", "connected"], None),
        (["12:00:01 ERROR handled", "a", "b", "c"], None),
        (["29:M 28 Dec 2026 23:27:47.439 * Ready to accept connections"], None),
        (['{"level":"info","msg":"retry failed"}'], None),
    ],
)
def test_the_site_of_an_exit_is_its_error_without_the_timestamp(log, site):
    crash = last_crash(log, gave_up=True)
    assert (crash and crash.site) == site
    assert last_crash(log) is None


def crash(site, **fields):
    return Failure("redis", "", "server-exits", "node-failed", "nodes-keep-running", site=site, **fields)


@pytest.mark.parametrize(
    ("stored", "tonight", "matches"),
    [
        (crash("exited with code 1"), crash("Bad file format", cannot_restart=True), True),
        (crash(""), crash("Bad file format"), True),
        (crash("Bad file format"), crash("Bad file format", cannot_restart=True, trigger="power"), True),
        (crash("Bad file format", trigger="kill"), crash("Bad file format", trigger="power"), False),
        (crash("exit code 1 without an error message"), crash("Bad file format"), False),
    ],
)
def test_stored_crashes_match_those_of_this_release(stored, tonight, matches):
    assert is_same(stored, tonight) == is_same(tonight, stored) == matches


def test_the_title_of_a_crash_without_an_error_says_how_it_ended():
    assert failure_title(crash("was terminated by signal 11 (SIGSEGV)")) == "crash: terminated by signal 11 (SIGSEGV)"
    [found] = headlines(decode_verdict(explain([(0, 1000, 7)], [read(500)], log=["serving"])))
    assert found.sentence == 'Crash on n1: it exited with code 7 after logging "serving"'
    [found] = headlines(decode_verdict(explain([(0, 1000, 139)], [read(500)], log=["serving"])))
    assert found.text == "it was terminated by signal 11 (SIGSEGV)"


@pytest.mark.parametrize(
    ("path", "error", "tie"),
    [
        ("data/wal", "the wall clock went back", None),
        ("data/raft.log", "login failed", None),
        ("data/log.db", "index out of range in data", None),
        ("data/wal", "wal: slice bounds out of range", "word"),
        ("data/snapshots/state.bin", "no usable snapshot", "word"),
        ("data/nodes.conf", "corrupted cluster config file", "word"),
        ("data/currentEpoch", "The current epoch, 1, is older", "name"),
        ("data/vote.json", "vote.json is empty", "name"),
        ("data/7-12/state.bin", "cannot open id=7-12", "name"),
        ("data/7-12/state.bin", "cannot open id=7-123", None),
    ],
)
def test_an_error_refers_to_a_file_only_by_whole_words(path, error, tie):
    assert ("name" if names_file(error, path) else "word" if shared_words(path, error) else None) == tie


@pytest.mark.parametrize(
    ("topic", "message", "expected"),
    [
        (REPLACED_DATA, "repairing the log", True),
        (REPLACED_DATA, "the logs do not match, truncating at 7", True),
        (REPLACED_DATA, "no repair needed", False),
        (REPLACED_DATA, "repair is not needed", False),
        (REPLACED_DATA, "skipping the log repair", False),
        (REPLACED_DATA, "truncation failed", False),
        (REPLACED_DATA, "Created 128 new rollback segment(s)", False),
        (_ELECTED, "becoming leader", True),
        (_ELECTED, "not becoming leader", False),
    ],
)
def test_a_denial_is_no_event(topic, message, expected):
    assert affirms(message, topic) == expected


def explained(kind, events, checker="register: linearizable", operations=(), **details):
    evidence = story(events)
    cited = [evidence.operations[position].invoked for position in operations]
    anomaly = {"kind": kind, "text": "", "checker": checker, "operations": cited, "details": details}
    return headlines(decode_verdict(with_causes({"verdict": "invalid", "anomalies": [anomaly]}, evidence)))[0]


@pytest.mark.parametrize(("node", "end", "named"), [("n1", 9000, True), ("n5", 9000, False), ("n1", 3000, False)])
def test_a_stale_read_names_the_wrong_clock_of_its_server(node, end, named):
    events = [isolated("n1", 1000, 9000), fault("clock", 1500, end, "f2", targets=[node], offset_s=-9.0)]
    events += [done(5000, 5010, "write", 2, index=None, node="n2"), read(6000)]
    text = explained("stale-read", events, operations=[0, 1]).context_text
    assert "cut off" in text
    assert ("had its clock 9.0 s behind" in text) == named


def test_of_two_clock_jumps_a_stale_read_names_the_later_one():
    events = [fault("clock", 500, 9000, "f2", targets=["n1"], offset_s=-9.0), isolated("n1", 1000, 9000)]
    events += [fault("clock", 1500, 8000, "f3", targets=["n1"], offset_s=-20.0)]
    events += [done(5000, 5010, "write", 2, index=None, node="n2"), read(6000)]
    text = explained("stale-read", events, operations=[0, 1]).context_text
    assert "At 1.5 s, n1 had its clock set back by 20.0 s until 8.0 s" in text


@pytest.mark.parametrize(
    ("details", "text"),
    [
        ({"node": "n1"}, "n1 last served a request at 1.0 s. 3 faults may be related: at 3.0 s, n1 was stopped"),
        ({}, "The cluster last served a request at 2.0 s. 3 faults may be related: at 3.0 s, n1"),
        ({"node": "n2"}, "n2 last served a request at 2.0 s. 3 faults may be related: at 5.0 s, n2"),
    ],
)
def test_an_outage_is_traced_to_the_faults_since_the_node_served(details, text):
    events = [read(1000), read(1500, "n3"), read(2000, "n2"), fault("kill", 3000, 3500, targets=["n1"])]
    events += [fault("pause", 4000, 4500, "f2", targets=["n1"]), fault("kill", 5000, 5500, "f3", targets=["n2"])]
    assert explained("stuck-node", events, "recovery", time=6000 * MS, **details).context_text.startswith(text)


def logged_at(*lines):
    return "\n".join(f"2023-11-14T22:13:{20 + time / 1000:06.3f}Z {text}" for time, text in ((0, "started"), *lines))


def repeated(text, *times):
    return [(time, text.format(time)) for time in times]


STUCK = repeated("ERROR index {} is not synced", 4000, 12000, 20000)
RAISING = repeated("ERROR callback\nTraceback (most recent call last):\n  File x\nKeyError: 7", 4000, 12000, 20000)


@pytest.mark.parametrize(
    ("own", "peers", "quoted"),
    [
        (STUCK, [], "index 20000 is not synced"),
        ([*STUCK, (21000, "ERROR once")], [], "index 20000 is not synced"),
        (STUCK[1:], [], ""),
        ([(500, "ERROR index 7 is not synced"), *STUCK], [], ""),
        (STUCK, STUCK[:1], ""),
        (RAISING, RAISING[:1], "callback (KeyError: 7)"),
        ([(500, RAISING[0][1]), *RAISING], [], ""),
        (repeated("ERROR catching up to {}", 4000, 5000, 6000), [], ""),
        (repeated("ERROR send: broken pipe", 4000, 12000, 20000), [], ""),
        (repeated("INFO waiting for {}", 4000, 12000, 20000), [], ""),
    ],
)
def test_a_stuck_node_is_explained_by_an_error_that_only_it_has_kept_logging_since_it_served(own, peers, quoted):
    evidence = story([read(1000), read(2000, "n2"), fault("kill", 3000, 3500, targets=["n1"]), read(25000, "n2")])
    run = {**evidence.info.content, "wall_base_ns": 1_700_000_000 * 10**9}
    evidence = replace(evidence, info=decode_run(run), logs={"n1": logged_at(*own), "n2": logged_at(*peers)})
    details = {"node": "n1", "time": 3500 * MS, "until": 24000 * MS}
    anomaly = {"kind": "stuck-node", "text": "", "checker": "recovery", "operations": [], "details": details}
    [headline] = headlines(decode_verdict(with_causes({"verdict": "invalid", "anomalies": [anomaly]}, evidence)))
    assert headline.context_text.startswith(f"n1 kept logging: {quoted}. " if quoted else "n1 last served")


def crash_story(events, lines, error="ERROR cannot load snapshots", lives=((0, 3000, 137), (8000, 9000, 1))):
    """Returns the headline of the last exit of n1, which has logged these lines at these times."""
    exits = [
        ServerExit(node="n1", code=code, started=start * MS, earliest=end * MS, time=end * MS, log=[error])
        for start, end, code in lives
    ]
    evidence = story(events)
    run = {**evidence.info.content, "exits": msgspec.to_builtins(exits), "wall_base_ns": 1_700_000_000 * 10**9}
    evidence = replace(evidence, info=decode_run(run), logs={"n1": logged_at(*lines)})
    return headlines(
        decode_verdict(with_causes(verdict_object([check_exits(exits[-1:], [])], History([]), ()), evidence))
    )[0]


def power(at, *paths, names=(), number=1):
    files = [{"path": path, "lost_bytes": 5} for path in paths]
    events = fault("power", at, at + 100, f"f{number}", targets=["n1"])
    return with_evidence(events, files=files, lost_names=[*names], lost_only_under_posix=[*names])


@pytest.mark.parametrize(
    ("events", "lines", "words", "caveat"),
    [
        ([power(3000, "d/7-1/a", "d/snapshots/b")], [(8500, "WARN bad id=7-1")], "d/7-1/a lost", ""),
        ([power(3000, "d/7-1/a")], [(8400, "WARN busy"), (8500, "WARN bad id=7-1")], "then logged: bad id=7-1", ""),
        ([power(3000, "d/7-1/a", names=["creating d/x"])], [(8500, "WARN bad id=7-1")], "d/7-1/a lost", ""),
        ([power(3000, "d/7-1/a")], [(8500, "INFO id=7-1")], "n1 lost power", ""),
        ([power(3000, "d/snapshots/b", names=["creating d/x"])], [], "d/snapshots/b lost", "creating d/x"),
        (
            [power(3000, names=["removing d/snapshots/a", "creating d/snapshots/b"])],
            [],
            "creating d/snapshots/b",
            "ext4",
        ),
        ([power(3000, names=["creating d/x"]), power(5000, number=2)], [], "related: at 5.0 s, n1", "creating d/x"),
        ([power(3000, names=["renaming d/t to d/x", "creating d/log"])], [], "At 3.0 s", "creating d/log"),
        ([power(300, "d/snapshots/b", "d/7-1/a")], [(8500, "WARN bad id=7-1")], "n1 last responded", ""),
        ([power(3000), fault("pause", 8500, 8600, "f2", targets=["n1"])], [], "at 3.0 s, n1 lost power", ""),
        ([fault("pause", 8500, 8600, targets=["n1"])], [], "At 8.5 s, n1 was paused", ""),
        ([power(2990)], [], "n1 lost power. n1 last responded at 3.0 s, and failed at 9.0 s", ""),
    ],
)
def test_what_a_crash_is_traced_to(events, lines, words, caveat):
    found = crash_story([read(2990), *events], lines)
    assert words in found.context_text
    assert ("bytes" in found.context_text) == (("d/" in words and "lost" in words) or "logged" in words)
    assert [caveat in text for text in found.caveats] == ([True] if caveat else [])


def test_a_crash_long_after_any_fault_lists_all_earlier_ones():
    evidence = story(
        [read(8000), fault("pause", 1000, 1100, targets=["n1"]), fault("kill", 2000, 2100, "f2", targets=["n2"])]
    )
    exited = ServerExit(node="n1", code=1, started=0, earliest=9000 * MS, time=9000 * MS)
    verdict = verdict_object([check_exits([exited], [])], History([]), ())
    assert with_causes(verdict, evidence)["cause"]["text"].startswith("2 faults may be related: at 1.0 s, n1 was")


def test_a_server_that_fails_at_every_start_follows_its_stop_although_its_reads_go_elsewhere():
    events = [done(900, 905, "add", 1, index=None), *map(read, range(500, 9000, 400)), power(1000)]
    events += [fault("disk", 4000, 6000, "f2", targets=["n1"], shape="slow"), fault("clock", 0, 8000, "f3")]
    [found] = headlines(decode_verdict(explain([(0, 1000, 137), (2000, 5000, 1), (6000, 9000, 1)], events)))
    assert found.context_text.startswith("At 1.0 s, n1 lost power. n1 last responded at 0.9 s")


@pytest.mark.parametrize(
    ("seen", "words"),
    [
        ({"pid": 7, "state": "gone"}, "At 3.0 s, n1 was killed."),
        ({"pid": 7, "forced": False}, "At 3.0 s, n1 was shut down gracefully."),
        ({"pid": 7, "forced": True}, "n1 was told to shut down, and killed after the grace period."),
        ({"returned": None}, "At 3.0 s, n1 was stopped."),
    ],
)
def test_a_shutdown_is_told_from_a_kill(seen, words):
    assert words in crash_story([with_evidence(fault("kill", 3000, 3100, targets=["n1"]), **seen)], []).context_text


def test_a_fault_that_was_never_confirmed_is_no_fact():
    found = crash_story([read(2000), fault("pause", 8000, None, targets=["n1"])[:1]], [])
    assert found.context_text.startswith("At 8.0 s, n1 was the target of a pause that was never confirmed.")
    assert [event.fact for event in found.events] == ["unconfirmed-fault", "failure"]


def test_kills_are_no_crash_loop():
    found = crash_story([read(500)], [], "bye", [(0, 1000, 137), (5000, 6000, 137)])
    assert (found.title, found.events[-1].as_event()) == ("Crash on n1", "6.00 s n1 crashed")


@pytest.mark.parametrize(
    ("details", "text"),
    [
        ({}, "n1 and n2 showed term 2 to 6; n2 as leader; only commit index 20"),
        ({"away": "n2"}, "n1 showed term 2 to 6; no leader; only commit index 20"),
        ({"time": 8500 * MS}, "n1 and n2 showed only term 6; n2 as leader; only commit index 20"),
    ],
)
def test_an_outage_has_what_the_nodes_reported_during_it(details, text):
    polls = [(1000, "n1", "leader", 1, 9), (4000, "n1", "candidate", 2, 20), (9000, "n1", "follower", 6, 20)]
    polls += [(9000, "n2", "leader", 6, 20), (25000, "n2", "leader", 7, 30)]
    statuses = [
        dict(zip(("time", "node", "role", "term", "commit"), (at * MS, *rest), strict=True)) for at, *rest in polls
    ]
    evidence = replace(story([read(1000), read(25000, "n2")]), statuses=statuses)
    details = {"time": 3000 * MS, "until": 24000 * MS, **details}
    anomaly = {"kind": "no-recovery", "text": "", "checker": "recovery", "operations": [], "details": details}
    [headline] = headlines(decode_verdict(with_causes({"verdict": "invalid", "anomalies": [anomaly]}, evidence)))
    assert headline.context_text.endswith(f", and during the outage, polls of {text}")

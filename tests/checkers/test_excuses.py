"""An excuse needs its record, covers only the process that the fault has affected, and is printed."""

import json

import msgspec
import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.silences import RecoveryTerms, Service, Silences
from raftstorm.checkers.history import History
from raftstorm.checkers.servers.assertions import Output, check_assertions
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from tests.checkers.test_server_logs_and_exits import S, fault

PANIC = "PANIC:  invalid checkpoint record"


def recorded(kind, *effects, begun=None, healed=None, extra=None, **details):
    """A fault on n1 that begins at 10 s, and is healed from 20 s to 22 s."""
    evidence = [None, {"n1": begun or {}}, None, {"n1": healed or {}, **(extra or {})}]
    return [
        msgspec.structs.replace(event, effects=list(effects), value=event.value | details, evidence=each)
        for event, each in zip(fault(kind, 10, 20, 22), evidence, strict=True)
    ]


def disk(shape, failed_calls):
    return recorded("disk", "impairs-disk", shape=shape, begun={"probe": {}}, healed={"failed_calls": failed_calls})


def bit_flip(*, starts):
    damage = {"file": "wal", "starts": starts}
    return recorded("disk", "impairs-disk", "damages-files", begun=damage, healed={"repaired": ["wal"]})


def process(started, ended, code, *log, had_failed_call=False):
    times = {"started": started * S, "earliest": ended * S - 1, "time": ended * S}
    return ServerExit(node="n1", code=code, log=list(log), had_failed_call=had_failed_call, **times)


REMOVAL = recorded("membership", "changes-membership")
POWER = recorded("power", "stops-process", "loses-unsynced-data")
KILLS = [{"nodes": ["n1"], "took_effect_ns": {"n1": [at * S, at * S + 5]}} for at in (10, 14)]
STORM = recorded("restart", "restarts-process", extra={"kills": KILLS})


@pytest.mark.parametrize(
    ("nemesis", "exited", "expected"),
    [
        (disk("slow", 0), process(12, 13, 1), "crash"),
        (disk("slow", 0), process(0, 13, 137), "crash"),
        (disk("full", 0), process(0, 13, 1), "crash"),
        (disk("full", 3), process(0, 13, 1, had_failed_call=True), "its disk had failed one of its calls"),
        (disk("full", 3), process(0, 25, 1, had_failed_call=True), "its disk had failed one of its calls"),
        (disk("full", 3), process(0, 60, 1, had_failed_call=True), "crash"),
        (disk("full", 3), process(21, 22, 1), "crash"),  # the calls were those of the process before it
        (bit_flip(starts=False), process(11, 12, 1), "a fault had damaged its files"),
        (bit_flip(starts=False), process(21, 22, 1), "crash"),  # its files are as they were
        (bit_flip(starts=True), process(21, 22, 1), "a fault had damaged its files"),
        (REMOVAL, process(0, 12, 1), "a fault had changed its membership"),
        (REMOVAL, process(0, 12, 139), "crash"),
        (REMOVAL, process(24, 25, 1), "crash"),
        (recorded("membership", "changes-membership", to="n1"), process(0, 12, 1), "crash"),
        (recorded("kill", "restarts-process", child=True), process(0, 12, 1), "a fault had killed its child process"),
        (recorded("fill", "impairs-disk"), process(0, 12, 1), "a fault was declared to impair its disk"),
        (STORM, process(11, 14, 1), "killed"),  # an entrypoint script whose child died first
        (STORM, process(11, 12, 1), "crash"),  # a failed start between two kills
        (POWER, process(0, 11, 134), "killed"),
    ],
)
def test_exits(nemesis, exited, expected):
    result = check_exits([exited], nemesis)
    if expected in ("crash", "killed"):
        assert (len(result.anomalies), result.details["warnings"]) == (expected == "crash", [])
    else:
        [warning] = result.details["warnings"]
        assert (result.anomalies, f"because {expected}, at " in warning) == ([], True)


@pytest.mark.parametrize(
    ("nemesis", "log", "ends", "is_excused"),
    [
        (disk("slow", 0), [PANIC], [], False),
        (disk("full", 0), [PANIC], [], False),
        (disk("full", 3), [PANIC], [], True),
        (disk("full", 3), [PANIC, "a"], [(0, 5, "a")], False),  # that process had ended before the fault
        (disk("full", 3), ["a", PANIC], [(0, 40, "a")], False),  # that process started after it
        (POWER, [PANIC, "a"], [(0, 11, "a")], True),
        (POWER, [PANIC, *"b" * 200, "a"], [(0, 11, "a")], False),
        (POWER, [PANIC, *"b" * 5, "a"], [(0, 11, "a")], False),  # nothing shows that the disk was already gone
        (POWER, ["write: Input/output error", PANIC, *"b" * 50, "a"], [(0, 11, "a")], True),
        (POWER, ["a", PANIC], [(0, 11, "a")], False),  # a server must recover from a power loss
    ],
)
def test_fatal_lines(nemesis, log, ends, is_excused):
    exits = [process(started, ended, 137, last_line) for started, ended, last_line in ends]
    recording = Recording(History(nemesis), logs={"n1": "\n".join(log)}, exits=msgspec.to_builtins(exits))
    result = NodeLogs(strict=False).check(recording, Budget())
    assert (len(result.anomalies), len(result.details["warnings"])) == (not is_excused, is_excused)


@pytest.mark.parametrize("starts", [False, True])
def test_a_node_must_recover_once_the_damage_that_it_refused_is_undone(starts):
    silences = Silences(["n1", "n2", "n3"], RecoveryTerms(20), {}, {})
    for event in bit_flip(starts=starts):
        silences.observe(event)
    assert silences.excuse(Service("n1")) == ("a fault may have destroyed data on n1" if starts else None)


@pytest.mark.parametrize(("code", "verdict"), [(137, "valid"), (143, "valid"), (1, "unknown"), (139, "unknown")])
def test_a_fault_that_declares_no_effects_does_not_let_a_failed_server_pass(code, verdict):
    assert check_exits([process(0, 12, code)], fault("compact", 10, 20, 22)).verdict == verdict


@pytest.mark.parametrize(("nemesis", "verdict"), [(disk("slow", 0), "invalid"), (disk("full", 3), "valid")])
def test_an_assertion_about_a_disk_error_needs_a_failed_call(nemesis, verdict):
    record = {"assert_type": "always", "message": "stored", "condition": False, "hit": True, "must_hit": False}
    text = json.dumps({"antithesis_assert": record | {"details": "ENOSPC"}}) + "\n"
    result = check_assertions([Output("n1", 1, text)], nemesis)
    assert (result.verdict, len(result.details["warnings"])) == (verdict, verdict == "valid")

"""Reducing a failure to a script of requests."""

import asyncio
import json
import subprocess
import sys
import threading
import time
from random import Random

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.stats import Statistics, waive_minimums
from raftstorm.checkers.events import Event, EventType, Request
from raftstorm.checkers.history import History
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.turns import InTurn, forms_in, require_playable, turns_of
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.client import Completion, Invocation, Part
from raftstorm.harness.plugins.forms import CURRENT_CALL, FormChooser
from raftstorm.harness.schedules import Script, from_timetable
from raftstorm.harness.shrink.real.request_guesses import lay_out
from raftstorm.harness.shrink.real.request_search import RequestReducer
from raftstorm.harness.shrink.real.standalone import write_program
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.analysis.transcript import Line, Standalone
from tests.clients.sql_servers import POSTGRES
from tests.paths import ROOT
from tests.spans import span


def play(sessions, blocked_s):
    """Takes each session's requests by their turns. Returns the turns in the order in which they were answered."""
    lock, answered = threading.Lock(), []
    actions = {"lock": lock.acquire, "unlock": list, "read": list, "slow": lambda: time.sleep(0.02)}

    class Client:
        async def invoke(self, invocation):
            await asyncio.to_thread(self.send, sessions[invocation.value])
            return Completion(type=EventType.OK)

        def send(self, requests):
            for turn, request in requests.items():
                CURRENT_CALL.get().add_request(request)
                actions[request]()
                answered.append(turn)
                if request == "unlock":
                    lock.release()

    async def main():
        world = RealWorld(0)
        script = [Invocation(f="w", value=n, process=n, parts=(Part((*each,)),)) for n, each in enumerate(sessions)]
        clients = Interpreter(world, lambda *_: Client(), MemoryRecorder(world.now), concurrency=3, forms=FormChooser())
        await clients.run(InTurn(script, 3, lambda: None, blocked_s=blocked_s))

    asyncio.run(main())
    return answered


def test_requests_are_sent_in_the_order_of_their_turns():
    assert play([{2: "slow", 5: "read"}, {1: "slow", 3: "read", 6: "read"}, {4: "slow"}], 60) == [1, 2, 3, 4, 5, 6]


def test_a_blocked_request_stays_pending_while_the_others_go_on():
    assert play([{1: "lock", 4: "read", 5: "unlock"}, {2: "lock", 3: "unlock"}], 0.1) == [1, 4, 5, 2, 3]


def txn(*steps):
    """A step is its turn, its function, its key and its forms."""
    parts = [Part((turn,), tuple(forms)) for turn, _, _, *forms in steps]
    value = [[f, key, None] for _, f, key, *_ in steps]
    return Invocation(f="txn", value=value, parts=(Part((steps[0][0] - 1,)), *parts, Part((steps[-1][0] + 1,))))


def test_only_what_the_failure_needs_remains():
    def fails(script, blocked_s):
        """A scan fails between two writes of another transaction, if someone appends at any time."""
        steps = [
            (step[0], part) for op in script.operations for step, part in zip(op.value, op.parts[1:], strict=False)
        ]
        writes = [part.turns for f, part in steps if f == "w"] or [()]
        is_between = any(f == "r" and "scan" in part.forms and writes[0] < part.turns < writes[-1] for f, part in steps)
        return is_between and "append" in dict(steps)

    operations = (
        txn((10, "w", "k7", "scan"), (20, "r", "k9"), (80, "w", "k7", "merge")),
        txn((30, "r", "k8", "join"), (50, "r", "k7", "join", "scan")),
        txn((40, "append", "k7"), (60, "r", "k8")),
        txn((70, "r", "k9")),
    )
    reducer = RequestReducer(fails)
    guesses = [Script(operations=operations[1:]), from_timetable((span(1, 2, "kill", "all"),), (), operations)]
    assert reducer.reproduce([guesses], lambda: False)
    reducer.reduce()
    script = lay_out(reducer.smallest, 1)
    assert (script.faults, forms_in(script)) == ([], ["scan"])
    assert [(op.process, turns_of(op), [step[:2] for step in op.value]) for op in script.operations] == [
        (0, [1, 2, 3], [["append", "k1"]]),
        (0, [4, 5, 9, 10], [["w", "k1"], ["w", "k1"]]),
        (1, [6, 7, 8], [["r", "k1"]]),
    ]


def test_a_form_that_only_delays_a_request_is_not_needed():
    def fails(script, blocked_s):
        """A scan fails after the write. If it is prepared, its second request executes it."""
        parts = {op.value[0][0]: op.parts[1] for op in script.operations}
        read = parts.get("r", Part())
        return "w" in parts and "scan" in read.forms and read.turns["prepared" in read.forms] > parts["w"].turns[0]

    read = Invocation(f="txn", value=[["r", "k1", None]], parts=(Part((1,)), Part((2, 9), ("prepared", "scan"))))
    reducer = RequestReducer(fails)
    reducer.smallest = Script(operations=(read, txn((5, "w", "k1"))))
    assert (reducer.needed_forms(), forms_in(reducer.smallest)) == (("scan",), ["scan"])


def test_one_pass_by_chance_does_not_make_a_form_needed():
    results_without = iter([False])
    reducer = RequestReducer(lambda script, _: bool(forms_in(script)) or next(results_without, True))
    reducer.smallest = Script(operations=(txn((5, "r", "k1", "scan")),))
    reducer.reduce()
    assert (reducer.needed_forms(), forms_in(reducer.smallest)) == ((), [])


@pytest.mark.parametrize("rate", [0.3, 0.5, 0.8])
def test_a_form_is_needed_only_if_luck_does_not_explain_the_passes_without_it(rate):
    def needed(seed, matters):
        rng = Random(seed)
        reducer = RequestReducer(lambda script, _: rng.random() < rate and bool(forms_in(script) or not matters))
        reducer.smallest = Script(operations=(txn((5, "r", "k1", "scan")),))
        return bool(reducer.needed_forms())

    assert sum(needed(seed, False) for seed in range(200)) <= 2
    assert sum(needed(seed, True) for seed in range(50)) >= 50 * rate


@pytest.mark.parametrize(("form", "threads", "message"), [("join", 2, "form 'scan'"), ("scan", 1, "--concurrency 2")])
def test_a_script_is_refused_unless_it_can_be_played_as_written(form, threads, message):
    script = lay_out(Script(operations=(txn((1, "r", "k1", "scan"), (9, "r", "k1")), txn((5, "w", "k1")))), 1)
    with pytest.raises(CannotRun, match=message):
        require_playable(script, FormChooser({"reads": ["plain", form]}), threads)


@pytest.mark.parametrize(("refused", "verdict"), [(True, "valid"), (False, "unknown")])
def test_a_script_passes_only_if_the_server_answered_it(refused, verdict):
    same = {"time": 0, "process": 0, "f": "txn", "value": []}
    failure = Event(index=1, type=EventType.FAIL, error="no", refused=refused, **same)
    history = History([Event(index=0, type=EventType.INVOKE, **same), failure])
    result = Statistics({"txn": 40}).check(Recording(history), Budget())
    waive_minimums([result], history, 1)
    assert result.verdict == verdict


@pytest.mark.parametrize(("response", "code"), [("'none'", 1), ("'7'", 0), ("OSError()", 0), ("1 / 0", 2)])
def test_the_program_exits_with_1_only_for_the_recorded_responses(response, code):
    driver = Standalone(program=f"connect = lambda *_: None\nsend = lambda *_: {response}")
    program = write_program(driver, [Line("A", "n1", Request(0, "get '''{x}\n\"\"\"", "none"))], Script())
    assert subprocess.run([sys.executable, "-IS", "-c", program, "db:1"], check=False).returncode == code


@pytest.mark.processes
@pytest.mark.parametrize(
    ("overlaps", "write", "read", "code"),
    [
        (False, "time.sleep(1.2); done.set()", "'7' if done.is_set() else 'none'", 0),
        (False, "time.sleep(1.2)", "'none'", 1),
        (False, "done.wait()", "done.set() or 'none'", 2),
        (False, "done.wait()", "done.set() or '7'", 0),
        (True, "done.wait()", "done.set() or 'none'", 1),
        (True, "pass", "'none'", 2),
    ],
)
def test_the_program_exits_with_1_only_if_its_requests_overlap_as_recorded(overlaps, write, read, code, monkeypatch):
    monkeypatch.setattr("raftstorm.harness.shrink.real.standalone.RESPONSE_TIMEOUT_S", 0 if "wait" in write else 60)
    driver = (
        "import threading\ndone = threading.Event()\nconnect = lambda *_: None\ndef send(_, request):\n"
        f"    if request == 'get':\n        return {read}\n    {write}\n    return 'ok'"
    )
    requests = Request(0, "set", "ok", 4 if overlaps else 1), Request(2, "get", "none", 3)
    program = write_program(Standalone(program=driver), [*map(Line, "AB", ["n1"] * 2, requests)], Script())
    assert subprocess.run([sys.executable, "-IS", "-c", program, "db:1"], check=False).returncode == code


def test_the_program_says_how_to_call_it():
    program = write_program(Standalone(), [Line("A", "n1", Request(0, "get", "none"))], Script(), {"PASSWORD": "x7"})
    ended = subprocess.run([sys.executable, "-IS", "-c", program], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr, "x7" in program) == (2, "", False)
    assert ended.stdout.startswith("Usage: PASSWORD=... python reproduce.py HOST:PORT\n")


@pytest.mark.processes
@pytest.mark.skipif(not POSTGRES, reason="PostgreSQL is not installed")
def test_write_skew_becomes_two_sessions_and_is_gone_at_a_higher_level(tmp_path):
    def raftstorm(line):
        command = [sys.executable, "-m", "raftstorm", *line.split(), "--results", str(tmp_path)]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    (tmp_path / "pg.py").write_text(
        f"import sys\nsys.path.append({str(ROOT)!r})\nfrom raftstorm.clients import postgres\n"
        "from tests.clients import sql_servers\nSYSTEM = sql_servers.PostgresServer(postgres.Postgres)\n"
    )
    operations = [
        ([["r", "append5", None], ["r", "append7", None], ["append", "append6", 1]], [[1], [3], [5], [9], [11]]),
        ([["r", "append6", None], ["append", "append5", 1]], [[2], [4], [10], [12]]),
        ([["r", "append6", None]], [[6], [7], [8]]),
    ]
    (tmp_path / "s.toml").write_text(
        "".join(
            f"[[operation]]\nat = 0\nprocess = {process}\nf = 'txn'\nvalue_json = '{json.dumps(value)}'\n"
            f"turns = {turns}\nforms = [[], ['join']]\n"
            for process, (value, turns) in enumerate(operations)
        )
    )
    run = raftstorm(
        "run --system pg.py:SYSTEM --cluster local --nodes 1 --concurrency 3 --workload append --forms join "
        "--name skew --schedule s.toml --time-limit 1 --call-timeout 20 --param level=repeatable-read "
        "--guarantee serializable"
    )
    assert run.returncode == 1, run
    shrunk = raftstorm("shrink skew --jobs 2")
    assert "-> 0 faults, 2 operations" in shrunk.stdout, shrunk
    report = (tmp_path / "skew-small/bug-report.md").read_text()
    assert "|  | Session A | Session B |\n" in report
    assert (report.count("✗ misses the write of"), "| 8 |" in report, "| 9 |" in report) == (2, True, False)
    assert " join (" not in (tmp_path / "skew-small/reproduce.py").read_text()
    fixed = raftstorm("run skew-small/reproducer.toml --param level=serializable")
    assert (fixed.returncode, "Gone: G2-item" in fixed.stdout) == (0, True), fixed

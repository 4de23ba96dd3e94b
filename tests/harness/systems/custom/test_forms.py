"""Choosing forms, trying them, recording requests and comparing replicas, on stores in the test's own memory."""

import json
import re
import sys
import time
from collections import defaultdict
from pathlib import Path

import pytest

import raftstorm
from raftstorm.client import Client, Forms, ProgramClient, Refused, Unsupported, parameter
from raftstorm.harness.driver.load import workload_mix
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.forms import Call, FormChooser, select_forms
from raftstorm.harness.shrink.real.recording import main_failure
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.nightly.bug_report import report_blocks
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.command import command_output
from tests.harness.systems.custom.dictionary import OPTIONS, Dictionary
from tests.main_phase import extend_main_phase
from tests.paths import manual_page
from tests.virtual_time import FakeSystem


class Levels(Client):
    level = parameter(1)
    find = Forms({"primary": 0, "scan": 1, "scan-back": 1, "lock": 2}, when=lambda client, form: form <= client.level)
    place = Forms(["heap", "wide"], per_key=True) | ["broken"]
    excluded_forms = ("broken",)

    def read(self, key): ...
    def write(self, key, value): ...


@pytest.mark.parametrize(
    ("level", "entries", "names"),
    [
        (1, [], "primary scan scan-back heap wide"),
        (2, ["-scan*"], "primary lock heap wide"),
        (1, ["plain"], "primary heap"),
        (1, ["scan", "broken"], "primary scan heap broken"),
        (1, ["plain", "-primary"], "scan heap"),
    ],
)
def test_options_and_parameters_select_the_forms(level, entries, names):
    selected = select_forms(Levels.as_system().with_parameters([f"level={level}"]), entries)
    assert selected["find"] + selected["place"] == names.split()


@pytest.mark.parametrize(
    ("entry", "message"), [("scna", "did you mean 'scan'"), ("-*", "keep at least one"), ("lock", "does not apply")]
)
def test_a_bad_selection_is_refused(entry, message):
    with pytest.raises(BadInput, match=message):
        select_forms(Levels.as_system(), [entry])


@pytest.mark.parametrize("table", [[], "ab", ["a b"], ["-a"], ["a", "plain"], ["scan"]])
def test_a_bad_declaration_is_refused(table):
    with pytest.raises(BadInput):
        type("Bad", (Levels,), {"more": Forms(table)}).as_system()


def test_choices_follow_the_seed_and_keys_take_every_form_in_turn():
    def choices(seed):
        call = Call(FormChooser({"f": "abcdefgh"}, seed))
        return [call.choose("f", f"r{n % 8}") for n in range(16)], [call.choose("f", None) for _ in range(99)]

    of_keys, of_calls = choices(1)
    assert choices(1) == (of_keys, of_calls) != choices(2)
    assert of_keys[:8] == of_keys[8:]
    assert {*of_keys} == {*of_calls} == {*"abcdefgh"}


@pytest.mark.parametrize(
    ("page", "name", "form"),
    [
        ("forms.md", "Store", "patch"),
        ("database-clients.md", "MyRedis", "json"),
        ("databases.md", "MyPostgres", "in-list"),
    ],
)
def test_the_clients_in_the_manual_load(page, name, form):
    exec(re.search(r"```python\n(.*?)```", manual_page(page).read_text(), re.DOTALL)[1], scope := {})
    assert any(form in names for names in select_forms(scope[name].as_system()).values())


def run(client, **more):
    return raftstorm.run(system=FakeSystem(client), **OPTIONS | more)


@pytest.mark.virtual_time
def test_a_run_tries_each_form_and_shows_what_the_wrong_ones_sent():
    data = {}

    class Store(Client):
        password = parameter("")
        how = Forms(["put", "good", "missing", "erring", "drops", "forgets"], per_key=True)

        def read(self, key):
            self.record_request(f"GET {self.how(key)}")(data.get(key))
            return data.get(key)

        def write(self, key, value):
            self.record_request(f"<{(form := self.how(key))}> {self.password}")
            if form in ("missing", "erring"):
                raise Unsupported("no such command") if form == "missing" else OSError("oops")
            if form in ("put", "good"):
                data[key] = value

    folder = run(Store, param={"password": "swordfish"}, expected="forgets")
    verdict, forms, history = folder.verdict(), folder.run()["forms"], folder.history_path.read_text()
    assert ([*forms["unsupported"]], [*forms["failing"]]) == (["missing"], ["erring"])
    assert "4 of the client's 6 forms ran." in verdict["tested"]
    assert not re.search("missing|erring|swordfish", history)
    found = {(*each["details"]["forms"], each.get("expected")) for each in verdict["anomalies"] if each["key"]}
    assert found == {("drops", None), ("forgets", "forgets")}
    assert main_failure(folder).forms == ("drops",)
    assert main_failure(folder, ["forgets"]).forms == ("forgets",)
    sent = "<drops> [masked password]"
    assert sent in history
    assert sent in summary(decode_verdict(verdict), verbose=True, width=200)
    assert sent in "".join(report_blocks(folder, failure_groups(RunInfo(), decode_verdict(verdict))[0].primary))
    assert "&lt;drops&gt; [masked password]" in folder.report_path.read_text()
    assert not any(hasattr(event, "requests") for event in folder.history().events)
    code, out, _ = command_output("check", str(folder.path), "--explain")
    assert (code, "[masked password]" in out) == (1, True)
    Path("copy.jsonl").write_text(history)
    assert command_output("check", "copy.jsonl")[0] == 1


@pytest.mark.virtual_time
def test_transactions_try_even_a_family_that_only_another_form_uses():
    lists = defaultdict(list)

    class Tables(Client):
        change, find = Forms(["upsert", "update"]), Forms(["primary", "scan", "gin"])
        table = Forms(["one", "two"], per_key=True)

        def transact(self, steps):
            if any(f == "at-least" for f, _, _ in steps):
                raise Refused("condition-failed")
            return [[f, key, self.step(f, lists[self.table(key), key], value)] for f, key, value in steps]

        def step(self, f, row, value):
            if f == "r":
                return list(row)
            if self.change() == "update" and self.find() == "gin":
                raise Unsupported("no such index")
            row.append(value)
            return value

    folder = run(Tables, workload="append", concurrency=1)
    forms = folder.run()["forms"]
    assert (folder.verdict()["verdict"], [*forms["unsupported"]], len(forms["tested"])) == ("valid", ["gin"], 6)
    events = map(json.loads, folder.history_path.read_text().splitlines())
    assert any({"upsert", "update"} <= {*event.get("forms", ())} for event in events)


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("stale_reads", "exempt", "outcome"),
    [(10**6, [], "violated"), (10**6, ["convergence@n3"], "held"), (1, [], "held")],
)
def test_replicas_are_compared_beside_linearizable_reads(stale_reads, exempt, outcome):
    data, lag = {}, iter(range(1, stale_reads + 1))

    class Replicated(Client):
        read_modes, convergence_timeout_s, not_promised = ("linearizable", "stale"), 0.2, exempt

        def read(self, key, mode):
            return None if (mode, self.node.name) == ("stale", "n3") and next(lag, 0) else data.get(key)

        def write(self, key, value):
            data[key] = value

    verdict = run(Replicated, nodes=3).verdict()
    promises = {each["name"]: each for each in verdict["promises"]}
    assert (promises["register"]["outcome"], promises["convergence"]["outcome"]) == ("held", outcome)
    assert promises["convergence"]["limit_s"] == 0.2
    assert all("n3 returned null" in anomaly["text"] for anomaly in verdict["anomalies"])


@pytest.mark.virtual_time
@pytest.mark.parametrize(("has_bug", "reason"), [(False, "no two nodes"), (True, "could not be read: exception: Type")])
def test_replicas_that_show_no_data_are_no_witness(has_bug, reason):
    data = {}

    class Replicated(Client):
        read_modes, convergence_timeout_s = ("linearizable", "stale"), 0.2

        def read(self, key, mode):
            if mode == "stale":
                return int(None) if has_bug else None
            return data.get(key)

        def write(self, key, value):
            data[key] = value

    promises = {each["name"]: each for each in run(Replicated, nodes=2).verdict()["promises"]}
    assert (promises["register"]["outcome"], promises["convergence"]["outcome"]) == ("held", "not checked")
    assert reason in promises["convergence"]["reason"]


PROGRAM = """
import json, sys
data = {}
for request in map(json.loads, sys.stdin):
    key, form = request.get("key"), request.get("forms", {}).get("how")
    if request["op"] == "write":
        data[key, form] = request["value"]
    result = {"error": "no", "outcome": "unsupported"} if form == "c" else {"value": data.get((key, form))}
    print(json.dumps({"id": request["id"], "requests": [f"use {form}"], **result}), flush=True)
"""


@pytest.mark.processes
def test_a_client_program_gets_forms_and_reports_its_requests(tmp_path, monkeypatch):
    class Program(ProgramClient):
        command, operations = (sys.executable, "-E", "-c", PROGRAM), ("read", "write")
        how = Forms(["a", "b", "c"], per_key=True)

    extend_main_phase(monkeypatch.setattr)
    folder = raftstorm.run(system=Dictionary(Program), results=str(tmp_path), **OPTIONS)
    assert (folder.verdict()["verdict"], folder.run()["forms"]["tested"]) == ("valid", ["a", "b"])
    assert '"text":"use b"' in folder.history_path.read_text()


@pytest.mark.processes
def test_a_script_keeps_its_order_on_a_server_whose_writes_are_slow(tmp_path, monkeypatch):
    monkeypatch.setattr(workload_mix, "BLOCKED_S", 0.01)
    data = {}

    class Slow(Client):
        how = Forms(["put"])

        def read(self, key):
            self.record_request("begin")
            self.record_request("get")
            return data.get(key)

        def write(self, key, value):
            self.record_request(self.how())
            time.sleep(0.3)
            data[key] = value

    (schedule := tmp_path / "s.toml").write_text(
        "[[operation]]\nat = 0\nprocess = 0\nf = 'read'\nkey = 'r1'\nturns = [[1, 3]]\n"
        "[[operation]]\nat = 0\nprocess = 1\nf = 'write'\nkey = 'r1'\nvalue = 7\nturns = [[2]]\n"
    )
    options = OPTIONS | {"schedule": str(schedule), "concurrency": 2, "call_timeout": 10}
    history = raftstorm.run(system=Dictionary(Slow), results=str(tmp_path), **options).history()
    assert next(op for op in history.operations if op.key == "r1").completion.value == 7

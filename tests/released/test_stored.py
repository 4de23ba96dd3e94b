"""Data stored by a release opens completely with the current code.

To keep the fixtures small, reports and most message logs were removed. The inventory is the example from that release's
manual.
"""

from __future__ import annotations

import json
import lzma
import shlex
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.ssh.inventory import read_inventory
from raftstorm.harness.driver.recovery.recovery_wait import recovery_terms
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.search.search_store import open_search
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.harness.simulation.external import protocol
from raftstorm.results.storage.comments import read_comments
from raftstorm.results.storage.store import RunFolder
from tests.audit.plugin import differences
from tests.command import command
from tests.harness.on_nodes.test_server_launch import free_port
from tests.harness.scenarios.member_textbook import with_member_changes
from tests.harness.scenarios.virtual_textbook import use_textbook_backend
from tests.paths import ROOT
from tests.released.conftest import oldest_and_newest_by_default, releases_with
from tests.virtual_time import use_virtual_time

RUNS = {"valid": 0, "invalid": 1, "local": 0}
"""Maps each stored run to the exit code of `check`."""


def last_line(capsys: pytest.CaptureFixture[str]) -> Any:
    return json.loads(capsys.readouterr().out.splitlines()[-1])


@pytest.mark.heavy
@pytest.mark.parametrize("name", RUNS)
def test_a_run_keeps_its_verdict(stored: Path, name: str, capsys: pytest.CaptureFixture[str]) -> None:
    before = json.loads((stored / "runs" / name / "verdict.json").read_text())
    before["phases"] = [phase for phase in before["phases"] if phase["name"] != "cluster down"]  # not in run.json
    assert command("check", name, "--results", "runs", "--json") == RUNS[name]
    now = last_line(capsys)
    assert {key: now[key] for key in ("verdict", "operations", "seed", "phases")} == {
        key: before[key] for key in ("verdict", "operations", "seed", "phases")
    }
    verdicts = {row["checker"]: row["verdict"] for row in now["checkers"]}
    assert {row["checker"]: row["verdict"] for row in before["checkers"]}.items() <= verdicts.items()


@pytest.mark.heavy
def test_runs_are_listed_shown_exported_and_written_as_schedules(
    stored: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command("runs", "--results", "runs", "--json") == 0
    assert {row["run"]: row["verdict"] for row in last_line(capsys) if row["run"] in RUNS} == {
        "valid": "valid",
        "invalid": "invalid",
        "local": "valid",
    }
    for name in RUNS:
        assert command("report", name, "--results", "runs") == 0
        assert (stored / "runs" / name / "report.html").stat().st_size > 100_000
        assert command("export", name, "--results", "runs", "--out", f"{name}.edn") == 0
        assert command("schedule", name, "--results", "runs", "--operations", "--out", f"{name}.toml") == 0


@pytest.mark.heavy
@oldest_and_newest_by_default
def test_a_schedule_is_played(stored: Path) -> None:
    options = ["--schedule", "schedule.toml", "--workload", "register", "--nodes", "3", "--time-limit", "7"]
    assert command("run", "--cluster", "sim", "--seed", "1", "--name", "again", *options) == 0


@pytest.mark.heavy
@oldest_and_newest_by_default
def test_searches_and_hunts_resume(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    search = open_search(Path("search"))
    before = [*search.journal.read()]
    exit_code = command("explore", "--resume", "search", "--runs", "1", "--jobs", "1", "--json")
    *earlier, added = search.journal.read()
    assert (earlier, added.error, added.unexpected) == (before, None, ())
    assert "began in another version" in capsys.readouterr().err
    if search.settings.version == "0.1.0":  # its runs of 3 s are too short for today's faults
        assert exit_code in (0, 2)
    else:
        assert exit_code == 0
    hunt = ["bugs", "hunt", "forget-vote", "--runs-per-bug", "2", "--minutes-per-bug", "1", "--jobs", "1"]
    assert command(*hunt, "--store", "hunt.jsonl", "--json") == 0
    assert "forget-vote" in capsys.readouterr().out


def test_an_inventory_is_read(stored: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(stored))
    (stored / ".ssh").mkdir()
    key = generate()
    (stored / ".ssh" / "id_ed25519").write_text(private_text(key))
    (stored / ".ssh" / "known_hosts").write_text(f"10.0.0.11,10.0.0.12 {public_text(key)}\n")
    hosts = read_inventory("hosts.toml").hosts
    assert [(host.name, host.user, host.folder) for host in hosts][1] == ("n2", "storm", "/srv/raftstorm")
    assert [host.port for host in hosts] == [22, 22, 2222]


@pytest.mark.processes
@releases_with("node")
def test_a_node_recovers_from_its_data(stored: Path) -> None:
    """The node recovers from a snapshot and a log, and serves a client that speaks the released protocol."""
    client, peer = free_port(), free_port()
    config = {
        "node": "n1",
        "members": {"n1": f"127.0.0.1:{peer}"},
        "client": f"127.0.0.1:{client}",
        "peer": f"127.0.0.1:{peer}",
        "data": str(stored / "node" / "data"),
    }
    (stored / "node.json").write_text(json.dumps(config))
    node = subprocess.Popen([sys.executable, "-m", "raftstorm.node_image.runtime", "--config", "node.json"])
    try:
        assert {key: request(client, "read", key=key)["value"] for key in ("k1", "k2", "k3")} == {
            "k1": 29,
            "k2": "thirty",
            "k3": 27,
        }
        once = {"session": "c-12", "seq": 1}
        first = request(client, "cas", key="k1", expected=29, new=[30], **once)
        assert first["matched"] is True
        assert request(client, "cas", key="k1", expected=29, new=[30], **once) == first
        assert request(client, "read", key="k1", mode="sequential", min_index=first["index"])["value"] == [30]
    finally:
        node.terminate()
        node.wait()


def request(port: int, op: str, **fields: Any) -> Any:
    """Sends a request, retrying until the node is the leader."""
    deadline = time.monotonic() + 30
    while True:
        try:
            with (
                socket.create_connection(("127.0.0.1", port), timeout=5) as connection,
                connection.makefile("rw") as lines,
            ):
                hello = json.loads(lines.readline())
                assert (hello["hello"], hello["version"]) == ("raftstorm", 1)
                lines.write(json.dumps({"id": 7, "op": op, **fields}) + "\n")
                lines.flush()
                response = json.loads(lines.readline())
        except OSError as error:
            response = {"ok": False, "error": str(error)}
        if response["ok"]:
            assert response["id"] == 7
            return response
        assert time.monotonic() < deadline, response
        time.sleep(0.1)


@releases_with("runs/invalid/comments.jsonl")
def test_comments_are_read_and_searched(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run = stored / "runs" / "invalid"
    lines = (run / "comments.jsonl").read_bytes().splitlines()
    assert msgspec.to_builtins(read_comments(run)) == [json.loads(line) for line in lines]
    assert command("runs", "on-call", "--results", "runs", "--json") == 0
    assert [row["run"] for row in last_line(capsys)] == ["invalid"]


@pytest.mark.processes
@releases_with("runs/live", costly=True)
def test_a_live_run_reopens_with_the_operations_of_its_replay(stored: Path) -> None:
    assert command("check", "live", "--results", "runs") == 0
    assert command("replay", "live", "--results", "runs", "--name", "again") == 0
    reopen = [sys.executable, "-m", "raftstorm", "live", "live", "--results", "runs", "--name", "reopened"]
    process = subprocess.run(reopen, input="stop\n", capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr
    before, after = (
        [
            (event["time"], event["process"], event["type"], event["f"])
            for event in map(json.loads, (stored / "runs" / name / "history.jsonl").read_bytes().splitlines())
        ]
        for name in ("again", "reopened")
    )
    assert after == before


@pytest.mark.processes
@releases_with("adapter.jsonl.xz")
def test_node_protocol(stored: Path) -> None:
    """The simulator's requests have every field that the release sent, and it accepts that release's responses."""
    recorder = [sys.executable, str(Path(__file__).with_name("transcript_adapter.py")), "today.jsonl"]
    adapter = [sys.executable, str(ROOT / "tests/harness/simulation/external/python_adapter.py"), "correct"]
    options = "--seed 2 --nodes 3 --time-limit 8 --rate 20 --keys 1 --workload register --nemesis kill,membership"
    arguments = ["--node-command", shlex.join([*recorder, *adapter]), "--nemesis-interval", "2", *options.split()]
    assert command("run", *arguments) == 0

    def request_fields(lines: list[bytes]) -> set[tuple[str, str]]:
        return {(request["type"], path) for request in map(json.loads, lines[::2]) for path in field_paths(request)}

    released = lzma.decompress(Path("adapter.jsonl.xz").read_bytes()).splitlines()
    assert request_fields(released) <= request_fields(Path("today.jsonl").read_bytes().splitlines())
    hello, *responses = released[1::2]
    assert msgspec.json.decode(hello, type=protocol.Hello).protocol == protocol.VERSION
    decoded = [msgspec.json.decode(response, type=protocol.Response) for response in responses]
    assert any(response.outputs for response in decoded)


def field_paths(value: Any, prefix: str = "") -> set[str]:
    """Returns the paths of all fields in a JSON value, such as `checkers[].verdict`."""
    if isinstance(value, list):
        return {path for item in value for path in field_paths(item, f"{prefix}[]")}
    if not isinstance(value, dict):
        return set()
    fields = {f"{prefix}.{name}".lstrip("."): item for name, item in value.items()}
    return set(fields).union(*(field_paths(item, path) for path, item in fields.items()))


@pytest.mark.processes
@releases_with("nights", costly=True)
def test_failures_of_earlier_nightly_runs_stay_known(stored: Path) -> None:
    config = Path("night.toml")  # this is the user's file, so its options need today's names
    config.write_text(config.read_text().replace("judge-reads", "check-reads-as"))
    assert command("nightly", "night.toml", "--results", "nights") == 1
    summary = json.loads(Path("nights/latest/night.json").read_text())
    assert {failure["word"] for failure in summary["found"]} == {"KNOWN"}
    assert summary["missing"] == []
    released = json.loads(min(Path("nights").glob("2*/night.json")).read_text())
    assert field_paths(released) <= field_paths(summary)
    assert summary.get("unmatched") == released.get("unmatched", [])
    assert sum(each["expected"] for each in summary["found"]) == sum(each["expected"] for each in released["found"])


@pytest.mark.heavy
@releases_with("runs/live")
@pytest.mark.parametrize("name", ["valid", "invalid", "live"])
def test_a_simulated_run_replays_to_the_same_verdict_and_says_that_it_differs(
    stored: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    for source, replay, is_identical in ((name, "again", False), ("again", "once-more", True)):
        assert command("replay", source, "--results", "runs", "--name", replay, "--json") == (name == "invalid")
        assert last_line(capsys)["replay"]["identical"] == is_identical
        assert (client_events(stored / "runs" / replay) == client_events(stored / "runs" / source)) == is_identical


@pytest.mark.heavy
@releases_with("runs/triggers")
def test_triggers_replay_and_fire_from_their_schedule(stored: Path) -> None:
    assert command("replay", "triggers", "--results", "runs", "--name", "again") == 0
    options = "--cluster sim --workload register --seed 1 --time-limit 5 --rate 15 --nodes 3 --keys 1"
    assert command("run", *options.split(), "--schedule", "triggers.toml", "--results", "runs", "--name", "new") == 0
    assert client_events(stored / "runs" / "again") == client_events(stored / "runs" / "new")
    for name in ("triggers", "again", "new"):
        verdict = json.loads((stored / "runs" / name / "verdict.json").read_text())
        assert [(row["kind"], row["effective"]) for row in verdict["faults"]] == [("trigger", 1)]


@releases_with("runs/compose")
def test_a_compose_run_opens_without_its_compose_file(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    before = json.loads((stored / "runs" / "compose" / "verdict.json").read_text())
    assert command("check", "compose", "--results", "runs", "--json") == 0
    after = last_line(capsys)
    assert after["operations"] == before["operations"]
    assert {row["checker"] for row in before["checkers"]} <= {row["checker"] for row in after["checkers"]}
    for subcommand in ("report", "export", "schedule"):
        assert command(subcommand, "compose", "--results", "runs") == 0
    assert "etcd3" in (stored / "runs" / "compose" / "report.html").read_text()


@releases_with("runs/stalled")
def test_a_stalled_run_stays_stalled(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    [before] = json.loads((stored / "runs" / "stalled" / "verdict.json").read_text())["anomalies"]
    assert command("check", "stalled", "--results", "runs", "--json") == 1
    [after] = last_line(capsys)["anomalies"]
    assert (after["kind"], after["details"]["waiting"]) == ("stalled", before["details"]["waiting"])


@releases_with("runs/probed")
def test_a_run_whose_probes_came_before_its_final_reads_stays_valid(
    stored: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = json.loads((stored / "runs" / "probed" / "verdict.json").read_text())
    assert command("check", "probed", "--results", "runs", "--json") == 0
    after = last_line(capsys)
    gaps = [gap for gap in before["gaps"] if gap["kind"] != "undisturbed-leader"]  # its only node cannot fail over
    assert (after["tested"], after["gaps"]) == (before["tested"], gaps)


@releases_with("runs/untolerated")
def test_a_run_keeps_its_warning_of_lost_tolerance(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("check", "untolerated", "--results", "runs", "--json") == 0
    assert "No write succeeded for 12 s while only n2 was away" in str(last_line(capsys)["gaps"])


@pytest.mark.heavy
@releases_with("runs/no-failover")
def test_what_failed_by_lost_tolerance_has_declared_failover(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for _ in range(2):  # the first check replaces the release's verdict
        assert command("check", "no-failover", "--results", "runs", "--json") == 1
        assert [each["promise"] for each in last_line(capsys)["anomalies"]] == ["failover"]
    reproducer = Path("runs/small/reproducer.toml").read_text().replace('"lost"', '"no-recovery"')
    for name, is_declared in (("no-failover", True), ("untolerated", False)):
        run = stored / "runs" / name
        plan, _ = plan_replay(RunFolder(run), {"system": "never_rejoins.py"}, stored)
        assert bool(recovery_terms(plan, 20).failover_s) == is_declared
        (run / "reproducer.toml").write_text(reproducer)
        assert ("failover-timeout" in load_file(str(run / "reproducer.toml"))) == is_declared
    Path("explore.json").write_text('{"options": {}, "first_seed": 1, "real": true, "version": "0.10.0", "format": 3}')
    assert open_search(stored).settings.options == {"failover-timeout": 0}


@pytest.mark.heavy
@releases_with("runs/waited")
def test_promises_without_witnesses_are_shown_and_corrected(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("report", "waited", "--results", "runs") == 0
    assert "Writes resume while any one node" in Path("runs/waited/report.html").read_text()
    assert command("check", "waited", "--results", "runs", "--json") != 2
    outcomes = {each["name"]: each["outcome"] for each in last_line(capsys)["promises"]}
    assert outcomes["register"] == "held" != outcomes["failover"]


@pytest.mark.heavy
@releases_with("runs/half-lost")
def test_data_that_was_not_read_again_is_neither_lost_nor_durable(
    stored: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command("report", "half-lost", "--results", "runs") == 0
    assert command("check", "half-lost", "--results", "runs", "--json") == 2
    [durability] = (each for each in last_line(capsys)["promises"] if each["name"] == "durability")
    assert (durability["outcome"], "old snapshot" in durability["reason"]) == ("not checked", True)


@pytest.mark.heavy
@releases_with("runs/polled")
@pytest.mark.parametrize("name", ["polled", "two-leaders", "cold-loss"])
def test_polls_limits_and_cold_data_keep_their_results(
    stored: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    before = json.loads(Path("runs", name, "verdict.json").read_text())
    assert command("report", name, "--results", "runs") == 0
    assert command("check", name, "--results", "runs", "--json") == (name != "polled")
    after = last_line(capsys)
    for verdict in (before, after):  # that release did not always poll the replicas after its last write
        verdict["promises"] = [each for each in verdict["promises"] if each["name"] != "replication"]
    for member, field in (("anomalies", "kind"), ("promises", "outcome")):
        assert [each[field] for each in after[member]] == [each[field] for each in before[member]]


@pytest.mark.processes
@releases_with("runs/no-failover")
def test_a_reproducer_counts_its_rate_and_its_earlier_replays(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("run", "runs/small/reproducer.toml", "--results", "runs") == 1
    assert "It has occurred in 7 of 7 runs so far" in capsys.readouterr().out


def client_events(run: Path) -> list[Any]:
    events = map(json.loads, (run / "history.jsonl").read_bytes().splitlines())
    return [event for event in events if event["process"] != "nemesis"]


@pytest.mark.heavy
@releases_with("runs/short-limit")
def test_a_limit_that_was_not_recorded_costs_no_verdict(stored: Path) -> None:
    assert command("check", "short-limit", "--results", "runs") == 2
    assert json.loads(Path("runs/short-limit/verdict.json").read_text())["verdict"] == "invalid"
    assert command("check", "short-limit", "--results", "runs", "--system", "forgetful.py") == 1


@pytest.mark.processes
@releases_with("runs/short-limit")
def test_a_new_run_records_that_limit(stored: Path) -> None:
    options = "--cluster local --nodes 1 --nemesis none --final-restart --time-limit 1 --workload append --name new"
    assert command("run", "--system", "forgetful.py", *options.split()) == 1
    assert [*differences(Path("results/runs/new"))] == []


@pytest.mark.heavy
@releases_with("runs/scenario-passed")
def test_a_pass_without_its_rule_holds_no_rule_of_a_scenario(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("report", "scenario-passed", "--results", "runs") == 0
    assert command("check", "scenario-passed", "--results", "runs", "--json") == 0
    verdict = last_line(capsys)
    [invariants] = (each for each in verdict["promises"] if each["name"] == "raft-invariants")
    assert [each["outcome"] for each in verdict["scenarios"]] == ["passed"]
    assert "committed-by-a-quorum" not in invariants["witness"]["invariants"]
    assert command("check", "scenario-violated-small", "--results", "runs", "--json") == 1


@pytest.mark.heavy
@releases_with("runs/scenario-violated-small")
def test_a_reproducer_plays_each_part_of_a_scenario_that_was_split(
    stored: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    use_virtual_time(monkeypatch)
    use_textbook_backend(monkeypatch)
    assert command("run", "runs/scenario-violated-small/reproducer.toml") == 1
    assert command("run", "runs/scenario-violated-small/reproducer.toml", "--param=mistake=none", "--json") == 0
    verdict = last_line(capsys)
    assert {each["name"] for each in verdict["scenarios"]} == {"crash-after-acknowledgement", "crash-after-commit"}
    assert verdict["replay"]["failures"][0]["answer"]["conclusion"] == "gone"


@pytest.mark.heavy
@releases_with("runs/shared")
@pytest.mark.parametrize("name", ["shared", "shared-2", "members-passed", "members-violated", "overloaded"])
def test_shared_lists_and_member_changes_keep_their_results(
    stored: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    before = json.loads(Path("runs", name, "verdict.json").read_text())
    assert command("report", name, "--results", "runs") == 0
    command("check", name, "--results", "runs", "--json")
    after = last_line(capsys)
    assert after["verdict"] == before["verdict"]
    for member, field in (("anomalies", "kind"), ("scenarios", "outcome")):
        assert [each[field] for each in after.get(member, ())] == [each[field] for each in before.get(member, ())]


@pytest.mark.heavy
@releases_with("runs/members-violated-small")
def test_a_reproducer_of_a_member_change_confirms_its_fix(
    stored: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    use_virtual_time(monkeypatch)
    use_textbook_backend(monkeypatch)
    reproducer = "runs/members-violated-small/reproducer.toml"
    with with_member_changes():
        assert command("run", reproducer) == 1
        assert command("run", reproducer, "--param=mistake=none", "--json") == 0
    assert last_line(capsys)["replay"]["failures"][0]["answer"]["conclusion"] == "gone"


@releases_with("runs/no-failover")
def test_saving_run_json_again_leaves_the_other_files_in_their_format(stored: Path) -> None:
    """A resumed night does that after a bisection, and a search when it copies a trial."""
    folder = RunFolder(stored / "runs/no-failover")
    before = (folder.run(), folder.verdict(), folder.statuses())
    folder.save_run(folder.run())
    assert (folder.run(), folder.verdict(), folder.statuses()) == before


@pytest.mark.heavy
@releases_with("runs/list")
@pytest.mark.parametrize("name", ["list", "power-loss", "compacted-small"])
def test_a_list_a_power_loss_and_a_shrunk_run_keep_their_results(stored, name, capsys):
    before = json.loads(Path("runs", name, "verdict.json").read_text())
    assert command("report", name, "--results", "runs") == 0
    command("check", name, "--results", "runs", "--json")
    after = last_line(capsys)
    assert after["verdict"] == before["verdict"]
    for member, field in (("anomalies", "kind"), ("scenarios", "outcome"), ("promises", "outcome")):
        assert [each[field] for each in after.get(member, ())] == [each[field] for each in before.get(member, ())]


@pytest.mark.slow
@pytest.mark.processes
@releases_with("runs/compacted-small")
def test_a_reproducer_of_the_first_numbered_format_confirms_its_fix(stored, capsys):
    Path("two_bugs.py").write_text(Path("two_bugs.py").read_text().replace("data.clear", "lambda: None"))
    assert command("run", "runs/compacted-small/reproducer.toml", "--results", "runs") == 0
    assert "Gone: lost element" in capsys.readouterr().out

"""A schedule exported from a simulated run repeats its faults; the content of a simulated run's directory."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness import plugins
from raftstorm.harness.nemesis.fault_arguments import DELAYED_DETAILS
from raftstorm.results.storage.store import find
from tests.command import command
from tests.sampling import sizes, slow_after

NS = 1_000_000_000
RESULTS = Path("results/runs")


pytestmark = pytest.mark.usefixtures("in_tmp_path")


def run(name: str, *options: str) -> dict[str, Any]:
    """Returns run.json. Any verdict is accepted, since so few operations can be inconclusive."""
    assert command("run", "--cluster", "sim", "--rate", "50", "--name", name, *options) in (0, 1, 2)
    return dict(find(RESULTS, name).run())


class EffectiveFault(NamedTuple):
    kind: str
    targets: tuple[str, ...]
    details: dict[str, Any]
    at: int
    """When it took effect, in nanoseconds of the main phase. `until` is when its end was requested."""
    until: int


def effective_faults(name: str) -> list[EffectiveFault]:
    """Returns the faults that took effect, in the order of their requests. Another may overtake a delayed one."""
    folder = find(RESULTS, name)
    main_phase = next(phase for phase in folder.run()["phases"] if phase["name"] == "main")
    begun: dict[str, Event] = {}
    ended: dict[str, int] = {}
    requested: dict[str, int] = {}
    for event in folder.history().events:
        if event.process != NEMESIS or event.fault is None:
            continue
        requested.setdefault(event.fault, event.index)
        action = event.value["action"]
        if action == "begin" and event.type is EventType.OK:
            begun[event.fault] = event
        elif action == "end" and event.type is EventType.INVOKE:
            ended.setdefault(event.fault, event.time)
    began = main_phase["begin"]
    return [
        EffectiveFault(event.f, tuple(event.value["targets"]), details(event), event.time - began, ended[fault] - began)
        for fault, event in sorted(begun.items(), key=lambda item: requested[item[0]])
    ]


def details(event: Event) -> dict[str, Any]:
    """Returns the details that a replay must preserve."""
    kind = plugins.load("fault", event.f)
    return dict(kind.to_schedule(event.value))


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(1, ["1", "2", "3"]))
def test_faults_recur_at_the_same_times_and_targets(seed: str) -> None:
    kinds = "partition,kill,pause,clock,packets,power,disk"
    options = ("--seed", seed, "--time-limit", "12")
    first = run("first", *options, "--nemesis", kinds, "--nemesis-interval", "1")
    assert command("schedule", "first", "--out", "s.toml") == 0
    head = Path("s.toml").read_text().splitlines()[1]
    again = head.removeprefix("# raftstorm run ").split()
    assert again[:6] == ["--schedule", "s.toml", "--workload", "register,follower-reads", "--cluster", "sim"]
    assert command("run", *again, "--name", "second") in (0, 1, 2)
    second = find(RESULTS, "second").run()
    assert second["simulation"]["drawn"] == first["simulation"]["drawn"]
    assert second["phases"][0] == first["phases"][0]
    one, other = effective_faults("first"), effective_faults("second")
    assert len(one) > 20
    assert {fault.kind for fault in one} == set(kinds.split(","))
    assert [fault[:3] for fault in other] == [fault[:3] for fault in one]
    for fault, again in zip(one, other, strict=True):
        # Clients behave differently in the replay, so a delayed power failure occurs at another time.
        assert again.at == fault.at or (DELAYED_DETAILS & fault.details.keys() and abs(again.at - fault.at) < 0.5 * NS)
        # A sustained fault ends between two of its steps, and an instantaneous one lasts a nanosecond in a script.
        assert abs(again.until - fault.until) <= max(1, fault.details.get("period_s", 0) * NS)
    assert (find(RESULTS, "second").path / "schedule.toml").exists()


@pytest.mark.heavy
@sizes("seconds", 2, slow=5)
def test_same_seed_stores_the_same_files(seconds: int) -> None:
    options = ("--seed", "4", "--time-limit", str(seconds))
    first, second = run("first", *options), run("second", *options)
    assert first["simulation"]["digest"] == second["simulation"]["digest"]
    for file in ("history.jsonl", "status.jsonl", "messages.jsonl", "nodes/n1/trace.jsonl", "nodes/n3/node.log"):
        assert (RESULTS / "first" / file).read_bytes() == (RESULTS / "second" / file).read_bytes()
    _assert_simulated_run(RESULTS / "first", first)


def _assert_simulated_run(folder: Path, stored: dict[str, Any]) -> None:
    assert stored["engine"] == "simulation"
    simulation = stored["simulation"]
    assert set(simulation) == {
        "asked",
        "digest",
        "drawn",
        "findings",
        "costs",
        "steps",
        "implementation",
        "invariants",
    }
    assert set(simulation["asked"]["nemesis"]) >= set(stored["options"]["nemesis"])
    assert simulation["asked"]["swarm"]
    assert stored["options"]["swarm"]
    lines = [json.loads(line) for line in (folder / "messages.jsonl").read_text().splitlines()]
    assert [line["time"] for line in lines] == sorted(line["time"] for line in lines)
    sends = {line["message"]: line for line in lines if line["event"] == "send"}
    assert len(sends) == simulation["costs"]["messages"]
    arrived = [line for line in lines if line["event"] == "deliver"]
    assert arrived
    for line in arrived:
        sent = sends[line["message"]]
        assert (sent["node"], sent["peer"]) == (line["peer"], line["node"])
        assert sent["time"] <= line["time"]
    assert {line["node"] for line in lines if line["event"] == "start"} == {"n1", "n2", "n3", "n4", "n5"}
    assert (folder / "report.html").exists()


@pytest.mark.heavy
def test_a_finding_of_the_simulator_makes_the_run_invalid(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("run", "--cluster", "sim", "--seed", "2", "--bug", "forget-vote", "--rate", "50", "--json") == 1
    verdict = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert verdict["verdict"] == "invalid"
    assert [anomaly["text"] for anomaly in verdict["anomalies"] if anomaly["checker"] == "simulation"]


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        (["--cluster", "sin"], "There is no cluster named 'sin': did you mean 'sim'?"),
        (
            ["--cluster", "sim", "--keep"],
            "--keep only applies to real nodes, so it cannot be combined with --cluster sim.",
        ),
        (["--cluster", "sim", "--image", "x"], "--image only applies to containers, which --cluster sim does not use."),
        (
            ["--cluster", "sim", "--tcpdump"],
            "--cluster sim cannot do --tcpdump, which captures the nodes' traffic: give --clust",
        ),
        (["--cluster", "sim", "--system", "etcd"], "Only the bundled node can be simulated"),
        (["--swarm"], "--swarm only applies to simulated runs: add --cluster sim."),
        (["--cluster", "sim", "--nemesis", "packet"], "There is no fault named 'packet': did you mean 'packets'?"),
        (["--cluster", "sim", "--bug", "no-such-bug"], "no-such-bug"),
    ],
)
def test_invalid_options_are_one_line_errors(
    options: list[str], sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command("run", *options) == 3
    message = capsys.readouterr().err.strip()
    assert sentence in message
    assert len(message.splitlines()) == 1
    assert not Path("results").exists()

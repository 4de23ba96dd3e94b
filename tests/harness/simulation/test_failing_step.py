"""A simulated violation leads to the node's code: its state, its source, its messages and its log."""

import html
import logging
import re
from pathlib import Path

import pytest

import raftstorm
from raftstorm.harness.cli.init_node import copy_node
from raftstorm.results.storage.failing_steps import FILE, read_failing_steps
from raftstorm.results.views.report import render

pytestmark = [pytest.mark.usefixtures("in_tmp_path"), pytest.mark.heavy]

QUIET = {"cluster": "sim", "seed": 1, "nodes": 3, "nemesis": "none", "workload": "register", "time_limit": 1}


def change(file, old, new):
    path = Path("node_image", file)
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new, 1))


def run_copy(**options):
    return raftstorm.run(**QUIET | options, node_source="node_image")


def text_of(run):
    return html.unescape(re.sub("<.*?>", "", (run.path / "report.html").read_text()))


def test_the_line_that_made_a_leader_is_marked():
    copy_node()
    change("raft/quorum.py", "> len(voters) // 2", ">= len(voters) // 2")
    run = run_copy(nodes=5)
    [step] = read_failing_steps(run.path)
    assert (step.before["role"], step.states[step.node]["role"]) == ("candidate", "leader")
    assert "VoteResponse" in step.functions[0].arguments
    [(function, line)] = [(each, made.line) for each in step.functions for made in each.changes if made.name == "role"]
    source = Path("node_image", function.file).read_text().splitlines()[line - 1]
    assert "Role.LEADER" in source
    assert f"{line}{source} role: candidate → leader" in text_of(run)
    [quorum] = [each for each in step.functions if ">= len(voters) // 2" in "".join(each.source)]
    assert quorum.result == "True"

    (run.path / FILE).write_text('[{"time": "x"}]')
    render(run.path)
    assert "Election quorum" in text_of(run)
    assert "The failing step" not in text_of(run)


def test_an_unconfirmed_read_is_shown_with_its_heartbeats(monkeypatch):
    monkeypatch.setattr("raftstorm.results.views.report.messages.MAX_MESSAGES", 300)
    copy_node()
    joins_round = "(self._registered[-1][2] if self._registered else self.waiting).append((requester, number))"
    change("raft/reads.py", "self.waiting.append((requester, number))", joins_round)
    run = run_copy(time_limit=3)
    step = read_failing_steps(run.path)[0]
    assert step.rule == "reads-are-confirmed"
    page = (run.path / "report.html").read_text()
    arrows = re.findall(r'<g class="message.*?<title>.*? to \w+: (\w+)', page.partition('id="failing-step"')[0])
    assert {"Heartbeat", "HeartbeatResponse"} <= {*arrows}
    assert {"read", "ReadIndexRequest"} & {*arrows}
    begin_s, end_s = re.search(r"messages, from ([\d.]+) s to ([\d.]+) s", text_of(run)).groups()
    assert float(begin_s) < step.time / 1e9 < float(end_s)


def test_a_timer_that_a_snapshot_lost_is_explained():
    copy_node()
    change("replica/replica.py", "        self._timers.restart(self._machine.leases, now)\n        for", "        for")
    runs = (
        run_copy(seed=seed, rate=30, final_restart=True, node_settings="snapshot_every_entries=4") for seed in range(20)
    )
    run = next(run for run in runs if run.verdict()["verdict"] == "invalid")
    [finding] = run.run()["simulation"]["findings"]
    assert finding["text"].startswith("following the final restart of all nodes, ")
    assert "has that entry from a snapshot" in finding["text"]
    assert len(finding["text"]) < 400
    assert "The nodes at the violation" in text_of(run)


def test_what_a_node_logs_reaches_its_own_log_once(capfd, monkeypatch):
    monkeypatch.setattr(logging.root, "handlers", [])  # without pytest's, `logging.warning` adds one for stderr
    copy_node()
    signature = "def _write(state: State, command: Command, index: int) -> Result:\n"
    logs = '    import logging; logging.getLogger("replica").info("wrote %d", index)\n'
    change("replica/command_handlers.py", signature, signature + logs + '    logging.warning("warns")\n')
    run = run_copy(rate=50, node_settings="snapshot_every_entries=4,trailing_entries=100")  # a check replays the log
    logs = [(run.path / "nodes" / node / "node.log").read_text() for node in ("n1", "n2")]
    lines = [log.split("raft: start")[1] for log in logs]  # a restart applies entries again
    first, second = (re.findall(r"^\d+\.\d{6} n\d INFO    replica: wrote (\d+)$", log, re.MULTILINE) for log in lines)
    assert first == sorted({*first}, key=int)
    assert len(first) > 10
    assert first[:10] == second[:10]
    assert "warns" not in "".join(capfd.readouterr())

"""A server's own assertions, from its first start to a replay."""

from __future__ import annotations

import json

import pytest

from tests.command import RUN_NAME
from tests.end_to_end.processes import run
from tests.harness.systems.custom import asserting

KILL = '[[fault]]\nat = 0.5\nuntil = 0.7\nkind = "kill"\nnodes = ["n1"]\n'


@pytest.mark.slow
@pytest.mark.processes
def test_planted_bug_is_found_and_replays(tmp_path):
    (tmp_path / "kill.toml").write_text(KILL)
    system = ["--system", asserting.__file__]
    options = f"--cluster local --nodes 1 --concurrency 4 --time-limit 4 --schedule kill.toml --name {RUN_NAME} --json"
    code, out, err = run(tmp_path, "run", *system, *options.split())
    assert code == 1, out + err
    verdict = json.loads(out)
    [anomaly] = verdict["anomalies"]
    assert anomaly["kind"] == "assertion-failed"
    assert "server.py:7 in <module>, on n1 after its start number 2" in anomaly["text"]
    # The other `sometimes` assertion held only during the first start.
    assert '1 of 3 assertions never held: sometimes "a value is negative".' in [gap["text"] for gap in verdict["gaps"]]

    code, out, err = run(tmp_path, "replay", f"results/runs/{RUN_NAME}", *system)
    assert code == 1, out + err
    assert 'Reproduced: "every key has been written" violated' in out + err

    (tmp_path / f"results/runs/{RUN_NAME}/nodes/n1/assertions-2.jsonl").unlink()
    code, out, _ = run(tmp_path, "check", f"results/runs/{RUN_NAME}", "--json")
    assert code == 2
    assert "assertions-2.jsonl is missing" in out

"""`--json` shows a run's symptoms as the journals of release 0.15 stored them."""

import json

import pytest

from raftstorm.harness.search.findings_json import findings_json
from raftstorm.results.bugs.finished_run import RUN_LINES

KILL, POWER = ["fault", "kill"], ["fault", "power", "power failure"]
LOST = {"id": "set:lost", "checker": "set: set-full", "kind": "lost", "text": "7 is gone", "group": 1}
CRASH = {"id": "nodes-keep-running", "checker": "server-exits", "kind": "node-failed", "text": "panic", "group": 2}


@pytest.mark.parametrize(
    "findings",
    [
        [LOST],
        [LOST | {"after": [KILL, POWER], "suspects": [[POWER, 0, True]], "episode": 0}],
        [LOST | {"has_leader": False, "errors": []}],
        [LOST | {"after": [KILL], "forms": [[KILL, []], [KILL, ["scan"]]], "returned": True}],
        [LOST, CRASH | {"rule": CRASH["id"], "site": "nil map", "cannot_restart": True, "spoils": True}],
    ],
)
def test_a_stored_finding_is_shown_as_it_was_stored(findings):
    line = json.dumps({"seed": 1, "verdict": "invalid", "findings": findings})
    outcome = RUN_LINES.decode(line.encode(), "trials.jsonl")
    assert json.loads(json.dumps(findings_json(outcome.unexpected))) == findings

"""`--node-source` in the simulator and in worker processes."""

from __future__ import annotations

import json
import re
import shutil
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import raftstorm.node_image.raft
from raftstorm.harness import node_loader
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.node.bundle import shipped_source
from raftstorm.harness.simulation.simulate import simulate
from tests.command import command
from tests.harness.search.helpers import experiment
from tests.sampling import sizes, slow_after

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures("in_tmp_path")]

QUICK = ("--cluster", "sim", "--seed", "1", "--time-limit", "3", "--rate", "50")
LAX = ("raft/quorum.py", "> len(voters) // 2 for voters", ">= len(voters) // 2 for voters")
"""Two of five elect a leader."""


def copied(name: str, *changes: tuple[str, str, str], absolute: bool = False) -> Path:
    """Copies the node's source and applies replacements. With `absolute`, it imports itself as `node_image`."""
    folder = Path(name)
    shutil.copytree(shipped_source(), folder, ignore=shutil.ignore_patterns("__pycache__"))
    for file, old, new in changes:
        found = [path for path in folder.glob(file) if re.search(old, path.read_text())]
        assert found, f"there is no {old} in {file}"
        for path in found:
            path.write_text(re.sub(old, lambda _, new=new: new, path.read_text()))
    for path in folder.rglob("*.py") if absolute else ():
        package = ("node_image", *path.relative_to(folder).parent.parts)
        path.write_text(re.sub(r"(?m)^( *from )(\.+)([\w.]*)", partial(_named, package), path.read_text()))
    return folder


def _named(package: tuple[str, ...], match: re.Match[str]) -> str:
    above = package[: len(package) + 1 - len(match[2])]
    return match[1] + ".".join([*above, *filter(None, [match[3]])])


@pytest.mark.parametrize("absolute", [False, True])
@sizes("seconds", 1, slow=3)
def test_the_same_node_from_a_folder_makes_the_same_run(seconds: int, absolute: bool) -> None:
    folder = copied("mine", absolute=absolute)
    usual = experiment(time_limit=seconds)
    with node_loader.use_node_source(experiment(time_limit=seconds, node_source=str(folder))):
        import node_image.raft as by_its_own_name
        import raftstorm.node_image.raft as by_ours
        from raftstorm.harness.simulation import simulate as reloaded

        assert by_its_own_name is by_ours
        assert Path(by_ours.__file__).is_relative_to(folder.resolve())
        assert reloaded.simulate(create_plan(usual)).digest == simulate(create_plan(usual)).digest
    from raftstorm.harness.simulation import simulate as before

    assert before.simulate is simulate
    assert Path(raftstorm.node_image.raft.__file__).is_relative_to(shipped_source())
    assert not list(folder.rglob("__pycache__"))


@sizes("jobs", 1, slow=2)
def test_explore_finding_is_reproducible(jobs: int, capsys: pytest.CaptureFixture[str]) -> None:
    copied("mine", (LAX[0], re.escape(LAX[1]), LAX[2]), absolute=True)
    search = ("--node-source", "mine", "--seed", "1", "--runs", "40", "--jobs", str(jobs), "--name", "s", "--json")
    assert command("explore", *search) == 1
    finding = _last_json(capsys)["findings"][0]
    assert "--node-source mine" in finding["command"]
    assert command(*finding["command"].split()[1:], "--name", "again", "--json") == 1
    run = json.loads(Path("results/runs/again/run.json").read_text())
    assert run["simulation"]["digest"] == finding["digest"]
    assert command("shrink", "again", "--jobs", "1") == 3
    assert "fails before the first client operation" in capsys.readouterr().err
    shutil.rmtree("mine")
    assert command("check", "again") == 1


def test_source_is_reloaded_for_each_run() -> None:
    folder = copied("mine")
    assert command("run", *QUICK, "--node-source", "mine", "--name", "one") == 0
    path = folder / "driver" / "node.py"
    path.write_text(path.read_text() + "\nraise RuntimeError('half a thought')\n")
    assert command("run", *QUICK, "--node-source", "mine") == 3


@sizes("runs", 1, slow=2)
def test_copy_has_its_own_bug_catalogue(runs: int, capsys: pytest.CaptureFixture[str]) -> None:
    copied("mine", ("bugs.py", '"forget-vote"', '"lose-vote"'))
    bug = ("--bug", "lose-vote")
    assert command("run", "--cluster", "sim", "--seed", "2", "--rate", "50", *bug, "--node-source", "mine") == 1
    assert command("run", *QUICK, *bug) == 3
    assert "There is no bug named 'lose-vote'" in capsys.readouterr().err
    hunt = f"hunt lose-vote --runs-per-bug {runs} --seed 2 --time-limit 6 --rate 50 --jobs 1 --json".split()
    for arguments in (("--node-source", "mine", *hunt), (*hunt, "--node-source", "mine", "--fresh")):
        assert command("bugs", *arguments) == 0
        assert [row["found"] for row in _last_json(capsys)["bugs"]] == [True, False]


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        (("driver/node.py", "class Node", "class Knot"), "cannot import name 'Node' from 'raftstorm.node_image.driver"),
        (("driver/node.py", "class Node", "class"), "SyntaxError: "),
        (("driver/config.py", "session_ttl_entries", "session_ttl"), "unexpected keyword argument 'session_ttl"),
        (("**/*.py", r"\bapplied_hash\b", "hash_of_all"), "'Replica' object has no attribute 'applied_hash'"),
    ],
)
def test_missing_interface_is_a_one_line_error(
    change: tuple[str, str, str], sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    copied("mine", change)
    assert command("run", *QUICK, "--node-source", "mine") == 3
    message = capsys.readouterr().err
    assert sentence in message
    assert message.count("\n") == 1
    assert not Path("results").exists()


def _last_json(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    output: dict[str, Any] = json.loads(capsys.readouterr().out.splitlines()[-1])
    return output


def test_copy_may_take_two_election_timeouts_to_abandon_a_transfer() -> None:
    copied("mine", ("raft/leadership_transfer.py", r"\.election_timeout_s", ".election_timeout_s * 2"))
    faults = ("--nemesis", "membership,pause", "--nemesis-interval", "1", "--time-limit", "20", "--rate", "10")
    assert command("run", *QUICK, *faults, "--node-source", "mine") == 0


def test_copy_can_opt_out_of_conventions() -> None:
    copied("mine", ("__init__.py", r"\Z", "FOLLOWS_CONVENTIONS = False\n"))
    assert command("run", *QUICK, "--node-source", "mine", "--name", "r") == 0
    run = json.loads(Path("results/runs/r/run.json").read_text())
    assert "commits-follow-the-match" in run["simulation"]["invariants"]["not_applicable"]


def test_recovered_entries_are_checked_without_private_attributes(capsys: pytest.CaptureFixture[str]) -> None:
    corrupt = ("storage/record_payloads.py", r"EntryKind\(kind\), data", "EntryKind(kind), data * 2")
    copied("mine", ("raft/**/*.py", r"\b_state\b", "_core"), corrupt)
    assert (
        command("run", *QUICK, "--nemesis", "kill", "--nemesis-interval", "1", "--node-source", "mine", "--json") == 1
    )
    assert _last_json(capsys)["cause"]["rule"] == "logs-match"


ZLIB = "__import__('zlib')"
COMPRESSED_BY = {
    "state machine": (
        *(
            (file, r"packed: bytes = msgpack\.packb", f"packed = (lambda x: {ZLIB}.compress(msgpack.packb(x)))")
            for file in ("replica/machine.py", "injected_bugs/replica.py")
        ),
        ("replica/machine.py", r"unpackb\(data\)", f"unpackb({ZLIB}.decompress(data))"),
    ),
    "replica": (
        ("replica/replica.py", r"self\._machine\.snapshot\(\)", f"{ZLIB}.compress(self._machine.snapshot())"),
        ("replica/replica.py", r"restore\(snapshot\.data\)", f"restore({ZLIB}.decompress(snapshot.data))"),
    ),
    "driver": (
        ("driver/node.py", r"self\.replica\.snapshot_data\(\)", f"{ZLIB}.compress(self.replica.snapshot_data())"),
        ("driver/node.py", r"self\.replica\.restore\(", "_restore(self.replica, "),
        (
            "driver/node.py",
            r"\Z",
            "def _restore(replica, s, now):\n"
            f"    replica.restore(Snapshot(s.index, s.term, s.configuration, {ZLIB}.decompress(s.data)), now)\n",
        ),
    ),
}
SNAPSHOTS = (
    "run --cluster sim --node-source mine --seed 1 --nodes 3 --time-limit 10 --rate 80 --workload sessions,set,leases "
    "--nemesis kill --nemesis-interval 1 --node-settings snapshot_every_entries=20,trailing_entries=2 --json"
)


@pytest.mark.parametrize("layer", slow_after(1, COMPRESSED_BY))
def test_copy_may_encode_its_snapshots_differently(layer: str) -> None:
    copied("mine", *COMPRESSED_BY[layer])
    assert command(*SNAPSHOTS.split()) == 0


@pytest.mark.parametrize("layer", slow_after(1, COMPRESSED_BY))
@pytest.mark.parametrize(
    "bug",
    slow_after(2, ["snapshot-without-sessions", "reapply-after-snapshot", "skip-after-snapshot", "merge-snapshot"]),
)
def test_snapshot_bugs_are_found_in_any_encoding(layer: str, bug: str, capsys: pytest.CaptureFixture[str]) -> None:
    copied("mine", *COMPRESSED_BY[layer])
    assert command(*SNAPSHOTS.split(), "--bug", bug) == 1
    found = _last_json(capsys)["cause"]
    assert command(*SNAPSHOTS.replace("--node-source mine", "").split(), "--bug", bug) == 1
    if layer != "driver":  # the simulator cannot restore such a snapshot, so the bug shows only when a node does
        assert found["text"] == _last_json(capsys)["cause"]["text"]

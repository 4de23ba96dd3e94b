"""Runs a server executable that is not installed on the nodes, using `--server`."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from pathlib import Path

from tests.end_to_end.processes import run


def check(folder: Path, backend: Sequence[str], **environment: str) -> None:
    """Run with a renamed copy of the executable, whose name exists nowhere on the nodes, and skew its clock."""
    etcd = shutil.which("etcd")
    assert etcd is not None
    program = Path(shutil.copy(etcd, folder / "just-built"))
    (folder / "jump.toml").write_text('[[fault]]\nkind = "clock"\nat = 1\nfor = 1\nvariant = "jump-back-all"\n')
    command = ["run", "--system", "etcd", "--server", str(program), *backend, "--schedule", "jump.toml", "--rate", "60"]
    code, out, err = run(folder, *command, "--time-limit", "4", "--json", environment=environment)
    assert code in (0, 2), err  # a busy machine may complete too few operations for a verdict
    output = json.loads(out.splitlines()[-1])
    result = json.loads((folder / "results/runs/latest/run.json").read_text())
    assert (output["anomalies"], result.get("trouble")) == ([], None)
    assert output["operations"]["ok"] > 20
    assert [(fault["effective"], fault["lifted"]) for fault in output["faults"]] == [(1, 1)]
    assert result["tested"]["version"]

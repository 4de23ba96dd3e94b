"""What goes over the wire: a run with the files that its options name, and the folder that it leaves.

A worker has paths of its own. None of them comes back: what is kept says what it would say had this machine made it.
"""

from __future__ import annotations

import io
from collections.abc import Iterable
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from typing import Any, Final, NamedTuple
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec

from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_result import RunResult
from raftstorm.harness.node.bundle import node_files
from raftstorm.results.errors import StoreError
from raftstorm.results.junit import write_junit
from raftstorm.results.nightly.journal_entry import JournalEntry, Revision
from raftstorm.results.report import render
from raftstorm.results.store import RunFolder

MB: Final = 1_000_000
MOST_MB: Final = 500
"""Of a folder that comes back: it is in the memory of both machines."""
MADE_HERE: Final = ("report.html", "junit.xml")
"""Large, or full of the worker's paths, and written anew from the others."""
OWN: Final = ("node-source", "schedule", "results", "name")
"""Options that are others at the worker."""


@dataclass(frozen=True)
class Request:
    """`node`, `schedule`: what the options of these names lead to. `sources`: of the raftstorm that planned the run."""

    run: PlannedRun
    sources: str
    node: bytes | None = None
    schedule: bytes | None = None

    @property
    def node_id(self) -> str:
        assert self.node is not None
        return sha256(self.node).hexdigest()[:16]

    def unpacked(self, folder: Path, node: Path | None, name: str) -> PlannedRun:
        """The run as the worker makes it. `node`: where its sources are."""
        options: dict[str, Any] = {"results": str(folder), "name": name, "node_source": node and str(node)}
        if self.schedule is not None:
            path = folder / "schedule.toml"
            path.write_bytes(self.schedule)
            options["schedule"] = str(path)
        return replace(self.run, experiment=msgspec.structs.replace(self.run.experiment, **options))


class Response(NamedTuple):
    """`folder`: packed, if the run is to be kept. `trouble`: why it is not, although it should be."""

    made: RunResult
    folder: bytes | None
    trouble: str = ""


def packed_node(source: str) -> bytes:
    """Raises BadInput."""
    return _packed(node_files(Path(source)).items())


def _packed(files: Iterable[tuple[str, bytes]]) -> bytes:
    data = io.BytesIO()
    with ZipFile(data, "w", ZIP_DEFLATED) as archive:
        for path, content in files:
            archive.writestr(path, content)
    return data.getvalue()


def unpack(data: bytes, folder: Path) -> None:
    """Raises OSError. Nothing is written outside of the folder, whatever the archive says."""
    with ZipFile(io.BytesIO(data)) as archive:
        archive.extractall(folder)


def back(run: PlannedRun, made: RunResult) -> Response:
    """`run`: as the worker made it."""
    if made.ended.run is None:
        return Response(made, None)
    paths = [path for path in run.folder.rglob("*") if path.is_file() and path.name not in MADE_HERE]
    size_mb = sum(path.stat().st_size for path in paths) // MB
    if size_mb > MOST_MB:
        return Response(made, None, f"its folder has {size_mb} MB, and no more than {MOST_MB} come back from a worker")
    return Response(made, _packed((path.relative_to(run.folder).as_posix(), path.read_bytes()) for path in paths))


def received(run: PlannedRun, tested: Revision, came: Response) -> RunResult:
    """`run`, `tested`: as they were sent. Its folder is where this machine would have put it."""
    ended, trouble = came.made.ended, came.trouble
    tested = msgspec.structs.replace(tested, version=ended.tested.version)  # only the system could tell it
    ended = msgspec.structs.replace(ended, command=run.command, tested=tested, run=None)
    if came.folder is not None:
        try:
            _keep(run, ended, came.folder)
            ended = msgspec.structs.replace(ended, run=run.kept)
        except (OSError, StoreError) as error:
            trouble = str(error)
    if trouble:
        ended = msgspec.structs.replace(ended, reason="; ".join(filter(None, (ended.reason, f"not kept: {trouble}"))))
    return came.made._replace(ended=ended)


def _keep(run: PlannedRun, ended: JournalEntry, data: bytes) -> None:
    """Raises OSError and StoreError."""
    unpack(data, run.folder)
    folder = RunFolder(run.folder)
    facts = folder.run()
    given = msgspec.to_builtins(run.experiment)
    for options in (facts["options"], facts.get("simulation", {}).get("asked", {})):
        options |= {name: given[name] for name in OWN if name in options}
    facts |= {"name": folder.name, "command": ended.command, "tested": msgspec.to_builtins(ended.tested)}
    folder.save_run(facts)
    if verdict := folder.verdict():
        folder.save_verdict(verdict | {"run": str(folder.path)})
        write_junit(folder.path)
        render(folder.path)

"""Merges the shards of one night into one result. It reads their journals and runs, and executes nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path

import msgspec

from raftstorm.harness.batch.journal import Journal, read_settings
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly import search_record
from raftstorm.harness.nightly.plan import Shard
from raftstorm.harness.nightly.store import CONFIG_FILE, PLAN, RUNS, Manifest, NightlyStore, read_manifest
from raftstorm.harness.node_coverage.node_coverage import COBERTURA
from raftstorm.results.analysis.change_coverage import combine
from raftstorm.results.nightly import artifacts, outputs
from raftstorm.results.nightly.journal_entry import run_id
from raftstorm.results.nightly.reader import (
    BISECTION_LINES,
    BISECTIONS,
    CHANGE,
    ENTRY_LINES,
    JOURNAL,
    PAIRS,
    NightlyResult,
    read_result,
)
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import LATEST, write_atomically


class _Planned(msgspec.Struct):
    """What a shard's night.json says about its plan."""

    cells: dict[str, str | None] = {}
    skipped: dict[str, str] = {}
    skipped_runs: dict[str, int] = {}
    canary: bool | None = None
    format: int = outputs.FORMAT


def find_shards(directory: Path, file: str) -> dict[Path, Manifest]:
    """Returns the shards of the latest night of a configuration, anywhere in `directory`. Raises BadInput."""
    folders = (path.parent for path in directory.glob(f"**/{JOURNAL}") if _is_tonights(path.parent))
    manifests = {folder: read_manifest(folder) for folder in folders if (folder / PLAN).exists()}
    shards = [item for item in manifests.items() if Path(item[1].file).name == Path(file).name and not item[1].merged]
    if not shards:
        raise BadInput(f"{directory} holds no shard of {file}.")
    shards.sort(key=lambda item: item[1].began[:1])
    last = shards[-1][1]
    parts = {each.shard: folder for folder, each in shards if (each.seed, each.shard.of) == (last.seed, last.shard.of)}
    return {folder: manifests[folder] for folder in sorted(parts.values())}


def _is_tonights(folder: Path) -> bool:
    """A shard that was killed has no summary. The journals of earlier nights in a CI cache have no configuration."""
    return folder.name != LATEST and any((folder / name).exists() for name in ("night.json", CONFIG_FILE))


def _read_plan(folder: Path) -> _Planned:
    summary = folder / "night.json"
    return read_settings(summary, _Planned, outputs.FORMAT) if summary.exists() else _Planned()


def merge_shards(store: NightlyStore, shards: Mapping[Path, Manifest]) -> NightlyResult:
    """Copies the shards into a new store, and returns its result. Raises StoreError and BadInput."""
    results = [read_result(folder) for folder in shards]
    plans = [_read_plan(folder) for folder in shards]
    # Every shard runs the canary, and one that missed it proves nothing.
    weakest = min(range(len(plans)), key=lambda index: plans[index].canary is not False)
    for entry in results[weakest].canary:
        store.add(msgspec.structs.replace(entry, run=None))
    _merge_runs(store, results)
    _merge_investigations(store, results)
    _merge_coverage(store, results)
    cells = {cell: pattern for plan in plans for cell, pattern in plan.cells.items()}
    for file in (file for folder in shards for file in _search_files(folder)):
        write_atomically(store.folder / file.name, file.read_bytes())
    found = [manifest.shard for folder, manifest in shards.items() if (folder / "night.json").exists()]
    total = next(iter(shards.values())).shard.of
    every = (Shard(part, total) for part in range(1, total + 1))
    return replace(
        read_result(store.folder),
        planned_cells=tuple(cells),
        canary_planned=any(plan.canary is not None for plan in plans),
        expectations={cell: pattern for cell, pattern in cells.items() if pattern is not None},
        skipped={cell: reason for plan in plans for cell, reason in plan.skipped.items()},
        missing_shards=tuple(str(shard) for shard in every if shard not in found),
        unstarted=sum((Counter(plan.skipped_runs) for plan in plans), Counter[str]()),
        is_partial=any(manifest.cells for manifest in shards.values()),
    )


def _merge_runs(store: NightlyStore, results: Sequence[NightlyResult]) -> None:
    """Adds the shards' runs in the order in which they ended, and renumbers those that collide."""
    entries = sorted(((entry, each.folder) for each in results for entry in each.runs), key=lambda pair: pair[0].ended)
    used, simulated = set[tuple[str, int]](), set[tuple[str, int]]()
    for entry, folder in entries:
        if entry.simulated and (entry.cell, entry.seed) in simulated:  # each shard replays the seeds that once failed
            continue
        number = next(number for number in count(entry.number) if (entry.cell, number) not in used)
        store.add(msgspec.structs.replace(entry, number=number, run=entry.run and _copy_run(folder, entry.run, store)))
        used.add(run_id(store.entries[-1]))
        simulated.add((entry.cell, entry.seed))


def _merge_investigations(store: NightlyStore, results: Sequence[NightlyResult]) -> None:
    """Copies the paired runs and the steps of bisections."""
    with Journal(store.folder / PAIRS, ENTRY_LINES) as pairs:
        for entry in (entry for each in results for entry in each.pairs):
            pairs.append(entry)
    with Journal(store.folder / BISECTIONS, BISECTION_LINES) as journal:
        steps = [step for each in results for step in each.bisections]
        for step in sorted(steps, key=lambda step: (step.confirmed, -step.candidates)):  # the last one counts
            journal.append(step)


def _merge_coverage(store: NightlyStore, results: Sequence[NightlyResult]) -> None:
    """CI systems add up several Cobertura files themselves."""
    if changes := [result.change for result in results if result.change]:
        write_atomically(store.folder / CHANGE, msgspec.json.encode(combine(changes)))
    for number, result in enumerate(results, start=1):
        file = result.folder / COBERTURA
        if file.is_file() and not file.is_symlink():
            write_atomically(store.folder / f"{file.stem}-{number}{file.suffix}", file.read_bytes())


def _search_files(folder: Path) -> list[Path]:
    """Lists the records and the pages of a shard's searches."""
    files = [*folder.glob(search_record.PATTERN), *folder.glob("*.html")]
    return [file for file in files if file.name != "index.html" and not file.is_symlink()]


def _copy_run(folder: Path, run: str, store: NightlyStore) -> str | None:
    """Copies a shard's run, or what its artifact has of it. Returns the new relative path, if there is anything."""
    name = Path(run).name
    for source in (run, f"{artifacts.FOLDER}/{name}"):
        if files := [*artifacts.run_files(folder, source)]:
            try:
                for file in files:
                    artifacts.link_or_copy(file, store.runs / name / file.relative_to(folder / source))
            except OSError as error:
                raise StoreError(f"{store.runs / name} cannot be written: {error.strerror}.") from error
            return f"{RUNS}/{name}"
    return None

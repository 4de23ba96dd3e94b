"""Measures how often a replay fails on the recorded images and settings, after the user has changed them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from raftstorm.harness.backends.search_cache import RECORDED_IMAGES, shared_between_runs
from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.execution.batch.sequential_runs import run_series
from raftstorm.harness.execution.replay.confirmation import MEASURED_RUNS, REPLAYS, Attempt, Baseline, attempt_of
from raftstorm.harness.execution.replay.planning import plan_replay
from raftstorm.harness.run.fingerprint import SETTINGS, Fingerprint, digests_of
from raftstorm.harness.run.stored_code import trusted_images
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import DEFAULT_ROOT, RunFolder

ENOUGH_FAILURES: Final = 3


def measure_recorded_build(
    source: RunFolder,
    baselines: Sequence[Baseline],
    now: Fingerprint,
    overrides: Mapping[str, Any],
    scratch: Path,
    echo: Callable[[str], object],
) -> Iterator[Attempt]:
    """Yields the runs that could be made, and says why if there are none."""
    recorded = baselines[0].fingerprint
    has_same_settings = now.settings == recorded.settings  # then --param only repeats a secret
    options = {key: value for key, value in overrides.items() if has_same_settings or key not in SETTINGS}
    results = Path(overrides.get("results", DEFAULT_ROOT), REPLAYS)  # so that none of them becomes `latest`
    options.pop("name", None)
    options |= {"results": str(results), "runs": MEASURED_RUNS, "keep": False}
    attempts: list[Attempt] = []
    try:
        plan, _ = plan_replay(source, options, scratch)
        restored = replace(now, settings=recorded.settings, **digests_of(plan))
        images = trusted_images(source.run()) if plan.experiment.compose else {}
        if images:
            restored = replace(restored, program=recorded.program, built=recorded.built, sources=recorded.sources)
        if changes := restored.changes_since(recorded):
            raise CannotRun(f"{changes[0]} has changed, and only the images of your own compose runs can be restored.")
        echo(f"\nmeasuring how often the recorded build fails, in up to {MEASURED_RUNS} runs")
        with shared_between_runs({RECORDED_IMAGES: images}):
            for _, verdict in run_series(plan):
                if verdict.get("interrupted"):  # counting only those that had failed already would raise the rate
                    return
                attempts.append(replace(attempt_of(verdict), fingerprint=restored))
                yield attempts[-1]
                echo(f"the recorded build: {verdict['verdict']}")
                if all(sum(each.shows(baseline) for each in attempts) >= ENOUGH_FAILURES for baseline in baselines):
                    break
    except (RaftstormError, StoreError) as error:
        echo(f"The recorded build cannot be measured: {error}")

"""The limits that the user has given a search. They are stored as it goes, so that they outlast a kill."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated, Final

import msgspec

from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import write_atomically

DEFAULT_MINUTES: Final = 10.0
LIMITS_FILE: Final = "limits.json"
SAVE_INTERVAL_S: Final = 1.0


class SearchLimits(msgspec.Struct, frozen=True, kw_only=True):
    total_runs: int | None = None
    """The search ends when its journal has this many runs."""
    seconds_left: Annotated[float, msgspec.Meta(ge=0)] | None = None

    @property
    def budget_s(self) -> float | None:
        return 60 * DEFAULT_MINUTES if self == SearchLimits() else self.seconds_left

    def runs_left(self, finished: int) -> int | None:
        return None if self.total_runs is None else max(0, self.total_runs - finished)

    def after(self, seconds: float) -> SearchLimits:
        if self.seconds_left is None:
            return self
        return SearchLimits(total_runs=self.total_runs, seconds_left=round(max(0, self.seconds_left - seconds), 3))


def read_limits(folder: Path) -> SearchLimits:
    """Raises BadInput."""
    path = folder / LIMITS_FILE
    if not path.exists():
        return SearchLimits()
    try:
        return msgspec.json.decode(path.read_bytes(), type=SearchLimits)
    except (OSError, msgspec.MsgspecError) as error:
        raise BadInput(f"{path} cannot be read ({error}): give --runs or --minutes.") from error


@contextmanager
def saving_limits(folder: Path, limits: SearchLimits, progress: BatchProgress) -> Iterator[None]:
    """Stores what is left now, whenever the display is refreshed, and at the end."""
    refresh = progress.refresh
    saved_s = 0.0

    def save() -> None:
        nonlocal saved_s
        saved_s = progress.now_s()
        with suppress(StoreError):  # the journal reports a full disk, after the results so far
            write_atomically(folder / LIMITS_FILE, msgspec.json.encode(limits.after(saved_s)))

    def save_and_refresh() -> None:
        if progress.now_s() >= saved_s + SAVE_INTERVAL_S:
            save()
        refresh()

    save()
    progress.refresh = save_and_refresh
    try:
        yield
    finally:
        save()

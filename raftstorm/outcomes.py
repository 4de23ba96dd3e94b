"""The results of the Python API and of the pytest fixture. Each is true only if its verdict is valid."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from raftstorm.results.storage.store import RunFolder


class VerdictContent(dict[str, Any]):
    """The content of a verdict.json. It is true only if the verdict is valid."""

    def __bool__(self) -> bool:
        return self.get("verdict") == "valid"


@dataclass(frozen=True, eq=False)
class RunResult(RunFolder):
    """A stored run. It is true only if it was checked and is valid, so `assert raftstorm.run(...)` tests that."""

    overall: dict[str, Any] = field(default_factory=dict)
    """If the call made several runs, its `verdict`, and a reproducer's `answer`. verdict.json is the run's own."""

    def verdict(self) -> dict[str, Any] | None:
        """Reads verdict.json, or returns None if the run was not checked. Raises StoreError."""
        own = super().verdict()
        return None if own is None else own | self.overall

    def __bool__(self) -> bool:
        return bool(VerdictContent(self.verdict() or {}))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RunFolder) and self.path == other.path

    def __hash__(self) -> int:
        return hash(RunFolder(self.path))

    def __repr__(self) -> str:
        """pytest shows this when an assertion fails."""
        content = self.verdict()
        return f"<{'unchecked' if content is None else content.get('verdict')} run {self.path}>"

"""The record of an executed run."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import to_json
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict


@dataclass(frozen=True)
class RunRecord:
    content: dict[str, Any]
    """The content of verdict.json, which `--json` prints."""
    was_interrupted: bool = False
    """True if a signal arrived during the run, even one too late to shorten it."""
    warnings: tuple[str, ...] = ()

    @property
    def verdict(self) -> Verdict:
        return Verdict(self.content["verdict"])

    @property
    def details(self) -> StoredVerdict:
        return decode_verdict(self.content)

    @property
    def folder(self) -> RunFolder | None:
        """It is None for a simulation that could not be stored."""
        return RunFolder(Path(self.content["run"])) if self.content["run"] else None

    def masked(self) -> RunRecord:
        """Returns the record for another process, which does not know the secrets that this one has come across."""
        content = msgspec.json.decode(mask(to_json(self.content)))
        return replace(self, content=content | {"run": self.content.get("run")})

"""What run.json says about a run's backend and topology. Reading a stored run therefore loads no backend."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec


class RecordedBackend(msgspec.Struct, frozen=True):
    """The `backend` member of run.json. The fields are attributes of `harness.plugins.backend.Backend`."""

    name: str
    simulated: bool
    shares_clock: bool


def recorded_backend(run: Mapping[str, Any]) -> RecordedBackend:
    """Returns the backend of a run, given its run.json."""
    try:
        return msgspec.convert(run.get("backend"), RecordedBackend)
    except msgspec.ValidationError:
        options = run.get("options")
        return bundled_backend(str(options.get("cluster", "docker")) if isinstance(options, Mapping) else "docker")


def bundled_backend(name: str) -> RecordedBackend:
    """Describes a backend of which only the name was stored, as in runs before release 0.3.0."""
    return RecordedBackend(name, simulated=name == "sim", shares_clock=name in ("docker", "local", "sim"))

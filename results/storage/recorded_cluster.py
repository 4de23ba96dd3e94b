"""What run.json says about a run's backend and system. Reading a stored run therefore loads no backend."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.untrusted_values import plain


class RecordedBackend(msgspec.Struct, frozen=True):
    """The `backend` member of run.json. The fields are attributes of `harness.plugins.backend.Backend`."""

    name: str
    simulated: bool
    shares_clock: bool


_UNKNOWN_BACKEND: Final = RecordedBackend("docker", simulated=False, shares_clock=True)
"""Stands in if run.json is missing or damaged."""


def recorded_backend(run: RunInfo) -> RecordedBackend:
    """Returns the backend of a run, given its run.json."""
    try:
        return msgspec.convert(run.backend, RecordedBackend)
    except msgspec.ValidationError:
        return _UNKNOWN_BACKEND


def system_name(run: RunInfo) -> str:
    """Returns the name of a run's system. That of a client file comes from its class, and not from its path."""
    return plain(run.system.get("name") or run.options.get("system") or "", 80)


def describe_build(tested: Mapping[str, Any]) -> str:
    """Describes the `tested` of a run.json or a journal, as in "etcd (version 3.4.23, digest 0f3a1c9b72de)"."""
    known = {name: plain(value, 80).removeprefix("sha256:") for name, value in tested.items() if value}
    parts = [f"version {known['version']}"] if "version" in known else []
    if "commit" in known and ("sources" in known or "digest" not in known):  # an executable may only lie in a checkout
        parts.append(f"commit {known['commit'][:7]}{' with changes' if tested.get('clean') is False else ''}")
    if digest := known.get("digest") or (not parts and known.get("built")):
        parts.append(f"digest {digest[:12]}")
    if "mounted" in known:
        parts.append(f"mounted files {known['mounted'][:8]}")
    name = known.get("adapter") or known.get("name") or known.get("system", "the system")
    if "installed" in known:
        return f"installed {name} ({', '.join(parts) or 'raftstorm ' + known.get('raftstorm', '')})"
    return f"{name} ({', '.join(parts) or 'version unknown'})"


def tested_build(run: RunInfo) -> str:
    """Says which build a run tested, if its run.json records that."""
    tested, bug = run.tested, run.options.get("bug")
    return describe_build(tested) + (f" with the bug {plain(bug, 80)}" if bug else "") if tested else ""


def display_names(recorded: Iterable[tuple[str, str | None]]) -> dict[str, str]:
    """Maps `--system` options to their last recorded names. Systems that share a name also show their option."""
    names = {option: name for option, name in recorded if name}
    uses = Counter(names.values())
    return {
        option: name if uses[name] == 1 or name == option else f"{name} in {option}" for option, name in names.items()
    }

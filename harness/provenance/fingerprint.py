"""Digests that tell whether two runs on real nodes had the same test, and whether the system changed between them.

An image's id cannot tell that alone. It changes with every build that misses the cache, as when `COPY . .` takes in our
own results. So a built image counts as changed only if the files that it was built from have changed too.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

from raftstorm.harness.backends.source_digest import digest_of, digest_of_files
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.system_loader import split
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.storage.migration.reproducers import options_to_digest
from raftstorm.results.storage.replay_command import NOT_REPLAYED, explicit_options
from raftstorm.results.storage.run_info import RunInfo

FINGERPRINT: Final = "fingerprint"
SETTINGS: Final = ("param", "bug", "read-mode", "node-settings")
"""The options that configure the system, so that changing one can be a fix."""
_NOT_THE_TEST: Final = NOT_REPLAYED | {*SETTINGS, "seed", "services", "expected", "tcpdump", "system"}
_FOR_RANDOM_FAULTS: Final = ("nemesis", "nemesis-interval", "schedule-shape")


@runtime_checkable
class BuildsServers(Protocol):
    def source_digests(self) -> Mapping[str, str]:
        """Returns the fields `sources` and `services` for what a backend builds and configures."""


def digests_of(plan: Plan) -> dict[str, str]:
    """Returns those fields of a fingerprint that cannot be derived from the rest of run.json."""
    options, defaults = plan.experiment.stored_options(), Experiment().stored_options()
    ignored = {*_NOT_THE_TEST, *explicit_options(options), "swarm", *(_FOR_RANDOM_FAULTS if plan.script else ())}
    test = {key: value for key, value in options.items() if key not in ignored and value != defaults[key]}
    _, *tables = write_script(plan.script or Script()).strip().split("\n\n")
    client = Path(split(plan.experiment.system)[0])
    digests = {"test": digest_of([options_to_digest(test), sorted(tables)])}
    if isinstance(plan.backend, BuildsServers):
        digests |= plan.backend.source_digests()
    if client.is_file():
        digests["client"] = digest_of_files(client)
    if plan.experiment.node_source:
        digests["sources"] = digest_of_files(Path(plan.experiment.node_source))
    return digests


def fingerprint_of(run: RunInfo) -> Fingerprint:
    """Reads the fingerprint of a run from its run.json."""
    tested, options, stored = run.tested, run.options, run.fingerprint
    has_artifact = tested.get("digest") or tested.get("built")
    known = {
        "settings": [options.get(name) or None for name in SETTINGS],
        "program": tested.get("digest") if has_artifact else tested.get("version"),
        "built": tested.get("built"),
        "sources": tested.get("sources") if tested.get("clean") and not has_artifact else None,
    }
    digests = {name: digest_of(value) for name, value in known.items() if value}
    return Fingerprint(
        **digests | {name: str(stored[name]) for name in Fingerprint.__struct_fields__ if name in stored}
    )

"""The content of run.json as one typed record, which everything that checks, displays, lists or repeats a run reads.

As in stored_verdict.py, every field has a default, a value of the wrong type counts as absent, and text is untrusted.
Checking cannot be so lenient. It refuses a run whose `damage` is set.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from raftstorm.checkers.cluster.replica_values import ReplicaReads
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.cold_data import ColdData
from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.checkers.coverage.helper_failure import HelperFailure
from raftstorm.checkers.coverage.run_outline import DataLocation, PlannedStep
from raftstorm.checkers.limits import SettingsReading
from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.checkers.raft.scenario_log import ScenarioLog
from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.results.storage import stored_verdict
from raftstorm.results.storage.stored_verdict import Interruption, convert
from raftstorm.results.storage.untrusted_values import listing, mapping, mappings


class Phase(stored_verdict.Phase):
    """One phase of a run. `end` is None if it is still in progress or the run was killed during it."""

    name: str
    begin: int


class NodeMetadata(Struct):
    name: str
    clients: bool = True
    role: str = "server"
    proxy: bool = False
    calls: list[str] = []
    host: Any = None
    port: Any = None
    peer_address: Any = None


class SimulatorViolation(Struct, frozen=True):
    """An invariant violation that the simulator observed.

    `kind` is "safety", "promise", "liveness" or "quiescence". `rule` is the invariant's stable id. `details` holds
    the node, terms and indexes involved.
    """

    kind: str
    text: str
    time: int
    rule: str = ""
    details: dict[str, Any] = {}


class Costs(Struct, frozen=True):
    """What all nodes of a simulation have used."""

    messages: int = 0
    bytes: int = 0
    """Those of the messages."""
    syncs: int = 0


class SimulationMetadata(Struct):
    """The member `simulation`. Checking needs only the first three fields, and must not fail on the others."""

    findings: list[SimulatorViolation]
    steps: int = 0
    asked: dict[str, Any] = {}
    """The options before swarm testing chose among them."""
    by_hand: Any = None
    """The commands of an interactive run."""
    stood_ns: Any = None
    """How far the run has got, until it ends."""
    costs: Any = None
    digest: Any = None
    drawn: Any = None
    invariants: Any = None
    implementation: Any = "the node"


class RunInfo(Struct):
    content: Any = {}
    """The whole object, for the members that the harness or a checker parses into types of its own."""
    damage: str | None = None
    """What is wrong with a member on which a verdict may depend. It is not stored."""

    # What was tested, and how.
    name: str | None = None
    created: str | None = None
    version: str | None = None
    python: str | None = None
    engine: str | None = None
    command: str | None = None
    seed: int | None = None
    options: dict[str, Any] = {}
    signatures: Any = None
    backend: Any = None
    system: dict[str, Any] = {}
    tested: dict[str, Any] = {}
    fingerprint: dict[str, Any] = {}
    images: dict[str, Any] = {}
    setup: dict[str, Any] = {}
    nodes: list[NodeMetadata] = []
    topology: list[NodeMetadata] = []
    connections: list[tuple[str, str]] = []
    """The pairs of roles of which the first was seen to connect to the second."""
    operations_in_turn: int = 0
    """How many scripted operations were sent one request at a time."""
    scenario_parts: dict[str, str] = {}
    """For a scenario that has been split since this run, the further one that a replay must play."""

    # How the run went.
    phases: list[Phase] = []
    run_seconds: float | None = None
    """None if the run was killed or is still in progress."""
    simulation: SimulationMetadata | None = None
    trouble: str | None = None
    """Why the run ended early. The next three are set if that was not an error of the harness."""
    start_failure: str | None = None
    crash_loop: str | None = None
    violated: str | None = None
    blocked_calls: dict[str, Any] = {}
    data: dict[str, Any] = {}
    wall_base_ns: int | None = None
    clock_rates: dict[str, Any] = {}
    log_arrivals: dict[str, Any] = {}

    # What the run has recorded for its checks.
    steps: list[PlannedStep] = []
    scheduling_delay: SchedulingDelay | None = None
    recovery: RecoveryTerms | None = None
    accident: HelperFailure | None = None
    interrupted: Interruption | None = None
    evidence: dict[str, int | None] | None = None
    """The size of each file that checkers read, or None for one that could not be collected."""
    states: Any = None
    """Each node's final state as `ReplicaSummary` records, if the system reports it."""
    replica_reads: ReplicaReads | None = None
    cold_data: ColdData | None = None
    data_location: DataLocation | None = None
    scenarios: ScenarioLog | None = None
    forms: FormCoverage | None = None
    exits: list[ServerExit] | None = None
    """The exits of the servers, on backends where the run watched for them."""
    omitted_faults: dict[str, list[str]] = {}
    clients_moved_from: list[str] = []
    """The nodes that were guessed to serve clients, but did not."""
    left_out: dict[str, str] = {}
    """The services that no fault could hit, each with the reason."""
    settings_readings: list[SettingsReading] = []
    manual_faults: dict[str, dict[str, Any] | None] = {}
    """The details of faults that a user injected into real nodes, by id. None if the user named a variant."""

    # What shrinking and bisection have added.
    shrunk: str | None = None
    unshrunk: dict[str, Any] = {}
    """The length, load and random faults of the simulation that this one was shrunk from, as options."""
    unconfirmed: bool = False
    failure_rate: str | None = None
    standalone: Any = None
    commits: dict[str, Any] | None = None
    changed_files: str | None = None

    def phase(self, name: str) -> Phase | None:
        """Returns the last phase with this name, if it has ended."""
        return next((phase for phase in reversed(self.phases) if phase.name == name and phase.end is not None), None)

    @property
    def main_phase(self) -> Phase | None:
        """Unlike `phase`, this may not have ended."""
        return next((phase for phase in self.phases if phase.name == "main"), None)

    @property
    def image_ids(self) -> dict[str, str]:
        return {service: str(mapping(image).get("id")) for service, image in self.images.items()}

    @property
    def tested_forms(self) -> list[Any]:
        return listing(mapping(self.content.get("forms")).get("tested"))

    def records(self, member: str) -> list[dict[str, Any]]:
        """Returns a list of objects as it is stored, such as `exits` or `topology` for the checkers."""
        return mappings(self.content.get(member))


_EVIDENCE: Final = (
    *("options", "phases", "nodes", "topology", "connections", "operations_in_turn", "run_seconds", "simulation"),
    *("trouble", "steps", "scheduling_delay", "recovery", "accident", "interrupted", "evidence", "replica_reads"),
    *("cold_data", "scenarios", "forms", "exits", "omitted_faults", "clients_moved_from", "left_out"),
    *("settings_readings", "manual_faults"),
)
"""The members on which a verdict may depend."""


def decode_run(run: Mapping[str, Any]) -> RunInfo:
    """Decodes the object in run.json."""
    members = {**run, "content": run, "damage": None}
    try:
        return msgspec.convert(members, RunInfo)
    except msgspec.ValidationError:
        members["damage"] = _damage(run)
    if (simulation := run.get("simulation")) is not None:  # however damaged, it shows that the run was simulated
        findings = convert(listing(mapping(simulation).get("findings")), list[SimulatorViolation])
        members["simulation"] = convert({**mapping(simulation), "findings": findings}, SimulationMetadata)
    return convert(members, RunInfo)


def _damage(run: Mapping[str, Any]) -> str | None:
    try:
        msgspec.convert({name: run[name] for name in _EVIDENCE if name in run}, RunInfo)
    except msgspec.ValidationError as error:
        return str(error)
    return None

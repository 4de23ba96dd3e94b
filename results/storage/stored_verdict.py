"""The content of verdict.json as typed structs, which everything that displays or indexes a result reads.

The file may be damaged, so every field has a default, and a value of the wrong type counts
as absent. Text is still untrusted, and goes through `plain` before it is displayed.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any, Final, TypeVar, get_args, get_origin

import msgspec
from msgspec import Struct, field

from raftstorm.checkers.promises import PromiseRecord
from raftstorm.checkers.raft.scenario_log import Play
from raftstorm.checkers.verdict import Gap, Verdict
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.untrusted_values import mapping, whole

T = TypeVar("T")

AVAILABILITY: Final = "availability"
"""The name of the checker whose details are `Availability`."""
NOT_APPLICABLE: Final = "not applicable"
NOT_PROVEN: Final = "not proven"
_COVERAGE_ADVICE: Final = ("undisturbed-leader", "unused-groups", "unused-nodes", "unlocated-keys", "omitted-workloads")


class StoredAnomaly(Struct):
    kind: str = ""
    text: str = ""
    checker: str = ""
    key: str | int | None = None
    operations: list[int] = []
    details: dict[str, Any] = {}
    expected: str = ""
    """The `--expected` pattern that covers the anomaly."""
    promise: str = ""
    part: str = ""
    """In the verdict of a list, the cluster to whose history its operations refer."""


class PartResult(Struct):
    """What one cluster of a list has done."""

    name: str = ""
    verdict: str | None = None
    scenarios: list[str] = []
    """Those whose outcome in the list is from this cluster."""


class CheckerResult(Struct):
    checker: str = "checker"
    verdict: str = ""
    anomalies: list[StoredAnomaly] = []
    reason: str | None = None
    algorithm: str | None = None
    operations: int | None = None
    details: dict[str, Any] = {}
    seconds: float | None = None

    @property
    def counts(self) -> dict[str, int]:
        """How many anomalies of each kind the checker found, if it counts more than it lists."""
        return {anomaly.kind: self.count_of(anomaly.kind) for anomaly in self.anomalies}

    def count_of(self, kind: str) -> int:
        """A kind that the checker has found may also be one that is allowed."""
        return whole(mapping(self.details.get("findings")).get(kind)) or 0

    @property
    def outcome(self) -> str:
        """The verdict to display. A checker that checked nothing or gave up its search is not shown as passed."""
        if self.verdict != Verdict.VALID:
            return self.verdict
        if self.operations == 0:
            return NOT_APPLICABLE
        return NOT_PROVEN if self.details.get("proven") is False else self.verdict


class OperationCounts(Struct):
    total: int = 0
    ok: int = 0
    fail: int = 0
    info: int = 0


class FaultCounts(Struct):
    kind: str = ""
    asked: int = 0
    effective: int = 0
    lifted: int = 0
    reason: str | None = None


class Latency(Struct):
    f: str = ""
    read: str | None = None
    count: int = 0
    p50_ms: float | None = None
    p95_ms: float | None = None
    p99_ms: float | None = None
    max_ms: float | None = None

    @property
    def name(self) -> str:
        return f"{self.f} {self.read or ''}".strip()


class Phase(Struct):
    name: str = ""
    begin: int | None = None
    end: int | None = None


class Interruption(Struct, frozen=True):
    """The main phase was interrupted after `seconds` of its planned length `of`.

    Scenarios have no planned length, so `of` is 0. For a list of them, `seconds` is the duration of its command."""

    seconds: float
    of: float

    def __str__(self) -> str:
        planned = f" of {self.of:g} s" if self.of and self.seconds <= self.of else ""
        elapsed = f"{self.seconds:.3g}" if self.seconds < 100 else f"{self.seconds:,.0f}"
        return f"interrupted after {elapsed} s{planned}"


class Served(Struct):
    """The availability of one workload, node or group. `shares` has the fraction served in each time bucket."""

    name: str = ""
    operations: int = 0
    share: float | None = None
    longest_gap_s: float | None = None
    longest_gap_from_s: float | None = None
    shares: list[float | None] = []


class Failover(Struct):
    fault: str = ""
    kind: str = ""
    leader: str = ""
    group: str = ""
    began_s: float = 0.0
    failover_ms: float | None = None
    meanwhile: list[str] = []
    after_healing: bool = False


class Recovery(Struct):
    """The times from the end of one fault. `lifted_s` is None if it was never healed."""

    fault: str = ""
    lifted_s: float | None = None
    first_ok_ms: float | None = None
    first_write_ms: float | None = None
    normal_ms: float | None = None
    meanwhile: list[str] = []


class Quantiles(Struct):
    p50: float | None = None
    max: float | None = None


class KindRecovery(Struct):
    kind: str = ""
    lifted: int = 0
    first_ok_ms: Quantiles = field(default_factory=Quantiles)
    first_write_ms: Quantiles = field(default_factory=Quantiles)
    normal_ms: Quantiles = field(default_factory=Quantiles)


class Availability(Struct):
    workloads: list[Served] = []
    nodes: list[Served] = []
    groups: list[Served] = []
    width_s: int = 1
    normal_per_s: float | None = None
    recovery: list[Recovery] = []
    recovery_by_kind: list[KindRecovery] = []
    failovers: list[Failover] = []
    failover_ms: Quantiles = field(default_factory=Quantiles)
    accesses: list[Served] = []
    """The reads, and the writes."""


class StoredVerdict(Struct, dict=True):
    """The result of a run or of a history file. `verdict` is empty if it was not checked."""

    verdict: str = ""
    caveat: str | None = None
    cause: Cause | None = None
    other_causes: list[Cause] = []
    anomalies: list[StoredAnomaly] = []
    checkers: list[CheckerResult] = []
    promises: list[PromiseRecord] = []
    scenarios: list[Play] = []
    runs: list[PartResult] = []
    """The parts of a list of scenarios."""
    tested: list[str] = []
    gaps: list[Gap] = []
    operations: OperationCounts | None = None
    faults: list[FaultCounts] | None = None
    latencies: list[Latency] = []
    costs: dict[str, int] = {}
    """The members of a simulation's `Costs` (run_info.py)."""
    phases: list[Phase] = []
    interrupted: Interruption | None = None
    history_cut: bool = False
    run: str | None = None
    seed: int | None = None
    seconds: float = 0.0
    not_kept: str | None = None
    """Why the result could not be stored."""
    source: str | None = None
    """The name of the file, for a history that does not belong to a run. The fields below describe that file."""
    format: str | None = None
    model: str | None = None
    map: dict[str, list[str]] | None = None
    """How the file was read, as entries of --map."""
    timed: bool = True
    remark: str | None = None

    @property
    def causes(self) -> list[Cause]:
        return [self.cause, *self.other_causes] if self.cause else []

    @property
    def effective_faults(self) -> int:
        return sum(row.effective for row in self.faults or ())

    @property
    def warnings(self) -> list[Gap]:
        """The gaps in the evidence that do not affect the verdict. The others are reasons of an unknown result."""
        return [gap for gap in self.shown_gaps if gap.harmless]

    @property
    def shown_gaps(self) -> list[Gap]:
        """A run that found a bug needs no advice on how to test more."""
        return [gap for gap in self.gaps if not (self.anomalies and gap.kind in _COVERAGE_ADVICE)]

    @cached_property
    def availability(self) -> Availability:
        return convert(next((one.details for one in self.checkers if one.checker == AVAILABILITY), {}), Availability)


def decode_verdict(verdict: Mapping[str, Any] | None) -> StoredVerdict:
    """Decodes the object in verdict.json. None gives the result of a run that was not checked."""
    return convert(verdict or {}, StoredVerdict)


def convert(value: Any, kind: type[T]) -> T:
    """Converts JSON values to `kind`, without the struct fields and list items that do not fit.

    Raises msgspec.ValidationError if the value itself does not fit."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError:
        fitting: Any
        if isinstance(value, Mapping) and isinstance(kind, type) and issubclass(kind, Struct):
            fields = [item for item in msgspec.structs.fields(kind) if item.name in value]
            fitting = {item.name: part for item in fields for part in _if_fitting(value[item.name], item.type)}
        elif isinstance(value, list) and get_origin(kind) is list:
            fitting = [part for item in value for part in _if_fitting(item, get_args(kind)[0])]
        else:
            raise
        return msgspec.convert(fitting, kind)


def _if_fitting(value: Any, kind: Any) -> list[Any]:
    with suppress(msgspec.ValidationError):
        return [convert(value, kind)]
    return []

"""Records each promise of a run as violated, not promised, not checked or held, and asks for those in that order.

A promise is held only with positive evidence. Lacking an occasion, such as a crash of all nodes, leaves it unchecked
without doubt about the run. An unknown result also makes it `inconclusive`, and with it the verdict.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import ceil, inf
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers import promises
from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.events import FINAL_RESTART, EventType
from raftstorm.checkers.invariants.final_recovery import track_silences
from raftstorm.checkers.promises import CATALOGUE, Outcome, PromiseRecord, is_promised, promises_of, violated_promise
from raftstorm.checkers.verdict import Anomaly, Gap, Result, Verdict

IGNORED: Final = "not_promised"
"""The detail of a result that lists the withdrawn promises whose anomalies were left out."""
_OF_REAL_NODES: Final = (promises.RECOVERY, promises.NODE_RECOVERY, promises.FAILOVER, promises.REPLICATION)
_INCOMPLETE: Final = ("run", "evidence")
"""If one of these checkers is unknown, any other may have missed a part of the run."""


def without_withdrawn(result: Result, withdrawn: Collection[str]) -> Result:
    """Leaves out what a checker says about promises that were not made. Its first such anomaly becomes a warning."""
    kept, ignored = [], dict[str, str]()
    for anomaly in result.anomalies:
        name = violated_promise(result.checker, anomaly.kind, anomaly.details)
        if is_promised(withdrawn, name, _node_of(anomaly)):
            kept.append(anomaly)
        else:
            ignored.setdefault(name, f"Ignored, because {name} is not promised: {anomaly.text.rstrip('.')}.")
    details = {IGNORED: list(ignored), "warnings": list(ignored.values())}
    judged = promises_of(result.checker)
    if judged and not kept and all(name in withdrawn for name in judged):
        return Result(checker=result.checker, verdict=Verdict.VALID, details=details)
    if not ignored:
        return result
    verdict = Verdict.INVALID if kept else Verdict.VALID
    return replace(result, verdict=verdict, anomalies=kept, details=result.details | details)


def _node_of(anomaly: Anomaly) -> str | None:
    node = anomaly.details.get(promises.AWAY) or anomaly.details.get("node")
    return node if isinstance(node, str) else None


@dataclass(kw_only=True)
class PromiseAssessment:
    results: Sequence[Result]
    gaps: Sequence[Gap]
    recording: Recording
    run: RunOutline
    workloads: Sequence[str]
    has_availability_limit: bool
    max_recovery_s: float | None
    why_replicas_unchecked: str

    def __post_init__(self) -> None:
        self._terms = self.run.recovery or RecoveryTerms(inf)
        self._anomalies: dict[str, list[Anomaly]] = {}
        for result in self.results:
            # A plug-in's result may be invalid without an example.
            for each in result.anomalies or [Anomaly(kind="", text="")] if result.verdict is Verdict.INVALID else ():
                self._anomalies.setdefault(violated_promise(result.checker, each.kind, each.details), []).append(each)

    def records(self) -> list[PromiseRecord]:
        judged = (name for result in self.results for name in promises_of(result.checker))
        names = dict.fromkeys([*self.workloads, *CATALOGUE, *judged, *self._anomalies])
        records = [self._record(name) for name in names]
        doubts = [*self._unknown(self.results), *(gap.text for gap in self.gaps if not gap.harmless)]
        if doubts and not any(record.inconclusive for record in records):  # such as a fault that never took effect
            for record in records:
                if record.outcome is Outcome.HELD:
                    record.inconclusive, record.reason = True, doubts[0]
        return records

    def _record(self, name: str) -> PromiseRecord:
        own = [result for result in self.results if name in promises_of(result.checker)]
        withdrawn = {entry: why for entry, why in self._terms.withdrawn.items() if entry.partition("@")[0] == name}
        record = PromiseRecord(name, Outcome.HELD, self._sentence(name, own), withdrawn=withdrawn)
        if name not in self._anomalies and (reason := self._why_not_promised(name, own, withdrawn)):
            return replace(record, outcome=Outcome.NOT_PROMISED, reason=reason)
        record.limit_s, record.limit_source = self._limit(name)
        if name in self._anomalies:
            return replace(record, outcome=Outcome.VIOLATED, advice=self._advice(record))
        if doubts := self._doubts(name, own):
            return replace(record, outcome=Outcome.NOT_CHECKED, reason=doubts[0], inconclusive=True)
        if reason := self._why_not_checked(name, own):
            return replace(record, outcome=Outcome.NOT_CHECKED, reason=reason)
        if name == promises.FAILOVER and track_silences(self.recording, self.run).tolerance.has_spared_leader:
            record.reason = "tested on a follower: the leader was never away for long enough without other faults"
        return record

    def _sentence(self, name: str, own: Sequence[Result]) -> str:
        if name in CATALOGUE or name in self.workloads:
            return CATALOGUE.get(name, promises.CONSISTENCY).sentence
        return next((str(each.details["promise"]) for each in own if each.details.get("promise")), "The check passes.")

    def _why_not_promised(self, name: str, own: Sequence[Result], withdrawn: Mapping[str, str]) -> str:
        if name in withdrawn or (withdrawn and len(withdrawn) == len(self.run.roles)):
            return f"withdrawn: {', '.join(dict.fromkeys(withdrawn.values()))}"
        if self.run.simulated and name in _OF_REAL_NODES:
            return f"the simulator checks progress as one of the {promises.RAFT_INVARIANTS}"
        applies = {
            promises.CONVERGENCE: own or self._terms.work_limit_s,
            promises.FAILOVER: self._terms.failover_s,
            promises.REPLICATION: len(self.run.roles or self.run.client_nodes) > 1,
            promises.ACCEPTED_WORK: own and (self._terms.work_limit_s or own[0].operations),
            promises.AVAILABILITY: self.has_availability_limit,
            promises.RAFT_INVARIANTS: own,
        }
        return "" if applies.get(name, True) else f"promised only {CATALOGUE[name].default}"

    def _limit(self, name: str) -> tuple[float | None, str]:
        terms = self._terms
        if any(each.kind == "slow-recovery" for each in self._anomalies.get(name, ())):
            return self.max_recovery_s, "--max-recovery"
        if name == promises.FAILOVER:
            return terms.failover_s, terms.failover_source
        if name in (promises.CONVERGENCE, promises.ACCEPTED_WORK):
            return terms.work_limit_s, CATALOGUE[name].limit
        return (terms.limit_s, terms.limit_source) if name in _OF_REAL_NODES and self.run.recovery else (None, "")

    def _advice(self, record: PromiseRecord) -> str:
        """Wrong final values may well be a loss of data, which no longer limit and no withdrawal should cover."""
        promise = CATALOGUE.get(record.name)
        if promise is None or not promise.limit or self.run.simulated:
            return ""
        anomalies = self._anomalies[record.name]
        if record.name == promises.CONVERGENCE and all(each.kind != "diverged" for each in anomalies):
            return ""
        if record.limit_s is None:
            return "To allow that, change or remove --min-availability and --max-outage."
        lengths_s = [(each.details.get("until", 0) - each.details.get("time", 0)) / 1e9 for each in anomalies]
        seconds, has_class = 2 * ceil(max(record.limit_s, *lengths_s)), self._terms.has_class
        option = "--failover-timeout" if record.name == promises.FAILOVER else "--max-recovery"
        uses_option = record.limit_source == option or not has_class
        change = f"{option} {seconds}" if uses_option else f"{promise.limit} = {seconds}"
        nodes = sorted(set(filter(None, map(_node_of, anomalies)))) if promise.is_per_node else []
        line = promises.withdrawal_line(record.name, nodes, has_class=has_class)
        return f"If the system is only slow, set {change}. If this is by design, set {line}."

    @staticmethod
    def _unknown(results: Sequence[Result]) -> list[str]:
        return [each.reason or f"{each.checker} did not decide" for each in results if each.verdict is Verdict.UNKNOWN]

    def _doubts(self, name: str, own: Sequence[Result]) -> list[str]:
        incomplete = [result for result in self.results if result.checker in _INCOMPLETE]
        is_about_data = name in (*self.workloads, promises.DURABILITY, promises.CONVERGENCE)
        unread = [gap.text for gap in self.gaps if gap.kind == "unread-writes" and not gap.harmless and is_about_data]
        return [*self._unknown([*incomplete, *own]), *unread]

    def _why_not_checked(self, name: str, own: Sequence[Result]) -> str:
        if name == promises.DURABILITY:
            return self._why_durability_unchecked()
        if name == promises.NO_CRASHES:
            return "" if own else "the servers were not watched"
        if name not in _OF_REAL_NODES:
            has_checked = any(each.operations for each in own if not each.checker.endswith(": statistics"))
            return "" if has_checked else "there was nothing to check"
        if self.run.recovery is None or self.run.final_reads_ns is None:
            return "the run did not wait for it"
        if name == promises.REPLICATION:
            return self.why_replicas_unchecked
        if name == promises.FAILOVER:
            silences = track_silences(self.recording, self.run)
            return silences.failover_excuse or silences.tolerance.why_unchecked
        return self._why_recovery_unchecked(of_nodes=name == promises.NODE_RECOVERY)

    def _why_durability_unchecked(self) -> str:
        nemesis = self.recording.history.nemesis
        restarts = [event.time for event in nemesis if event.f == FINAL_RESTART and event.type is EventType.OK]
        if not restarts or restarts[-1] > (self.run.final_reads_ns or 0):
            return "no final restart"
        own = [each for each in self.results if each.checker.partition(": ")[0] in self.workloads]
        has_passed = all(each.verdict is Verdict.VALID and not each.details.get(IGNORED) for each in own)
        return "" if has_passed and any(each.operations for each in own) else "a workload did not pass"

    def _why_recovery_unchecked(self, *, of_nodes: bool) -> str:
        silences, nemesis = track_silences(self.recording, self.run), self.recording.history.nemesis
        if not any(
            event.type is not EventType.INVOKE and (event.fault or event.f == FINAL_RESTART) for event in nemesis
        ):
            return "no fault"
        # Not every operation can be probed on every node, and only a sample of the keys is.
        unproven = [each for each in silences.unproven(silences.quiet.since_ns or 0) if not (each.node and each.kind)]
        failing = [each for each, silence in silences.current(()).items() if silence.length_s >= self._terms.limit_s]
        nodes = {each.node for each in (*unproven, *failing, *silences.was_overdue)}
        if of_nodes and (named := sorted(filter(None, nodes))):
            return f"{', '.join(named)} did not show it"
        is_open = any(gap.kind == "unrecovered-node" and not gap.harmless for gap in self.gaps)
        return "not every operation was seen to work again" if is_open or None in nodes else ""

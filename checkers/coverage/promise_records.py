"""Records each promise of a run as violated, not promised, not checked or held, and asks for those in that order.

A promise is held only with a witness (witnesses.py). Lacking one, as without a crash of all nodes, leaves it unchecked
without doubt about the run. An unknown result also makes it `inconclusive`, and with it the verdict.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import ceil, inf
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers import promises
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.witnesses import FINDERS, CheckedRun, consistency
from raftstorm.checkers.promises import (
    CATALOGUE,
    IGNORED,
    Outcome,
    PromiseRecord,
    PromiseWitness,
    is_promised,
    judged_by,
    own_promise,
    promise_of,
)
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.raft.scenario_log import NO_PROGRESS
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

_OF_REAL_NODES: Final = (promises.RECOVERY, promises.NODE_RECOVERY, promises.FAILOVER, promises.REPLICATION)
PROMISE_OF_RULE: Final = {
    "everything-heals": promises.RECOVERY,
    "requests-are-served": promises.RECOVERY,
    "everybody-catches-up": promises.REPLICATION,
    "nodes-keep-running": promises.NO_CRASHES,
    "data-survives-a-restart": promises.DURABILITY,
}
"""These invariants of Raft say what another promise says, so a violation of one breaks that too."""
_INCOMPLETE: Final = ("run", "evidence")
"""If one of these checkers is unknown, any other may have missed a part of the run."""


def without_withdrawn(result: Result, withdrawn: Collection[str]) -> Result:
    """Leaves out what a checker says about promises that were not made. Its first such anomaly becomes a warning."""
    kept, ignored = [], dict[str, str]()
    for anomaly in result.anomalies:
        name = promise_of(anomaly, result)
        if is_promised(withdrawn, name, _node_of(anomaly)):
            kept.append(anomaly)
        else:
            ignored.setdefault(name, f"Ignored, because {name} is not promised: {anomaly.text.rstrip('.')}.")
    details = {IGNORED: list(ignored), "warnings": list(ignored.values())}
    judged = judged_by(result)
    if judged and not kept and all(name in withdrawn for name in judged):
        return Result(checker=result.checker, verdict=Verdict.VALID, details=details, promises=judged)
    if not ignored:
        return result
    verdict = Verdict.INVALID if kept else Verdict.VALID
    return replace(result, verdict=verdict, anomalies=kept, details=result.details | details)


def _promise_in(entry: str) -> str:
    """Returns the promise that an entry withdraws, wholly or in part."""
    return promises.RAFT_INVARIANTS if entry in INVARIANTS else entry.partition("@")[0]


def _node_of(anomaly: Anomaly) -> str | None:
    node = anomaly.details.get(promises.AWAY) or anomaly.details.get("node")
    return node if isinstance(node, str) else None


@dataclass(kw_only=True)
class PromiseAssessment(CheckedRun):
    has_availability_limit: bool
    max_recovery_s: float | None

    def __post_init__(self) -> None:
        self._terms = self.run.recovery or RecoveryTerms(inf)
        self._anomalies: dict[str, list[Anomaly]] = {}
        for result in self.results:
            # A plug-in's result may be invalid without an example.
            for each in result.anomalies or [Anomaly(kind="", text="")] if result.verdict is Verdict.INVALID else ():
                self._anomalies.setdefault(promise_of(each, result), []).append(each)
                if each.promise == promises.DURABILITY and (own := judged_by(result)[0]) not in self._terms.withdrawn:
                    self._anomalies.setdefault(own, []).append(each)  # the workload has lost that data too
                if each.kind == NO_PROGRESS and promises.AWAY in each.details:  # a scenario has waited for a failover
                    self._anomalies.setdefault(promises.FAILOVER, []).append(each)
                elif same := self._promise_with_same_rule(each):
                    self._anomalies.setdefault(same, []).append(each)

    def _promise_with_same_rule(self, anomaly: Anomaly) -> str | None:
        name = PROMISE_OF_RULE.get(str(anomaly.details.get("rule")))
        if name is None or (self.run.simulated and name in _OF_REAL_NODES):
            return None
        return name if is_promised(self._terms.withdrawn, name, _node_of(anomaly)) else None

    def records(self) -> list[PromiseRecord]:
        judged = (name for result in self.results for name in judged_by(result))
        names = dict.fromkeys([*map(own_promise, self.workloads), *CATALOGUE, *judged, *self._anomalies])
        records = [self._record(name) for name in names]
        doubts = [*self._unknown(self.results), *(gap.text for gap in self.gaps if not gap.harmless)]
        if doubts and not any(record.inconclusive for record in records):  # such as a fault that never took effect
            for record in records:
                if record.outcome is Outcome.HELD:
                    record.inconclusive, record.reason = True, doubts[0]
        return records

    def _record(self, name: str) -> PromiseRecord:
        own = self.results_for(name)
        withdrawn = {entry: why for entry, why in self._terms.withdrawn.items() if _promise_in(entry) == name}
        record = PromiseRecord(name, Outcome.NOT_CHECKED, self._sentence(name, own), withdrawn=withdrawn)
        if name not in self._anomalies and (reason := self._why_not_promised(name, own, withdrawn)):
            return replace(record, outcome=Outcome.NOT_PROMISED, reason=reason)
        record.limit_s, record.limit_source = self._limit(name)
        if name in self._anomalies:
            return self._with_advice(replace(record, outcome=Outcome.VIOLATED))
        if doubts := self._doubts(name, own):
            return replace(record, reason=doubts[0], inconclusive=True)
        if name in _OF_REAL_NODES and (self.run.recovery is None or self.run.final_reads_ns is None):
            return replace(record, reason="the run did not wait for it")
        found = FINDERS[name](self) if name in FINDERS else consistency(self, name)
        if isinstance(found, PromiseWitness):
            return replace(record, outcome=Outcome.HELD, reason=found.caveat, witness=found)
        return replace(record, reason=found)

    def _sentence(self, name: str, own: Sequence[Result]) -> str:
        if name in CATALOGUE or name in self.workloads:
            return CATALOGUE.get(name, promises.CONSISTENCY).sentence
        return next((str(each.details["promise"]) for each in own if each.details.get("promise")), "The check passes.")

    def _why_not_promised(self, name: str, own: Sequence[Result], withdrawn: Mapping[str, str]) -> str:
        if name in withdrawn or (self.run.roles and all(f"{name}@{node}" in withdrawn for node in self.run.roles)):
            return f"withdrawn: {', '.join(dict.fromkeys(withdrawn.values()))}"
        if self.run.simulated and name in _OF_REAL_NODES:
            return f"the simulator checks progress as one of the {promises.RAFT_INVARIANTS}"
        if name == promises.FAILOVER and len(self.run.roles or self.run.client_nodes) == 1:
            return "there is only one node"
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
            is_built_in = not terms.has_class and terms.failover_source == CATALOGUE[name].limit
            return terms.failover_s, "the default" if is_built_in else terms.failover_source or ""
        if name in (promises.CONVERGENCE, promises.ACCEPTED_WORK):
            of_replicas = (each.details["limit_s"] for each in self.results_for(name) if "limit_s" in each.details)
            return terms.work_limit_s or next(of_replicas, None), CATALOGUE[name].limit
        return (terms.limit_s, terms.limit_source) if name in _OF_REAL_NODES and self.run.recovery else (None, "")

    def _with_advice(self, record: PromiseRecord) -> PromiseRecord:
        """Wrong final values may well be a loss of data, which no longer limit and no withdrawal should cover."""
        promise = CATALOGUE.get(record.name)
        if promise is None or not promise.limit or self.run.simulated:
            return record
        anomalies = self._anomalies[record.name]
        if record.name == promises.CONVERGENCE and all(each.kind != "diverged" for each in anomalies):
            return record
        if record.limit_s is None:
            return replace(record, advice="To allow that, change or remove --min-availability and --max-outage.")
        lengths_s = [(each.details.get("until", 0) - each.details.get("time", 0)) / 1e9 for each in anomalies]
        seconds, has_class = 2 * ceil(max(record.limit_s, *lengths_s)), self._terms.has_class
        option = "--failover-timeout" if record.name == promises.FAILOVER else "--max-recovery"
        uses_option = record.limit_source == option or not has_class
        change = f"{option} {seconds}" if uses_option else f"{promise.limit} = {seconds}"
        nodes = sorted(set(filter(None, map(_node_of, anomalies)))) if promise.is_per_node else []
        line = promises.withdrawal_line(record.name, nodes, has_class=has_class)
        withdrawal = f"If this is by design, set {line}."
        return replace(record, advice=f"If the system is only slow, set {change}. {withdrawal}", withdrawal=withdrawal)

    @staticmethod
    def _unknown(results: Sequence[Result]) -> list[str]:
        return [each.reason or f"{each.checker} did not decide" for each in results if each.verdict is Verdict.UNKNOWN]

    def _doubts(self, name: str, own: Sequence[Result]) -> list[str]:
        incomplete = [result for result in self.results if result.checker in _INCOMPLETE]
        is_about_data = name in (*self.workloads, promises.DURABILITY, promises.CONVERGENCE)
        unread = [gap.text for gap in self.gaps if gap.kind == "unread-writes" and not gap.harmless and is_about_data]
        return [*self._unknown([*incomplete, *own]), *unread]

"""A failure: what several findings have in common, whichever runs they are from. Never a seed, a key or a time.

Searches group their findings by it, nights know one again by it, and it is what junit.xml names.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from raftstorm.results.cause.seen import SIMULATION, first_words
from raftstorm.results.cause.stored import stored
from raftstorm.results.report.values import mapping, mappings, plain


class Failure(msgspec.Struct, frozen=True, order=True):
    system: str
    workload: str
    """Nothing for what is judged of whole runs."""
    checker: str
    kind: str
    """Of the anomaly: stale-read, ..."""
    rule: str = ""
    """What was broken, if that is known: one-vote-a-term, ..."""

    def may_be(self, other: Failure) -> bool:
        """Whether nothing speaks against it: what was broken may be known of one and not of the other, as of runs that
        version 0.1.0 has judged."""
        same = (self.system, self.workload, self.checker, self.kind) == (
            other.system,
            other.workload,
            other.checker,
            other.kind,
        )
        return same and (self.rule == other.rule or not self.rule or not other.rule)

    def __str__(self) -> str:
        """stale-read, register; or votes-are-kept (safety), simulation."""
        what = f"{self.rule} ({self.kind})" if self.rule else self.kind
        return f"{what}, {self.workload or self.checker}"


def failure(system: str, judge: str, anomaly: Mapping[str, Any], rule: str = "") -> Failure:
    """`judge`: a checker as verdict.json names it, behind its workload. `anomaly`: as it stands there. `rule`: that of
    its cause."""
    workload, _, checker = judge.rpartition(": ")
    rule = plain(mapping(anomaly.get("details")).get("rule") or rule, 80)
    if not rule and judge == SIMULATION:
        rule = first_words(plain(anomaly.get("text") or "", 400))
    return Failure(system, workload, checker, plain(anomaly.get("kind") or "invalid", 80), rule)


def failures(run: Mapping[str, Any], verdict: Mapping[str, Any]) -> Iterator[tuple[Failure, str]]:
    """Those of a stored run, each with the words of its clearest anomaly. From run.json and verdict.json."""
    for found, texts in texts_by_failure(run, verdict).items():
        yield found, texts[0]


def texts_by_failure(run: Mapping[str, Any], verdict: Mapping[str, Any]) -> dict[Failure, list[str]]:
    """The same, with the words of all its anomalies. What the run's causes are shown by comes first."""
    system = plain(mapping(run.get("options")).get("system") or "raft", 80)
    told: dict[Failure, list[str]] = {}
    clearest = [place for cause in stored(verdict) or () for place in cause.anomalies[:1]]
    anomalies = dict(enumerate(with_rules(verdict)))
    for place in dict.fromkeys([*filter(anomalies.__contains__, clearest), *anomalies]):
        anomaly, rule = anomalies[place]
        found = failure(system, plain(anomaly.get("checker") or "", 200), anomaly, rule)
        told.setdefault(found, []).append(plain(anomaly.get("text") or "", 1200))
    return told


def with_rules(verdict: Mapping[str, Any]) -> Iterator[tuple[dict[str, Any], str]]:
    """Each anomaly of a verdict with the rule that its cause names, if it has one."""
    rules = {place: cause.rule for cause in stored(verdict) or () for place in cause.anomalies}
    for place, anomaly in enumerate(mappings(verdict.get("anomalies"))):
        yield anomaly, rules.get(place, "")

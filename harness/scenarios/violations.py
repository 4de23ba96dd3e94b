"""Decides which of the violations during a scenario ends it, if any.

A real library has several bugs, and one that shows everywhere must not hide the others. So a scenario goes on after a
violation that is expected or has been listed already, unless that is of its own rule. It ends once something else is
violated. That is a finding if it breaks its own rule or cannot have followed from what was tolerated.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.raft.scenario_log import NO_PROGRESS, Stall
from raftstorm.checkers.verdict import Anomaly
from raftstorm.results.analysis.cause.consequences import READS, may_lead_to
from raftstorm.results.analysis.expected_patterns import may_be_expected
from raftstorm.results.analysis.failure_signature import Failure


class Finding(NamedTuple):
    anomaly: Anomaly
    failure: Failure

    @classmethod
    def of(cls, anomaly: Anomaly, workload: str = "", checker: str = RAFT_POLLS) -> Finding:
        return cls(anomaly, Failure("", workload, checker, anomaly.kind, anomaly.details.get("rule", "")))

    @classmethod
    def of_stall(cls, stall: Stall) -> Finding:
        return cls.of(Anomaly(kind=NO_PROGRESS, text=stall.text, details={"rule": stall.rule, "at_ns": stall.until}))


def is_expected(rule: str, expected: Sequence[str]) -> bool:
    return may_be_expected(Failure("", "", RAFT_POLLS, "", rule), expected)


class Judgement(NamedTuple):
    tolerated: list[Finding]
    ending: Finding | None
    """It is one of `tolerated` if nothing new was found, but the scenario cannot go on."""


def judge(
    found: Sequence[Finding], rules: Collection[str], listed: Mapping[str, str], expected: Sequence[str]
) -> Judgement:
    """`found` is in order, and `rules` are the scenario's own. A rule about reads shows in the history."""

    def is_own(failure: Failure) -> bool:
        return failure.rule in rules if failure.rule else not READS.isdisjoint(rules)

    def is_known(failure: Failure) -> bool:
        return bool(failure.rule) and (failure.rule in listed or may_be_expected(failure, expected))

    tolerated = [each for each in found if is_known(each.failure) and not is_own(each.failure)]
    explained = [*tolerated]
    for finding in (each for each in found if each not in tolerated):
        earlier = (each for each in found[: found.index(finding)] if each in explained)
        if is_own(finding.failure) or not any(may_lead_to(each.failure, finding.failure) for each in earlier):
            return Judgement(tolerated, finding)
        explained.append(finding)
    cannot_go_on = explained != tolerated or any(each.anomaly.kind == NO_PROGRESS for each in tolerated)
    return Judgement(tolerated, tolerated[0] if cannot_go_on else None)

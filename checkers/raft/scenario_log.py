"""What a run records about its Raft scenarios (harness/scenarios). Times are in nanoseconds of the run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.overload import OVERLOADED, SchedulingDelay, overload
from raftstorm.checkers.promises import RAFT_INVARIANTS
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

NAME: Final = "scenarios"
SUSPICION: Final = "suspicion"
OVERLOAD: Final = "overload"
MISTAKE: Final = "scenario-code"
"""The names of the results of `check_plays`."""
FIX_FIRST: Final = "Fix that first."
NO_PROGRESS: Final = "no-progress"
"""The kind of anomaly for a `Stall`."""


class Ending(StrEnum):
    PASSED = "passed"
    VIOLATED = "violated"
    SUSPECTED = "suspected"
    """A node seems to have broken a rule, but the records do not prove it, and no attempt has provoked the harm."""
    NOT_REACHED = "not reached"
    NOT_PLAYED = "not played"
    """The run ended before the scenario did."""


SYMBOLS: Final = {
    Ending.PASSED: "✓",
    Ending.VIOLATED: "✗",
    Ending.SUSPECTED: "!",
    Ending.NOT_REACHED: "?",
    Ending.NOT_PLAYED: "-",
}


class NodeState(NamedTuple):
    role: str
    term: int
    commit: int
    last_index: int | None
    log: list[tuple[int, int, int]]
    """Each term in the entries that a poll has read, with its first and its last index."""
    snapshot_index: int | None = None


class ScenarioStep(msgspec.Struct, frozen=True, omit_defaults=True):
    time: int
    """When the step was complete."""
    text: str
    nodes: dict[str, NodeState | None] = {}
    """None stands for a node that a fault had stopped."""
    is_violation: bool = False
    """It marks the moment at which the records proved a violation."""


class Stall(msgspec.Struct, frozen=True):
    """Progress that an invariant requires of a node, and that it did not make within the recovery limit."""

    rule: str
    node: str
    since: int
    until: int
    text: str
    away: str = ""
    """The only node that was away, if the limit was that of the promise of failover."""


class Lack(msgspec.Struct, frozen=True):
    """Something that a scenario needs, and that the set-up does not have. Scenarios with equal ones can be grouped."""

    what: str
    """It completes "needs", as in "five nodes"."""
    remedy: str
    """A sentence that says how to provide it, or that nothing needs to change."""


class Play(msgspec.Struct, omit_defaults=True):
    """One scenario in one run, with all its attempts."""

    name: str
    outcome: Ending
    text: str = ""
    """The situation that the polls showed, or the violation, or what was missing."""
    begin: int = 0
    end: int = 0
    steps: list[ScenarioStep] = []
    """Those of the last attempt at one variant, or of all attempts at it after a violation or a suspicion."""
    rules: list[str] = []
    """The ids of the invariants that it tests. If it has passed, each had an occasion to fail."""
    fields: list[str] = []
    """The fields and methods from which its polls had any data."""
    witness: list[tuple[str, int]] = []
    """The node and the time of each line of status.jsonl that shows the situation."""
    progress: list[str] = []
    """The invariants about progress that it saw hold."""
    stall: Stall | None = None
    broken: str = ""
    """The id of the invariant whose violation has ended it."""
    suspected: str = ""
    """The id of the invariant that a node seems to have broken."""
    is_overloaded: bool = False
    """It was not reached, and the machine was overloaded however often it was repeated."""
    tolerated: list[str] = []
    """The invariants that were violated meanwhile, but are expected or have been listed under another scenario."""
    is_complete: bool = False
    """Its last attempt played all steps, whether or not they tested its rules."""
    is_users: bool = False
    """It is from the user's files, so nothing has checked that its rules could have failed."""
    member_needs: list[str] = []
    """What the client lacked for changes of the members, in the runs of releases without `lacks`."""
    is_unsupported: bool = False
    """It was not reached because the set-up lacks something that it needs, so playing it again would not help."""
    family: str = ""
    """The group of related scenarios to which it belongs. It is empty in the runs of earlier releases."""
    lacks: list[Lack] = []
    """What the set-up lacks, if it `is_unsupported`."""
    advice: str = ""
    """If it was not reached, what the user can change, or that nothing is needed. It has the remedies of `lacks`."""
    has_error: bool = False
    """It was given up because of a mistake in its own code."""
    situation: str = ""
    """What the scenario is meant to bring about. It is recorded only with a violation or a suspicion."""
    variant: str = ""
    """The variant that was not reached, or in which it was violated or suspected."""
    reached: list[str] = []
    """The variants that have passed."""
    is_up_to_chance: bool = False
    """It was not reached because of its timing, which may be different next time."""
    restarted_for: list[str] = []
    """The invariants, listed under other scenarios, whose violation it got past by restarting the servers."""
    announced: Ending | None = None
    """The outcome that was shown when it ended, if the check of the whole run has found another."""

    @property
    def is_skipped(self) -> bool:
        """True if the set-up lacks something for it, or if it was not even begun. Many share such a reason."""
        return self.outcome is Ending.NOT_REACHED and bool(self.lacks or self.member_needs or not self.end)

    @property
    def brief(self) -> Play:
        """The part that a search or a night keeps of a run."""
        return msgspec.structs.replace(self, steps=[], witness=[], progress=[], stall=None)

    def unless_overloaded(self, delay: SchedulingDelay | None, limit_s: float) -> Play:
        """Returns a play that was not reached, if this one ended at a stall that overload may explain."""
        found = self.stall and overload(delay, self.stall.since, self.stall.until, limit_s=limit_s)
        if not (self.stall and found):
            return self
        text = found.excuse(self.stall.text)
        return msgspec.structs.replace(self.corrected(Ending.NOT_REACHED, text), stall=None, is_overloaded=True)

    def corrected(self, outcome: Ending, text: str, broken: str = "") -> Play:
        announced = self.announced or self.outcome
        return msgspec.structs.replace(
            self, outcome=outcome, text=text, broken=broken, announced=None if announced is outcome else announced
        )

    def purpose(self) -> str:
        """Says what it tests and how, which is often the diagnosis of its violation."""
        variant = f', in its variant "{self.variant}",' if self.variant else ""
        text = f"{self.name}{variant} tests {quote_rules(self.rules) or 'no particular rule'}."
        return f"{text} {self.situation}".rstrip()

    def line(self) -> str:
        line = f"{SYMBOLS[self.outcome]} {self.name} {self.outcome}"
        if self.variant:
            line += f' in its variant "{self.variant}"'
        if self.text:
            line += f": {self.text}"
        if self.restarted_for:
            line += f". It restarted the servers to get past the known violation of {quote_rules(self.restarted_for)}"
        if self.reached:
            line += ". Variants reached: " + "; ".join(self.reached)
        if self.advice and self.outcome is Ending.NOT_REACHED:
            line += f". {self.advice}"
        return line


class ScenarioLog(msgspec.Struct):
    plays: list[Play] = []
    voters: dict[str, int] = {}
    """When each node first campaigned or led, which shows that it is no learner."""

    @property
    def end(self) -> int:
        return max((play.end for play in self.plays), default=0)

    def without_excused_stalls(self, delay: SchedulingDelay | None, limit_s: float) -> ScenarioLog:
        return msgspec.structs.replace(self, plays=[play.unless_overloaded(delay, limit_s) for play in self.plays])

    def quorum_at(self, time_ns: int) -> int:
        """Returns how many nodes a majority has at least."""
        return sum(since_ns <= time_ns for since_ns in self.voters.values()) // 2 + 1


def describe(anomaly: Anomaly) -> str:
    rule = anomaly.details.get("rule")
    return f"{quote_rules([rule])}: {anomaly.text}" if rule else anomaly.text


def ended_by(rule: str, first: str) -> str:
    """`first` is the scenario under which the violation is listed, or empty if it is expected."""
    return f"it ended at the violation of {quote_rules([rule])}, which {f'{first} shows' if first else 'is expected'}"


def judged(plays: Sequence[Play], results: Sequence[Result]) -> list[Play]:
    """Corrects the outcomes by the check of the whole run, which sees more than the one after each scenario."""
    anomalies, corrected = [each for result in results for each in result.anomalies], []
    for play in plays:
        during = (each for each in anomalies if play.begin <= each.details.get("at_ns", -1) <= play.end)
        own = [each for each in during if each.details.get("rule") not in play.tolerated]
        if own and play.outcome is not Ending.VIOLATED and not play.broken:
            text, rule = describe(own[0]), own[0].details.get("rule", "")
            corrected.append(play.corrected(Ending.VIOLATED, text, rule))
        elif play.outcome is Ending.VIOLATED and not anomalies:
            text = f"the records of the whole run do not prove the violation at which it ended ({play.text})"
            corrected.append(play.corrected(Ending.NOT_REACHED, text))
        else:
            corrected.append(play)
    return corrected


def reached_in(plays: Iterable[Play]) -> list[Play]:
    """Only these can be a reproducer, since a run of any other is inconclusive even after a fix."""
    return [play for play in plays if play.outcome in (Ending.PASSED, Ending.VIOLATED)]


def suspected_in(plays: Iterable[Play]) -> list[Play]:
    return [play for play in plays if play.outcome is Ending.SUSPECTED]


def describe_suspicion(play: Play) -> str:
    settled = f"If your system does this by design, add {play.suspected} to not_promised"
    return f"{play.name}: {play.text}. No attempt led to a wrong result, so no violation is proven. {settled}"


def check_plays(plays: Sequence[Play]) -> Iterator[Result]:
    """A run has not tested what it was asked to if a scenario has left a doubt, or if none was reached."""
    suspected = suspected_in(plays)
    overloaded = [play for play in plays if play.is_overloaded]
    mistaken = [play for play in plays if play.has_error]
    if suspected:
        reason = describe_suspicion(suspected[0])
        yield Result(checker=SUSPICION, verdict=Verdict.UNKNOWN, reason=reason, promises=(RAFT_INVARIANTS,))
    if overloaded:
        reason, details = f"{overloaded[0].name}: {overloaded[0].text}", {OVERLOADED: True}
        yield Result(checker=OVERLOAD, verdict=Verdict.UNKNOWN, reason=reason, details=details, promises=())
    if mistaken:
        reason = f"the scenario {mistaken[0].name} was given up, because {mistaken[0].text}"
        yield Result(checker=MISTAKE, verdict=Verdict.UNKNOWN, reason=reason, promises=())
    if reached := len(reached_in(plays)):
        yield Result(checker=NAME, verdict=Verdict.VALID, operations=reached, details={"unit": "scenario"}, promises=())
    elif not (suspected or overloaded or mistaken):
        reason = next((f" ({play.name}: {play.text})" for play in plays if play.text), "")
        yield Result(checker=NAME, verdict=Verdict.UNKNOWN, reason=f"no scenario was reached{reason}", promises=())


def remaining(plays: Sequence[Play]) -> tuple[str, ...]:
    """Returns the scenarios that are left for another run, unless this one got nowhere."""
    rest = tuple(play.name for play in plays if play.outcome is Ending.NOT_PLAYED)
    return rest if len(rest) < len(plays) else ()


def best_known(plays: Iterable[Play]) -> list[Play]:
    """Returns one play of each scenario: a violation, a suspicion, or else the one that got furthest."""
    order = (Ending.VIOLATED, Ending.SUSPECTED, Ending.PASSED, Ending.NOT_REACHED, Ending.NOT_PLAYED)
    best = dict[str, Play]()
    for play in plays:
        best[play.name] = min(best.get(play.name, play), play, key=lambda each: order.index(each.outcome))
    return [*best.values()]


def violated_in(plays: Iterable[Play]) -> tuple[str, ...]:
    return tuple(play.name for play in plays if play.outcome is Ending.VIOLATED)


def up_to_violation(plays: Sequence[Play]) -> list[Play]:
    """Returns the plays that did something, without any after the first violation."""
    end = next((at + 1 for at, play in enumerate(plays) if play.outcome is Ending.VIOLATED), None)
    return [play for play in plays[:end] if play.steps or play.outcome is Ending.VIOLATED]


def quote_rules(rules: Iterable[str]) -> str:
    return " and ".join(f'"{invariant_title(rule)}"' for rule in rules)


def tally(plays: Sequence[Play], *, names_misses: bool = True) -> str:
    """Returns a text such as "19 passed; 1 violated (figure-8); 7 skipped"."""
    texts = []
    for outcome in Ending:
        names = [play.name for play in plays if play.outcome is outcome and not play.is_skipped]
        is_named = outcome in (Ending.VIOLATED, Ending.SUSPECTED) or (names_misses and outcome is Ending.NOT_REACHED)
        if names:
            texts.append(f"{len(names)} {outcome}" + (f" ({', '.join(dict.fromkeys(names))})" if is_named else ""))
    if skipped := sum(play.is_skipped for play in plays):
        texts.append(f"{skipped} skipped")
    return "; ".join(texts)

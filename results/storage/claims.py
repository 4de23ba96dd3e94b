"""The data model of a cause, which explains anomalies. A `Claim` is a piece of text with a pointer to its evidence.

A cause uses claims in three ways:

- `claims` are concatenated to form the explanation, so they carry their punctuation: "n1 was paused", ", and ...".
- `account` lists the events that led to the anomaly. Each text follows a node's name: "was paused until 6.0 s".
- `notes` are caveats and stack frames.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

import msgspec

from raftstorm.checkers.cluster.fault_intervals import Moment
from raftstorm.checkers.raft.member_changes import MEMBER_CHANGE

UNKNOWN = ""
"""The rule id of an unexplained anomaly."""
CRASH = "nodes-keep-running"

# Values of `Claim.fact` that affect how a claim is shown.
NOT_KNOWN = "not-known"
"""The claim says that nothing explains the anomaly."""
REDUCED = "reduced"
"""The claim gives the schedule to which the run was reduced."""
CANDIDATES = "candidates"
"""The claim begins a list of faults, any of which may be the cause."""
FAILURE = "failure"
"""The event is the failure itself, rather than something that led to it."""
CAVEAT = "caveat"
LIMITATION = "limitation"
"""A caveat that applies to every fault of a kind. Only the report and `--verbose` show it."""
FRAME = "frame"

MAX_EVENTS = 5
MAX_CONTEXT = 3
MAX_SENTENCES = 2


class Claim(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One fragment of a root-cause sentence, with a pointer to the evidence that supports it."""

    text: str
    fact: str = ""
    """What the fields below assert, for programs to read (docs/internals/history-format.md)."""
    count: int | None = None
    time: int | None = None
    """Nanoseconds since the run began."""
    until: int | None = None
    """The end of a period or an operation that began at `time`."""
    by: int | None = None
    """The latest time at which a fault may have taken effect, or a line been logged. `time` is the earliest."""
    operation: int | None = None
    """The event index of its invocation."""
    key: str | None = None
    """The operation's key."""
    fault: str | None = None
    """The fault's id in the history."""
    node: str | None = None
    """The node that the claim is about, or whose trace or log holds the evidence. Line numbers start at 1."""
    trace_line: int | None = None
    log_line: int | None = None
    others: tuple[str, ...] = ()
    """The other nodes that the fault hit."""
    error: str = ""
    """The error that clients or a log kept reporting during an outage."""

    @property
    def span_ns(self) -> tuple[int, int]:
        begin = self.time or 0
        return begin, self.until or begin

    @property
    def moment(self) -> Moment:
        """The earliest and the latest time of the event. An operation counts as happening at its response."""
        begin, end = self.span_ns
        if self.by:
            return Moment(begin, self.by)
        return Moment(begin, begin) if self.operation is None else Moment(end, end)

    @property
    def moment_ns(self) -> int:
        return self.moment.latest

    @property
    def when(self) -> str:
        """The time of an event, such as "4.20 s" or "4.20-5.13 s"."""
        if self.moment.is_precise and not (self.log_line and self.by):
            return f"{self.moment.latest / 1e9:.2f} s"
        return f"{self.moment.earliest / 1e9:.2f}-{self.moment.latest / 1e9:.2f} s"

    @property
    def subject(self) -> str:
        return self.node or "the system"  # a user's fault need not name its targets

    @property
    def predicate(self) -> str:
        """The words of an event that follow its node's name."""
        is_quoted_log_line = self.log_line and not self.fact
        return f"logged: {self.text}" if is_quoted_log_line else self.text

    def as_event(self) -> str:
        """Formats a claim of an account, such as "4.20 s n1 was paused until 6.0 s"."""
        return f"{self.when} {self.subject} {self.predicate}"

    def as_sentence(self) -> str:
        return f"{str(self.moment).capitalize()}, {self.subject} {self.predicate}"


class Cause(msgspec.Struct, frozen=True, kw_only=True):
    rule: str
    """The id of the violated invariant, or `UNKNOWN`."""
    text: str
    claims: tuple[Claim, ...]
    anomalies: tuple[int, ...] = ()
    """The positions of the explained anomalies in verdict.json, clearest first."""
    circumstance: str = ""
    """The id of the circumstance that explains the anomalies if `rule` is unknown (circumstances.py). It is no part
    of a failure's signature, because one bug shows under many circumstances."""
    account: tuple[Claim, ...] = ()
    """What happened to the nodes that misbehaved, the most relevant event first."""
    notes: tuple[Claim, ...] = ()
    """The caveats on which the finding may depend, and the top frames of a crash."""
    excerpt: tuple[Claim, ...] = ()
    """The whole lines of each log that bear on the first anomaly (log_excerpt.py)."""

    @property
    def is_known(self) -> bool:
        return bool(self.rule or self.circumstance)

    @property
    def is_missing(self) -> bool:
        """True if there is nothing to say. A cause that is not `is_known` may still name related events."""
        return any(claim.fact == NOT_KNOWN for claim in self.claims)

    @property
    def established(self) -> tuple[Claim, ...]:
        """The claims that may be called a cause: how an invariant was violated, or what `shrink` has found.

        All others are context. That includes those about a crash, whose own error is in its anomaly."""
        is_invariant = self.rule not in (UNKNOWN, CRASH)
        return self.sentences[0] if is_invariant or (self.claims and self.claims[0].fact == REDUCED) else ()

    def divide(self, claims: Sequence[Claim]) -> tuple[Sequence[Claim], Sequence[Claim]]:
        """Divides the first of its claims into those under the label "Cause", and those under "Context"."""
        count = len(claims if self.is_missing else self.established)  # "not known" claims nothing
        first = [msgspec.structs.replace(each, text=each.text.removeprefix(". ")) for each in claims[count : count + 1]]
        return claims[:count], (*first, *claims[count + 1 :])

    @property
    def needs_shrinking(self) -> bool:
        """True if only further runs can show which fault is to blame."""
        return not self.established

    @property
    def sentences(self) -> list[tuple[Claim, ...]]:
        """The claims of each sentence. A claim whose text starts with ". " begins a new one."""
        begins = [position for position, claim in enumerate(self.claims) if claim.text.startswith(". ")]
        return [self.claims[begin:end] for begin, end in pairwise([0, *begins, len(self.claims)])]

    @property
    def brief(self) -> tuple[Claim, ...]:
        """The claims of the first sentences. The others are details."""
        return tuple(claim for sentence in self.sentences[:MAX_SENTENCES] for claim in sentence)

    @property
    def events(self) -> tuple[Claim, ...]:
        """The most relevant events of the account, in order of time, but with the failure itself last."""
        operations = sum(event.operation is not None for event in self.account)  # a counterexample is shown whole
        relevant = self.account[: max(MAX_EVENTS, operations + MAX_CONTEXT)]
        relevant += tuple(event for event in self.account[len(relevant) :] if event.fact == MEMBER_CHANGE)
        return tuple(sorted(relevant, key=lambda event: (event.fact == FAILURE, event.moment_ns)))


def cause(rule: str, claims: Sequence[Claim], anomalies: Sequence[int] = ()) -> Cause:
    return Cause(
        rule=rule, text="".join(claim.text for claim in claims), claims=tuple(claims), anomalies=tuple(anomalies)
    )

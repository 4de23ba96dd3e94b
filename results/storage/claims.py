"""The data model of a cause: a sentence made of claims, each with a pointer to its evidence."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

UNKNOWN = ""
"""The rule id of an unexplained anomaly."""


class Claim(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One fragment of a root-cause sentence, with a pointer to the evidence that supports it."""

    text: str
    fact: str = ""
    """What the fields below assert, for programs to read (docs/reference/causes.md)."""
    count: int | None = None
    time: int | None = None
    """Nanoseconds since the run began."""
    until: int | None = None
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

    def as_event(self) -> str:
        """Formats a claim of an account, such as "4.2 s n1 was paused until 6.0 s"."""
        return f"{(self.time or 0) / 1e9:.1f} s {self.node} {'logged: ' if self.log_line else ''}{self.text}"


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
    log_lines: tuple[Claim, ...] = ()
    """The log lines of `account`. Earlier releases stored only these."""
    account: tuple[Claim, ...] = ()
    """What happened to the nodes that misbehaved, the most unusual event first."""

    @property
    def is_known(self) -> bool:
        return bool(self.rule or self.circumstance)

    def mentions(self, event: Claim) -> bool:
        """Returns True if the sentence already tells of a fault in the account."""
        return event.fault is not None and any(claim.fault == event.fault for claim in self.claims)


def cause(rule: str, claims: Sequence[Claim], anomalies: Sequence[int] = ()) -> Cause:
    return Cause(
        rule=rule, text="".join(claim.text for claim in claims), claims=tuple(claims), anomalies=tuple(anomalies)
    )

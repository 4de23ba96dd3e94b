"""The steps of a `trigger` fault: each waits for a protocol event, then applies an action for some time.

docs/reference/schedules.md describes the fields. The nemesis generates and validates steps. The simulator runs
them, or on real nodes the nemesis itself.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec

MESSAGE_KINDS: Final = (
    "pre_vote", "pre_vote_response", "vote", "vote_response", "append", "append_response", "heartbeat",
    "heartbeat_response", "snapshot", "snapshot_response", "read_index", "read_index_response", "timeout_now", "other",
)  # fmt: skip
MESSAGE_EVENTS: Final = tuple(f"{verb} {kind}" for kind in MESSAGE_KINDS for verb in ("send", "receive"))
NODE_EVENTS: Final = (
    "elected", "campaign", "step-down", "new-term", "commit", "configuration", "overwrite", "compact", "install",
    "sync", "synced", "save-snapshot", "start", "crash", "pause", "resume",
)  # fmt: skip
APPLIED: Final = "applied"
HEALED: Final = "healed"
CHAIN_EVENTS: Final = (APPLIED, HEALED)
"""The start and the end of the previous step's action, on its first target."""
EVENTS: Final = (*MESSAGE_EVENTS, *NODE_EVENTS, *CHAIN_EVENTS)
STATUS_EVENTS: Final = ("elected", "campaign", "step-down", "new-term")
"""The events that also show in the status of a real node."""
LOG_PREFIX: Final = "log "
"""Followed by a regular expression, it is the event that a real server logs a matching line."""
DISK_PREFIX: Final = "disk "
DISK_CALLS: Final = ("sync", "write", "create", "rename", "remove", "truncate")
"""The event "disk [CALL [PATH]]" is that a real server makes such a call on a file that matches the glob PATH."""

PROTOCOLS: Final = {
    **dict.fromkeys(("candidacy", "vote-cast", "new-leader"), "election"),
    "hand-over": "transfer",
    "recovery": "restart",
    "log-repair": "replication",
    "read-index": "read",
    **dict.fromkeys(("compaction", "snapshot-transfer", "snapshot-install", "divergent-install"), "snapshot"),
    **dict.fromkeys(
        ("learner-catch-up", "joint-configuration", "uncommitted-configuration", "member-removed"), "membership"
    ),
}
"""The protocol of each window: a time between two of its steps on one node. Entering a window is also an event."""
CRASH: Final = "crash"
TIMEOUT: Final = "timeout"
LEADER_CHANGE: Final = "leader-change"
MEMBERSHIP_CHANGE: Final = "membership-change"
LATE_MESSAGE: Final = "late-message"
REQUEST: Final = "request"
INTERRUPTIONS: Final = (CRASH, TIMEOUT, LATE_MESSAGE, REQUEST, LEADER_CHANGE, MEMBERSHIP_CHANGE)
"""What can happen inside a window: the node crashes, campaigns, or receives an outdated message or a client's request;
another node is elected; a member joins or leaves."""


def focus_name(window: str, interruption: str) -> str:
    return f"{window}:{interruption}"


FOCUSES: Final = {focus_name(window, each): (window, each) for window in PROTOCOLS for each in INTERRUPTIONS}

MESSAGE_ACTIONS: Final = ("drop", "hold", "duplicate", "replay")
EXCLUSIVE_ACTIONS: Final = ("kill", "power", "pause", "slow-disk", "replace")
"""These need a running node that no other fault holds."""
MEMBERSHIP_ACTIONS: Final = ("remove", "demote", "reconfigure")
ACTIONS: Final = (*MESSAGE_ACTIONS, *EXCLUSIVE_ACTIONS, *MEMBERSHIP_ACTIONS, "isolate", "transfer")
BURST: Final = "burst"
REDELIVER: Final = "redeliver"
FOCUS_ACTIONS: Final = (BURST, REDELIVER)
"""These matter only at particular moments, so focused chains and schedules use them, and random chains do not."""
CALL_ACTIONS: Final = ("stall", "eio", "enospc")
"""These affect one call on a real node's disk: the one that the step waited for, or else the next."""

ABSENT: Final = "absent"
"""On real nodes, those that other faults had stopped or cut off when the trigger began."""
NODE_FILTERS: Final = ("any", "leader", "follower", "same", ABSENT)
TARGETS: Final = ("node", "peer", "leader", "same", "others", "all")
MAX_AGE_S: Final = 10.0

Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e6)]


class TriggerStep(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    on: str
    node: str = "any"
    """Where the event must occur: one of `NODE_FILTERS`, a node or a role. "same" is the previous step's target."""
    skip: Annotated[int, msgspec.Meta(ge=0)] = 0
    """The number of matching events to let pass."""
    delay_s: Seconds = msgspec.field(default=0.0, name="after")
    do: str
    target: str = "node"
    """One of `TARGETS`, relative to the event, or a node's name."""
    duration_s: Seconds = msgspec.field(name="for")
    only: str | None = None
    """Limits a message action to one kind of message."""
    direction: Literal["in", "out"] = "in"
    """Whether a message action affects what the target receives or what it sends."""
    age_s: Annotated[float, msgspec.Meta(gt=0, le=MAX_AGE_S)] = msgspec.field(default=1.0, name="age")
    """How old the messages are that `replay` delivers again."""
    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    points: tuple[str, ...] = ()
    """Limits a disk event to these crash points."""
    other_than: tuple[str, ...] = ()
    """The crash points that a disk event lets pass."""
    arguments: dict[str, Any] | None = None
    """Further keys of the fault that the action starts on real nodes, such as the arguments of a client's method."""

    @property
    def disk_call(self) -> tuple[str | None, str | None] | None:
        """The call and the glob, either of which may be open, if the step waits for a disk event."""
        if not f"{self.on} ".startswith(DISK_PREFIX):
            return None
        call, _, path = self.on[len(DISK_PREFIX) :].partition(" ")
        return call or None, path or None

    @property
    def pattern(self) -> str | None:
        """The regular expression, if the step waits for a log line."""
        return self.on.removeprefix(LOG_PREFIX) if self.on.startswith(LOG_PREFIX) else None

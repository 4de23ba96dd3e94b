"""The JSON objects of the node protocol (docs/internals/node-protocol.md), validated as they are decoded."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final, Literal

import msgspec

from raftstorm.harness.simulation.interface import MessageKind, Timing

VERSION: Final = 1
ELECTION_TICKS: Final = 10

Natural = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
Positive = Annotated[int, msgspec.Meta(ge=1, le=2**53)]
Feature = Literal[
    "pre_vote", "check_quorum", "read_index", "snapshots", "transfer", "membership", "membership_on_append",
    "joint_consensus", "learners", "sync_notifications", "bootstrap_entry", "configuration_index",
]  # fmt: skip


class Role(StrEnum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class _Object(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    pass


class Hello(_Object, frozen=True):
    protocol: int
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
    features: frozenset[Feature] = frozenset()
    timing: Timing = Timing()


class Configuration(_Object, frozen=True):
    voters: tuple[Positive, ...]
    outgoing: tuple[Positive, ...] = ()
    learners: tuple[Positive, ...] = ()


class Entry(_Object, frozen=True):
    index: Positive
    term: Positive
    kind: Literal["noop", "command", "configuration"]
    data: bytes = b""
    configuration: Configuration | None = None


class Snapshot(_Object, frozen=True):
    index: Positive
    term: Positive
    configuration: Configuration
    data: bytes = b""
    configuration_index: Natural | msgspec.UnsetType = msgspec.UNSET
    """Unset without the feature of that name, so that it changes neither requests nor the size of stored records."""


class HardState(_Object, frozen=True):
    term: Natural = 0
    vote: Natural = 0
    commit: Natural = 0


class State(_Object, frozen=True):
    role: Role
    term: Natural = 0
    commit: Natural = 0
    last_index: Natural = 0
    vote: Natural = 0
    leader: Natural = 0
    configuration_index: Natural = 0


class Message(_Object, frozen=True):
    to: Positive
    kind: MessageKind
    data: bytes
    term: Natural = 0
    index: Natural = 0
    log_term: Natural = 0
    commit: Natural = 0
    entries: Natural = 0
    reject: bool = False


class Read(_Object, frozen=True):
    context: Natural
    index: Natural = 0


class Output(_Object, frozen=True):
    state: State
    snapshot: Snapshot | None = None
    entries: tuple[Entry, ...] = ()
    hard_state: HardState | None = None
    sync: Natural = 0
    messages: tuple[Message, ...] = ()
    messages_after_sync: tuple[Message, ...] = ()
    committed: tuple[Entry, ...] = ()
    reads: tuple[Read, ...] = ()


class Response(_Object, frozen=True):
    outputs: tuple[Output, ...] = ()
    refused: str = ""
    error: str = ""

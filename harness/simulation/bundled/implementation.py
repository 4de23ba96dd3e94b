"""Runs the bundled node, or a `--node-source` copy of it, in the simulator's process."""

from __future__ import annotations

import traceback
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from random import Random
from types import FrameType
from typing import Any, Final, cast

from raftstorm.checkers.raft.catalog import CONVENTIONS, FEATURES, POLLS
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.bundle import has_bug_setting
from raftstorm.harness.simulation import interface
from raftstorm.harness.simulation.bundled import message_codec
from raftstorm.harness.simulation.bundled.application_checker import KeyValueChecker
from raftstorm.harness.simulation.interface import CorruptStorage, Ledger, NodeSettings, Observations, Timing
from raftstorm.node_image.driver.config import NodeConfig
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.raft import ChangeRefused, Configuration, Entry, Raft, Ready, Snapshot
from raftstorm.node_image.raft.configurations import decode_configuration
from raftstorm.node_image.storage import Corrupt

PROGRESS_TIMEOUTS: Final = 12.0
"""An undisturbed election takes one or two election timeouts, and few elections are split."""

TAIL_ENTRIES: Final = 64
"""The number of entries that are verified after a restart. A crash damages only the end of a log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SimulatedConfig(NodeConfig):
    """The server's settings, and the deliberate bug that the simulator injects into it."""

    bug: str | None = None


def node_settings(**settings: Any) -> SimulatedConfig:
    try:
        config = SimulatedConfig(**settings)
    except ValueError as error:
        raise BadInput(f"The node refuses the settings of this run: {error}.") from error
    node_class(config.bug)  # a bug that does not fit the node must not count as the node's failure to start
    return config


def node_class(bug: str | None) -> type[Node]:
    """Returns the class of a node with this bug. Raises BadInput if a modified node has no place for it."""
    if bug is None or has_bug_setting(Path(import_module("raftstorm.node_image").__path__[0])):
        return Node
    try:
        from raftstorm.node_image.injected_bugs import variant

        return variant(Node, frozenset({bug}))
    except (ImportError, AssertionError) as error:
        reason = str(error).split(" (/")[0]
        raise BadInput(f"The bug {bug} cannot be injected into this node: {reason}.") from error


def describe_node_error(error: Exception) -> str | None:
    """Describes an exception that the node's code raised outside an input, such as in decoding a message."""
    frames = [(frame, line) for frame, line in traceback.walk_tb(error.__traceback__) if _is_in_node(frame)]
    if not frames:
        return None
    frame, line = frames[-1]
    file = "/".join(Path(frame.f_code.co_filename).parts[-2:])
    return f"the node failed at {file}:{line} in {frame.f_code.co_name} with {type(error).__name__}: {error}"


def _is_in_node(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(("raftstorm.node_image.", "node_image."))


class BundledImplementation:
    """The simulator's `Implementation` for the bundled node.

    A `modified` copy is allowed more time to abandon a leadership transfer."""

    name = "the bundled node"
    codec: interface.MessageCodec = message_codec

    def __init__(self, *, modified: bool = False) -> None:
        self.timing = Timing(progress=PROGRESS_TIMEOUTS, transfer=Timing().transfer if modified else 1.0)
        self.features = frozenset(FEATURES) - {POLLS}
        if not getattr(import_module("raftstorm.node_image"), "FOLLOWS_CONVENTIONS", True):
            self.features -= {CONVENTIONS}
        self._instrumented: dict[type[Raft], type[Raft]] = {}

    def create_node(
        self, config: Any, files: Mapping[str, bytes], rng: Random, clocks: Any, observations: Observations
    ) -> interface.Node:
        bug = config.bug if isinstance(config, SimulatedConfig) else None
        try:
            return cast(interface.Node, node_class(bug)(config, files, rng, clocks))
        except Corrupt as error:
            raise CorruptStorage(str(error)) from error

    def observe(self, node: Node, observations: Observations) -> None:
        base = type(node.raft)
        if base not in self._instrumented:
            self._instrumented[base] = instrumented(base, observations)
        node.raft.__class__ = self._instrumented[base]
        observations.on_start(node.raft, node.raft.last_entries(TAIL_ENTRIES), node.config.raft.lease_s)

    def application_checker(self, ledger: Ledger, config: NodeSettings) -> KeyValueChecker:
        return KeyValueChecker(ledger, config)

    def configuration_of(self, entry: Entry) -> Configuration:
        return decode_configuration(entry.data)

    def refuses_proposals(self, node: Node, now: float) -> bool:
        try:
            node.raft.propose((), now)  # an empty proposal changes nothing
        except ChangeRefused:
            return True
        return False

    def is_node_failure(self, error: Exception) -> bool:
        """Returns True if the node under test caused the exception.

        Raises BadInput if a modified copy lacks an attribute that the simulator needs."""
        *_, (frame, _) = traceback.walk_tb(error.__traceback__)
        if isinstance(error, AttributeError) and frame.f_globals["__name__"].startswith(f"{interface.__package__}."):
            raise BadInput(f"The node in --node-source lacks something that the simulator needs: {error}.") from error
        return True

    def close(self) -> None:
        self._instrumented.clear()


# Makes the bundled node's Raft report its observations, using only its public methods.
#
# The node constructs its own Raft and offers no hook, so the object is given a subclass after construction.


def instrumented(base: type[Raft], observations: Observations) -> type[Raft]:
    class InstrumentedRaft(base):  # type: ignore[valid-type, misc]
        __slots__ = ()

        def ready(self) -> Ready | None:
            ready = base.ready(self)
            if ready is not None:
                observations.on_ready(self, ready)
            return ready

        def persisted(self, number: int) -> None:
            observations.on_persisted(self, number)
            base.persisted(self, number)

        def compact(self, snapshot: Snapshot) -> None:
            observations.on_snapshot(self, snapshot)
            base.compact(self, snapshot)

        def read_index(self, context: int, now: float) -> None:
            observations.on_read(self, context)
            base.read_index(self, context, now)

        def propose(self, data: Sequence[bytes], now: float) -> list[tuple[int, int]]:
            positions = base.propose(self, data, now)
            observations.on_propose(positions)
            return positions

        def transfer_leadership(self, to: str, now: float) -> None:
            base.transfer_leadership(self, to, now)
            observations.on_transfer(self, now)

        def lease_read(self, now: float, wall: float = 0.0) -> int | None:
            index = base.lease_read(self, now, wall)
            if index is not None:
                observations.on_lease_read(self, index, now, wall)
            return index

    return InstrumentedRaft

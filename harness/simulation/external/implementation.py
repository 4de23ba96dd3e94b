"""Creates the nodes of a run with `--node-command`, all hosted by one adapter process."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from raftstorm.harness.simulation.external import message_codec
from raftstorm.harness.simulation.external.node import ExternalNode
from raftstorm.harness.simulation.external.process import AdapterProcess
from raftstorm.harness.simulation.external.session import AdapterSession, Configuration, Entry
from raftstorm.harness.simulation.interface import Clocks, Ledger, MessageCodec, NodeSettings, Observations


class ExternalImplementation:
    """The simulator's `Implementation` for an external Raft library. It owns the adapter `process` and closes it."""

    codec: MessageCodec = message_codec

    def __init__(self, process: AdapterProcess, names: Sequence[str]) -> None:
        self.process = process
        self._session = AdapterSession(process, names)
        self.name = process.hello.name
        self.features = self._session.features
        self.timing = process.hello.timing

    def create_node(
        self, config: NodeSettings, files: Mapping[str, bytes], rng: Random, clocks: Clocks, observations: Observations
    ) -> ExternalNode:
        return ExternalNode(self._session, config, files, rng, observations)

    def observe(self, node: ExternalNode, observations: Observations) -> None:
        observations.on_bootstrap(self._session.entries(self._session.bootstrap_entries, with_configurations=True))
        observations.on_start(node.raft, node.raft.recovered)

    def application_checker(self, ledger: Ledger, config: NodeSettings) -> None:
        """Returns no checker, because the state machine belongs to the harness and is not under test."""

    def configuration_of(self, entry: Entry) -> Configuration:
        assert entry.configuration is not None
        return entry.configuration

    def refuses_proposals(self, node: ExternalNode, now: float) -> bool:
        return node.transfer_overdue

    def is_node_failure(self, error: Exception) -> bool:
        """Returns False: the library runs in another process, so every exception here is a harness or adapter error."""
        return False

    def close(self) -> None:
        self.process.close()

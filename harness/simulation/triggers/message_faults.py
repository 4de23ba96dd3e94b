"""Drops, holds, duplicates and replays selected messages, as the network's `MessageFilter`.

Raft assumes nothing about when or how often a message arrives, with two exceptions that are respected here: forwarded
client requests are never duplicated, and a machine that was replaced by an empty one takes its messages with it.

A replayed message crossed its link when it first arrived, so a later cut does not stop it. That lets a node hear the
past while it is cut off from the present.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.node.trigger_steps import MAX_AGE_S, REDELIVER, TriggerStep
from raftstorm.harness.simulation.interface import MessageCodec
from raftstorm.harness.simulation.network import Network, Packet
from raftstorm.harness.world.virtual import VirtualWorld

RECOVERY_NS: Final = NS // 5
"""A link counts as impaired for this long after a rule has ended, so that periodic checks cannot miss a short one."""


@dataclass(eq=False)
class Rule:
    """An active trigger action that drops, holds, duplicates or replays messages."""

    step: TriggerStep
    targets: Collection[str]
    matched: int = 0
    """The number of messages that it has affected."""
    pending: list[Packet] = field(default_factory=list)
    """The messages or copies to deliver when it ends."""

    def covers(self, sender: str, to: str) -> bool:
        return (to if self.step.direction == "in" else sender) in self.targets


class MessageFaults:
    def __init__(self, world: VirtualWorld, network: Network, codec: MessageCodec) -> None:
        self._world, self._network, self._codec = world, network, codec
        self.rules: list[Rule] = []
        self._ended: deque[tuple[int, Rule]] = deque()
        self._recent: deque[tuple[int, Packet]] = deque()
        """The messages of the last `MAX_AGE_S`, with their arrival times."""
        self._replaced_at: dict[str, int] = {}
        """The number of the last message that was sent before each machine was replaced."""

    def add(self, rule: Rule) -> None:
        self.rules.append(rule)
        if rule.step.do == "replay":
            now, age = self._world.now(), int(rule.step.age_s * NS)
            for arrived, packet in self._recent:
                if now <= arrived + age:
                    self._schedule_replay(rule, packet, arrived)
        if rule.step.do == REDELIVER:
            for packet in self._latest_of_each_kind(rule):
                rule.matched += 1
                self._deliver(packet, past_cuts=True)

    def _latest_of_each_kind(self, rule: Rule) -> list[Packet]:
        """Returns the last remembered message for each link, kind and term, in the order of their first arrivals."""
        latest = {}
        for _, packet in self._recent:
            if rule.covers(packet.sender, packet.to):
                message = self._codec.decode(packet.data)
                if self._codec.may_duplicate(message):
                    summary = self._codec.summarize(message)
                    latest[packet.sender, packet.to, summary.kind, summary.term] = packet
        return list(latest.values())

    def remove(self, rule: Rule) -> None:
        self.rules.remove(rule)
        self._ended.append((self._world.now(), rule))
        for packet in rule.pending:
            self._deliver(packet)
        rule.pending.clear()

    # The MessageFilter protocol

    def admits(self, packet: Packet) -> bool:
        if self._is_obsolete(packet):
            self._network.lose(packet)
            return False
        if not self._network.direction(packet.sender, packet.to).cuts:
            self._remember(packet)
        for rule in self.rules:
            if rule.step.do not in ("replay", REDELIVER) and self._matches(rule, packet):
                rule.matched += 1
                if rule.step.do == "drop":
                    self._network.lose(packet)
                    return False
                rule.pending.append(packet)
                if rule.step.do == "hold":
                    return False
        return True

    def interferes(self, sender: str, to: str) -> bool:
        while self._ended and self._ended[0][0] < self._world.now() - RECOVERY_NS:
            self._ended.popleft()
        return any(rule.covers(sender, to) for rule in (*self.rules, *(rule for _, rule in self._ended)))

    def on_replace(self, name: str) -> None:
        self._replaced_at[name] = self._network.sent

    def _remember(self, packet: Packet) -> None:
        now = self._world.now()
        self._recent.append((now, packet))
        while self._recent[0][0] < now - MAX_AGE_S * NS:
            self._recent.popleft()
        for rule in self.rules:
            if rule.step.do == "replay":
                self._schedule_replay(rule, packet, now)

    def _is_obsolete(self, packet: Packet) -> bool:
        replaced = self._replaced_at
        return bool(replaced) and packet.number <= max(replaced.get(packet.sender, 0), replaced.get(packet.to, 0))

    def _matches(self, rule: Rule, packet: Packet) -> bool:
        if not rule.covers(packet.sender, packet.to):
            return False
        message = self._codec.decode(packet.data)
        if rule.step.do in ("duplicate", "replay") and not self._codec.may_duplicate(message):
            return False
        return rule.step.only in (None, self._codec.summarize(message).kind)

    def _schedule_replay(self, rule: Rule, packet: Packet, arrived: int) -> None:
        at = arrived + int(rule.step.age_s * NS)
        if at <= self._world.now() + rule.step.duration_s * NS and self._matches(rule, packet):
            self._world.call_at(at, partial(self._replay, rule, packet))

    def _replay(self, rule: Rule, packet: Packet) -> None:
        if rule in self.rules:
            rule.matched += 1
            self._deliver(packet, past_cuts=True)

    def _deliver(self, packet: Packet, *, past_cuts: bool = False) -> None:
        if not self._is_obsolete(packet):
            self._network.release(packet, past_cuts=past_cuts)

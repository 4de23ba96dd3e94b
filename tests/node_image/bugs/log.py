"""Scenarios for bugs in log replication and durability."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import replace

from raftstorm.node_image.driver.effects import Effect
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.injected_bugs import variant
from raftstorm.node_image.raft import Configuration, Snapshot
from raftstorm.node_image.raft.messages import AppendAccepted, AppendEntries, Heartbeat, InstallSnapshot
from raftstorm.node_image.storage import Storage, recover
from raftstorm.node_image.storage.snapshot_file import SNAPSHOT_FILE, encode_snapshot
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.driver.test_node import CONFIG, LATER, Host
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, entries


def append(cluster: ManualCluster, message: AppendEntries) -> None:
    """Delivers a message from n2 to n1."""
    cluster.deliver(Packet("n2", "n1", message))
    cluster.collect("n1")


@scenario("no-previous-check")
def previous_entry_has_another_term(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.boot("n1", 1, 1, 1)
    append(cluster, AppendEntries(3, 2, 2, 0, entries(3, 3)))
    return cluster.terms("n1") == [1, 1]


@scenario("cut-at-every-append")
def earlier_append_is_duplicated(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    for message in (AppendEntries(1, 0, 0, 0, entries(1, 1, 1, 1)), AppendEntries(1, 0, 0, 0, entries(1, 1))):
        append(cluster, message)
    return cluster.terms("n1") == [1, 1, 1]


@scenario("match-from-last-index")
def a_deposed_leader_hears_a_heartbeat(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.boot("n1", 2, 1, 2, 2)
    cluster.deliver(Packet("n2", "n1", Heartbeat(3, 0, 1)))
    cluster.collect("n1")
    return not any(response.match > 1 for response in cluster.sent_of(AppendAccepted, "n1"))


@scenario("count-follower-before-sync")
def a_followers_disk_is_slow(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.held = {"n1"}
    append(cluster, AppendEntries(1, 0, 0, 0, entries(1, 1)))
    early = cluster.sent_of(AppendAccepted)
    cluster.sync("n1")
    assert cluster.sent_of(AppendAccepted) == [AppendAccepted(1, 1)]
    return not early


@scenario("count-own-before-sync")
def leader_disk_is_slow_and_one_follower_is_unreachable(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.partition("12", "3")
    cluster.held = {"n1"}
    cluster.propose("n1", b"x")
    cluster.settle()
    return cluster.nodes["n1"].commit == 1


class KilledHost(Host):
    """A host that tracks which file contents are synced and would survive a kill."""

    def perform(self, effects: Iterable[Effect]) -> None:
        super().perform(effects)
        if not self.tokens:
            return
        self.at_sync = dict(self.files)

    def sync(self) -> None:
        synced = self.at_sync if self.tokens else None
        super().sync()
        if synced is not None:
            self.durable = synced

    def acknowledged(self) -> int:
        return max([message.match for message in self.sent if isinstance(message, AppendAccepted)], default=0)

    def kept(self) -> int:
        return Node(CONFIG, self.durable, random.Random(2), self.clocks).raft.last_index


def keeps_acknowledged_entries(bugs: Bugs, after_s: float) -> bool:
    [bug] = bugs or [None]
    host = KilledHost(replace(CONFIG, bug=bug))
    host.sync()
    host.now = LATER
    host.receive(AppendEntries(1, 0, 0, 0, tuple(entries(1, 1, 1, 1))))
    if after_s:
        host.run_until(LATER + after_s)
    kept = host.acknowledged() <= host.kept()
    host.sync_all()
    return kept


@scenario("ack-before-sync")
def killed_at_once_after_an_append(bugs: Bugs) -> bool:
    return keeps_acknowledged_entries(bugs, 0.0)


@scenario("never-sync")
def killed_long_after_an_append(bugs: Bugs) -> bool:
    return keeps_acknowledged_entries(bugs, 10.0)


@scenario("accept-torn-record")
def a_log_ends_within_a_value(bugs: Bugs) -> bool:
    written = [replace(entry, data=b"v" * 40) for entry in entries(1, 1, 1)]
    storage = Storage(recover({}))
    for entry in written:
        storage.append(None, [entry])
    write = storage.write()
    recovered = variant(recover, bugs)({write.file: write.data[:-10]})
    return list(recovered.entries) == written[:1]


@scenario("keep-log-after-snapshot")
def snapshot_ends_at_a_conflicting_entry(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.boot("n1", 2, 1, 2, 2, 2)
    cluster.deliver(Packet("n2", "n1", InstallSnapshot(3, 2, 3, cluster.configuration, 0, b"a\nb", True)))
    cluster.collect("n1")
    return cluster.machines["n1"].commands == [b"a", b"b"]


@scenario("revive-cut-entries")
def snapshot_covers_a_truncation(bugs: Bugs) -> bool:
    storage = Storage(recover({}))
    for run in (entries(1, 1, 1, 1), entries(2, 2)):
        storage.append(None, run)
    snapshot = Snapshot(2, 2, Configuration(frozenset({"n1"})), b"")
    storage.mark_snapshot(2, 2)
    write = storage.write()
    recovered = variant(recover, bugs)({write.file: write.data, SNAPSHOT_FILE: encode_snapshot(snapshot)})
    return recovered.entries == []


@scenario("lose-what-replaces-a-write")
def a_leaders_entries_replace_those_that_are_being_written(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.held = {"n1"}
    append(cluster, AppendEntries(1, 0, 0, 0, entries(1, 1, 1)))
    append(cluster, AppendEntries(2, 0, 0, 0, entries(1, 2, 2)))
    cluster.sync("n1")
    cluster.restart("n1")
    return cluster.terms("n1") == [2, 2]


@scenario("cut-at-snapshot")
def a_follower_has_the_snapshots_last_entry_and_more(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    append(cluster, AppendEntries(1, 0, 0, 0, entries(1, 1, 1, 1)))
    cluster.deliver(Packet("n2", "n1", InstallSnapshot(1, 2, 1, cluster.configuration, 0, b"a\nb", True)))
    cluster.collect("n1")
    return cluster.nodes["n1"].last_index == 3

"""Shows three losses in PySyncObj 0.3.17 without raftstorm, each beside a control. The nodes share one process."""

import tempfile
import time

from pysyncobj import SyncObj, SyncObjConf, replicated
from pysyncobj.node import Node
from pysyncobj.transport import Transport

NAMES = "abc"


class Link(Transport):
    ready = True

    def __init__(self, name, messages):
        super().__init__(None, None, None)
        self.name, self.messages = name, messages

    def send(self, node, message):
        self.messages.append((self.name, node.id, message))
        return True


class Replica(SyncObj):
    def __init__(self, link, directory):
        files = {"journalFile": f"{directory}/{link.name}.log", "fullDumpFile": f"{directory}/{link.name}.dump"}
        peers = [Node(name) for name in NAMES if name != link.name]
        conf = SyncObjConf(autoTick=False, useFork=False, dynamicMembershipChange=True, **files)
        super().__init__(Node(link.name), peers, conf, transport=link)
        self.items = []
        for peer in peers:
            link._onNodeConnected(peer)

    @replicated
    def add(self, item):
        self.items.append(item)


class Cluster:
    def __init__(self, directory):
        self.directory, self.messages, self.isolated, self.links, self.nodes = directory, [], None, {}, {}
        for name in NAMES:
            self.start(name)

    def start(self, name):
        self.links[name] = Link(name, self.messages)
        self.nodes[name] = Replica(self.links[name], self.directory)
        self.nodes[name].doTick()

    def run(self, rounds):
        for _ in range(rounds):
            for node in self.nodes.values():
                node.doTick()
            while self.messages:
                source, target, message = self.messages.pop(0)
                if self.isolated not in (source, target):
                    self.links[target]._onMessageReceived(Node(source), message)
                    self.nodes[target].doTick()
            time.sleep(0.01)

    def commit_some(self):
        """Returns the leader."""
        while not (leaders := [name for name in NAMES if self.nodes[name]._isLeader() and name != self.isolated]):
            self.run(1)
        for item in range(10):
            self.nodes[leaders[0]].add(item)
        self.run(50)
        return leaders[0]


def isolated_leader(cluster, is_control):
    """In the control, the old leader catches up from the log, and not from a snapshot."""
    cluster.isolated, errors = cluster.commit_some(), []
    cluster.nodes[cluster.isolated].add("lost", callback=lambda result, error: errors.append(error))
    successor = cluster.commit_some()
    if not is_control:
        cluster.nodes[successor].forceLogCompaction()
    cluster.run(30)
    cluster.isolated = None
    cluster.run(150)
    return f"acknowledged: {errors == [0]}, copies: {sum('lost' in node.items for node in cluster.nodes.values())}"


def kill_after_dump(cluster, is_control):
    """In the control, the follower has one more tick, in which it trims its journal."""
    leader = cluster.commit_some()
    follower = NAMES.replace(leader, "")[0]
    cluster.nodes[leader].add("lost")
    cluster.nodes[leader].doTick()
    cluster.nodes[leader]._SyncObj__sendAppendEntries()
    for source, target, message in cluster.messages[:]:
        if target == follower:
            cluster.links[target]._onMessageReceived(Node(source), message)
    acknowledged = max(message["next_node_idx"] - 1 for _, _, message in cluster.messages if message.get("success"))
    cluster.nodes[follower].forceLogCompaction()
    for _ in range(2 if is_control else 1):
        cluster.nodes[follower].doTick()
    cluster.start(follower)
    return f"acknowledged up to {acknowledged}, restarted with {cluster.nodes[follower]._SyncObj__raftLog[-1][1]}"


def two_removals(cluster, is_control):
    """In the control, the isolated leader removes only one of its followers."""
    cluster.isolated, errors = cluster.commit_some(), []
    leader, followers = cluster.nodes[cluster.isolated], NAMES.replace(cluster.isolated, "")
    for follower in followers[: 1 if is_control else 2]:
        leader.removeNodeFromCluster(Node(follower))
    leader.add("lost", callback=lambda result, error: errors.append(error))
    successor = cluster.nodes[cluster.commit_some()]
    return f"acknowledged: {errors == [0]}, kept by the majority's leader: {'lost' in successor.items}"


if __name__ == "__main__":
    for case in (isolated_leader, kill_after_dump, two_removals):
        for is_control in (False, True):
            with tempfile.TemporaryDirectory() as directory:
                print(f"{case.__name__}{' (control)' * is_control}: {case(Cluster(directory), is_control)}")

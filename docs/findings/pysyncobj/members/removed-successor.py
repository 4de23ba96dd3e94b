"""Shows without raftstorm that a former leader cannot follow a node whose removal it has not committed.

In the control, the other node becomes the next leader. The nodes share one process, and run only when they are ticked.
"""

import tempfile
import time

from pysyncobj import SyncObj, SyncObjConf, replicated


class Counter(SyncObj):
    def __init__(self, address, addresses, directory, **timeouts):
        conf = SyncObjConf(
            autoTick=False,
            dynamicMembershipChange=True,
            journalFile=f"{directory}/{address}",
            connectionRetryTime=0.5,
            **timeouts,
        )
        super().__init__(address, [each for each in addresses if each != address], conf)
        self.value = 0

    @replicated
    def increment(self):
        self.value += 1


def run(nodes, seconds, until=lambda: False):
    began = time.monotonic()
    while time.monotonic() < began + seconds and not until():
        for node in nodes:
            node.doTick()
        time.sleep(0.01)
    return time.monotonic() - began


def catch_up(directory, addresses, is_control):
    nodes = {each: Counter(each, addresses, directory) for each in addresses}
    run(nodes.values(), 5)
    old = nodes.pop(next(each for each in addresses if nodes[each]._isLeader()))
    removed, other = nodes
    for node in nodes.values():
        node.destroy()
    old.removeNodeFromCluster(removed)
    run([old], 0.5)
    successor, patient = other if is_control else removed, {"raftMinTimeout": 3, "raftMaxTimeout": 3.4}
    nodes = {each: Counter(each, addresses, directory, **({} if each == successor else patient)) for each in nodes}
    run(nodes.values(), 20, nodes[successor]._isLeader)
    nodes[successor].increment()
    run(nodes.values(), 1)
    return run([old, *nodes.values()], 90, lambda: old.value == 1)


if __name__ == "__main__":
    for port, is_control in ((24100, False), (24110, True)):
        with tempfile.TemporaryDirectory() as directory:
            seconds = catch_up(directory, [f"127.0.0.1:{port + each}" for each in range(3)], is_control)
            print(f"{'control' if is_control else 'removed successor'}: the former leader waited {seconds:.0f} s")

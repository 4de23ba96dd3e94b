"""An executor whose tasks end when a test says so."""

from concurrent.futures import Future
from typing import Any, NamedTuple

from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.machine_load import CpuUse
from raftstorm.harness.batch.mailbox import ClusterCall, Finished


class Submitted(NamedTuple):
    call: ClusterCall
    task: Any
    future: Future


class FakeWorkers(Executor):
    """At each tick, calls `before_end` and ends the oldest task with the result or the error of `behavior`."""

    capacity = 3

    def __init__(self, behavior):
        self.behavior = behavior
        self.before_end = lambda: None
        self.running = []
        self.seen = []
        """The numbers of the running tasks at each tick."""
        self.orders = []
        """The last order of each task that has ended."""
        self.abandoned = []

    def submit(self, function, task):
        self.running.append(Submitted(function, task, Future()))
        return self.running[-1].future

    def abandon(self, future):
        self.abandoned += [each.task.number for each in self.running if each.future is future]

    def tick(self):
        self.seen.append([each.task.number for each in self.running])
        if self.before_end() == "wait":
            return
        call, task, future = self.running.pop(0)
        self.orders.append(call.mailbox and call.mailbox.order())
        result = self.behavior(task)
        if isinstance(result, Exception):
            future.set_exception(result)
        else:
            future.set_result(result if isinstance(result, Finished) else Finished(result, CpuUse(2, 1.0, 1.0)))

"""A system file for virtual time. Each bug in `bugs` has its own trigger and its own symptom."""

from raftstorm.client import fault, parameter
from tests.virtual_time import FakeClient, FakeSystem

SYMPTOMS = {"unsynced": "set", "crash": "nodes-keep-running", "garbled": "register"}
"""How the id of each bug's failure begins."""


class Store(FakeClient):
    bugs = parameter("none")
    workloads = ("register", "set")

    def status(self):
        self.machine()
        return "leader"

    def sets(self):
        return self.machine().memory if "unsynced" in self.bugs else self.machine().disk

    def set_add(self, key, element):
        self.sets().setdefault(key, []).append(element)

    def set_read(self, key):
        return list(self.sets().get(key, []))

    def read(self, key):
        return self.machine().disk.get(key)

    def write(self, key, value):
        self.machine().disk[key] = value

    @fault(effects=[], target="leader")
    def compact(self):
        disk = self.machine().disk
        if "garbled" in self.bugs:
            disk |= {key: -1 for key, value in disk.items() if isinstance(value, int)}

    @fault(effects=[], target="leader")
    def reload(self):
        if "crash" in self.bugs:
            self.machine().exit(2, "panic: the configuration was closed")


SYSTEM = FakeSystem(Store)

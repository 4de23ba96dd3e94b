"""A system file for searches in virtual time. If `bug` is set, the fault `compact` deletes every set."""

from raftstorm.client import fault, parameter
from tests.virtual_time import FakeClient, FakeSystem


class Sets(FakeClient):
    bug = parameter(False)

    def status(self):
        self.machine()
        return "leader"

    def set_add(self, key, element):
        self.machine().memory.setdefault(key, []).append(element)

    def set_read(self, key):
        return list(self.machine().memory.get(key, []))

    @fault(effects=[], target="leader", arguments=lambda rng: {"level": rng.randint(1, 3)})
    def compact(self, level):
        if self.bug:
            self.machine().memory.clear()

    @fault(effects=[])
    def idle(self):
        pass


SYSTEM = FakeSystem(Sets)

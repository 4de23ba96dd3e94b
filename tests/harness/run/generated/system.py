"""The fake system of a generated case. Its data is in one dictionary, so it is correct unless it misbehaves."""

from collections import Counter, deque
from math import inf

from raftstorm.harness.driver.load.workload_mix import is_probe_key
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Refused, Response, Status
from tests.harness.run.generated.cases import ASYNCHRONOUS, READS, UPDATES, WORK_LIMIT_S

READ_METHODS = ("read", "set_read", "counter_read")
WORKLOAD_OF_PREFIX = {"r": "register", "set": "set", "counter": "counter", "queue": "queue", "lock": "lock"}
JOB_S = 0.3
REPLICATION_S = 1.0


class Session:
    def __init__(self, system, node, timeout_s, session):
        self.system, self.node, self.timeout_s, self.session = system, node, timeout_s, session
        self.data = system.data
        self.connected_to = None
        self.resolved_service = None

    def close(self):
        pass

    async def request(self, method, key):
        """Raises the request's error, or returns whether it is to have an effect."""
        system = self.system
        await system.world.sleep(0.002)
        self.resolved_service = "sink" if system.case.shape == "relay" and method in READ_METHODS else None
        path = {"sink"} if self.resolved_service else {self.node, "db"}
        if path & system.down:
            raise Definite("connection-refused")
        how = "hang" if path & system.paused else system.misbehaves(self.node, method, key)
        if how == "hang":
            await system.world.sleep(self.timeout_s)
            raise Indefinite("timeout")
        await self.reconnect()
        self.reject_as_standby(method)
        if (
            method not in READ_METHODS
            and system.now_s < system.case.ready_s
            and len(self.data) >= system.case.early_keys
        ):
            raise Definite("not-ready: no volumes yet")
        if how == "fail":
            raise (Definite if system.case.seed % 2 else Indefinite)("internal: 500")
        system.index += 3 * (method not in READ_METHODS)
        return how is None

    async def reconnect(self):
        starts, reconnect_s = self.system.starts[self.node], self.system.case.reconnect_s
        if reconnect_s and starts and self.connected_to != starts:
            await self.system.world.sleep(min(reconnect_s, self.timeout_s))
            if reconnect_s > self.timeout_s:
                raise Indefinite("timeout")
        connected_to, self.connected_to = self.connected_to, starts
        if connected_to not in (None, starts):
            raise Definite("broken-pipe")

    def reject_as_standby(self, method):
        case = self.system.case
        is_standby = case.shape == "primary" and self.node != self.system.primary
        if is_standby and not (method in READ_METHODS and case.standbys_read):
            raise NotLeader if case.standby_error == "not-leader" else Definite(case.standby_error)

    async def read(self, key, **_):
        await self.request("read", key)
        return Response(value=self.data.get(key))

    async def write(self, key, value):
        if await self.request("write", key):
            self.data[key] = value
        return Response()

    async def cas(self, key, expected, new):
        has_effect = await self.request("cas", key)
        if self.data.get(key) != expected:
            return Response(value=self.data.get(key), matched=False)
        if has_effect:
            self.data[key] = new
        return Response()

    async def set_add(self, key, element):
        if await self.request("set_add", key):
            elements = self.data.setdefault(key, [])
            if self.system.case.shape in ASYNCHRONOUS:
                self.system.jobs.append((elements, element))
            else:
                elements.append(element)
            if self.system.case.replicates_later:
                self.system.origins[key, element] = self.node, self.system.now_s + REPLICATION_S
        return Response()

    async def set_read(self, key, **_):
        await self.request("set_read", key)
        return Response(
            value=sorted(each for each in self.data.get(key, []) if self.system.holds(self.node, key, each))
        )

    async def counter_add(self, key, amount):
        if await self.request("counter_add", key):
            self.data[key] = self.data.get(key, 0) + amount
        return Response()

    async def counter_read(self, key, **_):
        await self.request("counter_read", key)
        return Response(value=self.data.get(key, 0))

    async def enqueue(self, key, element):
        if await self.request("enqueue", key):
            self.data.setdefault(key, []).append(element)
        return Response()

    async def dequeue(self, key):
        await self.request("dequeue", key)
        return Response(value=self.data[key].pop(0) if self.data.get(key) else None)

    async def drain(self, key):
        await self.request("drain", key)
        elements = self.data.get(key, [])
        return Response(value=[elements.pop(0) for _ in range(len(elements))])

    async def acquire(self, key):
        await self.request("acquire", key)
        if self.data.get(key):
            raise Refused("held")
        self.data[key] = self.system.index
        return Response(value=self.data[key])

    async def release(self, key, token):
        await self.request("release", key)
        if self.data.get(key) != token:
            raise Refused("not-held")
        self.data[key] = None
        return Response()


class Network:
    """Isolates one node at a time. Requests to it hang, as they do on a node without a quorum."""

    def __init__(self, system):
        self.system, self.isolated = system, {}

    async def cut(self, fault, links):
        self.isolated[fault] = [Counter(link.source for link in links).most_common(1)[0][0]]
        return await self.system.pause(self.isolated[fault])

    async def heal(self, fault):
        return await self.system.resume(self.isolated[fault])

    async def verify_healed(self):
        return Evidence(effective=True)


class System:
    """It is also the backend's capability to kill and pause its nodes."""

    name = "generated"
    omitted_operations = ("set_remove",)
    convergence_timeout_s = WORK_LIMIT_S

    def __init__(self, case, world):
        self.case, self.world, self.misbehaviour = case, world, case.misbehaviour
        self.read_modes = ("eventual",) if case.shape in ASYNCHRONOUS or case.replicates_later else ("linearizable",)
        self.data, self.jobs, self.index = {}, deque(), 1
        self.down, self.paused, self.starts, self.primary = set(), set(), Counter(), "n1"
        self.fault_times_s = []
        """When each fault began, and then the final restart."""
        self.began_s = self.ended_s = inf
        self.old_keys = []
        self.stopped_replica, self.stopped_index, self.lags = None, 0, []
        self.origins, self.forgotten = {}, []
        """For each addition that is replicated later, its node and when the others get it."""

    @property
    def now_s(self):
        return self.world.now() / 1e9

    def is_in_state(self, how):
        return self.began_s <= self.now_s < self.ended_s and self.misbehaviour.how == how

    def misbehaves(self, node, method, key):
        bad = self.misbehaviour
        if bad is None or not self.is_in_state(bad.how) or method not in bad.methods or bad.node not in (None, node):
            return None
        return bad.how if bad.keys == "all" or (key in self.old_keys) == (bad.keys != "new") else None

    def holds(self, node, key, element):
        origin, replicated_s = self.origins.get((key, element), (node, 0))
        if (key, element) in self.forgotten:
            return node == origin and self.now_s < self.ended_s
        return node == origin or replicated_s <= self.now_s

    async def work(self):
        while True:
            await self.world.sleep(JOB_S)
            while self.jobs and not (self.down or self.paused or self.is_in_state("work stops")):
                elements, element = self.jobs.popleft()
                elements.append(element)

    def checkers(self):
        return ()

    def connect(self, world, node, *, timeout_s, session) -> Session:
        return Session(self, node.name, timeout_s, session)

    async def status(self, world, node, *, timeout_s):
        if node.name in self.down | self.paused:
            return None
        if self.case.shape != "primary":
            return Status(id=node.name, role="ready")
        applied = self.index
        if node.name == self.stopped_replica and self.is_in_state("replica stops"):
            applied = self.stopped_index
            self.lags.append(self.index - applied)
        return Status(id=node.name, role="leader" if node.name == self.primary else "follower", applied=applied)

    async def kill(self, names):
        if self.began_s < inf and self.misbehaviour.ends == "next restart":
            self.ended_s = min(self.ended_s, self.now_s)
        return self.begin(self.down, names)

    async def pause(self, names):
        return self.begin(self.paused, names)

    async def restart(self, names, **_):
        self.starts.update(self.down.intersection(names))
        return self.heal(self.down, names)

    async def resume(self, names):
        return self.heal(self.paused, names)

    async def verify_healed(self):
        return Evidence(effective=not (self.down or self.paused))

    def begin(self, affected, names):
        if self.misbehaviour and self.misbehaviour.after == len(self.fault_times_s):
            self.forgotten = [each for each, (_, replicated_s) in self.origins.items() if replicated_s > self.now_s]
        self.fault_times_s.append(self.now_s)
        affected.update(names)
        if self.primary in names:
            others = (node for node in self.case.servers if node not in (self.primary, self.stopped_replica))
            self.primary = next(others, self.primary)
        return Evidence(effective=True)

    def heal(self, affected, names):
        bad = self.misbehaviour
        if affected & set(names) and bad is not None and bad.after == len(self.fault_times_s) - 1:
            self.began_s = self.now_s
            self.ended_s = self.now_s + bad.seconds if bad.ends == "in time" else inf
            self.old_keys = list(self.data)
            if bad.keys == "one old":
                self.old_keys = [key for key in self.data if not is_probe_key(key) and self.is_affected(key)][:1]
            self.stopped_replica = next((node for node in self.case.servers if node != self.primary), None)
            self.stopped_index = self.index
        affected.difference_update(names)
        return Evidence(effective=True)

    def is_affected(self, key):
        workload = WORKLOAD_OF_PREFIX[key.rstrip("0123456789")]
        return workload in READS and any(
            each in self.misbehaviour.methods for each in READS[workload] + UPDATES[workload]
        )

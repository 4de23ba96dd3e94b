"""Further dimensions of the generated systems, each of which breaks an assumption that the others share with the rule.

python -m tests.harness.run.generated.dimensions FIRST_SEED COUNT
"""

import sys
from collections import Counter
from copy import deepcopy
from dataclasses import replace
from math import inf
from random import Random

from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Definite, Indefinite, Refused
from tests.harness.run.generated.cases import LIMIT_S, WORK_LIMIT_S, Fault, draw
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import READ_METHODS, Session, System


class ChangedSession(Session):
    async def request(self, method, key):
        self.data = self.system.data
        has_effect = await super().request(method, key)
        self.system.serve(self, method, key)
        return has_effect


class Dimension(System):
    """A subclass has a correct variant, and if it names `anomalies`, a broken one that must show one of them."""

    shapes = ("one node", "symmetric", "primary")
    workloads = ("register", "set", "counter")
    anomalies = ()
    held = ()
    """The promises that the correct variant must be shown to keep."""
    session = ChangedSession

    def __init__(self, case, world):
        super().__init__(case, world)
        self.rng, self.is_broken = Random(case.seed), bool(self.anomalies) and case.seed % 2 == 1

    @staticmethod
    def adapt(case, rng):
        """Returns the case, and options for its run."""
        return case, {}

    def connect(self, world, node, *, timeout_s, session):
        return self.session(self, node.name, timeout_s, session)

    def serve(self, session, method, key):
        pass


class Quota(Dimension):
    workloads = ("set",)

    def serve(self, session, method, key):
        if method == "set_add" and len(self.data.get(key, ())) >= 10:
            raise (Definite if self.case.seed % 2 else Refused)(f"413: {key} is full")


class OneObject(Dimension):
    workloads = ("register",)

    class session(ChangedSession):
        async def read(self, key, **_):
            return await super().read("only")

        async def write(self, key, value):
            return await super().write("only", value)

        async def cas(self, key, expected, new):
            return await super().cas("only", expected, new)

    @staticmethod
    def adapt(case, rng):
        return case, {"keys": 1, "ops_per_key": 10**6}


class RefusesUpdates(Dimension):
    """After a restart, it refuses every update, or only some."""

    workloads = ("register", "set", "counter", "queue", "lock")
    anomalies = ("no-recovery",)

    def serve(self, session, method, key):
        is_update = method not in (*READ_METHODS, "dequeue", "drain", "release")
        if self.starts and is_update and (self.is_broken or self.rng.random() < 0.3):
            raise Refused("conflict")


class NamesLeader(Dimension):
    """The error of a standby has the leader's name. A broken former leader fails in another way."""

    shapes = ("primary",)
    anomalies = ("stuck-node",)

    class session(ChangedSession):
        def reject_as_standby(self, method):
            if self.system.is_broken and self.node == "n1" and self.system.starts:
                raise Indefinite("timeout")
            if self.node != self.system.primary:
                raise Definite(f"standby of {self.system.primary}")


class SlowPeer(Dimension):
    """n3 is still loading at the first fault, with an error of the same class as that of a broken n1."""

    shapes = ("symmetric",)
    anomalies = ("stuck-node",)

    def serve(self, session, method, key):
        if session.node == "n3" and self.now_s < 7.5:  # a node that is never ready makes a run unknown
            raise Indefinite("OSError: 503 still loading")
        if session.node == "n1" and self.starts and self.is_broken:
            raise Indefinite("OSError: 500 database is corrupt")


class Replica(Dimension):
    """A replica stops applying updates shortly before the first fault, and catches up some time after it, or never."""

    anomalies = ("diverged", "not-converged", "wrong-final-value", "not-linearizable")
    copy, until_s = None, inf

    def __init__(self, case, world):
        super().__init__(case, world)
        self.read_modes = (self.mode(case),)

    @staticmethod
    def mode(case):
        return "stale" if case.seed % 4 < 2 else "eventual"

    @classmethod
    def adapt(cls, case, rng):
        return replace(case, pauses_load=True, waits=False), {"read_mode": cls.mode(case)}

    def serve(self, session, method, key):
        if self.copy is None and self.now_s > 4:
            self.copy = deepcopy(self.data)
            self.until_s = inf if self.is_broken else self.now_s + WORK_LIMIT_S
        if method in READ_METHODS and self.copy and self.now_s < self.until_s and self.uses_replica(session):
            session.data = self.copy


class IdleReplica(Replica):
    """Any write after the fault makes the replica catch up."""

    shapes = ("symmetric",)

    def uses_replica(self, session):
        return session.node == "n1"

    def serve(self, session, method, key):
        if self.starts and method not in READ_METHODS:
            self.until_s = 0
        super().serve(session, method, key)


class BehindProxy(Replica):
    """Each connection to the only node reads from a replica of its own."""

    shapes = ("one node",)

    def uses_replica(self, session):
        return vars(session).setdefault("is_on_replica", self.rng.random() < 0.5)


class Rejoining(Dimension):
    """A restarted node needs a leader for a while in order to catch up. If it is broken, it never does."""

    shapes = ("primary",)
    anomalies = ("no-recovery",)
    behind, caught_up_s = None, 0
    failover_timeout_s = LIMIT_S

    @staticmethod
    def adapt(case, rng):
        at_s = 10 if case.waits or case.seed % 4 == 0 else LIMIT_S + 10
        faults = (Fault("kill", "n1", 4, 2), Fault("kill", "leader", at_s, 1 if case.waits else LIMIT_S + 3))
        case = replace(case, faults=faults, pauses_load=False, standby_error="not-leader", has_episodes=case.waits)
        return case, {"time_limit": rng.choice([20, 150]) if case.waits else at_s + LIMIT_S + 6}

    def begin(self, affected, names):
        evidence = super().begin(affected, names)
        self.primary = "n2" if len(self.fault_times_s) == 1 else "n3"
        if self.now_s < self.caught_up_s or self.primary in names:
            self.primary = None if self.now_s < self.caught_up_s else "n2"
        return evidence

    def heal(self, affected, names):
        self.primary = self.primary or "n2"
        self.caught_up_s = inf if self.is_broken else self.now_s + LIMIT_S / 2
        return super().heal(affected, names)


class WaitingWrites(Dimension):
    """While n1 is being replaced, requests wait instead of failing. If it is broken, that outlasts the limit.

    In some correct variants, the requests of that time are never answered, although a new one would be."""

    shapes = ("symmetric", "primary")
    anomalies = ("no-recovery",)
    failover_timeout_s = 4
    held = ("failover",)

    class session(ChangedSession):
        async def request(self, method, key):
            system, seed = self.system, self.system.case.seed
            outage_s = (8, 11, inf)[seed % 3] if system.is_broken else 2
            is_affected = len(system.fault_times_s) == 1 and (method not in READ_METHODS or seed % 5 < 3)
            left_s = system.fault_times_s[0] + min(outage_s, 14) - system.now_s if is_affected else 0
            if left_s > 0:
                left_s = inf if seed % 4 == 0 else left_s
                await system.world.sleep(min(left_s, self.timeout_s))
                if left_s > self.timeout_s:
                    raise Indefinite("timeout")
            return await super().request(method, key)

    @staticmethod
    def adapt(case, rng):
        faults = (Fault(rng.choice(["kill", "pause", "partition"]), "n1", 4, 14), Fault("kill", "n3", 26, 3))
        case = replace(case, faults=faults, pauses_load=False, waits=False, standby_error="not-leader")
        return case, {"call_timeout": rng.choice([1, 3, 20])}


class HangsAtStart(Dimension):
    """After the fault or the final restart, n1 runs without responding, for a while or for good."""

    shapes = ("one node", "symmetric")
    anomalies = ("stuck-node",)

    async def restart(self, names, **_):
        evidence = await super().restart(names)
        if self.starts["n1"] == 1 + self.case.final_restart:
            self.paused.add("n1")
            await self.world.sleep(10)
            if self.is_broken:
                return Evidence(effective=False, reason="n1 has not responded")
            self.paused.clear()
        return evidence

    async def verify_healed(self):
        return Evidence(effective=not self.paused, details={node: {"unresponsive": True} for node in self.paused})


DIMENSIONS = (
    Quota,
    OneObject,
    RefusesUpdates,
    NamesLeader,
    SlowPeer,
    IdleReplica,
    BehindProxy,
    Rejoining,
    WaitingWrites,
    HangsAtStart,
)


def mistake(dimension, seed):
    """Runs a drawn case with this dimension, and returns what is wrong with its verdict, or None."""
    rng = Random(seed)
    plain = {"misbehaviour": None, "interrupted_s": None, "replicates_later": False, "ready_s": 0, "reconnect_s": 0}
    own = {"shape": rng.choice(dimension.shapes), "workloads": (rng.choice(dimension.workloads),), "concurrency": 6}
    case, options = dimension.adapt(replace(draw(seed), faults=(Fault("kill", "n1", 6, 1),), **plain, **own), rng)
    outcome = run_case(case, dimension, **options)
    verdict, kinds = outcome.verdict, {each["kind"] for each in outcome.verdict["anomalies"]}
    reasons = [each["reason"] for each in verdict["checkers"] if each["verdict"] == "unknown"]
    if outcome.system.is_broken:
        is_right = not kinds.isdisjoint(dimension.anomalies)
    else:
        is_right = not kinds and all(reason.startswith("too few") for reason in reasons)
        is_right &= all(each["outcome"] == "held" for each in verdict["promises"] if each["name"] in dimension.held)
    texts = [each["text"] for each in verdict["anomalies"]]
    return None if is_right else f"{case}: {verdict['verdict']} {kinds} {[*texts, *reasons][:2]}"


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    wrong = Counter()
    for dimension in DIMENSIONS:
        for seed in range(first, first + count):
            if text := mistake(dimension, seed):
                wrong[dimension.__name__] += 1
                print(dimension.__name__, text, flush=True)
    print(f"{wrong.total()} of {count * len(DIMENSIONS)} wrong: {dict(wrong)}")
    sys.exit(bool(wrong))

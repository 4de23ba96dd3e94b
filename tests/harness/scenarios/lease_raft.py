"""The library server with what depends on clocks: reads under a lease, and locks with a time to live.

With the variation "leases", a leader serves its ordinary reads under a lease, and asks a majority only without one.
"""

from math import inf

from tests.harness.scenarios.library_raft import LibraryRaft
from tests.harness.scenarios.varied_raft import LEASE_S

MISTAKES = {
    "lease-on-wall-clock": "A leader measures its lease on the wall clock",
    "lease-from-response": "It counts the lease from the arrival of a response",
    "lease-ignores-drift": "Its lease lasts as long as a voter's promise, on a slower clock",
    "voters-ignore-lease": "A node votes although it has just confirmed a lease",
    "voter-forgets-lease": "It does so after a restart",
    "voter-on-wall-clock": "It measures the time since the last heartbeat on the wall clock",
    "lock-on-wall-clock": "A leader measures a lock's time to live on the wall clock",
    "lock-expires-locally": "Each node ends a lock by its own clock, without an entry",
}
SLOW_NODE = "n1"
SLOW_RATE, FAST_RATE = 0.6, 1.4
"""Of the clocks, with the variation "drift"."""
MARGIN = 0.9


class LeaseRaft(LibraryRaft):
    def __init__(self, config, records, write, send, now, rng):
        variations = config["variations"]
        if "leases" in variations:
            config = {**config, "variations": variations | {"sticky"}}
        rate = SLOW_RATE / 2 if "long-timeouts" in variations else 1
        if "drift" in variations:
            rate = SLOW_RATE if config["node"] == SLOW_NODE else FAST_RATE
        self.wall_offset = lambda: config["clocks"].offset_s(config["node"])
        self.last_offset_s = self.wall_offset()
        self.confirmed_s, self.lock_ends, self.handed_over_term = {}, {}, None
        super().__init__(config, records, write, send, lambda: rate * now(), rng)

        self.lease_s = LEASE_S * MARGIN
        if "drift" in variations and "lease-ignores-drift" not in self.bug:
            self.lease_s *= SLOW_RATE / FAST_RATE
        if "leases" in variations and records and "voter-forgets-lease" not in self.bug:
            self.heard_s = self.now()

    def _clock(self, mistake):
        return self.now() + (self.wall_offset() if mistake in self.bug else 0)

    def tick(self):
        self._follow_wall_clock()
        super().tick()
        self._expire_locks()

    def _follow_wall_clock(self):
        jump_s = self.wall_offset() - self.last_offset_s
        self.last_offset_s += jump_s
        if "voter-on-wall-clock" in self.bug:
            self.deadline -= jump_s
            self.heard_s -= jump_s

    # The leader's lease

    def receive(self, message):
        self._follow_wall_clock()
        if "voters-ignore-lease" in self.bug:
            self.heard_s = -inf
        super().receive(message)

    def send(self, peer, kind, **fields):
        if kind == "timeout_now":
            self.handed_over_term = self.term
        sent_s = self.message["sent_s"] if kind == "appended" else self._clock("lease-on-wall-clock")
        super().send(peer, kind, **fields, sent_s=sent_s)

    def on_appended(self, peer, is_current, message):
        if self.role == "leader" and message["asked"] == self.term:
            since_s = self.now() if "lease-from-response" in self.bug else message["sent_s"]
            self.confirmed_s[self.term, peer] = since_s
        super().on_appended(peer, is_current, message)

    def _reads_locally(self):
        return super()._reads_locally() or ("leases" in self.has and self._has_lease())

    def _has_lease(self):
        if self.role != "leader" or self.term_at(self.applied) != self.term:
            return False
        if self.handed_over_term == self.term and "lease-kept-through-transfer" not in self.bug:
            return False
        times_s = sorted(self.confirmed_s.get((self.term, peer), -inf) for peer in self.peers)
        return self._clock("lease-on-wall-clock") < times_s[1 - self.majority] + self.lease_s

    # Locks. Their state is the token and the time to live.

    def execute(self, op, key, **fields):
        if op not in ("acquire", "release", "expire"):
            return super().execute(op, key, **fields)
        held = self.data.get(key)
        if op == "acquire":
            if held:
                return {"value": False}
            self.data[key] = {"token": self.applied, "ttl_s": fields["value"]}
            self._lock_end(key)
            return {"value": self.applied}
        is_holder = bool(held) and held["token"] == fields["value"]
        if is_holder:
            del self.data[key]
        return {"value": is_holder}

    def _lock_end(self, key):
        """A node times a lock from when it first sees it."""
        lock = self.data[key]
        return self.lock_ends.setdefault((key, lock["token"]), self._clock("lock-on-wall-clock") + lock["ttl_s"])

    def _expire_locks(self):
        for key, lock in [*self.data.items()]:
            if not isinstance(lock, dict) or self._clock("lock-on-wall-clock") < self._lock_end(key):
                continue
            if "lock-expires-locally" in self.bug:
                del self.data[key]
            elif self.role == "leader":
                self.store(entries=[[self.term, {"op": "expire", "key": key, "value": lock["token"]}]])
                self.lock_ends[key, lock["token"]] += lock["ttl_s"]  # if that entry is lost, it tries again

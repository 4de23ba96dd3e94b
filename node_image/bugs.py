"""The catalogue of deliberate bugs: realistic implementation errors that measure what the harness can detect.

A node starts with at most one (`--bug NAME`) and none by default. `raftstorm bugs NAME` explains a bug, and
injected_bugs/variants.py how it is injected. The harness runs this file on its own, so it must not import the node.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final

GROUPS: Final = ("votes", "log", "commit", "reads", "state machine", "membership", "liveness")

CHECKS: Final = {
    "safety": "Raft's five safety properties (paper, figure 3) and the durability of votes and acknowledgements, "
    "checked at every simulation step, or from the traces of real nodes",
    "linearizability": "linearizability of each key or object, by values and by log indexes",
    "log indexes": "reads checked against the log index that they report",
    "exactly once": "a retried request takes effect once",
    "transactions": "transaction anomalies and the bank's total balance",
    "fenced locks": "fencing tokens increase, and a stale token releases nothing",
    "crash": "the node crashes or cannot restart from its stored data",
    "liveness": "the cluster and all its nodes make progress after healing, or while a majority is connected",
}
"""The kinds of check that can detect a bug, by the names used in `Bug.checks`."""


@dataclass(frozen=True)
class Bug:
    name: str
    description: str
    breaks: str
    """The violated rule and its source."""
    group: str
    checks: tuple[str, ...]
    """The keys of CHECKS that should detect the bug."""
    found_by: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """Options of `raftstorm run` that expose the bug. They are a hint for users; a hunt does not use them."""
    simulator_only: str | None = None
    """The reason why real nodes cannot expose the bug, if any."""
    report: str | None = None
    """A public issue or pull request about a real bug of this kind."""


def _options(**options: str) -> Mapping[str, str]:
    return MappingProxyType({name.replace("_", "-"): value for name, value in options.items()})


# Votes

FORGET_VOTE: Final = Bug(
    "forget-vote",
    "a restarted node remembers its term but not its vote",
    "Raft paper, figure 2: votedFor is persistent state on all servers",
    "votes",
    ("safety",),
    _options(nemesis="kill,partition"),
)
FORGET_TERM: Final = Bug(
    "forget-term",
    "a restarted node uses the term of its last log entry as its current term",
    "Raft paper, figure 2: currentTerm is persistent state on all servers, and increases monotonically",
    "votes",
    ("safety",),
    _options(nemesis="kill,partition"),
)
VOTE_WITHOUT_LOG_CHECK: Final = Bug(
    "vote-without-log-check",
    "a node votes for any candidate, even one whose log is behind its own",
    "Raft paper, 5.4.1: the voter denies its vote if its own log is more up-to-date",
    "votes",
    ("safety", "linearizability"),
    _options(nemesis="kill,partition"),
)
VOTE_TWICE: Final = Bug(
    "vote-twice",
    "a node grants its vote even if it has already voted in that term",
    "Raft paper, 5.2: each server votes for at most one candidate in a given term",
    "votes",
    ("safety", "linearizability"),
    _options(nemesis="kill,partition"),
)
COUNT_OLD_VOTES: Final = Bug(
    "count-old-votes",
    "a candidate counts votes that were granted in an earlier term",
    "Raft paper, 5.1 and 5.2: a candidate wins with votes of a majority for the same term",
    "votes",
    ("safety",),
    _options(nemesis="kill,partition,pause"),
)
SHORT_MAJORITY: Final = Bug(
    "short-majority",
    "a candidate wins with half of the voters, rounded down: two of four, two of five",
    "Raft paper, 5.2: a candidate wins with votes from a majority of the servers in the full cluster",
    "votes",
    ("safety",),
    _options(nemesis="partition"),
)
FREE_VOTE_ON_STEP_DOWN: Final = Bug(
    "free-vote-on-step-down",
    "a candidate or leader that steps down within its term clears its vote and may vote again",
    "Raft paper, 5.2: each server votes for at most one candidate in a given term",
    "votes",
    ("safety",),
    _options(nemesis="partition,packets"),
    report="hazelcast/hazelcast pull request 16643; microsoft/CCF pull request 8094",
)

# Log

NO_PREVIOUS_CHECK: Final = Bug(
    "no-previous-check",
    "a follower accepts an append without comparing the term of the previous entry",
    "Raft paper, figure 2, AppendEntries, receiver, step 2: the term at prevLogIndex must match prevLogTerm",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="partition,kill"),
)
CUT_AT_EVERY_APPEND: Final = Bug(
    "cut-at-every-append",
    "a follower truncates its log after the entries of every append, even if they all match",
    "Raft paper, figure 2, AppendEntries, receiver, step 3: delete only a conflicting entry and all that follow it",
    "log",
    ("safety", "liveness"),
    simulator_only="it needs reordered or duplicated appends, which TCP connections do not produce",
)
MATCH_FROM_LAST_INDEX: Final = Bug(
    "match-from-last-index",
    "a follower responds to a heartbeat with its last index, which the leader uses as the match index",
    "Raft paper, figure 2: matchIndex is the highest entry known to be replicated on the server",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="partition"),
)
COUNT_FOLLOWER_BEFORE_SYNC: Final = Bug(
    "count-follower-before-sync",
    "a follower acknowledges an append before syncing it to disk",
    "Raft paper, figure 2: persistent state is updated on stable storage before responding to RPCs",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="kill"),
)
COUNT_OWN_BEFORE_SYNC: Final = Bug(
    "count-own-before-sync",
    "a leader counts its own entries toward the quorum before syncing them",
    "Ongaro's dissertation, 10.2.1: the leader may count its own entry only once it is durable",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="kill"),
)
NEVER_SYNC: Final = Bug(
    "never-sync",
    "a node never syncs its log, so a crash loses everything written since it started",
    "Raft paper, figure 2: persistent state is updated on stable storage before responding to RPCs",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="kill"),
)
ACK_BEFORE_SYNC: Final = Bug(
    "ack-before-sync",
    "a node acknowledges entries and grants votes immediately, and syncs them later",
    "Raft paper, figure 2: persistent state is updated on stable storage before responding to RPCs",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="kill"),
)
ACCEPT_TORN_RECORD: Final = Bug(
    "accept-torn-record",
    "a restarted node accepts a torn last log record and fills the missing bytes with zeros",
    "Raft paper, figure 3, log matching: entries with the same index and term hold the same command",
    "log",
    ("safety", "crash"),
    _options(nemesis="power"),
)
KEEP_LOG_AFTER_SNAPSHOT: Final = Bug(
    "keep-log-after-snapshot",
    "a follower keeps its log instead of installing a snapshot if it has any entry at the snapshot's index",
    "Raft paper, figure 13, steps 6 and 7: keep the log only if that entry also has the snapshot's term",
    "log",
    ("safety", "linearizability"),
    _options(nemesis="partition"),
)
REVIVE_CUT_ENTRIES: Final = Bug(
    "revive-cut-entries",
    "a restart brings back truncated entries if a snapshot covers the entries that replaced them",
    "Raft paper, 5.3: a conflicting entry and all that follow it are deleted; figure 2: the log is persistent state",
    "log",
    ("safety",),
    _options(nemesis="partition,kill"),
    report="etcd-io/etcd issue 22442",
)
LOSE_WHAT_REPLACES_A_WRITE: Final = Bug(
    "lose-what-replaces-a-write",
    "entries that overwrite others during a pending write are treated as stored but never written",
    "Raft paper, figure 2: persistent state is updated on stable storage before responding to RPCs",
    "log",
    ("safety",),
    _options(nemesis="partition,kill"),
    report="etcd-io/etcd issue 1690",
)
CUT_AT_SNAPSHOT: Final = Bug(
    "cut-at-snapshot",
    "a follower drops the entries after a received snapshot even though its log matches the snapshot",
    "Raft paper, figure 13, step 6: log entries after the snapshot's last included entry are retained",
    "log",
    ("safety",),
    _options(nemesis="packets,partition"),
    report="etcd-io/etcd pull request 1763",
)

# Commitment

COMMIT_OLD_TERMS: Final = Bug(
    "commit-old-terms",
    "a leader commits entries of earlier terms as soon as a majority has them",
    "Raft paper, 5.4.2 and figure 8: only entries of the leader's own term are committed by counting replicas",
    "commit",
    ("safety",),
    _options(nemesis="kill,partition"),
)
ANSWER_ON_APPEND: Final = Bug(
    "answer-on-append",
    "a leader acknowledges a write as soon as it is appended, before it is committed",
    "Raft paper, 5.3: the leader returns a result to the client when the entry has been safely replicated",
    "commit",
    ("linearizability", "log indexes"),
    _options(nemesis="partition,kill"),
)
ANSWER_OVERWRITTEN: Final = Bug(
    "answer-overwritten",
    "a node responds to a proposal when any command is applied at its index, even another leader's",
    "Raft paper, 5.4 and section 8: a proposal is committed only if the entry at its index has its term",
    "commit",
    ("linearizability", "log indexes"),
    _options(nemesis="partition"),
)
COMMIT_PAST_MATCH: Final = Bug(
    "commit-past-match",
    "heartbeats carry a commit index past the follower's match index, so it commits unverified entries",
    "Raft paper, figure 2, AppendEntries, receiver, step 5: commit at most up to the last new entry",
    "commit",
    ("safety", "linearizability"),
    _options(nemesis="partition"),
)
APPLY_BEFORE_COMMIT: Final = Bug(
    "apply-before-commit",
    "a node applies entries as soon as they are in its log",
    "Raft paper, 5.3: an entry is applied once it is committed; figure 3, state machine safety",
    "commit",
    ("safety", "linearizability", "crash"),
    _options(nemesis="partition"),
)
DENY_WHAT_MAY_COME: Final = Bug(
    "deny-what-may-come",
    "a deposed leader reports pending commands as failed, although the next leader may commit them",
    "the client protocol: a failure is definite only if the command never takes effect",
    "commit",
    ("linearizability",),
    _options(nemesis="partition"),
    report="databendlabs/openraft issue 2095",
)

# Reads

READ_WITHOUT_CONFIRMING: Final = Bug(
    "read-without-confirming",
    "a leader serves linearizable reads without confirming that it is still the leader",
    "Ongaro's dissertation, section 6.4, step 3: a heartbeat round precedes every read-only query",
    "reads",
    ("linearizability", "log indexes"),
    _options(nemesis="partition"),
)
READ_BEFORE_OWN_COMMIT: Final = Bug(
    "read-before-own-commit",
    "a new leader serves reads before it has committed an entry of its own term",
    "Ongaro's dissertation, section 6.4, step 1: a leader must commit an entry of its term before serving reads",
    "reads",
    ("linearizability", "log indexes"),
    _options(nemesis="kill,partition"),
)
LEASE_IGNORES_DRIFT: Final = Bug(
    "lease-ignores-drift",
    "a leader's read lease lasts a whole election timeout, as if all clocks ran at the same rate",
    "Ongaro's dissertation, section 6.4.1: the lease is shorter by the bound on clock drift",
    "reads",
    ("linearizability", "log indexes"),
    _options(
        workload="register",
        keys="2",
        nemesis="partition,membership",
        nemesis_interval="2",
        read_mode="lease",
        drift="40",
        drift_bound="60",
    ),
)
WALL_CLOCK_LEASE: Final = Bug(
    "wall-clock-lease",
    "a leader measures its read lease on the wall clock instead of the monotonic clock",
    "Ongaro's dissertation, section 6.4.1: leases rely on bounded clock drift, which wall clocks do not provide",
    "reads",
    ("linearizability", "log indexes"),
    _options(nemesis="clock,partition", read_mode="lease"),
)
LEASE_KEPT_THROUGH_TRANSFER: Final = Bug(
    "lease-kept-through-transfer",
    "a leader keeps serving lease reads after starting a leadership transfer",
    "Ongaro's dissertation, section 6.4.1: a leader must expire its lease before transferring leadership",
    "reads",
    ("linearizability", "log indexes"),
    _options(nemesis="membership,partition", read_mode="lease"),
)
IGNORE_CLIENT_INDEX: Final = Bug(
    "ignore-client-index",
    "a node serves a sequential read without waiting until it has applied the client's index",
    "the sequential read guarantee: a client reads its own writes, and its reads are monotonic",
    "reads",
    ("log indexes",),
    _options(workload="follower-reads", nemesis="partition"),
)
REPORT_UNAPPLIED_INDEX: Final = Bug(
    "report-unapplied-index",
    "a follower's read responses report its last log index instead of its applied index",
    "the client protocol: a read reports the responding node's applied index",
    "reads",
    ("log indexes",),
    _options(workload="follower-reads"),
)
TAKE_ANY_READ_ANSWER: Final = Bug(
    "take-any-read-answer",
    "a follower matches a late ReadIndex response to its newest request instead of the original one",
    "Ongaro's dissertation, section 6.4: a read needs an index that was confirmed after the read arrived",
    "reads",
    ("linearizability", "log indexes"),
    _options(nemesis="packets,pause"),
    report="etcd-io/etcd issue 20418",
)
VOTE_AT_ONCE_AFTER_RESTART: Final = Bug(
    "vote-at-once-after-restart",
    "a restarted node votes immediately, although it may have confirmed a lease that is still valid",
    "Ongaro's dissertation, section 6.4.1: a lease relies on voters waiting for an election timeout",
    "reads",
    ("safety", "linearizability"),
    _options(nemesis="restart,partition", read_mode="lease"),
    report="tikv/tikv issue 15035",
)

# State machine

APPLY_RETRIES: Final = Bug(
    "apply-retries",
    "a command that a client retries is applied again",
    "Ongaro's dissertation, section 6.3: a duplicate command in a session gets the cached response",
    "state machine",
    ("exactly once",),
    _options(workload="sessions"),
)
SNAPSHOT_WITHOUT_SESSIONS: Final = Bug(
    "snapshot-without-sessions",
    "snapshots omit the sessions, so a restored node applies retries again",
    "Ongaro's dissertation, section 6.3 and 5.1: session state is part of the state machine, and of its snapshots",
    "state machine",
    ("exactly once", "linearizability"),
    _options(workload="sessions", nemesis="kill,partition"),
)
SESSION_EXPIRY_BY_CLOCK: Final = Bug(
    "session-expiry-by-clock",
    "each node expires idle sessions by its own clock",
    "Ongaro's dissertation, section 6.3: servers must agree on when a session expires",
    "state machine",
    ("exactly once",),
    _options(workload="sessions", nemesis="partition,pause"),
)
SKIP_AFTER_SNAPSHOT: Final = Bug(
    "skip-after-snapshot",
    "a node restored from a snapshot skips the first entry after it",
    "Raft paper, figure 3, state machine safety, and section 7: every entry after a snapshot is applied",
    "state machine",
    ("safety", "linearizability"),
    _options(nemesis="kill,partition"),
)
REAPPLY_AFTER_SNAPSHOT: Final = Bug(
    "reapply-after-snapshot",
    "a snapshot's index and sessions are one entry older than its values, so that entry is applied again",
    "Raft paper, section 7: a snapshot is the state at its last included index",
    "state machine",
    ("linearizability", "exactly once"),
    _options(workload="counter", nemesis="kill"),
)
CAS_AT_PROPOSAL: Final = Bug(
    "cas-at-proposal",
    "a leader evaluates a compare-and-set when it is proposed, but writes when it is applied",
    "Raft paper, section 2: commands are decided by the state machine, in the order of the log",
    "state machine",
    ("linearizability",),
    _options(workload="register"),
)
RANGE_AT_PROPOSAL: Final = Bug(
    "range-at-proposal",
    "a leader checks a transaction's key range when it is proposed, but writes when it is applied",
    "Raft paper, section 2: commands are decided by the state machine, in the order of the log",
    "state machine",
    ("linearizability",),
    _options(workload="claims"),
    report="surrealdb/surrealkv issue 28",
)
TRANSACTION_IN_PARTS: Final = Bug(
    "transaction-in-parts",
    "a leader proposes each step of a transaction as a separate entry",
    "transaction atomicity: all steps take effect or none, and no intermediate state is visible",
    "state machine",
    ("transactions",),
    _options(workload="bank"),
)
EXPIRY_BY_CLOCK: Final = Bug(
    "expiry-by-clock",
    "each node expires values and locks locally, by its own clock",
    "Raft paper, section 2: state machines are deterministic, so the same log produces the same state",
    "state machine",
    ("fenced locks",),
    _options(workload="leases", nemesis="partition,kill,pause"),
)
EXPIRY_BY_WALL_CLOCK: Final = Bug(
    "expiry-by-wall-clock",
    "a leader measures TTLs on the wall clock, so they expire early when it jumps forward",
    "the client protocol: a TTL is measured on the leader's monotonic clock",
    "state machine",
    ("fenced locks",),
    _options(workload="leases", nemesis="clock"),
    report="etcd-io/etcd issues 6700 and 12291",
)
FORWARD_AGAIN: Final = Bug(
    "forward-again",
    "a follower forwards a command again to the next leader if the previous one did not respond",
    "Ongaro's dissertation, section 6.3: only a session's sequence number makes a retry safe",
    "state machine",
    ("linearizability", "transactions"),
    _options(workload="counter,queue", nemesis="partition,kill"),
    report="fluree/db pull request 1839",
)
KEEP_REFUSED_STEPS: Final = Bug(
    "keep-refused-steps",
    "a transaction that fails at one step keeps the writes of the earlier steps",
    "transaction atomicity: all steps take effect or none",
    "state machine",
    ("transactions",),
    _options(workload="append"),
    report="etcd-io/etcd issue 18679",
)
MERGE_SNAPSHOT: Final = Bug(
    "merge-snapshot",
    "a follower merges a snapshot into its existing state, so removed set elements reappear",
    "Raft paper, figure 13, step 8: the snapshot's contents replace the state machine's",
    "state machine",
    ("safety", "linearizability"),
    _options(workload="set", nemesis="partition,kill"),
    report="jgroups-extras/jgroups-raft issue 301",
)

# Membership

TWO_CHANGES_AT_ONCE: Final = Bug(
    "two-changes-at-once",
    "a leader starts a membership change while another is in progress",
    "Ongaro's dissertation, section 4.3: C_old,new is committed, and C_new after it, before the next change begins",
    "membership",
    ("safety", "linearizability"),
    _options(nemesis="membership,partition,kill"),
)
CONFIGURATION_WHEN_COMMITTED: Final = Bug(
    "configuration-when-committed",
    "a node activates a configuration when it is committed instead of when it is appended",
    "Raft paper, section 6: a server always uses the latest configuration in its log, committed or not",
    "membership",
    ("safety", "linearizability"),
    _options(nemesis="membership,partition,kill"),
)
COUNT_REMOVED: Final = Bug(
    "count-removed",
    "a leader keeps replicating to removed nodes and counts them toward the commit quorum",
    "Raft paper, section 6: only servers in the configuration count toward a majority",
    "membership",
    ("safety", "linearizability"),
    _options(nemesis="membership,partition,kill"),
)
COUNT_LEARNERS: Final = Bug(
    "count-learners",
    "a leader counts learners as if they were voters",
    "Ongaro's dissertation, section 4.2.1: servers that catch up are not counted towards majorities",
    "membership",
    ("safety", "linearizability"),
    _options(nemesis="membership,partition,kill"),
)
LEAVE_JOINT_EARLY: Final = Bug(
    "leave-joint-early",
    "a leader appends the new configuration before the joint one is committed",
    "Raft paper, section 6: only once C_old,new is committed may C_new be appended",
    "membership",
    ("safety", "linearizability"),
    _options(nemesis="membership,partition,kill"),
)
RESTART_WITH_OLD_MEMBERS: Final = Bug(
    "restart-with-old-members",
    "a restarted node uses its snapshot's configuration and ignores later ones in its log",
    "Raft paper, section 6: a server always uses the latest configuration in its log",
    "membership",
    ("safety", "liveness"),
    _options(nemesis="membership,kill"),
    report="camunda/camunda pull request 62837",
)
SNAPSHOT_WITH_NEWEST_MEMBERS: Final = Bug(
    "snapshot-with-newest-members",
    "a snapshot records the latest configuration, even an uncommitted one past the snapshot's index",
    "Raft paper, section 7: a snapshot has the latest configuration as of its last included index",
    "membership",
    ("safety",),
    _options(nemesis="membership,partition,kill"),
    report="canonical/raft issue 250",
)
KEEP_MEMBERS_THROUGH_SNAPSHOT: Final = Bug(
    "keep-members-through-snapshot",
    "a node that installs a snapshot keeps a configuration from the log that the snapshot replaced",
    "Raft paper, figure 13, step 8: the snapshot's cluster configuration is loaded",
    "membership",
    ("safety",),
    _options(nemesis="membership,partition"),
    report="databendlabs/openraft issue 1808",
)

# Liveness

EQUAL_ELECTION_TIMEOUTS: Final = Bug(
    "equal-election-timeouts",
    "all nodes use the same fixed election timeout",
    "Raft paper, 5.2: randomized election timeouts make split votes rare and resolve them quickly",
    "liveness",
    ("liveness",),
    _options(nemesis="kill,partition"),
)
LEAD_WITHOUT_QUORUM: Final = Bug(
    "lead-without-quorum",
    "a leader that hears from no majority does not step down",
    "Ongaro's dissertation, section 6.2: a leader steps down if no majority responds within an election timeout",
    "liveness",
    ("liveness",),
    _options(nemesis="partition"),
)
REMOVED_NODE_CAMPAIGNS: Final = Bug(
    "removed-node-campaigns",
    "a removed node keeps starting elections, and the other nodes take part in them",
    "Ongaro's dissertation, section 4.2.3: servers that hear from a leader refuse to take part in elections",
    "liveness",
    ("liveness",),
    _options(nemesis="membership"),
)
NEVER_SEND_SNAPSHOT: Final = Bug(
    "never-send-snapshot",
    "a leader keeps sending its oldest entries to a follower that needs a snapshot",
    "Raft paper, section 7: the leader sends a snapshot when it has discarded the next entry that a follower needs",
    "liveness",
    ("liveness",),
    _options(nemesis="kill,partition"),
)
NEVER_GIVE_UP_TRANSFER: Final = Bug(
    "never-give-up-transfer",
    "a leader never aborts a transfer, and rejects commands until another node is elected",
    "Ongaro's dissertation, section 3.10: a transfer that takes longer than an election timeout is aborted",
    "liveness",
    ("liveness",),
    _options(nemesis="membership,partition,kill"),
    report="databendlabs/openraft issue 1747",
)
LEARNERS_IGNORE_CANDIDATES: Final = Bug(
    "learners-ignore-candidates",
    "a learner ignores vote requests, although it may have been promoted without knowing it",
    "Ongaro's dissertation, section 4.1: servers process requests by the sender's configuration, not their own",
    "liveness",
    ("liveness",),
    _options(nemesis="membership,partition,kill"),
    report="tikv/raft-rs issue 57; etcd-io/etcd pull request 10998",
)
SILENT_IN_A_NEWER_TERM: Final = Bug(
    "silent-in-a-newer-term",
    "a node with a newer term silently ignores its leader and cannot win an election, so it never rejoins",
    "Raft paper, 5.1 and figure 2: a server rejects a stale message by responding with its own term",
    "liveness",
    ("liveness",),
    _options(nemesis="membership,partition"),
    report="cockroachdb/cockroach issue 1131; etcd-io/etcd pull request 5468",
)

BUGS: Final = {bug.name: bug for bug in list(globals().values()) if isinstance(bug, Bug)}
"""All bugs above by name, in the order of their definitions, which is that of GROUPS."""

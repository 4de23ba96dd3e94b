"""The catalogue of Raft invariants, shared by the simulator, root-cause analysis, reports and coverage.

The ids are stored in runs and failure signatures, so they never change. People are shown the titles.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Final, NamedTuple

APPLICATION: Final = "application"
CONVENTIONS: Final = "conventions"
POLLS: Final = "polls"
FEATURES: Final[Mapping[str, str]] = {
    "pre_vote": "pre-vote",
    "check_quorum": "check-quorum",
    "read_index": "read indexes",
    "snapshots": "snapshots",
    "transfer": "leadership transfer",
    "membership": "membership changes",
    "membership_on_append": "membership changes that take effect when they are appended",
    "configuration_index": "the index of the configuration in use",
    "leases": "leader leases",
    APPLICATION: "a node with its own state machine, client protocol and membership procedure",
    CONVENTIONS: "the bundled node's conventions, from which a correct Raft may deviate",
    POLLS: "status polls, as in a scenario",
}
"""What an invariant can require beyond Raft state, writes and message summaries."""


class Invariant(NamedTuple):
    text: str
    source: str
    requires: frozenset[str] = frozenset()
    """The `FEATURES` without which the invariant cannot be observed or need not hold."""
    title: str = ""


def _invariant(title: str, text: str, source: str, *requires: str) -> Invariant:
    return Invariant(text, source, frozenset(requires), title)


INVARIANTS: Final[Mapping[str, Invariant]] = {
    # Terms and votes
    "terms-only-grow": _invariant("Term monotonicity", "a node's term never decreases", "Raft paper, figure 2"),
    "terms-are-kept": _invariant(
        "Term persistence", "a node keeps its current term across restarts", "Raft paper, figure 2"
    ),
    "votes-are-kept": _invariant("Vote persistence", "a node keeps its vote across restarts", "Raft paper, figure 2"),
    "votes-are-final": _invariant(
        "Vote finality", "a node keeps its vote until its term ends", "Raft paper, figure 2", POLLS
    ),
    "one-vote-a-term": _invariant(
        "One vote per term", "a node votes for at most one candidate in a term", "Raft paper, 5.2"
    ),
    "voters-compare-logs": _invariant(
        "Election restriction", "a voter denies its vote if its own log is more up-to-date", "Raft paper, 5.4.1"
    ),
    "elected-by-a-quorum": _invariant(
        "Election quorum", "a candidate wins with the votes of a majority for the same term", "Raft paper, 5.2"
    ),
    "one-leader-a-term": _invariant(
        "Election safety", "a term has at most one leader", "Raft paper, figure 3, election safety"
    ),
    "newer-terms-are-told": _invariant(
        "Stale leader notification",
        "a node that rejects a stale leader responds with the newer term",
        "Raft paper, 5.1",
        CONVENTIONS,
    ),
    "candidates-are-answered": _invariant(
        "Vote request handling",
        "a node responds to vote requests even if it does not know that it is a voter",
        "Ongaro's dissertation, 4.1",
        CONVENTIONS,
    ),
    # Durability
    "votes-are-durable-first": _invariant(
        "Vote synced before response", "a node persists its term and vote before it responds", "Raft paper, figure 2"
    ),
    "entries-are-durable-first": _invariant(
        "Entries synced before acknowledgement",
        "a node persists entries before it acknowledges them",
        "Raft paper, figure 2",
    ),
    "entries-are-kept": _invariant("Log persistence", "acknowledged entries survive a restart", "Raft paper, figure 2"),
    "what-is-durable-stays": _invariant(
        "Log recovery", "a node restarts with the log that was on its disk", "Raft paper, figure 2"
    ),
    "leaders-count-what-is-durable": _invariant(
        "Leader sync before commit",
        "a leader counts itself for an entry only once its own disk has it",
        "Ongaro's dissertation, 10.2.1",
    ),
    "data-survives-a-restart": _invariant(
        "Durability across a full restart",
        "a cluster serves everything it acknowledged after all nodes have crashed and restarted",
        "Raft paper, figure 2",
    ),
    "disk-faults-stop-the-node": _invariant(
        "Fail-stop on disk errors",
        "a node stops when a sync fails, and does not start from damaged or unreadable files",
        "fault reference",
        APPLICATION,
    ),
    # Replication
    "logs-match": _invariant(
        "Log matching",
        "logs that share an entry's index and term are identical up to that entry",
        "Raft paper, figure 3, log matching",
    ),
    "log-terms-only-grow": _invariant(
        "Term order in a log", "the terms of a log's entries never decrease", "Raft paper, 5.3"
    ),
    "previous-entries-match": _invariant(
        "Append consistency check",
        "a follower appends entries only if the preceding entry matches the leader's",
        "Raft paper, figure 2, AppendEntries, step 2",
    ),
    "only-conflicts-are-cut": _invariant(
        "Truncation of conflicts only",
        "a follower removes only entries that conflict with the leader's",
        "Raft paper, figure 2, AppendEntries, step 3",
    ),
    "matches-are-true": _invariant(
        "Match index accuracy",
        "a follower acknowledges an index only if its log matches the leader's up to it",
        "Raft paper, figure 2, matchIndex",
    ),
    "snapshots-replace-other-logs": _invariant(
        "Log discard on snapshot install",
        "a follower discards its log unless it contains the snapshot's last entry",
        "Raft paper, figure 13, steps 6 and 7",
        "snapshots",
    ),
    "logs-outlive-snapshots": _invariant(
        "Log retention on snapshot install",
        "a log that contains a snapshot's last entry keeps the entries after it",
        "Raft paper, figure 13, step 6",
        "snapshots",
    ),
    "snapshot-of-no-log": _invariant(
        "Snapshots of committed entries only",
        "a snapshot ends with a committed entry",
        "Raft paper, section 7",
        "snapshots",
    ),
    "messages-respect-limits": _invariant(
        "Message size limits",
        "appends and snapshot chunks stay within the configured sizes",
        "node settings",
        CONVENTIONS,
    ),
    "leader-only-appends": _invariant(
        "Leader append-only",
        "a leader never removes or replaces its entries",
        "Raft paper, figure 3, leader append-only",
    ),
    "leaders-are-complete": _invariant(
        "Leader completeness",
        "a leader has every entry that was committed in earlier terms",
        "Raft paper, figure 3, leader completeness",
    ),
    # Commitment
    "own-term-is-counted": _invariant(
        "Current-term commit rule",
        "a leader commits only entries of its own term by counting replicas",
        "Raft paper, 5.4.2",
    ),
    "committed-by-a-quorum": _invariant(
        "Commit quorum", "an entry is committed once a majority has stored it", "Raft paper, 5.3"
    ),
    "half-cannot-commit": _invariant(
        "Commit quorum of an even number",
        "half of an even number of voters cannot commit an entry",
        "Raft paper, 5.3",
        POLLS,
    ),
    "only-voters-count": _invariant(
        "Quorum of voters only",
        "learners and removed nodes do not count towards a majority",
        "Raft paper, section 6; Ongaro's dissertation, 4.2.1",
        "membership",
    ),
    "commits-follow-the-match": _invariant(
        "Follower commit bound",
        "a follower commits only up to the last entry that it accepted from its leader",
        "Raft paper, figure 2, AppendEntries, step 5",
        CONVENTIONS,
    ),
    "only-committed-is-applied": _invariant(
        "Commit before apply", "an entry is applied only after it is committed", "Raft paper, 5.3"
    ),
    "commits-in-order": _invariant("In-order apply", "entries are applied once each, in log order", "Raft paper, 5.3"),
    "committed-for-good": _invariant(
        "State machine safety",
        "no two nodes apply different entries at the same index",
        "Raft paper, figure 3, state machine safety",
    ),
    # The state machine
    "same-state": _invariant(
        "Agreement on applied entries", "all nodes apply the same entries", "Raft paper, figure 3, state machine safety"
    ),
    "same-log-same-state": _invariant(
        "Replica state agreement",
        "nodes that have applied the log up to the same index have the same state",
        "Raft paper, section 2",
    ),
    "every-entry-is-applied": _invariant(
        "Apply completeness",
        "every node applies every committed entry that its snapshot does not cover",
        "Raft paper, figure 3, state machine safety",
    ),
    "snapshots-hold-the-state": _invariant(
        "Snapshot accuracy",
        "a snapshot holds exactly the state at its last entry",
        "Raft paper, section 7",
        "snapshots",
    ),
    "snapshots-replace-the-state": _invariant(
        "State replacement on snapshot install",
        "installing a snapshot replaces the whole state",
        "Raft paper, figure 13, step 8",
        APPLICATION,
    ),
    "sessions-are-state": _invariant(
        "Session replication",
        "sessions are part of the state and its snapshots, and expire only through the log",
        "Ongaro's dissertation, 6.3",
        APPLICATION,
    ),
    "the-log-decides": _invariant(
        "State machine determinism",
        "the result of a command depends on the log alone",
        "Raft paper, section 2",
        APPLICATION,
    ),
    # Responses to clients
    "answers-wait-for-commit": _invariant(
        "Commit before response",
        "a command is acknowledged only after its entry is committed",
        "Raft paper, 5.3",
        APPLICATION,
    ),
    "answers-are-of-the-own-entry": _invariant(
        "Response matches proposal",
        "a command succeeds only if the entry at its index is the one that was proposed",
        "Raft paper, section 8",
        APPLICATION,
    ),
    "transactions-are-one-entry": _invariant(
        "Transaction atomicity",
        "a transaction is a single entry, so its intermediate states are invisible",
        "client protocol",
        APPLICATION,
    ),
    "refused-changes-nothing": _invariant(
        "Abort atomicity", "an aborted transaction changes nothing", "client protocol", APPLICATION
    ),
    "failures-are-definite": _invariant(
        "Definite failures",
        "a failure is definite only if the command never takes effect",
        "client protocol",
        APPLICATION,
    ),
    "times-to-live-last": _invariant(
        "TTL duration", "a time to live is measured on the leader's monotonic clock", "client protocol", APPLICATION
    ),
    "retries-take-effect-once": _invariant(
        "Exactly-once retries",
        "a retried command takes effect once and gets its original response",
        "Ongaro's dissertation, 6.3",
        APPLICATION,
    ),
    "commands-execute-once": _invariant(
        "At-most-once execution",
        "a command without a session takes effect at most once for each request",
        "client protocol",
        APPLICATION,
    ),
    "requests-get-responses": _invariant(
        "One response per request",
        "a request gets exactly one response once its outcome is known or its timeout has passed",
        "client protocol",
        APPLICATION,
    ),
    "responses-follow-the-protocol": _invariant(
        "Client protocol conformance", "every kind of request has its documented result", "client protocol"
    ),
    "reads-tell-their-index": _invariant(
        "Reported read index",
        "a read reports the index that the serving node has applied",
        "client protocol",
        APPLICATION,
    ),
    "clients-never-go-back": _invariant(
        "Monotonic reads",
        "a sequential read waits until the node has applied what the client has seen",
        "client protocol",
        APPLICATION,
    ),
    # Reads
    "reads-see-what-is-committed": _invariant(
        "Read freshness",
        "a linearizable read sees everything that was committed when it arrived",
        "Ongaro's dissertation, 6.4",
        "read_index",
    ),
    "reads-are-confirmed": _invariant(
        "Leadership check before reads",
        "a leader answers a read only after a majority has confirmed that it still leads",
        "Ongaro's dissertation, 6.4, step 3",
        "read_index",
    ),
    "reads-wait-for-a-commit": _invariant(
        "Current-term commit before reads",
        "a new leader serves reads only after it has committed an entry of its own term",
        "Ongaro's dissertation, 6.4, step 1",
        "read_index",
    ),
    "leases-end-in-time": _invariant(
        "Lease duration",
        "a lease lasts at most an election timeout minus the drift bound, on a monotonic clock",
        "Ongaro's dissertation, 6.4.1",
        "leases",
    ),
    "leases-end-with-a-transfer": _invariant(
        "Lease release on transfer",
        "a lease ends when its leader starts a leadership transfer",
        "Ongaro's dissertation, 6.4.1",
        "leases",
    ),
    "voters-keep-leases": _invariant(
        "No vote during a lease",
        "a node that confirms a lease grants no vote for an election timeout, even after a restart",
        "Ongaro's dissertation, 6.4.1",
        "leases",
    ),
    "lease-is-over-first": _invariant(
        "Lease exclusivity",
        "no leader is elected before all older leases have expired",
        "Ongaro's dissertation, 6.4.1",
        "leases",
    ),
    # Membership
    "newest-configuration-counts": _invariant(
        "Use of the latest configuration",
        "a node uses the newest configuration in its log, committed or not",
        "Raft paper, section 6",
        "configuration_index",
        "membership_on_append",
    ),
    "snapshots-bring-their-members": _invariant(
        "Configuration restore from snapshots",
        "a node that installs a snapshot adopts its configuration",
        "Raft paper, figure 13, step 8",
        APPLICATION,
    ),
    "snapshots-name-their-members": _invariant(
        "Snapshot configuration accuracy",
        "a snapshot holds the configuration as of its last entry",
        "Raft paper, section 7",
        "snapshots",
    ),
    "one-change-at-a-time": _invariant(
        "One membership change at a time",
        "a membership change begins only after the previous one is committed",
        "Ongaro's dissertation, 4.3",
        APPLICATION,
    ),
    "joint-is-committed-first": _invariant(
        "Joint configuration commit",
        "the new configuration is appended only once the joint one is committed",
        "Raft paper, section 6",
        APPLICATION,
    ),
    "voters-change-jointly": _invariant(
        "Joint consensus", "voters change through a joint configuration", "Raft paper, section 6", CONVENTIONS
    ),
    "members-agree": _invariant(
        "Agreement on the members",
        "members that have applied an entry after the last change use the same configuration",
        "Raft paper, section 6",
        POLLS,
    ),
    "changes-are-kept": _invariant(
        "Membership change persistence",
        "an acknowledged change stays in force until the next one",
        "Raft paper, section 6",
        POLLS,
    ),
    "majorities-overlap": _invariant(
        "Overlap of majorities",
        "no change takes effect while it could let two disjoint majorities decide",
        "Ongaro's dissertation, 4.1",
        POLLS,
    ),
    "majorities-overlap-across-terms": _invariant(
        "Overlap of majorities across terms",
        "no change takes effect while a former leader's uncommitted change could have a disjoint majority",
        "Ongaro's dissertation, erratum to 4.1",
        POLLS,
    ),
    "only-voters-elect": _invariant(
        "Election by voters only",
        "the votes of learners and removed nodes do not count",
        "Ongaro's dissertation, 4.2.1",
        POLLS,
    ),
    # Liveness
    "new-majorities-elect": _invariant(
        "Availability after a membership change",
        "a connected majority of the committed voters elects a leader and serves",
        "Ongaro's dissertation, 4.1 and 4.2.2",
        POLLS,
    ),
    "added-nodes-catch-up": _invariant(
        "Catch-up of added nodes",
        "a node that is added gets the log and the configuration",
        "Ongaro's dissertation, 4.1",
        POLLS,
    ),
    "partial-partitions-are-survived": _invariant(
        "Availability in a partial partition",
        "a connected majority makes progress although its former leader still reaches one of its nodes",
        "Raft paper, section 2, if failover_timeout_s promises it",
        POLLS,
    ),
    "a-majority-is-enough": _invariant(
        "Availability with a majority",
        "a cluster makes progress while a majority of its nodes run and can communicate",
        "Raft paper, section 2",
        "pre_vote",
        "check_quorum",
    ),
    "transfers-are-given-up": _invariant(
        "Leadership transfer timeout",
        "a leader abandons a failed transfer and accepts commands again",
        "Ongaro's dissertation, 3.10",
        "transfer",
    ),
    "membership-changes-finish": _invariant(
        "Membership change completion",
        "a leader replicates to the members that it adds, and completes or abandons every change that it accepts",
        "Ongaro's dissertation, 4.2.1",
        APPLICATION,
    ),
    "somebody-is-elected": _invariant(
        "Election liveness",
        "randomized election timeouts make split votes rare, and resolve them quickly",
        "Raft paper, 5.2",
    ),
    "leaders-have-a-quorum": _invariant(
        "Step-down without a quorum",
        "a leader steps down when a majority stops responding",
        "Ongaro's dissertation, 6.2",
        "check_quorum",
    ),
    "the-removed-depose-nobody": _invariant(
        "Removed servers do not disrupt",
        "nodes that hear a leader ignore candidates, so removed nodes cannot disrupt it",
        "Ongaro's dissertation, 4.2.3",
        CONVENTIONS,
    ),
    "who-is-behind-gets-a-snapshot": _invariant(
        "Catch-up by snapshot",
        "a leader sends a snapshot when it has discarded the entry that a follower needs next",
        "Raft paper, section 7",
        "snapshots",
    ),
    "everything-heals": _invariant(
        "Recovery after faults", "the cluster recovers once all faults have ended", "Raft paper, section 2"
    ),
    "everybody-catches-up": _invariant(
        "Follower catch-up", "without faults, every node applies every committed entry", "Raft paper, 5.3"
    ),
    "reads-are-answered": _invariant("Read liveness", "without faults, reads are served", "Raft paper, section 8"),
    "leaders-stay": _invariant("Leader stability", "without faults, the leader does not change", "Raft paper, 5.6"),
    "nodes-keep-running": _invariant("Crash freedom", "a node does not panic or crash on its own", "node protocol"),
    # Quiescence
    "requests-are-served": _invariant(
        "Request liveness", "without faults, every kind of request is served", "client protocol"
    ),
    "work-is-finished": _invariant(
        "Completion of pending work",
        "in an idle cluster, every write, membership change and transfer has finished or been abandoned",
        "Raft paper, section 2",
    ),
    "deadlines-expire": _invariant(
        "TTL expiry", "every time to live ends once it has passed", "client protocol", APPLICATION
    ),
    "resources-are-released": _invariant(
        "Resource release",
        "an idle node holds no queued work, and no log beyond what it is configured to retain",
        "Raft paper, section 7",
        CONVENTIONS,
    ),
    "idle-clusters-are-quiet": _invariant(
        "Quiescence", "an idle cluster exchanges only heartbeats", "Raft paper, 5.2", CONVENTIONS
    ),
    "traces-are-current": _invariant(
        "Trace freshness", "a node's trace shows its start and its progress", "trace format", CONVENTIONS
    ),
}


def invariant_title(rule: str) -> str:
    """Returns an invariant's title. Any other name, such as a kind of anomaly, is returned unchanged."""
    return INVARIANTS[rule].title if rule in INVARIANTS else rule


def invariant_id(title: str) -> str:
    """Undoes `invariant_title`, ignoring case."""
    return next((rule for rule, invariant in INVARIANTS.items() if invariant.title.lower() == title.lower()), title)


def describe_violation(rule: str, what: str) -> str:
    """Appends an invariant's statement and source to a description of what a node did."""
    invariant = INVARIANTS[rule]
    return f"{what}: {invariant.text} ({invariant.source})"


def not_applicable(features: Set[str]) -> dict[str, str]:
    """Maps each invariant that cannot be checked with these features to the reason."""
    return {
        rule: "requires " + " and ".join(FEATURES[feature] for feature in sorted(missing))
        for rule, invariant in INVARIANTS.items()
        if (missing := invariant.requires - features)
    }

"""Each protocol invariant, satisfied and violated by a fake Raft state."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, cast

import pytest

from raftstorm.checkers.raft.catalog import INVARIANTS, describe_violation
from raftstorm.harness.simulation.bundled.implementation import BundledImplementation
from raftstorm.harness.simulation.bundled.message_codec import summarize
from raftstorm.harness.simulation.rules import Rules
from raftstorm.node_image.driver.effects import Clocks
from raftstorm.node_image.raft import Configuration, Entry, EntryKind, HardState, Raft, ReadState, Ready, Role, Snapshot
from raftstorm.node_image.raft.configurations import encode_configuration
from raftstorm.node_image.raft.messages import (
    AppendAccepted,
    AppendEntries,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    PreVoteResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    VoteResponse,
)

FIVE = Configuration(frozenset({"n1", "n2", "n3", "n4", "n5"}))
THREE = Configuration(frozenset({"n1", "n2", "n3"}))


@dataclass
class FakeRaft:
    """As much of a Raft as rules look at. `terms`: of its log's entries, from the first."""

    id: str
    term: int = 1
    vote: str | None = None
    role: Role = Role.FOLLOWER
    commit: int = 0
    terms: list[int] = field(default_factory=list)
    configuration: Configuration = FIVE
    leader: str | None = None
    first_index: int = 1
    durable_index: int = 0

    @property
    def last_index(self) -> int:
        return len(self.terms)

    def term_at(self, index: int) -> int | None:
        if index == 0:
            return 0
        return self.terms[index - 1] if index <= len(self.terms) else None


class Scene:
    def __init__(self, committed: Sequence[Any] = ()) -> None:
        self.violations: list[str] = []
        self.texts: list[str] = []
        self.rules = Rules(BundledImplementation(), cast(Any, self._record), self._record, self.now_ns, committed)
        self.number = 0
        self.now = 0.0

    def now_ns(self) -> int:
        return round(self.now * 1e9)

    def _record(self, rule: str, what: str, **details: Any) -> None:
        if not self.violations:  # what comes after the first one proves nothing
            self.violations.append(rule)
            self.texts.append(describe_violation(rule, what))

    def start(self, raft: FakeRaft, lease_s: float = 1.0) -> FakeRaft:
        self.rules.on_start(cast(Raft, raft), lease_s)
        return raft

    def receive(self, raft: FakeRaft, sender: str, message: Message, age_ns: int = 0) -> None:
        clocks = Clocks(self.now, self.now)
        self.rules.on_receive(cast(Raft, raft), sender, summarize(message), clocks, self.now_ns() - age_ns)

    def ready(
        self,
        raft: FakeRaft,
        *entries: Entry,
        durable: bool = True,
        snapshot: Snapshot | None = None,
        messages: Sequence[tuple[str, Message]] = (),
        committed: Sequence[Entry] = (),
        reads: Sequence[ReadState] = (),
    ) -> None:
        self.number += 1
        vote = HardState(raft.term, raft.vote)
        ready = Ready(
            self.number, vote, entries, snapshot, (), tuple(messages), tuple(committed), tuple(reads), changed=False
        )
        self.rules.on_ready(cast(Raft, raft), ready)
        self.rules.on_step(cast(Raft, raft))
        if durable:
            self.sync(raft)

    def sync(self, raft: FakeRaft) -> None:
        self.rules.on_synced(raft.id, self.rules.last_ready(raft.id))
        self.rules.on_persisted(cast(Raft, raft), self.number)

    def append(self, raft: FakeRaft, *terms: int, **more: Any) -> None:
        """Adds entries at the end of its log."""
        first = raft.last_index + 1
        raft.terms += terms
        self.ready(raft, *(entry(index, term) for index, term in enumerate(terms, first)), **more)

    def elect(self, leader: FakeRaft, *voters: str) -> FakeRaft:
        """`voters` beside itself."""
        for name in voters:
            self.receive(leader, name, VoteResponse(leader.term, True))
        leader.vote, leader.role = leader.id, Role.LEADER
        self.append(leader, leader.term)
        return leader

    def follow(self, follower: FakeRaft, leader: str, message: Message, match: int, *entries: Entry) -> None:
        """The follower accepts it and stores these entries."""
        self.receive(follower, leader, message)
        if entries:
            del follower.terms[entries[0].index - 1 :]
            follower.terms += [entry.term for entry in entries]
        self.ready(follower, *entries, messages=[(leader, AppendAccepted(message.term, match))])


def entry(index: int, term: int, configuration: Configuration | None = None) -> Entry:
    if configuration is None:
        return Entry(term, index, EntryKind.COMMAND, b"")
    return Entry(term, index, EntryKind.CONFIGURATION, encode_configuration(configuration))


@pytest.fixture
def scene() -> Scene:
    return Scene()


def test_violation_text_cites_statement_and_source() -> None:
    assert describe_violation("one-vote-a-term", "n1 votes for n2 and for n3 in term 4") == (
        "n1 votes for n2 and for n3 in term 4: a node votes for at most one candidate in a term (Raft paper, 5.2)"
    )
    for name, rule in INVARIANTS.items():
        assert name == name.lower()
        assert rule.text == rule.text.strip(" .")
        assert rule.source.startswith(
            (
                "Raft paper",
                "Ongaro's dissertation",
                "client protocol",
                "node protocol",
                "fault reference",
                "node settings",
                "trace format",
            )
        )


# Votes


@pytest.mark.parametrize("durable", [True, False])
@pytest.mark.parametrize("message", [VoteResponse(2, True), RequestVote(2, 0, 0)])
def test_vote_is_durable_before_it_is_sent(scene: Scene, message: VoteResponse | RequestVote, durable: bool) -> None:
    raft = scene.start(FakeRaft("n1"))
    raft.term, raft.vote = 2, "n1" if isinstance(message, RequestVote) else "n2"
    scene.ready(raft, durable=durable)
    scene.rules.on_send("n1", "n2", summarize(message))
    assert scene.violations == ([] if durable else ["votes-are-durable-first"])


def test_durability_requires_a_completed_sync(scene: Scene) -> None:
    raft = scene.start(FakeRaft("n1"))
    raft.term, raft.vote = 2, "n2"
    scene.ready(raft, durable=False)
    scene.rules.on_persisted(cast(Raft, raft), scene.number)
    scene.rules.on_send("n1", "n2", summarize(VoteResponse(2, True)))
    assert scene.violations == ["votes-are-durable-first"]


def test_denied_vote_needs_no_sync(scene: Scene) -> None:
    scene.start(FakeRaft("n1"))
    scene.rules.on_send("n1", "n2", summarize(VoteResponse(7, False)))
    assert scene.violations == []


@pytest.mark.parametrize(
    ("terms", "last_index", "last_term", "holds"),
    [([1, 1], 2, 1, True), ([1, 1], 1, 2, True), ([1, 1], 1, 1, False), ([1, 2], 5, 1, False)],
)
def test_a_voter_compares_the_logs(
    scene: Scene, terms: list[int], last_index: int, last_term: int, holds: bool
) -> None:
    voter = scene.start(FakeRaft("n1", terms=terms))
    scene.receive(voter, "n2", RequestVote(2, last_index, last_term))
    voter.term, voter.vote = 2, "n2"
    scene.ready(voter)
    assert scene.violations == ([] if holds else ["voters-compare-logs"])


def test_a_vote_that_is_repeated_is_not_compared_again(scene: Scene) -> None:
    """The candidate may have been elected meanwhile, and have sent entries."""
    voter = scene.start(FakeRaft("n1"))
    for _ in range(2):
        scene.receive(voter, "n2", RequestVote(2, 0, 0))
        voter.term, voter.vote = 2, "n2"
        scene.ready(voter)
        scene.append(voter, 2)
    assert scene.violations == []


def test_a_vote_that_changes_within_a_term(scene: Scene) -> None:
    voter = scene.start(FakeRaft("n1", 2, "n2"))
    scene.receive(voter, "n3", RequestVote(2, 0, 0))
    voter.vote = "n3"
    scene.ready(voter)
    assert scene.violations == ["one-vote-a-term"]


@pytest.mark.parametrize(("voters", "holds"), [(("n2", "n3"), True), (("n2",), False), ((), False)])
def test_leader_needs_a_quorum_of_votes(scene: Scene, voters: tuple[str, ...], holds: bool) -> None:
    scene.elect(scene.start(FakeRaft("n1", 4)), *voters)
    assert scene.violations == ([] if holds else ["elected-by-a-quorum"])


def test_a_vote_of_another_term_does_not_count(scene: Scene) -> None:
    leader = scene.elect(scene.start(FakeRaft("n1", 4)), "n2", "n3")
    leader.role, leader.term = Role.CANDIDATE, 5
    scene.ready(leader)
    scene.elect(leader, "n2")
    assert scene.violations == ["elected-by-a-quorum"]
    assert "with the votes of n1 and n2, and n3's of term 4: " in scene.texts[0]


@pytest.mark.parametrize(("durable", "violations"), [(False, []), (True, ["a-majority-is-enough"])])
def test_a_sole_voter_must_lead_only_once_its_vote_is_durable(
    scene: Scene, durable: bool, violations: list[str]
) -> None:
    candidate = scene.start(FakeRaft("n1", 4, configuration=Configuration(frozenset({"n1"}))))
    candidate.role, candidate.term, candidate.vote = Role.CANDIDATE, 5, "n1"
    scene.ready(candidate, durable=durable)
    scene.receive(candidate, "n2", VoteResponse(3, False))
    scene.rules.on_step(cast(Raft, candidate))
    assert scene.violations == violations


# The log of a follower


@pytest.mark.parametrize(("match", "holds"), [(3, True), (4, False)])
def test_entry_is_durable_before_acknowledgement(scene: Scene, match: int, holds: bool) -> None:
    raft = scene.start(FakeRaft("n1", terms=[1, 1, 1]))
    scene.append(raft, 1, durable=False)
    scene.rules.on_send("n1", "n2", summarize(AppendAccepted(1, match)))
    assert scene.violations == ([] if holds else ["entries-are-durable-first"])


@pytest.fixture
def led(scene: Scene) -> Scene:
    """n1 leads term 4; its log's terms are 1, 3 and 4."""
    scene.elect(scene.start(FakeRaft("n1", 4, terms=[1, 3])), "n2", "n3")
    return scene


@pytest.mark.parametrize(("terms", "holds"), [([1, 3], True), ([1, 2], False), ([1, 2, 2], False)])
def test_append_needs_a_matching_previous_entry(led: Scene, terms: list[int], holds: bool) -> None:
    follower = led.start(FakeRaft("n2", 4, terms=terms))
    led.follow(follower, "n1", AppendEntries(4, 2, 3, 0, (entry(3, 4),)), 3, entry(3, 4))
    assert led.violations == ([] if holds else ["previous-entries-match"])


@pytest.mark.parametrize(("terms", "holds"), [([1, 3], True), ([1, 2], False), ([1, 3, 3], False), ([1] * 5, False)])
def test_acknowledged_log_matches_the_leader(led: Scene, terms: list[int], holds: bool) -> None:
    follower = led.start(FakeRaft("n2", 4, terms=terms))
    led.follow(follower, "n1", Heartbeat(4, 0, 1), len(terms))
    assert led.violations == ([] if holds else ["matches-are-true"])


def test_a_new_leader_need_not_append_a_no_op() -> None:
    scene = Scene()
    leader = scene.start(FakeRaft("n1", 2, vote="n1", role=Role.CANDIDATE, terms=[1], configuration=THREE))
    scene.receive(leader, "n2", VoteResponse(2, True))
    leader.role = Role.LEADER
    scene.ready(leader)
    scene.append(leader, 2)
    follower = scene.start(FakeRaft("n2", 2, terms=[1, 2], configuration=THREE))
    scene.follow(follower, "n1", Heartbeat(2, 0, 1), 2)
    assert scene.violations == []


@pytest.mark.parametrize(
    ("stored", "left", "holds"),
    [
        ((entry(2, 3), entry(3, 4)), [1, 3, 4], True),  # 2 conflicts
        ((entry(2, 2),), [1, 2], False),  # the same again, and the third is gone
        ((), [1, 2], False),
    ],
)
def test_only_conflicting_entries_are_removed(
    led: Scene, stored: tuple[Entry, ...], left: list[int], holds: bool
) -> None:
    follower = led.start(FakeRaft("n2", 4, terms=[1, 2, 2]))
    follower.terms = left
    led.ready(follower, *stored)
    assert (led.violations == []) == holds
    assert set(led.violations) <= {"only-conflicts-are-cut"}


@pytest.mark.parametrize(("term", "holds"), [(3, True), (2, False)])
def test_a_log_stays_only_if_it_has_the_snapshots_last_entry(led: Scene, term: int, holds: bool) -> None:
    follower = led.start(FakeRaft("n2", 4, terms=[1, term, term]))
    led.follow(follower, "n1", InstallSnapshot(4, 2, 3, FIVE, 0, b"", True), 2)
    assert led.violations == ([] if holds else ["snapshots-replace-other-logs"])


@pytest.mark.parametrize(
    ("log", "stored", "holds"),
    [
        ([1, 3, 3], (entry(2, 3), entry(3, 3)), True),
        ([1, 3, 3], (entry(3, 3),), False),  # as if the second were there already
        ([1, 3, 3], (), False),
    ],
)
def test_overwritten_entries_are_stored(scene: Scene, log: list[int], stored: tuple[Entry, ...], holds: bool) -> None:
    follower = scene.start(FakeRaft("n2", 4, terms=[1, 2, 2]))
    follower.terms = log
    scene.ready(follower, *stored)
    assert scene.violations == ([] if holds else ["entries-are-durable-first"])


@pytest.mark.parametrize(("accepted", "holds"), [(2, True), (1, False), (0, False)])
def test_a_follower_commits_what_it_has_accepted(led: Scene, accepted: int, holds: bool) -> None:
    follower = led.start(FakeRaft("n2", 4, terms=[1, 3], leader="n1"))
    if accepted:
        led.follow(follower, "n1", AppendEntries(4, accepted, [0, 1, 3][accepted], 0, ()), accepted)
    follower.commit = 2
    led.ready(follower)
    assert led.violations == ([] if holds else ["commits-follow-the-match"])


def test_replacement_discards_acknowledgements(led: Scene) -> None:
    led.follow(led.start(FakeRaft("n2", 4, terms=[1, 3])), "n1", AppendEntries(4, 2, 3, 0, ()), 2)
    led.rules.on_replace("n2")
    follower = led.start(FakeRaft("n2", 4, terms=[1, 3]))
    follower.commit = 2
    led.ready(follower)
    assert led.violations == ["commits-follow-the-match"]


@pytest.mark.parametrize(("commit", "holds"), [(2, True), (1, False)])
def test_only_what_is_committed_is_applied(scene: Scene, commit: int, holds: bool) -> None:
    raft = scene.start(FakeRaft("n1", terms=[1, 1], commit=commit))
    scene.ready(raft, committed=[entry(1, 1), entry(2, 1)])
    assert scene.violations == ([] if holds else ["only-committed-is-applied"])


@pytest.mark.parametrize("log", [[1, 1, 2, 2], [1, 1, 2]])
def test_snapshot_may_replace_an_uncommitted_log(scene: Scene, log: list[int]) -> None:
    """And may not be durable yet when the node ends. (Found by the seeds 766788830 of 60 s, where the log was longer,
    and 3000607, where it ended at the same index.)"""
    follower = scene.start(FakeRaft("n2", terms=log))
    scene.rules.on_send("n2", "n1", summarize(AppendAccepted(2, len(log))))
    follower.terms = [1, 1, 3]
    scene.ready(follower, durable=False, snapshot=Snapshot(3, 3, FIVE, b""))
    for terms in (log, [1, 1, 3]):
        follower.terms = terms
        scene.start(follower)
    assert scene.violations == []
    scene.rules.on_send("n2", "n1", summarize(AppendAccepted(3, 3)))
    follower.terms = [1, 1]
    scene.start(follower)
    assert scene.violations == ["entries-are-kept"]


@pytest.mark.parametrize(
    ("recovered", "holds"),
    [
        ([1, 2, 2, 3], True),  # as it was durable
        ([1, 2, 4], True),  # with what was being written
        ([1, 2], True),  # with a part of it
        ([1], False),
        ([1, 3], False),
        ([1, 2, 2, 3, 3], False),
    ],
)
def test_a_durable_log_is_there_after_a_restart(scene: Scene, recovered: list[int], holds: bool) -> None:
    raft = scene.start(FakeRaft("n1", terms=[1, 2]))
    scene.append(raft, 2, 3)
    raft.terms = [1, 2, 4]
    scene.ready(raft, entry(3, 4), durable=False)
    raft.terms = recovered
    scene.start(raft)
    assert scene.violations == ([] if holds else ["what-is-durable-stays"])


@pytest.mark.parametrize(("recovered", "holds"), [([1, 1, 9], True), ([1, 1, 9, 9], True), ([1, 1, 9, 6], False)])
def test_entries_replaced_by_a_snapshot_stay_gone(scene: Scene, recovered: list[int], holds: bool) -> None:
    """Also if the snapshot was still being written when the node ended. (Found by the seed 8 with the bug
    revive-cut-entries.)"""
    raft = scene.start(FakeRaft("n1", terms=[1, 1, 6, 6]))
    raft.terms = [1, 1, 9]
    scene.ready(raft, durable=False, snapshot=Snapshot(3, 9, FIVE, b""))
    raft.terms, raft.first_index = recovered, 4
    scene.start(raft)
    assert scene.violations == ([] if holds else ["what-is-durable-stays"])


@pytest.mark.parametrize(("term", "holds"), [(2, True), (3, False)])
def test_a_log_that_has_the_snapshots_last_entry_keeps_what_follows(led: Scene, term: int, holds: bool) -> None:
    follower = led.start(FakeRaft("n2", 4, terms=[1, term, term]))
    follower.terms = [1, 3]
    led.ready(follower, snapshot=Snapshot(2, 3, FIVE, b""))
    assert led.violations == ([] if holds else ["logs-outlive-snapshots"])


# What a leader commits


@pytest.mark.parametrize(
    ("accepting", "index", "violations"),
    [
        (("n2", "n3"), 3, []),
        (("n2",), 3, ["committed-by-a-quorum"]),
        (("n2", "n3"), 2, ["own-term-is-counted"]),  # figure 8
    ],
)
def test_commit_by_counting_replicas(led: Scene, accepting: tuple[str, ...], index: int, violations: list[str]) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for name in accepting:
        led.receive(leader, name, AppendAccepted(4, 3))
    leader.commit = index
    led.ready(leader)
    assert led.violations == violations


@pytest.mark.parametrize("answer", [AppendAccepted(3, 3), AppendAccepted(4, 2)])
def test_stale_acknowledgements_do_not_count(led: Scene, answer: AppendAccepted) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for name in ("n2", "n3"):
        led.receive(leader, name, answer)
    leader.commit = 3
    led.ready(leader)
    assert led.violations == ["committed-by-a-quorum"]


def test_a_leader_counts_itself_when_its_own_entry_is_durable(led: Scene) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    led.append(leader, 4, durable=False)
    for name in ("n2", "n3"):
        led.receive(leader, name, AppendAccepted(4, 4))
    leader.commit = 4
    led.ready(leader, durable=False)
    assert led.violations == ["leaders-count-what-is-durable"]


@pytest.mark.parametrize(("own_match", "rule"), [(3, "committed-by-a-quorum"), (4, "leaders-count-what-is-durable")])
def test_a_leader_that_did_not_count_itself_has_too_small_a_quorum(led: Scene, own_match: int, rule: str) -> None:
    leader = led.rules._nodes["n1"].raft
    led.append(leader, 4, durable=False)
    for name in ("n2", "n3"):
        led.receive(leader, name, AppendAccepted(4, 4))
    leader.commit, leader.own_match = 4, own_match
    led.ready(leader, durable=False)
    assert led.violations == [rule]


@pytest.mark.parametrize("learners", [frozenset({"n4", "n5"}), frozenset[str]()])
def test_only_voters_count(scene: Scene, learners: frozenset[str]) -> None:
    configuration = Configuration(THREE.voters, frozenset(), learners)
    leader = scene.elect(scene.start(FakeRaft("n1", 4, configuration=configuration)), "n2", "n3")
    for name in ("n4", "n5"):
        scene.receive(leader, name, AppendAccepted(4, 1))
    leader.commit = 1
    scene.ready(leader)
    assert scene.violations == ["only-voters-count"]
    assert ("n4, a learner" if learners else "n4, a non-member") in scene.texts[0]


def test_commit_may_use_the_previous_configuration(scene: Scene) -> None:
    leader = scene.elect(scene.start(FakeRaft("n1", 4, terms=[1], configuration=THREE)), "n2")
    scene.receive(leader, "n2", AppendAccepted(4, 2))
    leader.commit, leader.configuration = 2, FIVE
    scene.ready(leader)
    assert scene.violations == []


# Membership

JOINT = Configuration(FIVE.voters, THREE.voters)


@pytest.mark.parametrize(
    ("before", "committed", "after", "violations"),
    [
        (JOINT, True, FIVE, []),
        (JOINT, False, FIVE, ["joint-is-committed-first"]),
        (JOINT, True, Configuration(THREE.voters, FIVE.voters), ["one-change-at-a-time"]),
        (Configuration(THREE.voters, frozenset(), frozenset({"n4"})), False, JOINT, ["one-change-at-a-time"]),
        (Configuration(THREE.voters, frozenset(), frozenset({"n4"})), True, JOINT, []),
        (Configuration(THREE.voters, frozenset(), frozenset({"n4"})), True, FIVE, ["voters-change-jointly"]),
    ],
)
def test_changes_of_the_membership(
    scene: Scene, before: Configuration, committed: bool, after: Configuration, violations: list[str]
) -> None:
    leader = scene.elect(scene.start(FakeRaft("n1", 4, configuration=THREE)), "n2", "n3")
    leader.terms.append(4)
    leader.configuration = before
    scene.ready(leader, entry(2, 4, before))
    for name in FIVE.voters - {"n1"}:
        scene.receive(leader, name, AppendAccepted(4, 2 if committed else 1))
    leader.commit = 2 if committed else 1
    scene.ready(leader)
    leader.terms.append(4)
    leader.configuration = after
    scene.ready(leader, entry(3, 4, after))
    assert scene.violations == violations


def test_the_newest_configuration_in_the_log_counts(scene: Scene) -> None:
    follower = scene.start(FakeRaft("n2", 4, configuration=THREE))
    follower.terms, follower.configuration = [4], JOINT
    scene.ready(follower, entry(1, 4, JOINT))
    follower.terms, follower.configuration = [5], THREE
    scene.ready(follower, entry(1, 5))
    assert scene.violations == []
    follower.terms = [5, 5]
    scene.ready(follower, entry(2, 5, JOINT))
    assert scene.violations == ["newest-configuration-counts"]


@pytest.mark.parametrize(("members", "holds"), [(THREE, True), (JOINT, False)])
def test_snapshot_replaces_the_configuration(scene: Scene, members: Configuration, holds: bool) -> None:
    follower = scene.start(FakeRaft("n2", 4, configuration=THREE))
    follower.terms, follower.configuration = [4, 4, 4], JOINT
    scene.ready(follower, entry(1, 4), entry(2, 4), entry(3, 4, JOINT))
    follower.terms, follower.configuration = [5, 5], members
    scene.ready(follower, snapshot=Snapshot(2, 5, THREE, b""))
    assert scene.violations == ([] if holds else ["snapshots-bring-their-members"])


@pytest.mark.parametrize(("named", "holds"), [(THREE, False), (JOINT, True), (FIVE, False)])
def test_a_snapshot_names_the_members_at_its_end(scene: Scene, named: Configuration, holds: bool) -> None:
    follower = scene.start(FakeRaft("n2", 4, configuration=THREE))
    follower.terms, follower.configuration = [4, 4, 4], FIVE
    scene.ready(follower, entry(1, 4, JOINT), entry(2, 4), entry(3, 4, FIVE))
    scene.rules.on_snapshot(cast(Raft, follower), Snapshot(2, 4, named, b""))
    assert scene.violations == ([] if holds else ["snapshots-name-their-members"])


# Reads


@pytest.mark.parametrize(("index", "holds"), [(3, True), (2, False), (None, True)])
def test_a_followers_read_sees_what_was_committed(index: int | None, holds: bool) -> None:
    scene = Scene([None] * 3)
    follower = scene.start(FakeRaft("n2", 4))
    scene.rules.on_read(cast(Raft, follower), 7)
    scene.ready(follower, reads=[ReadState(7, index)])
    assert scene.violations == ([] if holds else ["reads-see-what-is-committed"])


@pytest.mark.parametrize(
    ("index", "responses", "violations"),
    [
        (3, ("n2", "n3"), []),
        (3, ("n2",), ["reads-are-confirmed"]),
        (3, (), ["reads-are-confirmed"]),
        (2, ("n2", "n3"), ["reads-wait-for-a-commit"]),
    ],
)
@pytest.mark.parametrize("asker", ["n1", "n4"])
def test_reads(led: Scene, index: int, responses: tuple[str, ...], violations: list[str], asker: str) -> None:
    """Responses that arrived before the read confirm nothing."""
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for name in ("n2", "n3"):
        led.receive(leader, name, HeartbeatResponse(4, 1))
    if asker == "n1":
        led.rules.on_read(cast(Raft, leader), 7)
    else:
        led.receive(leader, asker, ReadIndexRequest(4, 7))
    for name in responses:
        led.receive(leader, name, HeartbeatResponse(4, 2))
    if asker == "n1":
        led.ready(leader, reads=[ReadState(7, index)])
    else:
        led.ready(leader, messages=[(asker, ReadIndexResponse(4, 7, index))])
    assert led.violations == violations


@pytest.mark.parametrize(("ages_ns", "holds"), [((1,), False), ((0,), True), ((0, 1), True), ((1, 0), True)])
def test_responses_sent_before_a_read_do_not_confirm_it(led: Scene, ages_ns: tuple[int, ...], holds: bool) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    led.rules.on_read(cast(Raft, leader), 7)
    led.receive(leader, "n2", HeartbeatResponse(4, 2))
    for age_ns in ages_ns:
        led.receive(leader, "n3", HeartbeatResponse(4, 1), age_ns)
    led.ready(leader, reads=[ReadState(7, 3)])
    assert led.violations == ([] if holds else ["reads-are-confirmed"])
    assert ("from n3 was sent earlier" in "".join(led.texts)) != holds


def test_duplicate_of_a_refused_read_must_be_confirmed(led: Scene) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for index in (None, 3):
        led.receive(leader, "n4", ReadIndexRequest(4, 7))
        led.ready(leader, messages=[("n4", ReadIndexResponse(4, 7, index))])
    assert led.violations == ["reads-are-confirmed"]


def test_duplicate_of_a_read_needs_no_new_confirmation(led: Scene) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for name in ("n2", "n3"):
        led.receive(leader, "n4", ReadIndexRequest(4, 7))
        led.receive(leader, name, HeartbeatResponse(4, 2))
        led.now += 0.001
    for _ in range(2):
        led.ready(leader, messages=[("n4", ReadIndexResponse(4, 7, 3))])
        led.receive(leader, "n4", ReadIndexRequest(4, 7))
    assert led.violations == []


@pytest.mark.parametrize(("now", "wall", "holds"), [(0.99, 0.99, True), (1.1, 1.1, False), (1.1, 0.1, False)])
def test_leases_end_in_time(led: Scene, now: float, wall: float, holds: bool) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for name in ("n2", "n3"):
        led.receive(leader, name, HeartbeatResponse(4, 1))
    assert led.rules.lease_ends("n1") == 1.0
    led.rules.on_lease_read(cast(Raft, leader), 3, now, wall)
    assert led.violations == ([] if holds else ["leases-end-in-time"])
    assert ("set back by 1.0 s" in "".join(led.texts)) == (wall < 0.5)


def test_a_lease_ends_with_a_transfer(led: Scene) -> None:
    leader = cast(FakeRaft, led.rules._nodes["n1"].raft)
    for name in ("n2", "n3"):
        led.receive(leader, name, HeartbeatResponse(4, 1))
    led.rules.on_send("n1", "n2", summarize(TimeoutNow(4)))
    led.rules.on_lease_read(cast(Raft, leader), 3, 0.1, 0.1)
    assert led.violations == ["leases-end-with-a-transfer"]


@pytest.mark.parametrize(
    ("request_", "answer"),
    [
        (RequestVote(5, 9, 5), VoteResponse(5, True)),
        (RequestPreVote(5, 9, 5), PreVoteResponse(5, True)),
        (RequestVote(5, 9, 5, transfer=True), None),
        (RequestVote(5, 9, 5), VoteResponse(5, False)),
    ],
    ids=["a vote", "the promise of one", "its leader hands over", "no vote"],
)
@pytest.mark.parametrize(("now", "round_"), [(0.9, 1), (1.1, 1), (0.9, 0)], ids=["early", "late", "no lease"])
def test_a_voter_keeps_a_lease_that_it_has_confirmed_also_after_a_restart(
    scene: Scene, request_: RequestVote, answer: Message | None, now: float, round_: int
) -> None:
    """`round_`: 0 confirms nothing."""
    voter = scene.start(FakeRaft("n2", 4))
    scene.receive(voter, "n1", Heartbeat(4, 0, round_))
    scene.rules.on_send("n2", "n1", summarize(HeartbeatResponse(4, round_)))
    scene.start(voter)
    scene.now = now
    scene.receive(voter, "n3", request_)
    scene.ready(voter, messages=[("n3", answer or VoteResponse(5, True))])
    breaks = now < 1 and round_ and answer is not None and answer != VoteResponse(5, False)
    assert scene.violations == (["voters-keep-leases"] if breaks else [])

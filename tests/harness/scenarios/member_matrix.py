"""The part of matrix.py for the scenarios that change the members."""

from tests.harness.scenarios.member_raft import WAYS

MEMBER_CLAIMS = {
    "change-is-overwritten": ["truncation-keeps-members"],
    "snapshot-during-change": ["snapshot-has-newest-members"],
    "snapshot-replaces-change": ["install-keeps-later-members"],
    "change-survives-restart": ["restart-forgets-members"],
    "change-commits-unnoticed": ["skip-inherited-change"],
    "change-meets-snapshot": ["snapshot-lacks-own-change"],
    "vote-survives-change": ["change-clears-vote"],
    "removed-leader-is-read": ["local-reads"],
    "leader-leaves-last-voter": ["one-voter-reads-locally"],
    "last-voter-is-read": ["last-voter-waits"],
    "change-survives-compaction": ["restore-forgets-members"],
    "change-arrives-in-snapshot": ["install-keeps-members"],
    "two-changes-at-once": ["overlapping-changes"],
    "change-before-first-commit": ["early-change"],
    "learner-gets-entry": ["count-learner-copies"],
    "learner-is-asked-to-vote": ["count-learner-votes"],
    "removed-node-keeps-running": ["count-removed-votes", "count-removed-copies"],
    "learner-confirms-read": ["learners-confirm-reads"],
    "removed-node-confirms-read": ["removed-nodes-confirm-reads"],
    "leader-stores-own-removal": ["count-removed-leader"],
    "leader-removes-itself": ["removed-leader-stays"],
    "promoted-node-votes": ["learner-abstains"],
    "promoted-node-campaigns": ["refuse-strangers"],
    "removed-node-returns": ["keep-removed-match"],
    "node-starts-before-it-is-added": ["joiner-gives-up"],
    "node-is-added-while-down": ["skip-silent-members"],
}
MEMBER_REQUIRED = {
    **dict.fromkeys(
        ("truncation-keeps-members", "overlapping-changes", "early-change", "count-removed-leader"), ("on-append",)
    ),
    **dict.fromkeys(("snapshot-has-newest-members", "install-keeps-later-members"), ("on-append",)),
    **dict.fromkeys(("learners-confirm-reads", "removed-nodes-confirm-reads"), ("heartbeat-reads",)),
    "one-voter-reads-locally": ("heartbeat-reads", "on-append"),
    "skip-inherited-change": ("on-apply",),
    "last-voter-waits": ("heartbeat-reads",),
    **dict.fromkeys(("keep-removed-match", "joiner-gives-up", "skip-silent-members"), ("rejoins-empty",)),
}
"""The variations without which a mistake cannot be made, or does no harm."""


def member_variations(rng):
    return [
        rng.choice(WAYS),
        *(name for name in ("rejoins-empty", "exits-on-removal", "joint-needs-retry") if rng.random() < 0.4),
    ]


def member_options(variations):
    """Returns the variations with only the last of the ways to change members, and further options."""
    ways = [name for name in variations if name in WAYS]
    others = [name for name in variations if name not in WAYS]
    return [*others, *ways[-1:]], ["--param=rejoins_empty=true"] * ("rejoins-empty" in variations)

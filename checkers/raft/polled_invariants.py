"""Checks Raft's invariants on the status polls of a system that states `implements_raft`.

`RULES` lists them. The rules themselves are those for traces, and polls.py makes traces from the polls. The first
violation of each rule in each replication group is reported, and none comes before one that may have led to it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.faults.effects import Effect, declaration_advice
from raftstorm.checkers.promises import AWAY, DURABILITY, RAFT_INVARIANTS, RECOVERY
from raftstorm.checkers.raft import configurations, elections, entries, quorums, state_hashes
from raftstorm.checkers.raft.member_changes import periods
from raftstorm.checkers.raft.polls import first_loss, poll_traces
from raftstorm.checkers.raft.records import ORDER, POLLS, Poll, Polls, records
from raftstorm.checkers.raft.scenario_log import NO_PROGRESS, Ending, Play, ScenarioLog
from raftstorm.checkers.raft.state_hashes import count_compared
from raftstorm.checkers.servers.server_exits import Downtime
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

NAME: Final = "raft-polls"
AT_ONCE_NS: Final = 2_000_000_000
"""Polls do not show which of two violations came first if they are this close. The order of `RULES` then decides."""
SHOWN_ENTRIES: Final = 4
"""An anomaly keeps this many entries on either side of the one in question."""
TERM_LEARNT_NS: Final = 1_000_000_000
"""A leader that is polled this soon after a restart may have told the node its term."""
LOG: Final = "log_entries()"
_SHOWN_FIELDS: Final = (
    "node", "polled", "role", "term", "vote", "commit", "applied", "hash", "last_index", "last_term", "snapshot_index"
)  # fmt: skip


class Rule(NamedTuple):
    find: Callable[[Polls], Iterable[Anomaly]]
    kind: str
    """The kind of the anomalies of `find` that violate it."""
    count: Callable[[Polls], int] = lambda traces: 0
    """Counts the occasions on which a violation would have shown, besides the scenarios that have passed the rule."""
    needs: tuple[str, ...] = ()
    """The fields and methods without which polls show none."""
    occasion: str = "no scenario that tests it has passed"
    """What must happen for there to be one."""


def _successive(has: Callable[[Poll], object]) -> Callable[[Polls], int]:
    def count(traces: Polls) -> int:
        pairs = (pair for trace in traces.values() for pair in pairwise(trace))
        return sum(earlier.pid == later.pid and bool(has(earlier)) for earlier, later in pairs)

    return count


def _restarts(traces: Polls) -> int:
    """Counts the restarts after which a node's term can only have come from its disk."""

    def was_told(poll: Poll) -> bool:
        others = (trace for node, trace in traces.items() if node != poll.node)
        soon = (each for trace in others for each in trace if 0 <= each.polled - poll.sent <= TERM_LEARNT_NS)
        return any((each.role, each.term) == ("leader", poll.term) for each in soon)

    pairs = ((old, new) for _, old, new in elections.restarts(traces) if new.restarted and old.term)
    return sum(
        bool(old.vote and (old.term, old.vote) == (new.term, new.vote)) or not was_told(new) for old, new in pairs
    )


def _blank_restart(groups: Mapping[str, Polls]) -> str:
    """Describes a restart that polls cannot judge, if there is one."""
    restarts = (each for traces in groups.values() for each in elections.restarts(traces))
    for node, old, new in restarts:
        if new.was_blank and new.term >= old.term:
            return f"{node} was briefly in term 0 after a restart: it had lost term {old.term}, or not read it yet"
    return ""


def _restarts_with_vote(traces: Polls) -> int:
    pairs = ((old, new) for _, old, new in elections.restarts(traces) if new.restarted)
    return sum(old.vote is not None and old.term == new.term for old, new in pairs)


def _led_terms(traces: Polls) -> int:
    return len({record.term for _, record in records(traces) if record.role == "leader"})


def _later_leaders(traces: Polls) -> int:
    first = min((record.term for _, record in records(traces) if record.commit or record.stable), default=inf)
    leading = (record for _, record in records(traces) if record.role == "leader" and record.term > first)
    return len({record.term for record in leading if record.last_index is not None or record.log})


def _incomplete_leaders(traces: Polls) -> Iterator[Anomaly]:
    yield from entries.replaced_commits(traces)
    yield from elections.incomplete_leaders(traces)


_BLANK_ADVICE: Final = "If status() returns None until the server has read its files, the term was lost."
_POLLED_TWICE: Final = "no node was polled twice"
_COMPARED: Final = "no two nodes reported the same index"
# fmt: off
RULES: Final[Mapping[str, Rule]] = {
    "terms-are-kept": Rule(
        elections.lost_terms_and_votes, "lost-term", _restarts, (),
        "no node with a synced term was polled between its restart and hearing from a leader"),
    "votes-are-kept": Rule(
        elections.lost_terms_and_votes, "lost-vote", _restarts_with_vote, ("vote",),
        "no voter restarted within its term"),
    "terms-only-grow": Rule(
        elections.term_and_vote_violations, "term-went-back", _successive(bool), (), _POLLED_TWICE),
    "votes-are-final": Rule(
        elections.withdrawn_votes, "withdrawn-vote", _successive(lambda each: each.vote), ("vote",), _POLLED_TWICE),
    "one-vote-a-term": Rule(
        elections.term_and_vote_violations, "voted-twice", _successive(lambda each: each.vote), ("vote",),
        _POLLED_TWICE),
    "one-leader-a-term": Rule(elections.two_leaders, "two-leaders", _led_terms, (), "no node led"),
    "log-terms-only-grow": Rule(
        entries.falling_terms, "log-term-went-back", entries.count_changes_of_term, (LOG,),
        "no poll read entries of two terms"),
    "leader-only-appends": Rule(
        elections.shortened_logs, "leader-cut-its-log",
        _successive(lambda each: each.role == "leader" and each.last_index is not None), ("last_index",),
        _POLLED_TWICE),
    "leaders-are-complete": Rule(
        _incomplete_leaders, "incomplete-leader", _later_leaders, ("commit", "last_index"),
        "no leader was elected after a commit"),
    "logs-match": Rule(
        entries.mismatched_logs, "different-entries", lambda traces: count_compared(entries.contents(traces)), (LOG,),
        _COMPARED),
    "committed-for-good": Rule(
        entries.different_commits, "different-commits", lambda traces: count_compared(entries.committed_terms(traces)),
        ("applied", LOG), _COMPARED),
    "commits-in-order": Rule(
        state_hashes.unapplied_entries, "applied-went-back", _successive(lambda each: each.applied), ("applied",),
        _POLLED_TWICE),
    "same-log-same-state": Rule(
        state_hashes.different_hashes, "different-states",
        lambda traces: count_compared(state_hashes.polled_hashes(traces)), ("applied", "hash"), _COMPARED),
}
"""By invariant id. A violation of one may well cause a violation of a later one."""
SCENARIO_RULES: Final[Mapping[str, Rule]] = {
    "elected-by-a-quorum": Rule(quorums.leaders_without_quorum, "leader-without-quorum"),
    "votes-are-durable-first": Rule(quorums.leaders_without_quorum, "unsynced-vote"),
    "voters-compare-logs": Rule(quorums.votes_for_older_logs, "vote-for-older-log", needs=("last_index", "last_term")),
    "entries-are-kept": Rule(quorums.commits_without_quorum, "lost-copy", needs=("last_index",)),
    "only-conflicts-are-cut": Rule(quorums.commits_without_quorum, "removed-copy", needs=("last_index",)),
    "only-committed-is-applied": Rule(
        quorums.commits_without_quorum, "applied-without-commit", needs=("commit", "applied", "last_index")),
    "committed-by-a-quorum": Rule(quorums.commits_without_quorum, "commit-without-quorum", needs=("last_index",)),
    "own-term-is-counted": Rule(
        quorums.commits_of_old_terms, "committed-old-term", needs=("commit", "last_index", "last_term")),
    "snapshots-replace-other-logs": Rule(
        entries.logs_behind_snapshots, "log-behind-snapshot", needs=("last_index", "last_term")),
}
"""Only scenarios make these provable. They come before those `RULES` that their violation goes on to break."""
AGREES: Final = "members-agree"
KEEPS_CHANGES: Final = "changes-are-kept"
MEMBER_RULES: Final[Mapping[str, Rule]] = {
    AGREES: Rule(
        configurations.different_configurations, "different-configurations", configurations.count_comparisons,
        ("voters",), "no leader and follower were polled for long enough after a change"),
    KEEPS_CHANGES: Rule(
        configurations.lost_changes, "lost-change", configurations.count_kept_changes, ("voters",),
        "no leader was polled for long enough after an acknowledged call of a client's method"),
}
"""A run lists these only if it has requested a change of the members."""
# fmt: on
EVEN_COMMITS: Final = "half-cannot-commit"
"""It only narrows the rules that count copies. Withdrawing it is safe if an election still needs more than half."""
RECOVERS: Final = "everything-heals"
CATCH_UP: Final = "everybody-catches-up"
SERVES: Final = "requests-are-served"
ABANDONS_TRANSFER: Final = "transfers-are-given-up"
MAJORITY: Final = "a-majority-is-enough"
LEADER_STAYS: Final = "leaders-stay"
PARTIAL_PARTITION: Final = "partial-partitions-are-survived"
ELECTS: Final = "new-majorities-elect"
PROGRESS_RULES: Final = (
    ELECTS,
    RECOVERS,
    CATCH_UP,
    SERVES,
    ABANDONS_TRANSFER,
    MAJORITY,
    LEADER_STAYS,
    PARTIAL_PARTITION,
)
"""A scenario waits for these, and records a `Stall` at the recovery limit."""
_OF_TERMS: Final = (
    "terms-are-kept", "votes-are-kept", "terms-only-grow", "votes-are-final", "one-vote-a-term", "one-leader-a-term"
)  # fmt: skip
_NEED_ONE_LEADER: Final = (
    "one-vote-a-term", "votes-are-final", "votes-are-kept", "logs-match",
    "elected-by-a-quorum", "votes-are-durable-first",
)  # fmt: skip
"""A system that allows several leaders in a term lets nodes vote again, and fill an index twice."""


@dataclass(frozen=True)
class PolledInvariants:
    withdrawn: Collection[str] = ()
    name: str = NAME
    scenarios: ScenarioLog | None = None
    stalls: Sequence[tuple[int, int]] = ()
    """The periods in which the machine stood still. A status that follows one may be from before it."""
    judges = (RAFT_INVARIANTS,)

    def check(self, recording: Recording, budget: Budget) -> Result:
        """`details["invariants"]` maps each id to the number of occasions on which it was checked, and `unchecked` to
        the reason if there was none. `missing` lists the fields and methods with which more would be."""
        groups, loss = self._groups(recording)
        counts = {name: sum(map(rule.count, groups.values())) for name, rule in self._rules().items()}
        reported, has_changes = reported_fields(groups), any(periods(recording.history.nemesis))
        listed = [name for name in self._catalogue() if has_changes or name not in MEMBER_RULES]
        counts |= Counter(counts) + Counter(filter(self.promises, self._shown_by_scenarios()))
        unchecked = {name: self._why_unchecked(name, reported) for name in listed if not counts.get(name)}
        missing = [each for name in self._rules() if name in unchecked for each in missing_fields(name, reported)]
        warnings = [] if loss is None else [_describe_loss(loss)]
        if "terms-are-kept" in counts and (doubt := _blank_restart(groups)):
            counts["terms-are-kept"], unchecked["terms-are-kept"] = 0, doubt
            warnings.append(f"Term persistence was not checked, because {doubt}. {_BLANK_ADVICE}")
        anomalies = self._violations(groups)
        details: dict[str, Any] = {
            "unit": "poll",
            "invariants": {name: count for name, count in counts.items() if count},
            "unchecked": unchecked,
            "missing": [*dict.fromkeys(missing)],
        }
        if warnings:
            details["warnings"] = warnings
        return Result(
            checker=self.name,
            verdict=Verdict.INVALID if anomalies else Verdict.VALID,
            anomalies=anomalies,
            operations=sum(len(trace) for traces in groups.values() for trace in traces.values()),
            details=details,
        )

    def violations(self, recording: Recording) -> list[Anomaly]:
        """Leaving out the earlier polls of a run may hide a violation, but never adds one."""
        return self._violations(self._groups(recording)[0])

    def _groups(self, recording: Recording) -> tuple[Mapping[str, Polls], Downtime | None]:
        loss = first_loss(recording, is_durable=DURABILITY not in self.withdrawn)
        groups = poll_traces(recording, inf if loss is None else loss.begin, self.scenarios, self.stalls)
        if not self.promises(EVEN_COMMITS):
            for traces in groups.values():
                for _, poll in records(traces):
                    poll.half_can_commit = True
        return groups, loss

    @property
    def _plays(self) -> Sequence[Play]:
        return self.scenarios.plays if self.scenarios else ()

    def _catalogue(self) -> Mapping[str, Rule]:
        first = {**{name: RULES[name] for name in _OF_TERMS}, **SCENARIO_RULES} if self._plays else {}
        return {**first, **RULES, **MEMBER_RULES}

    def promises(self, rule: str) -> bool:
        if rule == "votes-are-final" and "one-vote-a-term" in self.withdrawn:  # it only prevents a second vote
            return False
        is_implied = (rule in _NEED_ONE_LEADER and "one-leader-a-term" in self.withdrawn) or (
            rule in PROGRESS_RULES and RECOVERY in self.withdrawn
        )
        return rule not in self.withdrawn and not is_implied

    def _shown_by_scenarios(self) -> Iterator[str]:
        """A leader that serves after a transfer shows nothing unless its scenario has proved that transfers arrive."""
        for play in self._plays:
            passed = play.rules if play.outcome is Ending.PASSED and not play.is_users else ()
            yield from dict.fromkeys([*(rule for rule in play.progress if rule != ABANDONS_TRANSFER), *passed])

    def _stalls(self, traces: Polls) -> Iterator[tuple[str, Anomaly]]:
        """Any fault of its scenario may have caused a stall."""
        for begin, stall in ((play.begin, play.stall) for play in self._plays if play.stall):
            if not self.promises(stall.rule):
                continue
            own = [poll for poll in traces.get(stall.node, ()) if poll.polled <= stall.until]
            if own and (stall.rule != CATCH_UP or (own[-1].commit, own[-1].applied) != (None, None)):
                first = next((poll for poll in own if poll.polled >= stall.since), own[-1])
                details = {"node": stall.node, "index": own[-1].reached, "time": begin, POLLS: [first, own[-1]]}
                details["until"] = stall.until  # a node that no longer responds has its last poll long before
                if stall.away:
                    details[AWAY] = stall.away
                yield stall.rule, Anomaly(kind=NO_PROGRESS, text=stall.text, details=details)

    def _rules(self) -> dict[str, Rule]:
        return {name: rule for name, rule in self._catalogue().items() if self.promises(name)}

    def _why_unchecked(self, name: str, reported: Collection[str]) -> str:
        if name not in self._rules():
            is_implied = name not in self.withdrawn and "one-leader-a-term" in self.withdrawn
            return "not promised, since a term may have several leaders" if is_implied else "not promised"
        missing = missing_fields(name, reported)
        return f"needs {join_and(missing)}" if missing else self._catalogue()[name].occasion

    def _at_once_ns(self, rule: str) -> int:
        """Scenarios poll often enough to show the order, but ruling out a majority takes a while."""
        return AT_ONCE_NS // 20 if self._plays and rule not in (*_OF_TERMS, *SCENARIO_RULES) else AT_ONCE_NS

    def _violations(self, groups: Mapping[str, Polls]) -> list[Anomaly]:
        ordered = []
        for group, traces in groups.items():
            anomalies = {find: [*find(traces)] for find in {rule.find for rule in self._rules().values()}}
            found = {
                name: min(own, key=_found_ns)
                for name, rule in self._rules().items()
                if (own := [anomaly for anomaly in anomalies[rule.find] if anomaly.kind == rule.kind])
            }
            while found:
                rule = self._first(found)
                ordered.append(_with_evidence(rule, found.pop(rule), group, traces))
            ordered += [_with_evidence(*stall, group, traces) for stall in self._stalls(traces)]
        for position, anomaly in enumerate(ordered):
            anomaly.details[ORDER] = position
        return ordered

    def _first(self, found: Mapping[str, Anomaly]) -> str:
        """The proof of a cause may come after its effect, but the cause must have begun by then."""
        earliest_ns = min(map(_found_ns, found.values()))
        return next(
            rule
            for rule, anomaly in found.items()
            if _since_ns(anomaly) <= earliest_ns and _found_ns(anomaly) <= earliest_ns + self._at_once_ns(rule)
        )


def reported_fields(groups: Mapping[str, Polls]) -> set[str]:
    """Returns the fields and methods from which the polls have any data."""
    reported: set[str] = set()
    for _, record in (each for traces in groups.values() for each in records(traces)):
        reported.update(name for name in (*_SHOWN_FIELDS, "voters") if getattr(record, name) is not None)
        if record.entries:
            reported.add(LOG)
    return reported


def missing_fields(rule: str, reported: Collection[str]) -> list[str]:
    needs = ["term", *{**RULES, **SCENARIO_RULES, **MEMBER_RULES}[rule].needs]
    if LOG in needs and not any(name in reported for name in ("last_index", "commit", "applied")):
        needs.append("last_index")  # the log is read only up to an index that the node has reported
    return [name for name in needs if name not in reported]


def _describe_loss(loss: Downtime) -> str:
    why = "a fault may have damaged a node's files"
    if Effect.DAMAGES_FILES not in loss.effects:
        why = f"a node was stopped, and {DURABILITY} is not promised"
    advice = f" {declaration_advice(loss.undeclared_kind)}" if loss.undeclared_kind else ""
    return f"Raft's invariants were checked only until {loss.begin / 1e9:.1f} s, when {why}.{advice}"


def _found_ns(anomaly: Anomaly) -> int:
    time_ns: int = max(record.polled for record in anomaly.details[POLLS])
    return time_ns


def _since_ns(anomaly: Anomaly) -> int:
    time_ns: int = min(record.previous for record in anomaly.details[POLLS])
    return time_ns


def _with_evidence(rule: str, anomaly: Anomaly, group: str, traces: Polls) -> Anomaly:
    """Dates a violation, and replaces its records with what the report shows: those, and one of each other node."""
    found_ns, index = _found_ns(anomaly), anomaly.details.get("index", anomaly.details.get("committed"))
    contradicting = sorted(anomaly.details[POLLS], key=lambda record: record.polled)
    polls = [_shown(record, index) | {"contradicts": True} for record in contradicting]
    since_ns = _since_ns(anomaly)
    for node, trace in traces.items():
        recent = [record for record in trace if record.polled <= found_ns + AT_ONCE_NS]
        since = (record for record in recent if record.polled >= since_ns)
        with_entry = [record for record in since if any(entry.position == index for entry in record.log)]
        if recent and all(record.node != node for record in contradicting):
            polls.append(_shown(min(with_entry or recent, key=lambda each: abs(each.polled - found_ns)), index))
    if anomaly.kind == "different-states":  # under load, states can seldom be compared
        since_ns = min(
            since_ns,
            _last_equal_states_ns(*(traces[record.node] for record in contradicting), index=anomaly.details["index"]),
        )
    until_ns = anomaly.details.get("until", found_ns)
    times = {"time": anomaly.details.get("time", since_ns), "until": until_ns, "at_ns": until_ns}
    anomaly.details |= {"rule": rule, POLLS: polls, "index": index, "group": group, **times}
    anomaly.text = f"In group {group}, {anomaly.text}" if group else anomaly.text
    return anomaly


def _last_equal_states_ns(*traces: Sequence[Poll], index: int) -> int:
    one, other = ({(each.applied or 0, each.hash): each.polled for each in trace if each.hash} for trace in traces)
    return max((min(one[state], other[state]) for state in one.keys() & other if 0 < state[0] < index), default=0)


def _shown(record: Poll, index: int | None) -> dict[str, Any]:
    near = [[*each] for each in record.log if index is not None and abs(each.position - index) <= SHOWN_ENTRIES]
    return {name: getattr(record, name) for name in _SHOWN_FIELDS} | {"entries": near}

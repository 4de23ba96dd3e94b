"""Plays Raft scenarios (harness/scenarios) on a running cluster, and checks each one before the next begins.

Anything can follow a violation, so no further scenario is played on that cluster.
The run ends, and the caller may play the remaining scenarios on a fresh cluster.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from typing import Any, Final, NoReturn

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import NEMESIS, NOTE, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.overload import MAX_DELAY_S, Overload
from raftstorm.checkers.promises import DURABILITY, FAILOVER, own_promise
from raftstorm.checkers.raft.polled_invariants import PolledInvariants, reported_fields
from raftstorm.checkers.raft.polls import LEARNERS, RAFT, first_loss
from raftstorm.checkers.raft.records import Poll
from raftstorm.checkers.raft.scenario_log import Ending, Play, ScenarioLog, Step, describe, ended_by, quote_rules
from raftstorm.checkers.runner import run_checkers
from raftstorm.checkers.verdict import Anomaly
from raftstorm.harness import plugins
from raftstorm.harness.driver.main_phase import ViolationFound
from raftstorm.harness.driver.parts import Parts
from raftstorm.harness.driver.recovery.recovery_wait import recovery_terms
from raftstorm.harness.errors import PluginError
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.client import NULL, READ_MODES, SEQUENTIAL, STRONG_MODES, Completion, Invocation
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node.capabilities import RequestsChanges, SeesRetransmissions
from raftstorm.harness.plugins.system import Definite, Indefinite, ReportsLog, TransfersLeadership, traits
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions
from raftstorm.harness.scenarios.attempts import ATTEMPTS, Attempts
from raftstorm.harness.scenarios.faults import CLOCK, Faults, NotHealed, NotRestarted
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.observer import (
    NotReached,
    Observer,
    Stopped,
    Suspicious,
    Unsupported,
    campaigns,
)
from raftstorm.harness.scenarios.occasions import require_occasion
from raftstorm.harness.scenarios.options import (
    scenario_workload,
    scenario_workloads,
    scenarios_of,
    slow_clocks,
)
from raftstorm.harness.scenarios.progress import Stalled, read_back, require_majority, serve, settle
from raftstorm.harness.scenarios.requests import EXPIRING, FIRST_KEY, FIRST_KEY_BESIDE_LOAD, ExpiringWorkload, Requests
from raftstorm.harness.scenarios.scenario import Records, Witness
from raftstorm.harness.scenarios.shared_list import Learnt, ListState, SharedList
from raftstorm.harness.scenarios.stage import FIVE_NODES, MEMBER_NEEDS, MIN_STALL_S, SNAPSHOTS, Stage
from raftstorm.harness.scenarios.violations import Finding, is_expected, judge
from raftstorm.results.storage.masking import mask

CHECK_INTERVAL_NS: Final = 2_000_000_000
HISTORY_CHECK_S: Final = 5.0
MIN_STEP_S: Final = 6.0
"""After a partition, TCP and a server's own back-off can each take seconds to try again."""
ELECTIONS_PER_STEP: Final = 10


class ScenarioViolated(ViolationFound):
    def __init__(self, scenario: str, anomaly: Anomaly) -> None:
        super().__init__(f"The run ended early, because of a violation during the scenario {scenario}.", anomaly)


class Mistimed(NotReached):
    """A stall has spoilt steps that seemed to succeed."""

    def __init__(self, text: str, overload: Overload) -> None:
        super().__init__(text)
        self.overload = overload


def _has_left(poll: Poll, term: int) -> bool:
    """Returns True if a follower has given up on the leader of this term."""
    return campaigns(poll) or poll.term > term


class ScenarioPlayer:
    def __init__(
        self, parts: Parts, kinds: Mapping[str, FaultKind], recovery_s: float, is_stopped: Callable[[], bool]
    ) -> None:
        plan, world, system = parts.plan, parts.world, parts.system
        parts.monitor.watch_raft(even_if_undeclared=True)
        assert parts.monitor.raft is not None
        self._parts, self._world, self._poller, self._is_stopped = parts, world, parts.monitor.raft, is_stopped
        self._nodes = {node.name: node for node in parts.client_nodes}
        self._withdrawn, self._scenarios = withdrawals(plan), scenarios_of(plan.system, plan.experiment.system)
        self.log = ScenarioLog([Play(name, Ending.NOT_PLAYED) for name in plan.experiment.scenario])
        self.on_step: Callable[[Play, Step], object] = lambda play, step: None
        self.on_end: Callable[[Play], object] = lambda play: None
        self.exits: Callable[[], Sequence[Mapping[str, Any]]] = tuple
        self.has_crashed: Callable[[], bool] = bool
        self._play = Play("", Ending.NOT_PLAYED)
        self._events: list[Event] = []
        self._shared = SharedList(*plan.share) if plan.share else None
        self._unshared = ListState()
        self._listed: Mapping[str, str] = {}
        self._tolerated: list[Finding] = []
        self._next_check_ns, self._first_step = 0, 0

        workload, options = scenario_workload(plan), plan.experiment.workload_options(traits(system))
        promised = [each for each in scenario_workloads(plan) if own_promise(each.name) not in self._withdrawn]
        self._checkers = {each.name: (each.owns, each.checkers(options)) for each in promised}
        requests = self._create_requests(workload, promised, options)
        has_strong_reads = workload in promised and (options.read_mode or READ_MODES[0]) in STRONG_MODES
        if parts.capabilities.clocks is None:  # that may have turned out only when the nodes were set up
            kinds = {name: kind for name, kind in kinds.items() if name != CLOCK}
        self._observer = Observer(world, [*self._nodes], self._poller.hasten, self._on_wait, recovery_s)
        has_snapshots = any(each and each.snapshot_index is not None for each in parts.monitor.view().values())
        network = parts.capabilities.network
        self._stage = Stage(
            self._observer,
            Faults(parts.nemesis, kinds, self._observer, recovery_s),
            requests,
            self._narrate,
            recovery_s,
            self._snapshot_index if has_snapshots or isinstance(system, ReportsLog) else None,
            lambda node, index: self._poller.keeps_entry(self._nodes[node], index),
            lambda: self._poller.log_error,
            self._transfer if isinstance(system, TransfersLeadership) else None,
            has_strong_reads,
            world.random("scenarios"),
            parts.monitor.unawaited,
            network.is_backing_off if isinstance(network, SeesRetransmissions) else None,
            not plan.backend.simulated,
            None if FAILOVER in self._withdrawn else recovery_terms(plan, recovery_s).failover_s,
            plan.experiment.seed if len(plan.experiment.scenario) > 1 else None,
            parts.meter,
            PolledInvariants(self._withdrawn).promises,
            self.log.voters,
            require_majority,
            slow_clocks(plan),
        )
        stage, membership, processes = self._stage, parts.capabilities.membership, parts.capabilities.processes
        if isinstance(membership, RequestsChanges) and processes is not None:
            stage.member_requests = MemberRequests(membership, processes, stage.faults, stage.requests, parts.recorder)
        parts.recorder.subscribe(self._observe)

    def _create_requests(self, workload: Workload, promised: Sequence[Workload], options: WorkloadOptions) -> Requests:
        parts = self._parts
        system = parts.system
        mode = options.read_mode or READ_MODES[0]
        readable = [each for each in promised if each.name not in EXPIRING]
        modes = {getattr(each, "prefix", ""): options.read_mode or getattr(each, "reads", mode) for each in readable}
        fresh_modes = {prefix: each for prefix, each in modes.items() if each in (*STRONG_MODES, SEQUENTIAL)}
        large_bytes = traits(system).max_value_bytes * hasattr(workload, "large_value")
        can_delete = traits(system).deletes_keys and hasattr(workload, "deletable_prefix") and mode == READ_MODES[0]
        factory = workload.client(system, parts.client_nodes, options)
        offered_modes = [options.read_mode] if options.read_mode else system.read_modes
        expiring = {
            each.name: ExpiringWorkload(getattr(each, "prefix", ""), each.client(system, parts.client_nodes, options))
            for each in promised
            if each.name in EXPIRING
        }
        return Requests(
            self._world,
            [*self._nodes],
            workload,
            factory,
            mode,
            self._record,
            can_delete,
            fresh_modes,
            large_bytes,
            strong_modes=[each for each in reversed(STRONG_MODES) if each in offered_modes],
            expiring=expiring,
            lock_ttl_s=options.lease_ttl_s,
            timeout_s=options.call_timeout_s,
            processes=parts.interpreter.lend_processes(),
            first_key=FIRST_KEY if parts.plan.experiment.scenario else FIRST_KEY_BESIDE_LOAD,
        )

    def may_have_lost_state(self) -> bool:
        """Returns True after a fault from which on Raft promises nothing, so that no scenario could be judged."""
        recording = Recording(History(self._poller.nemesis))
        return first_loss(recording, is_durable=DURABILITY not in self._withdrawn) is not None

    async def play(self, plays: Sequence[Play]) -> bool:
        """Fills in these entries of `log`. Returns False if the main phase cannot go on. Raises ScenarioViolated."""
        self._poller.observer, shared = self._add_poll, self._shared
        try:
            self._tolerated = []
            for play in [*plays]:
                if shared is not None and not shared.take(play.name):
                    self.log.plays.remove(play)
                elif self._tolerated:
                    raise ScenarioViolated(self._play.name, self._tolerated[0].anomaly)
                else:
                    await self._play_one(play)
            while self._stage.requests.pending:
                await self._world.sleep(0.05)
        except (Stopped, NotHealed, Stalled):
            return False
        except ScenarioViolated:
            self._skip_dependents(plays)
            raise
        finally:
            self._poller.observer = None
            await self._stage.requests.close()
        return True

    def _skip_dependents(self, plays: Sequence[Play]) -> None:
        """Each would take minutes on a fresh cluster, and not be reached."""
        basic, shared = self._play, self._shared
        if self._scenarios[basic.name].is_basic and basic.broken in basic.rules:
            for play in (each for each in plays if each.outcome is Ending.NOT_PLAYED):
                if shared is None or shared.take(play.name):
                    play.outcome, play.text = Ending.NOT_REACHED, f"it was skipped, because {basic.name} did not pass"
                    self.on_end(play)

    async def _play_one(self, play: Play) -> None:
        stage, self._play, play.begin = self._stage, play, self._world.now()
        # Several scenarios write the large values, so a read may return one of an earlier scenario.
        self._events = [event for event in self._events if event.key in stage.requests.large_keys]
        for records in (self._observer.polls, stage.requests.keys, stage.progress):
            records.clear()
        stage.rng = self._world.random(f"scenario-{play.name}")
        play.rules = [*filter(stage.promises, self._scenarios[play.name].rules)]
        play.is_users = self._scenarios[play.name].is_users
        self._note(f"scenario {play.name}")
        self._exchange_lessons()
        try:
            await self._attempt_until_reached(play)
        except NotHealed as error:
            play.outcome, play.text = (
                Ending.VIOLATED if isinstance(error, NotRestarted) else Ending.NOT_REACHED,
                str(error),
            )
            raise
        except Stopped:
            play.outcome, play.text = (
                (Ending.VIOLATED, "a server crashed") if self.has_crashed() else (play.outcome, "")
            )
            raise
        finally:
            play.end, play.progress, play.text = (
                self._world.now(),
                sorted(stage.progress),
                mask(play.text, foreign=True),
            )
            play.fields = sorted(reported_fields({"": {"": self._observer.polls}}))
            self._exchange_lessons()
            self.on_end(play)
        await stage.requests.disconnect(*self._nodes)

    async def _attempt_until_reached(self, play: Play) -> None:
        try:
            attempts = await self._make_attempts(play)
        except Stalled as stalled:
            play.stall, play.text = stalled.stall, str(stalled)
            excused = play.unless_overloaded(self._parts.meter.delay, self._stage.recovery_s)
            play.stall, play.text, play.is_overloaded = excused.stall, excused.text, excused.is_overloaded
            self._check(with_history=True)
            play.outcome = Ending.NOT_REACHED  # that progress is not promised, or the machine was overloaded
            raise
        self._check(with_history=True)
        witness = attempts.witness
        if not (self._tolerated or attempts.suspicion):
            play.steps = play.steps[self._first_step :]
        if self._tolerated and not witness and not play.is_unsupported:  # the violation may be why
            self._end_at(self._tolerated[0])
        if witness:
            play.outcome = Ending.PASSED
            play.rules = [rule for rule in play.rules if rule in (witness.rules or play.rules)]
            play.text = f"{quote_rules(play.rules)}: {witness.text}" if play.rules else witness.text
            play.witness = [(poll.node, poll.polled) for poll in witness.polls]
        else:
            self._explain_miss(play, attempts)

    def _explain_miss(self, play: Play, attempts: Attempts) -> None:
        """`play.text` has the reason of the last attempt."""
        play.outcome = Ending.NOT_REACHED
        if attempts.suspicion:
            self._report_suspicion(play, attempts.suspicion)
        elif attempts.overload:
            play.text, play.is_overloaded, play.is_unsupported = attempts.overload.excuse(play.text), True, False
        elif attempts.was_lucky:
            play.text = f"it was reached only once, which may have been luck: later, {play.text}"

    def _report_suspicion(self, play: Play, suspicion: Suspicious) -> None:
        rule = suspicion.rule or play.rules[0]
        play.text, play.is_unsupported = f"{quote_rules([rule])}: {suspicion}", False
        if not self._stage.promises(rule):
            play.text += ", but that rule is not promised"
        elif is_expected(rule, self._parts.plan.experiment.expected):
            play.text += ", as is expected"
        else:
            play.outcome, play.suspected = Ending.SUSPECTED, rule

    async def _make_attempts(self, play: Play) -> Attempts:
        stage, attempts = self._stage, Attempts()
        while not attempts.is_over:
            stage.attempt, self._first_step, play.is_complete = attempts.number, len(play.steps), False
            began_ns, lessons = stage.now(), (stage.has_step_down, stage.starts_alone, stage.no_snapshots)
            try:
                attempts.add_witness(await self._attempt(play, is_patient=attempts.is_patient))
                again = "play it again, since a race may have hidden a mistake"
            except NotReached as reason:
                play.text, play.is_unsupported = str(reason), isinstance(reason, Unsupported)
                play.member_needs = [each for each in getattr(reason, "missing", ()) if each in MEMBER_NEEDS]
                if overload := self._overload_behind(reason, began_ns):
                    stage.has_step_down, stage.starts_alone, stage.no_snapshots = lessons
                    attempts.add_spoilt(overload)
                    again = f"repeat the attempt, because {overload.excuse(play.text)}"
                else:
                    attempts.add_miss(reason)
                    again = f"try again, because {reason}"
                await self._clean_up()
            if not attempts.is_over:
                stage.say(again)
        return attempts

    def _overload_behind(self, reason: NotReached, began_ns: int) -> Overload | None:
        if isinstance(reason, Mistimed):
            return reason.overload
        has_played = bool(self._play.steps[self._first_step :])
        if isinstance(reason, Unsupported) and not has_played:
            return None
        return self._stage.overload_since(began_ns)

    async def _attempt(self, play: Play, *, is_patient: bool) -> Witness:
        stage, scenario = self._stage, self._scenarios[play.name]
        await self._require_one_group()
        if scenario.rules and not play.rules:
            raise Unsupported(f"needs the promise of {quote_rules(scenario.rules)}")
        play.needs_five_nodes = FIVE_NODES in scenario.needs and len(stage.nodes) < 5
        stage.needs(*scenario.needs)
        if not (stage.election_s or scenario.is_basic):
            stage.say("before the scenario, time an election and see which nodes campaign")
            await self._measure_elections()
            del play.steps[self._first_step :]
        step_s = max(MIN_STEP_S, ELECTIONS_PER_STEP * stage.election_s)
        self._observer.limit_s = max(step_s, stage.recovery_s) if is_patient else step_s
        if SNAPSHOTS in scenario.needs:
            await stage.await_snapshots()
        first_poll, first_crash = len(self._observer.polls), len(stage.faults.crashes)
        began_ns = stage.now()
        witness = await scenario.steps(stage)
        overload = self._parts.meter.overload_since(began_ns, stall_s=max(MAX_DELAY_S, stage.election_s))
        stage.say(f"the situation is over: all nodes must now catch up, and {witness.node} must lead and serve")
        polls, crashes = self._observer.polls[first_poll:], stage.faults.crashes[first_crash:]
        records = Records(witness, polls, crashes, stage.quorum, stage.starts_alone)
        for remaining in reversed(range(ATTEMPTS)):  # this may show harm even if the witness is not enough to pass
            try:
                await settle(stage)
                await stage.lead(witness.node)
                await serve(stage, witness.node)
                await read_back(stage, witness.node)
                break
            except NotReached:
                if not remaining:
                    raise
        if overload:  # the witness proves the situation, but not each race in which a mistake would have shown
            raise Mistimed("its steps showed no mistake", overload)
        play.is_complete = True
        for rule in () if scenario.checks_witness else play.rules:
            require_occasion(rule, records)
        await settle(stage)
        return witness

    async def _clean_up(self) -> None:
        """An attempt that has missed its situation may still have shown a bug."""
        if self._play.steps[self._first_step :] or self._stage.faults.active:
            with suppress(NotReached):
                await self._stage.look()
            with suppress(NotReached):
                await settle(self._stage)
                await read_back(self._stage, await self._stage.elect())
            self._check(with_history=True)

    async def _require_one_group(self) -> None:
        statuses = [each for name, each in self._parts.monitor.view().items() if each and name in self._nodes]
        if any(len(each.groups or ()) > 1 or each.role in LEARNERS for each in statuses):
            raise Unsupported("needs one Raft group, in which every node is a voter")
        own = [each for status in statuses for each in (status.groups or {"": status}).values()]
        if any("term" in each.omitted or each.position is None for each in own):
            raise Unsupported("needs term, and commit or applied, from every node")
        await self._observer.refresh()

    async def _measure_elections(self) -> None:
        """Times a failover, and lets all nodes campaign alone. That shows who votes, and whether there is pre-vote.

        A later cluster of the command only shows who votes, since its nodes may still be joining."""
        stage = self._stage
        with self._learnt() as learnt:
            election_s = learnt.election_s
        first_ns = stage.now()
        leader = await stage.commit()
        rest, began_ns = stage.others(leader), stage.now()
        if not election_s:
            term = max(stage[node].term for node in rest)
            await stage.connect(rest)
            first = await stage.see(rest, lambda poll: poll.term > term, "no node began an election", began_ns)
            election_s = (first.polled - began_ns) / 1e9
            self._require_calm(first_ns, election_s)
            leader = await stage.elect(*rest)
        term, followers = stage[leader].term, [node for node in rest if node != leader]
        await stage.connect()
        cut_ns = stage.now()
        if not await stage.within(3 * election_s, lambda: all(_has_left(stage[node], term) for node in followers)):
            self._require_calm(cut_ns, election_s)
        await stage.look()
        with self._learnt() as learnt:
            if not learnt.election_s:
                learnt.election_s, learnt.has_pre_vote = election_s, all(stage[n].term <= term for n in followers)
        stage.election_s, stage.has_pre_vote = learnt.election_s, learnt.has_pre_vote
        await settle(stage)

    def _require_calm(self, since_ns: int, election_s: float) -> None:
        """All later steps are timed by this measurement."""
        if overload := self._parts.meter.overload_since(since_ns, stall_s=max(MIN_STALL_S, election_s / 3)):
            raise Mistimed("an election was timed", overload)

    @contextmanager
    def _learnt(self) -> Iterator[Learnt]:
        """Yields what the command's clusters know, and hands any change to the others. It locks: await nothing."""
        shared = self._shared
        with shared.edit() if shared else nullcontext(self._unshared) as state:
            yield state.learnt

    def _exchange_lessons(self) -> None:
        stage, play = self._stage, self._play
        with self._learnt() as learnt:
            stage.has_step_down = learnt.has_step_down = stage.has_step_down and learnt.has_step_down
            stage.starts_alone = learnt.starts_alone = stage.starts_alone and learnt.starts_alone
            stage.no_snapshots = learnt.no_snapshots = stage.no_snapshots or learnt.no_snapshots
            if play.outcome is Ending.VIOLATED and play.broken:
                learnt.listed.setdefault(play.broken, play.name)
            self._listed = learnt.listed

    # Checking

    def _on_wait(self) -> None:
        self._parts.monitor.raise_error()
        if self._stage.requests.error is not None:
            raise self._stage.requests.error
        if self._is_stopped():
            raise Stopped
        if self._world.now() >= self._next_check_ns:
            self._check(with_history=False)

    def _check(self, *, with_history: bool) -> None:
        began_ns, play = self._world.now(), self._play
        lines = [line for line in self._poller.lines if line["time"] >= play.begin]
        recording = Recording(History(self._events), statuses=lines, exits=self.exits())
        # Only recent lines are kept, and a node that has been down for longer may belong to any majority.
        voters = self.log.voters if self._nodes.keys() <= {line["node"] for line in lines if RAFT in line} else {}
        stalls = self._parts.meter.delay.stalls()
        checker = PolledInvariants(self._withdrawn, scenarios=ScenarioLog([play], voters), stalls=stalls)
        found = checker.violations(recording)
        findings = [*map(Finding.of, found)]
        if with_history:
            budget = Budget(lambda: HISTORY_CHECK_S - (self._world.now() - began_ns) / 1e9)
            for name, (owns, checkers) in self._checkers.items():
                results = run_checkers(checkers, Recording(recording.history.restricted(owns)), lambda: budget, float)
                findings += [Finding.of(each, name, result.checker) for result in results for each in result.anomalies]
        # The polls that showed an earlier violation may no longer be among the recent ones.
        findings = [*self._tolerated, *(each for each in findings if each.failure.rule not in play.tolerated)]
        self._tolerated, ending = judge(findings, play.rules, self._listed, self._parts.plan.experiment.expected)
        play.tolerated = [each.failure.rule for each in self._tolerated]
        if ending:
            self._end_at(ending)
        self._next_check_ns = self._world.now() + CHECK_INTERVAL_NS

    def _end_at(self, finding: Finding) -> NoReturn:
        play, anomaly = self._play, finding.anomaly
        play.outcome, play.text, play.broken = Ending.VIOLATED, describe(anomaly), finding.failure.rule
        if finding in self._tolerated:
            play.outcome, play.text = Ending.NOT_REACHED, ended_by(play.broken, self._listed.get(play.broken, ""))
        self._mark_violation(anomaly)
        raise ScenarioViolated(play.name, anomaly)

    def _mark_violation(self, anomaly: Anomaly) -> None:
        """The check comes later than the violation, so its step is inserted among the others."""
        text, time_ns = describe(anomaly), anomaly.details.get("at_ns", self._world.now())
        operations = [each for each in History(self._events).operations if each.invoke.index in anomaly.operations]
        if operations:
            last = max(operations, key=lambda each: each.invoke.time)
            response = last.completion or last.invoke
            text, time_ns = (
                f"{response.node} responds to a {response.f} of {response.key}: {text}",
                response.time,
            )
        step = Step(time_ns, mask(text, foreign=True), self._stage.states_at(time_ns), is_violation=True)
        insort(self._play.steps, step, key=lambda each: each.time)

    # What the stage needs of the run

    def _add_poll(self, poll: Poll) -> None:
        self._observer.add(poll)
        if poll.role == "leader" or campaigns(poll):
            self.log.voters.setdefault(poll.node, poll.polled)

    def _observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self._stage.faults.observe(event)
        requests = self._stage.requests
        own_keys = (requests.keys, requests.large_keys, requests.expiring_keys)
        if event.process == NEMESIS or any(event.key in keys for keys in own_keys):
            self._events.append(event)

    def _narrate(self, step: Step) -> None:
        self._play.steps.append(step)
        self.on_step(self._play, step)

    def _note(self, text: str) -> None:
        self._parts.recorder.record(process=NEMESIS, type=EventType.OK, f=NOTE, value={"text": text})

    def _record(self, invocation: Invocation, completion: Completion | None) -> None:
        fields = {name: getattr(invocation, name) for name in ("process", "f", "key", "value", "read")}
        if completion is None:
            self._parts.interpreter.add_key(str(invocation.key))
            self._parts.recorder.record(type=EventType.INVOKE, **fields)
            return
        if completion.value is not None:
            fields["value"] = None if completion.value is NULL else completion.value
        names = ("type", "node", "log_index", "min_index", "session", "served_by", "refused")
        fields |= {name: getattr(completion, name) for name in names}
        self._parts.recorder.record(error=completion.error and " ".join(completion.error.splitlines()), **fields)

    async def _snapshot_index(self, node: str, above: int) -> int:
        return await self._poller.snapshot_index(self._nodes[node], above)

    async def _transfer(self, leader: str, to: str) -> str:
        system, timeout_s = self._parts.system, self._stage.election_s
        assert isinstance(system, TransfersLeadership)
        try:
            await system.transfer_leadership(self._world, self._nodes[leader], to, timeout_s=timeout_s)
        except (Definite, Indefinite) as error:  # most transfers are meant to fail
            return " ".join(str(error).split()) or type(error).__name__
        except Exception as error:
            self._stage.requests.error = PluginError(f"transfer_leadership() raised {plugins.describe(error)}.")
        return ""

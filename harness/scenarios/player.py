"""Plays Raft scenarios (harness/scenarios) on a running cluster, and checks each one before the next begins.

Anything can follow a violation, so no further scenario is played on that cluster.
The run ends, and the caller may play the remaining scenarios on a fresh cluster.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from copy import copy
from typing import Any, Final, NoReturn

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import NEMESIS, NOTE, Event, EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.checkers.overload import MAX_DELAY_S, Overload, SchedulingDelay
from raftstorm.checkers.promises import DURABILITY, FAILOVER, RAFT_INVARIANTS, own_promise
from raftstorm.checkers.raft.catalog import invariant_id
from raftstorm.checkers.raft.polled_invariants import PolledInvariants, reported_fields
from raftstorm.checkers.raft.polls import LEARNERS, RAFT, first_loss
from raftstorm.checkers.raft.records import Poll
from raftstorm.checkers.raft.scenario_log import (
    FIX_FIRST,
    Ending,
    Play,
    ScenarioLog,
    ScenarioStep,
    Stall,
    describe,
    ended_by,
    quote_rules,
)
from raftstorm.checkers.runner import run_checkers
from raftstorm.checkers.verdict import Anomaly
from raftstorm.harness import plugins
from raftstorm.harness.driver.main_phase import ViolationFound
from raftstorm.harness.driver.parts import Parts
from raftstorm.harness.driver.raft_polls import CHECK_SHARE
from raftstorm.harness.driver.recovery.recovery_wait import recovery_terms
from raftstorm.harness.errors import PluginError
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.client import NULL, READ_MODES, SEQUENTIAL, STRONG_MODES, Completion, Invocation
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node.capabilities import RequestsChanges, SeesRetransmissions
from raftstorm.harness.plugins.system import Definite, Indefinite, ReportsLog, TransfersLeadership, traits
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions
from raftstorm.harness.scenarios import needs
from raftstorm.harness.scenarios.attempts import ATTEMPTS, Attempts
from raftstorm.harness.scenarios.cluster import MIN_STALL_S, Attempt, Cluster, ScenarioError
from raftstorm.harness.scenarios.faults import CLOCK, KILL, Faults, NotHealed, NotRestarted
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.mistakes import run_steps
from raftstorm.harness.scenarios.not_reached import LostRace, NotReached, Suspicious, TimedOut, Unsupported
from raftstorm.harness.scenarios.observer import Observer, Stopped
from raftstorm.harness.scenarios.options import scenario_workload, scenario_workloads, scenarios_of, slow_clocks
from raftstorm.harness.scenarios.progress import Stalled, read_back
from raftstorm.harness.scenarios.requests import EXPIRING, FIRST_KEY, FIRST_KEY_BESIDE_LOAD, ExpiringWorkload, Requests
from raftstorm.harness.scenarios.scenario import Scenario, Witness
from raftstorm.harness.scenarios.shared_list import Learnt, ListState, SharedList
from raftstorm.harness.scenarios.stage import Stage, names
from raftstorm.harness.scenarios.sweep import MAX_STEPS, Sweep
from raftstorm.harness.scenarios.violations import Finding, is_expected, judge
from raftstorm.results.storage.masking import mask

CHECK_INTERVAL_NS: Final = 2_000_000_000
LATENESS_PERIOD_S: Final = 15.0
MAX_LATENESS: Final = 0.07
"""The share of that period by which timers may be late before a list drops one of its clusters."""
HISTORY_CHECK_S: Final = 5.0
MIN_STEP_S: Final = 6.0
"""After a partition, TCP and a server's own back-off can each take seconds to try again."""
ELECTIONS_PER_STEP: Final = 10
MAX_RESTARTS: Final = 2
"""How often a scenario restarts the servers to get past a known stall. Each has cost the whole recovery limit."""
IDLE_MACHINE: Final = "Play it on a less busy machine, or with --jobs 1."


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
    return poll.campaigns or poll.term > term


def _has_finding(play: Play) -> bool:
    return play.outcome in (Ending.VIOLATED, Ending.SUSPECTED) or bool(play.broken or play.tolerated)


def _side_effects(attempt: Attempt) -> str:
    """Some verbs kill nodes or repeat requests on their own, which a scenario's line must not hide."""
    done = []
    if attempt.killed:
        kills = f" ({len(attempt.killed)} kills)" if len(attempt.killed) > len(set(attempt.killed)) else ""
        done.append(f"killed {names(set(attempt.killed))}{kills}")
    failed = sum(bool(error) for error in attempt.transfer_errors)
    if failed or len(attempt.transfer_errors) > 1:
        requests = plural(len(attempt.transfer_errors), "request")
        done.append(f"sent {requests} for a transfer, of which {failed or 'none'} returned an error")
    return f". The scenario {' and '.join(done)}" if done else ""


class ScenarioPlayer:
    def __init__(
        self, parts: Parts, kinds: Mapping[str, FaultKind], recovery_s: float, is_stopped: Callable[[], bool]
    ) -> None:
        plan = parts.plan
        parts.monitor.watch_raft(even_if_undeclared=True)
        assert parts.monitor.raft is not None
        self._parts = parts
        self._world = parts.world
        self._poller = parts.monitor.raft
        self._is_stopped = is_stopped
        self._nodes = {node.name: node for node in parts.client_nodes}
        self._withdrawn = withdrawals(plan)
        self._scenarios = scenarios_of(plan.system, plan.experiment.system)
        self.log = ScenarioLog([self._new_play(name) for name in plan.experiment.scenario])
        self.on_step: Callable[[Play, ScenarioStep], object] = lambda play, step: None
        self.on_end: Callable[[Play], object] = lambda play: None
        self.on_long_wait: Callable[[Play, float, float], object] = lambda play, waited_s, limit_s: None
        self.exits: Callable[[], Sequence[Mapping[str, Any]]] = tuple
        self.has_crashed: Callable[[], bool] = bool
        self._play = Play("", Ending.NOT_PLAYED)
        self._events: list[Event] = []
        self._shared = SharedList(*plan.request.share) if plan.request.share else None
        self._unshared = ListState()
        self._listed: Mapping[str, str] = {}
        self._tolerated: list[Finding] = []
        self._attempt_began_ns = 0
        self._reported_delay = SchedulingDelay()
        self._next_check_ns = 0
        self._first_step = 0
        self._known_stalls: list[Stall] = []
        """Those after which the current scenario has restarted the servers."""

        options = plan.experiment.workload_options(traits(parts.system))
        promised = [each for each in scenario_workloads(plan) if own_promise(each.name) not in self._withdrawn]
        self._checkers = {each.name: (each.owns, each.checkers(options)) for each in promised}
        self._observer = Observer(self._world, [*self._nodes], self._poller.hasten, self._on_wait, recovery_s)
        self._cluster = self._create_cluster(kinds, promised, options, recovery_s)
        self._stage = Stage(self._cluster)
        parts.recorder.subscribe(self._observe)

    def _new_play(self, name: str) -> Play:
        return Play(name, Ending.NOT_PLAYED, family=self._scenarios[name].family)

    def _create_cluster(
        self, kinds: Mapping[str, FaultKind], promised: Sequence[Workload], options: WorkloadOptions, recovery_s: float
    ) -> Cluster:
        parts = self._parts
        plan = parts.plan
        capabilities = parts.capabilities
        if capabilities.clocks is None:  # that may have turned out only when the nodes were set up
            kinds = {name: kind for name, kind in kinds.items() if name != CLOCK}
        workload = scenario_workload(plan)
        has_snapshots = any(each and each.snapshot_index is not None for each in parts.monitor.view().values())
        network = capabilities.network
        cluster = Cluster(
            observer=self._observer,
            faults=Faults(parts.nemesis, kinds, self._observer, recovery_s),
            requests=self._create_requests(workload, promised, options),
            meter=parts.meter,
            rng=self._world.random("scenarios"),
            narrate=self._narrate,
            on_long_wait=lambda waited_s, limit_s: self.on_long_wait(self._play, waited_s, limit_s),
            edit_sweep=self._edit_sweep,
            restart_past=self._restart_past,
            snapshot_index=self._snapshot_index if has_snapshots or isinstance(parts.system, ReportsLog) else None,
            keeps_entry=lambda node, index: self._poller.keeps_entry(self._nodes[node], index),
            log_error=lambda: self._poller.log_error,
            transfer=self._transfer if isinstance(parts.system, TransfersLeadership) else None,
            is_backing_off=network.is_backing_off if isinstance(network, SeesRetransmissions) else None,
            is_real=not plan.backend.simulated,
            slow_clocks=slow_clocks(plan),
            promises=PolledInvariants(self._withdrawn).promises,
            checks_reads=workload in promised and (options.read_mode or READ_MODES[0]) in STRONG_MODES,
            recovery_s=recovery_s,
            failover_s=None if FAILOVER in self._withdrawn else recovery_terms(plan, recovery_s).failover_s,
            unawaited=parts.monitor.unawaited,
            voters=self.log.voters,
        )
        if isinstance(capabilities.membership, RequestsChanges) and capabilities.processes is not None:
            cluster.member_requests = MemberRequests(
                capabilities.membership, capabilities.processes, cluster.faults, cluster.requests, parts.recorder
            )
        return cluster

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
        self._poller.observer = self._add_poll
        taken_elsewhere: list[str] = []
        try:
            self._tolerated = []
            for play in [*plays]:
                if self._shared is not None and not self._shared.take(play.name):
                    self.log.plays.remove(play)
                    taken_elsewhere.append(play.name)
                elif self._tolerated:
                    raise ScenarioViolated(self._play.name, self._tolerated[0].anomaly)
                else:
                    await self._play_one(play)
                    await self._help_with_sweeps(taken_elsewhere)
            await self._help_with_sweeps(taken_elsewhere)
            await self._world.until(lambda: not self._cluster.requests.pending, every_s=0.05)
        except (Stopped, NotHealed, Stalled):
            return False
        except ScenarioViolated:
            self._skip_dependents(plays)
            raise
        finally:
            self._poller.observer = None
            await self._cluster.requests.close()
        return True

    async def _help_with_sweeps(self, taken_elsewhere: list[str]) -> None:
        """Plays steps of the scenarios that other clusters are sweeping, at most once each.

        Their own clusters report them, so such a play is kept only if it has found something."""
        for name in list(taken_elsewhere):
            if self._tolerated or not self._needs_help(name):
                continue
            taken_elsewhere.remove(name)
            play = self._new_play(name)
            played = sum(each.outcome is not Ending.NOT_PLAYED for each in self.log.plays)
            self.log.plays.insert(played, play)
            self._cluster.is_helping = True
            try:
                await self._play_one(play)
            finally:
                self._cluster.is_helping = False
                if not _has_finding(play):
                    self.log.plays.remove(play)

    def _needs_help(self, name: str) -> bool:
        assert self._shared is not None
        with self._shared.edit() as state:
            sweep = state.learnt.sweeps.get(name)
            return bool(sweep and sweep.played and sweep.has_new_steps) and self._shared.run not in state.dismissed

    def _skip_dependents(self, plays: Sequence[Play]) -> None:
        """Each would take minutes on a fresh cluster, and not be reached."""
        basic = self._play
        if not self._scenarios[basic.name].is_basic or basic.broken not in basic.rules:
            return
        for play in plays:
            if play.outcome is Ending.NOT_PLAYED and (self._shared is None or self._shared.take(play.name)):
                play.outcome = Ending.NOT_REACHED
                play.text = f"it was skipped, because {basic.name} did not pass"
                play.advice = FIX_FIRST
                self.on_end(play)

    async def _play_one(self, play: Play) -> None:
        cluster = self._cluster
        scenario = self._scenarios[play.name]
        self._play = play
        self._known_stalls = []
        play.begin = self._world.now()
        play.rules = [rule for rule in scenario.rules if cluster.promises(rule)]
        play.is_users = scenario.is_users
        play.family = scenario.family
        # Several scenarios write the large values, so a read may return one of an earlier scenario.
        self._events = [event for event in self._events if event.key in cluster.requests.large_keys]
        self._observer.polls.clear()
        cluster.requests.keys.clear()
        cluster.progress.clear()
        cluster.rng = self._world.random(f"scenario-{play.name}")
        self._note(f"scenario {play.name}")
        self._exchange_lessons()
        try:
            await self._attempt_until_reached(play)
        except NotHealed as error:
            play.outcome = Ending.VIOLATED if isinstance(error, NotRestarted) else Ending.NOT_REACHED
            play.text = str(error)
            play.advice = "The servers' logs may say why."
            raise
        except Stopped:
            play.text = ""
            if self.has_crashed():
                play.outcome = Ending.VIOLATED
                play.text = "a server crashed"
            raise
        finally:
            self._finish(play)
        await cluster.requests.disconnect(*self._nodes)

    def _finish(self, play: Play) -> None:
        play.end = self._world.now()
        play.progress = sorted(self._cluster.progress.difference(play.restarted_for))
        play.text = mask(play.text, foreign=True)
        play.fields = sorted(reported_fields({"": {"": self._observer.polls}}))
        if play.broken:  # the restarts have not got past it
            play.restarted_for = []
        if play.outcome is not Ending.NOT_REACHED:
            play.advice = ""
        if _has_finding(play):
            play.situation = self._scenarios[play.name].situation
        if not play.is_unsupported:
            play.lacks = []
        self._exchange_lessons()
        self._end_snapshot_trial(play)
        if not self._cluster.is_helping:
            with self._learnt() as learnt:
                learnt.sweeps.pop(play.name, None)
        if not self._cluster.is_helping or _has_finding(play):
            self.on_end(play)

    async def _attempt_until_reached(self, play: Play) -> None:
        try:
            attempts = await self._play_variants(play)
        except Stalled as stalled:
            play.stall = stalled.stall
            play.text = str(stalled)
            excused = play.unless_overloaded(self._parts.meter.delay, self._cluster.recovery_s)
            play.stall = excused.stall
            play.text = excused.text
            play.is_overloaded = excused.is_overloaded
            self._check(with_history=True)
            play.outcome = Ending.NOT_REACHED
            play.advice = IDLE_MACHINE if play.is_overloaded else "Nothing needs to change: that is not promised."
            raise
        witness = attempts.witness
        if self._tolerated and not (witness or play.is_unsupported or play.has_error):  # the violation may be why
            self._end_at(self._tolerated[0])
        if witness:
            self._report_pass(play, witness)
        else:
            self._explain_miss(play, attempts)

    async def _play_variants(self, play: Play) -> Attempts:
        """Returns the attempts that decide the outcome: those at the variant with the worst miss, or at the last.

        The others are played after a miss too, since they may show a bug, unless the set-up lacks something."""
        missed: list[tuple[Attempts, Play]] = []
        polls: list[Poll] = []
        for variant in self._scenarios[play.name].variants or [""]:
            if not self._tolerated:  # a violation is listed with the steps of its own variant
                play.steps = []
            play.variant = self._cluster.variant = variant
            attempts = await self._make_attempts(play)
            self._check(with_history=True)
            if attempts.suspicion:
                return attempts
            if not self._tolerated:
                play.steps = play.steps[self._first_step :]
            if play.has_error or (play.is_unsupported and not attempts.witness):
                play.variant = "" if play.lacks else variant
                play.is_complete &= not variant  # the other variants have not been played
                return attempts
            if not attempts.witness:
                missed.append((attempts, copy(play)))
                continue
            polls += attempts.witness.polls
            attempts.witness = attempts.witness._replace(polls=polls)
            if variant:
                play.reached.append(variant)

        play.variant = ""
        if missed:
            attempts, then = max(missed, key=lambda each: each[0].gravity)
            play.variant = then.variant
            play.steps = then.steps
            play.is_complete = all(each.is_complete for _, each in missed)
            assert attempts.miss is not None
            self._note_miss(play, attempts.miss)
        return attempts

    def _report_pass(self, play: Play, witness: Witness) -> None:
        play.outcome = Ending.PASSED
        if witness.rules:
            tested = [invariant_id(rule) for rule in witness.rules]
            play.rules = [rule for rule in play.rules if rule in tested]
        play.text = f"{quote_rules(play.rules)}: {witness.text}" if play.rules else witness.text
        play.witness = [(poll.node, poll.polled) for poll in witness.polls]

    def _explain_miss(self, play: Play, attempts: Attempts) -> None:
        """`play.text` has the reason of the last attempt."""
        play.outcome = Ending.NOT_REACHED
        if play.has_error:
            return
        if attempts.suspicion:
            self._report_suspicion(play, attempts.suspicion)
        elif attempts.overload:
            play.text = attempts.overload.excuse(play.text)
            play.advice = IDLE_MACHINE
            play.is_overloaded = True
            play.is_unsupported = False
        elif attempts.was_lucky:
            play.text = f"it was reached only once, which may have been luck: later, {play.text}"
        miss = attempts.miss
        is_quiet = not (attempts.suspicion or attempts.overload or isinstance(miss, TimedOut))
        play.is_up_to_chance = is_quiet and miss is not None and not miss.is_final

    def _report_suspicion(self, play: Play, suspicion: Suspicious) -> None:
        rule = suspicion.rule or next(iter(play.rules), RAFT_INVARIANTS)
        play.text = f"{quote_rules([rule])}: {suspicion}"
        play.advice = "Nothing needs to change."
        play.is_unsupported = False
        if not self._cluster.promises(rule):
            play.text += ", but that rule is not promised"
        elif is_expected(rule, self._parts.plan.experiment.expected):
            play.text += ", as is expected"
        else:
            play.outcome = Ending.SUSPECTED
            play.suspected = rule

    async def _make_attempts(self, play: Play) -> Attempts:
        cluster = self._cluster
        attempts = Attempts()
        while not attempts.is_over:
            began_ns = self._attempt_began_ns = self._world.now()
            cluster.attempt = Attempt(attempts.number, began_ns)
            self._first_step = len(play.steps)
            play.is_complete = False
            lessons = cluster.has_step_down, cluster.starts_alone, cluster.no_snapshots
            try:
                attempts.add_witness(await self._attempt_past_known_stall(play, is_patient=attempts.is_patient))
                again = "play it again, since a race may have hidden a mistake"
            except ScenarioError as error:
                play.text = str(error)
                play.advice = "Correct the scenario."
                play.has_error = True
                await self._clean_up()
                break
            except NotReached as reason:
                attempts.miss = reason
                self._note_miss(play, reason)
                cluster.snapshot_span = 0  # a wrong prediction may have been the reason
                if overload := self._overload_behind(reason, began_ns):
                    cluster.has_step_down, cluster.starts_alone, cluster.no_snapshots = lessons
                    attempts.add_spoilt(overload)
                    if self._shared is not None:
                        self._shared.report_overload()
                    again = f"repeat the attempt, because {overload.excuse(play.text)}"
                else:
                    attempts.add_miss(reason)
                    again = f"try again, because {reason}"
                await self._clean_up()
            if cluster.is_helping:
                break
            if not attempts.is_over:
                cluster.say(again)
        return attempts

    def _note_miss(self, play: Play, reason: NotReached) -> None:
        """We cannot know what would help a user's scenario."""
        play.text = str(reason)
        play.advice = reason.advice or ("" if play.is_users else reason.usual_advice)
        play.is_unsupported = isinstance(reason, Unsupported)
        play.lacks = reason.lacks if isinstance(reason, Unsupported) else []

    def _overload_behind(self, reason: NotReached, began_ns: int) -> Overload | None:
        if isinstance(reason, Mistimed):
            return reason.overload
        has_played = bool(self._play.steps[self._first_step :])
        if isinstance(reason, Unsupported) and not has_played:
            return None
        return self._cluster.overload_since(began_ns)

    async def _attempt_past_known_stall(self, play: Play, *, is_patient: bool) -> Witness:
        try:
            return await self._attempt(play, is_patient=is_patient)
        except Stalled as stalled:
            if not stalled.has_outlasted_restart and await self._restart_past(stalled.stall):
                raise LostRace(f"{stalled}, as another scenario has shown") from None
            # A bug that a restart has got past may return in another form: a leader whose only follower is stuck
            # serves nothing.
            if self._known_stalls and stalled.stall.rule not in play.rules:
                known = self._known_stalls[0]
                self._tolerated.append(Finding.of_stall(known))  # its polls may no longer be among the recent ones
                raise Stalled(known) from None
            raise

    async def _restart_past(self, stall: Stall) -> bool:
        """Restarts all servers after a stall that another scenario has shown. Returns False if the stall must stand.

        One bug would otherwise end every scenario that runs into it. A rule of the scenario's own is never excused."""
        play = self._play
        stage = self._stage
        self._exchange_lessons()
        is_known = stall.rule in self._listed and stall.rule not in play.rules
        members = self._cluster.member_requests
        can_restart = stage.has(KILL) and not (members and members.removable)
        if not is_known or not can_restart or len(self._known_stalls) == MAX_RESTARTS:
            return False
        self._known_stalls.append(stall)
        stage.say(f"restart all servers, because {stall.text}, as {self._listed[stall.rule]} has shown")
        await stage.heal()
        down = await self._cluster.faults.inject(KILL, nodes=stage.nodes)
        await self._cluster.faults.undo(down)
        await self._cluster.requests.disconnect(*stage.nodes)
        if stall.rule not in play.restarted_for:
            play.restarted_for.append(stall.rule)
        return True

    async def _attempt(self, play: Play, *, is_patient: bool) -> Witness:
        stage = self._stage
        scenario = self._scenarios[play.name]
        await self._prepare(play, scenario, is_patient=is_patient)
        began_ns = self._world.now()
        attempt = self._cluster.attempt = Attempt(stage.attempt, began_ns)
        witness = await self._play_steps(scenario)
        overload = self._parts.meter.overload_since(began_ns, stall_s=max(MAX_DELAY_S, stage.election_s))

        # This may show harm even if a requirement was not met. Some state is used only by a leader.
        stage.say(f"the situation is over: all nodes must now catch up, and {witness.node} must lead and serve")
        for remaining in reversed(range(ATTEMPTS)):
            try:
                await stage.settle()
                await stage.lead(witness.node)
                await stage.serve(witness.node)
                await read_back(self._cluster, witness.node)
                break
            except NotReached:
                if not remaining:
                    raise
        if overload and witness.has_races:  # it proves the situation, but not each race that may show a mistake
            raise Mistimed("its steps showed no mistake", overload)
        play.is_complete = True
        if attempt.unmet:
            raise attempt.unmet
        await stage.settle()
        return witness

    async def _prepare(self, play: Play, scenario: Scenario, *, is_patient: bool) -> None:
        """Raises Unsupported unless the set-up has what the scenario needs."""
        stage = self._stage
        await self._require_one_group()
        if scenario.rules and not play.rules:
            remedy = "Nothing needs to change if your system departs from that by design."
            raise Unsupported(f"the promise of {quote_rules(scenario.rules)}", remedy)
        stage.needs(*scenario.needs)
        if not (stage.election_s or scenario.is_basic):
            stage.say("before the scenario, time an election and see which nodes campaign")
            await self._measure_elections()
            del play.steps[self._first_step :]
        step_s = max(MIN_STEP_S, ELECTIONS_PER_STEP * stage.election_s)
        self._observer.limit_s = max(step_s, stage.recovery_s) if is_patient else step_s

        if needs.SNAPSHOTS in scenario.needs:  # find out before a node is left hundreds of entries behind
            await self._require_snapshots(play)
            del play.steps[self._first_step :]
        if needs.MEMBER_CHANGES in needs.with_implied(scenario.needs):
            await stage.elect()
            if not await stage.within(stage.election_s, stage.all_vote):
                raise Unsupported("voters that lists the names of all nodes", "Report the nodes' names in status().")

    async def _require_snapshots(self, play: Play) -> None:
        """It takes hundreds of writes to find that a server takes none, so only one cluster of a command tries."""
        stage = self._stage

        def is_own_turn() -> bool:
            with self._learnt() as learnt:
                if learnt.snapshot_trial is None:
                    learnt.snapshot_trial = play.name
                return learnt.snapshot_trial in ("", play.name)

        if not is_own_turn():
            await self._observer.within(stage.recovery_s, is_own_turn)
            self._exchange_lessons()
            stage.needs(needs.SNAPSHOTS)
        leader = await stage.elect()
        if not await stage.has_compacted(leader, 1):
            await stage.compact(stage.nodes, 0)
        self._end_snapshot_trial(play)

    def _end_snapshot_trial(self, play: Play) -> None:
        with self._learnt() as learnt:
            if learnt.snapshot_trial == play.name:
                learnt.snapshot_trial = ""

    async def _play_steps(self, scenario: Scenario) -> Witness:
        """Makes all nodes voters again afterwards, if the steps may have changed the members."""
        stage = self._stage
        members = self._cluster.member_requests
        try:
            witness = await run_steps(scenario, stage, self._cluster)
            if not scenario.is_users:
                witness = witness._replace(text=witness.text + _side_effects(self._cluster.attempt))
            await stage.finish(witness.requests, stage.election_s)
            if members and members.removable:
                await self._prove_changes_work(members, witness.node)
        except (NotReached, ScenarioError):
            self._cluster.attempt.forget_verb()
            if members and members.removable:
                with suppress(NotReached):
                    await stage.look()
                await stage.restore_members()
            raise
        if members and members.removable:
            await stage.restore_members()
            await stage.agree()
        return witness

    async def _prove_changes_work(self, members: MemberRequests, spared: str) -> None:
        """That a change did no harm shows nothing if the client's requests have no effect at all."""
        configurations = {poll.members for poll in self._observer.polls if poll.members}
        if not members.has_worked and len(configurations) == 1:
            leader = await self._stage.find_members()
            await self._stage.remove(self._stage.others(leader, spared)[0])

    async def _clean_up(self) -> None:
        """An attempt that has missed its situation may still have shown a bug."""
        if self._play.steps[self._first_step :] or self._cluster.faults.active:
            with suppress(NotReached):
                await self._stage.look()
            with suppress(NotReached):
                await self._stage.settle()
                await read_back(self._cluster, await self._stage.elect())
            self._check(with_history=True)

    async def _require_one_group(self) -> None:
        statuses = [each for name, each in self._parts.monitor.view().items() if each and name in self._nodes]
        if any(len(each.groups or ()) > 1 or each.role in LEARNERS for each in statuses):
            raise Unsupported("one Raft group, in which every node is a voter", "Start the cluster like that.")
        own = [each for status in statuses for each in (status.groups or {"": status}).values()]
        if any("term" in each.omitted or each.position is None for each in own):
            raise Unsupported("term, and commit or applied, from every node", "Report these in status().")
        await self._observer.refresh()

    async def _measure_elections(self) -> None:
        """Times a failover, and lets all nodes campaign alone. That shows who votes, and whether there is pre-vote.

        A later cluster of the command only shows who votes, since its nodes may still be joining."""
        stage = self._stage
        with self._learnt() as learnt:
            election_s = learnt.election_s
        first_ns = stage.now()
        leader = await stage.commit()
        voters = stage.others(leader)
        if not election_s:
            election_s = await self._time_failover(voters)
            self._require_calm(first_ns, election_s)
            leader = await stage.elect(*voters)

        term = stage[leader].term
        followers = [node for node in voters if node != leader]
        await stage.connect()
        cut_ns = stage.now()
        if not await stage.within(3 * election_s, lambda: all(_has_left(stage[node], term) for node in followers)):
            self._require_calm(cut_ns, election_s)
        await stage.look()
        with self._learnt() as learnt:
            if not learnt.election_s:
                learnt.election_s = election_s
                learnt.has_pre_vote = all(stage[node].term <= term for node in followers)
        self._cluster.election_s = self._poller.election_s = learnt.election_s
        self._cluster.has_pre_vote = learnt.has_pre_vote
        await stage.settle()

    async def _time_failover(self, followers: Sequence[str]) -> float:
        """Cuts the leader off, and returns the time until a follower is in a new term."""
        stage = self._stage
        began_ns = stage.now()
        term = max(stage[node].term for node in followers)
        await stage.connect(followers)

        def first_in_new_term() -> Poll | None:
            return next((poll for poll in stage.since(began_ns, *followers) if poll.term > term), None)

        first = await stage.wait(first_in_new_term, "no node began an election")
        return (first.polled - began_ns) / 1e9

    def _require_calm(self, since_ns: int, election_s: float) -> None:
        """All later steps are timed by this measurement."""
        if overload := self._parts.meter.overload_since(since_ns, stall_s=max(MIN_STALL_S, election_s / 3)):
            raise Mistimed("an election was timed", overload)

    @contextmanager
    def _learnt(self) -> Iterator[Learnt]:
        """Yields what the command's clusters know, and hands any change to the others. It locks: await nothing."""
        with self._shared.edit() if self._shared else nullcontext(self._unshared) as state:
            yield state.learnt

    @contextmanager
    def _edit_sweep(self) -> Iterator[Sweep]:
        with self._learnt() as learnt:
            if self._cluster.is_helping and self._play.name not in learnt.sweeps:
                yield Sweep(begun=MAX_STEPS)  # its own cluster has ended it
            else:
                yield learnt.sweeps.setdefault(self._play.name, Sweep())

    def _exchange_lessons(self) -> None:
        cluster = self._cluster
        with self._learnt() as learnt:
            cluster.has_step_down = learnt.has_step_down = cluster.has_step_down and learnt.has_step_down
            if learnt.starts_alone is not None:
                cluster.note_lone_start(has_responded=learnt.starts_alone)
            learnt.starts_alone = cluster.starts_alone
            cluster.no_snapshots = learnt.no_snapshots = cluster.no_snapshots or learnt.no_snapshots
            self._listed = learnt.listed

    # Checking

    def _on_wait(self) -> None:
        self._parts.monitor.raise_error()
        if self._cluster.requests.error is not None:
            raise self._cluster.requests.error
        if self._is_stopped():
            raise Stopped
        if self._world.now() >= self._next_check_ns:
            self._check_new_polls()
            self._report_lateness()

    def _report_lateness(self) -> None:
        """Late timers slow every fault and poll long before they spoil an attempt."""
        delay = self._parts.meter.delay
        measured_s = delay.measured_s - self._reported_delay.measured_s
        if self._shared is None or measured_s < LATENESS_PERIOD_S:
            return
        if delay.total_s - self._reported_delay.total_s > MAX_LATENESS * measured_s:
            self._shared.report_overload()
        self._reported_delay = SchedulingDelay(delay.measured_s, delay.total_s)

    def _check_new_polls(self) -> None:
        """Checks those of this attempt. They may show only the effect of an earlier violation, so all must name it."""
        began_ns = self._world.now()
        recording = self._recording_since(self._attempt_began_ns)
        if self._polled_violations(recording):
            self._check(with_history=False)
        else:
            self._schedule_check(began_ns)

    def _recording_since(self, time_ns: int) -> Recording:
        lines = [line for line in self._poller.lines if line["time"] >= time_ns]
        return Recording(History(self._events), statuses=lines, exits=self.exits())

    def _polled_violations(self, recording: Recording) -> list[Anomaly]:
        # Only recent lines are kept, and a node that has been down for longer may belong to any majority.
        polled = {line["node"] for line in recording.statuses if RAFT in line}
        voters = self.log.voters if self._nodes.keys() <= polled else {}
        stalls = self._parts.meter.delay.stalls()
        checker = PolledInvariants(self._withdrawn, scenarios=ScenarioLog([self._play], voters), stalls=stalls)
        return checker.violations(recording)

    def _check(self, *, with_history: bool) -> None:
        began_ns = self._world.now()
        play = self._play
        recording = self._recording_since(play.begin)
        findings = [*map(Finding.of, self._polled_violations(recording))]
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
        self._schedule_check(began_ns)

    def _schedule_check(self, began_ns: int) -> None:
        cost_ns = self._world.now() - began_ns
        self._next_check_ns = self._world.now() + max(CHECK_INTERVAL_NS, round(cost_ns / CHECK_SHARE))

    def _end_at(self, finding: Finding) -> NoReturn:
        play = self._play
        anomaly = finding.anomaly
        play.outcome = Ending.VIOLATED
        play.text = describe(anomaly)
        play.broken = finding.failure.rule
        first = self._listed.get(play.broken, "") if finding in self._tolerated else self._claim_violation(play)
        if finding in self._tolerated or (first != play.name and play.broken not in play.rules):
            play.outcome = Ending.NOT_REACHED
            play.text = ended_by(play.broken, first)
            play.advice = FIX_FIRST
        self._mark_violation(anomaly)
        raise ScenarioViolated(play.name, anomaly)

    def _claim_violation(self, play: Play) -> str:
        """Returns the scenario under which a violation is listed. Another cluster may have found it just now."""
        if not play.broken:
            return play.name
        with self._learnt() as learnt:
            return learnt.listed.setdefault(play.broken, play.name)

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
        step = ScenarioStep(time_ns, mask(text, foreign=True), self._cluster.states_at(time_ns), is_violation=True)
        insort(self._play.steps, step, key=lambda each: each.time)

    # What the stage needs of the run

    def _add_poll(self, poll: Poll) -> None:
        self._observer.add(poll)
        if poll.is_leader or poll.campaigns:
            self.log.voters.setdefault(poll.node, poll.polled)

    def _observe(self, event: Event) -> None:
        self._poller.note_activity()
        if event.process == NEMESIS:
            self._cluster.faults.observe(event)
        requests = self._cluster.requests
        own_keys = (requests.keys, requests.large_keys, requests.expiring_keys)
        if event.process == NEMESIS or any(event.key in keys for keys in own_keys):
            self._events.append(event)

    def _narrate(self, step: ScenarioStep) -> None:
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
            self._cluster.requests.error = PluginError(f"transfer_leadership() raised {plugins.describe(error)}.")
        return ""

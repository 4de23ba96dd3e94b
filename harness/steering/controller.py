"""Executes interactive commands during a run, and publishes what happens.

Manual faults share the nemesis queue with scheduled ones, so they are verified, healed, checked and exported in the
same way. The controller runs in the run's own world, real or virtual.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.events import LOAD, NEMESIS, NOTE, Event, EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.checkers.faults.outcomes import deviation_of
from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.nemesis.commands import MAX_LOAD, Command, Heal, Inject, Load, Note, check_command
from raftstorm.harness.nemesis.fault_arguments import FOLLOWER, KEY, named_groups, node_list, select_group, target_names
from raftstorm.harness.nemesis.program import play
from raftstorm.harness.nemesis.targets import LEADER, without_leader
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import clock_workloads
from raftstorm.harness.plugins.fault import IN_ROLE, ClusterView, FaultKind, NoTarget, all_variants
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.scenarios.options import scenarios_of
from raftstorm.harness.scenarios.player import ScenarioPlayer, ScenarioViolated
from raftstorm.harness.steering import parser
from raftstorm.harness.steering.client_stats import ClientStats
from raftstorm.harness.steering.event_text import (
    describe_among,
    describe_event,
    group_text,
    leader_text,
    leadership_text,
)
from raftstorm.harness.steering.help_text import ASK_USAGE, HELP_COMMANDS, SIMULATOR_VERBS, help_text, simulator_only
from raftstorm.harness.steering.node_table import entry_fields, log_table, node_fields, node_table
from raftstorm.harness.steering.phrasing import Phrasing
from raftstorm.harness.steering.random_faults import default_kinds, endless_schedule
from raftstorm.harness.world import Future, Task, World
from raftstorm.harness.world.sync import gather
from raftstorm.results.model.fault_intervals import load_text
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import printable

POLL_S: Final = 0.05
FAST_POLL_PERIOD_S: Final = 5.0
"""For this long after a fault, nodes are polled faster and changes are attributed to the fault."""
HEAL_TIMEOUT_S: Final = 30.0
GAP_NS: Final = NS
"""The shortest gap in writes that is reported as an outage. Shorter ones are routine, and would fill the log."""
SERVING_TIMEOUT_S: Final = 180.0
LOG_ENTRIES: Final = 8
LOG_LINES: Final = 15
MAX_LOG_LINES: Final = 1000
MAX_NOTE_LENGTH: Final = 2000

MAIN_PHASE_ENDED: Final = "The command was not executed: the main phase has ended."
STOPPING: Final = "stopping: healing all faults, then checking the history"
FEW_OPERATIONS: Final = 100

Listener = Callable[[dict[str, Any]], object]


@dataclass
class ActiveFault:
    """A fault that is, or may be, in effect."""

    begun: FaultEvent
    until_ns: int | None = None


def _undo_priority(active: ActiveFault) -> tuple[bool, int]:
    """The user's own faults go by their numbers, since several may take effect at one time, or in another order."""
    number = active.begun.fault.removeprefix("h")
    is_manual = active.begun.fault.startswith("h") and number.isdecimal()
    return is_manual, int(number) if is_manual else active.begun.time


async def _or_error(response: Awaitable[dict[str, Any]]) -> dict[str, Any] | BadInput:
    try:
        return await response
    except BadInput as error:
        return error


class Controller:
    """Executes interactive commands for one run.

    `put` enqueues a nemesis command, and `give_up` makes the nemesis end all faults."""

    def __init__(
        self,
        world: World,
        kinds: Mapping[str, FaultKind],
        nodes: Sequence[str],
        monitor: Monitor,
        *,
        put: Callable[[Command], object],
        give_up: Callable[[], object],
        finish: Callable[[], object],
        load: float | None,
        drawn: bool = False,
        topology: Topology | None = None,
        plan: Plan | None = None,
    ) -> None:
        self._plan = plan
        self._has_schedule = drawn
        self._default_faults: Task[None] | None = None
        self._topology = topology
        self._world = world
        self._kinds = kinds
        self._nodes = tuple(nodes)
        self._monitor = monitor
        self._put = put
        self._give_up = give_up
        self.finish = finish
        """Ends the main phase gracefully."""
        self._load = self._initial_load = load
        self._stats = ClientStats()
        self._listeners: list[Listener] = []
        self._active: dict[str, ActiveFault] = {}
        self._pending: dict[tuple[str, Action], Future[FaultEvent]] = {}
        self._closed = False
        self._count = 0
        self._last: Sequence[parser.FaultRequest] = ()
        self._leadership = monitor.leadership
        self._leaders: dict[str | None, tuple[str, int]] = {}
        """The last announced leader and term of each group. A system without groups has the one group None."""
        self._claims: list[str] = []
        self._last_change: tuple[int, str] | None = None
        """The time and description of the latest start or end of a fault."""
        self._leader_faults: dict[str | None, tuple[int, str]] = {}
        """The start of the latest fault that hit each group's current leader."""
        self.polls_leader = True
        """False if the simulator calls `observe_leader` itself, at the exact time of each election."""
        self.drawn = drawn
        """Whether randomly scheduled faults are enabled."""
        self.read_log: Callable[[str], Awaitable[str | None]] | None = None
        """Returns a node's log, or None if it cannot be read. Only real nodes have this."""
        self.send_request: Callable[[str, Sequence[str]], Awaitable[str]] | None = None
        """Sends the words of a request to a real node, and describes the exchange."""
        self.read_entries: Callable[[str, int, int], Awaitable[Sequence[tuple[int, int, Any]]]] | None = None
        """Returns a real node's log entries from a first to a last index, if the system can."""
        self.scenario_player: Callable[[], ScenarioPlayer] | None = None
        self._playing, self._played_until_ns = "", 0
        self._is_fit_for_scenarios = True
        self._scenario_names = [*scenarios_of(plan.system, plan.experiment.system)] if plan else []

    # Commands.

    async def execute(self, request: Sequence[str]) -> dict[str, Any]:
        """Executes a command and returns its response. Raises BadInput if it is invalid or fails."""
        if self._closed and list(request) != ["words"]:
            raise BadInput(MAIN_PHASE_ENDED)
        if not request:
            raise BadInput(parser.NO_COMMAND)
        verb, *rest = words = self.interpret(request, [*self.verbs, *_VERBS])
        if self._playing and verb not in _PASSIVE_VERBS:
            raise BadInput(f"The scenario {self._playing} controls the faults and the load until it has ended.")
        if verb in _VERBS and verb not in self._kinds:  # a client's fault may be older than a command of its name
            response: dict[str, Any] = await _VERBS[verb](self, rest)
            return response
        return await self._inject_together([self._parse_fault(each) for each in parser.joined_commands(words)])

    def interpret(self, typed: Sequence[str], verbs: Sequence[str]) -> list[str]:
        """Returns the standard form of a command. Raises BadInput, with the nearest command that is valid."""
        first, *others = [self._interpret_one(each, verbs) for each in parser.joined_commands(typed)]
        for verb, *_ in (first, *others) if others else ():
            if verb not in self._kinds and verb not in parser.SHORTCUTS:
                raise BadInput(f"Only faults can begin together: give `{verb}` as a command of its own.")
        return [*first, *(word for other in others for word in (parser.TOGETHER, *other))]

    def _interpret_one(self, typed: Sequence[str], verbs: Sequence[str]) -> list[str]:
        phrasing = Phrasing(self._kinds, ClusterView(self._nodes, topology=self._topology), self._fault_status())
        words = phrasing.standard(typed)
        if words[0] not in verbs and words[0] in SIMULATOR_VERBS:
            raise simulator_only(words[0])
        if words[0] not in verbs and words[0] in plugins.names("fault"):
            raise BadInput(f"This run does not support {words[0]} faults. Available: {', '.join(self._kinds)}.")
        try:
            return self._checked(words, verbs)
        except BadInput as error:
            if (spaced := parser.with_spaced_joints(typed)) != list(typed):
                self.interpret(" ".join(spaced).split(), verbs)  # if that is wrong too, its error says why
                raise BadInput(f"A space must follow `{parser.TOGETHER}`. Try `{' '.join(spaced)}`.") from error
            for other in phrasing.alternatives(words, verbs):
                with suppress(BadInput):
                    nearest = self._checked(phrasing.standard(other), verbs)
                    if nearest != ["stop"]:  # a guess must not end the run
                        message = f"{error} Try `{' '.join(nearest)}`."
                        break
            else:
                raise
            raise BadInput(message) from error

    def _checked(self, words: list[str], verbs: Sequence[str]) -> list[str]:
        verb, *rest = words
        if verb in self._kinds or verb in parser.SHORTCUTS or verb.startswith("-"):
            self._parse_fault(words)
        elif verb not in verbs:
            raise BadInput(f"Unknown command {verb!r}: `help` lists the commands.")
        elif verb in ("stop", "heal"):
            parser.check_no_arguments(verb, rest)
        elif verb == "load":
            _rate(rest)
        elif verb == "random-faults" and rest not in (["on"], ["off"]):
            raise BadInput("Random faults are either on or off: use `random-faults on` or `random-faults off`.")
        return words

    def _parse_fault(self, words: Sequence[str]) -> parser.FaultRequest:
        several = self._leadership.several_leaders or bool(self._leadership.groups())
        request = parser.fault(words, self._kinds, self._nodes, self._topology, several_leaders=several)
        try:
            check_command(Inject(request.kind, request.variant, id="", exact=request.exact), self._kinds, self._nodes)
        except BadInput as error:
            raise BadInput(f"{str(error).rstrip('.')}.") from error
        return request

    @property
    def verbs(self) -> list[str]:
        """The commands available in this run."""
        unavailable = _REAL_VERBS if self.read_log is None else ()  # the simulator has its own
        return [*self._kinds, *parser.SHORTCUTS, *(verb for verb in _VERBS if verb not in unavailable)]

    async def _inject_together(self, requests: Sequence[parser.FaultRequest]) -> dict[str, Any]:
        """Begins faults without waiting for one to be verified before the next. If one fails, all are ended."""
        self._last = requests
        by_id = {f"h{self._count + number}": request for number, request in enumerate(requests, start=1)}
        self._count += len(requests)
        if len(requests) == 1:
            return await self._inject(*by_id.popitem())
        injections = {fault: self._inject(fault, request) for fault, request in by_id.items()}
        outcomes = await gather(self._world, {fault: _or_error(each) for fault, each in injections.items()}, name="all")
        responses = [outcome for outcome in outcomes.values() if not isinstance(outcome, BadInput)]
        errors = [outcome for outcome in outcomes.values() if isinstance(outcome, BadInput)]
        if errors:
            for response in responses:
                self._put(Heal(response["fault"]))
            raise BadInput(f"{errors[0]} The other faults are being ended." if responses else str(errors[0]))
        return responses[-1] | {"text": "\n".join(response["text"] for response in responses), "faults": responses}

    async def _inject(self, fault: str, request: parser.FaultRequest) -> dict[str, Any]:
        begin = Inject(request.kind, request.variant, id=fault, insist=True, once=True, exact=request.exact)
        leaders = self._leadership.leaders()
        self._monitor.poll_faster(FAST_POLL_PERIOD_S)
        begun = await self._submit(fault, Action.BEGIN, begin)
        is_healed_at_once = deviation_of(begun.event) and (begun.type is EventType.INFO or begun.kind != request.kind)
        if begun.type is EventType.FAIL or is_healed_at_once:
            self._put(Heal(fault))  # it may have been partly applied
            raise BadInput(f"{describe_event(begun)}.")
        if request.seconds is not None:
            if fault in self._active:  # unless a concurrent `heal` has lifted it
                self._active[fault].until_ns = begun.time + round(request.seconds * NS)
            self._world.spawn(self._end_after(fault, request.seconds), name=f"end-{fault}")
        lasts = "until undone" if request.seconds is None else f"for {request.seconds:g} s"
        text = f"{self._describe(begun)} ({fault}, {lasts})"
        named = (request.exact or {}).get("nodes")
        if named and begun.group is None and all(word.startswith(FOLLOWER) for word in named):
            text += "".join(f"; {node} also claimed to lead" for node in begun.targets if node in leaders)
        if begun.type is not EventType.OK:  # possibly active, but unverified
            raise BadInput(f"{text}.")
        if Effect.SKEWS_CLOCK in begun.effects and (missing := self._missing_clock_workloads()):
            text += f"; no workload of this run depends on clocks, as {' and '.join(missing)} would"
        return self._fault_response(begun, text)

    def _missing_clock_workloads(self) -> list[str]:
        """Returns the system's workloads that depend on clocks, if a run on real nodes has none of them."""
        plan = self._plan
        if plan is None or plan.backend.simulated or plan.experiment.read_mode == "lease":
            return []
        offered = clock_workloads(plan.system, plan.experiment.read_mode)
        return [] if {*offered} & {*plan.experiment.workload} else offered

    async def _end_after(self, fault: str, seconds: float) -> None:
        await self._world.sleep(seconds)
        self._put(Heal(fault))

    async def _submit(self, fault: str, action: Action, command: Command) -> FaultEvent:
        """Enqueues a nemesis command and waits for its completion event."""
        future = self._pending.setdefault((fault, action), self._world.future())
        self._put(command)
        return await future

    @staticmethod
    def _fault_response(result: FaultEvent, text: str) -> dict[str, Any]:
        return {"text": text, "fault": result.attempt, "targets": [*result.targets], "evidence": result.event.evidence}

    def _describe(self, result: FaultEvent) -> str:
        others = (active.begun for fault, active in self._active.items() if fault != result.fault)
        return describe_among(result, [other for other in others if other.kind == result.kind])

    async def _undo(self, faults: Sequence[str]) -> dict[str, Any]:
        if not self._active:
            raise BadInput("No fault is active.")
        latest = max(self._active.values(), key=_undo_priority)
        self._monitor.poll_faster(FAST_POLL_PERIOD_S)
        lines = []
        for fault in faults or [latest.begun.fault]:
            if fault in self._active:  # a later one may have expired meanwhile
                ended = await self._submit(fault, Action.END, Heal(fault))
                if ended.type is not EventType.OK:
                    raise BadInput(f"{describe_event(ended)}.")
                lines.append(f"{self._describe(ended)} ({fault})")
        if not lines:
            raise BadInput(f"{' '.join(faults)!r} is not among the active faults: {', '.join(self._active)}.")
        return self._fault_response(ended, "\n".join(lines))

    async def _heal(self, rest: Sequence[str]) -> dict[str, Any]:
        drawn, self.drawn = self.drawn, False
        self._monitor.poll_faster(FAST_POLL_PERIOD_S)
        self._give_up()
        if not await self._world.until(lambda: not self._active, HEAL_TIMEOUT_S, every_s=POLL_S):
            stuck = "; ".join(describe_event(active.begun) for active in self._active.values())
            raise BadInput(f"After {HEAL_TIMEOUT_S:g} s these faults are still active: {stuck}.")
        return {"text": "all faults healed" + ("; random faults are off until `random-faults on`" if drawn else "")}

    async def _again(self, rest: Sequence[str]) -> dict[str, Any]:
        if not self._last:
            raise BadInput("There is no earlier fault to repeat.")
        if not rest:
            return await self._inject_together(self._last)
        others, seconds = parser.split_duration(["again", *rest])
        parser.check_no_arguments("again", others[1:])
        return await self._inject_together([request._replace(seconds=seconds) for request in self._last])

    async def _set_load(self, rest: Sequence[str]) -> dict[str, Any]:
        self._load = _rate(rest)
        self._put(Load(self._load))
        return {"text": load_text(self._load)}

    async def _scenario(self, rest: Sequence[str]) -> dict[str, Any]:
        if self.scenario_player is None:
            raise BadInput("`scenario` needs real nodes. In the simulator, use `raftstorm run --scenario NAME`.")
        if not rest:
            return {"text": f"scenarios: {', '.join(self._scenario_names)}"}
        if (name := " ".join(rest)) not in self._scenario_names:
            raise plugins.unknown("scenario", name, self._scenario_names)
        if not self._is_fit_for_scenarios:
            raise BadInput("An earlier scenario has left this cluster in an unknown state, so start a new run.")
        player = self.scenario_player()
        if self._active or self._pending or self.drawn:
            raise BadInput("A scenario begins without faults, random or not: use `heal` first.")
        if player.may_have_lost_state():
            raise BadInput("An earlier fault may have destroyed what a node had stored, so start a new run.")
        self._playing = name
        # It must restore the cluster even if the user's connection closes.
        self._world.spawn(self._play(player, play := Play(name, Ending.NOT_PLAYED)), name="scenario")
        await self._wait_until(lambda: not self._playing, None)
        return {"text": printable(play.line()), "scenario": msgspec.to_builtins(play)}

    async def _play(self, player: ScenarioPlayer, play: Play) -> None:
        player.on_step = lambda _, step: self._publish("scenario", f"{play.name}: {step.text}")
        player.log.plays.append(play)
        load, self._load, self._is_fit_for_scenarios = self._load, 0, False
        self._put(Load(0))
        try:
            self._is_fit_for_scenarios = await player.play([play])
        except ScenarioViolated:
            pass  # the play says so
        except RaftstormError as error:
            play.text = str(error)
        finally:
            self._give_up()
            self._load, self._playing, self._played_until_ns = load, "", self._world.now()
            self._put(Load(load))

    async def _note(self, rest: Sequence[str]) -> dict[str, Any]:
        text = " ".join(rest).strip()
        if not text or len(text) > MAX_NOTE_LENGTH:
            raise BadInput(f"note takes a text of up to {MAX_NOTE_LENGTH} characters.")
        self._put(Note(text))
        return {"text": "noted"}

    async def _wait(self, rest: Sequence[str]) -> dict[str, Any]:
        began_ns = self._world.now()
        words, timeout_s = parser.split_duration(["wait", *rest])
        if words[1:] == ["until", "serving"]:
            if self._load == 0:
                raise BadInput("The load is paused, so nothing shows whether the cluster serves: use `load 100` first.")
            timeout_s = timeout_s if parser.FOR in rest else SERVING_TIMEOUT_S
            if not await self._wait_until(lambda: self._stats.last_write_ns >= began_ns, timeout_s):
                raise BadInput(f"No write succeeded within {timeout_s:g} s.")
            return {"text": f"the cluster serves, after {_seconds(self._world.now() - began_ns):.1f} s"}
        if list(rest) == ["until", "healed"]:
            if not await self._wait_until(self._timed_faults_ended, self._last_end_s() + HEAL_TIMEOUT_S):
                raise BadInput(f"A fault is still active {HEAL_TIMEOUT_S:g} s after its end: `status` lists it.")
            return {"text": "all timed faults have ended"}
        if len(rest) != 1 or (seconds := parser.duration(rest[0])) < 0:
            raise BadInput("wait takes a duration such as 5s, `until serving` or `until healed`.")
        await self._wait_until(lambda: False, seconds)
        return {"text": f"waited {seconds:g} s"}

    async def _wait_until(self, is_met: Callable[[], bool], timeout_s: float | None) -> bool:
        """Returns False on a timeout. Raises BadInput if the main phase ends first."""
        await self._world.until(lambda: is_met() or self._closed, timeout_s, every_s=POLL_S)
        if self._closed and not is_met():
            raise BadInput("The wait was cut short: the main phase has ended.")
        return is_met()

    def _timed_faults_ended(self) -> bool:
        return all(active.until_ns is None for active in self._active.values())

    def _last_end_s(self) -> float:
        """Returns the time from now to the end of the last timed fault."""
        now = self._world.now()
        return max([now, *(active.until_ns or now for active in self._active.values())]) / NS - now / NS

    async def _logs(self, rest: Sequence[str]) -> dict[str, Any]:
        count = rest[1] if len(rest) == 2 else str(LOG_LINES)
        if len(rest) not in (1, 2) or not count.isdecimal() or not 0 < int(count) <= MAX_LOG_LINES:
            raise BadInput(f"logs takes a node, and optionally up to {MAX_LOG_LINES} lines. Example: `logs leader 40`")
        is_sidecar = rest[0] in parser.sidecars_of(ClusterView(self._nodes, topology=self._topology))
        nodes = rest[:1] if is_sidecar else await self._resolve(rest[0], "logs", "No log is available")
        lines = []
        for node in nodes:
            log = None if self.read_log is None else await self.read_log(node)
            if log is None:
                raise BadInput(f"The log of {node} cannot be read at the moment.")
            last = mask(log, foreign=True).splitlines()[-int(count) :]
            lines += [f"{node}: {printable(line)}" for line in last or ["(the log is empty)"]]
        return {"text": "\n".join(lines)}

    async def _resolve(self, typed: str, verb: str, refusal: str) -> Sequence[str]:
        """Returns the nodes that a name or a role stands for at the moment. Raises BadInput."""
        view = ClusterView(self._nodes, leader_of(self._monitor.view()), topology=self._topology)
        word = parser.with_leader_aliases(typed, view)
        await self._leadership.find_role_leaders([*named_groups(word)], view)
        try:
            return node_list([word], verb, self._leadership.refine(view))
        except NoTarget as error:
            raise BadInput(f"{refusal}, because {error}.") from None

    async def _ask(self, rest: Sequence[str]) -> dict[str, Any]:
        if len(rest) < 2 or self.send_request is None:
            raise BadInput(ASK_USAGE)
        nodes = await self._resolve(rest[0], "ask", "The request was not sent")
        if len(nodes) != 1:
            raise BadInput(f"ask takes one node, but {rest[0]!r} stands for {len(nodes)}.")
        exchange = await self.send_request(nodes[0], rest[1:])
        return {"text": "\n".join(map(printable, mask(exchange, foreign=True).splitlines()))}

    async def _look(self, rest: Sequence[str]) -> dict[str, Any]:
        names = [name for word in rest for name in await self._resolve(word, "look", "There is nothing to show")]
        self._monitor.poll_faster(FAST_POLL_PERIOD_S)
        await self._monitor.wait_for_polls(self._world.now())
        seen = self._monitor.view()
        nodes = [node_fields(name, seen.get(name)) for name in names or seen]
        text = node_table(nodes)
        if len(names) == 1 and (entries := await self._last_entries(names[0], seen.get(names[0]))):
            nodes[0]["log"] = entries
            text += f"\n\n{log_table(entries)}"
        return {"text": text, "nodes": nodes}

    async def _last_entries(self, node: str, status: Status | None) -> list[dict[str, Any]]:
        if self.read_entries is None or status is None or not status.last_index:
            return []
        first = max(status.last_index - LOG_ENTRIES + 1, 1)
        return [entry_fields(*entry) for entry in await self.read_entries(node, first, status.last_index)]

    async def _set_random_faults(self, rest: Sequence[str]) -> dict[str, Any]:
        text = self._start_random_faults() if rest[0] == "on" else "random faults are off; active ones remain"
        self.drawn = rest[0] == "on"
        return {"text": text}

    def _start_random_faults(self) -> str:
        plan = self._plan
        if self._has_schedule:
            is_scripted = plan is not None and plan.script is not None
            return (
                "this run has no random faults; any that its schedule has left are on"
                if is_scripted
                else "random faults are on"
            )
        if plan is None or not (kinds := default_kinds(plan, self._kinds)):
            raise BadInput("This run has no random faults: start it with --nemesis.")
        if self._default_faults is None:
            rng = self._world.random("random-faults")
            schedule = endless_schedule(rng, kinds, plan.experiment.interval_s, aims_clocks=not plan.backend.simulated)
            self._default_faults = self._world.spawn(
                play(self._world, schedule, self._put_random), name="random-faults"
            )
        return f"random faults are on: {', '.join(kinds)}"

    def _put_random(self, command: Command) -> None:
        if self.drawn or isinstance(command, Heal):
            self._put(command)

    async def _status(self, rest: Sequence[str]) -> dict[str, Any]:
        if len(rest) == 1 and self._leadership.groups():
            return await self._group_status(rest[0])
        parser.check_no_arguments("status", rest)
        return status_response(self.status())

    async def _group_status(self, wanted: str) -> dict[str, Any]:
        await self._leadership.locate([wanted.removeprefix(KEY)] if wanted.startswith(KEY) else [])
        try:
            name = str(select_group(wanted, self._leadership.refine(ClusterView(self._nodes))).group)
        except NoTarget as error:
            raise BadInput(f"No status is available, because {error}.") from None
        status = self.status()
        group = status["groups"][name]
        text = f"{group_text(name, group)}; its members are {', '.join(group['members'])}"
        return {"text": text, "group": name, "status": status}

    def _variants(self) -> dict[str, list[str]]:
        """Returns the variants to offer for each kind. Those that need a leader are only offered if there is one."""
        led = {node.role for node in self._topology or () if node.reports_leader}

        def is_offered(variant: str) -> bool:
            has_leader = not self._leadership.leaderless or variant.partition(IN_ROLE)[2] in led
            return has_leader or without_leader(variant) == variant

        return {name: [*filter(is_offered, all_variants(kind))] for name, kind in self._kinds.items()}

    async def _words(self, rest: Sequence[str]) -> dict[str, Any]:
        parser.check_no_arguments("words", rest)
        return {
            "text": ", ".join(self.verbs),
            "verbs": self.verbs,
            "kinds": self._variants(),
            "grouping": [name for name, kind in self._kinds.items() if parser.takes_groups(kind)],
            "nodes": [
                *target_names(ClusterView(self._nodes, topology=self._topology)),
                *(f"{LEADER}@{group}" for group in self._leadership.groups()),
                *(self._topology.sidecars if self._topology else ()),
            ],
            "load": self._initial_load,
            "scenarios": self._scenario_names,
        }

    async def _help(self, rest: Sequence[str]) -> dict[str, Any]:
        return {"text": help_text(rest, self._variants(), simulated=False)}

    def stop_response(self) -> dict[str, Any]:
        """Returns the response to `stop`, with a warning if the history is probably too short for a verdict."""
        if self._stats.ok >= FEW_OPERATIONS:
            return {"text": STOPPING}
        warning = (
            f"Too few workload operations ({self._stats.ok}) can make the verdict unknown. "
            "Run longer, or raise the rate with `load 200`, before you stop."
        )
        return {"text": f"{STOPPING}\n{warning}", "warning": warning}

    async def _stop(self, rest: Sequence[str]) -> dict[str, Any]:
        self.finish()
        return self.stop_response()

    def over(self) -> None:
        """Fails pending commands and refuses new ones, because the main phase has ended."""
        self._closed = True
        if self._default_faults is not None:
            self._default_faults.cancel()
        for future in self._pending.values():
            future.set_exception(BadInput(MAIN_PHASE_ENDED))
        self._pending.clear()

    # Status and events.

    def status(self) -> dict[str, Any]:
        """Returns the current nodes, faults and client statistics. Times are seconds since the run started."""
        now = self._world.now()
        seen = self._monitor.view()
        samples = self._monitor.samples
        return {
            "at_s": _seconds(now),
            "nodes": [
                {"name": name, "role": None}
                if status is None
                else {
                    "name": name,
                    "role": status.role,
                    "term": status.term,
                    "commit": status.commit,
                    "applied": status.applied,
                    "offset_s": samples[name].offset_s,
                }
                for name, status in seen.items()
            ],
            **self._leadership_status(),
            "faults": self._fault_status(),
            "drawn": self.drawn,
            "load": self._load,
            "ok": self._stats.ok,
            "not_ok": self._stats.total - self._stats.ok,
            "waiting": self._stats.waiting,
            "seconds": msgspec.to_builtins(self._stats.seconds(now)),
        }

    def _fault_status(self) -> list[dict[str, Any]]:
        return [
            {
                "fault": active.begun.fault,
                "kind": active.begun.kind,
                "effects": sorted(map(str, active.begun.effects)),
                "text": describe_event(active.begun),
                "targets": list(active.begun.targets),
                "links": list(active.begun.details.get("cut", active.begun.details.get("links", ()))),
                "since_s": _seconds(active.begun.time),
                "until_s": None if active.until_ns is None else _seconds(active.until_ns),
            }
            for active in self._active.values()
        ]

    def _leadership_status(self) -> dict[str, Any]:
        if self._leadership.leaderless:
            return {"leaderless": True}
        if groups := self._leadership.groups().items():
            return {"groups": {name: {"members": each.members, "leaders": each.leaders} for name, each in groups}}
        return {"leaders": self._leadership.leaders()} if self._leadership.several_leaders else {}

    def listen(self, listener: Listener) -> None:
        """Subscribes to events, which are dicts with `event`, `at_s` and `text`."""
        self._listeners.append(listener)

    def _publish(self, event: str, text: str, **more: Any) -> None:
        message = {"event": event, "at_s": _seconds(self._world.now()), "text": text, **more}
        for listener in self._listeners:
            listener(message)

    def observe(self, event: Event) -> None:
        """Processes an event from the history recorder."""
        self._stats.observe(event)
        if event.process == NEMESIS:
            self._observe_fault(FaultEvent.of(event))

    def _observe_fault(self, event: FaultEvent) -> None:
        if event.kind in (LOAD, NOTE):
            self._publish(event.kind, describe_event(event))
            return
        action = event.action
        if action is not Action.BEGIN and action is not Action.END:
            return
        if event.type is EventType.INVOKE:
            if event.effects == {Effect.SKEWS_CLOCK} and self._is_change_recent(event.time):
                return  # the fault that it accompanies is the likelier reason for what follows
            self._last_change = event.time, f"the {event.kind}{' ended' if action is Action.END else ''}"
            for group, (leader, _) in self._leaders.items():
                if action is Action.BEGIN and leader in event.targets:
                    self._leader_faults[group] = self._last_change
            return
        if event.confirms_healing:
            self._active.pop(event.fault, None)
        elif action is Action.BEGIN and event.type is not EventType.FAIL:
            self._active[event.fault] = ActiveFault(event)
        self._publish(
            "fault",
            self._describe(event),
            fault=event.fault,
            action=action.value,
            outcome=event.type.value,
            kind=event.kind,
            effects=sorted(map(str, event.effects)),
        )
        future = self._pending.pop((event.fault, action), None)
        if future is not None:
            future.set_result(event)

    async def watch(self) -> None:
        """Publishes leader changes, outages and a status every second, until cancelled."""
        published_s, quiet_since = -1, None
        while True:
            self._check_leader()
            quiet_since = self._check_clients(quiet_since)
            if (now_s := self._world.now() // NS) != published_s:
                published_s = now_s
                status = self.status()
                self._publish("status", status_text(status), status=status)
            await self._world.sleep(POLL_S)

    def _is_change_recent(self, now_ns: int) -> bool:
        if self._last_change is None:
            return False
        changed_ns, _ = self._last_change
        return now_ns - changed_ns < NS

    def _check_leader(self) -> None:
        if not self.polls_leader:
            return
        if groups := self._leadership.groups():
            statuses = self._leadership.group_statuses()
            for name, group in groups.items():
                if group.leaders and (status := statuses[name][group.leaders[0]]):
                    self.observe_leader(group.leaders[0], status.term, name)
            return
        claims, earlier = self._leadership.leaders(), self._claims
        self._claims = claims
        for node, status in self._monitor.view().items():
            if status and node in claims and (len(claims) == 1 or node not in earlier):
                self.observe_leader(node, status.term)

    def observe_leader(self, node: str, term: int, group: str | None = None) -> None:
        """Publishes a new leader, timed from the start of the fault that hit its predecessor, if there was one."""
        if (node, term) == self._leaders.get(group):
            return
        after_ms, since = _elapsed(self._world.now(), self._leader_faults.pop(group, None), self._last_change)
        self._leaders[group] = node, term
        named = {} if group is None else {"group": group}
        self._publish(
            "leader", leader_text(node, term, group) + since, node=node, term=term, after_ms=after_ms, **named
        )

    def _check_clients(self, quiet_since: int | None) -> int | None:
        """Reports the start or end of an outage of writes.

        Both the argument and the result are the start time of the current outage, if any."""
        served_ns, now = self._stats.last_served_ns, self._world.now()
        if served_ns is None:
            return None
        if quiet_since is not None and served_ns > quiet_since:
            text = f"writes resume after a gap of {(served_ns - quiet_since) / 1e6:.0f} ms"
            self._publish("answers", text, after_ms=_elapsed(served_ns, self._last_change)[0])
            return None
        if self._stats.unserved_since_ns is None:
            return quiet_since
        sent_ns = max(self._stats.unserved_since_ns, self._played_until_ns)  # a scenario sends few requests
        expected = max(GAP_NS, round(10 * NS / self._load)) if self._load else GAP_NS
        is_loaded = self._load != 0 and not self._closed  # after the main phase, clients pause between their steps
        if quiet_since is None and is_loaded and now - sent_ns > expected:
            self._publish_outage(now)
            return max(served_ns, self._played_until_ns)
        return quiet_since

    def _publish_outage(self, now_ns: int) -> None:
        """Names the faults that are in force. One that has ended is named only if there are none."""
        begun = [active.begun for active in self._active.values()]
        if not begun:
            after_ms, since = _elapsed(now_ns, self._last_change)
            self._publish("quiet", f"no write succeeds{since}", after_ms=after_ms)
            return
        latest = max(begun, key=lambda fault: fault.time)
        after_ms, _ = _elapsed(now_ns, (latest.time, latest.kind))
        in_force = "; ".join(f"{fault.fault} {describe_event(fault)}" for fault in begun)
        self._publish("quiet", f"no write succeeds; in force: {in_force}", after_ms=after_ms)


def _elapsed(now_ns: int, *causes: tuple[int, str] | None) -> tuple[int | None, str]:
    """Returns the milliseconds since the first of the possible causes that is recent enough, and a phrase that
    describes the delay."""
    for time_ns, description in filter(None, causes):
        if 0 <= now_ns - time_ns <= FAST_POLL_PERIOD_S * NS:
            after_ms = round((now_ns - time_ns) / 1e6)
            return after_ms, f", {after_ms} ms after {description}"
    return None, ""


def status_response(status: dict[str, Any]) -> dict[str, Any]:
    return {"text": f"{status['at_s']:.1f} s: {status_text(status)}", "status": status}


def status_text(status: Mapping[str, Any]) -> str:
    newest = status["seconds"][-1] if status["seconds"] else {"ok": 0, "failed": 0, "p99_ms": None}
    slowest = "" if newest["p99_ms"] is None else f", p99 {newest['p99_ms']:g} ms"
    faults = "; ".join(f"{fault['fault']} {fault['text']}" for fault in status["faults"])
    return (
        f"{leadership_text(status)}; "
        f"last second {newest['ok']} ok, {newest['failed']} not ok{slowest}; {faults or 'no active faults'}"
    )


def _rate(words: Sequence[str]) -> float | None:
    if (text := " ".join(words)) == "max":
        return None
    try:
        rate = float(text)
    except ValueError:
        rate = -1
    if not 0 <= rate <= MAX_LOAD:
        raise BadInput(f"load takes operations per second, 0 to pause, or max{f', not {text!r}' if text else ''}.")
    return rate


def _seconds(time_ns: int) -> float:
    return round(time_ns / NS, 3)


_REAL_VERBS: Final = ("wait", "logs", "scenario", "ask", "look")
_PASSIVE_VERBS: Final = ("wait", "logs", "look", "note", "status", "words", "stop", *HELP_COMMANDS)
_VERBS: Final = {
    "wait": Controller._wait,
    "logs": Controller._logs,
    "ask": Controller._ask,
    "look": Controller._look,
    "scenario": Controller._scenario,
    "undo": Controller._undo,
    "heal": Controller._heal,
    "again": Controller._again,
    "load": Controller._set_load,
    "note": Controller._note,
    "random-faults": Controller._set_random_faults,
    "status": Controller._status,
    "words": Controller._words,
    **dict.fromkeys(HELP_COMMANDS, Controller._help),
    "stop": Controller._stop,
}

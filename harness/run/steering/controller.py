"""Steering: what somebody says while a run goes on is done, and answered with the evidence.

It stands beside a drawn schedule and fills the same queue of the nemesis, so that evidence, healing, judging and the
export as a schedule are those of any fault. It runs in the run's own world, real or virtual.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import LOAD, NEMESIS, NOTE, Event, EventType
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.generator.base import NS
from raftstorm.harness.nemesis.commands import MOST_LOAD, Begin, Command, End, Load, Note, check_command
from raftstorm.harness.nemesis.exact import roles
from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.run.driver.monitor import Monitor
from raftstorm.harness.run.steering import parser as said
from raftstorm.harness.run.steering.client_stats import Effects
from raftstorm.harness.run.steering.event_text import sentence
from raftstorm.harness.world import Future, World
from raftstorm.results.report.faults import load_words

LOOK_S: Final = 0.05
CLOSELY_S: Final = 5.0
"""So long after something was done the nodes are asked more often: people want to see an election."""
HEAL_S: Final = 30.0
GAP_NS: Final = 200_000_000
"""Clients that get no answer for so long feel it."""
MOST_TEXT: Final = 2000
"""Characters of a note."""

OVER: Final = "It is not done: the main phase has ended."

Told = Callable[[dict[str, Any]], object]


@dataclass
class Force:
    """A fault that is in force, or may be."""

    fault: str
    kind: str
    text: str
    since_ns: int
    value: Mapping[str, Any]
    until_ns: int | None = None


class Steering:
    """`kinds`: what can be asked for here. `put`: into the queue of the nemesis. `give_up`: the nemesis's."""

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
    ) -> None:
        self._world = world
        self._kinds = kinds
        self._nodes = tuple(nodes)
        self._monitor = monitor
        self._put = put
        self._give_up = give_up
        self.finish = finish
        """Ends the main phase in order, as whoever steers wants it."""
        self._load = self._usual_load = load
        self._effects = Effects()
        self._listeners: list[Told] = []
        self._force: dict[str, Force] = {}
        self._awaited: dict[tuple[str, str], Future[Event]] = {}
        self._over = False
        self._count = 0
        self._last: said.Asked | None = None
        self._leader: tuple[str, int] | None = None
        self._struck: tuple[int, str] | None = None
        """When the last fault was begun or lifted, and what it was."""
        self.drawn = drawn
        """Whether faults that were drawn come."""

    # What is asked.

    async def obey(self, request: Sequence[str]) -> dict[str, Any]:
        """The answer, with its `text` for people. Raises BadInput for what cannot be done."""
        if self._over and list(request) != ["words"]:
            raise BadInput(OVER)
        if not request:
            raise BadInput(f"What is to happen? There are: {', '.join(self.verbs)}.")
        verb, *rest = request
        if verb in _VERBS:
            answer: dict[str, Any] = await _VERBS[verb](self, rest)
            return answer
        if verb not in self._kinds and verb not in said.SHORT and not verb.startswith("-"):
            if verb in plugins.names("fault"):
                raise BadInput(f"Nothing here can do {verb} faults: there are {', '.join(self._kinds)}.")
            raise said.unknown(verb, self.verbs)
        return await self._strike(said.fault(request, self._kinds, self._nodes))

    @property
    def verbs(self) -> list[str]:
        """Every first word that means something here."""
        return [*self._kinds, *said.SHORT, *_VERBS]

    async def _strike(self, asked: said.Asked) -> dict[str, Any]:
        self._count += 1
        fault = f"h{self._count}"
        begin = Begin(fault, asked.kind, asked.variant, insist=True, once=True, exact=asked.exact)
        try:
            check_command(begin, self._kinds, self._nodes)
        except BadInput as error:
            raise BadInput(f"{str(error).rstrip('.')}.") from error
        self._last = asked
        self._monitor.poll_faster(CLOSELY_S)
        event = await self._come_of(fault, "begin", begin)
        if event.type is EventType.FAIL:
            self._put(End(fault))  # it may be that something is left of it
            raise BadInput(f"{sentence(event)}.")
        if asked.seconds is not None:
            if fault in self._force:  # else somebody has healed everything meanwhile
                self._force[fault].until_ns = event.time + round(asked.seconds * NS)
            self._world.spawn(self._end_after(fault, asked.seconds), name=f"end-{fault}")
        lasts = "until it is undone" if asked.seconds is None else f"for {asked.seconds:g} s"
        text = f"{sentence(event)} ({fault}, {lasts})"
        if event.type is not EventType.OK:  # in force perhaps, and not proven
            raise BadInput(f"{text}.")
        return self._answer(event, text)

    async def _end_after(self, fault: str, seconds: float) -> None:
        await self._world.sleep(seconds)
        self._put(End(fault))

    async def _come_of(self, fault: str, action: str, command: Command) -> Event:
        """What is recorded of it."""
        awaited = self._awaited.setdefault((fault, action), self._world.future())
        self._put(command)
        return await awaited

    @staticmethod
    def _answer(event: Event, text: str) -> dict[str, Any]:
        return {
            "text": text,
            "fault": event.fault,
            "targets": event.value.get("targets", []),
            "evidence": event.evidence,
        }

    async def _undo(self, rest: Sequence[str]) -> dict[str, Any]:
        force = self._meant(rest)
        self._monitor.poll_faster(CLOSELY_S)
        event = await self._come_of(force.fault, "end", End(force.fault))
        if event.type is not EventType.OK:
            raise BadInput(f"{sentence(event)}.")
        return self._answer(event, f"{sentence(event)} ({force.fault})")

    def _meant(self, rest: Sequence[str]) -> Force:
        if not self._force:
            raise BadInput("No fault is in force.")
        if not rest:
            mine = [force for force in self._force.values() if force.fault.startswith("h")]
            return max(mine or self._force.values(), key=lambda force: force.since_ns)
        wanted = f"h{rest[0]}" if rest[0].isdigit() else rest[0]
        if wanted not in self._force or len(rest) > 1:
            raise BadInput(f"{' '.join(rest)!r} is no fault that is in force: there are {', '.join(self._force)}.")
        return self._force[wanted]

    async def _heal(self, rest: Sequence[str]) -> dict[str, Any]:
        said.check_alone("heal", rest)
        drawn, self.drawn = self.drawn, False
        self._monitor.poll_faster(CLOSELY_S)
        self._give_up()
        ends_ns = self._world.now() + round(HEAL_S * NS)
        while self._force and self._world.now() < ends_ns:
            await self._world.sleep(LOOK_S)
        if self._force:
            stuck = "; ".join(force.text for force in self._force.values())
            raise BadInput(f"After {HEAL_S:g} s this is still in force: {stuck}.")
        return {"text": "everything is lifted" + ("; drawn faults come again after: drawn on" if drawn else "")}

    async def _again(self, rest: Sequence[str]) -> dict[str, Any]:
        if self._last is None:
            raise BadInput("Nothing was asked for yet that could be done again.")
        seconds = self._last.seconds
        if rest:
            others, seconds = said.lasting(["again", *rest])
            said.check_alone("again", others[1:])
        return await self._strike(self._last._replace(seconds=seconds))

    async def _set_load(self, rest: Sequence[str]) -> dict[str, Any]:
        if len(rest) != 1:
            raise BadInput("load takes operations a second, 0 for a pause, or max.")
        self._load = None if rest[0] == "max" else _rate(rest[0])
        self._put(Load(self._load))
        return {"text": load_words(self._load)}

    async def _note(self, rest: Sequence[str]) -> dict[str, Any]:
        text = " ".join(rest).strip()
        if not text or len(text) > MOST_TEXT:
            raise BadInput(f"note takes what there is to say, in up to {MOST_TEXT} characters.")
        self._put(Note(text))
        return {"text": "noted"}

    async def _draw(self, rest: Sequence[str]) -> dict[str, Any]:
        if list(rest) not in (["on"], ["off"]):
            raise BadInput("drawn takes on or off.")
        self.drawn = rest[0] == "on"
        return {"text": "drawn faults come" if self.drawn else "drawn faults stay away; what is in force stays"}

    async def _status(self, rest: Sequence[str]) -> dict[str, Any]:
        said.check_alone("status", rest)
        return status_answer(self.status())

    async def _words(self, rest: Sequence[str]) -> dict[str, Any]:
        said.check_alone("words", rest)
        return {
            "text": ", ".join(self.verbs),
            "verbs": self.verbs,
            "kinds": {name: list(kind.variants) for name, kind in self._kinds.items()},
            "nodes": [*self._nodes, *roles(self._nodes)],
            "load": self._usual_load,
        }

    async def _stop(self, rest: Sequence[str]) -> dict[str, Any]:
        said.check_alone("stop", rest)
        self.finish()
        return {"text": "no more operations; faults are healed, and what was recorded is judged"}

    def over(self) -> None:
        """Nothing comes of what was asked for and is not done, nor of what is on its way here: the main phase has
        ended."""
        self._over = True
        for awaited in self._awaited.values():
            awaited.set_exception(BadInput(OVER))
        self._awaited.clear()

    # What is seen.

    def status(self) -> dict[str, Any]:
        """Of this moment: nodes, faults, and what clients feel. Times are in seconds of the run."""
        now = self._world.now()
        seen = self._monitor.view()
        sightings = self._monitor.samples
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
                    "offset_s": sightings[name].offset_s,
                }
                for name, status in seen.items()
            ],
            "faults": [
                {
                    "fault": force.fault,
                    "kind": force.kind,
                    "text": force.text,
                    "targets": list(force.value.get("targets", ())),
                    "links": list(force.value.get("cut", force.value.get("links", ()))),
                    "since_s": _seconds(force.since_ns),
                    "until_s": None if force.until_ns is None else _seconds(force.until_ns),
                }
                for force in self._force.values()
            ],
            "drawn": self.drawn,
            "load": self._load,
            "ok": self._effects.ok,
            "not_ok": self._effects.total - self._effects.ok,
            "waiting": self._effects.waiting,
            "seconds": msgspec.to_builtins(self._effects.seconds(now)),
        }

    def listen(self, told: Told) -> None:
        """`told` gets every event from now on: dicts with `event`, `at_s` and `text`."""
        self._listeners.append(told)

    def _tell(self, event: str, text: str, **more: Any) -> None:
        message = {"event": event, "at_s": _seconds(self._world.now()), "text": text, **more}
        for told in self._listeners:
            told(message)

    def observe(self, event: Event) -> None:
        """Of the recorder: every event."""
        self._effects.observe(event)
        if event.process == NEMESIS:
            self._observe_fault(event)

    def _observe_fault(self, event: Event) -> None:
        if event.f in (LOAD, NOTE):
            self._tell(event.f, sentence(event))
            return
        action = event.value.get("action") if isinstance(event.value, Mapping) else None
        if event.fault is None or action not in ("begin", "end"):
            return
        if event.type is EventType.INVOKE:
            self._struck = event.time, event.f
            return
        fault = event.fault.partition(".")[0]
        text = sentence(event)
        if action == "end" and event.type is EventType.OK:
            self._force.pop(fault, None)
        elif action == "begin" and event.type is not EventType.FAIL:
            self._force[fault] = Force(fault, event.f, text, event.time, event.value)
        self._tell("fault", text, fault=fault, action=action, outcome=event.type.value)
        awaited = self._awaited.pop((fault, action), None)
        if awaited is not None:
            awaited.set_result(event)

    async def watch(self) -> None:
        """Tells of leaders that change, of clients that wait, and each second of everything, until it is cancelled."""
        told_s, quiet_since = -1, None
        while True:
            self._look_at_leader()
            quiet_since = self._look_at_clients(quiet_since)
            if (now_s := self._world.now() // NS) != told_s:
                told_s = now_s
                status = self.status()
                self._tell("status", status_words(status), status=status)
            await self._world.sleep(LOOK_S)

    def _look_at_leader(self) -> None:
        leader = self._monitor.leader()
        seen = None if leader is None else (leader.id, leader.term)
        if leader is None or seen == self._leader:
            return
        self._leader = seen
        after_ms = self._after_ms(self._world.now())
        text = f"{leader.id} leads term {leader.term}{self._since(after_ms)}"
        self._tell("leader", text, node=leader.id, term=leader.term, after_ms=after_ms)

    def _look_at_clients(self, quiet_since: int | None) -> int | None:
        """`quiet_since`: since when clients have had no answer, if that was reported."""
        answered, now = self._effects.answered_ns, self._world.now()
        if answered is None:
            return None
        if quiet_since is not None and answered > quiet_since:
            text = f"clients get answers again, after {(answered - quiet_since) / 1e6:.0f} ms without"
            self._tell("answers", text, after_ms=self._after_ms(answered))
            return None
        expected = max(GAP_NS, round(10 * NS / self._load)) if self._load else GAP_NS
        if quiet_since is None and self._load != 0 and self._effects.waiting and now - answered > expected:
            after_ms = self._after_ms(now)
            self._tell("quiet", f"clients get no answers{self._since(after_ms)}", after_ms=after_ms)
            return answered
        return quiet_since

    def _after_ms(self, time_ns: int) -> int | None:
        """How long after the last fault was begun or lifted; None: that cannot be the reason."""
        if self._struck is None or not 0 <= time_ns - self._struck[0] <= CLOSELY_S * NS:
            return None
        return round((time_ns - self._struck[0]) / 1e6)

    def _since(self, after_ms: int | None) -> str:
        return "" if self._struck is None or after_ms is None else f", {after_ms} ms after the {self._struck[1]}"


def status_answer(status: dict[str, Any]) -> dict[str, Any]:
    """To who asks for it: events have their time beside the text."""
    return {"text": f"{status['at_s']:.1f} s: {status_words(status)}", "status": status}


def status_words(status: Mapping[str, Any]) -> str:
    newest = status["seconds"][-1] if status["seconds"] else {"ok": 0, "failed": 0, "p99_ms": None}
    slowest = "" if newest["p99_ms"] is None else f", p99 {newest['p99_ms']:g} ms"
    leaders = [node for node in status["nodes"] if node["role"] == "leader"]
    leader = max(leaders, key=lambda node: node["term"], default=None)
    faults = "; ".join(f"{fault['fault']} {fault['text']}" for fault in status["faults"])
    return (
        f"{'nobody leads' if leader is None else '{name} leads term {term}'.format_map(leader)}; "
        f"last second {newest['ok']} ok, {newest['failed']} not{slowest}; {faults or 'no fault is in force'}"
    )


def _rate(text: str) -> float:
    try:
        rate = float(text)
    except ValueError:
        rate = -1
    if not 0 <= rate <= MOST_LOAD:
        raise BadInput(f"load takes operations a second, 0 for a pause, or max, not {text!r}.")
    return rate


def _seconds(time_ns: int) -> float:
    return round(time_ns / NS, 3)


_VERBS: Final = {
    "undo": Steering._undo,
    "heal": Steering._heal,
    "again": Steering._again,
    "load": Steering._set_load,
    "note": Steering._note,
    "drawn": Steering._draw,
    "status": Steering._status,
    "words": Steering._words,
    "stop": Steering._stop,
}

"""Runs a simulation under interactive control. It uses no threads and no asyncio, so that it can fork.

Before each event, the debugger decides whether to pause and read commands. A command either takes effect at once, or
runs as a task in the virtual world while time advances.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, NoReturn

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.simulation.in_flight import InFlightMessages
from raftstorm.harness.simulation.interactive_client import InteractiveClient
from raftstorm.harness.simulation.simulate import Simulation
from raftstorm.harness.steering import parser
from raftstorm.harness.steering.controller import STOPPING, Controller, status_response
from raftstorm.harness.steering.help_text import HELP_COMMANDS, help_text
from raftstorm.harness.time_travel import inspect_commands
from raftstorm.harness.time_travel.breakpoints import Observer
from raftstorm.harness.time_travel.checkpoints import NEVER, Checkpoints, LoggedCommand, SeekTarget
from raftstorm.harness.time_travel.simulator_connection import SimulatorConnection
from raftstorm.harness.time_travel.step_commands import Advance, Response, Stepper, SteppingWorld, elapsed_text
from raftstorm.results.storage.phase_names import phase_label

SavePosition = Callable[[Sequence[LoggedCommand], int], object]
"""A callback that stores the state-changing commands so far and the current time."""


class Debugger:
    """Runs a simulation under interactive control.

    It first pauses at `opening`, or else at the start of the main phase. `save` stores the position, so that a
    killed run can be reopened there."""

    def __init__(
        self, plan: Plan, channel: SimulatorConnection, save: SavePosition, opening: SeekTarget | None = None
    ) -> None:
        experiment = plan.experiment
        assert experiment.seed is not None
        self._channel = channel
        self._save = save
        self._world = SteppingWorld(experiment.seed, experiment.forks, self._before_event)
        self.messages_in_flight = InFlightMessages()
        self.simulation = Simulation(plan, self.messages_in_flight, world=self._world, interactive=True)
        self._client = InteractiveClient(self.simulation.cluster, plan.workloads)
        self._observer = Observer(self.simulation, self.messages_in_flight, self._client)
        self._stepper = Stepper(self._world, self._observer, self._status, channel.has_input)
        self._checkpoints = Checkpoints()
        self._commands: tuple[LoggedCommand, ...] = ()
        """Every command that has advanced or changed the simulation."""
        self._saved: tuple[int, int] | None = None
        """The command count and time last saved, or None if they are out of date."""
        self._to_replay: deque[LoggedCommand] = deque()
        """The commands left to replay during a seek."""
        self._seeking = False
        """True during a seek, when no events are published."""
        self._advance = Advance(self._is_ready, self._ready_response) if opening is None else self._seek(opening)
        self._phases = 0
        self._findings = 0
        self._ending = False
        """True once `stop` has been executed or replayed."""
        self._detached = False
        """True once no more commands are read."""
        self._finished = False

    @property
    def manual_commands(self) -> list[LoggedCommand]:
        """The commands that changed the simulation."""
        return [command for command in self._commands if command.acts]

    def run(self) -> None:
        """Runs until `stop`. A simulation that has ended can still be inspected and rewound."""
        self.simulation.run()
        self._finished = True
        if not self._detached:
            self._seeking = False
            self._publish_changes()
            self._publish({"event": "phase", "text": "over"})
            self._channel.send({"text": f"{self._end_message()}: use back or stop", "at_s": self._now_s})
        while not self._detached:
            self._advance = self._read_commands()

    def _end_message(self) -> str:
        findings = self.simulation.outcome.findings
        return f"the run has ended: {findings[-1].text}" if findings else "the run has ended"

    # Between two events.

    def _before_event(self) -> None:
        if self._world.events >= self._checkpoints.due:
            target = self._checkpoints.take(self._commands, self._world.events, self._world.now())
            if target is not None:
                self._advance = self._seek(target)
        self._publish_changes()
        while True:
            self._replay_due_commands()
            if not self._advance.done():
                return
            self._pause()
            self._advance = self._read_commands()

    def _has_reached(self, at_ns: int, event: int) -> bool:
        """The event number only orders within an instant, because another version numbers its events differently."""
        return (self._world.due_ns, self._world.events) >= (at_ns, event)

    def _replay_due_commands(self) -> None:
        while self._to_replay and self._has_reached(self._to_replay[0].at_ns, self._to_replay[0].event):
            command = self._to_replay.popleft()
            self._world.pass_to(command.at_ns)
            self._commands = (*self._commands, command)
            if command.acts:
                self._apply(command.do)

    def _pause(self) -> None:
        advance = self._advance
        if self._world.due_ns > advance.until_ns:
            self._world.pass_to(advance.until_ns)
        response = advance.response()
        if "error" in response and advance.rewind_on_error:
            self._undo_last_command(response)
        if self._seeking:
            self._seeking = False
            text = response.get("text") or f"refused: {response.get('error')}"  # its effects were rewound
            self._publish({"event": "back", "at_s": self._now_s, "text": text})
            self._publish({"event": "phase", "text": self._phase})
        if self._controller is not None:
            self._publish({"event": "status", "at_s": self._now_s, **self._status()})
        self._channel.send({**response, "at_s": self._now_s})

    def _read_commands(self) -> Advance:
        """Executes commands until one of them advances time."""
        while True:
            self._save_position()
            words = msgspec.json.decode(self._channel.receive(), type=list[str])
            try:
                result = self._execute(words)
            except RaftstormError as error:
                result = {"error": str(error)}
            if isinstance(result, Advance):
                return result
            self._channel.send({**result, "at_s": self._now_s})

    def _save_position(self) -> None:
        """Saves the position after each state-changing command, and otherwise once per virtual second."""
        count, now = len(self._commands), self._world.now()
        if (
            self._saved is None
            or (self._commands and self._commands[-1].acts and count > self._saved[0])
            or (now - self._saved[1] > NS)
        ):
            self._saved = count, now
            self._save(self.manual_commands, now)

    def _publish_changes(self) -> None:
        """Publishes new phases, leaders and invariant violations."""
        outcome = self.simulation.outcome
        if len(outcome.phases) > self._phases:
            self._phases = len(outcome.phases)
            name = outcome.phases[-1]["name"]
            self._publish({"event": "phase", "text": name})
            if name == "main" and self._controller is not None:
                self._controller.listen(self._publish)
                self._controller.listen(self._observer.record_election)
                self._controller.polls_leader = False
                if self._ending:
                    self._controller.finish()
        if self._phase == "main" and self._controller is not None and (leader := self._observer.leader):
            self._controller.observe_leader(*leader)
        if len(outcome.findings) > self._findings:
            self._findings = len(outcome.findings)
            self._publish({"event": "finding", "at_s": self._now_s, "text": outcome.findings[-1].text})

    def _publish(self, event: Response) -> None:
        if not self._seeking:
            self._channel.send(event)

    def _is_ready(self) -> bool:
        return self._phase == "main" and self._world.due_ns > self._world.now()

    def _ready_response(self) -> Response:
        return {"text": f"paused at {self._now_s:.3f} s"}

    @property
    def _phase(self) -> str:
        phases = self.simulation.outcome.phases
        return phases[-1]["name"] if phases else "starting"

    @property
    def _now_s(self) -> float:
        return round(self._world.now() / NS, 6)

    @property
    def _controller(self) -> Controller | None:
        return self.simulation.steering

    # Commands.

    def _execute(self, words: Sequence[str]) -> Response | Advance:
        if not words:
            raise BadInput(parser.NO_COMMAND)
        if self._controller is not None and not self._finished:
            words = self._controller.interpret(words, self._verbs)
        verb, *rest = words
        if verb in _UNLOGGED:
            return _UNLOGGED[verb](self, rest)
        if verb not in self._verbs and self._controller is None and not self._finished:
            raise BadInput(f"{verb!r} is not available before the first leader is elected.")
        if self._finished:
            if verb == "stop":
                return self._end()
            return {"error": "The run has ended: use back or stop.", "ended": True}
        advance = self._check(verb, rest)
        command = LoggedCommand(self._world.events, self._world.now(), tuple(words), acts=advance is None)
        self._commands = (*self._commands, command)
        return self._end() if verb == "stop" else advance or self._apply(words)

    def _check(self, verb: str, rest: Sequence[str]) -> Advance | None:
        """Validates a command. Returns an `Advance` if the command only moves time forward. Raises BadInput."""
        if verb == "run":
            return self._stepper.run(rest)
        if verb == "step":
            return self._step(rest)
        if verb == "ask":
            self._client.check(rest)
        elif verb in _MESSAGE_COMMANDS:
            self._numbers(verb, rest)
        return None

    @property
    def _verbs(self) -> list[str]:
        others = [] if self._controller is None else self._controller.verbs
        return list(dict.fromkeys(["run", "step", *_UNLOGGED, "ask", *_MESSAGE_COMMANDS, "stop", *others]))

    def _apply(self, words: Sequence[str]) -> Response | Advance:
        """Applies a state-changing command. This must be deterministic, since seeks replay it."""
        verb, *rest = words
        if verb == "ask":
            return {"text": self._client.send(rest, self._on_client_response)}
        if verb in _MESSAGE_COMMANDS:
            action, done = _MESSAGE_COMMANDS[verb]
            messages = [self.messages_in_flight.get(number) for number in self._numbers(verb, rest)]
            for message in messages:
                action(self.messages_in_flight, message.number)
            return {"text": "\n".join(f"{done}: {message}" for message in messages)}
        if verb == "stop":
            return self._stop()
        if verb == "heal":
            self.messages_in_flight.release_all()
        return self._steer(words)

    def _on_client_response(self, text: str) -> None:
        self._publish({"event": "answer", "at_s": self._now_s, "text": text})

    def _numbers(self, verb: str, rest: Sequence[str]) -> list[int]:
        if not rest or not all(word.isdigit() for word in rest):
            raise BadInput(f"{verb} takes one or more message numbers: `messages` lists them.")
        return [self.messages_in_flight.get(int(word)).number for word in dict.fromkeys(rest)]

    def _steer(self, words: Sequence[str]) -> Advance:
        steering, world = self._controller, self._world
        assert steering is not None
        response: Response = {}
        began = world.now()

        async def execute() -> None:
            try:
                response.update(await steering.execute(words))
            except RaftstormError as error:
                response["error"] = str(error)
            except Exception as error:
                response["error"] = f"Internal error: {type(error).__name__}: {error}"

        def respond() -> Response:
            if "text" in response and (passed := world.now() - began):
                response["text"] += elapsed_text(passed)
            return response

        task = world.spawn(execute(), name="by-hand")
        return Advance(lambda: task.done() and world.due_ns > world.now(), respond, rewind_on_error=True)

    def _stop(self) -> Response:
        self._ending = True
        self.messages_in_flight.release_all()
        if self._controller is not None and self._phase == "main":
            self._controller.finish()
        return {"text": STOPPING} if self._controller is None else self._controller.stop_response()

    def _end(self) -> Advance:
        """Handles `stop` by running the simulation to its end."""
        self._detached = True
        self._channel.send({"text": "checking the history"} if self._finished else self._stop())
        return Advance(lambda: False, dict)

    # Time.

    def _step(self, rest: Sequence[str]) -> Advance:
        parser.check_no_arguments("step", rest)
        return self._stepper.until("message")

    def _back(self, rest: Sequence[str]) -> Response:
        if not rest:
            if not self._commands:
                raise BadInput("There is no command to take back. To rewind by time, use `back 1s`.")
            last = self._commands[-1]
            self._undo_last_command({"text": f"rewound to {last.at_ns / NS:.3f} s, just before: {' '.join(last.do)}"})
        seconds = parser.duration(rest[0])
        at_ns = self._world.now() - round(seconds * NS)
        if seconds <= 0 or at_ns < 0 or len(rest) > 1:
            raise BadInput(f"back takes up to {self._now_s:g} s, or no argument to take back the last command.")
        commands = tuple(command for command in self._commands if command.at_ns <= at_ns)
        self._checkpoints.rewind(SeekTarget(commands, NEVER, at_ns, {"text": f"rewound to {at_ns / NS:.3f} s"}))

    def _undo_last_command(self, response: Response) -> NoReturn:
        """Rewinds to just before the last command."""
        *commands, last = self._commands
        self._checkpoints.rewind(SeekTarget(tuple(commands), last.event, last.at_ns, response))

    def _seek(self, target: SeekTarget) -> Advance:
        """Replays from this checkpoint up to the target."""
        self._to_replay = deque(target.commands[len(self._commands) :])
        self._seeking = True
        self._saved = None

        def done() -> bool:
            return not self._to_replay and self._has_reached(target.at_ns, target.event)

        return Advance(done, lambda: target.response, target.at_ns)

    # Inspection.

    def _status(self, rest: Sequence[str] = ()) -> Response:
        parser.check_no_arguments("status", rest)
        if self._controller is None:
            return {
                "text": f"{self._now_s:.3f} s: {phase_label(self._phase)}",
                "status": None,
                "finished": self._finished,
            }
        return status_response(
            {**self._controller.status(), "nodes": inspect_commands.node_statuses(self.simulation.cluster)}
        )

    def _words(self, rest: Sequence[str] = ()) -> Response:
        parser.check_no_arguments("words", rest)
        others = {} if self._controller is None else _run_synchronously(self._controller.execute(["words"]))
        return {**others, "text": ", ".join(self._verbs), "verbs": self._verbs}

    def _help(self, rest: Sequence[str]) -> Response:
        return {"text": help_text(rest, self._words().get("kinds", {}), simulated=True)}

    def _messages(self, rest: Sequence[str]) -> Response:
        parser.check_no_arguments("messages", rest)
        return inspect_commands.messages(self.messages_in_flight)

    def _look(self, rest: Sequence[str]) -> Response:
        return inspect_commands.nodes(self.simulation.cluster, self.messages_in_flight, rest)

    def _digest(self, rest: Sequence[str]) -> Response:
        parser.check_no_arguments("digest", rest)
        return {"text": inspect_commands.digest(self.simulation, self.messages_in_flight)}


def _run_synchronously(coroutine: Coroutine[Any, Any, Response]) -> Response:
    """Returns the result of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        response: Response = finished.value
        return response
    raise AssertionError("the coroutine suspended")


_UNLOGGED: Final[dict[str, Callable[[Debugger, Sequence[str]], Response]]] = {
    "back": Debugger._back,
    "digest": Debugger._digest,
    **dict.fromkeys(HELP_COMMANDS, Debugger._help),
    "look": Debugger._look,
    "messages": Debugger._messages,
    "status": Debugger._status,
    "words": Debugger._words,
}
"""Commands that are not logged, because they only inspect or rewind."""
_MESSAGE_COMMANDS: Final[dict[str, tuple[Callable[[InFlightMessages, int], None], str]]] = {
    "hold": (InFlightMessages.hold, "held"),
    "drop": (InFlightMessages.drop, "dropped"),
    "deliver": (InFlightMessages.deliver, "delivered"),
}

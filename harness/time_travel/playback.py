"""Replays the commands of a simulated live session, without a user and without checkpoints."""

from __future__ import annotations

import shlex
from collections import deque
from collections.abc import Sequence

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.options.plan import Plan, RecordedCommand
from raftstorm.harness.simulation.in_flight import InFlightMessages
from raftstorm.harness.simulation.interactive_client import InteractiveClient
from raftstorm.harness.simulation.record import keep
from raftstorm.harness.simulation.simulate import Simulation, Tick
from raftstorm.harness.steering.controller import Controller
from raftstorm.harness.time_travel.step_commands import SteppingWorld
from raftstorm.results.storage.store import RunFolder


def play_back(plan: Plan, folder: RunFolder, tick: Tick) -> None:
    """Simulates the plan with its recorded commands and stores the run. Raises StoreError."""
    playback = _Playback(plan, tick)
    outcome = playback.simulation.run()
    keep(plan, folder, outcome, playback.messages, msgspec.to_builtins(playback.executed))
    if playback.errors:  # a replay that left out some commands must not pass
        folder.save_run(folder.run() | {"trouble": " ".join(playback.errors)})


class _Playback:
    def __init__(self, plan: Plan, tick: Tick) -> None:
        assert plan.experiment.seed is not None
        self._world = SteppingWorld(plan.experiment.seed, plan.experiment.forks, self._before_event)
        self._pending = deque(plan.request.commands or ())
        self.executed: list[RecordedCommand] = []
        self.errors: list[str] = []
        self.messages = InFlightMessages()
        self.simulation = Simulation(plan, self.messages, tick, world=self._world, interactive=True)
        self._client = InteractiveClient(self.simulation.cluster, plan.workloads)

    def _before_event(self) -> None:
        """Executes the commands that are due.

        The event number only orders a command within its instant. That is exact for unchanged code, and keeps the
        timing for changed code, whose event numbers differ.
        """
        world = self._world
        while self._pending and (world.due_ns, world.events) >= (self._pending[0].at_ns, self._pending[0].event):
            command = self._pending[0]
            if self._steering is None and command.words[0] not in ("ask", "hold", "drop", "deliver"):
                return  # the first election is still in progress
            world.pass_to(self._pending.popleft().at_ns)
            self.executed.append(RecordedCommand(world.events, world.now(), command.words))
            try:
                self._execute(command.words)
            except (RaftstormError, ValueError) as error:
                self._report(command.words, error)

    @property
    def _steering(self) -> Controller | None:
        return self.simulation.steering

    def _execute(self, words: Sequence[str]) -> None:
        verb, *arguments = words
        if verb in ("stop", "heal"):
            self.messages.release_all()
        if verb == "ask":
            self._client.check(arguments)
            self._client.send(arguments, lambda response: None)
        elif verb in ("hold", "drop", "deliver"):
            for number in dict.fromkeys(arguments):
                getattr(self.messages, verb)(self.messages.get(int(number)).number)
        elif verb != "stop":
            self._world.spawn(self._steer(words), name="by-hand")
        elif self._steering is not None and self.simulation.outcome.phases[-1]["name"] == "main":
            self._steering.finish()

    async def _steer(self, words: Sequence[str]) -> None:
        assert self._steering is not None
        try:
            await self._steering.execute(words)
        except RaftstormError as error:
            self._report(words, error)

    def _report(self, words: Sequence[str], error: Exception) -> None:
        self.errors.append(f"`{shlex.join(words)}` could not be replayed at {self._world.now() / NS:.3f} s: {error}")

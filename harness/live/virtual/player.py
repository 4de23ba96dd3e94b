"""The simulation's own process. It has no threads and no event loop, so that it can fork.

Before each event it looks whether time is to stand still, and there waits for what is said. What changes the course of
things is done just then, or as a task of the virtual world, for which time goes on until it is done.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, NoReturn

import msgspec

from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.live.virtual import sights
from raftstorm.harness.live.virtual.clock import StandingWorld
from raftstorm.harness.live.virtual.course import Answer, Course, Courses, later
from raftstorm.harness.live.virtual.line import Line
from raftstorm.harness.live.virtual.past import NEVER, Moment, Past, Way
from raftstorm.harness.live.virtual.until import Sight
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.steering import parser as said
from raftstorm.harness.run.steering.controller import Steering, status_answer
from raftstorm.harness.simulation.guest import Guest
from raftstorm.harness.simulation.post import Post
from raftstorm.harness.simulation.simulate import Simulation
from raftstorm.harness.world.virtual import NS

Note = Callable[[Sequence[Moment], int], object]
"""note(moments, now_ns): what has changed the course of things until now."""


class Player:
    """`opening`: where time is to stand still first; None: where the main phase begins. `note` is called whenever time
    stands still, so that a session that is killed can be opened again."""

    def __init__(self, plan: Plan, line: Line, note: Note, opening: Way | None = None) -> None:
        experiment = plan.experiment
        assert experiment.seed is not None
        self._line = line
        self._note = note
        self._world = StandingWorld(experiment.seed, experiment.forks, self._before_event)
        self.post = Post()
        self.simulation = Simulation(plan, self.post, world=self._world, steered=True)
        self._guest = Guest(self.simulation.cluster, plan.workloads)
        self._courses = Courses(self._world, Sight(self.simulation, self.post, self._guest), self._status, line.hears)
        self._past = Past()
        self._moments: tuple[Moment, ...] = ()
        """All that was said until now."""
        self._noted: tuple[int, int] | None = None
        """How much had been said, and when, when it was noted last; None: what was noted is void."""
        self._again: deque[Moment] = deque()
        """What is to be done again on the way to a moment."""
        self._travels = False
        """Whether it is on such a way: then nothing that happens is reported."""
        self._course = Course(self._is_ready, self._begun) if opening is None else self._toward(opening)
        self._phases = 0
        self._findings = 0
        self._ending = False
        """Whether somebody has said that the main phase is to end."""
        self._left = False
        """Whether nobody wants to say anything any more."""
        self._over = False

    @property
    def by_hand(self) -> list[Moment]:
        """What changed the course of things."""
        return [moment for moment in self._moments if moment.acts]

    def play(self) -> None:
        """Until somebody says stop. When the run is over one can still look at it, and go back."""
        self.simulation.run()
        self._over = True
        if not self._left:
            self._travels = False
            self._look_around()
            self._tell({"event": "phase", "text": "over"})
            self._line.send({"text": f"{self._ended_words()}: go back, or stop", "at_s": self._now_s})
        while not self._left:
            self._course = self._next()

    def _ended_words(self) -> str:
        findings = self.simulation.outcome.findings
        return f"the run has ended: {findings[-1].text}" if findings else "the run has ended"

    # Between two events.

    def _before_event(self) -> None:
        if self._world.events >= self._past.due:
            way = self._past.remember(self._moments, self._world.events, self._world.now())
            if way is not None:
                self._course = self._toward(way)
        self._look_around()
        while True:
            self._do_again()
            if not self._course.over():
                return
            self._stand_still()
            self._course = self._next()

    def _do_again(self) -> None:
        while self._again and self._again[0].event == self._world.events:
            moment = self._again.popleft()
            self._world.pass_to(moment.at_ns)
            self._moments = (*self._moments, moment)
            if moment.acts:
                self._act(moment.do)

    def _stand_still(self) -> None:
        course = self._course
        if self._world.due_ns > course.until_ns:
            self._world.pass_to(course.until_ns)
        answer = course.answer()
        if "error" in answer and course.tried:
            self._return(answer)
        if self._travels:
            self._travels = False
            self._tell({"event": "back", "at_s": self._now_s, "text": answer.get("text", "back")})
            self._tell({"event": "phase", "text": self._phase})
        if self._steering is not None:
            self._tell({"event": "status", "at_s": self._now_s, **self._status()})
        self._line.send({**answer, "at_s": self._now_s})

    def _next(self) -> Course:
        """What is said is done. It returns when time is to go on."""
        while True:
            self._remember()
            words = msgspec.json.decode(self._line.receive(), type=list[str])
            try:
                done = self._obey(words)
            except RaftstormError as error:
                done = {"error": str(error)}
            if isinstance(done, Course):
                return done
            self._line.send({**done, "at_s": self._now_s})

    def _remember(self) -> None:
        """Where a session that is killed would be opened again: to the second, since that takes a file."""
        said, now = len(self._moments), self._world.now()
        if (
            self._noted is None
            or (self._moments and self._moments[-1].acts and said > self._noted[0])
            or (now - self._noted[1] > NS)
        ):
            self._noted = said, now
            self._note(self.by_hand, now)

    def _look_around(self) -> None:
        """Whether a phase has begun, or something was found."""
        outcome = self.simulation.outcome
        if len(outcome.phases) > self._phases:
            self._phases = len(outcome.phases)
            name = outcome.phases[-1]["name"]
            self._tell({"event": "phase", "text": name})
            if name == "main" and self._steering is not None:
                self._steering.listen(self._tell)
                if self._ending:
                    self._steering.finish()
        if len(outcome.findings) > self._findings:
            self._findings = len(outcome.findings)
            self._tell({"event": "finding", "at_s": self._now_s, "text": outcome.findings[-1].text})

    def _tell(self, event: Answer) -> None:
        if not self._travels:
            self._line.send(event)

    def _is_ready(self) -> bool:
        return self._phase == "main" and self._world.due_ns > self._world.now()

    def _begun(self) -> Answer:
        return {"text": f"time stands still at {self._now_s:.3f} s"}

    @property
    def _phase(self) -> str:
        phases = self.simulation.outcome.phases
        return phases[-1]["name"] if phases else "starting"

    @property
    def _now_s(self) -> float:
        return round(self._world.now() / NS, 6)

    @property
    def _steering(self) -> Steering | None:
        conductor = self.simulation.conductor
        return None if conductor is None else conductor.steering

    # What is said.

    def _obey(self, words: Sequence[str]) -> Answer | Course:
        if not words:
            raise BadInput(f"What is to happen? There are: {', '.join(self._verbs)}.")
        verb, *rest = words
        if verb in _LOOKS:
            return _LOOKS[verb](self, rest)
        if verb not in self._verbs and not verb.startswith("-"):
            if self._steering is None:
                raise BadInput(f"{verb!r} means nothing here: faults and more can be had once somebody leads.")
            raise said.unknown(verb, self._verbs)
        if self._over:
            if verb == "stop":
                return self._end()
            raise BadInput("Time has come to its end here: go back, or stop.")
        course = self._check(verb, rest)
        moment = Moment(self._world.events, self._world.now(), tuple(words), acts=course is None)
        self._moments = (*self._moments, moment)
        return self._end() if verb == "stop" else course or self._act(words)

    def _check(self, verb: str, rest: Sequence[str]) -> Course | None:
        """For how long time goes on, if this lets it. Raises BadInput."""
        if verb == "run":
            return self._courses.run(rest)
        if verb == "step":
            return self._step(rest)
        if verb == "ask":
            self._guest.check(rest)
        elif verb in _HANDS:
            self._numbers(verb, rest)
        return None

    @property
    def _verbs(self) -> list[str]:
        others = [] if self._steering is None else self._steering.verbs
        return list(dict.fromkeys(["run", "step", *_LOOKS, "ask", *_HANDS, "stop", *others]))

    def _act(self, words: Sequence[str]) -> Answer | Course:
        """Of what changes the course of things: the same whenever it is done at the same moment."""
        verb, *rest = words
        if verb == "ask":
            return {"text": self._guest.ask(rest, self._answered)}
        if verb in _HANDS:
            do, done = _HANDS[verb]
            letters = [self.post.letter(number) for number in self._numbers(verb, rest)]
            for letter in letters:
                do(self.post, letter.number)
            return {"text": "\n".join(f"{done}: {letter}" for letter in letters)}
        if verb == "stop":
            return self._stop()
        if verb == "heal":
            self.post.let_go()
        return self._steer(words)

    def _answered(self, text: str) -> None:
        self._tell({"event": "answer", "at_s": self._now_s, "text": text})

    def _numbers(self, verb: str, rest: Sequence[str]) -> list[int]:
        if not rest or not all(word.isdigit() for word in rest):
            raise BadInput(f"{verb} takes the number of a message, or several: `messages` lists them.")
        return [self.post.letter(int(word)).number for word in dict.fromkeys(rest)]

    def _steer(self, words: Sequence[str]) -> Course:
        steering, world = self._steering, self._world
        assert steering is not None
        answer: Answer = {}
        began = world.now()

        async def obey() -> None:
            try:
                answer.update(await steering.obey(words))
            except RaftstormError as error:
                answer["error"] = str(error)
            except Exception as error:
                answer["error"] = f"A mistake of raftstorm's own: {type(error).__name__}: {error}"

        def come() -> Answer:
            if "text" in answer and (passed := world.now() - began):
                answer["text"] += later(passed)
            return answer

        task = world.spawn(obey(), name="by-hand")
        return Course(lambda: task.done() and world.due_ns > world.now(), come, tried=True)

    def _stop(self) -> Answer:
        self._ending = True
        self.post.let_go()
        if self._steering is not None and self._phase == "main":
            self._steering.finish()
        return {"text": "no more operations; faults are healed, and what was recorded is judged"}

    def _end(self) -> Course:
        """As somebody wants it: time goes on to the end of the run."""
        self._left = True
        self._line.send({"text": "what was recorded is judged"} if self._over else self._stop())
        return Course(lambda: False, dict)

    # Time.

    def _step(self, rest: Sequence[str]) -> Course:
        said.check_alone("step", rest)
        return self._courses.until("message")

    def _back(self, rest: Sequence[str]) -> Answer:
        if not rest:
            if not self._moments:
                raise BadInput("You have said nothing yet that could be taken back: back 1s goes back in time.")
            last = self._moments[-1]
            self._return({"text": f"it is {last.at_ns / NS:.3f} s again, just before: {' '.join(last.do)}"})
        seconds = said.duration(rest[0])
        at_ns = self._world.now() - round(seconds * NS)
        if seconds <= 0 or at_ns < 0 or len(rest) > 1:
            raise BadInput(f"back takes up to {self._now_s:g} s, or nothing: to just before the last command.")
        moments = tuple(moment for moment in self._moments if moment.at_ns <= at_ns)
        self._past.leave(Way(moments, NEVER, at_ns, {"text": f"it is {at_ns / NS:.3f} s again"}))

    def _return(self, answer: Answer) -> NoReturn:
        """To just before what was said last."""
        *moments, last = self._moments
        self._past.leave(Way(tuple(moments), last.event, last.at_ns, answer))

    def _toward(self, way: Way) -> Course:
        """From an earlier moment, by doing again what was done in between."""
        self._again = deque(way.moments[len(self._moments) :])
        self._travels = True
        self._noted = None
        world = self._world

        def over() -> bool:
            return not self._again and (world.events >= way.event or world.due_ns > way.at_ns)

        return Course(over, lambda: way.answer, way.at_ns)

    # What can be seen.

    def _status(self, rest: Sequence[str] = ()) -> Answer:
        said.check_alone("status", rest)
        if self._steering is None:
            return {"text": f"{self._now_s:.3f} s: {self._phase}", "status": None}
        return status_answer({**self._steering.status(), "nodes": sights.standing(self.simulation.cluster)})

    def _words(self, rest: Sequence[str] = ()) -> Answer:
        said.check_alone("words", rest)
        others = {} if self._steering is None else _at_once(self._steering.obey(["words"]))
        return {**others, "text": ", ".join(self._verbs), "verbs": self._verbs}

    def _messages(self, rest: Sequence[str]) -> Answer:
        said.check_alone("messages", rest)
        return sights.messages(self.post)

    def _look(self, rest: Sequence[str]) -> Answer:
        return sights.nodes(self.simulation.cluster, self.post, rest)

    def _digest(self, rest: Sequence[str]) -> Answer:
        said.check_alone("digest", rest)
        return {"text": sights.digest(self.simulation, self.post)}


def _at_once(asked: Coroutine[Any, Any, Answer]) -> Answer:
    """Of what takes no time."""
    try:
        asked.send(None)
    except StopIteration as answered:
        answer: Answer = answered.value
        return answer
    raise AssertionError("it takes time")


_LOOKS: Final[dict[str, Callable[[Player, Sequence[str]], Answer]]] = {
    "back": Player._back,
    "digest": Player._digest,
    "look": Player._look,
    "messages": Player._messages,
    "status": Player._status,
    "words": Player._words,
}
"""What changes nothing, or ends this process."""
_HANDS: Final[dict[str, tuple[Callable[[Post, int], None], str]]] = {
    "hold": (Post.hold, "held"),
    "drop": (Post.drop, "dropped"),
    "deliver": (Post.deliver, "delivered"),
}

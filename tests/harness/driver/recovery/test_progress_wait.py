"""How long a run waits for accepted work and for replicas, in virtual time. The limit for work is 10 s."""

from math import inf
from types import SimpleNamespace

import pytest

from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.events import LOAD, NEMESIS, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.recovery.progress_wait import FIRST_FRESH_ELEMENT, MAX_FRESH_REQUESTS, ProgressWait
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.world.virtual import VirtualWorld


class Application:
    """A set whose elements show after a delay. It stands in for the interpreter and the monitor too."""

    def __init__(self, *, fresh_delay_s=0, refusals=0, work_limit_s=10, follower=None, groups=()):
        self.world = VirtualWorld(0)
        self.recorder = MemoryRecorder(self.world.now)
        self.fresh_delay_s, self.refusals, self.follower = fresh_delay_s, refusals, follower
        self.shown_from, self.fresh, self.reads, self.free = {}, [], 0, [0, 1]
        self.leadership = SimpleNamespace(group_statuses=lambda: groups)
        mix = SimpleNamespace(threads_of=lambda invocation: range(2))
        self.wait = ProgressWait(
            RecoveryTerms(20, work_limit_s=work_limit_s), self.world, self, self.recorder, self, mix
        )
        self.read()

    @property
    def now_s(self):
        return self.world.now() / NS

    @property
    def samples(self):
        if self.follower is None:
            return {}
        positions = {"leader": self.now_s, "follower": self.follower(self.now_s)}
        statuses = {role: Status(role=role, applied=10 * int(at)) for role, at in positions.items()}
        return {
            role: SimpleNamespace(time=self.world.now(), replica=(role, status.position), status=status)
            for role, status in statuses.items()
        }

    def record(self, outcome=EventType.OK, **fields):
        for type in (EventType.INVOKE, outcome):
            self.recorder.record(type=type, **fields)

    def add(self, element, delay_s):
        self.shown_from[element] = self.now_s + delay_s
        self.record(process=0, f="add", key="s", value=element)

    def read(self):
        self.reads += 1
        shown = [element for element, second in self.shown_from.items() if second <= self.now_s]
        self.record(process=0, f="read", key="s", value=shown, read="eventual")

    def free_processes(self, threads):
        return self.free

    def interject(self, probe):
        if probe.f == "read":
            self.read()
            return
        self.fresh.append((probe.process, probe.value))
        if len(self.fresh) <= self.refusals:
            self.record(EventType.FAIL, process=0, f="add", key="s", value=probe.value)
        else:
            self.add(probe.value, self.fresh_delay_s)

    def after_a_fault(self, delays_s, wait=None):
        """Adds elements with these delays, injects a fault at 3 s, and returns the result and the length of a wait."""

        async def main():
            watcher = self.world.spawn(self.wait.watch(), name="watch")
            for element, delay_s in enumerate(delays_s):
                self.add(element, delay_s)
            await self.world.sleep(3)
            for action in ("begin", "end"):
                self.record(process=NEMESIS, f="kill", fault="f1", value={"action": action})
            result = await (wait or self.wait.between_faults)()
            watcher.cancel()
            return result, self.now_s - 3

        return self.world.run(main())


def about(seconds):
    return pytest.approx(seconds + 0.6, abs=0.7)  # a key is read about once per second


@pytest.mark.parametrize(
    ("delays_s", "fresh_delay_s", "advances", "waited_s"),
    [
        pytest.param([0], 0, True, 0, id="healthy"),
        pytest.param([0], 6, True, 6, id="slow"),
        pytest.param([0], inf, False, 10, id="stalled"),
        pytest.param([0, inf], 0, True, 0, id="a lost request is not awaited"),
        pytest.param([0, 3.2], inf, False, 11, id="a job that was running proves nothing"),
        pytest.param([0, 7], inf, True, 6, id="a later advance does"),
        pytest.param([0, 6, 7, 8, 9, 10], 8, True, 8, id="a shrinking backlog is awaited"),
        pytest.param([7], 4, True, 4, id="the worker is still starting"),
        pytest.param([inf], inf, True, 9, id="work may show only in the final reads"),
    ],
)
def test_the_next_fault_waits_until_work_goes_on(delays_s, fresh_delay_s, advances, waited_s):
    application = Application(fresh_delay_s=fresh_delay_s)
    assert application.after_a_fault(delays_s) == (advances, about(waited_s))
    assert len(application.fresh) == 1
    assert application.reads <= application.now_s + 2


@pytest.mark.parametrize(("rate", "waited_s"), [(0, 3), (200, 0)])
def test_a_fault_waits_for_idle_workers_only_if_the_load_is_paused(rate, waited_s):
    application = Application()

    async def after_a_burst():
        await application.wait.between_faults()
        began_s = application.now_s
        for delay_s in (1, 2, 3):
            application.add(10 + delay_s, delay_s)
        application.recorder.record(type=EventType.INFO, process=NEMESIS, f=LOAD, value={"per_second": rate})
        await application.world.sleep(0.1)
        await application.wait.between_faults()
        return application.now_s - began_s

    assert application.after_a_fault([0], after_a_burst)[0] == about(waited_s)


@pytest.mark.parametrize(("refusals", "attempts"), [(1, 2), (99, MAX_FRESH_REQUESTS)])
def test_a_refused_fresh_request_is_followed_by_one_from_another_process(refusals, attempts):
    application = Application(refusals=refusals)
    assert application.after_a_fault([0]) == (True, about(0))
    processes, elements = zip(*application.fresh, strict=True)
    assert processes[0] != processes[1]
    assert elements == tuple(range(FIRST_FRESH_ELEMENT, FIRST_FRESH_ELEMENT + attempts))


@pytest.mark.parametrize(("work_limit_s", "delays_s"), [(None, [inf]), (10, [])])
def test_nothing_is_sent_without_background_work(work_limit_s, delays_s):
    application = Application(work_limit_s=work_limit_s)
    assert application.after_a_fault(delays_s) == (True, 0)
    assert (application.fresh, application.reads) == ([], 1)


def test_nothing_is_sent_while_every_process_is_busy():
    application = Application()
    application.free = []
    application.after_a_fault([0])
    assert (application.fresh, application.reads) == ([], 1)


def test_the_backlog_is_awaited_once_after_each_fault():
    application = Application()

    async def wait_again_in_a_burst():
        await application.wait.between_faults()
        application.add("burst", 8)
        await application.world.sleep(3)
        return await application.wait.between_faults()

    assert application.after_a_fault([0], wait_again_in_a_burst) == (True, about(3))
    assert len(application.fresh) == 1


@pytest.mark.parametrize(
    ("resumes_s", "groups", "advances", "waited_s"), [(8, (), True, 5), (inf, (), False, 20), (inf, ["a"], True, 0)]
)
def test_the_next_fault_waits_for_a_replica(resumes_s, groups, advances, waited_s):
    application = Application(follower=lambda second: second if second >= resumes_s else min(second, 1), groups=groups)
    assert application.after_a_fault([]) == (advances, about(waited_s))


@pytest.mark.parametrize(("hook_s", "waited_s"), [(2, 2), (100, 10)])
def test_a_hook_is_given_up_once_work_has_stalled(hook_s, waited_s):
    application = Application()

    async def hook():
        await application.world.sleep(hook_s)

    assert application.after_a_fault([0, inf], lambda: application.wait.unless_stalled(hook)) == (None, about(waited_s))


def test_the_error_of_a_hook_is_raised():
    application = Application()

    async def hook():
        raise ValueError("from the hook")

    with pytest.raises(ValueError, match="from the hook"):
        application.after_a_fault([0], lambda: application.wait.unless_stalled(hook))

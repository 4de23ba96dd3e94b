"""Calls each of a system's operations on a healthy cluster and compares the results with what workloads expect."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import decode, encode
from raftstorm.checkers.runner import run_checkers
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.doctor import Check
from raftstorm.harness.driver.load.form_trials import FormTrials
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins import session
from raftstorm.harness.plugins.client import NULL, Invocation
from raftstorm.harness.plugins.forms import Unsupported
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Refused, Registers, System, traits
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.world import World

TIMEOUT_S: Final = 10.0
MAX_SHOWN: Final = 80
REREAD_INTERVAL_S: Final = 0.1
ANY, REFUSED, TOKEN = "any value", "a rejection", "an integer token"
"""Placeholders for an expected result. As an argument, TOKEN stands for the result of the previous step."""
MUST_SUCCEED: Final = (
    "a healthy cluster must serve this call: correct the method, or create what it needs, such as a table, in "
    "setup_cluster()"
)
REJECTED_BY_LEADER: Final = (
    'this node rejected the call as a follower: make status() return "leader" only on the node that serves, or remove '
    "this error from not_leader_errors"
)
READS: Final = ("read", "set_read", "set_contains", "counter_read", "published", "read_together", "owners")


class ExpectedCall(NamedTuple):
    method: str
    arguments: tuple[Any, ...]
    expected: Any = ANY


SCRIPTS: Final[Mapping[type, list[ExpectedCall]]] = {
    Registers: [
        ExpectedCall("read", ("r0",), None),
        ExpectedCall("write", ("r0", 1)),
        ExpectedCall("write", ("r0", 2)),
        ExpectedCall("read", ("r0",), 2),
        ExpectedCall("cas", ("r1", 1, 2), REFUSED),
        ExpectedCall("cas", ("r0", 1, 3), REFUSED),
        ExpectedCall("cas", ("r0", 2, 4)),
        ExpectedCall("read", ("r0",), 4),
    ],
    session.Sets: [
        ExpectedCall("set_read", ("set0",), []),
        ExpectedCall("set_add", ("set0", 1)),
        ExpectedCall("set_read", ("set0",), [1]),
        ExpectedCall("set_remove", ("set0", 1)),
        ExpectedCall("set_read", ("set0",), []),
        ExpectedCall("set_contains", ("set0", 1), False),
    ],
    session.Counters: [
        ExpectedCall("counter_read", ("counter0",), 0),
        ExpectedCall("counter_add", ("counter0", -2)),
        ExpectedCall("counter_read", ("counter0",), -2),
    ],
    session.Queues: [
        ExpectedCall("dequeue", ("queue0",), None),
        ExpectedCall("enqueue", ("queue0", 1)),
        ExpectedCall("dequeue", ("queue0",), 1),
        ExpectedCall("enqueue", ("queue0", 2)),
        ExpectedCall("drain", ("queue0",), [2]),
    ],
    session.Streams: [ExpectedCall("publish", ("stream0", 1)), ExpectedCall("published", ("stream0",), [1])],
    session.CommittedOffsets: [
        ExpectedCall("committed_offset", ("stream0",), None),
        ExpectedCall("commit_offset", ("stream0", 1)),
        ExpectedCall("committed_offset", ("stream0",), 1),
    ],
    session.Locks: [ExpectedCall("acquire", ("lock0",), TOKEN), ExpectedCall("release", ("lock0", TOKEN))],
    session.Leases: [ExpectedCall("acquire_for", ("lease0", 10), TOKEN), ExpectedCall("release", ("lease0", TOKEN))],
    session.RenewableLeases: [
        ExpectedCall("acquire_for", ("lease1", 10), TOKEN),
        ExpectedCall("renew_for", ("lease1", TOKEN, 10)),
    ],
    session.KeptLocks: [
        ExpectedCall("acquire_kept", ("mutex0", 10), TOKEN),
        ExpectedCall("release", ("mutex0", TOKEN)),
    ],
    session.Ids: [ExpectedCall("generate", ())],
    session.Transactions: [
        ExpectedCall("transact", ([["w", "t0", 1], ["r", "t0", None]],), [["w", "t0", 1], ["r", "t0", 1]]),
        ExpectedCall("read_together", (["t0"],), [1]),
    ],
    session.Claims: [
        ExpectedCall("claim", ("c0", 1)),
        ExpectedCall("claim", ("c0", 2), REFUSED),
        ExpectedCall("owners", ("c0",), [1]),
    ],
    session.Watches: [
        ExpectedCall("write", ("watch0", 1)),
        ExpectedCall("watch", ("watch",)),
        ExpectedCall("watch_to_newest", ("watch",)),
    ],
}
"""Each script stops at its first failure or omitted operation, because later steps depend on earlier ones."""
APPEND_SCRIPT: Final = [
    ExpectedCall("transact", ([["append", "t0", 1], ["r", "t0", None]],), [["append", "t0", 1], ["r", "t0", [1]]]),
    ExpectedCall("read_together", (["t0"],), [[1]]),
]


def _scripts(system: System) -> Mapping[type, list[ExpectedCall]]:
    """Returns the script for each protocol, adapted to what the system declares."""
    workloads = traits(system).workloads
    scripts = {**SCRIPTS, Registers: [*_optional_register_steps(system), *SCRIPTS[Registers]]}
    if "append" in workloads and "rw-register" not in workloads:  # its transactions need not be able to overwrite
        scripts[session.Transactions] = APPEND_SCRIPT
    return scripts


def _optional_register_steps(system: System) -> list[ExpectedCall]:
    steps = []
    if size := traits(system).max_value_bytes:
        steps += [ExpectedCall("write", ("rc0", "x" * size)), ExpectedCall("read", ("rc0",), "x" * size)]
    if traits(system).deletes_keys:
        steps += [
            ExpectedCall("write", ("rc1", 1)),
            ExpectedCall("delete", ("rc1",)),
            ExpectedCall("read", ("rc1",), None),
        ]
        steps.append(ExpectedCall("delete", ("rc1",)))  # the key may be missing
    return steps


async def check_operations(world: World, system: System, node: Node) -> AsyncIterator[Check]:
    for protocol, script in _scripts(system).items():
        if session.supports(system, protocol):
            with closing(system.connect(world, node, timeout_s=TIMEOUT_S, session=protocol.__name__)) as client:
                async for check in _run_script(world, system, client, script):
                    yield check
    for workload in plugins.contributed(system, "workload"):
        if hasattr(workload, "samples"):
            async for check in _try_samples(world, system, node, workload):
                yield check


async def check_forms(plan: Plan, world: World, nodes: Sequence[Node]) -> list[Check]:
    trials = FormTrials(plan, world)
    await trials.find_supported(nodes, timeout_s=0)
    found = trials.coverage
    checks = [Check("forms", None, gap.text) for gap in found.gaps()]
    if found.unsupported:
        checks.append(Check("unsupported forms", None, ", ".join(found.unsupported)))
    if accepted := trials.accepted - {*found.unsupported, *found.failing}:
        checks.append(
            Check("forms", True, f"{len(accepted)} of {found.declared} are accepted; a run checks their results")
        )
    return checks


async def check_settings(world: World, system: Any, node: Node) -> list[Check]:
    """Asks a client which faults the servers' settings cannot survive."""
    if not hasattr(traits(system).client, "settings_warnings"):
        return []
    with closing(system.connect(world, node, timeout_s=TIMEOUT_S, session="settings")) as client:
        try:
            limits = await client.call("settings_warnings")
            return [Check("settings", None, str(limit), is_warning=True) for limit in limits]
        except Exception as error:
            return [Check("settings_warnings()", False, describe_failure(error), "correct or remove this method")]


async def _try_samples(world: World, system: System, node: Node, workload: Any) -> AsyncIterator[Check]:
    """Performs a client's own operations one after another, then lets its model and checks judge the results."""
    events: list[Event] = []

    def record(invocation: Invocation, outcome: EventType, value: Any) -> None:
        fields: dict[str, Any] = {"f": invocation.f, "key": invocation.key, "read": invocation.read, "value": value}
        events.append(Event(index=len(events), time=world.now(), process=0, type=outcome, **fields))

    with closing(system.connect(world, node, timeout_s=TIMEOUT_S, session=workload.name)) as client:
        for invocation in workload.samples():
            arguments = [invocation.key] if invocation.value is None else [invocation.key, invocation.value]
            item = f"{invocation.f}({', '.join(map(repr, arguments))})"
            record(invocation, EventType.INVOKE, invocation.value)
            try:
                value = (await workload.call(client, invocation, 0)).value
            except Refused as error:
                record(invocation, EventType.FAIL, invocation.value)
                yield Check(item, True, f"was refused: {error}")
                continue
            except Exception as error:
                yield Check(item, False, describe_failure(error), _failure_hint(error))
                return
            record(invocation, EventType.OK, None if value is NULL else value)
            yield Check(item, True, f"returned {events[-1].value!r:.80}")
    for check in _check_samples(events, system, workload):
        yield check


def _check_samples(events: list[Event], system: System, workload: Any) -> Iterator[Check]:
    user_checkers = plugins.contributed(system, "checker")
    checkers = replace(workload, minimum={}).checkers(WorkloadOptions())  # a few samples need no minimum counts
    recording = Recording(decode(b"".join(map(encode, events))))  # as a run stores it
    for result in run_checkers([*checkers, *user_checkers], recording, Budget, lambda: 0.0):
        if result.verdict is not Verdict.VALID:
            found = result.anomalies[0].text if result.anomalies else result.reason or ""
            hint = "one client on a healthy cluster must pass: correct the model or the check, or what a method returns"
            yield Check(result.checker, False, found, hint)
        elif warnings := result.details.get("warnings"):
            yield Check(result.checker, None, " ".join(warnings))
        elif result.algorithm or result.checker in [checker.name for checker in user_checkers]:
            yield Check(result.checker, True, "accepts these results")


async def _run_script(world: World, system: System, client: Any, script: list[ExpectedCall]) -> AsyncIterator[Check]:
    last_result = None
    for step in script:
        if step.method in traits(system).omitted_operations:
            yield Check(step.method, None, "not implemented; workloads can run without it")
            return
        arguments = [last_result if argument == TOKEN else argument for argument in step.arguments]
        for keywords in _keywords_per_call(step.method, system):
            read_mode = keywords.get("mode")
            # A weak read may lag behind a write, for example until a worker has done its job.
            is_weak = read_mode in ("sequential", "stale", "eventual")
            deadline_ns = world.now() + (traits(system).convergence_timeout_s * 1e9 if is_weak else 0)
            call_text = _describe_call(system, step.method, _show_arguments(system, arguments, read_mode))
            try:
                last_result = await _call(client, step, arguments, keywords)
                while last_result != step.expected and world.now() < deadline_ns:
                    await world.sleep(REREAD_INTERVAL_S)
                    last_result = await _call(client, step, arguments, keywords)
            except Exception as error:
                if is_weak and isinstance(error, NotLeader):  # the key is in another shard
                    yield Check(call_text, None, f"this node does not serve it: {error}")
                    continue
                ok = None if isinstance(error, Unsupported) else False
                yield Check(call_text, ok, describe_failure(error), _failure_hint(error))
                return
            check = _check_result(call_text, last_result, step.expected)
            yield check
            if not check.ok:
                return


async def _call(client: Any, step: ExpectedCall, arguments: list[Any], keywords: Mapping[str, Any]) -> Any:
    """Returns the result, or REFUSED. Where a rejection is expected, any definite failure counts as a rejection."""
    rejection = Definite if step.expected == REFUSED else Refused
    try:
        response = await getattr(client, step.method)(*arguments, **keywords)
    except rejection:
        return REFUSED
    return response.value if response.matched else REFUSED


def _check_result(call_text: str, result: Any, expected: Any) -> Check:
    if expected == ANY:
        if result == REFUSED:
            return Check(
                call_text,
                False,
                f"returned {REFUSED}",
                "expected success: raise Refused only if the server has said no",
            )
        return Check(call_text, True, "succeeded")
    matches = isinstance(result, int) if expected == TOKEN else result == expected
    if matches:
        return Check(call_text, True, f"returned {_show(result)}")
    return Check(
        call_text, False, f"returned {_show(result)}", f"expected {_show(expected)}: {_remedy(result, expected)}"
    )


def _remedy(result: Any, expected: Any) -> str:
    """Says what to change in a method that has returned the wrong result."""
    if expected == REFUSED:
        return "return False if the condition does not hold, and change nothing"
    if result == REFUSED:
        return "raise Refused only if the server has said no"
    if expected == TOKEN or (isinstance(expected, int) and isinstance(result, str | bytes)):
        return "convert the server's response with int()"
    if not expected:
        return f"return {expected!r} if there is nothing there, and start the servers without old data"
    return "ask for the strongest consistency level, and return from an update only once the server has confirmed it"


def _failure_hint(error: Exception) -> str:
    return REJECTED_BY_LEADER if isinstance(error, NotLeader) else MUST_SUCCEED


def _describe_call(system: System, method: str, arguments: str) -> str:
    """Formats a call. If the harness builds the operation from other methods of the user's client, it names those."""
    client = traits(system).client
    if isinstance(client, type) and not hasattr(client, method):
        if method == "dequeue":
            return f"receive({arguments}) and acknowledge"
        if method == "drain":
            return f"{_describe_call(system, 'dequeue', arguments)} until empty"
        if method == "published":
            return f"poll({arguments}) to the end"
    return f"{method}({arguments})"


def _keywords_per_call(method: str, system: System) -> list[dict[str, Any]]:
    """Returns the keyword arguments for each call of a method. A read is called once in each mode."""
    if method in READS:
        return [{"mode": mode, "min_index": 0} for mode in system.read_modes]
    return [{"after": 0, "seconds": 1.0} if method == "watch" else {}]


def _show_arguments(system: System, arguments: list[Any], read_mode: str | None) -> str:
    texts = [_show_argument(argument) for argument in arguments]
    if read_mode is not None and len(system.read_modes) > 1:
        texts.append(f"mode={read_mode!r}")
    return ", ".join(texts)


def _show(value: Any) -> str:
    return str(value) if value in (REFUSED, TOKEN) else _show_argument(value)[:MAX_SHOWN]


def _show_argument(value: Any) -> str:
    return f"<{len(value):,} characters>" if isinstance(value, str) and len(value) > MAX_SHOWN else repr(value)


def describe_failure(error: Exception) -> str:
    if not isinstance(error, Definite | Indefinite):
        return plugins.describe(error)
    cause = error.__cause__
    return plugins.describe(cause) if cause is not None and plugins.raised_by_plugin(cause) else f"failed: {error}"

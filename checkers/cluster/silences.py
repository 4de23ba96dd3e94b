"""Tracks the rule of recovery: whatever worked before the faults works again after them, within the recovery limit.

The run uses `Silences` to decide what to wait for, and the checker uses it again on the stored history.

A `Service` is one thing that can work: any request, a kind of operation, or the reads of one key, each through any node
or through a particular one; or the updates of one key. A completed request is evidence about all the services that it
used. A service is *silent* from its first failed request until its next answer, and *overdue* once it has been silent
for the limit without a fault.

What a response shows depends on its class (responses.py). A redirection is an answer only for the node that gave it.
A rejection shows that the node and the cluster work, but not the operation: a probe, which runs alone on a new key,
must take effect, unless its lease may have expired. Only the operations that users define may be rejected for good.

Failed status polls start a node's silence too. A successful poll does not outweigh failed requests, because a stuck
node may well answer polls. progress.py and tolerance.py track the rule's other cases.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.damage import damaged_targets, restored_targets
from raftstorm.checkers.cluster.fault_intervals import HEAL, FaultInterval, fault_intervals
from raftstorm.checkers.cluster.node_timelines import UNAVAILABLE
from raftstorm.checkers.cluster.progress import QuietPeriods
from raftstorm.checkers.cluster.responses import CLIENT_BUG, TIMEOUTS, ResponseClass, classify, error_code
from raftstorm.checkers.cluster.standbys import Standbys, error_template
from raftstorm.checkers.cluster.tolerance import Tolerance
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, NOT_LEADER, Event, EventType
from raftstorm.checkers.faults.effects import CRASHES, Effect, effects_of
from raftstorm.checkers.operations.key_access import Key, read_keys, written_keys
from raftstorm.checkers.operations.operation import REMOVALS, Operation, is_read_only, operation
from raftstorm.checkers.operations.transaction_conditions import CONDITIONS
from raftstorm.checkers.promises import NODE_RECOVERY, RECOVERY, is_promised
from raftstorm.checkers.units import NS

NO_RECOVERY: Final = "no-recovery"
HAS_LEADER: Final = "has_leader"
STUCK_NODE: Final = "stuck-node"
"""The kinds of anomaly for an overdue service of the whole system, and of one node."""
BULK_READS: Final = ("drain", "catch-up")
"""These may outlast any timeout on a healthy system."""
REJECTIONS_IN_A_ROW: Final = 5
"""A single rejection, such as a failed comparison, proves little: even a read-only store can give one."""

MAX_USAGES: Final = 4096
"""How many usages are remembered. Workloads move from key to key, so only recent ones recur."""
_INVOKE, _TOOK_EFFECT = EventType.INVOKE, ResponseClass.TOOK_EFFECT  # looking up a member for each event is slow

Owners = Mapping[str, Callable[[Operation], bool]]
"""For the name of each workload, whether an operation belongs to it."""


class RecoveryTerms(msgspec.Struct, frozen=True):
    """What a system promises about its recovery, as stored under `recovery` in run.json."""

    limit_s: float
    assisted: bool = False
    """True if the system may need what happens only after the main phase: a hook, or a restart after a planned exit."""
    durable: bool = True
    """False if a node may be unable to rejoin after a crash."""
    work_limit_s: float | None = None
    """How long accepted work may pause (progress.py). It is None if the final reads are linearizable."""
    min_pause_s: float = 0.0
    """A pause that ended sooner than this is no stall, whatever that limit."""
    probed: bool = False
    """True if the run tried every kind of operation after its faults."""
    built_in: tuple[str, ...] = ()
    """The workloads whose probes must take effect."""
    limit_source: str = "run.json"
    failover_s: float | None = None
    failover_source: str | None = None
    """Where the system states whether it fails over. None if that was not recorded."""
    withdrawn: dict[str, str] = {}
    """The entries of what is not promised (checkers/promises.py), each with its source."""
    has_class: bool = True
    """False for a built-in system, whose user can change the limits only with options."""
    convergence_s: float | None = None
    """How long the run let nodes disagree, or serve an old snapshot. None if that was not recorded."""
    lease_s: dict[str, float] = {}
    """For each workload whose locks expire, the least time that one lasts."""


class Kind(NamedTuple):
    """A kind of operation."""

    workload: str
    name: str
    read_only: bool

    @property
    def shows_data(self) -> bool:
        return self.read_only or self.name in REMOVALS


def kind_of(workload: str, f: str, value: Any, read: str | None) -> Kind:
    read_only = is_read_only(f, value, read)
    if f == "txn":
        read_only = all(step[0] in ("r", *CONDITIONS) for step in value or ())
        return Kind(workload, "read-only transaction" if read_only else "writing transaction", read_only)
    return Kind(workload, "delete" if f == "write" and value is None else f, read_only)


_simple_kind = lru_cache(maxsize=256)(kind_of)
"""Outside a transaction, all that matters about the value is whether there is one."""


class Service(NamedTuple):
    """Something that can stop working. None stands for any node, kind or key. A key without a kind means reading it."""

    node: str | None = None
    kind: Kind | None = None
    key: str | None = None


CLUSTER: Final = Service()


@lru_cache(maxsize=4096)
def _services_without_key(node: str | None, kind: Kind) -> tuple[Service, Service]:
    return Service(node), Service(node, kind)


def _used_services(node: str | None, kind: Kind, key: Key, shown_keys: Sequence[Key]) -> Sequence[Service]:
    services: list[Service] = []
    for through in (None,) if node is None else (None, node):
        services += _services_without_key(through, kind)
        services += [Service(through, None, each) for each in shown_keys if each is not None]
    if key is not None and not kind.shows_data:
        services.append(Service(None, kind, key))
    return services


class _Answers(msgspec.Struct, gc=False):
    """What each answer of a service updates."""

    service: Service
    served_ns: int = -1
    """When the latest request that it answered was sent."""
    is_silent: bool = False
    """True while it is in `Silences._failed_requests`."""


class _Usage(msgspec.Struct, gc=False):
    """What a request uses. Many requests use the same, so it is derived once for all of them."""

    kind: Kind
    node: str | None
    services: Sequence[Service]
    answers: Sequence[_Answers]
    """Those of the services. Looking each one up for every response would double the cost of following a run."""


def _says_nothing(failure: Event) -> bool:
    code = error_code(failure.error)
    return code == CLIENT_BUG or (failure.f in BULK_READS and code in TIMEOUTS)


_empty_counter = partial(Counter.__new__, Counter)  # skips Counter.__init__, which is slow


@dataclass(slots=True)
class Silence:
    """An unbroken series of failed requests or polls. It is timed from `since_ns` to when the last one was sent."""

    since_ns: int
    until_ns: int
    first_failed_ns: int
    """This precedes `since_ns` if a fault has restarted the timing."""
    last_served_ns: int = 0
    errors: Counter[str] = field(default_factory=_empty_counter)
    """The errors of the requests since `since_ns`. It is empty if only polls failed."""
    ruled_out: Counter[str | None] = field(default_factory=_empty_counter)
    """How many of those requests have shown each node not to provide the service."""

    @property
    def length_s(self) -> float:
        return (self.until_ns - self.since_ns) / NS

    @property
    def error(self) -> str:
        """The commonest error. That of a follower counts last, since it says least."""
        return max(self.errors, key=lambda error: (error_code(error) != NOT_LEADER, self.errors[error]), default="")

    def restarted(self, time_ns: int) -> Silence:
        return Silence(time_ns, time_ns, self.first_failed_ns, self.last_served_ns)


class Silences:
    """Follows the services of the `nodes` that clients use. It must `observe` every event of a run.

    `roles` has the role of every node, also of those without clients. These invariants hold after every event:

    1. What is required is learned before the first fault. From then on, `_worked`, `_must_take_effect` and
       `_failed_under_load` do not change, so that no fault can lower what is expected of the system.
    2. A response that took effect ends the silence of every service that it used. A fault ends none.
    3. A fault restarts the timing of every silence. `_recently_failed` has those entries of `_failed_requests` that
       have failed since then, and `_silence` restarts the others when they are asked for.
    4. A silence is as long as failures prove: `since_ns <= until_ns`, and only a request or a poll that was *sent*
       during it, and failed, moves its end. Time that passes without requests makes nothing overdue.
    5. Evidence is never withdrawn: `served_ns` and `effective_ns` only grow, and `was_overdue` only gains entries."""

    def __init__(self, nodes: Sequence[str], terms: RecoveryTerms, roles: Mapping[str, str], owners: Owners) -> None:
        self._nodes, self._terms, self._owners = nodes, terms, owners
        self._roles = {**dict.fromkeys(nodes, ""), **roles}
        self.quiet = QuietPeriods()
        self.was_overdue: dict[Service, Silence] = {}
        """The first silence of each service that reached the limit and is over, perhaps cured by the next fault."""
        self.is_sharded = False
        self.effective_ns: dict[Kind, int] = {}
        """When the latest request of each kind that took effect was sent."""
        self._polled_roles: dict[str, str | None] = {}
        self._standbys = Standbys(self._polled_roles)
        self._invocations: dict[int | str, Event] = {}
        self.tolerance = Tolerance(
            nodes,
            self._roles,
            self._polled_roles,
            self._invocations.values(),
            terms.failover_s,
            terms.limit_s,
            terms.withdrawn,
        )
        self._harmful = {Effect.DAMAGES_FILES} if terms.durable else {Effect.DAMAGES_FILES, *CRASHES}
        self._nemesis: dict[str | None, list[Event]] = {}
        """By fault id. A fault that cannot have destroyed data is dropped when it has been healed."""
        self._first_fault_ns = inf
        self._workload_of_key: dict[str | None, str] = {}
        self.kinds: set[Kind] = set()
        self._keys_of_load: set[str] = set()
        self._worked: dict[Service, None] = {}
        """The services that worked before the first fault, except for those of keys."""
        self._must_take_effect: set[Kind] = set()
        self._full_keys: dict[Service, str] = {}
        """The keys whose updates began to fail while no fault was active, as at a quota, with the error's template."""
        self._failed_under_load: set[Service] = set()
        self._up_before_faults: set[str] = set()
        self._first_written_ns: dict[str | None, int] = {}
        self._answers: dict[Service, _Answers] = {}
        self._usages: dict[Hashable, _Usage] = {}
        self._leased_ns: dict[tuple[str | None, str], float] = {}
        """By key and token, when a probe asked for its lease. It is infinite after a release or a failed renewal."""
        self._rejections: Counter[Service] = Counter()
        self._failed_requests: dict[Service, Silence] = {}
        self._recently_failed: dict[Service, Silence] = {}
        """Those with a failure since `_restart_ns`. Retired keys stay silent for good, so `restart` skips the rest."""
        self._restart_ns = 0
        self._failed_polls: dict[Service, Silence] = {}

    # What must work, and what does not.

    def is_required(self, service: Service) -> bool:
        return self._is_promised(service) and self._has_worked(service)

    def _is_promised(self, service: Service) -> bool:
        return is_promised(self._terms.withdrawn, NODE_RECOVERY if service.node else RECOVERY, service.node)

    def _counts(self, service: Service, silence: Silence) -> bool:
        """If the whole system need not recover, a node is not blamed for what no other node serves either."""
        whole = service._replace(node=None)
        is_shared = RECOVERY in self._terms.withdrawn and not self.has_served(whole, silence.since_ns)
        return self.is_required(service) and not is_shared

    def _has_worked(self, service: Service) -> bool:
        if service.key is not None:
            if service.kind and self._is_full(service):
                return False
            return service.key in self._first_written_ns and any(map(self._serves_any_key, self._wholes(service)))
        if service.node is None or service.kind is None:
            return service in self._worked
        # A former primary may reject writes, so only what all nodes of a role served is required of each.
        peers = [node for node in self._nodes if self._roles[node] == self._roles[service.node]]
        return all((node, service.kind, None) in self._worked for node in peers)

    def _is_full(self, update: Service) -> bool:
        """Returns whether the updates of a key fail with an error that needs no fault."""
        silence = self._recently_failed.get(update)  # its commonest error may be that of the standbys
        return silence is not None and any(error_template(each) in self._full_keys.values() for each in silence.errors)

    def _wholes(self, of_key: Service) -> list[Service]:
        """Returns the services that do for any key what this one does for its own."""
        if of_key.kind is not None:
            return [Service(of_key.node, of_key.kind)]
        kinds = [kind for kind in self.kinds if kind.shows_data and kind.workload == self.workload_of(of_key)]
        return [Service(of_key.node, kind) for kind in kinds]

    def _serves_any_key(self, service: Service) -> bool:
        """A node that failed some of the load even before the faults may hold only some of the keys."""
        return self.is_required(service) and service not in self._failed_under_load

    def workload_of(self, service: Service) -> str | None:
        if service.kind is not None:
            return service.kind.workload
        return None if service.key is None else self._workload_of_key.get(service.key)

    def has_served(self, service: Service, since_ns: int) -> bool:
        return self._answers_of(service).served_ns >= since_ns

    def _answers_of(self, service: Service) -> _Answers:
        answers = self._answers.get(service)
        if answers is None:
            answers = self._answers[service] = _Answers(service)
        return answers

    def _new_silence(self, service: Service, time_ns: int) -> Silence:
        return Silence(time_ns, time_ns, time_ns, max(0, self._answers_of(service).served_ns))

    def unproven(self, since_ns: int) -> list[Service]:
        """Returns the services that worked before the faults, but have answered no request sent since this time."""
        return [each for each in self._worked if not self.has_served(each, since_ns) and self.is_required(each)]

    def _silence(self, service: Service) -> Silence | None:
        silence = self._failed_requests.get(service)
        return silence if silence is None or service in self._recently_failed else silence.restarted(self._restart_ns)

    def current(self, of_keys: Iterable[Service] | None = None) -> dict[Service, Silence]:
        """Returns the silences of the required services. Call it only between faults.

        `of_keys` limits those of keys that have not failed since the last fault, of which a long run has many."""
        # Polls count only if every node answered them at first: a standby may report no status although it is healthy.
        silences = dict(self._failed_polls) if self._up_before_faults.issuperset(self._nodes) else {}
        for service in self._failed_requests if of_keys is None else (*self._worked, *self._recently_failed, *of_keys):
            if (silence := self._silence(service)) and self._counts(service, silence):
                last_failed_poll_ns = silences[service].until_ns if service in silences else 0
                silences[service] = replace(silence, until_ns=max(silence.until_ns, last_failed_poll_ns))
        return silences

    @property
    def is_any_overdue(self) -> bool:
        return bool(self.overdue())

    def overdue(self) -> list[Service]:
        return [each for each, silence in self.current(()).items() if silence.length_s >= self._terms.limit_s]

    def excuse(self, service: Service, time_ns: float = inf) -> str | None:
        """Returns why a service need not work at this time: a fault has destroyed data that it may depend on."""
        is_key = service.key is not None and service.node is None
        damaged = self.damaged_nodes(self._first_written_ns.get(service.key, 0) if is_key else 0, time_ns)
        if service.node is not None:
            damaged &= {service.node}
        elif service.key is None and self._terms.durable and not self.is_sharded:
            kinds = [service.kind] if service.kind else self.kinds
            servers = [{node for node in self._nodes if Service(node, kind) in self._worked} for kind in kinds]
            roles = [{node for node in self._roles if self._roles[node] == role} for role in self._roles.values()]
            if all(2 * len(damaged & nodes) < len(nodes) for nodes in [*servers, *roles] if nodes):
                return None  # the intact nodes are a majority everywhere
        return f"a fault may have destroyed data on {', '.join(sorted(damaged))}" if damaged else None

    @property
    def failover_excuse(self) -> str:
        """Why the loss of a node may stop writes although failover is promised."""
        if self.is_sharded:
            return "the system has replication groups"
        return "a fault may have destroyed a node's data" if self.damaged_nodes(0, inf) else ""

    def damaged_nodes(self, from_ns: int, until_ns: float) -> set[str]:
        """Returns the nodes that may have lost synced data to a fault in this period."""
        events = [event for own in self._nemesis.values() for event in own if event.time <= until_ns]
        events.sort(key=lambda event: (event.time, event.index))
        if not self._terms.durable and any(event.f == FINAL_RESTART for event in events):
            return set(self._roles)
        faults = [fault for fault in fault_intervals(events, FaultInterval) if fault.in_force]
        harmed = [fault for fault in faults if fault.effects & self._harmful and fault.until_ns >= from_ns]
        return {node for fault in harmed for node in self._harmed_by(fault)}

    def _harmed_by(self, fault: FaultInterval) -> set[str]:
        if self._terms.durable:
            return damaged_targets(fault) - restored_targets(fault)
        return set(fault.names("targets"))

    # Gathering the evidence.

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self._observe_nemesis(event)
        elif event.type is _INVOKE:
            self._invocations[event.process] = event
        elif invoke := self._invocations.pop(event.process, None):
            self._observe_completion(invoke, event)

    def observe_poll(self, node: str, time_ns: int, role: str | None) -> None:
        if node not in self._nodes:
            return
        self._polled_roles[node] = role
        service, is_up = Service(node), role not in (None, UNAVAILABLE)
        if is_up:
            self._failed_polls.pop(service, None)
        elif self._is_promised(service) and not self.has_served(service, time_ns):
            silence = self._failed_polls.setdefault(service, self._new_silence(service, time_ns))
            silence.until_ns = max(silence.until_ns, time_ns)
        if time_ns < self._first_fault_ns:
            if is_up:
                self._up_before_faults.add(node)
            else:
                self._up_before_faults.discard(node)

    def restart(self, time_ns: int) -> None:
        """Restarts the timing of all silences, because a fault or a hook has just acted on the nodes."""
        for service, silence in sorted(self._recently_failed.items(), key=lambda item: item[1].first_failed_ns):
            self._keep_if_overdue(service, silence)
        self._rejections.clear()
        self._recently_failed, self._restart_ns = {}, time_ns
        self._failed_polls = {service: silence.restarted(time_ns) for service, silence in self._failed_polls.items()}

    def kind(self, invoke: Event) -> Kind:
        workload = None if invoke.key is None else self._workload_of_key.get(invoke.key)
        if workload is None:
            workload = next((name for name, owns in self._owners.items() if owns(operation(invoke, None))), "")
            self._workload_of_key.update(dict.fromkeys([invoke.key, *written_keys(invoke)], workload))
        if invoke.f == "txn":
            return kind_of(workload, invoke.f, invoke.value, invoke.read)
        return _simple_kind(workload, invoke.f, None if invoke.value is None else True, invoke.read)

    def classify(self, kind: Kind, response: Event) -> ResponseClass:
        """Refines a response's class by what the run has shown about its node and its kind of operation."""
        found = classify(response)
        is_alone_on_new_key = response.probe and response.key not in self._keys_of_load
        if found is ResponseClass.REJECTED and is_alone_on_new_key and kind in self._must_take_effect:
            leased_ns = self._leased_ns.get((response.key, str(response.value)), inf)
            expiry_ns = leased_ns + self._terms.lease_s.get(kind.workload, inf) * NS
            has_expired = error_code(response.error) == "not-held" and response.time > expiry_ns
            return ResponseClass.TOOK_EFFECT if has_expired else ResponseClass.FAILED
        is_error_after_faults = found is ResponseClass.FAILED and response.time >= self._first_fault_ns
        if is_error_after_faults and self._standbys.is_redirection(kind, response):
            return ResponseClass.REDIRECTED
        return found

    def _observe_nemesis(self, event: Event) -> None:
        if event.fault is not None or event.f in (HEAL, FINAL_RESTART):
            self._nemesis.setdefault(event.fault, []).append(event)
        for fault in fault_intervals(self._nemesis.get(event.fault, ()), FaultInterval):
            is_harmless = not any(effects_of(each) & self._harmful for each in fault.recorded)
            if is_harmless and (fault.lifted or not fault.in_force):
                del self._nemesis[fault.id]
        if event.f == HEAL or self.quiet.is_disturbance(event):
            self._first_fault_ns = min(self._first_fault_ns, event.time)
        if self.quiet.is_disturbance(event):
            self.restart(event.time)
            awaits_help = self._terms.assisted and self._failed_polls  # such a node is away too
            self.tolerance.observe_fault(event, None if awaits_help else self.quiet.since_ns)
            self.quiet.observe(event)

    def _observe_completion(self, invoke: Event, event: Event) -> None:
        if event.error and _says_nothing(event):
            self.kind(invoke)  # which notes the workload of its keys
            return
        usage = self._usage(invoke, event)
        kind, services = usage.kind, usage.services
        is_before_faults, found = event.time < self._first_fault_ns, classify(event)
        if is_before_faults or found is not _TOOK_EFFECT:
            self._standbys.observe(kind, event, is_before_faults=is_before_faults)
        if found is not _TOOK_EFFECT:
            found = self.classify(kind, event)
        if kind.workload in self._terms.lease_s:
            self._observe_lease(invoke, event)
        if not kind.read_only:
            self.tolerance.observe_write(invoke, event)
        if found is _TOOK_EFFECT:
            self._record_effect(kind, invoke, event)
            self._record_answer(services, event)
            self._end_silences(usage.answers, invoke.time)
        elif found is ResponseClass.REJECTED:
            if kind in self._must_take_effect and not is_before_faults:
                services = [each for each in services if each.kind is None or each.key is not None]
            self._record_rejection(services, invoke, event)
        else:
            self._observe_error(services, kind, invoke, event, is_standby=found is ResponseClass.REDIRECTED)
            return
        if usage.node is not None and usage.node != event.node:
            # A redirection is an answer too, but leaves failed polls in force.
            of_redirector = [Service(event.node, each.kind, each.key) for each in services if each.node]
            self._end_silences(map(self._answers_of, of_redirector), invoke.time)

    def _usage(self, invoke: Event, event: Event) -> _Usage:
        target = event.served_by or event.node
        if invoke.f == "txn":  # its steps decide
            return self._new_usage(invoke, event, target)
        request = invoke.f, invoke.key, invoke.read, invoke.value is None, event.probe, target
        usage = self._usages.get(request)
        if usage is None:
            if len(self._usages) == MAX_USAGES:
                self._usages.clear()
            usage = self._usages[request] = self._new_usage(invoke, event, target)
        return usage

    def _new_usage(self, invoke: Event, event: Event, target: str | None) -> _Usage:
        kind = self.kind(invoke)
        self.kinds.add(kind)
        if not (event.probe or kind.read_only or event.f in REMOVALS) and event.key is not None:
            self._keys_of_load.add(event.key)
        # A request to another service, such as a pipeline's sink, says nothing about the client's own node.
        node = target if target in self._nodes else None
        shown_keys = (event.key,) if event.f in REMOVALS else read_keys(invoke)
        services = _used_services(node, kind, event.key, shown_keys)
        return _Usage(kind, node, services, [*map(self._answers_of, services)])

    def _observe_lease(self, invoke: Event, event: Event) -> None:
        if event.probe:
            lease = event.key, str(event.value if event.f == "acquire" else invoke.value)
            self._leased_ns[lease] = invoke.time if event.type is EventType.OK and event.f != "release" else inf

    def _record_effect(self, kind: Kind, invoke: Event, event: Event) -> None:
        if invoke.time > self.effective_ns.get(kind, -1):
            self.effective_ns[kind] = invoke.time
        if event.time < self._first_fault_ns and kind.workload in self._terms.built_in:
            self._must_take_effect.add(kind)
        if not kind.read_only:
            if self._full_keys:
                self._full_keys.pop(Service(kind=kind, key=event.key), None)
            for key in written_keys(event):
                self._first_written_ns.setdefault(key, invoke.time)

    def _observe_error(
        self, services: Sequence[Service], kind: Kind, invoke: Event, event: Event, *, is_standby: bool
    ) -> None:
        is_before_faults, update = event.time < self._first_fault_ns, Service(kind=kind, key=event.key)
        if is_before_faults and event.node is not None and not invoke.probe:
            self._failed_under_load.add(Service(event.node, kind))
        if event.type is EventType.FAIL and event.key is not None and update in services and not is_standby:
            template, quiet_ns = error_template(event.error), self.quiet.since_ns
            if self._full_keys.get(update) == template and not invoke.probe:
                services = [each for each in services if each.kind is None or each == update]
            elif quiet_ns is not None and all(self.has_served(each, quiet_ns) for each in services):
                self._full_keys[update] = template
        # An error of the primary, unlike that of a standby or of one of several equals, leaves no other node to try.
        is_primary = not is_standby and not self._has_worked(Service(event.node, kind))
        for service in services:
            if is_standby and service.node is not None and not (is_before_faults and service.kind):
                self._record_rejection([service], invoke, event)
                continue
            if not is_standby:
                self._rejections.pop(service, None)
            self._record_failure(service, invoke, event, self._nodes if is_primary or service.node else [event.node])

    def _record_answer(self, services: Sequence[Service], event: Event) -> None:
        if event.time < self._first_fault_ns:
            for service in services:
                if service.key is None:
                    self._worked[service] = None
        if self._failed_polls:
            self._failed_polls.pop(Service(event.served_by or event.node), None)

    def _record_rejection(self, services: Sequence[Service], invoke: Event, event: Event) -> None:
        self._record_answer(services, event)
        self._rejections.update(services)
        working = [each for each in services if not each.kind or self._rejections[each] >= REJECTIONS_IN_A_ROW]
        self._end_silences(map(self._answers_of, working), invoke.time)

    def _record_failure(self, service: Service, invoke: Event, event: Event, ruled_out: Sequence[str | None]) -> None:
        silence = self._silence(service)
        max_pause_ns = self._terms.limit_s * NS / 2 + 3 * (event.time - invoke.time)  # probes wait for each other
        if silence is None:
            silence = self._new_silence(service, event.time)
        elif (service.kind or service.key) and invoke.time - silence.until_ns > max_pause_ns:
            # Nobody tried for a long time, and no poll follows this service, so it may have worked meanwhile.
            self._keep_if_overdue(service, silence)
            silence = silence.restarted(event.time)
        if service.node and RECOVERY in self._terms.withdrawn and not self._counts(service, silence):
            silence = silence.restarted(invoke.time)  # its time begins once another node serves
        self._failed_requests[service] = self._recently_failed[service] = silence
        self._answers_of(service).is_silent = True
        # A request that was sent before the silence began does not extend it: others may have been served since.
        if invoke.time >= silence.since_ns:
            silence.until_ns = max(silence.until_ns, invoke.time)
            silence.errors[event.error or ("mismatch" if event.type is EventType.OK else "no response")] += 1
            for node in ruled_out:
                silence.ruled_out[node] = silence.ruled_out.get(node, 0) + 1  # a miss would call Python code

    def _end_silences(self, of_services: Iterable[_Answers], sent_ns: int) -> None:
        for answers in of_services:
            if sent_ns > answers.served_ns:
                answers.served_ns = sent_ns
            if answers.is_silent:
                answers.is_silent = False
                del self._failed_requests[answers.service]
                if answers.service in self._recently_failed:
                    self._keep_if_overdue(answers.service, self._recently_failed.pop(answers.service))

    def _keep_if_overdue(self, service: Service, silence: Silence) -> None:
        """A silence of the cluster or of a node is not kept, since it may span a pause of the load. Its parts are."""
        is_timed = self.quiet.since_ns is not None and not self._terms.assisted and (service.kind or service.key)
        if is_timed and silence.length_s >= self._terms.limit_s and self._counts(service, silence):
            self.was_overdue.setdefault(service, silence)

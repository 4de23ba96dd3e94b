"""The candidates that the shrinker tries first, because they are likely to fail, and are much smaller than the run."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from itertools import islice
from math import ceil
from typing import Final

from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.schedules.passes import with_details
from raftstorm.harness.shrink.real.candidate import (
    Candidate,
    schedule_of,
    some_faults,
    up_to_failure,
    variations,
    whole_run,
    whole_timeline,
    with_faults,
    without_faults,
)
from raftstorm.harness.shrink.real.episodes import backgrounds_of, outage_alone
from raftstorm.harness.shrink.real.lengths import filling, repeated, with_ample_time
from raftstorm.harness.shrink.real.recording import Part, Recording, ids_of

GUESS_ROUNDS: Final = 3
"""How often the guesses are tried before the shrinker gives up."""


def list_guesses(recording: Recording, attempt_s: float) -> list[Candidate]:
    """The first guesses of episodes repeat them for about `attempt_s`. Each further round doubles that."""
    if recording.episodes.steps:
        return list(_episode_guesses(recording, attempt_s))
    return list(dict.fromkeys(_timeline_guesses(recording))) * GUESS_ROUNDS


# Guesses from episodes. They grow, because one episode may prepare the failure in another.


def _episode_guesses(recording: Recording, attempt_s: float) -> Iterator[Candidate]:
    whole = whole_run(recording)
    backgrounds = frozenset(fault.id for fault in backgrounds_of(whole.script))
    suspects = [part for part in recording.suspect_parts(whole.script) if not part <= backgrounds]

    def played_for(seconds: float, *parts: Part) -> Candidate:
        return filling(with_faults(whole, frozenset().union(*parts), recording), seconds)

    if deciding := recording.deciding_episodes():
        yield replace(played_for(attempt_s, *map(ids_of, deciding[:2])), final_restart=False)
    if not recording.needs_faults:
        yield without_faults(recording)
    varied = []
    if alone := _related_fault_alone(recording, suspects[0]):
        # Starting a cluster costs more than repeating a fault. The repetitions that are not needed are cut later.
        varied = [
            replace(each, repeats=ceil(attempt_s / schedule_of(each, recording).time_limit_s))
            for each in variations(alone, recording)
        ]
        yield alone
        yield from varied[:1]
    if backgrounds:  # if the likeliest episode fails without them, no later attempts are needed to remove them
        yield played_for(attempt_s, suspects[0])
    for round_number in range(GUESS_ROUNDS):
        seconds = attempt_s * 2**round_number
        likeliest = played_for(seconds, suspects[0], backgrounds)
        for substitute in recording.substitute_episodes():
            yield filling(_playing(likeliest, substitute), seconds)
        if recording.other_workloads:
            yield replace(likeliest, removed=recording.other_workloads)
        yield likeliest
        if round_number == 0:
            yield from varied[1:]
        yield played_for(seconds, *suspects[:2], backgrounds)
        if round_number > 0:  # the first round is too short to repeat so many episodes often
            yield played_for(seconds, *suspects[:4], backgrounds)
        yield whole if round_number else up_to_failure(recording)


def _playing(candidate: Candidate, substitute: Episode) -> Candidate:
    """Replaces a candidate's only episode."""
    return replace(candidate, script=candidate.script.with_episodes([substitute]))


def _related_fault_alone(recording: Recording, likeliest: Part) -> Candidate | None:
    """Returns the likeliest cause, played once with only the failing workload. A trigger keeps its episode."""
    related = recording.in_episodes(recording.related_ids[:1])
    if not related:
        return None
    [(episode, fault)] = related
    once = replace(with_faults(whole_run(recording), likeliest, recording), removed=recording.other_workloads)
    if outage := outage_alone(episode, fault, recording.lasted_s(fault), recording.effects):
        return _playing(once, outage)
    return once if fault.trigger_steps else with_faults(once, {fault.id}, recording)


# Guesses from a timeline. Without a related fault, they begin with the run's own.


def _timeline_guesses(recording: Recording) -> Iterator[Candidate]:
    suspects = _distinct_suspects(recording)
    single_faults = [some_faults(recording, [each]) for each in suspects[:3]]
    if suspects and recording.related_ids:
        yield from _guesses_from_related_faults(recording, suspects[0])
    yield up_to_failure(recording)
    yield from (_pinned(guess, recording) for guess in single_faults if guess.fault_ids & recording.pinned.keys())
    yield from (with_ample_time(guess, recording) for guess in single_faults)
    if not recording.needs_faults:
        yield without_faults(recording)
    if single_faults:
        yield replace(single_faults[0], final_restart=recording.final_restart)
        yield some_faults(recording, suspects[:2])
        yield repeated(single_faults[0])
    yield whole_timeline(recording)
    yield whole_timeline(recording, by_name=True)  # the failure may depend on a particular node


def _guesses_from_related_faults(recording: Recording, likeliest: str) -> Iterator[Candidate]:
    is_final_restart = not recording.related_ids[0]

    def only(ids: Collection[str]) -> Candidate:
        restarts = is_final_restart and recording.final_restart
        return replace(some_faults(recording, ids), removed=recording.other_workloads, final_restart=restarts)

    alone = only([] if is_final_restart else [likeliest])
    yield alone
    yield _pinned(alone, recording)
    yield from islice(variations(alone, recording), 1)
    # What was active at the same time may have prepared the fault, as a pause causes the election that it hits.
    own = [span for span in recording.spans if span.fault.id in alone.fault_ids]
    overlapping = [
        span.fault.id
        for span in recording.spans
        if any(span.at_s <= each.until_s and each.at_s <= span.until_s for each in own)
    ]
    yield only(overlapping)
    related = recording.suspects()[: len({*map(scripted_id, recording.related_ids)})]
    yield only([fault.id for fault in related])
    yield from variations(alone, recording)


def _distinct_suspects(recording: Recording) -> list[str]:
    """Returns the ids of the faults, likeliest first, with only one for each kind of fault and its targets."""
    likeliest: dict[str, str] = {}
    for fault in recording.suspects():
        details = recording.timeline.roles_without_leader.get(fault.id, fault.exact)
        likeliest.setdefault(repr((fault.kind, details)), fault.id)
    return list(likeliest.values())


def _pinned(candidate: Candidate, recording: Recording) -> Candidate:
    return replace(candidate, script=with_details(candidate.script, recording.pinned))


def is_pinned(candidate: Candidate, recording: Recording) -> bool:
    return any(fault.exact in recording.pinned.values() for fault in candidate.script.faults)

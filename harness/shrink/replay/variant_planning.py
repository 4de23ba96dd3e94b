"""Plans the search for a simulated failure (variant_search.py): the test, the new node, and the recorded node."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from raftstorm.harness import node_loader
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.options.experiment import BOOKKEEPING_OPTIONS, Experiment
from raftstorm.harness.provenance.fingerprint import SETTINGS
from raftstorm.harness.provenance.node_copies import digest_of_node, restore_copy
from raftstorm.harness.shrink.replay.open_ended import open_ended_plan
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.harness.shrink.replay.variant_search import Variants, VariantSearch
from raftstorm.results.analysis.same_failure import failures_in, restore_groups
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.untrusted_values import mapping

_OF_THE_NODE: Final = frozenset({"node-source", "node-command", *SETTINGS})
"""The options in which the control differs from the replay."""


def plan_search(folder: RunFolder, overrides: Mapping[str, Any], scratch: Path) -> VariantSearch:
    """Seeks the run's unexpected failures, or else its expected ones. The recorded node is unpacked in `scratch`."""
    recorded = restore_groups(failures_in(folder.stored_verdict()))
    failures = [group for group in recorded if not group.primary.pattern] or recorded
    replay, _ = plan_replay(folder, overrides, scratch, for_variants=True)
    try:
        new = open_ended_plan(folder, replay, overrides)
    except RaftstormError as error:
        obstacle = f"only random faults can confirm a fix, and they cannot run: {str(error).rstrip('.')}"
        return VariantSearch(failures, Variants(replay), None, [], obstacle)
    as_recorded = None if new is replay else Variants(replay)
    create_search = partial(VariantSearch, failures, Variants(new), as_recorded=as_recorded)
    options = {name: value for name, value in overrides.items() if name not in _OF_THE_NODE}
    options |= _recorded_source(folder, replay.experiment, scratch / "recorded-node")
    try:
        recording, _ = plan_replay(folder, options, scratch, for_variants=True)
        control = open_ended_plan(folder, recording, options)
        node_loader.check(control.experiment)
    except RaftstormError as error:
        obstacle = f"the recorded node cannot run, so the failure's rate is unknown: {str(error).rstrip('.')}"
        return create_search(None, ["the node"], obstacle)
    if changes := _changes(recording.experiment, replay.experiment):
        return create_search(Variants(control), changes)
    if changed := sorted(overrides.keys() - {*_OF_THE_NODE, *BOOKKEEPING_OPTIONS} | overrides.keys() & {"seed"}):
        obstacle = f"--{changed[0]} has changed the test, and no change of the node was detected"
        return create_search(None, [], obstacle, is_futile=True)
    return create_search(None, [], _why_no_control(replay.experiment))


def _recorded_source(folder: RunFolder, new: Experiment, target: Path) -> dict[str, str]:
    """Returns the option that names the recorded node's files, if they are known to be somewhere."""
    digest = str(mapping(folder.run().get("simulation")).get("node_digest", ""))
    if new.node_source and digest_of_node(Path(new.node_source)) == digest:
        return {"node-source": new.node_source}
    return {"node-source": str(target)} if restore_copy(digest, target) else {}


def _changes(control: Experiment, new: Experiment) -> list[str]:
    before, now = control.stored_options(), new.stored_options()
    changed = {name for name in _OF_THE_NODE if before.get(name) != now.get(name)}
    changes = []
    if changed - {*SETTINGS}:
        changes.append("the node")
    if changed & {*SETTINGS}:
        changes.append("a setting")
    return changes


def _why_no_control(experiment: Experiment) -> str:
    reason = "the simulation differs, and there is no other version of the node to compare this one with"
    if experiment.node_command:
        return f"{reason}. Keep the program that failed in its place, and give the new one to --node-command"
    if experiment.node_source:
        return f"{reason}. Run the version that failed on this machine once, so that raftstorm has a copy of it"
    return reason

"""`raftstorm replay`: runs a recorded test again and reports whether its failure came back."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any, Final

import click

from raftstorm.harness.backends.scratch import scratch_directory
from raftstorm.harness.cli.batch_options import require_positive
from raftstorm.harness.cli.options import debug_option, json_option, verbose_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.cli.run import RunSession, command_again
from raftstorm.harness.cli.run_options import RunCommand, given_options, run_options
from raftstorm.harness.options.experiment import OPTIONS
from raftstorm.harness.shrink.replay.baselines import baselines_of
from raftstorm.harness.shrink.replay.comparison import compare_replays
from raftstorm.harness.shrink.replay.locate import locate_run
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.harness.shrink.replay.variant_planning import plan_search
from raftstorm.results.storage.store import DEFAULT_ROOT

_OWN_OPTIONS: Final = {"name", "results", "keep"}
"""These belong to the new run, and are never taken from the recording."""
_OVERRIDES: Final = OPTIONS.keys() - {*_OWN_OPTIONS, "runs", "interactive", "idle-timeout", "opens"}
"""These replace a recorded option. They are hidden from --help, because their usual defaults do not apply here."""


@click.command(cls=RunCommand)
@click.argument("reference", metavar="RUN", default="latest")
@click.option("--runs", type=int, help="Replay exactly this many times.  [default: until there is an answer]")
@click.option("--jobs", type=int, help="The most clusters at once.  [default: as many as there is CPU for]")
@run_options(_OWN_OPTIONS)
@run_options(_OVERRIDES, hidden=True)
@verbose_option
@json_option
@debug_option
def replay(reference: str, jobs: int | None, verbose: bool, as_json: bool, **flags: Any) -> None:
    """Run a recorded test again, and report whether the same failure came back.

    RUN is a run name, a run directory, or a CI artifact (directory, zip or tar). A simulated run is reproduced exactly.
    On real nodes the recorded faults are injected again. After a change, it runs until it can say that the failure
    still occurs, that it is gone, or why nothing was shown. Options of `raftstorm run` override the recording:

    \b
    raftstorm replay RUN --node-source ../fixed   verify a fix
    raftstorm replay RUN --bug none               remove a recorded option
    raftstorm replay RUN --cluster local          use another backend

    A run from elsewhere needs the options that name code, images or hosts again, such as --system. The exit code is
    that of the new verdict, but 0 if a failure is gone, and 2 if nothing was shown.
    """
    require_positive(jobs=jobs)
    overrides = given_options(flags)
    with scratch_directory() as scratch:
        source = locate_run(reference, Path(overrides.get("results", DEFAULT_ROOT)), scratch)
        recorded_run, recorded_verdict = source.folder.info(), source.folder.verdict() or {}
        planner = partial(plan_replay, source.folder, scratch=scratch)
        plan, notice = planner(overrides)
        baselines = [] if plan.backend.simulated else baselines_of(source.folder)
        echo(f"replaying {source.path}\n{notice}".strip(), err=True)
        session = RunSession(plan, planner, overrides, baselines, as_json=as_json, verbose=verbose, jobs=jobs)
        verdicts = session.execute()
        scheduled_faults = len(plan.script.faults) if plan.script else 0
        compare = partial(compare_replays, str(source.path), recorded_run, recorded_verdict)
        comparison = compare(verdicts, scheduled_faults)
        if plan.backend.simulated and comparison.needs_search:
            verdicts = session.search_variants(plan_search(source.folder, overrides, scratch))
            comparison = compare(verdicts, scheduled_faults)
    session.finish(comparison, command_again("replay", source.path, overrides) + (f" --jobs {jobs}" if jobs else ""))

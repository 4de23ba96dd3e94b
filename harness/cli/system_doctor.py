"""`raftstorm doctor --system`: print what works and what to fix in a system under test."""

from __future__ import annotations

import asyncio
import json
import secrets
import shutil
import signal
import textwrap
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from rich.console import Console

from raftstorm.harness.backends.compose.backend import ComposeBackend
from raftstorm.harness.backends.compose.images import dockerignore_advice
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.topology_table import format_topology
from raftstorm.harness.doctor import Check
from raftstorm.harness.doctor.cluster import diagnose
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.run.progress import PlainDisplay, Progress
from raftstorm.harness.run.real.log_collection import capture_client_log
from raftstorm.harness.run.restarts import with_restarts
from raftstorm.results.storage.untrusted_values import plain

LABELS: Final = {True: "ok", False: "FAILED", None: "skipped"}


def check_system(options: Mapping[str, Any], *, as_json: bool) -> bool:
    """Checks the system that these `raftstorm run` options select, and returns True if no check failed."""
    plan, _ = prepare_plan({"nemesis": "all", **options})
    if plan.experiment.simulated:
        raise BadInput("doctor checks real nodes, so it does not support --cluster sim: use docker, local or ssh.")
    checks: list[Check] = []

    def report(check: Check) -> None:
        checks.append(check if check.ok is False else check._replace(hint=""))
        if not check.unsupported_fault:
            echo(_format(checks[-1]), err=as_json)

    display = PlainDisplay(Progress(), Console(stderr=True))

    async def attempt(plan: Plan) -> Plan:
        task = asyncio.ensure_future(diagnose(plan, f"doctor-{secrets.token_hex(4)}", display, report))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        return await task

    table = format_topology(plan.topology, plan.backend.other_services())
    echo(table + "\n", err=as_json)
    images = "; missing images are built first" if isinstance(plan.backend, ComposeBackend) else ""
    echo(f"Starting {', '.join(plan.node_names)}{images}.", err=True)
    with TemporaryDirectory() as directory, capture_client_log(Path(directory)):
        try:
            deployed = with_restarts(lambda plan: asyncio.run(attempt(plan)), plan, display.echo)
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None
    if names := ", ".join(filter(None, (check.unsupported_fault for check in checks))):
        echo(_format(Check("unsupported faults", None, f"{names} (--json says why)")), err=as_json)
    failed = sum(check.ok is False for check in checks)
    guessed = plan.backend.has_guesses and "(guess)" in table
    if deployed.facts.correction or (guessed and not failed):
        echo(_describe_observed(deployed), err=as_json)
    if isinstance(plan.backend, ComposeBackend):
        for advice in dockerignore_advice(plan.backend.project):
            echo(f"\n{advice}", err=as_json)
    workloads = ", ".join(plan.experiment.workload)
    echo(f"\n{failed} of {len(checks)} checks failed." if failed else f"\nReady to run: {workloads}.", err=as_json)
    if as_json:
        services = deployed.experiment.services
        echo_json({"ok": not failed, "checks": [check._asdict() for check in checks], "services": services})
    return not failed


def _describe_observed(plan: Plan) -> str:
    correction = plan.facts.correction
    line = f"services = {json.dumps(plan.experiment.services)}"
    if correction is None or not correction.changes:
        return f"\nThe stack works as guessed. To settle that, put this in raftstorm.toml:\n  {line}"
    others = {name: correction.left_out[name].removesuffix(" (guess)") for name in plan.backend.other_services()}
    advice = "Until this is in raftstorm.toml, each run starts the stack twice to find it out:"
    return f"\nAs observed:\n{format_topology(plan.topology, others)}\n\n{advice}\n  {line}"


def _format(check: Check) -> str:
    label = "warning" if check.is_warning else LABELS[check.ok]
    lines = [f"{label:8}{check.item:32} {plain(check.found, 1000)}"]
    lines += [f"{'':10}hint: {check.hint}"] if check.hint else []
    width = shutil.get_terminal_size((120, 24)).columns
    wrapper = textwrap.TextWrapper(width, subsequent_indent=" " * 10, break_long_words=False, break_on_hyphens=False)
    return "\n".join(map(wrapper.fill, lines))

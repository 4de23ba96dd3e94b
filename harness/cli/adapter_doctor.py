"""`raftstorm doctor --node-command`: prints the conformance checks of a Raft library's adapter."""

from __future__ import annotations

import shlex

from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.simulation.external.conformance import check_adapter


def report_conformance(command: str, *, as_json: bool) -> bool:
    """Prints the adapter's conformance checks and returns True if all of them pass."""
    checks = []
    for check in check_adapter(command):
        checks.append(check)
        echo(f"{'ok' if check.ok else 'FAILED':7} {check.name:21} {check.detail}", err=as_json)
    passed = all(check.ok for check in checks)
    if as_json:
        echo_json({"ok": passed, "checks": [check._asdict() for check in checks]})
    elif passed:
        echo(f"\nNext: raftstorm explore --node-command {shlex.quote(command)}")
    return passed

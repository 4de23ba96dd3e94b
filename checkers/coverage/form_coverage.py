"""Says which of a client's forms a run has tested, and why it left out the others."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from raftstorm.checkers.coverage.gaps import CoverageNote, list_names
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Gap


class FormCoverage(msgspec.Struct):
    """The member `forms` of run.json. Each dict maps a name to its error at the start of the run."""

    declared: int = 0
    plain: list[str] = []
    tested: list[str] = []
    """The forms that a successful operation has used."""
    unsupported: dict[str, str] = {}
    failing: dict[str, str] = {}
    unsupported_workloads: dict[str, str] = {}

    def notes(self) -> Iterator[CoverageNote]:
        yield f"{len(self.tested)} of the client's {plural(self.declared, 'form')} ran."
        if self.unsupported:
            yield f"The server does not support {list_names(list(self.unsupported), 'more, which run.json lists')}."
        yield from self.gaps()

    def gaps(self) -> Iterator[Gap]:
        for name, error in self.unsupported_workloads.items():
            yield Gap("forms", f"The workload {name} was left out, because its plain form is {error}.")
        for name, error in self.failing.items():
            yield Gap("forms", f"The form {name} was left out, because it kept failing before any fault: {error}.")


def describe_search(runs: Sequence[FormCoverage]) -> str:
    tested = {name for run in runs for name in run.tested}
    left_out = {
        "unsupported": {name for run in runs for name in run.unsupported} - tested,
        "kept failing before any fault": {name for run in runs for name in run.failing} - tested,
        "unsupported workloads": {name for run in runs for name in run.unsupported_workloads},
    }
    reasons = [f"{reason}: {list_names(sorted(names))}" for reason, names in left_out.items() if names]
    return "; ".join([f"{len(tested)} of {runs[0].declared} ran", *reasons])

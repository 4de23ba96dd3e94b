"""Adds up the traced runs of a search or a night, and says how much of the node's change they have run.

It writes these files into their directory:

traces.json   what the traced runs have reached, so that a resumed session goes on from there
change.json   the result, a `ChangeCoverage`
coverage.xml  the lines and branches of the whole node, in Cobertura's format
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.backends.docker.image.context import copy_context
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.errors import BadInput
from raftstorm.harness.node_coverage.aim import Aim, Place, TracedRun, choices_of
from raftstorm.harness.node_coverage.base_commit import MissingBase, find_base
from raftstorm.harness.node_coverage.changed_code import Change, Statement, is_server_code, read_change
from raftstorm.harness.node_coverage.tracing import Arcs, Trace, add_arcs, create_coverage, trace_import
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.node.bundle import python_files
from raftstorm.harness.provenance.node_copies import digest_of_node
from raftstorm.harness.provenance.run_description import repository_root
from raftstorm.results.analysis.change_coverage import Base, ChangeCoverage, ChangedLine, Execution
from raftstorm.results.nightly.reader import CHANGE
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import write_atomically
from raftstorm.results.views.contained import contained

Branches = Mapping[str, Mapping[int, tuple[int, int]]]
"""By file and line, the number of ways in which a statement can go on, and of those that were taken."""

TRACES: Final = "traces.json"
COBERTURA: Final = "coverage.xml"
MAX_REAL_TRACES: Final = 8


class _Traces(msgspec.Struct, kw_only=True):
    """The content of traces.json."""

    digest: str
    """Identifies the node. The traces of another one have other line numbers."""
    base: Base | None
    imported: Arcs
    """What runs when the simulator loads the node."""
    arcs: Arcs = {}
    runs: list[TracedRun] = []
    has_used_docker: bool = False


def open_coverage(folder: Path, node_source: str | None, earlier: Sequence[Base] = ()) -> NodeCoverage | None:
    """Returns None unless the node is in a git repository, and loads. `earlier` is for `find_base`."""
    root = None if node_source is None else repository_root(Path(node_source))
    if node_source is None or root is None:
        return None
    source = Path(node_source).resolve()
    digest = _digest(source)
    stored = _read_traces(folder, digest)
    base, change, problem = None, None, ""
    try:
        base = stored.base if stored else find_base(source, earlier)
        change = read_change(source, base.commit) if base else None
    except (MissingBase, BadInput) as error:
        problem = str(error)
    try:
        traces = stored or _Traces(digest=digest, base=base if change else None, imported=trace_import(source))
    except BadInput:  # its runs report that
        return None
    coverage = NodeCoverage(folder, source, root, change or Change({}), traces, problem)
    coverage.save_result()  # if this night is killed, the next must know that the change is untested
    return coverage


def _digest(source: Path) -> str:
    context = copy_context(source)
    return digest_of_node(source) + (context.digest if context else "")


def builds_dockerfile(experiment: Experiment) -> bool:
    return load_backend(experiment.cluster, experiment.compose).builds_dockerfile and experiment.image is None


def _read_traces(folder: Path, digest: str) -> _Traces | None:
    with suppress(OSError, msgspec.DecodeError):  # further runs can make up for them
        traces = msgspec.json.decode((folder / TRACES).read_bytes(), type=_Traces)
        return traces if traces.digest == digest and traces.base else None
    return None


class NodeCoverage:
    def __init__(self, folder: Path, source: Path, root: Path, change: Change, traces: _Traces, problem: str) -> None:
        self._folder = folder
        self._source = source
        self._root = root
        self._traces = traces
        self._problem = problem
        self.has_new_dockerfile = change.has_dockerfile
        self._unused = change.unused
        self._changed = dict(_executable(change, source))

    @property
    def base(self) -> Base | None:
        return self._traces.base

    def measures(self, experiment: Experiment) -> bool:
        return experiment.node_source is not None and Path(experiment.node_source).resolve() == self._source

    # Choosing runs

    @property
    def needs_real_nodes(self) -> bool:
        return self.has_new_dockerfile or not all(map(self._is_simulated, self._changed))

    def aim(self, before_number: float = float("inf")) -> Aim:
        """Returns what the simulated runs with lower numbers have shown."""
        at_import = self._within(self._traces.imported, is_whole_function=False)
        places = [place for place in self._changed if self._is_simulated(place) and place not in at_import]
        runs = [run for run in self._traces.runs if run.choices and run.number < before_number]
        return Aim(places, sorted(runs, key=lambda run: run.number))

    @property
    def has_real_trace(self) -> bool:
        return any(not run.choices for run in self._traces.runs)

    def needs_real_trace(self, *, has_simulations: bool) -> bool:
        """Tracing slows real nodes down, so it is needed only until they have entered what no simulation will."""
        if self.has_new_dockerfile and not self._traces.has_used_docker:
            return True
        if sum(not run.choices for run in self._traces.runs) >= MAX_REAL_TRACES:
            return False
        left = self._changed.keys() - self._within(self._all_arcs(), is_whole_function=True)
        return any(not (has_simulations and self._is_simulated(place)) for place in left)

    def should_trace_search_run(self, number: int) -> bool:
        return not self.has_real_trace or self.needs_real_trace(has_simulations=False)

    def _is_simulated(self, place: Place) -> bool:
        file, _ = place
        return file in self._traces.imported or file in self._unused  # real nodes would not load that either

    # Adding runs

    def add(self, number: int, experiment: Experiment, trace: Trace) -> None:
        run = TracedRun(
            number=number,
            choices=choices_of([experiment])[0] if experiment.simulated else frozenset(),
            checked=self._within(trace.checked_arcs, is_whole_function=False),
            entered=self._within(trace.arcs, is_whole_function=True),
        )
        self._traces.runs.append(run)
        self._traces.has_used_docker |= builds_dockerfile(experiment)
        add_arcs(self._traces.arcs, trace.arcs.items())
        with suppress(StoreError):  # the run's own result matters more, and its journal reports a full disk
            write_atomically(self._folder / TRACES, msgspec.json.encode(self._traces))

    def _within(self, arcs: Arcs, *, is_whole_function: bool) -> frozenset[Place]:
        """Returns the changed statements that the arcs touch, or else those whose function they touch."""
        lines = {file: {line for arc in arcs.get(file, ()) for line in arc} for file, _ in self._changed}
        touched = []
        for (file, first_line), statement in self._changed.items():
            span = statement.scope.lines if is_whole_function or statement.scope.is_one_line else statement.lines
            if any(line in span for line in lines[file]):
                touched.append((file, first_line))
        return frozenset(touched)

    def _all_arcs(self) -> Arcs:
        arcs: Arcs = {}
        add_arcs(arcs, self._traces.imported.items())
        add_arcs(arcs, self._traces.arcs.items())
        return arcs

    # Reporting

    def report(self, on_error: Callable[[str], object]) -> ChangeCoverage:
        """Writes the result and the Cobertura file. That needs the node's files, which may have been edited since."""
        branches: Branches = {}
        with contained(COBERTURA, on_error):
            branches = self._write_cobertura()
        return self.save_result(branches)

    def save_result(self, branches: Branches | None = None) -> ChangeCoverage:
        result = ChangeCoverage(
            base=self.base,
            lines=tuple(self._changed_lines(branches or {})),
            traced_runs=len(self._traces.runs),
            has_unbuilt_dockerfile=self.has_new_dockerfile and not self._traces.has_used_docker,
            problem=self._problem,
        )
        with suppress(StoreError):  # what was saved before has at least the same gaps
            write_atomically(self._folder / CHANGE, msgspec.json.encode(result))
        return result

    def _write_cobertura(self) -> Branches:
        arcs = self._all_arcs()
        coverage = create_coverage(self._root)  # CI systems expect paths that begin at the top of the repository
        coverage.get_data().add_arcs({str(self._source / file): each for file, each in arcs.items()})
        changed = {file for file, _ in self._changed}
        measured = {*arcs, *changed}  # other files may have run without being traced
        files = [file for file in python_files(self._source) if file in measured and is_server_code(file)]
        paths = [str(self._source / file) for file in files]
        coverage.xml_report(paths, outfile=str(self._folder / COBERTURA), ignore_errors=True)
        return {file: coverage.branch_stats(str(self._source / file)) for file in changed & arcs.keys()}

    def _changed_lines(self, branches: Branches) -> Iterator[ChangedLine]:
        arcs = self._all_arcs()
        checked = {place for run in self._traces.runs for place in run.checked}
        evidence = {
            Execution.RUN: checked | self._within(self._traces.imported, is_whole_function=False),
            Execution.IN_FINAL_CHECKS: self._within(arcs, is_whole_function=False),
            Execution.NOT_RUN: self._within(arcs, is_whole_function=True),
        }
        for (file, line), statement in self._changed.items():
            exits, taken = branches.get(file, {}).get(line, (0, 0))
            yield ChangedLine(
                file=file,
                line=line,
                function=statement.scope.name,
                execution=_strongest((file, line), evidence),
                needs_real_nodes=not self._is_simulated((file, line)),
                has_untaken_branch=0 < taken < exits,
            )


def _strongest(place: Place, evidence: Mapping[Execution, Collection[Place]]) -> Execution:
    return next((execution for execution, places in evidence.items() if place in places), Execution.NOT_ENTERED)


def _executable(change: Change, source: Path) -> Iterator[tuple[Place, Statement]]:
    """Leaves out what compiles to nothing, and what `# pragma: no cover` excludes."""
    from coverage.exceptions import NotPython  # slow to import

    coverage = create_coverage(source)
    for file, statements in sorted(change.statements.items()):
        try:
            _, executable, *_ = coverage.analysis2(str(source / file))
        except NotPython:
            executable = [1]
        for statement in statements:
            if statement.lines.start in executable:
                yield (file, statement.lines.start), statement

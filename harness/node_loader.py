"""Loads a modified copy of the bundled node (`--node-source`) into this process for the simulator.

The simulator imports the node as `raftstorm.node_image` and keeps references to it. So the copy takes over that name
and the simulator is imported again, which is why this module lives outside the simulator's package. The copy is also
importable as `node_image`, its only name on real nodes.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import lru_cache
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import SOURCE_SUFFIXES, FileFinder, ModuleSpec, SourceFileLoader
from importlib.util import find_spec, spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import Final, NoReturn

from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.node.bundle import TOOLS, node_files, shipped_source

NODE: Final = "raftstorm.node_image"
DEPLOYED_NAME: Final = "node_image"
SIMULATOR: Final = "raftstorm.harness.simulation"
LIVE_SIMULATOR: Final = "raftstorm.harness.time_travel"
SHRINKING: Final = (
    "raftstorm.harness.shrink.simulated.candidate_simulation",
    "raftstorm.harness.shrink.simulated.checkpoint",
)
"""These extend the simulator's classes."""
ROOTS: Final = (NODE, DEPLOYED_NAME, SIMULATOR, LIVE_SIMULATOR, *SHRINKING)
_TOOL_MODULES: Final = frozenset(f"{NODE}.{entry.removesuffix('.py')}" for entry in TOOLS)
"""A copy that lacks one of these gets the installed one, which then imports the copy's server."""


@contextmanager
def use_node_source(experiment: Experiment) -> Iterator[None]:
    """Substitutes the experiment's node for the bundled one. Import the simulator inside the block.

    Does nothing unless the run is simulated and has `--node-source`. Raises BadInput if the node cannot be imported.
    """
    source = experiment.node_source
    if source is None or not experiment.simulated or active_node_source() == str(Path(source).resolve()):
        yield
        return
    before = _unload_modules()
    try:
        load_node_source(source)
        yield
    finally:
        _unload_modules()
        sys.meta_path[:] = [finder for finder in sys.meta_path if not isinstance(finder, _Finder)]
        sys.modules.update(before)
        _rebind_packages()


def check_settings(experiment: Experiment) -> None:
    """Raises BadInput for `--node-settings` that real nodes would refuse."""
    with use_node_source(experiment):
        from raftstorm.harness.simulation.bundled.implementation import node_settings
        from raftstorm.harness.simulation.random_node_settings import apply_settings

        apply_settings(node_settings(node="n", peers=frozenset("n")), experiment.node_settings)


def check(experiment: Experiment) -> None:
    """Simulates one fault-free second and raises BadInput if the node lacks an interface that the simulator needs.

    A node that merely misbehaves is accepted: finding that is the job of the run. An adapter
    (`--node-command`) must complete its handshake and support the requested faults.
    """
    if experiment.node_command is not None:
        from raftstorm.harness.simulation.implementation_selection import open_implementation, restrict_faults

        plan = create_plan(experiment)
        with closing(open_implementation(plan)) as implementation:
            restrict_faults(plan, implementation.features)
    with use_node_source(experiment):
        if (source := active_node_source()) is None:
            return
        from raftstorm.harness.simulation.coverage import Coverage
        from raftstorm.harness.simulation.simulate import simulate

        quiet = Experiment(
            cluster="sim", seed=0, nodes=3, workload=("register",), nemesis=(), time_limit=1.0, node_source=str(source)
        )
        try:
            simulate(create_plan(quiet), observer=Coverage())
        except BadInput:
            raise
        except Exception as error:
            _refuse(source, error)


def load_node_source(source: str) -> None:
    """Substitutes the node in `source` for the rest of this process. Raises BadInput."""
    folder = Path(source).resolve()
    node_files(folder)
    _unload_modules()
    sys.meta_path.insert(0, _Finder(folder))
    try:
        for module in ("record", "coverage"):
            import_module(f"{SIMULATOR}.{module}")
    except (Exception, SystemExit) as error:
        _refuse(source, error)


def active_node_source() -> str | None:
    """Returns the directory of the substituted node, or None if the bundled one is in use."""
    return next((str(finder.folder) for finder in sys.meta_path if isinstance(finder, _Finder)), None)


def _refuse(source: str, error: BaseException) -> NoReturn:
    reason = str(error).splitlines()[0] if isinstance(error, ImportError) else f"{type(error).__name__}: {error}"
    raise BadInput(f"The node in {source} cannot be simulated: {reason.split(' (/')[0]}.") from error


class _Finder:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if _within(name, DEPLOYED_NAME):
            return _deployed_name(name)
        if name == NODE:
            return self._package()
        if not _within(name, NODE) or not path:
            return None
        spec = _find_in(path[0], name)
        if spec is None and name in _TOOL_MODULES:
            return _find_in(str(shipped_source()), name)
        return spec

    def _package(self) -> ModuleSpec | None:
        start, folders = self.folder / "__init__.py", [str(self.folder)]
        if start.is_file():
            loader = _SourceOnlyLoader(NODE, str(start))
            return spec_from_file_location(NODE, start, loader=loader, submodule_search_locations=folders)
        spec = ModuleSpec(NODE, None, is_package=True)
        spec.submodule_search_locations = folders
        return spec


def _find_in(folder: str, name: str) -> ModuleSpec | None:
    return FileFinder(folder, (_SourceOnlyLoader, SOURCE_SUFFIXES)).find_spec(name)


def _deployed_name(name: str) -> ModuleSpec | None:
    target = find_spec(f"raftstorm.{name}")
    if target is None:
        return None
    return ModuleSpec(name, _DeployedNameLoader(), is_package=target.submodule_search_locations is not None)


class _DeployedNameLoader(Loader):
    """Makes `node_image.X` the same module as `raftstorm.node_image.X`, so that no class of the copy exists twice."""

    def exec_module(self, module: ModuleType) -> None:
        # An import returns whatever is in sys.modules afterwards, so the empty placeholder is discarded.
        sys.modules[module.__name__] = import_module(f"raftstorm.{module.__name__}")


class _SourceOnlyLoader(SourceFileLoader):
    """A loader that bypasses .pyc files: their timestamps only resolve seconds, and the directory is the user's."""

    def get_code(self, fullname: str) -> CodeType:
        return _compile(self.get_data(self.path), self.path)


@lru_cache(maxsize=500)
def _compile(source: bytes, path: str) -> CodeType:
    """Compiles a module's source, with caching, because a node is loaded repeatedly: to validate it, to run it and
    to compare versions."""
    return compile(source, path, "exec", dont_inherit=True)


def _within(name: str, root: str) -> bool:
    return f"{name}.".startswith(f"{root}.")


def _unload_modules() -> dict[str, ModuleType]:
    """Removes the node and the simulator from `sys.modules`, under every alias, and returns them."""
    module_ids = {id(module) for name, module in sys.modules.items() if any(_within(name, root) for root in ROOTS)}
    return {name: sys.modules.pop(name) for name, module in [*sys.modules.items()] if id(module) in module_ids}


def _rebind_packages() -> None:
    """Updates the parent packages' attributes to match `sys.modules`."""
    for name in (NODE, SIMULATOR, LIVE_SIMULATOR, *SHRINKING):
        package, _, module = name.rpartition(".")
        if name in sys.modules:
            setattr(sys.modules[package], module, sys.modules[name])
        elif package in sys.modules:
            vars(sys.modules[package]).pop(module, None)

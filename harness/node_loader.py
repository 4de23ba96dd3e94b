"""`--node-source` in the simulator, where the node runs in our own process.

The simulator imports the node as `raftstorm.node_image`, and holds on to what it has imported. So while a changed node
is simulated its folder has that name, and the simulator's modules are imported anew. It also is `node_image`, by which
it may import itself: on nodes it has no other name.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache
from importlib import import_module
from importlib.machinery import SOURCE_SUFFIXES, FileFinder, ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import Final, NoReturn

from raftstorm.harness.errors import BadInput
from raftstorm.harness.node.bundle import node_files
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.old_names import same_module

NODE: Final = "raftstorm.node_image"
DEPLOYED_NAME: Final = "node_image"
SIMULATOR: Final = "raftstorm.harness.simulation"
ROOTS: Final = (NODE, DEPLOYED_NAME, SIMULATOR)


@contextmanager
def use_node_source(experiment: Experiment) -> Iterator[None]:
    """While it lasts, the simulator has the experiment's node, as its folder is now, and has to be imported within.
    Nothing changes for an experiment without a changed node, or elsewhere. Raises BadInput where the folder lacks what
    the simulator needs."""
    if experiment.node_source is None or experiment.cluster != "sim":
        yield
        return
    before = _take_out()
    try:
        load_node_source(experiment.node_source)
        yield
    finally:
        _take_out()
        sys.meta_path[:] = [finder for finder in sys.meta_path if not isinstance(finder, _Finder)]
        sys.modules.update(before)
        _attach()


def check(experiment: Experiment) -> None:
    """Simulates a quiet second: what the simulator asks of nodes, and a changed one lacks, is missed there. A node that
    merely fails is not refused: that is for the run to tell. Raises BadInput."""
    with use_node_source(experiment):
        if (source := active_node_source()) is None:
            return
        from raftstorm.harness.simulation.coverage import Coverage
        from raftstorm.harness.simulation.simulate import simulate

        quiet = Experiment(cluster="sim", seed=0, nodes=3, workload=("register",), nemesis=(), time_limit=1.0)
        try:
            simulate(create_plan(quiet), witness=Coverage())
        except BadInput:
            raise
        except Exception as error:
            _refuse(source, error)


def load_node_source(source: str) -> None:
    """For the rest of this process. Raises BadInput."""
    folder = Path(source).resolve()
    node_files(folder)
    _take_out()
    sys.meta_path.insert(0, _Finder(folder))
    try:
        for module in ("record", "coverage"):
            import_module(f"{SIMULATOR}.{module}")
    except (Exception, SystemExit) as error:
        _refuse(source, error)


def active_node_source() -> str | None:
    """The folder of the changed node that this process simulates."""
    return next((str(finder.folder) for finder in sys.meta_path if isinstance(finder, _Finder)), None)


def _refuse(source: str, error: BaseException) -> NoReturn:
    what = str(error).splitlines()[0] if isinstance(error, ImportError) else f"{type(error).__name__}: {error}"
    raise BadInput(f"The node in {source} cannot be simulated: {what.split(' (/')[0]}.") from error


class _Finder:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if _within(name, DEPLOYED_NAME):
            return same_module(name)
        if name == NODE:
            return self._package()
        if _within(name, NODE) and path:
            return FileFinder(path[0], (_Uncompiled, SOURCE_SUFFIXES)).find_spec(name)
        return None

    def _package(self) -> ModuleSpec | None:
        start, folders = self.folder / "__init__.py", [str(self.folder)]
        if start.is_file():
            loader = _Uncompiled(NODE, str(start))
            return spec_from_file_location(NODE, start, loader=loader, submodule_search_locations=folders)
        spec = ModuleSpec(NODE, None, is_package=True)
        spec.submodule_search_locations = folders
        return spec


class _Uncompiled(SourceFileLoader):
    """Neither reads nor leaves compiled files: they tell two versions apart by the second, and the folder is not
    ours."""

    def get_code(self, fullname: str) -> CodeType:
        return _compiled(self.get_data(self.path), self.path)


@lru_cache(maxsize=500)
def _compiled(source: bytes, path: str) -> CodeType:
    """A node is brought in several times: to be checked, to run, and in turn with another version."""
    return compile(source, path, "exec", dont_inherit=True)


def _within(name: str, root: str) -> bool:
    return f"{name}.".startswith(f"{root}.")


def _take_out() -> dict[str, ModuleType]:
    """Forgets the node and the simulator, under whichever names they were imported."""
    ours = {id(module) for name, module in sys.modules.items() if any(_within(name, root) for root in ROOTS)}
    return {name: sys.modules.pop(name) for name, module in [*sys.modules.items()] if id(module) in ours}


def _attach() -> None:
    """Packages hold their modules as attributes too."""
    for name in (NODE, SIMULATOR):
        package, _, module = name.rpartition(".")
        if name in sys.modules:
            setattr(sys.modules[package], module, sys.modules[name])
        else:
            vars(sys.modules[package]).pop(module, None)

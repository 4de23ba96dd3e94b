"""Installs and tests clock skew on a cluster's nodes, before any server starts."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache
from importlib.metadata import PackageNotFoundError, files
from pathlib import Path
from typing import Final, NamedTuple

from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.on_nodes.archive import archive
from raftstorm.harness.on_nodes.clock import timed_waits, vdso
from raftstorm.harness.on_nodes.clock.cpu_architectures import MACHINES
from raftstorm.harness.plugins.backend import ClusterSpec
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import ClockSkew
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.shell.execution import FaultError, run

TIMEOUT_S: Final = 60.0
_TEST_OFFSET_S: Final = 100_000

LIBRARY: Final = "libfaketime.so.1"
_ELF_MACHINE: Final = slice(18, 20)
_MACHINES: Final = {62: "x86_64", 183: "aarch64"}


@dataclass(frozen=True)
class ClockSetup:
    """The clock skew configuration of a run.

    If clocks cannot be skewed, the run fails, unless `notify` is set: then it continues without clock faults."""

    method: ClockSkew | None = "libfaketime"
    notify: Callable[[str], object] | None = None

    async def install(self, nodes: Sequence[Node]) -> tuple[Node, ...]:
        """Installs clock skew on the nodes, and returns them with the chosen method in their layouts.

        Raises CannotRun or ControlError."""
        method = self.method
        try:
            if method == "vdso":
                await _install_launchers(nodes)
            elif method == "libfaketime":
                await gather_all([_install_faketime(node) for node in nodes])
        except FaultError as error:
            method = self.unavailable(str(error)).method
        return tuple(replace(node, layout=replace(node.layout, clock_skew=method)) for node in nodes)

    def unavailable(self, reason: str) -> ClockSetup:
        """Returns the setup for a run without clock faults. Raises CannotRun if the run needs them."""
        if self.notify is None:
            raise CannotRun(
                f"Clock skew cannot work here ({reason}): choose other faults, such as --nemesis partition,kill,pause."
            )
        self.notify(f"without clock faults: {reason}")
        return NO_CLOCKS


DEFAULT_CLOCKS: Final = ClockSetup()
NO_CLOCKS: Final = ClockSetup(None)


def clock_setup(spec: ClusterSpec, method: ClockSkew) -> ClockSetup:
    """Returns the setup for a run. Nothing is injected into the servers of a run that cannot have clock faults."""
    if spec.topology.supporting_nodes and not spec.clock_rates:
        method = "vdso"  # libfaketime is verified through `status`, which supporting nodes do not have
    if spec.clock_rates or "clocks" in spec.faults.values():
        return ClockSetup(method)
    return ClockSetup(method, notify=spec.notify) if "clocks" in spec.optional else NO_CLOCKS


def choose_method(system: object) -> ClockSkew:
    """Chooses how to skew a server's clock.

    libfaketime, which needs no ptrace, is used only for servers that read the time through libc and report it."""
    return "libfaketime" if traits(system).supports_clock_drift else "vdso"


@cache
def compile_stub(machine: str) -> bytes:
    """Returns clock_stub.ll as an object file for Linux on this kind of machine."""
    from llvmlite import binding as llvm  # slow to import, and most runs do not need it

    llvm.initialize_all_targets()
    llvm.initialize_all_asmprinters()
    module = llvm.parse_assembly(Path(__file__).with_name("clock_stub.ll").read_text("utf-8"))
    module.verify()
    target = llvm.Target.from_triple(f"{machine}-unknown-linux-gnu")
    return bytes(target.create_target_machine(reloc="pic", codemodel="small").emit_object(module))


async def _install_launchers(nodes: Sequence[Node]) -> None:
    """Installs the launcher on every node, and tests it once on each kernel."""
    kernels = dict(zip(await gather_all([_install_launcher(node) for node in nodes]), nodes, strict=True))
    await gather_all(
        [run(node, shlex.join(node.layout.clock_command("test")), timeout_s=TIMEOUT_S) for node in kernels.values()]
    )


async def _install_launcher(node: Node) -> str:
    """Installs the launcher, and returns an id of the node's running kernel."""
    layout, directory = node.layout, node.layout.clock_directory
    facts = await _examine(node, directory)
    if facts.machine not in MACHINES:
        raise FaultError(f"{node.name} is a {facts.machine} machine, and only {' and '.join(MACHINES)} are supported")
    files = {layout.clock_launcher: archive("clock"), f"{directory}/{vdso.STUB}": compile_stub(facts.machine)}
    await gather_all([node.control.write_file(path, content) for path, content in files.items()])
    init = layout.clock_command("init", str(layout.client_port))
    commands = [shlex.join(init), f"chmod -R a+rX {shlex.quote(directory)}"]
    if facts.machine == "x86_64":  # on ARM, libfaketime makes every wait on the monotonic clock return at once
        commands.insert(0, await _trim_command(node, facts, "waits", f"{directory}/{timed_waits.LIBRARY}"))
    await run(node, " && ".join(commands), timeout_s=TIMEOUT_S)
    return facts.boot_id or node.name


async def _install_faketime(node: Node) -> None:
    facts, library = await _examine(node, node.layout.code), shlex.quote(node.layout.faketime)
    if facts.has_faketime:
        return  # the node image has a copy, which its build has tested
    trim = await _trim_command(node, facts, "clocks", node.layout.faketime)
    test = f"date +%s && LD_PRELOAD={library} FAKETIME=+{_TEST_OFFSET_S} date +%s"
    true_s, skewed_s = map(int, (await run(node, f"{trim} && {test}", timeout_s=TIMEOUT_S)).split())
    if abs(skewed_s - true_s - _TEST_OFFSET_S) > TIMEOUT_S:
        raise FaultError(f"{node.name}: libfaketime has no effect")


class _NodeFacts(NamedTuple):
    machine: str
    boot_id: str
    has_faketime: bool


async def _examine(node: Node, directory: str) -> _NodeFacts:
    """Creates a directory on a node and reads the node's properties, in one round trip."""
    library = f"$(ls {shlex.quote(node.layout.faketime)} 2>/dev/null)"
    report = f'echo "$(uname -m),$(cat /proc/sys/kernel/random/boot_id),{library}"'
    machine, boot_id, found = (await run(node, f"mkdir -p {shlex.quote(directory)} && {report}")).strip().split(",", 2)
    return _NodeFacts(machine, boot_id, bool(found))


async def _trim_command(node: Node, facts: _NodeFacts, purpose: str, target: str) -> str:
    """Returns the command that copies libfaketime from the node image, the Python package or the distribution."""
    layout = node.layout
    source = [layout.faketime] if facts.has_faketime else []
    if not source and (library := packaged_library(facts.machine)):
        await node.control.write_file(target, library.read_bytes())
        source = [target]
    return shlex.join([layout.python, "-S", "-E", f"{layout.tools}/trim-faketime", purpose, target, *source])


def packaged_library(machine: str) -> Path | None:
    """Returns the package's library if it was built for this machine, as `uname -m` names it.

    The wheel claims to suit every platform, but contains an x86-64 Linux library.
    """
    try:
        paths = [Path(str(file.locate())) for file in files("libfaketime") or () if file.name == LIBRARY]
    except PackageNotFoundError:
        return None
    for path in paths:
        if _MACHINES.get(int.from_bytes(path.read_bytes()[_ELF_MACHINE], "little")) == machine:
            return path
    return None

"""Shell faults on local processes, including the example in docs/guides/plug-ins.md."""

from __future__ import annotations

import json
import os
import platform
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.shell_fault import ShellFault
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, declared_by
from raftstorm.harness.run.planning import read_plan
from tests.command import command
from tests.end_to_end.conformance.checks import every_variant
from tests.end_to_end.conformance.sites import FAULT, Check, Site, failure_reason, on_one_local, verified
from tests.plugin import install_from

VIEW = ClusterView(("n1", "n2", "n3"), "n2")
on_linux = pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")
on_two_processors = pytest.mark.skipif(
    platform.system() != "Linux" or not {0, 1} <= os.sched_getaffinity(0), reason="the example takes two processors"
)


@pytest.fixture
def one_processor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultKind]:
    install_from("A fault", tmp_path / "site", monkeypatch)
    from my_package import one_processor  # type: ignore[import-not-found]

    yield one_processor.FAULT
    for name in ("my_package", "my_package.one_processor"):
        sys.modules.pop(name)


@pytest.fixture(scope="module")
def on_site() -> Iterator[Callable[[Check], None]]:
    with on_one_local(names=VIEW.nodes, faulty_disks=False) as do:
        yield do


class Marked(ShellFault):
    """Creates a marker file that the server ignores."""

    name = "marked"
    inject = 'echo "$NODE $PID" > "$LOGS/mark"; cat "$LOGS/mark"'
    heal = 'rm -f "$LOGS/mark"'
    probe = 'test -e "$LOGS/mark"'


class Stubborn(Marked):
    heal = "true"


class Failing(Marked):
    inject = "echo 'no such failpoint' >&2; exit 4"


class Unclear(Marked):
    probe = 'test -e "$LOGS/mark" || exit 2'


class Brief(ShellFault):
    name = "brief"
    inject = 'kill -0 "$PID"'


@pytest.mark.processes
@on_two_processors
def test_example_pins_and_unpins_servers(one_processor: FaultKind, on_site: Callable[[Check], None]) -> None:
    async def check(site: Site) -> None:
        pids = {node.name: await site.system.pid(node) or 0 for node in site.nodes}
        free = os.sched_getaffinity(pids["n1"])
        injection = one_processor.from_schedule({"nodes": ["n1", "n2"]}, site.view)
        verified(await injection.begin(FAULT, site.capabilities))
        assert [os.sched_getaffinity(pids[name]) for name in ("n1", "n2", "n3")] == [{0}, {0}, free]
        verified(await injection.end(FAULT, site.capabilities))
        assert {frozenset(os.sched_getaffinity(pid)) for pid in pids.values()} == {frozenset(free)}
        await every_variant(one_processor)(site)

    on_site(check)


@pytest.mark.slow
@pytest.mark.processes
@on_two_processors
@pytest.mark.usefixtures("one_processor")
def test_example_works_in_a_complete_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    requested = [
        "--nemesis",
        "one-processor",
        "--nemesis-interval",
        "1",
        "--nodes",
        "3",
        "--time-limit",
        "6",
        "--seed",
        "1",
    ]
    code = command("run", "--cluster", "local", "--workload", "register", "--rate", "60", "--json", *requested)
    result = capsys.readouterr()
    assert code in (0, 2), result.err  # a busy machine may have time for too few operations
    verdicts = {each["checker"]: each for each in json.loads(result.out.splitlines()[-1])["checkers"]}
    assert verdicts["faults"]["verdict"] == "valid", verdicts["faults"]
    assert "run" not in verdicts, "it was healed"


@pytest.mark.processes
@on_linux
def test_command_variables_and_exit_codes(on_site: Callable[[Check], None]) -> None:
    async def check(site: Site) -> None:
        shell = site.capabilities.shell
        assert shell is not None
        pid = await site.system.pid(site.node("n1"))
        begun = verified(await Marked().begin(FAULT, ("n1",), shell))
        assert begun.details["command"] == {"n1": {"exit_code": 0, "printed": f"n1 {pid}"}}
        assert "the fault is still active" in failure_reason(await shell.verify_healed())
        assert "the fault is still active" in failure_reason(await Stubborn().end(FAULT, ("n1",), shell))
        verified(await Marked().end(FAULT, ("n1",), shell))
        verified(await shell.verify_healed())
        assert "no such failpoint" in failure_reason(await Failing().begin(FAULT, ("n1", "n2"), shell))
        verified(await Unclear().begin(FAULT, ("n1",), shell))
        assert "exit code 2" in failure_reason(await Unclear().end(FAULT, ("n1",), shell))
        verified(await Marked().end(FAULT, ("n1",), shell))
        verified(await Brief().begin("f2", ("n1",), shell))
        verified(await Brief().end("f2", ("n1",), shell))

    on_site(check)


def test_effects_are_optional(one_processor: FaultKind) -> None:
    crash = type("Crash", (Brief,), {"effects": ["stops-process"]})()
    assert [declared_by(kind) for kind in (Brief(), one_processor, crash)] == [None, set(), {"stops-process"}]


def test_begin_event_rebuilds_the_same_injection() -> None:
    kind = Marked()
    for variant in kind.variants:
        planned = kind.plan(variant, VIEW, Random(1))
        assert kind.from_schedule(kind.to_schedule({"targets": planned.targets, **planned.describe()}), VIEW) == planned
    with pytest.raises(BadInput, match=r"the fault marked has no 'node': did you mean 'nodes'\?"):
        kind.from_schedule({"node": "n1"}, VIEW)


def test_ends_requires_holds() -> None:
    with pytest.raises(TypeError, match="Unproven needs `probe`"):
        type("Unproven", (ShellFault,), {"name": "unproven", "inject": "true", "heal": "true"})


@pytest.mark.usefixtures("one_processor")
def test_shell_faults_must_be_requested_by_name(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert "one-processor" not in read_plan({"nemesis": "all", "cluster": "local"}).kinds
    assert list(read_plan({"nemesis": "one-processor", "cluster": "local"}).kinds) == ["one-processor"]
    assert command("run", "--cluster", "sim", "--nemesis", "one-processor", "--results", str(tmp_path)) == 3
    assert "cannot do one-processor faults, which need control over its shell" in capsys.readouterr().err

"""The remote helper, run locally: claims, and cleanup that removes only claimed resources."""

from __future__ import annotations

import errno
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftstorm.harness.backends.ssh import host_lock, remote_helper

CHAINS = "raftstorm-abc123-"


@pytest.fixture
def base(tmp_path: Path) -> str:
    return str(tmp_path / "base")


def claim_text(base: str, run: str = "r") -> str:
    return json.dumps({"run": run, "folder": f"{base}/{run}", "chains": CHAINS})


@contextmanager
def process(**environment: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sleep", "600"], env={"PATH": os.environ["PATH"], **environment}) as running:
        try:
            yield running
        finally:
            running.kill()


@pytest.mark.processes
def test_claim_is_exclusive_until_released(base: str) -> None:
    first, second = claim_text(base), claim_text(base, "s")
    assert remote_helper.held(base) is None
    assert remote_helper.claim(base, first) is None
    assert remote_helper.claim(base, second) == remote_helper.held(base) == first
    assert os.listdir(base) == [remote_helper.LOCK], "what was tried is gone"
    remote_helper.release(base, second)
    assert remote_helper.held(base) == first, "another's claim is nobody's to release"
    remote_helper.make(f"{base}/r", "root")
    assert remote_helper.release(base, first) == {
        "processes": [],
        "chains": [],
        "folders": [f"{base}/r"],
    }
    assert not os.path.exists(base)
    assert remote_helper.claim(base, second) is None


@pytest.mark.processes
def test_foreign_files_are_kept(base: str) -> None:
    os.makedirs(f"{base}/theirs")
    text = claim_text(base)
    assert remote_helper.claim(base, text) is None
    remote_helper.make(f"{base}/r", "root")
    remote_helper.release(base, text)
    assert os.listdir(base) == ["theirs"]


@pytest.mark.parametrize(
    "wrong",
    [
        {"folder": "/home"},
        {"folder": "BASE/r/../.."},
        {"chains": ""},
        {"chains": "D"},
    ],
)
def test_claim_on_foreign_resources_is_rejected(base: str, wrong: dict[str, str]) -> None:
    output = json.loads(claim_text(base)) | {name: value.replace("BASE", base) for name, value in wrong.items()}
    text = json.dumps(output)
    remote_helper.claim(base, text)
    with pytest.raises(OSError, match="lists resources that are not"):
        remote_helper.release(base, text)
    assert remote_helper.held(base) == text


def no_such_call(*words: object) -> int:
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def forbidden(*words: object) -> int:
    raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))


@pytest.mark.processes
@pytest.mark.parametrize(
    ("opening", "signalling"),
    [(None, None), (no_such_call, no_such_call), (no_such_call, None), (forbidden, forbidden), (None, forbidden)],
    ids=["new kernel", "old kernel", "Linux 5.2", "sandbox", "half a sandbox"],
)
def test_only_tagged_processes_are_killed(
    base: str,
    opening: Callable[..., int] | None,
    signalling: Callable[..., int] | None,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    if opening is not None:
        monkeypatch.setattr(os, "pidfd_open", opening)
    if signalling is not None:
        monkeypatch.setattr(signal, "pidfd_send_signal", signalling)
    text = claim_text(base)
    remote_helper.claim(base, text)
    with (
        process(RAFTSTORM_RUN=f"{base}/r") as ours,
        process(RAFTSTORM_RUN=f"{base}/r2") as another_run,
        process(OTHER=f"RAFTSTORM_RUN={base}/r") as like_it,
        process() as foreign,
    ):
        assert remote_helper.release(base, text)["processes"] == [str(ours.pid)]
        assert ours.wait(10) == -9
        assert [other.poll() for other in (another_run, like_it, foreign)] == [None, None, None]


RULES = f"""\
-P INPUT ACCEPT
-N {CHAINS}f1
-N raftstorm-def456-f1
-N theirs
-A INPUT -s 10.0.0.9/32 -m comment --comment "a rule of theirs" -j DROP
-A INPUT -j {CHAINS}f1
-A INPUT -j raftstorm-def456-f1
-A INPUT -j theirs
-A {CHAINS}f1 -s 10.0.0.2/32 -j DROP
"""


@pytest.mark.parametrize("table", ["filter", "raw"])
@pytest.mark.parametrize("root", [True, False])
def test_only_the_runs_chains_are_removed(root: bool, table: str, monkeypatch: pytest.MonkeyPatch) -> None:
    requested: list[str] = []

    def iptables(*words: str, program: str) -> str:
        requested.append(" ".join([program, *words]))
        return RULES if words[2:] == ("-S",) else ""

    monkeypatch.setattr(remote_helper, "iptables", iptables)
    monkeypatch.setattr(shutil, "which", lambda name: name)
    monkeypatch.setattr(os, "geteuid", lambda: 0 if root else 1000)
    assert remote_helper.remove_run_chains(CHAINS, [table]) == ([f"{CHAINS}f1"] if root else [])
    changes = [f"-D INPUT -j {CHAINS}f1", f"-F {CHAINS}f1", f"-X {CHAINS}f1"]
    expected = [f"{program} -t {table} {change}" for program in ("iptables", "ip6tables") for change in changes]
    assert [line for line in requested if not line.endswith(" -S")] == (expected if root else [])


@pytest.mark.parametrize(("packets", "tables"), [(None, 1), (False, 1), (True, 2)])
def test_raw_table_is_cleaned_after_packet_faults(
    base: str, packets: bool | None, tables: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The claim is kept for as long as a table cannot be read."""
    looked: list[str] = []
    locked = True

    def iptables(*words: str, program: str) -> str:
        if program == "ip6tables":
            raise OSError("ip6tables -S: the kernel has no IPv6")
        looked.append(words[1])
        if locked and len(looked) == tables:
            raise OSError("iptables -S: another app is currently holding the xtables lock")
        return ""

    monkeypatch.setattr(remote_helper, "iptables", iptables)
    monkeypatch.setattr(shutil, "which", lambda name: name)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    text = json.dumps(json.loads(claim_text(base)) | ({} if packets is None else {"packets": packets}))
    assert remote_helper.claim(base, text) is None
    with pytest.raises(OSError, match="xtables lock"):
        remote_helper.release(base, text)
    assert remote_helper.held(base) == text
    locked = False
    remote_helper.release(base, text)
    assert looked == ["filter", "raw"][:tables] * 2
    assert remote_helper.held(base) is None


def test_ports() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        number = taken.getsockname()[1]
        assert remote_helper.ports(str(number)) == [number]
    assert remote_helper.ports(str(number)) == []


@pytest.mark.processes
@pytest.mark.parametrize(
    ("words", "code", "out", "err"),
    [
        (["held", "/nowhere"], 0, "null\n", ""),
        (["make", "/proc/nothing", "root"], 1, "", "/proc/nothing: No such file or directory\n"),
    ],
)
def test_as_a_program(words: list[str], code: int, out: str, err: str) -> None:
    source = host_lock._SOURCE
    done = subprocess.run([sys.executable, "-S", "-E", "-", *words], input=source, capture_output=True)
    assert (done.returncode, done.stdout.decode(), done.stderr.decode()) == (code, out, err)

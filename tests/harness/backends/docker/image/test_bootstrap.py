"""Bootstrapping Debian, with the external programs replaced by scripts that record their arguments."""

from __future__ import annotations

import io
import os
import select
import shutil
import tarfile
from pathlib import Path

import pytest

from raftstorm.harness.backends.docker.image import bootstrap
from raftstorm.harness.backends.docker.image.bootstrap import bootstrapped, check_machine
from raftstorm.harness.errors import CannotRun

DEBOOTSTRAP = """#!/bin/sh
echo "${0##*/} $* with ${DEBOOTSTRAP_DIR:-its own}" >> "$LOG"
echo I: Retrieving
for root; do case $root in */root)
    mkdir -p "$root/etc/ssh" "$root/etc/dpkg/dpkg.cfg.d" "$root/usr/share/doc"
    touch "$root/etc/passwd" "$root/etc/ssh/ssh_host_rsa_key" "$root/usr/share/doc/x";;
esac; done
"""
APT_GET = """#!/bin/sh
echo "apt-get $*" >> "$LOG"
case "$*" in *Dir::State*) ;; *download*) [ -n "$LISTS" ] || exit 100;; esac
case "$*" in *download*) for package; do :; done; touch "${package}_1_all.deb";; esac
"""
DPKG_DEB = """#!/bin/sh
echo "dpkg-deb $1" >> "$LOG"
mkdir -p "$3/usr/sbin"
cp "$TOOLS/debootstrap.sh" "$3/usr/sbin/${3##*/}"
"""


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Fake every program, with neither bootstrap tool installed, and return the file that logs their commands."""
    tools, log = tmp_path / "tools", tmp_path / "log"
    tools.mkdir()
    for name, text in {"apt-get": APT_GET, "dpkg-deb": DPKG_DEB, "debootstrap.sh": DEBOOTSTRAP}.items():
        (tools / name).write_text(text)
        (tools / name).chmod(0o755)
    for name in ("wget", "gpgv", "umount"):
        (tools / name).symlink_to("/bin/true")
    (tools / "perl").symlink_to("/bin/sh")
    for name in ("tar", "mkdir", "touch", "cp"):
        (tools / name).symlink_to(str(shutil.which(name)))
    for name, value in {"PATH": str(tools), "LOG": str(log), "TOOLS": str(tools), "LISTS": "there"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(bootstrap, "_KEYRING", Path("etc/passwd"))
    return log


def base(lines: list[str]) -> list[str]:
    with bootstrapped(lines.append, ["python3"]) as stream, tarfile.open(fileobj=io.BytesIO(stream.read())) as tar:
        return sorted(member.name for member in tar if member.isfile())


@pytest.mark.processes
@pytest.mark.parametrize("tool", ["mmdebstrap", "debootstrap"])
def test_one_pass_installs_everything_with_a_fetched_tool(log: Path, tmp_path: Path, tool: str) -> None:
    if tool == "debootstrap":
        (tmp_path / "tools" / "perl").unlink()
    lines: list[str] = []
    assert base(lines) == ["./etc/dpkg/dpkg.cfg.d/unsafe-io", "./etc/passwd"]
    *_, fetched, unpacked, ran = log.read_text().splitlines()
    assert fetched.endswith(f"download {tool}")
    assert unpacked == "dpkg-deb -x"
    assert ran.startswith("mmdebstrap --skip=chroot/mount " if tool == "mmdebstrap" else "debootstrap --variant")
    assert ("/mmdebstrap/usr/share/mmdebstrap/hooks/merged-usr " in ran) == (tool == "mmdebstrap")
    assert " --variant=minbase --include=ca-certificates,python3 --keyring=/etc/passwd " in ran
    assert ran.endswith(f"/{tool}/usr/share/debootstrap")
    assert lines[-1].endswith(f"with {tool}")
    assert "I: Retrieving" not in lines


@pytest.mark.processes
def test_an_installed_debootstrap_needs_no_apt(log: Path, tmp_path: Path) -> None:
    (tmp_path / "tools" / "apt-get").unlink()
    (tmp_path / "tools" / "debootstrap.sh").rename(tmp_path / "tools" / "debootstrap")
    base([])
    [ran] = log.read_text().splitlines()
    assert ran.endswith("with its own")


@pytest.mark.processes
def test_missing_package_lists_are_fetched_once(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LISTS", "")
    base([])
    assert [line.split()[-1] for line in log.read_text().splitlines()][:3] == ["mmdebstrap", "update", "mmdebstrap"]


@pytest.mark.processes
def test_failure_reports_the_last_output(log: Path, tmp_path: Path) -> None:
    (tmp_path / "tools" / "debootstrap.sh").write_text("echo E: no route to mirror; exit 3\n")
    with pytest.raises(CannotRun, match=r": debootstrap exited with code 3: E: no route to mirror\.$"):
        base([])


def test_needs_root(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(CannotRun, match="needs root"):
        check_machine()


def test_names_the_programs_that_are_missing(log: Path, tmp_path: Path) -> None:
    for name in ("wget", "apt-get"):
        (tmp_path / "tools" / name).unlink()
    with pytest.raises(CannotRun, match="needs wget, apt-get: install what is missing"):
        check_machine()


@pytest.mark.processes
def test_interrupt_leaves_no_process(log: Path, tmp_path: Path) -> None:
    (tmp_path / "tools" / "debootstrap.sh").write_text("/bin/sleep 600 & echo $! > $TOOLS/pid; echo started; wait\n")
    started: list[int] = []

    def progress(line: str) -> None:
        if (pid := tmp_path / "tools" / "pid").exists():
            started.append(os.pidfd_open(int(pid.read_text())))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt), bootstrapped(progress):
        pass
    ended, _, _ = select.select(started, [], [], 60)
    os.close(started[0])
    assert ended == started

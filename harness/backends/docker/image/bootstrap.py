"""Builds a Debian from its packages, for machines that reach a Debian mirror but no image registry.

mmdebstrap is the faster tool, but needs apt and all of Perl, so debootstrap is the fallback. Both check the mirror's
signatures. If one is missing, its package is unpacked into a temporary folder, and runs from there. Nothing is
installed on this machine. Unpacking a system needs root.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from raftstorm.harness.backends.docker.engine_address import find_engine
from raftstorm.harness.errors import CannotRun

SUITE: Final = "bookworm"
MIRROR: Final = "http://deb.debian.org/debian"
_KEYRING: Final = Path("usr/share/keyrings/debian-archive-keyring.gpg")
_LAST_LINES: Final = 3

Progress = Callable[[str], object]
"""Receives the current step, again at every line of its output, so that it can abort a long step by raising."""


@contextmanager
def bootstrapped(progress: Progress, packages: Sequence[str] = ()) -> Iterator[IO[bytes]]:
    """Yields a tar stream of a minimal Debian system with these packages. Raises CannotRun."""
    check_machine()
    with tempfile.TemporaryDirectory(prefix="raftstorm-base-") as scratch:
        try:
            root = _install("mmdebstrap", Path(scratch), packages, progress)
        except CannotRun as error:
            progress(str(error))
            root = _install("debootstrap", Path(scratch), packages, progress)
        _slim(root)
        with _tar_of(root) as stream:
            yield stream


def check_machine() -> None:
    """Raises CannotRun if this machine cannot bootstrap a Debian."""
    if os.geteuid() != 0:
        raise CannotRun(
            "Bootstrapping the base image from Debian packages needs root: "
            f"run `DOCKER_HOST={find_engine().url} raftstorm image build` once as root, or `docker pull "
            "debian:bookworm-slim` on a machine that reaches a registry."
        )
    wanted = ["wget", "gpgv", "tar", "dpkg-deb", "debootstrap" if shutil.which("debootstrap") else "apt-get"]
    missing = [program for program in wanted if shutil.which(program) is None]
    if missing:
        raise CannotRun(
            "Bootstrapping the base image from Debian packages needs "
            f"{', '.join(missing)}: install what is missing, or load a debian:bookworm-slim image manually."
        )


def _install(tool: str, parent: Path, packages: Sequence[str], progress: Progress) -> Path:
    """Installs Debian with one of the two tools, which take the same arguments, and returns its root directory."""

    def report(_line: str = "") -> None:
        progress(f"installing Debian {SUITE} from {MIRROR} with {tool}")

    report()
    scratch = parent.resolve() / tool
    scratch.mkdir()
    program, environment = shutil.which(tool), dict(os.environ)
    root, keyring = scratch / "root", Path("/") / _KEYRING
    if not program:
        tools = _unpack(tool, scratch, report)
        program = str(next(tools.glob(f"usr/*bin/{tool}")))
        environment["DEBOOTSTRAP_DIR"] = str(tools / "usr/share/debootstrap")
    if not keyring.exists():
        keyring = _unpack("debian-archive-keyring", scratch, report) / _KEYRING
    options = ["--variant=minbase", f"--include={','.join(['ca-certificates', *packages])}", f"--keyring={keyring}"]
    # The interpreters are named because the temporary folder may be mounted noexec.
    command = ["/bin/sh", program]
    if tool == "mmdebstrap":
        # Without --skip, it mounts this machine's /dev/shm inside a folder that is to be deleted.
        # Without the hook, it installs all of Perl only to merge /usr.
        hook = Path(program).resolve().parents[1] / "share/mmdebstrap/hooks/merged-usr"
        command = ["perl", program, "--skip=chroot/mount", "--dpkgopt=force-unsafe-io", f"--hook-dir={hook}"]
    try:
        _run(tool, [*command, *options, SUITE, str(root), MIRROR], environment, report)
    finally:
        _unmount(root)
    return root


def _unpack(package: str, scratch: Path, progress: Progress) -> Path:
    """Downloads a Debian package and returns the directory into which it was extracted."""
    folder = scratch / package
    folder.mkdir()
    try:
        _apt(["download", package], folder, progress)
    except CannotRun:
        # This machine's lists of packages may be missing or old, so new ones are downloaded to the temporary folder.
        (scratch / "lists" / "partial").mkdir(parents=True, exist_ok=True)
        (scratch / "cache" / "archives" / "partial").mkdir(parents=True, exist_ok=True)
        lists = [f"-oDir::State::Lists={scratch}/lists", f"-oDir::Cache={scratch}/cache"]
        _apt([*lists, "update"], folder, progress)
        _apt([*lists, "download", package], folder, progress)
    archive = next(folder.glob(f"{package}_*.deb"))
    _run("dpkg-deb", ["dpkg-deb", "-x", str(archive), str(folder)], dict(os.environ), progress)
    return folder


def _apt(arguments: Sequence[str], folder: Path, progress: Progress) -> None:
    # apt downloads as an unprivileged user of its own, which may not write here; as root it need not.
    _run("apt-get", ["apt-get", "-oAPT::Sandbox::User=root", *arguments], dict(os.environ), progress, folder)


def _run(
    tool: str, command: Sequence[str], environment: dict[str, str], progress: Progress, cwd: Path | None = None
) -> None:
    """Runs a program and passes each line of its output to `progress`.

    Raises CannotRun with the last lines if it fails. If `progress` raises an exception, the program and its children
    are killed."""
    if shutil.which(command[0]) is None:
        raise CannotRun(f"Bootstrapping the base image failed: `{command[0]}` is not installed.")
    lines: list[str] = []
    with _own_group(command, environment, cwd) as process:
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line.strip())
            progress(lines[-1])
    if process.returncode != 0:
        output = " / ".join(line for line in lines[-_LAST_LINES:] if line) or "no output"
        raise CannotRun(f"Bootstrapping the base image failed: {tool} exited with code {process.returncode}: {output}.")


@contextmanager
def _own_group(
    command: Sequence[str], environment: dict[str, str], cwd: Path | None
) -> Iterator[subprocess.Popen[str]]:
    """Runs a command in its own process group, so that an interrupt also kills its children."""
    with subprocess.Popen(
        command,
        env=environment,
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        start_new_session=True,
    ) as process:
        try:
            yield process
        except BaseException:
            os.killpg(process.pid, signal.SIGKILL)
            raise


def _unmount(root: Path) -> None:
    """Unmounts the file systems that an interrupted installation leaves behind.

    Otherwise, deleting the directory would touch the kernel's files."""
    for path in (root / "proc", root / "sys", *root.glob("dev/*")):
        if not path.is_symlink():  # a link may lead out of the directory
            subprocess.run(["umount", "-l", str(path)], check=False, capture_output=True)


def _slim(root: Path) -> None:
    """Removes package caches and documentation, and the host keys, which containers must not share."""
    for key in root.glob("etc/ssh/ssh_host_*"):
        key.unlink()
    # As in Debian's own images, later installations do not sync every file.
    (root / "etc/dpkg/dpkg.cfg.d/unsafe-io").write_text("force-unsafe-io\n")
    for below in ("var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/man", "usr/share/locale"):
        folder = root / below
        with suppress(FileNotFoundError):
            for entry in folder.iterdir():
                shutil.rmtree(entry) if entry.is_dir() and not entry.is_symlink() else entry.unlink()


@contextmanager
def _tar_of(root: Path) -> Iterator[IO[bytes]]:
    with subprocess.Popen(
        ["tar", "--numeric-owner", "--one-file-system", "-c", "-C", str(root), "."], stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        yield process.stdout
    if process.returncode != 0:
        raise CannotRun(f"Packing the bootstrapped base image failed: tar exited with code {process.returncode}.")

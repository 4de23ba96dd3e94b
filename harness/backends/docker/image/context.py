"""What goes into the node image: the Dockerfile, the scripts and the node's sources.

The name of the image is a hash of exactly these bytes, so the same content is never built twice, and any change leads
to a new image.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from hashlib import sha256
from pathlib import Path
from string import Template
from typing import Final

from raftstorm.harness.backends.source_digest import DockerIgnore
from raftstorm.harness.plugins.node.bundle import SERVER_DOCKERFILE, node_files, pack, shipped_source

_SCRIPTS: Final = "rootfs/usr/local/bin/"
_HASH_DIGITS: Final = 12
_AS_A_NODE: Final = b'\nUSER root\nENTRYPOINT []\nCMD ["node-boot"]\n'
"""The end of a team's Dockerfile. The harness starts and stops the server, so the container must not."""


@dataclass(frozen=True)
class BuildContext:
    """The files of a Docker build context, by path."""

    files: Mapping[str, bytes]
    executables: tuple[str, ...] = (_SCRIPTS,)
    """The files and directories that get the execute bit."""

    @property
    def digest(self) -> str:
        """A hash of the paths and contents, identical on every machine."""
        summary = sha256()
        for path, content in sorted(self.files.items()):
            summary.update(f"{path}\0{len(content)}\0".encode() + content)
        return summary.hexdigest()[:_HASH_DIGITS]

    def tar(self) -> bytes:
        return pack(self.files, executable=self.executables)


def build_context() -> BuildContext:
    """Assembles the node image's build context. Raises CannotRun if the installation is incomplete."""
    root = shipped_source()
    scripts = {f"{_SCRIPTS}{path.name}": path.read_bytes() for path in (root / "bin").iterdir() if path.is_file()}
    sources = {f"rootfs/opt/raftstorm/node_image/{path}": content for path, content in node_files(root).items()}
    dockerfile = (root / "Dockerfile").read_bytes()
    return BuildContext({"Dockerfile": dockerfile, **scripts, **sources})


def copy_context(source: Path) -> BuildContext | None:
    """Returns the build context of a copy of the node, or None if its Dockerfile would add nothing to the node image.

    The server's sources are uploaded for each run, so only a Dockerfile that the team has changed needs a build."""
    if not (source / "Dockerfile").is_file():
        return None
    dockerfile = (source / "Dockerfile").read_bytes()
    if any(dockerfile == (shipped_source() / name).read_bytes() for name in ("Dockerfile", SERVER_DOCKERFILE)):
        return None
    ignore = DockerIgnore(source)
    paths = [path.relative_to(source) for path in source.rglob("*") if path.is_file()]
    names = [str(path) for path in paths if not ignore.excludes(path) and not {"__pycache__", ".git"} & {*path.parts}]
    files = {name: (source / name).read_bytes() for name in names}
    if b"rootfs/" in dockerfile:  # earlier releases copied the Dockerfile of the node image itself
        files = {**build_context().files, **files}
    executables = [name for name in names if os.access(source / name, os.X_OK)]
    return BuildContext({**files, "Dockerfile": dockerfile + _AS_A_NODE}, (_SCRIPTS, *executables))


def node_packages() -> list[str]:
    """Returns the Debian packages that the Dockerfile installs."""
    (names,) = re.findall(r"packages='(.*?)'", (shipped_source() / "Dockerfile").read_text())
    return str(names).split()


def variant_context(packages: Sequence[str]) -> BuildContext:
    """Returns a build context that adds Debian packages to the node image."""
    template = Template(Path(__file__).with_name("variant.Dockerfile.template").read_text("utf-8"))
    dockerfile = template.substitute(packages=" ".join(sorted(packages)))
    return BuildContext({"Dockerfile": dockerfile.encode()})


@cache
def host_archive() -> bytes:
    """Returns a tar archive of the scripts and sources that an SSH host needs. Raises CannotRun."""
    root = shipped_source()
    scripts = {f"tools/{path.name}": path.read_bytes() for path in (root / "bin").iterdir() if path.is_file()}
    sources = {f"code/node_image/{path}": content for path, content in node_files(root).items()}
    return pack({**scripts, **sources}, executable="tools/")

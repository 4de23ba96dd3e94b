"""The image's name follows from its content alone."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

import pytest

from raftstorm.harness.backends.docker.image import BuildContext, build_context, default_tag
from raftstorm.harness.backends.docker.image.context import copy_context, node_packages, variant_context
from raftstorm.harness.cli.init_node import copy_node
from raftstorm.harness.plugins.node.bundle import shipped_source

FILES = {"Dockerfile": b"FROM x", "rootfs/usr/local/bin/node-boot": b"#!/bin/sh", "node_image/a.py": b"a"}


def test_digest_is_the_same_for_the_same_content() -> None:
    assert BuildContext(FILES).digest == BuildContext(dict(reversed(FILES.items()))).digest


@pytest.mark.parametrize(
    "changed",
    [
        {**FILES, "node_image/a.py": b"b"},
        {**FILES, "node_image/b.py": b""},
        {path: content for path, content in FILES.items() if path != "Dockerfile"},
        {**FILES, "Dockerfile": b"FROM xnode_image/a.py", "node_image/a.py": b""},
    ],
)
def test_digest_notices_every_change(changed: dict[str, bytes]) -> None:
    assert BuildContext(changed).digest != BuildContext(FILES).digest


def test_archive_depends_on_content_alone() -> None:
    archive = BuildContext(FILES).tar()
    assert archive == BuildContext(dict(reversed(FILES.items()))).tar()
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert {member.name: member.mode for member in tar} == {
            "Dockerfile": 0o644,
            "node_image/a.py": 0o644,
            "rootfs/usr/local/bin/node-boot": 0o755,
        }


def test_this_installations_context() -> None:
    files = build_context().files
    assert default_tag() == f"raftstorm/node:{build_context().digest}"
    assert {"Dockerfile", "rootfs/opt/raftstorm/node_image/runtime/__main__.py"} <= files.keys()
    assert {"python3", "openssh-server"} < set(node_packages())
    assert not [path for path, content in files.items() if content.startswith(b"\x7fELF")], "it must suit any machine"
    assert not [path for path in files if "__pycache__" in path or "node_image/bin/" in path]


def test_a_variant_has_more_packages_and_a_name_that_follows_from_them() -> None:
    variant = variant_context(["etcd-server", "curl"])
    assert b"install --no-install-recommends curl etcd-server" in variant.files["Dockerfile"]
    assert variant.digest == variant_context(["curl", "etcd-server"]).digest != variant_context(["curl"]).digest


def test_a_copy_is_built_only_once_its_dockerfile_has_changed(in_tmp_path) -> None:
    copy_node()
    source = Path("node_image")
    assert copy_context(source) is None
    assert copy_context(shipped_source()) is None
    with (source / "Dockerfile").open("a") as file:
        file.write("RUN ./setup")
    (source / "setup").touch(mode=0o755)
    (source / "secret").touch()
    (source / ".dockerignore").write_text("secret\n")
    context = copy_context(source)
    assert b"\nRUN ./setup\n" in context.files["Dockerfile"]
    assert context.files["Dockerfile"].endswith(b'CMD ["node-boot"]\n')
    with tarfile.open(fileobj=io.BytesIO(context.tar())) as archive:
        modes = {member.name: member.mode for member in archive}
    assert (modes["setup"], modes["raftctl.py"], modes.get("secret")) == (0o755, 0o644, None)

"""Builds the node image. Its tag is a hash of its content, so it is rebuilt exactly when that changes."""

from raftstorm.harness.backends.docker.image.base import BOOTSTRAPPED, PREFERRED
from raftstorm.harness.backends.docker.image.build import REPOSITORY, build, default_tag, ensure, ensure_copy, require
from raftstorm.harness.backends.docker.image.context import BuildContext, build_context

__all__ = [
    "BOOTSTRAPPED",
    "PREFERRED",
    "REPOSITORY",
    "BuildContext",
    "build",
    "build_context",
    "default_tag",
    "ensure",
    "ensure_copy",
    "require",
]

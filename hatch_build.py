"""The build hook that puts the top-level source directories into the `raftstorm` package.

A checkout does that with symbolic links, but a zip archive, or Git without `core.symlinks`, turns them into text files.
Hatch's `sources` option could move the directories too, but it rules out editable installs.
"""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGES = ("checkers", "harness", "node_image", "results", "workloads")
FORGET_EDITABLE_MODULE = 'import sys; sys.modules.pop("_editable_impl_raftstorm", None)\n'
"""An editable install imports that module at start-up. pytest then warns that it cannot rewrite this part of a plug-in,
which stops every project whose warnings are errors. An ordinary wheel has neither the module nor this line."""


class SubpackagesHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version != "editable":
            for package in PACKAGES:
                build_data["force_include"].update(self._files(package))
            return
        for package in PACKAGES:
            self._restore_link(package)
        self._scratch = TemporaryDirectory()
        start_up_file = Path(self._scratch.name, "raftstorm_editable.pth")
        start_up_file.write_text(FORGET_EDITABLE_MODULE)
        build_data["force_include_editable"][str(start_up_file)] = start_up_file.name

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        if version == "editable":
            self._scratch.cleanup()

    def _restore_link(self, package: str) -> None:
        link = Path(self.root, "raftstorm", package)
        if not link.is_dir():
            link.unlink(missing_ok=True)
            link.symlink_to(f"../{package}")

    def _files(self, package: str) -> dict[str, str]:
        """Maps each file that is not excluded to its path in the wheel."""
        files = [str(path.relative_to(self.root)) for path in Path(self.root, package).rglob("*") if path.is_file()]
        return {file: f"raftstorm/{file}" for file in sorted(files) if not self.build_config.path_is_excluded(file)}

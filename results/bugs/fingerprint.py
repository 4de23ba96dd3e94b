"""Tells whether two runs on real nodes had the same test, and whether the system changed between them.

harness/provenance/fingerprint.py computes the digests.
"""

from __future__ import annotations

import msgspec


class Fingerprint(msgspec.Struct, frozen=True, omit_defaults=True):
    """An empty digest is unknown, and is no evidence of a change."""

    test: str = ""
    """The faults, the load and the checks."""
    settings: str = ""
    client: str = ""
    services: str = ""
    """The commands, variables and mounted files of a compose file's services."""
    program: str = ""
    """The executable, the images that the run did not build, or else the servers' version."""
    built: str = ""
    sources: str = ""
    """The files from which the images were built, or else the git tree."""

    def changes_since(self, old: Fingerprint) -> list[str]:
        """Names the parts of the system that are known to differ."""

        def differs(name: str) -> bool:
            return len({getattr(old, name), getattr(self, name)} - {""}) > 1

        has_new_sources = differs("sources") and (differs("built") or not self.built)
        changes = {
            "the build": differs("program") or has_new_sources,
            "a setting": differs("settings"),
            "the client": differs("client"),
            "a service's configuration or a mounted file": differs("services"),
        }
        return [name for name, has_changed in changes.items() if has_changed]

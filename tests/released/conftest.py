"""Provides a disposable copy of what each release stored."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.released.archives import RELEASES
from tests.sampling import slow_after

COMPLETE_RELEASES = [release for release in RELEASES if (release / "runs/valid").exists()]


def releases_with(path: str, *, costly: bool = False) -> pytest.MarkDecorator:
    """Restricts `stored` to the releases that had a feature, identified by a file that they stored.

    A `costly` test is slow for all but the oldest of them, which differs most from today's code."""
    releases = [release for release in RELEASES if (release / path).exists()]
    assert releases, path
    cases = slow_after(1, releases) if costly else releases
    return pytest.mark.parametrize("stored", cases, indirect=True, ids=lambda release: release.name)


oldest_and_newest_by_default = pytest.mark.parametrize(
    "stored",
    slow_after(2, [COMPLETE_RELEASES[-1], *COMPLETE_RELEASES[:-1]]),
    indirect=True,
    ids=lambda release: release.name,
)
"""Makes a test slow for the complete releases between those two."""


@pytest.fixture(params=COMPLETE_RELEASES, ids=lambda release: release.name)
def stored(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "stored"
    shutil.copytree(request.param, folder)
    monkeypatch.chdir(folder)
    return folder

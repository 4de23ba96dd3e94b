"""Provides a disposable copy of what each release stored.

version_0_1_0 comes from commit 485d4cf, and version_0_1_0_07b4c14 from a later release with the same version number.
version_0_2_0 comes from commit eebfded9, version_0_3_0 from 4354899c, version_0_4_0 from 1d9c3aee, version_0_5_0
from e8a81c1b, version_0_6_0 from f8db7d46, and version_0_7_0 from 3999cb1f. version_0_8_0 comes from c193f5c1,
version_0_9_0 from 24e8a60b, version_0_10_0 from 2fc01994, version_0_11_0 from 14abfdb9, version_0_12_0 from
026afdd3, version_0_13_0 from c7e0caaa, version_0_14_0 from b18987eb, and version_0_15_0 from a073b34b; they have only
what differs from their predecessors. Each release adds a directory of what it stored; existing ones never change.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.sampling import slow_after

RELEASES = sorted(
    Path(__file__).parent.glob("version_*"), key=lambda path: (*map(int, path.name.split("_")[1:4]), path)
)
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

"""What each release stored, as one archive for each. An archive never changes, so it is unpacked only once."""

from __future__ import annotations

import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.paths import ROOT

RELEASED = ROOT / "build" / "released"
"""The unpacked archives, such as version_0_4_0. A test must copy what it changes."""

COMMITS = {
    "version_0_1_0": "485d4cf",
    "version_0_1_0_07b4c14": "07b4c14",
    "version_0_2_0": "eebfded9",
    "version_0_3_0": "4354899c",
    "version_0_4_0": "1d9c3aee",
    "version_0_5_0": "e8a81c1b",
    "version_0_6_0": "f8db7d46",
    "version_0_7_0": "3999cb1f",
    "version_0_8_0": "c193f5c1",
    "version_0_9_0": "24e8a60b",
    "version_0_10_0": "2fc01994",
    "version_0_11_0": "14abfdb9",
    "version_0_12_0": "026afdd3",
    "version_0_13_0": "c7e0caaa",
    "version_0_14_0": "b18987eb",
    "version_0_15_0": "a073b34b",
    "version_0_16_0": "4cf7b486",
}
"""The commit that wrote each archive, oldest first. Those from 0.8 to 0.15 have only what was new in their release."""


def unpack(name: str) -> Path:
    folder = RELEASED / name
    if folder.exists():
        return folder
    RELEASED.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=RELEASED.parent) as temporary:
        unpacked = Path(temporary, name)
        with tarfile.open(Path(__file__).with_name(f"{name}.tar.xz")) as archive:
            archive.extraction_filter = lambda member, path: member  # Python 3.11.2 has no `filter` argument
            archive.extractall(unpacked)
        with suppress(OSError):  # another worker of pytest was faster
            unpacked.rename(folder)
    return folder


RELEASES = [unpack(name) for name in COMMITS]

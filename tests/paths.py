"""Locations that tests read from."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"


def manual_page(name):
    """Finds a page by its file name in any part of the manual."""
    [path] = DOCS.rglob(name)
    return path

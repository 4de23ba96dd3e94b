"""Locations that tests read from."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"


def manual_page(name):
    """Finds a page by its file name in any part of the manual."""
    [path] = DOCS.rglob(name)
    return path


def manual_section(name, heading):
    """Returns the text below a second-level heading."""
    _, section = manual_page(name).read_text("utf-8").split(f"\n## {heading}\n")
    return section.partition("\n## ")[0]

"""The source files and directories that the manual names must exist."""

import re

from tests.paths import ROOT

PACKAGES = ("checkers", "harness", "node_image", "raftstorm", "results", "workloads")
TREES = (*PACKAGES, "benchmarks", "docs", "tests", ".ci")
PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *sorted((ROOT / "docs").rglob("*.md"))]
FINDINGS = ROOT / "docs/findings"
PATH = re.compile(r"(?<![\w./-])(?:[\w.-]+/)*\w+\.py\b")


def test_python_files_in_the_manual_exist():
    """A path may be relative to any directory. In guides and references, a bare name is usually the user's file."""
    files = [f"/{path.relative_to(ROOT)}" for tree in TREES for path in (ROOT / tree).rglob("*.py")]
    missing = []
    for page in PAGES:
        for path in PATH.findall(page.read_text()):
            if path.startswith("../"):
                continue  # a link, which `mkdocs build` checks
            is_ours = path.partition("/")[0] in TREES or page.parent.name == "internals" or FINDINGS in page.parents
            if is_ours and not any(file.endswith(f"/{path}") for file in files):
                missing.append(f"{page.name}: {path}")
    assert missing == []


def test_paths_in_the_findings_exist():
    """They stand in commands, where `mkdocs build` does not check them. Users supply programs/ themselves."""
    text = "".join(page.read_text() for page in FINDINGS.rglob("*.md"))
    named = set(re.findall(r"(?<![\w./-])(?:docs|benchmarks)/[\w./-]*\w", text)) - {"docs/findings/programs"}
    assert len(named) > 5
    assert [path for path in named if not (ROOT / path).exists()] == []


def test_directories_in_the_architecture_exist():
    directories = [f"/{path.parent.relative_to(ROOT)}/" for tree in TREES for path in (ROOT / tree).rglob("*.py")]
    named = re.findall(r"`([\w/]+/)`", (ROOT / "docs/internals/architecture.md").read_text())
    assert len(named) > 30
    assert [name for name in named if not any(f"/{name}" in directory for directory in directories)] == []

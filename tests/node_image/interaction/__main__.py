"""Runs the interaction scripts and lists those whose output has changed. With --rewrite it updates them."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.node_image.interaction.script import run_script, scripts


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.node_image.interaction", description=__doc__)
    parser.add_argument("files", type=Path, nargs="*", help="default: all")
    parser.add_argument("--rewrite", action="store_true")
    options = parser.parse_args()
    differ = 0
    for path in options.files or scripts():
        text = path.read_text("utf-8")
        actual = run_script(text)
        if actual == text:
            continue
        differ += 1
        print(f"{path.name} {'was rewritten' if options.rewrite else 'differs'}")
        if options.rewrite:
            path.write_text(actual, "utf-8")
    return 0 if options.rewrite or not differ else 1


if __name__ == "__main__":
    sys.exit(main())

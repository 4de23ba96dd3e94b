"""Measures how long Chromium takes to draw a report's timeline.

    python -m benchmarks.report_page REPORT...

It prints each file's size, wall-clock time and CPU time. The targets are one second for a 30 s run, and two seconds for
100,000 operations.
"""

from __future__ import annotations

import argparse
import shutil
import time
from pathlib import Path

from playwright.sync_api import Page, sync_playwright
from tabulate import tabulate


def measure(page: Page, report: Path) -> tuple[float, float]:
    """Returns wall-clock and CPU seconds."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    began = time.perf_counter()
    page.goto(report.resolve().as_uri())
    page.wait_for_function("performance.getEntriesByName('drawn').length")
    passed = time.perf_counter() - began
    metrics = {one["name"]: one["value"] for one in session.send("Performance.getMetrics")["metrics"]}
    return passed, float(metrics["TaskDuration"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("reports", nargs="+", type=Path)
    reports: list[Path] = parser.parse_args().reports
    rows = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        for report in reports:
            passed, computed = measure(browser.new_page(), report)
            rows.append([report, f"{report.stat().st_size / 1e6:.2f} MB", f"{passed:.2f} s", f"{computed:.2f} s"])
        browser.close()
    print(tabulate(rows, headers=["report", "size", "drawn after", "CPU time"]))


if __name__ == "__main__":
    main()

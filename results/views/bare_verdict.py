"""What the terminal and the report show in place of a view that raised an error.

It derives nothing, and repeats only what the checkers stated, so that it cannot fail in the same way.
"""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import plain

MAX_ANOMALIES: Final = 10


def bare_lines(verdict: StoredVerdict, error: str) -> list[str]:
    """Returns the verdict, its first anomalies or the reasons why it is unknown, and the line about the error."""
    word = plain(verdict.verdict or "not checked", 20).upper()
    lines = [f"{word}: {plain(verdict.run or verdict.source or '')}".removesuffix(": ")]
    lines += [plain(f"{anomaly.kind}: {anomaly.text}", 2000) for anomaly in verdict.anomalies[:MAX_ANOMALIES]]
    if len(verdict.anomalies) > MAX_ANOMALIES:
        lines.append(f"and {len(verdict.anomalies) - MAX_ANOMALIES:,} more")
    unknown = [result for result in verdict.checkers if result.verdict == Verdict.UNKNOWN]
    lines += [plain(f"{result.checker}: {result.reason}", 2000) for result in unknown]
    return [*lines, error]

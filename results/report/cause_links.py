"""A cause as a page shows it: a sentence whose parts link to their evidence."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftstorm.results.cause.claims import Cause
from raftstorm.results.cause.evidence_links import address
from raftstorm.results.report.untrusted_values import plain

MOST_CHARACTERS: Final = 1200
_EDGES: Final = re.compile(r"^([\s,;:.]*)(.*?)([\s,;:]*)$", re.DOTALL)


class Part(NamedTuple):
    before: str
    """What separates it from the part before: no part of the link."""
    text: str
    after: str
    address: str
    """Of its evidence, as the end of the page's own address; empty if there is none to look at."""


def parts(cause: Cause) -> Iterator[Part]:
    for claim in cause.claims:
        found = _EDGES.match(plain(claim.text, MOST_CHARACTERS))
        assert found is not None, "it matches any text"
        before, text, after = found.groups()
        yield Part(before, text, after, address(claim))

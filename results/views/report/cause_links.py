"""Splits the explanation of a cause into text fragments that link to their evidence."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from raftstorm.results.analysis.cause.evidence_links import address
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import plain

MAX_CHARACTERS: Final = 1200
_PUNCTUATION: Final = re.compile(r"^([\s,;:.]*)(.*?)([\s,;:]*)$", re.DOTALL)


class Link(NamedTuple):
    """The text of a link, with the unlinked punctuation before and after it."""

    before: str
    text: str
    after: str
    address: str
    """The URL fragment that shows the evidence, or an empty string."""


def links(claims: Iterable[Claim]) -> Iterator[Link]:
    for claim in claims:
        match = _PUNCTUATION.match(plain(claim.text, MAX_CHARACTERS))
        assert match is not None, "the pattern matches any text"
        before, text, after = match.groups()
        yield Link(before, text, after, address(claim))

"""Draws the events of a finding in one lane per node, for reports, searches and nightly results.

Each event has a column of its own, because the decisive ones are often milliseconds apart in a run of minutes.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final

from jinja2 import Template
from markupsafe import Markup

from raftstorm.results.analysis.cause.verdict_json import address
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import plain

MAX_LANES: Final = 5
"""In a larger cluster, only the nodes with an event get a lane."""


def event_lanes(events: Sequence[Claim], nodes: Sequence[str] = (), *, linked: bool = False) -> Markup:
    """Returns HTML with its own styles. If `linked`, each event links to its evidence in the same report."""
    if not events:
        return Markup()
    lanes = {event.node or "" for event in events} | {*(nodes if len(nodes) <= MAX_LANES else ())}
    return Markup(_template().render(events=events, lanes=sorted(lanes), address=linked and address, plain=plain))


@cache
def _template() -> Template:
    template: Template = Template(Path(__file__).with_suffix(".html.j2").read_text("utf-8"), autoescape=True)
    return template

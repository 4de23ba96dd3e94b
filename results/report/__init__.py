"""The report of a run, or of a single history: one self-contained page, report.html.

A map of the code, in reading order:

    values.py      foreign values (of histories, logs, verdicts) made safe to show
    source.py      the run folder read, whatever is missing or cut
    faults.py      nemesis events paired into faults with their time in force
    leadership.py  who led when, and each node's clock offset, from traces or the monitor's polls
    wording.py     verdicts, promises and operations in plain words
    scale.py       a time axis that keeps order exact and lets short operations be seen
    drawing.py     the contradicting operations of an anomaly, laid out to be drawn
    columns.py     the whole history as columns for the timeline
    over_time.py   what else the timeline shows: roles, clocks, phases
    likely.py      how likely the failure was from each moment on; failure_probability.js draws it
    messages.py    messages between nodes, as many as a page can hold, for a Lamport diagram
    page.py        all of it into the template

Whatever the template (page.html.j2, style.css) draws can be read and printed without scripts. They add the timeline:

    history.js     a history as typed arrays, with its measures and the search; operations.js: its rows as a track
    explorer.js    the report's own timeline; messages.js and messages_controls.js: the diagram of messages

Nothing is loaded from a network: scripts are inlined, and a content security policy permits only these, whatever a
value may contain. What is in shared/ needs nothing of a report; pages of `raftstorm serve` draw timelines with it:

    basics.js      what every script uses: colours, elements, pointers
    axis.js        the time that is shown, which everything drawn over it shares; the address of what is looked at
    timeline.js    tracks below each other on a canvas
    tracks.js      kinds of track: spans, nodes, curves, latency, throughput
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raftstorm.results.report.page import render, render_history

__all__ = ["render", "render_history"]


def __getattr__(name: str) -> Any:
    """The page needs jinja2; callers that need only words and values do without them."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raftstorm.results.report import page

    return getattr(page, name)

"""Builds the entries of a timetable in one call, as a schedule file lists them."""

from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Span


def span(at_s, until_s, kind, variant=None, exact=None, *, id="", strict=False, **conditions):
    return Span(
        at_s, until_s, Inject(kind, variant, id=id or f"{kind} at {at_s}", exact=exact, strict=strict), **conditions
    )

"""Keeps repetitions of a test out of the default run. `pytest -m slow` still runs them."""

import pytest


def slow_after(count, cases):
    """Returns the cases of a test with one parameter, all but the first `count` of them marked as slow."""
    return [pytest.param(case, marks=[pytest.mark.slow] * (number >= count)) for number, case in enumerate(cases)]

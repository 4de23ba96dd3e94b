"""Keeps repetitions of a test out of the default run. `pytest -m slow` still runs them."""

import inspect
from functools import wraps

import pytest
from hypothesis import given, settings


def slow_after(count, cases):
    """Returns the cases of a test with one parameter, all but the first `count` of them marked as slow."""
    return [pytest.param(case, marks=[pytest.mark.slow] * (number >= count)) for number, case in enumerate(cases)]


def sizes(names, default, *, slow):
    """Runs a test at a small size by default, and at its full size as a slow case. Several names take tuples."""
    small, full = ([default], [slow]) if isinstance(names, str) else (default, slow)
    cases = [pytest.param(*small, id="small"), pytest.param(*full, id="full", marks=pytest.mark.slow)]
    return pytest.mark.parametrize(names, cases)


def given_examples(default, *, slow, **strategies):
    """Hypothesis's `given` with two numbers of examples, because `settings` cannot depend on a test's parameter."""

    def decorate(test):
        @wraps(test)
        def run(examples, **arguments):
            settings(max_examples=examples)(given(**strategies)(test))(**arguments)

        names = ["examples", *(name for name in inspect.signature(test).parameters if name not in strategies)]
        run.__signature__ = inspect.Signature(inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY) for name in names)
        return sizes("examples", default, slow=slow)(run)

    return decorate

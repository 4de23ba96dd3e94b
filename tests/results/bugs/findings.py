"""Builds the records of failures that a trial's outcome has."""

from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.analysis.triggers import classes_in
from raftstorm.results.bugs.finished_run import Conditions, FinishedRun, Outcome


def finding_of(checker, kind, text, rule="", *, pattern="", site="", cannot_restart=False, after=(), **details):
    """`checker` is named as in a verdict, such as "set: set-full"."""
    workload, _, name = checker.rpartition(": ")
    failure = Failure("", workload, name, kind, rule, pattern, site=site, cannot_restart=cannot_restart)
    return ObservedFailure(
        failure, text, after=after, classes=classes_in(after), names_forms="forms" in details, **details
    )


def attempt_with(*failures, fingerprint, **fields):
    """Returns the result of a run on real nodes that has shown these failures, and has done all its steps."""
    outcome = Outcome.INVALID if failures else Outcome.VALID
    return FinishedRun(
        seed=0, outcome=outcome, failures=failures, fingerprint=fingerprint, conditions=Conditions(), **fields
    )

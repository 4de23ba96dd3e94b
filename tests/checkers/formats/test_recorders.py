"""Whatever a recorder's conventions, its verdict is never reversed, and true answers lead to the right one.

python -m tests.checkers.formats.test_recorders COUNT     prints how many recorders need no option
"""

from __future__ import annotations

import random
import re
import shlex
import sys
from collections import Counter
from fnmatch import fnmatchcase

import pytest

from raftstorm.checkers.library import check_bytes
from tests.checkers.formats.recorders import Recorder, corrupt, standard
from tests.sampling import sizes

ADVICE = re.compile(r"--map ('[^']*'|[^\s,]+(?:,[^\s,]+)*)(?: if (?:(?!--map).)*?\((valid|invalid|unknown)\))?")


def check(text, **options):
    try:
        result = check_bytes(text.encode(), **options)
    except ValueError as error:
        return "refused", str(error)
    return result.verdict, result.reason or ""


def follow_advice(text, recorder, right):
    """Answers each question truthfully, and returns the number of questions."""
    options, promised = {}, ""
    for questions in range(8):
        verdict, message = check(text, **options)
        assert promised in ("", verdict), message
        if verdict in ("valid", "invalid"):
            assert verdict == right, options
            return questions
        if "--nil-reads value" in message:
            options["ignore_nil_reads"], promised = False, ""
            continue
        known = {*options.get("map", "").split(",")}
        answers = [(shlex.split(option)[0], stated) for option, stated in ADVICE.findall(message)]
        true = [
            (entries, stated)
            for entries, stated in answers
            if "; try --map" in message
            or all(
                any(fnmatchcase(each, true) for true in recorder.true_entries) for each in {*entries.split(",")} - known
            )
        ]
        assert true, message
        options["map"], promised = true[0]
    raise AssertionError(f"the questions do not end: {message}")


def record(seed, size):
    rng = random.Random(seed)
    recorder = Recorder.draw(rng)
    operations = recorder.history(rng, size)
    if seed % 2:
        corrupt(rng, operations)
    right, _ = check(standard(recorder.known(operations)), model="cas-register")
    return recorder, recorder.write(rng, operations), right


def trial(seed, size):
    """Returns the right verdict and the number of options that it needed."""
    recorder, text, right = record(seed, size)
    try:
        return right, follow_advice(text, recorder, right)
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {recorder} is {right}: {error}\n{text}") from None


@pytest.mark.parametrize("count", [20, pytest.param(5_000, marks=pytest.mark.slow)])
def test_true_answers_lead_to_the_right_verdict(count):
    trials = [trial(seed, 60) for seed in range(count)]
    assert min(Counter(right for right, _ in trials)[each] for each in ("valid", "invalid")) > count / 4
    assert sum(questions == 0 for _, questions in trials) > count / 2


def test_a_cas_without_any_expected_value_is_refused_with_the_way_out():
    verdict, message = check("client,op,key,value,swapped,start,end\n1,cas,x,5,true,1,2\n1,get,x,5,,3,4\n")
    assert (verdict, "a Python file as --format" in message) == ("refused", True), message


@sizes("seeds", 60, slow=300)
def test_a_short_history_is_never_reversed(seeds):
    """It offers little evidence of the recorder's conventions, so it more often needs an option."""
    decided = 0
    for seed in range(seeds):
        recorder, text, right = record(seed, 10)
        verdict, _ = check(text)
        decided += verdict == right
        assert verdict in (right, "unknown", "refused"), (seed, recorder, text)
    assert decided > seeds / 3


if __name__ == "__main__":
    needed = Counter(trial(seed, 60)[1] for seed in range(int(sys.argv[1])))
    print(", ".join(f"{number / needed.total():.1%} needed {options}" for options, number in sorted(needed.items())))

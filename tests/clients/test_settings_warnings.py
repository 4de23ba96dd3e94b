"""A subclass may treat what a ready-made client warns of as sentences, or as limits."""

import re

from raftstorm.client import Limit
from raftstorm.clients.redis import Redis


def test_a_warning_is_a_sentence_and_a_limit():
    class Volatile(Redis):
        def info(self):
            return {"role": "master"}

        def _ask(self, *words):
            return [words[-1], "no"]

    warning = next(each for each in Volatile().settings_warnings() if each.startswith("Without `appendonly"))
    assert re.search("--not-promised", warning)
    assert " ".join(["Note:", warning]) == "Note: " + warning == f"Note: {warning.limit}"
    assert (isinstance(warning, Limit), "restart" in warning.faults) == (True, True)

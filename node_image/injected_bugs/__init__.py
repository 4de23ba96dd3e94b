"""The code of the deliberate bugs in the catalogue. The server imports none of it; variants.py says how it gets in.

A copy of the node needs no copy of this package. The harness adds it for a run with `--bug`.
"""

from . import commit, group_commit, liveness, log, membership, reads, recovery, replica, votes
from .variants import variant

__all__ = [
    "commit",
    "group_commit",
    "liveness",
    "log",
    "membership",
    "reads",
    "recovery",
    "replica",
    "variant",
    "votes",
]

"""Buggy variants of the Raft core (see `node_image.variants`)."""

from . import commit, liveness, log, membership, reads, votes

__all__ = ["commit", "liveness", "log", "membership", "reads", "votes"]

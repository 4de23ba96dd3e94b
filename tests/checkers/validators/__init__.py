"""Brute-force validators of the checkers' certificates, which the tests use as oracles."""

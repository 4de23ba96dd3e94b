"""Measures how often simulated runs reach the situations that put each Raft invariant to the test."""

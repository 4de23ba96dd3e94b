"""Checks that a system serves and recovers: availability, outages, failovers and the final recovery."""

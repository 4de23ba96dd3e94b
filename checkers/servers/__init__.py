"""Checks of what the servers themselves did: their exits, logs, assertions and handling of disk faults."""

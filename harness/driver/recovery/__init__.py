"""The waits, probes and final reads that show whether a cluster has recovered from its faults."""

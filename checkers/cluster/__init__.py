"""What happened to the cluster during a run: faults, versions, leaders and replication groups."""

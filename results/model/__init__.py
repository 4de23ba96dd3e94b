"""The facts of a recorded run, derived once from its files: operations, faults, leaders, crashes and log lines."""

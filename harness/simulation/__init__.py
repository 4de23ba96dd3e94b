"""The deterministic simulator: a whole run in one process and in virtual time."""

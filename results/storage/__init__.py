"""The files of a run directory: reading and writing them, their types, and handling their untrusted values."""

"""A small Raft store with a compose file and a one-file client, in which tests plant bugs."""

"""A FUSE file system for a node's data directory that can lose power, fill up, return errors and corrupt data.

Killing a process does not reveal a missing fsync, because the kernel keeps the written data. This file system holds
writes in its own memory, and passes them to a real directory (the *store*) on any kind of sync, after 30 s, or when
they take too much memory. A power failure discards some or all of the rest.

**What a power failure loses.**

By default, it loses only what ext4 or XFS can lose. A *strict* failure may lose anything that POSIX does not guarantee.

- A prefix of each file's unsynced changes (writes, truncations) survives, plus part of the next write. An append is cut
  at a page boundary, or at any byte if the failure is strict. The surviving writes may also lack single sectors.
- A prefix of the unsynced creations, renames and removals survives. By default, any sync that had to store metadata
  makes all earlier ones durable. In a strict failure, only the sync of a directory does.

**After a failed sync** the data stays readable, but its pages count as clean, as in Linux. The next sync succeeds
without writing them, and a power failure loses them unless they have been changed and synced again.

This package knows nothing about Raft or any particular server. Reading order: `unsynced_changes`, `extents` and `node`
(one file), `namespace` (directory entries), `backing_store`, `volume` (all together, with crashes), `corruption`,
`crash_points` and `held_calls` (faults at one call), `filesystem` (FUSE requests and their faults), `sync_calls` (the
syncs that are no requests), `control` (the control socket), `fuse` and `event_loop`, `__main__`. Its client is
harness/on_nodes/disk_client.py.
"""

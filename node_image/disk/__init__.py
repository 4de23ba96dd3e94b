"""A FUSE file system for a node's data directory that can lose power, fill up, return errors and corrupt data.

Killing a process does not reveal a missing fsync, because the kernel keeps the written data. This file system holds
writes in its own memory and passes them to a real directory (the *store*) only on fsync or fdatasync. A power failure
discards some or all of the unsynced data.

**What a power failure loses.** As much as POSIX allows a journaling file system to lose:

- A prefix of each file's unsynced changes (writes, truncations) survives, plus any part of the next write. Some sectors
  of the surviving writes may never have reached the disk.
- Directory entries are separate from file content. A create, rename or unlink is durable only after an fsync of the
  directory, so syncing just the file may leave it unreachable. A prefix of the unsynced directory changes survives.

**After a failed sync** the data stays readable, but its pages count as clean, as in Linux. The next sync succeeds
without writing them, and a power failure loses them unless they have been changed and synced again.

This package knows nothing about Raft or any particular server. Reading order: `unsynced_changes` (of one file),
`namespace` (directory entries), `backing_store`, `volume` (all together, with crashes), `corruption`, `crash_points`
and `held_calls` (faults at one call), `filesystem` (FUSE requests and their faults), `control` (the control socket),
`fuse` and `event_loop`, `__main__`. The script node_image/bin/node-disk is its client.
"""

"""The write-ahead log and snapshot formats, and crash recovery. Sans-IO: bytes in, effects out.

`recover(files)` reads the stored state, and `Storage(recovered)` continues writing from there. Reading order: records,
record_payloads, segment, snapshot_file, recovery, storage. docs/internals/storage-format.md specifies the format.
"""

from .errors import Corrupt
from .recovery import Recovered, recover
from .snapshot_file import SNAPSHOT_FILE, encode_snapshot
from .storage import SEGMENT_BYTES, Storage

__all__ = ["SEGMENT_BYTES", "SNAPSHOT_FILE", "Corrupt", "Recovered", "Storage", "encode_snapshot", "recover"]

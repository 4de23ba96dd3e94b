"""`writers.py NAME PATH...` writes one page to each file in the named way, and keeps them open until it is killed."""

import ctypes
import fcntl
import mmap
import os
import struct
import sys

DATA = b"x" * 4096
AIO_CALLS = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}
libc = ctypes.CDLL(None, use_errno=True)


def opened(path, flags=0):
    return os.open(path, os.O_RDWR | flags)


def made_direct(file):
    fcntl.fcntl(file, fcntl.F_SETFL, os.O_DIRECT)
    return file


def write_asynchronously(file, flags=0):
    setup, submit, get_events = AIO_CALLS[os.uname().machine]
    context, page, event = ctypes.c_ulong(), mmap.mmap(-1, len(DATA)), ctypes.create_string_buffer(32)
    page.write(DATA)
    address = ctypes.addressof(ctypes.c_char.from_buffer(page))
    request = ctypes.c_char_p(struct.pack("=12xiH2xIQQ24x", flags, 1, file, address, len(DATA)))
    one = ctypes.c_long(1)
    assert libc.syscall(setup, 1, ctypes.byref(context)) == 0
    assert libc.syscall(submit, context, one, ctypes.byref(request)) == 1
    assert libc.syscall(get_events, context, one, one, event, None) == 1
    assert struct.unpack("16xq8x", event.raw) == (len(DATA),)


def write_mapped(path):
    mapping = mmap.mmap(opened(path), 0)
    mapping.write(DATA)
    return mapping


def syncfs(path):
    """Keeps the descriptor open."""
    assert libc.syncfs(os.open(path, os.O_RDONLY)) == 0


def syncfs_and_reuse_descriptor(path):
    directory = os.open(os.path.dirname(path), os.O_RDONLY)
    assert libc.syncfs(directory) == 0
    os.close(directory)
    assert os.open("/proc/self/stat", os.O_RDONLY) == directory


def write(path):
    return os.write(opened(path), DATA)


def sync_before_write(path):
    if path == sys.argv[-1]:
        syncfs(path)
    write(path)


WHOLE_DISK = {
    "sync": lambda path: (write(path), path == sys.argv[-1] and os.sync()),
    "syncfs": lambda path: (write(path), syncfs(path)),
    "syncfs by a child": lambda path: (write(path), os.system(f"sync -f {path}")),
    "syncfs of a descriptor that is reused": lambda path: (write(path), syncfs_and_reuse_descriptor(path)),
    "mapping and syncfs": lambda path: (write_mapped(path), syncfs(path)),
}
MISPLACED = {
    "syncfs of another file system": lambda path: (write(path), syncfs("/proc")),
    "syncfs before the write": sync_before_write,
}
DURABLE = {
    "O_DSYNC": lambda path: os.write(opened(path, os.O_DSYNC), DATA),
    "RWF_DSYNC": lambda path: os.pwritev(opened(path), [DATA], 0, os.RWF_DSYNC),
    "AIO with O_DSYNC": lambda path: write_asynchronously(opened(path, os.O_DSYNC | os.O_DIRECT)),
    "AIO with O_DIRECT from fcntl": lambda path: write_asynchronously(made_direct(opened(path, os.O_DSYNC))),
    "AIO with RWF_DSYNC": lambda path: write_asynchronously(opened(path, os.O_DIRECT), os.RWF_DSYNC),
    "msync": lambda path: write_mapped(path).flush(),
    "mapping and fdatasync": lambda path: (write_mapped(path), os.fdatasync(opened(path))),
    "fsync of another descriptor": lambda path: (os.write(opened(path), DATA), os.fsync(os.open(path, os.O_RDONLY))),
}
UNSYNCED = {"write": write, "mapping": write_mapped}

if __name__ == "__main__":
    kept = [(DURABLE | UNSYNCED | WHOLE_DISK | MISPLACED)[sys.argv[1]](path) for path in sys.argv[2:]]
    os.write(1, b"written\n")
    sys.stdin.read()

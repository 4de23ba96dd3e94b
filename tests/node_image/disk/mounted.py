"""The faulty disk and real ext4 and XFS behind one interface, each mounted in a private namespace."""

from __future__ import annotations

import fcntl
import json
import os
import socket
import struct
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

PAGE = 4096
SHUTDOWN, WITHOUT_LOG_FLUSH, FIEMAP = 0x8004587D, 2, 0xC020660B


class Mounted:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        (directory / "mount").mkdir()
        (directory / "store").mkdir()
        command = ["unshare", "--mount", "--propagation", "private", "sh", "-c", "echo; read line"]
        self._holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._holder.stdout.readline()
        self.enter = ["nsenter", f"--mount=/proc/{self._holder.pid}/ns/mnt", "env", "-C", str(directory)]
        self.root = Path(f"/proc/{self._holder.pid}/root{directory}/mount")

    def close(self) -> None:
        self._holder.communicate()


class FaultyDisk(Mounted):
    def __init__(self, directory: Path, program=("-m", "raftstorm.node_image.disk")) -> None:
        super().__init__(directory)
        self._seeds = count()
        arguments = ["--store", "store", "--mount", "mount", "--control", "socket"]
        self._daemon = subprocess.Popen([*self.enter, sys.executable, *program, *arguments])
        while not (directory / "socket").exists():
            assert self._daemon.poll() is None
            time.sleep(0.01)

    def request(self, **command):
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as responses:
            connection.connect(f"/proc/{self._daemon.pid}/cwd/socket")
            connection.sendall(json.dumps(command).encode() + b"\n")
            response = json.load(responses)
        assert "error" not in response
        return response

    def lose_power(self, server: subprocess.Popen, **how) -> None:
        self.request(do="cut", pid=server.pid, seed=next(self._seeds), after=None, tear=False, within_s=1, **how)
        server.wait()
        self.request(do="power")

    @contextmanager
    def full(self):
        self.request(do="set", no_space=True)
        yield
        self.request(do="set")

    @contextmanager
    def failing(self, file: int, offset: int):
        self.request(do="set", sync_fails=True)
        yield
        self.request(do="set")

    def close(self) -> None:
        self._daemon.kill()
        self._daemon.wait()
        super().close()


class Ext4(Mounted):
    """An image on a small tmpfs. A write fails where the image has a hole while the tmpfs is full."""

    program = "mkfs.ext4"
    preparation = (
        "mount -t tmpfs -o size=34M,huge=never none store && truncate -s 32M store/image"
        " && mkfs.ext4 -q -b4096 -Elazy_itable_init=0 store/image && fallocate -l 32M store/image"
    )

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._run(f"{self.preparation} && mount -o loop store/image mount")

    def _run(self, script: str) -> None:
        subprocess.run([*self.enter, "sh", "-c", script], check=True)

    def lose_power(self, server: subprocess.Popen, **how) -> None:
        root = os.open(self.root, os.O_RDONLY)
        assert os.fstat(root).st_dev != self.directory.stat().st_dev, "only the image may be shut down"
        fcntl.ioctl(root, SHUTDOWN, struct.pack("I", WITHOUT_LOG_FLUSH))
        os.close(root)
        server.kill()
        server.wait()
        self._run("umount mount && mount -o loop store/image mount")

    def full(self):
        return filled(self.root)

    def failing(self, file: int, offset: int):
        extents = fcntl.ioctl(file, FIEMAP, struct.pack("QQIIII", offset, PAGE, 0, 0, 1, 0) + bytes(56))
        logical, physical = struct.unpack_from("QQ", extents, 32)
        self._run(f"fallocate --punch-hole -o {physical + offset - logical} -l {PAGE} store/image")
        return filled(self.root.parent / "store")


class Xfs(Ext4):
    """It is too large to be filled, and serves only for power failures."""

    program = "mkfs.xfs"
    preparation = "mount -t tmpfs none store && truncate -s 300M store/image && mkfs.xfs -q store/image"


@contextmanager
def filled(directory: Path):
    with open(directory / "filler", "wb", buffering=0) as filler:
        for size in (1 << 20, PAGE, PAGE):
            with suppress(OSError):
                while True:
                    filler.write(bytes(size))
            os.fsync(filler)
    yield
    (directory / "filler").unlink()

"""Control the simulated disk and network (hardware.c and delay.c)."""
import contextlib
import os
import socket
import statistics
import struct
import subprocess
import time
from typing import Iterable, Iterator

import cluster

from . import HERE

# The layout of struct Hardware.
FILE_BYTES = 1 << 19
SEEMS_IDLE_OFFSET = 12
DETOURS_OFFSET = 16
DETOURS_MAX = 32
HANGS_OFFSET = 144
LONGEST_OFFSET = 148


def without_simulation() -> dict[str, str]:
    """Return the environment for a client, which is always next to its server."""
    return {name: value for name, value in os.environ.items() if name != "LD_PRELOAD"}


class Hardware:
    """All programs that this process starts from now on run on the simulated hardware."""

    def __init__(self, directory: str) -> None:
        self.path = os.path.join(directory, "hardware")
        self.delay_program = os.path.join(directory, "delay")
        self.delay_lines: dict[int, subprocess.Popen[bytes]] = {}
        self.delay_ports: dict[int, int] = {}
        library = os.path.join(directory, "hardware.so")
        gcc = ("gcc", "-O2", "-D_GNU_SOURCE", "-o")
        cluster.run(*gcc, library, "-shared", "-fPIC", os.path.join(HERE, "hardware.c"), "-ldl")
        cluster.run(*gcc, self.delay_program, "-pthread", os.path.join(HERE, "delay.c"))
        with open(self.path, "wb") as file:
            file.truncate(FILE_BYTES)
        os.chmod(self.path, 0o666)
        self.environment = {"NODEDB_HARDWARE": self.path, "LD_PRELOAD": library}
        os.environ.update(self.environment)

    def _write(self, offset: int, data: bytes) -> None:
        with open(self.path, "r+b") as file:
            file.seek(offset)
            file.write(data)

    def set_delays(self, fsync_us: int = 0, read_us: int = 0, round_trip_us: int = 0) -> None:
        self._write(0, struct.pack("=III", fsync_us, read_us, round_trip_us // 2))

    @contextlib.contextmanager
    def delays(self, fsync_us: int = 0, read_us: int = 0, round_trip_us: int = 0) -> Iterator[None]:
        self.set_delays(fsync_us, read_us, round_trip_us)
        try:
            yield
        finally:
            self.set_delays()

    @contextlib.contextmanager
    def seeming_idle(self) -> Iterator[None]:
        """Make the servers believe that all cores but one are idle."""
        self._write(SEEMS_IDLE_OFFSET, struct.pack("=I", 1))
        try:
            yield
        finally:
            self._write(SEEMS_IDLE_OFFSET, struct.pack("=I", 0))

    def set_hung(self, is_hung: bool) -> None:
        self._write(HANGS_OFFSET, struct.pack("=I", is_hung))

    def take_longest_wait_us(self) -> int:
        """Return the longest delay of a write or an fsync since the previous call."""
        with open(self.path, "rb") as file:
            longest_us: int = struct.unpack("=I", os.pread(file.fileno(), 4, LONGEST_OFFSET))[0]
        self._write(LONGEST_OFFSET, bytes(4))
        return longest_us

    def add_delay_lines(self, ports: Iterable[int]) -> None:
        """Send the servers' new connections to these ports through delay lines."""
        for port in ports:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                self.delay_ports[port] = listener.getsockname()[1]
                self.delay_lines[port] = subprocess.Popen(
                    [self.delay_program, str(port)], stdin=listener.fileno(),
                    env=without_simulation())
        self._write_detours()

    def remove_delay_lines(self, ports: Iterable[int]) -> None:
        for port in set(ports) & set(self.delay_lines):
            del self.delay_ports[port]
            process = self.delay_lines.pop(port)
            process.kill()
            process.wait()
        self._write_detours()

    def _write_detours(self) -> None:
        detours = b"".join(struct.pack("=HH", *pair) for pair in self.delay_ports.items())
        self._write(DETOURS_OFFSET, detours.ljust(4 * DETOURS_MAX, b"\0"))

    def real_fsync_us(self) -> float:
        """Return the median duration of an fsync on the real disk."""
        durations = []
        with open(self.path + ".probe", "wb", buffering=0) as file:
            for _ in range(200):
                file.write(b"x" * 512)
                began = time.monotonic()
                os.fdatasync(file.fileno())
                durations.append(time.monotonic() - began)
        os.unlink(self.path + ".probe")
        return statistics.median(durations) * 1e6

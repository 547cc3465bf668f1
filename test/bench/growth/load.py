"""Run pgbench against one system, and sample the CPU time of its processes.

Invariant: the clients stay connected from the warm-up to the last sample, so no sample includes
connecting or a session's first use of a shard. They are stopped while another system has its turn.
"""
import collections
import contextlib
import dataclasses
import glob
import os
import signal
import subprocess
import tempfile
import time
from typing import Iterator, NamedTuple

import cluster
import paced_clients
from suite import processes

RESUME_SECONDS = 1.5
# Each server has only one of these for all its commits, or one for each standby.
SERIAL_KINDS = ("raft worker", "walsender")
KINDS = (*SERIAL_KINDS, "branch", "applier", "guard", "walreceiver", "startup")
LOWEST_PRIORITY, HIGHEST_PRIORITY = 19, -20


class Thread(NamedTuple):
    node: int
    kind: str
    tid: int


@dataclasses.dataclass
class Sample:
    began: float
    ended: float
    used_us: dict[Thread, float]
    private_mb: float  # of the largest process
    transactions: int = 0  # known when the clients have ended

    def costs(self, field: str, kinds: tuple[str, ...] = ()) -> dict[object, float]:
        """Return the microseconds for each transaction, summed by a field of Thread."""
        sums: dict[object, float] = collections.defaultdict(float)
        for thread, used in self.used_us.items():
            if not kinds or thread.kind in kinds:
                sums[getattr(thread, field)] += used / self.transactions
        return sums


def kind_of(pid: int) -> str:
    title = processes.title(pid)
    return next((kind for kind in KINDS if kind in title),
                "backend" if "127.0.0.1(" in title else "other")


@contextlib.contextmanager
def priority(tids: list[int], niceness: int) -> Iterator[None]:
    def set_all(value: int) -> None:
        for tid in tids:
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, tid, value)
    set_all(niceness)
    try:
        yield
    finally:
        set_all(0)


class Load:
    def __init__(self, servers: list[cluster.Server], entry_count: int) -> None:
        """The clients connect to the first entry_count servers."""
        self.servers, self.entry_count = servers, entry_count
        self.clients: list[subprocess.Popen[bytes]] = []
        self.samples: list[Sample] = []

    def _signal(self, number: int) -> None:
        for client in self.clients:
            client.send_signal(number)

    def _cpu_times(self) -> dict[Thread, float]:
        used = {}
        for node, server in enumerate(self.servers):
            for pid in processes.of_server(server):
                kind = kind_of(pid)
                with contextlib.suppress(OSError):
                    for tid in map(int, os.listdir(f"/proc/{pid}/task")):
                        used[Thread(node, kind, tid)] = processes.cpu_us(tid)
        return used

    def _start(self, folder: str, script: str, client_count: int) -> None:
        with open(os.path.join(folder, "load.sql"), "w", encoding="utf-8") as file:
            file.write(script)
        for server in self.servers[:self.entry_count]:
            self.clients.append(subprocess.Popen(
                [os.path.join(cluster.BIN, "pgbench"), "-n", "-M", "prepared", "-f", "load.sql",
                 "-l", "-c", str(client_count), "-T", str(paced_clients.LONGEST_SECONDS),
                 server.dsn()], cwd=folder, stdout=subprocess.DEVNULL))

    @contextlib.contextmanager
    def connected(self, script: str, client_count: int, warm_up: int) -> Iterator[None]:
        """Enter the block when the average client has run warm_up transactions."""
        def end_times() -> list[float]:
            return [began + ms / 1000 for path in glob.glob(logs)
                    for began, ms in paced_clients.read_log(path)]

        def is_warm() -> bool:
            if any(client.poll() is not None for client in self.clients):
                return True  # reported below
            count = 0
            for path in glob.glob(logs):
                with open(path, "rb") as log:
                    count += log.read().count(b"\n")
            return count >= warm_up * client_count * self.entry_count

        with tempfile.TemporaryDirectory() as folder:
            logs = os.path.join(folder, "pgbench_log*")
            try:
                self._start(folder, script, client_count)
                cluster.poll("the warm-up", is_warm, 900, 0.5)
                self._signal(signal.SIGSTOP)
                yield
            finally:
                self._signal(signal.SIGALRM)  # pgbench's own timer, so it flushes its log
                self._signal(signal.SIGCONT)
                failed = any([client.wait() for client in self.clients])
            if failed:
                raise RuntimeError("pgbench failed")
            ends = end_times()
        for sample in self.samples:
            sample.transactions = sum(sample.began <= at < sample.ended for at in ends)

    def take_turn(self, seconds: float, saturated: bool = False) -> None:
        """With `saturated`, the serial processes run last, and so work in large batches."""
        serial = [t.tid for t in self._cpu_times() if saturated and t.kind in SERIAL_KINDS]
        with priority(serial, LOWEST_PRIORITY), priority([os.getpid()], HIGHEST_PRIORITY):
            self._signal(signal.SIGCONT)
            time.sleep(RESUME_SECONDS)
            began, before = time.time(), self._cpu_times()
            time.sleep(seconds)
            ended, after = time.time(), self._cpu_times()
            self._signal(signal.SIGSTOP)
        self.samples.append(Sample(
            began, ended, {t: max(0, used - before.get(t, 0)) for t, used in after.items()},
            max(processes.private_mb(thread.tid) for thread in after)))

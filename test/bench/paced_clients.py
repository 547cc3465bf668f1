"""Run pgbench on several nodes at a fixed rate, and report when each transaction ran."""
import contextlib
import glob
import os
import signal
import subprocess
import tempfile
from typing import Any, Iterator

import cluster

LONGEST_SECONDS = 3600

Transaction = tuple[float, float]  # the scheduled start in seconds since 1970, the latency in ms


def read_log(path: str) -> Iterator[Transaction]:
    with open(path) as log:
        for fields in map(str.split, log):
            if not fields[2].isdigit():
                raise RuntimeError("a transaction failed: " + " ".join(fields))
            seconds = int(fields[2]) / 1e6
            yield int(fields[4]) + int(fields[5]) / 1e6 - seconds, seconds * 1000


@contextlib.contextmanager
def run(c: Any, scripts: dict[int, str], rate: float,
        clients_per_node: int = 1) -> Iterator[list[Transaction]]:
    """Run each node's script during the block. The list is filled when the block ends."""
    transactions: list[Transaction] = []
    with tempfile.TemporaryDirectory(dir=c.dir) as logs:
        clients = [subprocess.Popen(
            [os.path.join(cluster.BIN, "pgbench"), "-n", "-f", script, "-c", str(clients_per_node),
             "-T", str(LONGEST_SECONDS), "-R", str(rate / len(scripts)), "-l",
             "--log-prefix", os.path.join(logs, "node%d" % node), c.dsn(node)],
            stdout=subprocess.DEVNULL) for node, script in scripts.items()]
        try:
            yield transactions
        finally:
            for client in clients:
                client.send_signal(signal.SIGALRM)  # pgbench's own timer, so it flushes its log
            failed = any([client.wait() for client in clients])
        if failed:
            raise RuntimeError("pgbench failed")
        for path in glob.glob(os.path.join(logs, "*")):
            transactions.extend(read_log(path))

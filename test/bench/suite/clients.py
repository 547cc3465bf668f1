"""Run a workload with pgbench or sysbench, and collect what the clients report."""
import dataclasses
import glob
import os
import random
import re
import signal
import statistics
import subprocess
import tempfile
from typing import Callable, Optional, Sequence

import postgres

from . import galera
from .hardware import without_simulation
from .systems import Postgres, System, session_options

PGBENCH = os.path.join(postgres.BIN, "pgbench")
TIMEOUT_S = 300


@dataclasses.dataclass(frozen=True)
class Dataset:
    """Tables in a schema of their own. A system loads them again only if the size has changed."""
    schema: str
    size: int
    load: Callable[[System], object]


@dataclasses.dataclass(frozen=True)
class Workload:
    """Either pgbench scripts with their weights, or the arguments for a test of sysbench."""
    dataset: Dataset
    scripts: Sequence[tuple[str, int]] = ()
    protocol: str = "prepared"
    sysbench: Sequence[str] = ()


@dataclasses.dataclass(frozen=True)
class Outcome:
    committed: int
    tps: float
    retried_percent: float  # of all attempts
    median_ms: float  # including retries
    commit_times: list[float]  # seconds since 1970, in order; only pgbench reports them


class ClientError(Exception):
    """A client failed. The servers may still be fine."""


def sysbench_environment(schema: str, level: str = "") -> dict[str, str]:
    return dict(without_simulation(), PGOPTIONS=session_options(schema, level))


class Clients:
    """Clients that are divided evenly among some nodes. They run inside a `with` block.

    Each client runs for `seconds`, or else for a number of `transactions`. level is a
    nodedb.read_consistency.
    """

    def __init__(self, system: System, workload: Workload, count: int, *, seconds: int = 0,
                 transactions: int = 0, nodes: Sequence[int] = (0,), level: str = "") -> None:
        self.system, self.workload, self.nodes, self.level = system, workload, nodes, level
        self.count_per_node = count // len(nodes)
        self.seconds, self.transactions = seconds, transactions
        self.uses_pgbench = isinstance(system, Postgres) and not workload.sysbench
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> "Clients":
        self.dir = tempfile.TemporaryDirectory(prefix="nodedb-clients-")
        self.output = open(os.path.join(self.dir.name, "output"), "a+", encoding="utf-8")
        commands = [self._pgbench(node) if self.uses_pgbench else self._sysbench(node)
                    for node in self.nodes]
        environment = sysbench_environment(self.workload.dataset.schema, self.level)
        self.processes = [subprocess.Popen(command, stdout=self.output, stderr=self.output,
                                           env=environment) for command in commands]
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.output.close()
        self.dir.cleanup()

    def _write(self, name: str, text: str) -> str:
        with open(os.path.join(self.dir.name, name), "w", encoding="utf-8") as file:
            file.write(text)
        return file.name

    def _pgbench(self, node: int) -> list[str]:
        assert isinstance(self.system, Postgres)
        scripts = [f"--file={self._write(f'{number}.sql', text)}@{weight}"
                   for number, (text, weight) in enumerate(self.workload.scripts)]
        return [PGBENCH, "--no-vacuum", *scripts, "--max-tries=100",
                f"--protocol={self.workload.protocol}", f"--client={self.count_per_node}",
                f"--jobs={2 if self.count_per_node >= 16 else 1}",
                f"--time={self.seconds}" if self.seconds else f"--transactions={self.transactions}",
                "--log", f"--log-prefix={self.dir.name}/log", self.system.servers[node].dsn()]

    def _sysbench(self, node: int) -> list[str]:
        test = self.workload.sysbench or [self._write("script.lua", galera.translate_scripts(
            self.workload.scripts, strong_reads=self.level != "local"))]
        return ["sysbench", *test,
                *self.system.sysbench_options(node, self.workload.dataset.schema),
                f"--threads={self.count_per_node}", f"--time={self.seconds}",
                f"--events={self.transactions * self.count_per_node}", "--percentile=50",
                f"--rand-seed={random.randrange(1, 2**31)}", "run"]

    def running(self) -> bool:
        return all(process.poll() is None for process in self.processes)

    def end_early(self) -> None:
        """Make pgbench behave as if its time were over."""
        for process in self.processes:
            process.send_signal(signal.SIGALRM)

    def wait(self) -> Outcome:
        failed = [process.wait(TIMEOUT_S) for process in self.processes]
        self.output.seek(0)
        output = self.output.read()
        outcome = None if any(failed) else (
            self._parse_pgbench(output) if self.uses_pgbench else _parse_sysbench(output))
        if outcome is None:
            errors = re.findall(r"(?im)^.*(?:error|fatal|failed).*", output)
            raise ClientError("\n".join(errors[:3]) or output)
        return outcome

    def _parse_pgbench(self, output: str) -> Optional[Outcome]:
        rows = []
        for path in glob.glob(f"{self.dir.name}/log*"):
            with open(path, encoding="utf-8") as file:
                rows += [line.split() for line in file]
        # The columns are client, number, latency or "failed", script, seconds, microseconds and
        # retries.
        if not rows or not all(row[2].isdigit() for row in rows):
            return None
        retries = sum(int(row[6]) for row in rows)
        return Outcome(len(rows), sum(_numbers(r"(?m)^tps = ([\d.]+)", output)),
                       100 * retries / (retries + len(rows)),
                       statistics.median(int(row[2]) for row in rows) / 1000,
                       sorted(int(row[4]) + int(row[5]) / 1e6 for row in rows))


def _numbers(pattern: str, text: str) -> list[float]:
    return [float(number) for number in re.findall(pattern, text)]


def _parse_sysbench(output: str) -> Optional[Outcome]:
    committed = int(sum(_numbers(r"transactions: +(\d+)", output)))
    retries = sum(_numbers(r"ignored errors: +(\d+)", output))
    if not committed:
        return None
    return Outcome(committed, sum(_numbers(r"transactions: .*\(([\d.]+)", output)),
                   100 * retries / (retries + committed),
                   statistics.median(_numbers(r"percentile: +([\d.]+)", output)), [])


def run(system: System, workload: Workload, count: int, *, seconds: int = 0, transactions: int = 0,
        nodes: Sequence[int] = (0,), level: str = "") -> Outcome:
    with Clients(system, workload, count, seconds=seconds, transactions=transactions, nodes=nodes,
                 level=level) as clients:
        return clients.wait()

#!/usr/bin/env python3
"""Measure statements on remote shards, and compare them with one server (`make bench-remote`).

The exit status is 1 if a statement fails, an answer differs from the single server's, or a process
exceeds the memory limit. test/bench/README.md describes the method and the cases.
"""
import argparse
import contextlib
import itertools
import os
import signal
import sys
import tempfile
import time
from statistics import median
from typing import Iterator, Sequence

sys.dont_write_bytecode = True
from suite import processes  # noqa: E402
from suite.distance import ROUND_TRIP_MS  # noqa: E402
from suite.hardware import Hardware  # noqa: E402
from suite.results import MEMORY_LIMIT_MB, format_number, markdown_table  # noqa: E402
from suite.systems import Nodedb, Plain, Postgres  # noqa: E402
import analytics  # noqa: E402
import cluster  # noqa: E402
import pq  # noqa: E402
import remote_cases  # noqa: E402
import replicas  # noqa: E402
import scale  # noqa: E402
from remote_cases import Case, Session, Workload  # noqa: E402

HOLDERS = (2, 3, 4)  # each of these nodes leads the data group with its number
TRIP_SAMPLES = 5
SETTLE_SECONDS = 10
HEADER = ["Case", "Operation", "Requests", "Round trips", "CPU time, one server",
          "CPU time, all nodes", "Ratio (range)", "Private memory"]


class Failure(Exception):
    """A case has no valid result. The remaining cases can still run."""


class Sharded(Nodedb):
    """Four nodes, of which the first holds no shard. Rebalancing would give it some."""
    node_count = 4
    init_options = "data_groups => 4"
    own_settings = ("nodedb.auto_rebalance = off",)

    def place(self, factor: int) -> None:
        replicas.set_factor(self.cluster, factor)
        for group in HOLDERS:
            replicas.place(self.cluster, group, [group] if factor == 1 else HOLDERS)

    def settle(self) -> None:
        for group in self.cluster:
            self.cluster.lead(group, group)
        self.cluster.wait_caught_up()

    def requests(self) -> float:
        return float(self.cluster.value(
            1, "SELECT sum(value) FROM nodedb.metrics WHERE name IN"
            " ('nodedb_remote_requests_total', 'nodedb_lock_requests_total')", consistency="local"))


def pids(system: Postgres) -> list[int]:
    return [pid for server in system.servers for pid in processes.of_server(server)]


def settled_cpu_ms(system: Postgres) -> float:
    """Wait for the work that follows a reply, without a query that would cost CPU time itself."""
    quiet, deadline = 0, time.monotonic() + SETTLE_SECONDS
    while quiet < 3 and time.monotonic() < deadline:
        time.sleep(0.01)
        busy = any(cluster.state(f"/proc/{pid}") in "RD" for pid in pids(system))
        quiet = 0 if busy else quiet + 1
    return float(sum(scale.cpu_ms(each, processes.of_server(each)) for each in system.servers))


def idle_ms_per_s(system: Postgres) -> float:
    before, began = settled_cpu_ms(system), time.monotonic()
    time.sleep(0.5)
    return (settled_cpu_ms(system) - before) / (time.monotonic() - began)


class Runner:
    """The sessions and samples of one case on one system."""

    def __init__(self, system: Postgres, case: Case, numbers: Iterator[int],
                 stack: contextlib.ExitStack) -> None:
        self.system, self.case, self.numbers = system, case, numbers
        self.sessions: list[Session] = [
            stack.enter_context(Session(system.dsn(node % len(system.servers)), case.prepares))
            for node in range(Sharded.node_count if case.on_all_nodes else 1)]
        self.cpu_ms: list[float] = []
        self.requests: list[float] = []

    def run(self, count: int, round_trip_ms: int = 0) -> float:
        """Let the sessions take `count` turns. Return the first session's median latency in ms."""
        latencies = []
        for _ in range(count):
            for session in self.sessions[1:]:
                self.case.operation(session, next(self.numbers))
            with self.system.hardware.delays(round_trip_us=round_trip_ms * 1000):
                began = time.monotonic()
                self.case.operation(self.sessions[0], next(self.numbers))
                latencies.append((time.monotonic() - began) * 1000)
        return median(latencies)

    def run_round(self, idle: float) -> None:
        requests = self.system.requests if isinstance(self.system, Sharded) else lambda: 0.0
        sent, before, began = requests(), settled_cpu_ms(self.system), time.monotonic()
        self.run(self.case.runs)
        used = settled_cpu_ms(self.system) - before - idle * (time.monotonic() - began)
        self.cpu_ms.append(used / self.case.runs / len(self.sessions))
        self.requests.append((requests() - sent) / self.case.runs)

    def ratio_to(self, other: "Runner") -> str:
        ratios = [ours / theirs for ours, theirs in zip(self.cpu_ms, other.cpu_ms)]
        return (f"{median(self.cpu_ms) / median(other.cpu_ms):.1f}"
                f" ({min(ratios):.1f} to {max(ratios):.1f})")


class Comparison:
    def __init__(self, plain: Plain, sharded: Sharded, rounds: int) -> None:
        self.plain, self.sharded, self.rounds = plain, sharded, rounds
        self.systems = (plain, sharded)
        self.next_number = 0
        self.idle = 0.0
        self.notes: list[str] = []
        self.failures: list[str] = []

    def load(self, workload: Workload) -> None:
        tables, first = [*workload.reference, *workload.sharded], workload.sharded[0]
        with self.plain.connect() as one, self.sharded.connect() as many:
            one.execute(workload.tables + ";" + workload.rows)
            many.execute(workload.tables)
            for table in workload.sharded:
                how = workload.shard_count if table == first else f"colocate_with => '{first}'"
                many.execute(f"SELECT nodedb.create_distributed_table($1, $2, {how})",
                             table, workload.column)
            for table in tables:
                analytics.copy_table(table, self.plain.dsn(), self.sharded.dsn())
            for table in workload.reference:
                many.execute("SELECT nodedb.create_reference_table($1)", table)
            for key, session in itertools.product(workload.foreign_keys, (one, many)):
                session.execute("ALTER TABLE %s ADD FOREIGN KEY (%s) REFERENCES %s" % key)
            if many.execute("SELECT FROM nodedb.shards WHERE is_local"
                            " AND pg_partition_root(shard_name) = $1::regclass", first):
                raise RuntimeError("the first node holds a shard")
            filled = [table for table in tables if one.execute(f"SELECT FROM {table} LIMIT 1")]
        for system in self.systems:
            system.settle()
            for node in reversed(range(len(system.servers))):
                system.execute("VACUUM ANALYZE " + ", ".join(filled), "public", node)
        self.idle = min(idle_ms_per_s(self.sharded) for _ in range(3))

    def measure(self, case: Case) -> None:
        self.sharded.settle()
        peaks: list[float] = []
        with contextlib.ExitStack() as stack:
            stack.enter_context(processes.sampling(
                lambda: peaks.append(max(map(processes.private_mb, pids(self.sharded)))), 0.1))
            pairs = [[Runner(system, each, itertools.count(self.next_number), stack)
                      for system in self.systems] for each in (case.baseline, case) if each]
            for runner in itertools.chain(*pairs):
                runner.run(runner.case.runs)
            for one, many in pairs * self.rounds:
                one.run_round(0)
                many.run_round(self.idle)
            trips = [round_trips(*pair) if case.runs > 1 else "" for pair in pairs]
        self.next_number = next(pairs[0][0].numbers)
        for (one, many), count in zip(pairs, trips):
            if [s.answers for s in one.sessions] != [s.answers for s in many.sessions]:
                raise Failure("an answer differs from the single server's")
            print(f"| `{many.case.name}`", many.case.title, format_number(median(many.requests)),
                  count, *(f"{format_number(median(r.cpu_ms))} ms" for r in (one, many)),
                  many.ratio_to(one), f"{max(peaks):.0f} MB |", sep=" | ", flush=True)
        if case.baseline:
            self.notes.append(f"`{case.name}` took {pairs[1][1].ratio_to(pairs[0][1])} times the"
                              f" CPU time of `{case.baseline.name}`.")
        if max(peaks) > MEMORY_LIMIT_MB:
            raise Failure(f"a process used {max(peaks):.0f} MB of private memory")

    def run(self, workload: Workload) -> None:
        print(f"loading {workload.name}", file=sys.stderr)
        self.load(workload)
        for case in workload.cases:
            try:
                self.measure(case)
            except (Failure, pq.Error) as error:
                self.failures.append(f"{case.name}: {error}")
        with self.plain.connect() as one, self.sharded.connect() as many:
            for table in workload.sharded:
                digest = f"SELECT count(*), sum(hashtext(x::text)) FROM {table} x"
                if one.execute(digest) != many.execute(digest):
                    self.failures.append(f"{workload.name}: the final rows of {table} differ")


def round_trips(one: Runner, many: Runner) -> str:
    one.run(2 * TRIP_SAMPLES)  # to keep the data equal, and to check these answers too
    near = many.run(TRIP_SAMPLES)
    return f"{(many.run(TRIP_SAMPLES, ROUND_TRIP_MS) - near) / ROUND_TRIP_MS:.1f}"


def parse_arguments() -> tuple[argparse.Namespace, Sequence[Workload]]:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="run only these cases or workloads")
    add("--factor", type=int, default=1, choices=(1, 3), help="the replication factor")
    add("--rounds", type=int, default=3, help="measured rounds of each case")
    add("--update-rows", type=int, default=50000, help="rows of the UPDATE")
    add("--copy-rows", type=int, default=5000, help="rows of the COPY")
    add("--orders", type=int, default=150000, help="orders of the analytical queries")
    add("--shards", type=int, default=256, help="shards of the planning workload")
    add("--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="a setting for all servers")
    given = parser.parse_args()
    if min(given.rounds, given.update_rows, given.copy_rows, given.orders, given.shards) < 1:
        parser.error("the rounds and sizes must be at least 1")
    workloads = [remote_cases.tenants(given.copy_rows), remote_cases.orders(),
                 remote_cases.bulk(given.update_rows), remote_cases.analytical(given.orders),
                 remote_cases.planning(given.shards)]
    known = [name for w in workloads for name in (w.name, *(case.name for case in w.cases))]
    names = set(given.names or known)
    for name in names - set(known):
        parser.error(f'there is no case "{name}"; choose from {", ".join(known)}')
    selected = [w._replace(cases=[case for case in w.cases if names & {w.name, case.name}])
                for w in workloads]
    return given, [w for w in selected if w.cases]


def main() -> None:
    arguments, workloads = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="nodedb-bench-"))
        os.chmod(scratch, 0o755)
        hardware = Hardware(scratch)
        sharded = Sharded(os.path.join(scratch, "nodedb"), hardware)
        plain = Plain(os.path.join(scratch, "plain"), hardware)
        print("starting the servers", file=sys.stderr)
        for system in sharded, plain:
            stack.callback(system.stop, kill=True)
            system.use(arguments.settings, distant=system is sharded)
        sharded.place(arguments.factor)
        comparison = Comparison(plain, sharded, arguments.rounds)
        print(markdown_table(HEADER, []), flush=True)
        try:
            for workload in workloads:
                comparison.run(workload)
        finally:
            print("", *comparison.notes, *("FAILED: " + f for f in comparison.failures), sep="\n")
    if comparison.failures:
        sys.exit(1)
    print("All answers and final rows were equal to those of the single server.")


if __name__ == "__main__":
    main()

"""Measure how fast followers apply, compared with how fast standbys replay."""
import concurrent.futures
import contextlib
import time
from typing import Sequence

import pq

from . import clients, processes, tpcc, workloads
from .lab import Lab, Measurement
from .results import Figure
from .systems import Nodedb, Replicated, Streaming

SECTION = "Applying changes"
KINDS: Sequence[type[Replicated]] = (Streaming, Nodedb)
FOLLOWERS = (1, 2)
# The data is larger than this cache, and each read that misses it takes READ_US.
SMALL_CACHE = ("shared_buffers = 16MB",)
READ_US = 1000
SLOW_READ_CLIENTS = 32
FAILOVER_TIMEOUT_S = 120
WIDE_TPCC = tpcc.workload(tpcc.WIDE)
APPLIERS = 4
ORDERED_METRIC = "parallel_serial_microseconds_total"


def apply_rate(lab: Lab) -> None:
    """Count the transactions that the slower follower has applied when the load ends."""
    workload = workloads.pgbench("simple-update", lab.options.scale)
    committed = lab.figure(SECTION, "Commit rate with 1 ms reads", "tps")
    applied = lab.figure(SECTION, "Apply rate with 1 ms reads", "tps", chart=True)
    systems = lab.systems(KINDS, workload.dataset, settings=SMALL_CACHE, prewarm=False)
    for system in lab.turns(systems):
        with contextlib.ExitStack() as stack:
            sessions = [stack.enter_context(system.connect(node, level="local"))
                        for node in FOLLOWERS]
            first = min(int(session.value(system.APPLIED)) for session in sessions)
            with lab.hardware.delays(read_us=READ_US), clients.Clients(
                    system, workload, SLOW_READ_CLIENTS, seconds=2 * lab.options.seconds) as load:
                load.processes[0].wait(clients.TIMEOUT_S)
                reached = min(int(session.value(system.APPLIED)) for session in sessions)
                outcome = load.wait()
        lab.record(committed, system, outcome.tps)
        lab.record(applied, system, outcome.tps * (reached - first) / (system.position() - first))


def _commit_eventually(session: pq.Connection, sql: str) -> float:
    """Retry until the statement succeeds, and return that time."""
    deadline = time.monotonic() + FAILOVER_TIMEOUT_S
    while True:
        try:
            session.execute(sql)
            return time.monotonic()
        except pq.Error:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.01)


def failover(lab: Lab) -> None:
    """Kill the leader during the load of apply_rate(), and try to commit on both other nodes."""
    workload = workloads.pgbench("simple-update", lab.options.scale)
    insert = "INSERT INTO pgbench_history VALUES (1)"
    first = lab.figure(SECTION, "First commit after a failover, with 1 ms reads", "s")
    last = lab.figure(SECTION, "First commit on the other surviving node", "s")
    systems = lab.systems([Nodedb], workload.dataset, settings=SMALL_CACHE, prewarm=False)
    for system in lab.turns(systems):
        with contextlib.ExitStack() as stack:
            sessions = [stack.enter_context(system.connect(node, workload.dataset.schema))
                        for node in FOLLOWERS]
            for session in sessions:
                session.execute(insert)
            stack.enter_context(lab.hardware.delays(read_us=READ_US))
            load = stack.enter_context(
                clients.Clients(system, workload, SLOW_READ_CLIENTS, seconds=clients.TIMEOUT_S))
            time.sleep(3 * lab.options.seconds)
            if not load.running():
                load.wait()
            killed = time.monotonic()
            system.servers[0].discard()
            with concurrent.futures.ThreadPoolExecutor() as pool:
                times = list(pool.map(lambda s: _commit_eventually(s, insert), sessions))
        lab.record(first, system, min(times) - killed)
        lab.record(last, system, max(times) - killed)
        system.servers[0].start()
        system.cluster.wait_ready()


def _apply_backlog(lab: Lab, system: Replicated) -> tuple[int, list[float]]:
    """Let a backlog grow on the last node, and then let the node apply it undisturbed.

    Return the number of transactions, and each applier's CPU microseconds per transaction.
    """
    server = system.servers[-1]
    with contextlib.ExitStack() as measuring:
        with processes.stopped(processes.of_server(server, system.APPLIERS)):
            count = clients.run(system, WIDE_TPCC, 8,
                                transactions=50 * lab.options.seconds).committed
            position = system.position()
            system.wait_until_applied(1, position)
            used = measuring.enter_context(processes.cpu_times(server, system.APPLIERS, 0.05))
        system.wait_until_applied(2, position)
    return count, [us / count for us in used.values()]


def serial_apply_time(lab: Lab) -> None:
    """The busiest applier limits the apply rate, however many cores the machine has."""
    busiest = lab.figure(SECTION, "TPC-C-like, CPU time in the busiest applier", "µs", chart=True)
    for system in lab.turns(lab.systems(KINDS, WIDE_TPCC.dataset)):
        _, times = _apply_backlog(lab, system)
        lab.record(busiest, system, max(times))


def parallel_apply_time(lab: Lab) -> None:
    """Run as many appliers as a larger machine would start.

    The part of their work that must follow the previous commit is a second limit.
    """
    def figure(title: str, chart: bool = False) -> Figure:
        return lab.figure(SECTION, f"TPC-C-like, CPU time {title}", "µs", chart=chart)
    several = f"of {APPLIERS} appliers"
    busiest = figure(f"in the busiest {several}", chart=True)
    total = figure(f"of all {APPLIERS} appliers together")
    ordered = figure(f"{several} that cannot overlap")
    ceiling = lab.figure(SECTION, f"TPC-C-like, highest apply rate {several} with a core each",
                         "tps", computed=True)
    for system in lab.turns(lab.systems(KINDS, WIDE_TPCC.dataset)):
        if isinstance(system, Nodedb):
            before = system.metric(ORDERED_METRIC, 2)
            with system.reloaded(f"nodedb.appliers = {APPLIERS}"):
                count, times = _apply_backlog(lab, system)
            ordered_us = (system.metric(ORDERED_METRIC, 2) - before) / count
        else:
            _, times = _apply_backlog(lab, system)
            ordered_us = max(times)  # A standby replays in one process.
        lab.record(busiest, system, max(times))
        lab.record(total, system, sum(times))
        lab.record(ordered, system, ordered_us)
        lab.record(ceiling, system, 1e6 / max(ordered_us, *times))


BACKLOG = (Measurement("applier", "CPU time of the busiest applier, TPC-C-like with 100 warehouses",
                       serial_apply_time),
           Measurement("appliers", f"the same with {APPLIERS} appliers", parallel_apply_time))
SLOW_READS = (Measurement("slow-reads", "the apply rate when each read takes 1 ms", apply_rate),
              Measurement("failover", "the first commit after a failover under that load",
                          failover))

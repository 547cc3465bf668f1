"""Measure how fast followers apply, compared with how fast standbys replay."""
import concurrent.futures
import contextlib
import time
from typing import Sequence

import pq

from . import clients, processes, tpcc, workloads
from .lab import Lab, Measurement
from .systems import Nodedb, Replicated, Streaming

SECTION = "Applying changes"
KINDS: Sequence[type[Replicated]] = (Streaming, Nodedb)
FOLLOWERS = (1, 2)
# The data is larger than this cache, and each read that misses it takes READ_US.
SMALL_CACHE = ("shared_buffers = 16MB",)
READ_US = 1000
SLOW_READ_CLIENTS = 32
FAILOVER_TIMEOUT_S = 120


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


def serial_apply_time(lab: Lab) -> None:
    """Let a backlog grow on one follower, and measure the CPU time that it takes to apply it.

    The busiest applier limits the apply rate, however many cores the machine has.
    """
    workload = tpcc.workload(tpcc.WIDE)
    name = "per TPC-C-like transaction"
    busiest = lab.figure(SECTION, f"CPU time of the busiest applier {name}", "µs", chart=True)
    total = lab.figure(SECTION, f"CPU time of all appliers {name}", "µs")
    ceiling = lab.figure(SECTION, "TPC-C-like rate at which the busiest applier is saturated",
                         "tps", computed=True)
    for system in lab.turns(lab.systems(KINDS, workload.dataset)):
        server = system.servers[2]
        with contextlib.ExitStack() as measuring:
            with processes.stopped(processes.of_server(server, system.APPLIERS)):
                outcome = clients.run(system, workload, 8, transactions=60 * lab.options.seconds)
                position = system.position()
                system.wait_until_applied(1, position)
                used = measuring.enter_context(processes.cpu_times(server, system.APPLIERS, 0.05))
            system.wait_until_applied(2, position)
        lab.record(busiest, system, max(used.values()) / outcome.committed)
        lab.record(total, system, sum(used.values()) / outcome.committed)
        lab.record(ceiling, system, outcome.committed * 1e6 / max(used.values()))


APPLIER = Measurement("applier", "CPU time of the busiest applier, TPC-C-like with 100 warehouses",
                      serial_apply_time)
SLOW_READS = (Measurement("slow-reads", "the apply rate when each read takes 1 ms", apply_rate),
              Measurement("failover", "the first commit after a failover under that load",
                          failover))

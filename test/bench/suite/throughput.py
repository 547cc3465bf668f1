"""Measure the throughput of transactions, with the nodes next to each other."""
from typing import Callable, NamedTuple, Sequence

from . import clients, tpcc, workloads
from .clients import Workload
from .galera import Galera
from .lab import Lab, Measurement
from .systems import Nodedb, NodedbWithoutTls, Plain, Streaming, System

REPLICATED: Sequence[type[System]] = (Streaming, Nodedb, Galera)
ALL: Sequence[type[System]] = (*REPLICATED, Plain)


class Case(NamedTuple):
    """Where the clients connect. Streaming replication always has them on the primary."""
    title: str
    nodes: Sequence[int] = (0,)
    level: str = ""
    chart: bool = False


def compare(lab: Lab, section: str, workload: Workload, client_count: int, cases: Sequence[Case],
            kinds: Sequence[type[System]] = REPLICATED, *, fsync_us: int = 0,
            settings: Sequence[str] = (), baseline: str = Streaming.name) -> None:
    rates = [lab.figure(section, case.title, "tps", baseline=baseline, chart=case.chart)
             for case in cases]
    retried = {case.title: lab.figure(section, f"{case.title}: attempts retried", "%", baseline="")
               for case in cases if len(case.nodes) > 1}

    def route(system: System, case: Case) -> tuple[Sequence[int], str]:
        if isinstance(system, Nodedb):
            return case.nodes, case.level
        if isinstance(system, Galera):
            return tuple(range(len(case.nodes))), "local" if case.level == "local" else ""
        return (0,), ""

    def measure(system: System, nodes: Sequence[int], level: str) -> None:
        system.settle()
        with lab.hardware.delays(fsync_us=fsync_us):
            outcome = clients.run(system, workload, client_count, seconds=lab.options.seconds,
                                  nodes=nodes, level=level)
        for case, rate in zip(cases, rates):
            if route(system, case) == (nodes, level):
                lab.record(rate, system, outcome.tps)
                if case.title in retried:
                    lab.record(retried[case.title], system, outcome.retried_percent)

    for system in lab.turns(lab.systems(kinds, workload.dataset, settings=settings)):
        # Cases that are the same for this system share one run.
        for nodes, level in dict.fromkeys(route(system, case) for case in cases):
            lab.attempt(lambda: measure(system, nodes, level))


def _many_statements(name: str, workload: Workload) -> Callable[[Lab], None]:
    return lambda lab: compare(lab, "Transactions with many statements", workload, 12, [
        Case(f"{name} at the leader", chart=True),
        Case(f"{name} over three nodes", (0, 1, 2), chart=True)])


def _pgbench_writes(name: str, client_count: int, fsync_ms: int = 0) -> Measurement:
    title = f"pgbench -N, {client_count} client{'s' * (client_count > 1)}"
    description = title
    if fsync_ms:
        title += f", fsync +{fsync_ms} ms"
        description = f"pgbench -N, {client_count}, +{fsync_ms} ms for each fsync"
    return Measurement(name, description, lambda lab: compare(
        lab, "pgbench", workloads.pgbench("simple-update", lab.options.scale), client_count,
        [Case(title, chart=True)], REPLICATED if fsync_ms else ALL, fsync_us=fsync_ms * 1000))


def pgbench_reads(lab: Lab) -> None:
    compare(lab, "pgbench", workloads.pgbench("select-only", lab.options.scale), 16, [
        Case("pgbench -S, 16 clients", chart=True),
        Case("pgbench -S, 16 clients, level `local`", level="local")])


def strong_read_cost(lab: Lab) -> None:
    compare(lab, "Strong and local reads", workloads.pgbench("select-only", lab.options.scale), 16,
            [Case(f"pgbench -S, 16 clients at {place}, level `{level}`", (node,), level)
             for node, place in enumerate(("the leader", "a follower"))
             for level in ("strong", "local")], (Streaming, Nodedb))


def read_levels(lab: Lab) -> None:
    compare(lab, "pgbench", workloads.pgbench("select-only", lab.options.scale), 16, [
        Case("pgbench -S, 16 clients at a follower", (1,)),
        Case("pgbench -S, 16 clients, level `leased`", level="leased"),
        Case("pgbench -S, 16 clients, level `bounded`", level="bounded")],
        (Streaming, Nodedb), settings=["nodedb.lease_clock = trusted"])


def pgbench_elsewhere(lab: Lab) -> None:
    compare(lab, "pgbench", workloads.pgbench("simple-update", lab.options.scale), 15, [
        Case("pgbench -N, 15 clients at a follower", (1,)),
        Case("pgbench -N, 15 clients over three nodes", (0, 1, 2))])


def tls_cost(lab: Lab) -> None:
    for builtin, option in (("simple-update", "-N"), ("select-only", "-S")):
        compare(lab, "The cost of TLS", workloads.pgbench(builtin, 1), 16,
                [Case(f"pgbench {option}, 16 clients, scale 1")], (NodedbWithoutTls, Nodedb),
                baseline=NodedbWithoutTls.name)


TPCC = Measurement("tpcc", "TPC-C-like, at the leader and over three nodes",
                   _many_statements("TPC-C-like", tpcc.workload(tpcc.CONTENDED)))
SYSBENCH = Measurement("sysbench", "sysbench read-write, at the leader and over three nodes",
                       _many_statements("sysbench read-write", workloads.sysbench_read_write()))
PGBENCH = (_pgbench_writes("pgbench-1", 1), _pgbench_writes("pgbench-16", 16))
READS = Measurement("reads", "pgbench -S, 16 clients, with strong and local reads", pgbench_reads)
FURTHER = (
    _pgbench_writes("slow-fsync-16", 16, 4), _pgbench_writes("slow-fsync-1", 1, 4),
    _pgbench_writes("slow-fsync-1ms", 1, 1),
    Measurement("pgbench-nodes", "pgbench -N at a follower and over three nodes",
                pgbench_elsewhere),
    Measurement("tls", "pgbench -N and -S, 16 clients, with and without TLS", tls_cost),
    Measurement("strong-reads", "strong and local point reads, at the leader and at a follower",
                strong_read_cost),
    Measurement("read-levels", "pgbench -S, 16 clients, with the other read consistency levels",
                read_levels))

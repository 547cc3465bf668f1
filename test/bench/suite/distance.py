"""Measure the round trips of an ORM transaction when the nodes are far apart."""
import dataclasses

from . import clients, workloads
from .galera import Galera
from .lab import Lab, Measurement
from .results import Figure
from .systems import Nodedb, Streaming, System

SECTION = "Nodes 20 ms apart"
ROUND_TRIP_MS = 20
TRANSACTIONS = 11
# Title, node and read consistency level
CASES = (("at the leader", 0, ""), ("at a follower", 1, ""),
         ("at a follower, level `transaction`", 1, "transaction"))
CROWDED = "at a follower, clients on all nodes"


def orm_transaction(lab: Lab) -> None:
    """The number of round trips is the latency that the delay adds, divided by the delay."""
    workload = workloads.orm_checkout()
    titles = [*(title for title, _, _ in CASES), CROWDED]
    latencies = [lab.figure(SECTION, f"ORM transaction {title}", "ms", chart=True)
                 for title in titles]
    trips = [lab.figure(SECTION, f"Round trips {title}", "trips", computed=True, baseline="")
             for title in titles]

    def record(system: System, near: float, far: float, rows: list[tuple[Figure, Figure]]) -> None:
        for latency, count in rows:
            lab.record(latency, system, far)
            lab.record(count, system, (far - near) / ROUND_TRIP_MS)

    def measure(system: System, node: int, level: str, rows: list[tuple[Figure, Figure]]) -> None:
        def median_ms() -> float:
            return clients.run(system, workload, 1, transactions=TRANSACTIONS, nodes=[node],
                               level=level).median_ms
        near = median_ms()
        with lab.hardware.delays(round_trip_us=ROUND_TRIP_MS * 1000):
            far = median_ms()
        record(system, near, far, rows)

    def measure_crowded(system: System) -> None:
        """Without the delay, the other clients would saturate the CPU and so hide round trips."""
        as_text = dataclasses.replace(workload, protocol="simple")
        nodes = (0, 0, 0) if isinstance(system, Streaming) else (0, 1, 2)
        near = clients.run(system, as_text, 1, transactions=TRANSACTIONS, nodes=[nodes[1]])
        with lab.hardware.delays(round_trip_us=ROUND_TRIP_MS * 1000), clients.Clients(
                system, as_text, 3, seconds=clients.TIMEOUT_S, nodes=nodes) as others:
            far = clients.run(system, as_text, 1, transactions=TRANSACTIONS, nodes=[nodes[1]])
            if not others.running():
                raise clients.ClientError("one of the other clients ended early")
        record(system, near.median_ms, far.median_ms, [crowded_row])

    *rows, crowded_row = zip(latencies, trips)
    kinds: list[type[System]] = [Streaming, Nodedb, Galera]
    systems = lab.systems(kinds, workload.dataset, distant=True)
    for system in lab.turns(systems):
        if isinstance(system, Nodedb):
            for (_, node, level), row in zip(CASES, rows):
                lab.attempt(lambda: measure(system, node, level, [row]))
        else:
            # Only a primary accepts writes, and all nodes of Galera are alike.
            lab.attempt(lambda: measure(system, 0, "", rows))
    # These rounds come last, because their writers would cost a lone client its table grants.
    for system in lab.turns(systems):
        lab.attempt(lambda: measure_crowded(system))


ORM = Measurement("orm", "an ORM transaction with the nodes 20 ms apart", orm_transaction)

"""Measure the round trips of an ORM transaction when the nodes are far apart."""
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


def orm_transaction(lab: Lab) -> None:
    """The number of round trips is the latency that the delay adds, divided by the delay."""
    workload = workloads.orm_checkout()
    latencies = [lab.figure(SECTION, f"ORM transaction {title}", "ms", chart=True)
                 for title, _, _ in CASES]
    trips = [lab.figure(SECTION, f"Round trips {title}", "trips", computed=True, baseline="")
             for title, _, _ in CASES]

    def measure(system: System, node: int, level: str, rows: list[tuple[Figure, Figure]]) -> None:
        def median_ms() -> float:
            return clients.run(system, workload, 1, transactions=TRANSACTIONS, nodes=[node],
                               level=level).median_ms
        near = median_ms()
        with lab.hardware.delays(round_trip_us=ROUND_TRIP_MS * 1000):
            far = median_ms()
        for latency, count in rows:
            lab.record(latency, system, far)
            lab.record(count, system, (far - near) / ROUND_TRIP_MS)

    rows = list(zip(latencies, trips))
    kinds: list[type[System]] = [Streaming, Nodedb, Galera]
    for system in lab.turns(lab.systems(kinds, workload.dataset, distant=True)):
        if isinstance(system, Nodedb):
            for (_, node, level), row in zip(CASES, rows):
                lab.attempt(lambda: measure(system, node, level, [row]))
        else:
            # Only a primary accepts writes, and all nodes of Galera are alike.
            lab.attempt(lambda: measure(system, 0, "", rows))


ORM = Measurement("orm", "an ORM transaction with the nodes 20 ms apart", orm_transaction)

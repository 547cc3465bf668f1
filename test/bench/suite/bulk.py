"""Measure large statements. They take long, so there is only one round."""
import contextlib
import time
from typing import Sequence

from . import processes
from .clients import Dataset
from .galera import Galera
from .lab import Lab, Measurement
from .systems import Nodedb, NodedbPair, Plain, Replicated, Streaming, System

SCHEMA = "bulk"


def _dataset(rows: int) -> Dataset:
    return Dataset(SCHEMA, rows, lambda system: system.execute(f"""
        CREATE TABLE big (id int PRIMARY KEY, k int, pad text);
        INSERT INTO big SELECT n, (n % 100003) * 7919 % {rows}, repeat(md5(concat(n)), 2)
            FROM generate_series(1, {rows}) n""", SCHEMA))


def _compare(lab: Lab, section: str, kinds: Sequence[type[System]]) -> None:
    """Time each statement until it returns, and until all nodes show its result."""
    rows = lab.options.rows
    systems = lab.systems(kinds, _dataset(rows))
    for system in systems:
        # The statements change the table, so the next run must load it again.
        del system.state["datasets"][SCHEMA]
        system.save_state()
    for name, sql in (("CREATE INDEX on", "CREATE INDEX big_by_k ON big (k)"),
                      ("UPDATE of", "UPDATE big SET k = k + 1")):
        title = f"{name} {rows:,} rows"
        returned, visible = (lab.figure(section, title + until, "s", baseline=kinds[0].name)
                             for until in (", until COMMIT returns", ", until all nodes show it"))
        applier = lab.figure(section, f"{title}, CPU time of the busiest applier", "s", baseline="")
        for system in lab.turns(systems, rounds=1):
            with (processes.cpu_times(system.servers[1], system.APPLIERS, 0.1)
                  if isinstance(system, Replicated) else contextlib.nullcontext(None)) as used:
                seconds = system.execute(sql, SCHEMA)
                began = time.monotonic()
                system.settle()
                lab.record(visible, system, seconds + time.monotonic() - began)
            lab.record(returned, system, seconds)
            if used:
                lab.record(applier, system, max(used.values()) / 1e6)
    for system in systems:
        system.reset_schema(SCHEMA)  # Otherwise, autovacuum would disturb the next measurement.


PAIR = Measurement(
    "bulk", "CREATE INDEX and UPDATE on two nodes, compared with one server",
    lambda lab: _compare(lab, "Large statements on two nodes", (Plain, NodedbPair)))
THREE = Measurement(
    "bulk-three", "CREATE INDEX and UPDATE on three nodes",
    lambda lab: _compare(lab, "Large statements on three nodes", (Streaming, Nodedb, Galera)))

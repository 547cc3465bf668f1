#!/usr/bin/env python3
"""Compare the CPU time of statements on a global key with those on a key that has the tenant.

    test/bench/global_keys.py [--shards 12 256]

There are four nodes with factor 3, and one client on a node that stores a third of the shards.
A time is that of all server processes, in milliseconds for each transaction.
"""
import argparse
import contextlib
import glob
import os
import sys

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import replicas  # noqa: E402

KEYS = ("t, id", "id")
CASES = (
    ("INSERT of 1 row", 150, "INSERT INTO {table} VALUES ({i}, {i})"),
    ("INSERT of 100 rows of one tenant", 20,
     "INSERT INTO {table} SELECT 1000 + {i} * 100 + n, {i} FROM generate_series(0, 99) n"),
    ("INSERT of 5,000 rows", 1,
     "INSERT INTO {table} SELECT 10000 + {i} * 5000 + n, n FROM generate_series(0, 4999) n"),
    ("SELECT by key", 150, "SELECT * FROM {table} WHERE ({key}) = ({value})"))


def cpu_times(c):
    """The nanoseconds of each thread."""
    times = {}
    for pid in (pid for node in c for pid in c.servers[node].processes()):
        for path in glob.glob(f"/proc/{pid}/task/*/schedstat"):
            with contextlib.suppress(OSError), open(path) as file:
                times[path] = int(file.read().split()[0])
    return times


def measure(c, session, statements):
    session.execute(statements[0])
    c.wait_caught_up()
    before = cpu_times(c)
    for statement in statements[1:]:
        session.execute(statement)
    c.wait_caught_up()
    used = sum(time - before.get(path, 0) for path, time in cpu_times(c).items())
    return used / (len(statements) - 1) / 1e6


def compare(c, session, shards):
    tables = {key: f"t{shards}k{number}" for number, key in enumerate(KEYS)}
    for key, table in tables.items():
        session.execute(f"CREATE TABLE {table} (id bigint, t int, PRIMARY KEY ({key}))")
        session.execute("SELECT nodedb.create_distributed_table($1, 't', $2)", table, shards)
    for name, count, sql in CASES:
        local, spread = (measure(c, session, [
            sql.format(table=table, key=key, i=i, value=",".join(str(i) for _ in key.split()))
            for i in range(count + 1)]) for key, table in tables.items())
        print(f"{shards} shards, {name}: {local:.1f} with the tenant, {spread:.1f} global,"
              f" ratio {spread / local:.1f}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--shards", type=int, nargs="+", default=[12, 256])
    options = parser.parse_args()
    with cluster.Cluster(nodes=4, init_options="data_groups => 4",
                         conf=["autovacuum = off", "nodedb.compare_rate = 0"]) as c:
        replicas.set_factor(c, 3)
        for group, nodes in ((2, (1, 2, 3)), (3, (1, 2, 3)), (4, (2, 3, 4))):
            replicas.place(c, group, nodes)
        with c.connect(4) as session:
            for shards in options.shards:
                compare(c, session, shards)


if __name__ == "__main__":
    main()

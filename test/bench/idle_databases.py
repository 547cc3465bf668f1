#!/usr/bin/env python3
"""Measure the CPU time and the processes of an idle three-node cluster, before and after many
databases have been created and written to.

    test/bench/idle_databases.py [--databases 100] [--seconds 60]

Autovacuum is off, because it visits every database on a plain server too.
"""
import argparse
import os
import sys
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
from cluster import Cluster  # noqa: E402

SETTLE_SECONDS = 80     # a database's periodic tasks run once more, a minute after its last commit


def cpu_seconds(c):
    """Include the processes that have ended, which the postmasters have waited for."""
    ticks = 0
    for node in c:
        for pid in c.servers[node].processes():
            with open("/proc/%d/stat" % pid) as file:
                ticks += sum(map(int, file.read().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def measure(c, databases, seconds):
    print("waiting for the cluster to become idle", flush=True)
    time.sleep(SETTLE_SECONDS)
    before = cpu_seconds(c)
    time.sleep(seconds)
    used = cpu_seconds(c) - before
    workers = sum(int(c.value(node, "SELECT count(*) FROM pg_stat_activity"
                                    " WHERE backend_type LIKE 'nodedb%'")) for node in c)
    print("%4d idle databases: %.2f s of CPU time in %d s, %d workers on all nodes"
          % (databases, used, seconds, workers), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--databases", type=int, default=100)
    parser.add_argument("--seconds", type=int, default=60)
    options = parser.parse_args()
    with Cluster(nodes=3, scope="server", conf=["autovacuum = off"]) as c:
        measure(c, 0, options.seconds)
        c.execute(1, "CREATE DATABASE seed")
        with c.connect(1, database="seed") as session:
            session.execute("CREATE TABLE item (id serial PRIMARY KEY)")
        for number in range(options.databases):
            c.execute(1, "CREATE DATABASE idle%d TEMPLATE seed" % number)
            with c.connect(1 + number % 3, database="idle%d" % number) as session:
                session.execute("INSERT INTO item DEFAULT VALUES")
        measure(c, options.databases, options.seconds)


if __name__ == "__main__":
    main()

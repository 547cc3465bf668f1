#!/usr/bin/env python3
"""Measure how long clients wait while a server is adopted, and while it leaves its cluster again.

The server has many tables, each with a serial primary key and a second index. Half of the data is
in one table. Each client repeats a transaction that inserts into a random table, and updates a
random row of the large one. No client retries, so any error fails the run.
"""
import argparse
import os
import random
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import pq  # noqa: E402

ROWS_PER_GB = 4 * (1 << 30) // 8192
ROW = "repeat('x', 1900)"  # four rows a page, without TOAST
REST_SECONDS = 0.005
TARGET_SECONDS = 2
CONF = ["wal_level = minimal", "max_wal_senders = 0", "max_wal_size = 2GB"]


class Client(threading.Thread):
    """Records when each of its transactions ended, and how many seconds it took."""

    def __init__(self, c, tables, large_rows):
        super().__init__(daemon=True)
        self.connection = c.connect(1)
        self.tables, self.large_rows = tables, large_rows
        self.waits, self.error, self.ending = [], None, False
        self.start()

    def run(self):
        try:
            while not self.ending:
                began = time.monotonic()
                self.connection.execute(
                    "INSERT INTO t%d (n) VALUES (0); UPDATE t0 SET n = n + 1 WHERE id = %d"
                    % (random.randrange(self.tables), random.randint(1, self.large_rows)))
                self.waits.append((time.monotonic(), time.monotonic() - began))
                time.sleep(REST_SECONDS)
        except pq.Error as error:
            self.error = error


def fill(c, tables, large_rows):
    with c.connect(1) as connection:
        for i in range(tables):
            connection.execute(
                "CREATE TABLE t{0} (id serial PRIMARY KEY, n int, filler text);"
                "CREATE INDEX ON t{0} (n);"
                "INSERT INTO t{0} (n, filler) SELECT 0, {1} FROM generate_series(1, {2})"
                .format(i, ROW, large_rows // tables if i else large_rows))
        connection.execute("CHECKPOINT")
        return connection.value("SELECT pg_size_pretty(pg_database_size(current_database()))")


def measure(name, clients, action):
    """Print the clients' waits during the action, and return the longest."""
    began = time.monotonic()
    action()
    ended = time.monotonic()
    cluster.poll("a commit of each client", lambda: all(
        one.error or one.waits and one.waits[-1][0] > ended for one in clients))
    errors = [str(one.error) for one in clients if one.error]
    if errors:
        raise RuntimeError("a client failed: " + errors[0])
    waits = sorted(wait for one in clients for end, wait in one.waits
                   if end >= began and end - wait <= ended)
    print("%-14s %7.1f s %12d %9.1f ms %9.1f ms" % (
        name, ended - began, len(waits), 1000 * waits[len(waits) // 2], 1000 * waits[-1]))
    return waits[-1]


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--gb", type=float, default=10)
    parser.add_argument("--tables", type=int, default=1000)
    parser.add_argument("--clients", type=int, default=4)
    options = parser.parse_args()
    large_rows = int(options.gb * ROWS_PER_GB / 2)
    with cluster.Cluster(1, conf=CONF, scope="server", initialize=False) as c:
        print("%s in %d tables, %d clients" % (fill(c, options.tables, large_rows), options.tables,
                                               options.clients))
        clients = [Client(c, options.tables, large_rows) for _ in range(options.clients)]
        print("%-14s %9s %12s %12s %12s" % ("", "duration", "transactions", "median", "longest"))
        measure("plain server", clients, lambda: time.sleep(5))
        longest = max(
            measure("adoption", clients, c.init_cluster),
            measure("one node", clients, lambda: time.sleep(5)),
            measure("leaving", clients, lambda: c.execute(1, "SELECT nodedb.leave_cluster()")))
        for client in clients:
            client.ending = True
            client.join()
    if longest > TARGET_SECONDS:
        sys.exit("a client waited for more than %d s" % TARGET_SECONDS)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measure how long a node copy takes, compared with pg_basebackup.

The program fills a one-node cluster and truncates its log, so that every joining node needs a copy.
Nodes then join one at a time, each after a pg_basebackup of node 1. With three nodes, the last one
is also rebuilt. A copy is timed from the call until the node serves a strong read. Meanwhile a
client updates small rows on node 1.

--directory D keeps the stopped cluster in D and reuses it in the next run. --rounds 0 only fills
it. The disk needs room for one copy per node, plus one.

--apart D puts the joining servers in D, for example on another disk or in memory.
"""
import argparse
import os
import shutil
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import pq  # noqa: E402

REST = 0.005  # seconds of the small client between two commits
ROW_BYTES = 1900  # no TOAST, four rows a page
BATCH_ROWS = 50000
CONF = ["max_wal_size = 4GB", "nodedb.log_keep = 64MB", "nodedb.segment_size = 16MB"]


class Writer(threading.Thread):
    """Changes a row of node 1 again and again; waits: (when it ended, seconds it took)."""

    def __init__(self, c):
        super().__init__(daemon=True)
        self.connection = c.connect(1)
        self.waits, self.ending = [], False
        self.start()

    def run(self):
        while not self.ending:
            began = time.monotonic()
            try:
                self.connection.execute("UPDATE small SET n = n + 1")
            except pq.Error:  # it has waited, and comes again
                continue
            finally:
                now = time.monotonic()
                self.waits.append((now, now - began))
            time.sleep(REST)

    def since(self, began, until=float("inf")):
        """Median, 99th percentile and longest in ms, of those that ended between the two."""
        waits = sorted(wait for end, wait in self.waits if began <= end <= until) or [0]
        return "%5.1f %6.1f %7.1f ms" % tuple(1000 * waits[int(part * (len(waits) - 1))]
                                              for part in (0.5, 0.99, 1))


class Steps(threading.Thread):
    """When the receiver of a copy was seen at each step first."""

    def __init__(self, c, node):
        super().__init__(daemon=True)
        self.c, self.node, self.seen, self.ending = c, node, {}, False
        self.start()

    def run(self):
        while not self.ending:
            try:
                with self.c.connect(self.node, consistency="local") as connection:
                    while not self.ending:
                        step = connection.value("SELECT step FROM nodedb.copies"
                                                " WHERE direction = 'in' AND ended IS NULL")
                        if step:
                            self.seen.setdefault(step, time.monotonic())
                        time.sleep(0.05)
            except pq.Error:  # the server restarts
                time.sleep(0.05)

    def spans(self, end):
        """(step, when it began, when it ended)"""
        self.ending = True
        times = sorted((when, step) for step, when in self.seen.items()) + [(end, "")]
        return [(step, when, times[i + 1][0]) for i, (when, step) in enumerate(times[:-1])]


def size(directory):
    """Bytes on disk; files may vanish meanwhile."""
    done = subprocess.run(["du", "-s", "--block-size=1", directory], stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL, text=True, check=False)
    return int(done.stdout.split()[0])


def fill(c, gb):
    rows = int(gb * (1 << 30) / 2048)  # four in a page of 8 kB
    c.execute(1, "CREATE TABLE small (id int PRIMARY KEY, n bigint)")
    c.execute(1, "INSERT INTO small VALUES (1, 0)")
    c.execute(1, "CREATE TABLE big (id int PRIMARY KEY, pad text)")
    c.execute(1, "ALTER TABLE big ALTER pad SET STORAGE PLAIN")
    for first in range(0, rows, BATCH_ROWS):
        c.execute(1, "INSERT INTO big SELECT g, repeat(md5(g::text), %d) FROM"
                  " generate_series(%d, %d) g" % (ROW_BYTES // 32, first + 1,
                                                  min(first + BATCH_ROWS, rows)))
    c.execute(1, "CHECKPOINT")
    cluster.poll("the log to be cut", lambda: c.value(
        1, "SELECT min(first_index) > 1 FROM nodedb.groups WHERE group_id > 0") == "t")


def base_backup(c):
    """Seconds, as many as a user of pg_basebackup waits."""
    target = c.servers[1].dir + "/base_backup"
    began = time.monotonic()
    cluster.run(os.path.join(cluster.BIN, "pg_basebackup"), "-D", target, "-c", "fast",
                "-d", c.dsn(1), cwd="/", **cluster.as_postgres())
    took = time.monotonic() - began
    shutil.rmtree(target)
    return took


def strong_read(c, node):
    with c.connect(node) as connection:
        return connection.value("SELECT n FROM small")


def copy(c, node, sql, *parameters):
    """Seconds from the call to strong reads, and what they went by."""
    session = c.connect(node, consistency="local")
    steps = Steps(c, node)
    began = time.monotonic()
    try:
        session.execute(sql, *parameters)
    except pq.Error as error:
        if error.sqlstate not in ("57P01", "08006"):  # the server restarts
            raise
    replaced = c.servers[node].data + "/nodedb_incoming"
    cluster.poll("the exchange", lambda: not os.path.exists(replaced), 600, 0.01)
    cluster.poll("strong reads", lambda: strong_read(c, node), 600, 0.02)
    end = time.monotonic()
    session.close()
    return end - began, steps.spans(end)


def measure(c, writer, what, node, sql, *parameters):
    began = time.monotonic()
    time.sleep(3)
    quiet = writer.since(began)
    began = time.monotonic()
    backup = base_backup(c)
    beside_backup = writer.since(began)
    began = time.monotonic()
    took, steps = copy(c, node, sql, *parameters)
    beside_copy = writer.since(began)
    print("%s: %.1f s, pg_basebackup %.1f s: %.2f times" % (what, took, backup, took / backup))
    for step, since, until in steps:
        print("    %-12s %5.1f s, the client %s" % (step, until - since,
                                                    writer.since(since, until)))
    print("    a client's median, 99th percentile, longest: without %s\n"
          "        beside pg_basebackup %s\n        beside the copy      %s"
          % (quiet, beside_backup, beside_copy))
    print("    MB on disk: %s" % ", ".join(
        "node %d %d" % (i, size(c.servers[i].data) >> 20) for i in c), flush=True)


def run(c, options):
    seed = "%s:%d" % (c.servers[1].host, c.servers[1].listen)
    writer = Writer(c)
    for _ in range(options.rounds):
        if len(c.servers) < options.nodes:
            home, c.dir = c.dir, options.apart or c.dir
            node = c.new_server()
            c.dir = home
            measure(c, writer, "node %d joins" % node, node,
                    "SELECT nodedb.join_cluster($1, $2, name => $3)", seed, c.token,
                    "node%d" % node)
        else:
            node = max(c.servers)
            measure(c, writer, "node %d is rebuilt" % node, node, "SELECT nodedb.rebuild()")
        c.wait_ready()
    writer.ending = True
    writer.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gb", type=float, default=2)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--directory")
    parser.add_argument("--apart")
    parser.add_argument("--conf", action="append", default=[], help="a line of postgresql.conf")
    options = parser.parse_args()
    pq.ANSWER_SECONDS = 3600

    if options.directory and os.path.exists(options.directory + "/cluster.json"):
        c = cluster.Cluster.load(options.directory)
        for i in c:
            c.start(i)
        c.wait_ready()
    else:
        c = cluster.Cluster(nodes=1, directory=options.directory, conf=CONF + options.conf,
                            scope="server")
        c.up()
        fill(c, options.gb)
    try:
        run(c, options)
    finally:
        if options.directory:
            for i in c:
                c.stop(i)
        else:
            c.down()


if __name__ == "__main__":
    main()

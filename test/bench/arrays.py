#!/usr/bin/env python3
"""Compare an array with a plain table that has a B-tree index on the same cells.

The cells arrive in random order. The program reports the COPY rate, and the pages and time that a
slice needs before and after compaction.

    test/bench/arrays.py [SIDE]             # side length of the square of cells, default 1024
"""
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.realpath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
from cluster import BIN, Cluster  # noqa: E402
from pq import Error  # noqa: E402

BATCH = 10000
SLICE = 64
SLICES = 40
TABLE = "CREATE TABLE scene (x int, y int, red real, nir real, PRIMARY KEY (x, y))"
BRIN = "CREATE INDEX scene_tiles ON scene USING brin (x, y) WITH (pages_per_range = 1)"


def script(side, file):
    """Transactions of BATCH cells each."""
    cells = list(range(side * side))
    random.Random(1).shuffle(cells)
    for first in range(0, len(cells), BATCH):
        file.write("COPY scene FROM stdin;\n")
        file.writelines("%d\t%d\t%d\t%d\n" % (n // side, n % side, n % 97, n % 89)
                        for n in cells[first:first + BATCH])
        file.write("\\.\n")
    file.flush()


def load(c, node, name, cells):
    began = time.monotonic()
    subprocess.run([BIN + "/psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", name, c.dsn(node)],
                   check=True)
    print("%s: %.0f cells a second" % ("three nodes, array" if node == 1 else "plain server",
                                       cells / (time.monotonic() - began)), flush=True)


def pages(plan):
    return plan["Shared Hit Blocks"] + plan["Shared Read Blocks"]


def slices(c, node, side, what):
    """Medians, of the same places each time; reading into memory is not counted."""
    places = random.Random(2)
    read, took = [], []
    c.execute(node, "VACUUM ANALYZE scene")
    with c.connect(node, consistency="local") as connection:
        for _ in range(SLICES):
            x, y = places.randrange(side - SLICE), places.randrange(side - SLICE)
            query = ("SELECT avg(red) FROM scene WHERE x BETWEEN %d AND %d"
                     " AND y BETWEEN %d AND %d" % (x, x + SLICE - 1, y, y + SLICE - 1))
            connection.execute(query)
            plan = json.loads(connection.value(
                "EXPLAIN (ANALYZE, BUFFERS, TIMING off, FORMAT json) " + query))[0]
            read.append(pages(plan["Plan"]))
            took.append(plan["Execution Time"])
    print("%s: %d pages, %.2f ms" % (what, statistics.median(read), statistics.median(took)),
          flush=True)


def write(c, node, side, ended, longest):
    """Change cells one after the other; the longest time that one took, retries included."""
    places = random.Random(3)
    with c.connect(node, timeout=60) as connection:
        while not ended.is_set():
            began = time.monotonic()
            x, y = places.randrange(side), places.randrange(side)
            while True:
                try:
                    connection.execute("UPDATE scene SET red = 0 WHERE x = $1 AND y = $2", x, y)
                    break
                except Error as error:
                    if error.sqlstate != "40001":
                        raise
            longest.append(time.monotonic() - began)


def compact(c, side):
    """Compact the array while a client writes on each node."""
    ended, longest = threading.Event(), []
    writers = [threading.Thread(target=write, args=(c, i, side, ended, longest)) for i in (1, 2, 3)]
    for writer in writers:
        writer.start()
    began = time.monotonic()
    c.execute(1, "SELECT nodedb.compact_array('scene')")
    print("compaction: %.1f s" % (time.monotonic() - began), flush=True)
    ended.set()
    for writer in writers:
        writer.join()
    print("three writers beside it: %d changes, the longest took %.2f s"
          % (len(longest), max(longest)), flush=True)


def main():
    side = int(sys.argv[1]) if len(sys.argv) > 1 else 1024
    with Cluster(nodes=3, scope="server") as c, \
            tempfile.NamedTemporaryFile("w", suffix=".sql") as file:
        script(side, file)
        os.chmod(file.name, 0o644)
        plain = c.new_server()
        c.execute(plain, TABLE)
        load(c, plain, file.name, side * side)
        slices(c, plain, side, "plain table, btree")
        c.execute(1, TABLE)
        c.execute(1, "SELECT nodedb.create_array('scene', '{x,y}', '{64,64}', 8)")
        load(c, 1, file.name, side * side)
        slices(c, 1, side, "array as it was loaded, btree")
        compact(c, side)
        slices(c, 1, side, "after compaction, btree")
        c.execute(1, BRIN)
        slices(c, 1, side, "after compaction, BRIN")


if __name__ == "__main__":
    main()

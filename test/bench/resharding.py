#!/usr/bin/env python3
"""Measure the longest wait of readers and writers, and the peak memory, while tables are sharded.

    test/bench/resharding.py [--rows 1000000] [--nodes 4] [--factor 3] [--shards 6 12]

Two tables with a foreign key and a view are sharded, and then resharded together. Each node has a
reader and a writer, which pause between transactions. A wait includes the retries after 40001.
Memory is the largest private resident size of any server process. --factor 0 sets no factor.
"""
import argparse
import collections
import concurrent.futures
import os
import random
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import pq  # noqa: E402
import replicas  # noqa: E402

TENANTS = 1000
PAUSE_SECONDS = 0.1
REST_SECONDS = 3
LONGEST_SECONDS = 7200
SCHEMA = """
    CREATE TABLE account AS SELECT i AS tenant, 0 AS balance
        FROM generate_series(0, {tenants} - 1) i;
    CREATE TABLE entry AS SELECT i % {tenants} AS tenant, i AS id, 0 AS amount, md5(i::text) AS note
        FROM generate_series(0, {rows} - 1) i;
    ALTER TABLE account ADD PRIMARY KEY (tenant);
    ALTER TABLE entry ADD PRIMARY KEY (id, tenant), ADD FOREIGN KEY (tenant) REFERENCES account;
    CREATE VIEW statement AS SELECT * FROM account JOIN entry USING (tenant)"""
DIGEST = "SELECT count(*), sum(hashtextextended(note, id::bigint + tenant)) FROM entry"
READ = "SELECT amount FROM statement WHERE tenant = {tenant} AND id = {id}"
WRITE = """UPDATE account SET balance = balance + 1 WHERE tenant = {tenant};
           UPDATE entry SET amount = amount + 1 WHERE tenant = {tenant} AND id = {id}"""


def run_long(c, sql, node=1):
    with c.connect(node) as session:
        session.send(sql)
        return session.result(LONGEST_SECONDS)


def build_cluster(c, options):
    """Adopt a loaded server, which is much faster than replicating its rows."""
    run_long(c, SCHEMA.format(tenants=TENANTS, rows=options.rows))
    run_long(c, "VACUUM ANALYZE")
    c.init_cluster()
    for _ in range(options.nodes - 1):
        c.add()
    if options.factor:
        replicas.set_factor(c, options.factor)
    for node in c:
        c.execute(node, "CHECKPOINT")


def run_client(c, node, sql, rows, ended):
    """Return the seconds, the retries and the row of each transaction."""
    transactions = []
    with c.connect(node) as session:
        while not ended.wait(PAUSE_SECONDS):
            row, began, retries = random.randrange(rows), time.monotonic(), 0
            while True:
                try:
                    found = session.execute(sql.format(tenant=row % TENANTS, id=row))
                    break
                except pq.Error as error:
                    if error.sqlstate != "40001":
                        raise
                    retries += 1
            if sql == READ and len(found) != 1:
                raise AssertionError("node %d found %r for row %d" % (node, found, row))
            transactions.append((time.monotonic() - began, retries, row))
    return transactions


def watch_memory(c, ended):
    peak_pages = 0
    while not ended.wait(2 * PAUSE_SECONDS):
        for server in c.servers.values():
            with open("/proc/{0}/task/{0}/children".format(server.pid())) as file:
                pids = file.read().split()
            for pid in pids:
                try:
                    with open("/proc/%s/statm" % pid) as file:
                        resident, shared = file.read().split()[1:3]
                except OSError:
                    continue  # the process has exited
                peak_pages = max(peak_pages, int(resident) - int(shared))
    return peak_pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def measure(c, rows, name, calls):
    """Print a row of the table, and return the rows that were written."""
    ended = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(2 * len(c.servers) + 1) as pool:
        clients = [[pool.submit(run_client, c, node, sql, rows, ended) for node in c]
                   for sql in (READ, WRITE)]
        memory = pool.submit(watch_memory, c, ended)
        try:
            time.sleep(1)
            began = time.monotonic()
            for call in calls:
                run_long(c, "SELECT nodedb." + call)
            seconds = time.monotonic() - began
            time.sleep(REST_SECONDS)
        finally:
            ended.set()
    reads, writes = ([one for client in kind for one in client.result()] for kind in clients)
    print("| %s | %.1f | %.2f | %.2f | %d | %.0f |" % (
        name, seconds, max(reads)[0], max(writes)[0],
        sum(retries for _, retries, _ in reads + writes), memory.result()), flush=True)
    return [row for _, _, row in writes]


def verify(c, digest, written):
    changes = {"SELECT id, amount FROM entry WHERE amount <> 0": written,
               "SELECT * FROM account WHERE balance <> 0": [row % TENANTS for row in written]}
    for node in c:
        if run_long(c, DIGEST, node) != digest:
            sys.exit("node %d has other rows than before" % node)
        for sql, keys in changes.items():
            found = {int(key): int(count) for key, count in run_long(c, sql, node)}
            if found != collections.Counter(keys):
                sys.exit("node %d differs from the committed writes: %s" % (node, sql))
    print("Every node returns all rows and all %d writes." % len(written))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rows", type=int, default=1000000)
    parser.add_argument("--nodes", type=int, default=4)
    parser.add_argument("--factor", type=int, default=3)
    parser.add_argument("--shards", type=int, nargs="+", default=[6, 12])
    options = parser.parse_args()
    phases = [("At rest", []), ("Sharding into %d" % options.shards[0], [
        "create_distributed_table('account', 'tenant', %d)" % options.shards[0],
        "create_distributed_table('entry', 'tenant', colocate_with => 'account')"])]
    phases += [("Resharding into %d" % count, ["change_shard_count('account', %d)" % count])
               for count in options.shards[1:]]
    with cluster.Cluster(1, scope="server", initialize=False, init_options="data_groups => 4") as c:
        build_cluster(c, options)
        digest = run_long(c, DIGEST)
        print("| Phase | Seconds | Longest read (s) | Longest write (s) | Retries | Memory (MB) |")
        print("|---" * 6 + "|")
        written = [row for name, calls in phases for row in measure(c, options.rows, name, calls)]
        for node in c:
            for line in c.log(node).splitlines():
                if "ms after it was locked" in line or "the last pass" in line:
                    print("node %d: %s" % (node, line.split("nodedb: ")[-1]))
        verify(c, digest, written)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measure the longest wait of readers and writers, and the peak memory, while tables are sharded.

    test/bench/resharding.py [--rows 1000000] [--nodes 4] [--factor 3] [--shards 6 12]

Two tables with a foreign key and a view are sharded, and then resharded together. Each node has a
reader and a writer, which pause between transactions. A wait includes the retries after 40001.
Memory is the largest private resident size of any server process. --factor 0 sets no factor.
"""
import argparse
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

TENANTS = 1000
BATCH_ROWS = 100000
PAUSE_SECONDS = 0.1
REST_SECONDS = 3
LONGEST_SECONDS = 7200
CONF = ["nodedb.auto_rebalance = off", "nodedb.compare_rate = 0"]
READ = "SELECT amount FROM statement WHERE tenant = {tenant} AND id = {id}"
WRITE = """UPDATE account SET balance = balance + 1 WHERE tenant = {tenant};
           UPDATE entry SET amount = amount + 1 WHERE tenant = {tenant} AND id = {id}"""


def run_long(c, sql):
    with c.connect(1) as session:
        session.send(sql)
        return session.result(LONGEST_SECONDS)


def load_rows(c, rows):
    run_long(c, """
        CREATE TABLE account (tenant int PRIMARY KEY, balance int) USING nodedb;
        CREATE TABLE entry (tenant int, id int, amount int, note text, PRIMARY KEY (id, tenant))
            USING nodedb;
        CREATE VIEW statement AS SELECT * FROM account JOIN entry USING (tenant);
        INSERT INTO account SELECT i, 0 FROM generate_series(0, %d) i""" % (TENANTS - 1))
    for first in range(0, rows, BATCH_ROWS):
        run_long(c, "INSERT INTO entry SELECT i %% %d, i, 0, md5(i::text) FROM"
                 " generate_series(%d, %d) i" % (TENANTS, first, min(first + BATCH_ROWS, rows) - 1))
    run_long(c, "ALTER TABLE entry ADD FOREIGN KEY (tenant) REFERENCES account")
    c.wait_caught_up()


def run_client(c, node, sql, rows, ended):
    """Return the seconds and the retries of each transaction."""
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
            transactions.append((time.monotonic() - began, retries))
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
    """Print a row of the table, and return the number of writes."""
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
        sum(retries for _, retries in reads + writes), memory.result()), flush=True)
    return len(writes)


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
    with cluster.Cluster(options.nodes, conf=CONF, factor=options.factor or None,
                         init_options="data_groups => 4") as c:
        load_rows(c, options.rows)
        print("| Phase | Seconds | Longest read (s) | Longest write (s) | Retries | Memory (MB) |")
        print("|---" * 6 + "|")
        writes = sum(measure(c, options.rows, name, calls) for name, calls in phases)
        totals = run_long(c, "SELECT count(*), sum(amount), (SELECT sum(balance) FROM account)"
                          " FROM entry")
        for node in c:
            for line in c.log(node).splitlines():
                if "ms after it was locked" in line or "the last pass" in line:
                    print("node %d: %s" % (node, line.split("nodedb: ")[-1]))
    if totals != [(str(options.rows), str(writes), str(writes))]:
        sys.exit("%d writes have committed, but the tables have %r" % (writes, totals))


if __name__ == "__main__":
    main()

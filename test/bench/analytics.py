#!/usr/bin/env python3
"""Run analytical queries on sharded tables, and compare their answers and cost with one server's.

    test/bench/analytics.py [--scale 0.1] [--nodes 6] [--explain] [QUERY ...]

The queries in warehouse/ are a colocated join, and 22 queries with the shapes of TPC-H's. This is
not the TPC-H benchmark, and the figures are not comparable to its results. Orders and their lines
are colocated, and so are parts and their stock. Customers are sharded too, and the other tables are
on every node.

The cluster gets no ANALYZE and no planner settings, except that parallel query and JIT
are off on all servers. Each figure is the lowest of several runs, after one that fills the caches.
The CPU time of the idle cluster is subtracted. The exit status is 1 if an answer differs.
"""
import argparse
import collections
import os
import re
import subprocess
import sys
import time

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.realpath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
import cluster  # noqa: E402
import plain  # noqa: E402
import pq  # noqa: E402
from scale import cpu_ms  # noqa: E402

SHARDS = 6
IDLE_SECONDS = 3
LOAD_SECONDS = 1800
PLAIN_CONF = ["fsync = off", "max_parallel_workers_per_gather = 0", "jit = off",
              "autovacuum_naptime = 5"]
CONF = PLAIN_CONF + ["nodedb.compare_rate = 0", "nodedb.election_timeout = 5000",
                     "nodedb.commit_timeout = 120000"]
UNSHARDED = ["region", "nation", "supplier"]
# The distribution column, and the table to colocate with.
SHARDED = {"customer": ("customer_id", None), "part": ("part_id", None),
           "stock": ("part_id", "part"), "orders": ("order_id", None),
           "line": ("order_id", "orders")}

Cost = collections.namedtuple("Cost", "cpu_ms elapsed_ms rows_sent")


def read(name):
    with open(os.path.join(HERE, "warehouse", name), encoding="utf-8") as file:
        return file.read()


def queries():
    """Return {title: query}."""
    return dict(re.findall(r"\n\n-- ([^\n]*)\n(.*?);", read("queries.sql"), re.S))


def run(session, sql):
    session.send(sql)
    return session.result(LOAD_SECONDS)


def copy_table(table, source_dsn, target_dsn):
    psql = [os.path.join(cluster.BIN, "psql"), "-Xq", "-v", "ON_ERROR_STOP=1"]
    rows = subprocess.check_output(psql + [source_dsn, "-c", f"COPY {table} TO STDOUT"])
    subprocess.run(psql + [target_dsn, "-c", f"COPY {table} FROM STDIN"], input=rows, check=True)


def has_statistics(c, node):
    """Whether every table and shard has statistics, and every size is known."""
    return not c.execute(node, """SELECT 1 FROM pg_class c
        WHERE pg_partition_root(oid) IS NOT NULL AND relkind IN ('r', 'p')
            AND (reltuples <= 0 OR NOT EXISTS (SELECT FROM pg_statistic WHERE starelid = c.oid))""")


def set_everywhere(c, setting):
    for node in c:
        c.execute(node, "ALTER SYSTEM SET " + setting)
        c.execute(node, "SELECT pg_reload_conf()")


def load(c, server, scale):
    with pq.Connection(server.dsn()) as session:
        run(session, f"SET warehouse.scale = {scale};" + read("schema.sql") + read("rows.sql"))
        run(session, "VACUUM ANALYZE")
    c.execute(1, read("schema.sql"))
    for table, (column, partner) in SHARDED.items():
        where = f"colocate_with => '{partner}'" if partner else SHARDS
        c.execute(1, f"SELECT nodedb.create_distributed_table('{table}', '{column}', {where})")
    for table in UNSHARDED + list(SHARDED):
        copy_table(table, server.dsn(), c.dsn(1))
    c.wait_caught_up()
    for node in c:  # as on the plain server, so that autovacuum does not run during a measurement
        with c.connect(node) as session:
            run(session, "VACUUM")
    cluster.poll("autovacuum has analyzed the tables", lambda: not any(c.execute(
        node, "SELECT 1 FROM pg_stat_user_tables WHERE n_mod_since_analyze > 50 + n_live_tup / 10"
        " AND schemaname = 'public' AND relid IN (SELECT shard_name FROM nodedb.shards"
        " WHERE is_local)") for node in c),
        LOAD_SECONDS, 1)
    cluster.poll("statistics", lambda: all(has_statistics(c, node) for node in c), LOAD_SECONDS, 1)
    set_everywhere(c, "autovacuum = off")


def rows_sent(c):
    return sum(int(float(c.value(node, "SELECT value FROM nodedb.metrics"
                                 " WHERE name = 'nodedb_remote_rows_total'"))) for node in c)


class Meter:
    """Measures the queries of one session. `count_rows` returns the rows sent so far."""

    def __init__(self, session, servers, count_rows):
        self.session, self.servers, self.count_rows = session, servers, count_rows
        before = self.cpu_ms()
        time.sleep(IDLE_SECONDS)
        self.idle_share = (self.cpu_ms() - before) / (IDLE_SECONDS * 1000)

    def cpu_ms(self):
        return sum(cpu_ms(server) for server in self.servers)

    def once(self, sql):
        cpu, began = self.cpu_ms(), time.monotonic()
        run(self.session, sql)
        elapsed_ms = (time.monotonic() - began) * 1000
        used = self.cpu_ms() - cpu
        return used - self.idle_share * (time.monotonic() - began) * 1000, elapsed_ms

    def measure(self, sql, runs):
        """Return the answer and its Cost."""
        before = self.count_rows()
        answer = run(self.session, sql)
        sent = self.count_rows() - before
        cpu, elapsed = zip(*(self.once(sql) for _ in range(runs)))
        return answer, Cost(min(cpu), min(elapsed), sent)


def compare(c, server, options):
    """Print a line for each query, and return the titles of those with a wrong answer."""
    wrong = []
    with pq.Connection(server.dsn()) as oracle, c.connect(c.count) as session:
        for setting in options.set:
            session.execute("SET " + setting)
        print("%s orders and %s lines\n" % tuple(oracle.execute(
            "SELECT (SELECT count(*) FROM orders), count(*) FROM line")[0]))
        one = Meter(oracle, [server], lambda: 0)
        many = Meter(session, c.servers.values(), lambda: rows_sent(c))
        print("| Query | Answer | Rows | CPU time, one server | CPU time, all nodes | Ratio"
              " | Elapsed, cluster | Rows sent |\n" + "|---" * 8 + "|")
        for title, sql in queries().items():
            if options.queries and title.split()[0] not in options.queries:
                continue
            wanted, base = one.measure(sql, options.runs)
            got, cost = many.measure(sql, options.runs)
            wrong += [title] * (got != wanted)
            print(f"| {title} | {'equal' if got == wanted else 'DIFFERENT'} | {len(wanted):,}"
                  f" | {base.cpu_ms:,.0f} ms | {cost.cpu_ms:,.0f} ms"
                  f" | {cost.cpu_ms / base.cpu_ms:.2f} | {cost.elapsed_ms:,.0f} ms"
                  f" | {cost.rows_sent:,} |", flush=True)
            if options.explain:
                plan = run(session, "EXPLAIN (ANALYZE, TIMING OFF) " + sql)
                print("\n".join("    " + line for line, in plan))
    return wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("queries", nargs="*", help="numbers from 1 to 22, or 'colocated'")
    parser.add_argument("--scale", type=float, default=0.1, help="1 means 1,500,000 orders")
    parser.add_argument("--nodes", type=int, default=6)
    parser.add_argument("--factor", type=int, default=3)
    parser.add_argument("--runs", type=int, default=3, help="of each query")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE",
                        help="a setting for the cluster's session, such as nodedb.pushdown=off")
    parser.add_argument("--explain", action="store_true", help="show the cluster's plans")
    options = parser.parse_args()
    with cluster.Cluster(options.nodes, conf=CONF, factor=options.factor, scope="server",
                         init_options="data_groups => %d" % (SHARDS + 1)) as c, \
            plain.server(c, PLAIN_CONF) as server:
        load(c, server, options.scale)
        wrong = compare(c, server, options)
    sys.exit("wrong answers: " + ", ".join(wrong) if wrong else 0)


if __name__ == "__main__":
    main()

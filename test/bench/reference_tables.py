#!/usr/bin/env python3
"""Measure what a foreign key to a small shared table adds to a single-tenant transaction.

    test/bench/reference_tables.py [--nodes 6] [--seconds 4] [--rate 100] [--rounds 9]

The transaction is that of scale.py, and the clients connect to any node. Its INSERT has no foreign
key, one to an ordinary table of group 1, or one to a reference table. The three take turns, first
while every node holds every group and then with a replication factor of 3. The result is the median
processor time of all servers per transaction, without what the idle cluster uses. Because a
machine's speed drifts, the order rotates and each ratio is taken within one round.
"""
import argparse
import collections
import os
import sys

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import replicas  # noqa: E402
import scale  # noqa: E402

GROUPS = 6  # besides group 1
TENANTS = 1000
KINDS = 50
VARIANTS = {"no_key": "", "ordinary_key": "REFERENCES ordinary_kind",
            "reference_key": "REFERENCES reference_kind"}
SCRIPT = """\\set tenant random(1, %d)
\\set kind random(1, %d)
BEGIN;
UPDATE account SET balance = balance + 1 WHERE tenant = :tenant;
INSERT INTO %s VALUES (:tenant, :kind);
END;
"""


def create_tables(c):
    commands = ["CREATE TABLE account (tenant int PRIMARY KEY, balance int)",
                "SELECT nodedb.create_distributed_table('account', 'tenant', %d)" % GROUPS]
    for table in ("ordinary_kind", "reference_kind"):
        commands += ["CREATE TABLE %s (id int PRIMARY KEY)" % table,
                     "INSERT INTO %s SELECT generate_series(1, %d)" % (table, KINDS)]
    commands.append("SELECT nodedb.create_reference_table('reference_kind')")
    for table, key in VARIANTS.items():
        commands += ["CREATE TABLE %s (tenant int, kind int %s)" % (table, key),
                     "SELECT nodedb.create_distributed_table('%s', 'tenant',"
                     " colocate_with => 'account')" % table]
    commands.append("INSERT INTO account SELECT generate_series(1, %d), 0" % TENANTS)
    for command in commands:
        c.execute(1, command)
    scale.balance_leaders(c)
    c.wait_caught_up()


def write_script(c, table):
    path = os.path.join(c.dir, table + ".sql")
    with open(path, "w") as file:
        file.write(SCRIPT % (TENANTS, KINDS, table))
    return {node: path for node in c}


def measure(c, options):
    """Return {variant: milliseconds per transaction in each round}."""
    create_tables(c)
    scripts = {table: write_script(c, table) for table in VARIANTS}
    costs = {table: [] for table in VARIANTS}
    order = collections.deque(VARIANTS)
    for _ in range(options.rounds):
        idle = scale.idle_cost(c)
        order.rotate()
        for table in order:
            by_node, _ = scale.transaction_cost(c, scripts[table], idle, options)
            costs[table].append(sum(by_node))
    c.execute(1, "DROP TABLE account, ordinary_kind, reference_kind, " + ", ".join(VARIANTS))
    return costs


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--nodes", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement")
    parser.add_argument("--rate", type=float, default=100, help="transactions per second in all")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    print("| Factor | No foreign key | To an ordinary table | To a reference table |")
    print("|---|---|---|---|", flush=True)
    with cluster.Cluster(options.nodes, conf=scale.CONF, scope="server",
                         init_options="data_groups => %d" % (GROUPS + 1)) as c:
        for factor in (None, 3):
            if factor:
                replicas.set_factor(c, factor)
            result = measure(c, options)
            cells = [scale.format_cell(costs, result["no_key"]) for costs in result.values()]
            print("| %s | %s |" % (factor or "none", " | ".join(cells)), flush=True)


if __name__ == "__main__":
    main()

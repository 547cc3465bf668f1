#!/usr/bin/env python3
"""Measure the work of each node as a cluster with a replication factor of 3 grows.

    test/bench/scale.py [--nodes 3 6 9] [--rounds 5] [--seconds 4] [--rate 100]

One machine cannot show growing throughput, so this runs transactions of one tenant, and of two
in different groups, at a fixed rate and reports what they cost. The processor time that the idle
cluster uses is subtracted. Each figure is also given as a ratio to the first cluster.

The speed of a virtual machine drifts, and each node has some work to do once a minute. The clusters
therefore take turns, and a figure is the median of the rounds. Connections are opened beforehand.
"""
import argparse
import contextlib
import os
import statistics
import sys
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import paced_clients  # noqa: E402

GROUPS = 18  # besides group 1; it divides evenly among 3, 6 and 9 nodes
TENANTS_PER_GROUP = 8
IDLE_SECONDS = 2
WARM_UP_SECONDS = 2
CONF = ["fsync = off", "autovacuum = off", "full_page_writes = off", "shared_buffers = 32MB",
        "nodedb.compare_rate = 0", "nodedb.election_timeout = 3000",
        "nodedb.commit_timeout = 60000", "nodedb.segment_size = 8"]
SCHEMA = ["CREATE TABLE account (tenant int PRIMARY KEY, balance int, pad text)",
          "CREATE TABLE history (tenant int, delta int)",
          "SELECT nodedb.create_distributed_table('account', 'tenant', %d)" % GROUPS,
          "SELECT nodedb.create_distributed_table('history', 'tenant', colocate_with => 'account')",
          "INSERT INTO account SELECT i, 0, repeat('x', 80) FROM generate_series(1, 20000) i"]
SCRIPT = """\\set pick random(0, %d)
\\set tenant CASE %s END
BEGIN;
UPDATE account SET balance = balance + 1 WHERE tenant = :tenant;
INSERT INTO history VALUES (:tenant, 1);
END;
"""
# The tenants are listed shard by shard. Their rows are locked in order, to avoid deadlocks.
TWO_TENANTS = """\\set pick random(0, {count} - 1)
\\set one CASE {cases} END
\\set pick (:pick + {per_shard} * random(1, {shards} - 1)) % {count}
\\set other CASE {cases} END
\\set low least(:one, :other)
\\set high greatest(:one, :other)
BEGIN;
UPDATE account SET balance = balance - 1 WHERE tenant = :low;
UPDATE account SET balance = balance + 1 WHERE tenant = :high;
END;
"""


def cpu_ms(server, pids=None):
    """Return the processor time of a server, including its processes that have ended.

    A caller that passes the server's `pids` saves a search of all the machine's processes.
    """
    total = 0
    for pid in pids or server.processes():
        try:
            for task in os.listdir("/proc/%d/task" % pid):
                with open("/proc/%d/task/%s/schedstat" % (pid, task)) as file:
                    total += int(file.read().split()[0]) / 1e6
        except OSError:
            pass
    with open("/proc/%d/stat" % server.pid()) as file:
        ended = file.read().rsplit(")", 1)[1].split()[13:15]
    return total + sum(map(int, ended)) * 1000 / os.sysconf("SC_CLK_TCK")


def watch(c, seconds):
    """Return each node's processor time during a period, and the period's start and end."""
    before, began = [cpu_ms(c.servers[i]) for i in c], time.time()
    time.sleep(seconds)
    ended = time.time()
    return [cpu_ms(c.servers[i]) - ms for i, ms in zip(c, before)], began, ended


def wal_bytes(c):
    return sum(int(c.value(i, "SELECT pg_current_wal_insert_lsn() - '0/0'")) for i in c) / c.count


def fullest_node_kb(c):
    return max(int(c.value(i, "SELECT sum(bytes) FROM nodedb.shards")) for i in c) / 1024


def tenants_of(c, node, only_local):
    """Return some tenants of each shard, or of each shard that the node holds."""
    shards = c.execute(node, "SELECT shard_name FROM nodedb.shards"
                       " WHERE table_name = 'account'::regclass" + " AND is_local" * only_local)
    return [tenant for shard, in shards for tenant, in c.execute(
        node, "SELECT tenant FROM %s ORDER BY 1 LIMIT %d" % (shard, TENANTS_PER_GROUP))]


def write_two_tenant_scripts(c):
    tenants = tenants_of(c, 1, False)
    cases = " ".join("WHEN :pick = %d THEN %s" % pair for pair in enumerate(tenants))
    path = os.path.join(c.dir, "two-tenants.sql")
    with open(path, "w") as file:
        file.write(TWO_TENANTS.format(count=len(tenants), cases=cases, shards=GROUPS,
                                      per_shard=TENANTS_PER_GROUP))
    return {node: path for node in c}


def write_scripts(c, only_local):
    paths = {}
    for node in c:
        tenants = tenants_of(c, node, only_local)
        cases = " ".join("WHEN :pick = %d THEN %s" % pair for pair in enumerate(tenants))
        paths[node] = os.path.join(c.dir, "load-%d-%d.sql" % (node, only_local))
        with open(paths[node], "w") as file:
            file.write(SCRIPT % (len(tenants) - 1, cases))
    return paths


def balance_leaders(c):
    def is_balanced():
        c.execute(1, "SELECT nodedb.balance_leadership()")
        return True
    cluster.poll("balanced leaders", is_balanced)


def load_rows(c):
    """Return {measure: value} for the size of the table."""
    for sql in SCHEMA:
        c.execute(1, sql)
    balance_leaders(c)
    c.wait_caught_up()
    loaded = fullest_node_kb(c)
    for i in c:  # The load has left dead rows on the nodes that served it in branches.
        c.execute(i, "VACUUM FULL account")
    return {"table size on the fullest node, after one INSERT through node 1 (kB)": loaded,
            "the same, after VACUUM FULL (kB)": fullest_node_kb(c)}


def idle_cost(c):
    """Return each node's processor time per second."""
    used, began, ended = watch(c, IDLE_SECONDS)
    return [ms / (ended - began) for ms in used]


def transaction_cost(c, scripts, idle, options):
    """Return each node's processor time and the WAL of an average node, per transaction."""
    wal_before = wal_bytes(c)
    with paced_clients.run(c, scripts, options.rate) as transactions:
        time.sleep(WARM_UP_SECONDS)
        used, began, ended = watch(c, options.seconds)
    count = sum(began <= at < ended for at, _ in transactions)
    return ([(ms - idle_ms * (ended - began)) / count for ms, idle_ms in zip(used, idle)],
            (wal_bytes(c) - wal_before) / len(transactions))


def measure_round(c, options):
    """Return {measure: value} for the transactions."""
    idle = idle_cost(c)
    on_replica, wal = transaction_cost(c, write_scripts(c, True), idle, options)
    on_any_node, _ = transaction_cost(c, write_scripts(c, False), idle, options)
    of_two_tenants, _ = transaction_cost(c, write_two_tenant_scripts(c), idle, options)
    return {"WAL per node (bytes per transaction)": wal,
            "CPU time of all servers, client on a replica (ms)": sum(on_replica),
            "the same, client on any node (ms)": sum(on_any_node),
            "the same, two tenants in different groups (ms)": sum(of_two_tenants),
            "CPU time of the busiest node, client on a replica (ms)": max(on_replica)}


def measure(clusters, options):
    """Return {measure: [value of each round]} for each cluster."""
    results = [{name: [value] for name, value in load_rows(c).items()} for c in clusters]
    for number in range(1, options.rounds + 1):
        print("round %d of %d" % (number, options.rounds), file=sys.stderr, flush=True)
        for c, result in zip(clusters, results):
            for name, value in measure_round(c, options).items():
                result.setdefault(name, []).append(value)
    return results


def format_cell(values, first_values):
    ratios = [value / first for value, first in zip(values, first_values)]
    spread = "; %.2f to %.2f" % (min(ratios), max(ratios)) if min(ratios) < max(ratios) else ""
    return "%.2f (%.2f%s)" % (statistics.median(values), statistics.median(ratios), spread)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 9])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement")
    parser.add_argument("--rate", type=float, default=100, help="transactions per second in all")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        results = measure([stack.enter_context(cluster.Cluster(
            nodes, conf=CONF, factor=3, scope="server",
            init_options="data_groups => %d" % (GROUPS + 1)))
            for nodes in options.nodes], options)
    print("| Measure | %s |" % " | ".join("%d nodes" % nodes for nodes in options.nodes))
    print("|---" * (len(results) + 1) + "|")
    for name, first in results[0].items():
        cells = [format_cell(result[name], first) for result in results]
        print("| %s | %s |" % (name, " | ".join(cells)))


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measure the latency of writers while a new node fills, compared with a cluster at rest.

    test/bench/rebalance.py [--rows 400000] [--rate 100] [--seconds 20] [--copy-rate 4MB]
                            [--separate]

Three nodes hold all groups with a replication factor of 3, and a fourth is empty. Clients of the
three update single rows at a fixed rate, and latency counts from a transaction's scheduled start.
A group that leaves a client's node becomes remote, which is slower, so the cluster at rest is
measured both before and after the rebalance. All nodes share one machine, so the load of the
receiving node counts against the writers too. --separate imitates a machine of its own for that
node: its files are in memory, and its mover runs only when a processor is idle.
"""
import argparse
import atexit
import os
import shutil
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import paced_clients  # noqa: E402
import replicas  # noqa: E402

FACTOR = 3
GROUPS = 12  # besides group 1
CLIENTS = 2  # of each node
WARM_UP_SECONDS = 3
LONGEST_SECONDS = 3600
CONF = ["nodedb.auto_rebalance = off", "nodedb.rebalance_delay = 0", "nodedb.compare_rate = 0",
        "autovacuum = off"]
SCRIPT = """\\set id random(1, %d)
UPDATE account SET balance = balance + 1 WHERE id = :id;
"""


def load_rows(c, rows):
    c.execute(1, "CREATE TABLE account (id int PRIMARY KEY, balance int, pad text)")
    c.execute(1, "SELECT nodedb.create_distributed_table('account', 'id', %d)" % GROUPS)
    c.execute(1, "INSERT INTO account SELECT i, 0, repeat('x', 200)"
              " FROM generate_series(1, %d) i" % rows)
    c.wait_caught_up()


def add_separate_node(c):
    """Add a node whose files are in memory, and whose future processes have the lowest priority."""
    memory = tempfile.mkdtemp(dir="/dev/shm")
    atexit.register(shutil.rmtree, memory)
    os.chmod(memory, 0o755)
    node = c.new_server()
    server = c.servers[node]
    server.stop()
    cluster.run("mv", server.data, memory)
    os.symlink(os.path.join(memory, "data"), server.data)
    server.start()
    c.join(node)
    c.wait_ready()
    os.sched_setscheduler(server.pid(), os.SCHED_IDLE, os.sched_param(0))
    return node


def rebalance(c, new_node):
    def is_done():
        states = replicas.states(c)
        held = sum(node == new_node and group > 1 for group, node in states)
        return set(states.values()) == {"ready"} and held == FACTOR * GROUPS // len(c.servers)
    for i in c:
        c.servers[i].configure("nodedb.auto_rebalance = on")
        c.execute(i, "SELECT pg_reload_conf()")
    cluster.poll("the rebalance", is_done, LONGEST_SECONDS, 0.25)


def timed(work):
    began = time.time()
    work()
    return began, time.time()


def measure(c, options):
    """Return {phase: (start, end)} and the transactions."""
    load_rows(c, options.rows)
    nodes = list(c)
    new_node = add_separate_node(c) if options.separate else c.add()
    for i in c:
        c.execute(i, "CHECKPOINT")
    script = os.path.join(c.dir, "update.sql")
    with open(script, "w") as file:
        file.write(SCRIPT % options.rows)
    with paced_clients.run(c, dict.fromkeys(nodes, script), options.rate, CLIENTS) as transactions:
        time.sleep(WARM_UP_SECONDS)
        phases = {"before": timed(lambda: time.sleep(options.seconds)),
                  "during": timed(lambda: rebalance(c, new_node)),
                  "after": timed(lambda: time.sleep(options.seconds))}
    print("The new node loaded %.0f MB." % (replicas.stored_bytes(c, new_node, "account") / 2**20))
    print("Commits that flow control delayed, by node: " + ", ".join(c.value(
        i, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_throttled_commits_total'")
        for i in nodes))
    return phases, transactions


def report(phases, latencies):
    p99 = {}
    print("| Phase | Seconds | Transactions | Median (ms) | 99th percentile (ms) | Maximum (ms) |")
    print("|---" * 6 + "|")
    for name, (began, ended) in phases.items():
        times = sorted(ms for at, ms in latencies if began <= at < ended)
        p99[name] = times[len(times) * 99 // 100]
        print("| %s | %.0f | %d | %.1f | %.1f | %.1f |"
              % (name, ended - began, len(times), times[len(times) // 2], p99[name], times[-1]))
    print("99th percentile during the rebalance: %.2f times that before, %.2f times that after"
          % (p99["during"] / p99["before"], p99["during"] / p99["after"]))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rows", type=int, default=400000)
    parser.add_argument("--rate", type=float, default=100, help="transactions per second in all")
    parser.add_argument("--seconds", type=float, default=20, help="of each phase at rest")
    parser.add_argument("--copy-rate", default="0", help="nodedb.copy_rate (default: no limit)")
    parser.add_argument("--separate", action="store_true",
                        help="imitate a separate machine for the new node")
    options = parser.parse_args()
    with cluster.Cluster(FACTOR, conf=CONF + ["nodedb.copy_rate = '%s'" % options.copy_rate],
                         factor=FACTOR, scope="server",
                         init_options="data_groups => %d" % (GROUPS + 1)) as c:
        report(*measure(c, options))


if __name__ == "__main__":
    main()

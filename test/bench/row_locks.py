#!/usr/bin/env python3
"""Throughput and retries of transactions that update the same rows from all nodes.

pgbench runs 64 clients on three nodes, and the same clients on one plain server. The loads are
three of ten hot rows per transaction ("hot"), pgbench's own script at scale 1 ("tpcb"), and three
of a million rows, which shows the cost without contention ("uniform"). The cluster and the server
take turns, and the medians are reported. pgbench retries and counts transactions that get 40001.

`make bench-contention` runs this after contention.py.
"""
import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
import pq  # noqa: E402

PGBENCH = os.path.join(cluster.BIN, "pgbench")
ROWS = """\\set a random(0, %(last)d)
\\set b random(0, %(last)d)
\\set c random(0, %(last)d)
\\set first least(:a, :b, :c)
\\set last greatest(:a, :b, :c)
\\set middle :a + :b + :c - :first - :last
BEGIN;
UPDATE %(table)s SET n = n + 1 WHERE id = :first;
UPDATE %(table)s SET n = n + 1 WHERE id = :middle;
UPDATE %(table)s SET n = n + 1 WHERE id = :last;
COMMIT;
"""
TABLES = {"hot": 10, "uniform": 1000000}


def run(servers, arguments, clients, seconds):
    """(transactions per second, retries per 100 transactions) of all servers together."""
    running = [subprocess.Popen(
        [PGBENCH, "-n", "-M", "extended", "-c", str(clients // len(servers)), "-T", str(seconds),
         "--max-tries=0", *arguments, dsn], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True) for dsn in servers]
    rate = retries = done = 0
    for process in running:
        text = process.communicate()[0]
        if process.returncode != 0:
            raise RuntimeError(text)
        # Without one that succeeded there is none.
        rate += sum(map(float, re.findall(r"tps = ([\d.]+)", text)))
        done += int(re.search(r"actually processed: (\d+)", text).group(1))
        retries += int(re.search(r"total number of retries: (\d+)", text).group(1))
    return rate, 100 * retries / max(done, 1)


def load(execute, dsn, loads):
    for name in loads:
        if name == "tpcb":
            subprocess.run([PGBENCH, "-i", "-q", "-s", "1", dsn], check=True,
                           stderr=subprocess.DEVNULL)
            continue
        execute("CREATE TABLE %s (id int PRIMARY KEY, n int NOT NULL) "
                "WITH (fillfactor = 50)" % name)
        execute("INSERT INTO %s SELECT i, 0 FROM generate_series(0, %d) i" % (
            name, TABLES[name] - 1))


def arguments_of(folder, name):
    """For pgbench."""
    if name == "tpcb":
        return []
    path = os.path.join(folder, name + ".sql")
    with open(path, "w", encoding="utf-8") as out:
        out.write(ROWS % {"table": name, "last": TABLES[name] - 1})
    return ["-f", path]


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--loads", nargs="+", default=["hot", "tpcb", "uniform"])
    parser.add_argument("--conf", action="append", default=[], help="a line of postgresql.conf")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="nodedb-plain-") as folder:
        os.chmod(folder, 0o755)
        plain = cluster.Server(folder, 1, "127.0.0.1", *cluster.free_ports(2))
        plain.initdb(cluster.CONF)
        plain.start()
        try:
            with pq.Connection(plain.dsn("postgres")) as connection:
                load(connection.execute, plain.dsn("postgres"), options.loads)
            compare(plain.dsn("postgres"), folder, options)
        finally:
            plain.kill()


def ratio(runs, others):
    """Of rates, round by round: the machine changes less within one."""
    return statistics.median(one[0] / other[0] for one, other in zip(runs, others))


def compare(plain, folder, options):
    with cluster.Cluster(3, conf=options.conf, scope="server") as c:
        load(lambda sql: c.execute(1, sql), c.dsn(1), options.loads)
        c.wait_caught_up()
        c.lead(1, 2)  # node 1 leads the other groups: it stays there
        ways = {"plain": [plain], "cluster": [c.dsn(i) for i in c]}
        print("| load | tps | ratio to one plain server | retries per 100 |\n|---|---|---|---|")
        for name in options.loads:
            arguments = arguments_of(folder, name)
            seen = {way: [] for way in ways}
            order = list(ways)
            for _ in range(options.rounds):
                for way in order:
                    c.wait_caught_up()
                    seen[way].append(run(ways[way], arguments, options.clients, options.seconds))
                order.reverse()  # what a run leaves to do is not always the same one's burden
            rates, retries = zip(*seen["cluster"])
            print("| %s | %.0f | %.2f | %.1f |" % (
                name, statistics.median(rates), ratio(seen["cluster"], seen["plain"]),
                statistics.median(retries)), flush=True)


main()

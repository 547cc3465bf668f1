#!/usr/bin/env python3
"""Compare three nodedb nodes with three MariaDB Galera nodes (`make bench-galera`).

sysbench sends the statements of pgbench -N and -S (pgbench.lua) in READ COMMITTED, first to one
node and then to all three. Both systems use strong reads (wsrep_sync_wait = 1) and then local
reads. A Galera commit is durable on its own node (innodb_flush_log_at_trx_commit = 1), whereas a
nodedb commit is durable on a majority.
"""
import argparse
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.realpath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
import cluster  # noqa: E402
import run  # noqa: E402

# name, microseconds added to an fsync, nodes with clients, clients of each, options of pgbench.lua
WORK = (("-N, 1 client", 0, 1, 1, []), ("-N, 16 clients", 0, 1, 16, []),
        ("-N, 5 clients on each node", 0, 3, 5, []), ("-S, 16 clients", 0, 1, 16, ["--reads"]),
        ("-N, 1 client, fsync 4 ms longer", 4000, 1, 1, []),
        ("-N, 16 clients, fsync 4 ms longer", 4000, 1, 16, []))
LEVELS = ("strong", "local")
OPTIONS = """[mariadbd]
datadir = {data}
socket = {data}.sock
bind_address = 127.0.0.1
port = {port}
skip_grant_tables
transaction_isolation = READ-COMMITTED
innodb_buffer_pool_size = 128M
innodb_flush_log_at_trx_commit = 1
innodb_flush_method = fsync
innodb_log_file_size = 512M
innodb_autoinc_lock_mode = 2
binlog_format = ROW
wsrep_on = ON
wsrep_provider = /usr/lib/galera/libgalera_smm.so
wsrep_cluster_address = gcomm://{all}
wsrep_node_address = 127.0.0.1:{group}
wsrep_provider_options = "gmcast.listen_addr=tcp://127.0.0.1:{group};ist.recv_addr=127.0.0.1:{ist}"
wsrep_slave_threads = 4
wsrep_sst_receive_address = 127.0.0.1:{sst}
"""


class Galera:
    name = "Galera"

    def __init__(self, directory):
        self.dir, self.processes = os.path.join(directory, "galera"), {}
        os.makedirs(self.dir)
        if os.geteuid() == 0:
            shutil.chown(self.dir, "postgres", "postgres")
        ports = cluster.free_ports(12)
        self.ports, groups = ports[:3], ports[3:6]
        for i in range(3):
            with open(self.data(i) + ".cnf", "w", encoding="utf-8") as out:
                out.write(OPTIONS.format(
                    data=self.data(i), port=ports[i], group=groups[i], ist=ports[6 + i],
                    sst=ports[9 + i], all=",".join("127.0.0.1:%d" % port for port in groups)))

    def data(self, i):
        return os.path.join(self.dir, "node%d" % i)

    def up(self):
        cluster.run("mariadb-install-db", "--no-defaults", "--datadir=" + self.data(0), cwd="/",
                    **cluster.as_postgres())
        for i in (1, 2):
            cluster.run("mkdir", self.data(i), **cluster.as_postgres())
        self.start(0, "--wsrep-new-cluster")
        self.start(1)
        self.start(2)
        self.sql(0, "CREATE DATABASE bench")

    def start(self, i, *options):
        with open(self.data(i) + ".log", "ab") as log:
            self.processes[i] = subprocess.Popen(
                ["/usr/sbin/mariadbd", "--defaults-file=%s.cnf" % self.data(i), *options], cwd="/",
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, **cluster.as_postgres())
        cluster.poll("node %d of Galera" % i, lambda: "Synced" in self.sql(
            i, "SHOW STATUS LIKE 'wsrep_local_state_comment'", check=False), 120)

    def sql(self, i, text, check=True):
        command = ["mariadb", "--no-defaults", "-S", self.data(i) + ".sock", "-e", text]
        return subprocess.run(command, capture_output=True, text=True, check=check).stdout

    def settle(self, level):
        for i in range(3):
            self.sql(i, "SET GLOBAL wsrep_sync_wait = %d; SET wsrep_sync_wait = 1; SELECT 1"
                     % (level == "strong"))

    def clients(self):
        return [["--db-driver=mysql", "--mysql-host=127.0.0.1", "--mysql-port=%d" % port,
                 "--mysql-db=bench"] for port in self.ports]

    def down(self):
        for process in self.processes.values():
            process.kill()
            process.wait()


class Nodedb:
    name = "nodedb"

    def __init__(self, directory):
        self.cluster = cluster.Cluster(3, os.path.join(directory, self.name))
        self.up, self.down = self.cluster.up, self.cluster.down

    def settle(self, level):
        self.cluster.execute(1, "ALTER DATABASE nodedb SET nodedb.read_consistency = " + level)
        self.cluster.wait_caught_up()

    def clients(self):
        """The leader's first."""
        leader = self.cluster.leader()
        return [["--db-driver=pgsql", "--pgsql-host=127.0.0.1", "--pgsql-user=postgres",
                 "--pgsql-port=%d" % self.cluster.servers[i].port, "--pgsql-db=nodedb"]
                for i in sorted(self.cluster, key=lambda i: i != leader)]


def sysbench(nodes, *words):
    """On each of these nodes at once; transactions a second of all."""
    running = [subprocess.Popen(["sysbench", os.path.join(HERE, "pgbench.lua"), *node, *words],
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
               for node in nodes]
    said = "".join(process.communicate()[0] for process in running)
    if any(process.returncode for process in running):
        raise RuntimeError("sysbench failed:\n" + said)
    return sum(map(float, re.findall(r"transactions: +\d+ +\(([\d.]+)", said)))


def compare(systems, disk, options):
    scale = "--scale=%d" % options.scale
    for system in systems:
        system.up()
        sysbench(system.clients()[:1], scale, "prepare")
    print("| load | %s |\n|---|---|---|" % " | ".join(
        "%s reads: Galera, nodedb (ratio)" % level for level in LEVELS))
    for name, extra_us, nodes, clients, words in WORK:
        seen = {(level, system): [] for level in LEVELS for system in systems}
        for _ in range(options.rounds):
            for (level, system), rates in seen.items():
                disk.add(0)
                system.settle(level)
                disk.add(extra_us)
                rates.append(sysbench(system.clients()[:nodes], scale, "--threads=%d" % clients,
                                      "--time=%d" % options.seconds, *words, "run"))
        medians = [[statistics.median(seen[level, system]) for system in systems]
                   for level in LEVELS]
        print("| %s | %s |" % (name, " | ".join(
            "%.0f, %.0f (%.2f)" % (theirs, ours, ours / theirs) for theirs, ours in medians)),
            flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=5, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=int, default=10)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="nodedb-galera-") as directory:
        os.chmod(directory, 0o755)
        disk = run.Disk(directory)
        systems = [Galera(directory), Nodedb(directory)]
        try:
            compare(systems, disk, options)
        finally:
            for system in systems:
                system.down()


if __name__ == "__main__":
    main()

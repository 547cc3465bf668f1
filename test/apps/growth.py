"""An application's server becomes a sharded cluster of five nodes while the application works.

Each client works on its own projects, so its answers depend only on the number of its requests. The
cluster runs first, and the plain server then gets the same requests.

Invariants:
1. Every client makes requests in every stage, and none may fail.
2. The node is killed between two requests, because a request on a dying server fails on PostgreSQL
   too. The requests resume at once, during the failover.
"""
import collections
import concurrent.futures
import contextlib
import threading
import time

import checked
import cli
import cluster
import deployment
import endpoints
import replicas
from deployment import DATABASE, REQUEST_SECONDS

NODES, FACTOR, CLIENTS = 5, 3, 3
THINK_SECONDS = 1
STEPS = 10              # of each client, at the start, after the kill and after the migrations

# The tables are small, and would otherwise be copied under a lock.
CONF = deployment.LOGGING + ["nodedb.shard_online_size = 0"]
SCHEMA = """
WITH tables AS (SELECT oid, relname FROM pg_class WHERE relnamespace = 'public'::regnamespace
                AND relkind IN ('r', 'p') AND NOT relispartition)
SELECT concat_ws(' ', relname, attname, format_type(atttypid, atttypmod), attnotnull)
FROM tables JOIN pg_attribute ON attrelid = oid AND attnum > 0 AND NOT attisdropped
UNION SELECT replace(pg_get_indexdef(indexrelid), ' ONLY', '')
FROM tables JOIN pg_index ON indrelid = oid AND indisvalid
"""


class Load:
    """The clients. Each is a generator that yields the answer after each request."""

    def __init__(self, site, application):
        self._invariants = site.outcome.invariants
        self._clients = [application.client(site, number) for number in range(CLIENTS)]
        self.counts = [0] * CLIENTS

    def _step(self, number):
        self.counts[number] += 1
        name = "answer %d of client %d" % (self.counts[number], number)
        self._invariants[name] = next(self._clients[number])

    def run_to(self, counts):
        deployment.run_clients(CLIENTS, range(CLIENTS), lambda number: [
            self._step(number) for _ in range(self.counts[number], counts[number])])

    def run(self):
        self.run_to([count + STEPS for count in self.counts])

    @contextlib.contextmanager
    def during(self, stage):
        is_over, seconds, started = threading.Event(), [], time.monotonic()

        def work(number):
            while True:
                began = time.monotonic()
                self._step(number)
                seconds.append(time.monotonic() - began)
                if is_over.wait(THINK_SECONDS):
                    return

        with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(work, number) for number in range(CLIENTS)]
            try:
                yield
            finally:
                is_over.set()
        for client in clients:
            client.result()
        print("#   %s: %.0f s, %d requests, the slowest in %.1f s" % (
            stage, time.monotonic() - started, len(seconds), max(seconds)), flush=True)


class GrowingDeployment(deployment.ClusterDeployment):
    """Five servers that have loaded nodedb but form no cluster. The application uses the first."""

    def _start_servers(self, directory):
        c = self._cluster = checked.Cluster(NODES, directory, conf=CONF, initialize=False,
                                            tidy="it is compared with a plain server")
        self._cleanup.callback(c.down)
        c.up()
        for i in c:
            endpoints.configure(c, i)
            c.restart(i)
        self.servers = [c.servers[1]]

    def _haproxy_servers(self):
        """The health check of docs/connecting.md. No server is ready before the adoption."""
        servers = self._cluster.servers
        lines = ["retries 3", "option redispatch 1", "timeout check 10s",
                 "option httpchk GET /ready",
                 "server original %s:%d backup" % (servers[1].host, servers[1].port)]
        return lines + ["server node%d %s:%d check port %d inter 1s fall 2 rise 2" % (
            s.number, s.host, s.port, s.http_port) for s in servers.values()]

    def _start_haproxy(self):
        """HAProxy takes a server for ready until its first check."""
        super()._start_haproxy()
        cluster.poll("the first health checks",
                     lambda: self.read("haproxy.log").count(" is DOWN") >= 2 * NODES)

    def _shard(self, column, tables):
        cli.nodedb(self.servers[1], "shard", "-d", DATABASE, "--by", column, "--shards", str(NODES),
                   "--tables", ",".join(tables), says="the plan is complete")
        spread = self.query(
            "SELECT table_name FROM nodedb.shards WHERE cardinality(nodes) = %d GROUP BY 1"
            " HAVING count(DISTINCT group_id) = %d" % (FACTOR, NODES))
        if not {table for table, in spread} >= set(tables):
            raise AssertionError("of %r, only %r are spread over the nodes" % (tables, spread))

    def grow(self, load, sharded):
        c = self._cluster
        first, *others = c.servers.values()
        with load.during("adoption"):
            token = cli.nodedb(first, "init", "--name", "node1", "--token-file", "-").stdout
        with load.during("four joins"):
            for server in others:
                self.servers.append(server)
                cli.nodedb(server, "join", cli.address(first), "--name", "node%d" % server.number,
                           NODEDB_TOKEN=token)
        with load.during("replication factor"):
            self.query("SELECT nodedb.add_data_groups(%d)" % NODES)
            replicas.set_factor(c, FACTOR)
        with load.during("sharding"):
            for column, tables in sharded.items():
                self._shard(column, tables)
        load.run()
        c.kill(1)
        with load.during("failover"):
            cluster.poll("new leaders", lambda: c.value(
                2, "SELECT bool_and(coalesce(leader, 1) <> 1) FROM nodedb.groups") == "t",
                REQUEST_SECONDS)
        load.run()

    def finish(self):
        """The killed node must catch up with the writes and the migrations."""
        self._cluster.start(1)
        self._cluster.wait_ready(REQUEST_SECONDS)
        replicas.wait_settled(self._cluster)
        return super().finish()


class Scenario:
    """Takes the place of an application's module in `run`. README.md describes `application`."""

    EXPECTED = {"empty results": 0, "failed requests": 0}

    def __init__(self, application):
        self._application, self.install, self._counts = application, application.install, None

    def run(self, site, installation):
        application, invariants = self._application, site.outcome.invariants
        application.start_server(site, installation)
        load = Load(site, application)
        load.run()
        if isinstance(site, GrowingDeployment):
            site.grow(load, application.SHARDED)
            self._counts = list(load.counts)
        else:
            load.run_to(self._counts)
        site.stop_last()
        application.migrate_again(site)
        load.run()
        results = {name: site.query(sql) for name, sql in application.RESULTS.items()}
        results["schema"] = site.query(SCHEMA)
        invariants["empty results"] = sum(not rows for rows in results.values())
        invariants["failed requests"] = site.count_failed_requests()
        invariants.update(collections.Counter(
            "%s: %r" % (name, row) for name, rows in results.items() for row in rows))

"""Run interleaved sessions on a plain server or on a cluster, and observe which of them wait.

A test first plays its steps on a plain server, the oracle, where pg_blocking_pids() says exactly
who waits. It then replays the steps on a subject, usually a cluster, and knows what to expect from
each step. A step that should complete is simply awaited, so short waits for other nodes do not
matter. Only a step that should wait is probed.

Invariants:
1. Every wait has a deadline, after which TimeoutError is raised.
2. After Site.reset() the site has no sessions and an empty database, even if that takes new
   servers.
"""
import os
import select
import shutil
import tempfile
import threading
import time

import cluster
import pq
import replicas
import server_log

STEP_SECONDS = 30       # for a statement that neither completes nor waits for a lock
STEADY_SECONDS = 0.1    # a wait whose blocker is not a known session counts after this time
QUEUE_SECONDS = 10      # for a table lock request to reach all nodes
DEADLOCKED_SECONDS = 2  # other lock waits end when the blocker is disconnected
CONF = ["fsync = off", "autovacuum = off", "max_prepared_transactions = 10"]
# The timeouts are long, so that a slow machine adds no error or notice to a step's output.
CLUSTER_CONF = ["default_table_access_method = nodedb", "nodedb.commit_timeout = 60000",
                "nodedb.schema_wait = 60000", "nodedb.debug_cores = 8"]

# A port is free until its server listens, so two sites must not start at the same time.
_starting = threading.Lock()


def query(connection, sql, *params):
    """Return the rows of a statement that should not wait."""
    connection.send(sql, *params)
    return connection.result(STEP_SECONDS)


def pause(sessions, began):
    """Wait for input from a session, or until the next probe is due. Probes become rarer."""
    select.select([session.connection for session in sessions], [], [],
                  min(0.002 + (time.monotonic() - began) / 4, 0.05))


class Session:
    """A connection that runs one query string at a time without blocking its caller."""

    def __init__(self, site, node, name, options=""):
        self.site, self.node, self.name = site, node, name
        self.connection = pq.Connection(site.dsn(node) + " " + options, STEP_SECONDS)
        self.pid = self.connection.pid
        self.results = []
        self._running = False
        self._queued_behind = None

    def start(self, sql):
        self.results = []
        self.connection.notices.clear()
        self.connection.send(sql)
        self._running = True
        self._queued_behind = None

    def running(self):
        if self._running and self.connection.collect(self.results):
            self._running = False
        return self._running

    def error(self):
        """Return the error of the completed query string, or None."""
        return next((result for result in self.results if isinstance(result, pq.Error)), None)

    def run(self, sql):
        """Run a statement that must succeed."""
        self.start(sql)
        if not self.completes():
            raise TimeoutError("%s waits for a lock in: %s" % (self.name, sql.strip()[:60]))
        if self.error():
            raise self.error()

    def completes(self, patience=STEP_SECONDS):
        """Await the statement. Return False if it waits for locks for `patience` seconds."""
        began = unblocked_at = time.monotonic()
        while self.running():
            if select.select([self.connection], [], [], 0.1)[0]:
                continue
            now = time.monotonic()
            if self.site.blockers(self) is None:
                unblocked_at = now
                self._check_deadline(began + patience)
            elif now - unblocked_at > patience:
                return False
        return True

    def waits(self):
        """Return True once the statement waits for a lock, or False once it has completed.

        LOCK TABLE briefly waits for the cluster's own processes even if no session is in its way.
        A wait therefore counts at once only if its blocker is one of the site's sessions.
        """
        began = unblocked_at = time.monotonic()
        while self.running():
            blockers = self.site.blockers(self)
            if blockers is None:
                unblocked_at = time.monotonic()
                self._check_deadline(began)
            elif blockers or time.monotonic() - unblocked_at > STEADY_SECONDS:
                self._await_queues(blockers)
                return self.running()
            pause([self], began)
        return False

    def _await_queues(self, blockers):
        """A table lock request reaches the nodes one by one. Later statements can pass it on a node
        where it has not arrived, so the next step waits until it is on all of them. A request
        that waits for another strong lock is sent only when that blocker has ended."""
        began = time.monotonic()
        while self._queued_behind != blockers and self.running():
            if self.site.is_queued_everywhere(self) or time.monotonic() - began > QUEUE_SECONDS:
                self._queued_behind = blockers
            else:
                pause([self], began)

    def _check_deadline(self, began):
        if time.monotonic() - began > STEP_SECONDS:
            raise TimeoutError("%s neither completes nor waits for a lock" % self.name)


class Site:
    """The servers that sessions connect to. Subclasses start them and say who waits."""

    def __init__(self, database, conf):
        self.database, self.conf = database, CONF + list(conf)
        self.servers, self.monitors, self.sessions = {}, {}, []
        self.problems = []      # crashes and failed cleanups, for the caller to report

    def __enter__(self):
        self._up()
        return self

    def __exit__(self, *_):
        self._down()

    def _up(self):
        self.directory = tempfile.mkdtemp(prefix="nodedb-")
        os.chmod(self.directory, 0o755)
        try:
            with _starting:
                self._start()
        except BaseException:
            self._down()
            raise

    def _down(self):
        for connection in [s.connection for s in self.sessions] + list(self.monitors.values()):
            connection.close()
        for number, server in self.servers.items():
            server.kill()
            watcher = server_log.Watcher()
            # Some specs provoke XX000, and each step's SQLSTATE is compared with the plain server.
            watcher.expect(" XX000 client backend ERROR: ")
            self.problems += watcher.faults([server.log])[:5]
            if os.path.exists(server.log):
                with open(server.log, errors="replace") as log:
                    self.problems += ["node %d: %s" % (number, line.strip()) for line in log
                                      if "quarantined" in line or "is not ready until" in line][:5]
        self.servers, self.monitors, self.sessions = {}, {}, []
        shutil.rmtree(self.directory, ignore_errors=True)

    def save_logs(self, prefix):
        """Copy the server logs to files whose paths begin with the prefix."""
        os.makedirs(os.path.dirname(prefix), exist_ok=True)
        for number, server in self.servers.items():
            shutil.copy(server.log, "%snode%d.log" % (prefix, number))

    def dsn(self, node):
        server = self.servers[node]
        return "host=%s port=%d dbname=%s user=%s" % (
            server.dir, server.port, self.database, cluster.USER)

    def connect(self, name, node, options=""):
        session = Session(self, node, name, options)
        self.sessions.append(session)
        return session

    def disconnect(self):
        """End all sessions, and wait until their backends have released their locks.

        Only waiting sessions are terminated. One that is terminated during its commit leaves the
        commit in flight without its locks, and the next schema change can then get 40001.
        """
        sessions, self.sessions = self.sessions, []
        for session in sessions:
            session.connection.close()
        deadline = str(time.time() + DEADLOCKED_SECONDS)
        for node, monitor in self.monitors.items():
            pids = "{%s}" % ",".join(str(s.pid) for s in sessions if s.node == node)
            cluster.poll("the end of the sessions", lambda: not query(
                monitor, """
                SELECT CASE WHEN wait_event_type IN ('Client', 'Timeout')
                    OR wait_event = 'SafeSnapshot'
                    OR wait_event_type = 'Lock' AND $2::float < extract(epoch FROM now())
                    THEN pg_terminate_backend(pid) END
                FROM pg_stat_activity WHERE pid = ANY ($1)""", pids, deadline),
                STEP_SECONDS, 0.003)

    def reset(self):
        """End all sessions and drop all objects. Replace the servers if that fails."""
        try:
            self.disconnect()
            with pq.Connection(self.dsn(1), STEP_SECONDS) as connection:
                for sql, in query(connection, r"""
                        SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts
                        UNION ALL SELECT format('DROP SCHEMA %I CASCADE', nspname)
                        FROM pg_namespace WHERE nspname !~ '^(pg_|nodedb|information_schema)'
                        UNION ALL SELECT format('DROP FOREIGN DATA WRAPPER %I CASCADE', fdwname)
                        FROM pg_foreign_data_wrapper
                        UNION ALL SELECT format('DROP OWNED BY %1$I; DROP ROLE %1$I', rolname)
                        FROM pg_roles WHERE rolname ~ '^regress_'"""):
                    query(connection, sql)
                query(connection, "CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC")
        except (pq.Error, TimeoutError) as error:
            self.problems.append("the servers were replaced after a failed cleanup: %s"
                                 % str(error).splitlines()[0])
            self._down()
            self._up()


class PlainSite(Site):
    """One PostgreSQL server without nodedb."""

    def _start(self):
        server = cluster.Server(self.directory, 1, "127.0.0.1", *cluster.free_ports(2))
        self.servers = {1: server}
        server.initdb(cluster.CONF + "\n".join(self.conf))
        server.start()
        with pq.Connection(server.dsn("postgres")) as connection:
            query(connection, "CREATE DATABASE " + self.database)
        self.monitors = {1: pq.Connection(self.dsn(1))}

    def node_of(self, index):
        return 1

    def blockers(self, session):
        """Return the sessions that this one waits for, or None if it does not wait."""
        pids = {int(pid) for pid, in query(
            self.monitors[1],
            "SELECT unnest(pg_blocking_pids($1) || pg_safe_snapshot_blocking_pids($1))",
            session.pid)}
        return {other for other in self.sessions if other.pid in pids} if pids else None

    def is_queued_everywhere(self, session):
        return True

    def settle(self, sessions):
        """Wait until each session has completed or waits. Return {waiter: its blockers}.

        A session that completes can wake another one that was probed earlier, so the answer counts
        only if two rounds of probes agree.
        """
        began, previous = time.monotonic(), None
        while True:
            waits = {session: self.blockers(session) for session in sessions if session.running()}
            if not all(waits.values()):
                if time.monotonic() - began > STEP_SECONDS:
                    raise TimeoutError("a step neither completes nor waits on the plain server")
                pause(waits, began)
            elif not waits or waits == previous:
                return waits
            previous = waits


class ClusterSite(Site):
    """Three nodes. Sessions go to nodes 2, 3, 1, 2 and so on, or all to node 1.

    With `remote`, only node 3 stores the tables, and the sessions alternate between the others.
    """

    def __init__(self, database, conf, groups=1, one_node=False, remote=False):
        spread = ["nodedb.default_data_group = 0"] if groups > 1 else []
        super().__init__(database, CLUSTER_CONF + spread + list(conf))
        self.groups, self.one_node, self.remote = 2 if remote else groups, one_node, remote

    def _start(self):
        self.cluster = cluster.Cluster(3, self.directory, conf=self.conf, database=self.database,
                                       init_options="data_groups => %d" % self.groups,
                                       scope="server")
        self.servers = self.cluster.servers
        self.cluster.up()
        if self.remote:
            replicas.set_factor(self.cluster, 1)
            replicas.place(self.cluster, 2, [3])
            for i in self.cluster:
                self.cluster.execute(
                    i, "ALTER DATABASE %s SET nodedb.default_data_group = 2" % self.database)
        self.monitors = {i: self.cluster.connect(i, consistency="local") for i in self.cluster}
        self.node_ids = {i: monitor.value("SELECT node_id FROM nodedb.nodes WHERE is_self")
                         for i, monitor in self.monitors.items()}
        self.has_locks_view = bool(self.monitors[1].value("SELECT to_regclass('nodedb.locks')"))

    def node_of(self, index):
        return 1 if self.one_node else (index + 1) % (2 if self.remote else 3) + 1

    def blockers(self, session):
        """Return the sessions that this one waits for, or None if it does not wait.

        The set is empty if the session waits for a process that is not one of the site's sessions.
        """
        monitor, node_id = self.monitors[session.node], self.node_ids[session.node]
        (event_type, event), = query(
            monitor, "SELECT wait_event_type, wait_event FROM pg_stat_get_activity($1)",
            session.pid) or [(None, None)]
        if event == "SafeSnapshot":     # SERIALIZABLE READ ONLY DEFERRABLE
            return set()
        # A branch, or a node that prepares the session's schema change, may be waiting for a lock.
        if event_type not in ("Lock", "Extension"):
            return None
        if self.has_locks_view:
            found = query(monitor, "SELECT blocker_node, blocker_pid FROM nodedb.locks "
                          "WHERE node = $1 AND pid = $2", node_id, session.pid)
            if not found:
                return None
        else:
            found = query(monitor, "SELECT $1::int, unnest(pg_blocking_pids($2))",
                          node_id, session.pid)
        return {other for other in self.sessions
                if (self.node_ids[other.node], str(other.pid)) in found}

    def is_queued_everywhere(self, session):
        """Return False if the session waits for a strong table lock that some node has not seen."""
        if not self.has_locks_view:
            return True
        tables = query(self.monitors[session.node], """
            SELECT DISTINCT relation FROM nodedb.locks WHERE node = $1 AND pid = $2
                AND locktype = 'table' AND relation IS NOT NULL AND mode IN
                ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')""",
                       self.node_ids[session.node], session.pid)
        # Some nodes may still have the lock of a transaction that has ended.
        return all(set.intersection(*(set(query(monitor, """
            SELECT mode FROM pg_locks WHERE relation = to_regclass($1) AND mode NOT IN
                ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')""", table))
                                      for monitor in self.monitors.values()))
                   for table, in tables)


def add_site_options(parser):
    """Add the command-line options that make_subject() reads."""
    parser.add_argument("--groups", type=int, default=1, metavar="N",
                        help="spread the tables over N data groups")
    parser.add_argument("--one-node", action="store_true",
                        help="connect all sessions to one node of the cluster")
    parser.add_argument("--remote", action="store_true",
                        help="connect the sessions to nodes that store none of the tables")
    parser.add_argument("--control", action="store_true",
                        help="test the test: compare two plain servers")
    parser.add_argument("--conf", action="append", default=[], metavar="LINE",
                        help="add a line to the configuration of the cluster's nodes")


def make_subject(arguments, database, conf=()):
    """Return the site that is compared with the oracle. It starts in a `with` statement."""
    if arguments.control:
        return PlainSite(database, conf)
    return ClusterSite(database, list(conf) + arguments.conf, arguments.groups, arguments.one_node,
                       arguments.remote)

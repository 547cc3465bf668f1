"""agreement: the check after each cluster test that all nodes apply the log and hold the same data.

Invariants:
1. Every running member with tables must become ready, unless it has been drained.
2. Those nodes must hold the same rows in all replicated tables, except nodedb's own, to which
   background workers write at any time.
3. The costly parts run only in a complete check: the catalogs, the databases `postgres` and
   `template1`, and large tables whose size has not changed.
"""
import re

import cluster
import content
import pq
import replicas

SECONDS = 60
LARGE_BYTES = 4 << 20
_WITHOUT_TABLES = ("not_a_member", "removed", "witness")
# Tests change the defaults of roles and databases, and nodes differ in their time zones.
_SETTINGS = ("nodedb.read_consistency=local timezone=UTC datestyle=ISO intervalstyle=postgres"
             " extra_float_digits=3 bytea_output=hex search_path=public statement_timeout=0"
             " lock_timeout=30s default_transaction_isolation=read\\\\ committed"
             " max_parallel_workers_per_gather=0 jit=off pgaudit.log=none post_auth_delay=0"
             " role=none")
_TABLES = "SELECT " + replicas.UNTRACKED + """; SELECT c.oid::regclass,
    (SELECT sum((pg_stat_file(pg_relation_filepath(part), true)).size)
        FROM unnest(ARRAY[c.oid, reltoastrelid]) part)
    FROM pg_class c JOIN pg_am a ON a.oid = relam
    WHERE amname = 'nodedb' AND relkind = 'r' AND relpersistence = 'p'
    AND relnamespace <> 'nodedb'::regnamespace
    AND (pg_stat_file(pg_relation_filepath(c.oid), true)).size > 0"""
_DIGEST = "SELECT %d, count(*), sum(hashtextextended(ROW(t.*)::text, 0)) FROM ONLY %s t"


def _connect(c: cluster.Cluster, node: int, database: str) -> pq.Connection:
    options = re.sub(r"(^|(?<!\\) )", " -c ", _SETTINGS)
    quoted = "'%s'" % re.sub(r"['\\]", r"\\\g<0>", database)
    return pq.Connection("%s options='%s'" % (c.dsn(node, quoted), options))


class Checker:
    def __init__(self, c: cluster.Cluster) -> None:
        self.cluster = c
        self.expected: list[str] = []
        self._sizes: dict[tuple[str, str], int] = {}

    def _is_expected(self, name: str) -> bool:
        return any(re.search(pattern, name) for pattern in self.expected)

    def _has(self, node: int, lookup: str) -> bool:
        """The SQL scripts of early releases lack some objects."""
        query = "SELECT %s FROM (SELECT) one" % lookup  # FROM lets kept.py reuse a session
        return self.cluster.value(node, query, consistency="local") is not None

    def _wait_until_applying(self, node: int) -> bool:
        """Return whether the node is a member with tables."""
        # A node that has just joined restarts by itself to install its copy.
        has_ready, = cluster.poll("node %d to accept connections" % node,
                                  lambda: [self._has(node, "to_regproc('nodedb.ready')")], SECONDS)
        if not has_ready:
            return self._has(node, "(SELECT node_id FROM nodedb.nodes WHERE is_self)")

        def state() -> str:
            rows = self.cluster.execute(node, "SELECT coalesce(reason, 'ready'), detail"
                                        " FROM nodedb.ready()", consistency="local")
            if rows[0][0] in ("ready", "drained") + _WITHOUT_TABLES:
                return str(rows[0][0])
            raise pq.Error("%s: %s" % rows[0], "57P03")
        return cluster.poll("node %d to be ready" % node, state, SECONDS) not in _WITHOUT_TABLES

    def _compare_rows(self, nodes: list[int], database: str, complete: bool) -> None:
        sessions = [_connect(self.cluster, node, database) for node in nodes]
        try:
            sizes: dict[str, int] = {}
            for session in sessions:
                for table, size in session.execute(_TABLES):
                    sizes[table] = sizes.get(table, 0) + int(size)
            tables = [table for table, size in sizes.items() if not self._is_expected(table)
                      and (complete or size < LARGE_BYTES * len(nodes)
                           or size != self._sizes.get((database, table)))]
            for first in range(0, len(tables), 50):
                self._compare_tables(dict(zip(nodes, sessions)), database, tables[first:first + 50])
            self._sizes.update({(database, table): size for table, size in sizes.items()})
        finally:
            for session in sessions:
                session.close()

    def _compare_tables(self, sessions: dict[int, pq.Connection], database: str,
                        tables: list[str]) -> None:
        query = " UNION ALL ".join(_DIGEST % pair for pair in enumerate(tables))
        digests = {node: {tables[int(row[0])]: row[1:] for row in session.execute(query)}
                   for node, session in sessions.items()}
        for table in tables:
            seen = {node: digest[table] for node, digest in digests.items()}
            if len(set(seen.values())) > 1:
                raise pq.Error("table %s of database %s differs: %r" % (table, database, seen), "")

    def _compare_catalogs(self, nodes: list[int]) -> None:
        first = content.catalogue(self.cluster, nodes[0])
        for node in nodes[1:]:
            lines = content.differences(first, content.catalogue(self.cluster, node))
            found = [line for line in lines if not self._is_expected(line)]
            if found:
                raise pq.Error("the catalogs of nodes %d and %d differ:\n%s"
                               % (nodes[0], node, "\n".join(found[:20])), "")

    def _compare(self, nodes: list[int], complete: bool) -> bool:
        c = self.cluster
        databases = [(c.database,)]
        if self._has(nodes[0], "to_regclass('nodedb.databases')"):
            databases = c.execute(nodes[0], "SELECT name FROM nodedb.databases JOIN pg_database"
                                  " ON datname = name WHERE replicated AND datallowconn",
                                  consistency="local")
        for database, in databases:
            if complete or database == c.database or database not in ("postgres", "template1"):
                self._compare_rows(nodes, database, complete)
        if complete:
            self._compare_catalogs(nodes)
        return True

    def check(self, complete: bool) -> None:
        """Raise TimeoutError if a node does not become ready, or if the nodes stay different."""
        c = self.cluster
        nodes = [node for node in c.running() if self._wait_until_applying(node)]
        for node in set(c.running()) - set(nodes):
            c.servers[node].sessions.forget()  # a test may drop the database of such a server
        if len(nodes) > 1:
            c.wait_caught_up(SECONDS, nodes)
            cluster.poll("equal nodes", lambda: self._compare(nodes, complete), SECONDS / 3, 0.5)

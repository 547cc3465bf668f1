"""The PostgreSQL systems under comparison, and the interface that they share with Galera.

Nodes are counted from 0. Node 0 is the primary, or the leader of the data group. A system keeps all
its state in its directory, so a later run can start it again with its data.
"""
import abc
import concurrent.futures
import contextlib
import json
import os
import shutil
import signal
import time
from typing import Any, Iterator, Optional, Sequence

import cluster
import postgres
import pq

from .hardware import Hardware

STATEMENT_TIMEOUT_S = 600


class System(abc.ABC):
    name: str

    def __init__(self, directory: str, hardware: Hardware) -> None:
        self.dir, self.hardware = directory, hardware
        self.configuration: Optional[tuple[Sequence[str], bool]] = None  # None if stopped
        self.state: dict[str, Any] = {"datasets": {}}
        self.state_path = os.path.join(directory, "system.json")
        if self.exists():
            with open(self.state_path, encoding="utf-8") as file:
                self.state = json.load(file)

    def exists(self) -> bool:
        return os.path.exists(self.state_path)

    def save_state(self) -> None:
        with open(self.state_path, "w", encoding="utf-8") as file:
            json.dump(self.state, file)

    def use(self, settings: Sequence[str] = (), distant: bool = False) -> None:
        """Create, start or restart the servers as needed to run with this configuration.

        settings are lines of postgresql.conf. If distant is true, the servers connect to each
        other through delay lines.
        """
        if not self.exists():
            shutil.rmtree(self.dir, ignore_errors=True)
            os.makedirs(self.dir)
            os.chmod(self.dir, 0o755)
            self._configure(settings)
            self._create()
            self.save_state()
            self.configuration = (settings, False)
        if self.configuration != (settings, distant):
            self.stop()
            self._configure(settings)
            if distant:
                self.hardware.add_delay_lines(self._replication_ports())
            self._start()
            self.configuration = (settings, distant)

    def stop(self, kill: bool = False) -> None:
        self.configuration = None
        self._stop(kill)
        self.hardware.remove_delay_lines(self._replication_ports())

    @abc.abstractmethod
    def _configure(self, settings: Sequence[str]) -> None:
        """Write the settings for the next start."""

    @abc.abstractmethod
    def _create(self) -> None:
        """Create the servers and leave them running."""

    @abc.abstractmethod
    def _start(self) -> None:
        """Start the existing servers."""

    @abc.abstractmethod
    def _stop(self, kill: bool) -> None:
        """Stop whichever servers are running."""

    @abc.abstractmethod
    def _replication_ports(self) -> list[int]:
        """Return the ports on which the servers connect to each other."""

    @abc.abstractmethod
    def reset_schema(self, schema: str) -> None:
        """Create an empty schema, dropping any old one."""

    @abc.abstractmethod
    def execute(self, sql: str, schema: str) -> float:
        """Run statements on node 0, each in its own transaction. Return the seconds they took."""

    @abc.abstractmethod
    def finish_loading(self, schema: str) -> None:
        """Do the maintenance that should follow a bulk load."""

    @abc.abstractmethod
    def prewarm(self, schema: str) -> None:
        """Read the tables and indexes into each server's cache."""

    @abc.abstractmethod
    def settle(self) -> None:
        """Wait until every node has applied all commits."""

    @abc.abstractmethod
    def sysbench_options(self, node: int, schema: str) -> list[str]:
        """Return the options that connect sysbench to a node."""


def session_options(schema: str, level: str = "") -> str:
    """Return libpq's `options`. level is a nodedb.read_consistency, or empty for the default."""
    return f"-c search_path={schema}" + (f" -c nodedb.read_consistency={level}" if level else "")


class Postgres(System):
    def __init__(self, directory: str, hardware: Hardware) -> None:
        super().__init__(directory, hardware)
        self.servers: list[cluster.Server] = []
        self.settings_path = os.path.join(directory, "settings.conf")
        self.include = f"include '{self.settings_path}'\n"

    def _configure(self, settings: Sequence[str]) -> None:
        with open(self.settings_path, "w", encoding="utf-8") as file:
            file.writelines(line + "\n" for line in settings)

    def _stop(self, kill: bool) -> None:
        def stop(server: cluster.Server) -> None:
            if kill:
                server.discard()
            else:
                server.stop()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(stop, self.servers))

    @contextlib.contextmanager
    def reloaded(self, setting: str) -> Iterator[None]:
        """Within the block, run with one more setting that needs no restart."""
        def reload(settings: Sequence[str]) -> None:
            self._configure(settings)
            for server in self.servers:
                os.kill(server.pid(), signal.SIGHUP)
        assert self.configuration is not None
        usual = self.configuration[0]
        reload([*usual, setting])
        try:
            yield
        finally:
            reload(usual)

    def dsn(self, node: int = 0, schema: str = "public", level: str = "") -> str:
        return f"{self.servers[node].dsn()} options='{session_options(schema, level)}'"

    def connect(self, node: int = 0, schema: str = "public", level: str = "") -> pq.Connection:
        return pq.Connection(self.dsn(node, schema, level), 120)

    def value(self, sql: str, node: int = 0) -> str:
        """Ask one node about its own state, without waiting for the others."""
        with self.connect(node, level="local") as session:
            return str(session.value(sql))

    def reset_schema(self, schema: str) -> None:
        self.execute(f"DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}; "
                     "CREATE EXTENSION IF NOT EXISTS pg_prewarm", "public")

    def execute(self, sql: str, schema: str, node: int = 0) -> float:
        with self.connect(node, schema) as session:
            began = time.monotonic()
            for statement in sql.split(";"):
                session.send(statement)
                session.result(STATEMENT_TIMEOUT_S)
            return time.monotonic() - began

    def _writable_nodes(self) -> range:
        return range(1)

    def finish_loading(self, schema: str) -> None:
        self.settle()
        tables = self.value("SELECT string_agg(tablename, ', ') FROM pg_tables "
                            f"WHERE schemaname = '{schema}'")
        for node in self._writable_nodes():
            self.execute(f"VACUUM ANALYZE {tables}", schema, node)
        self.checkpoint()

    def checkpoint(self) -> None:
        for node in self._writable_nodes():
            self.execute("CHECKPOINT", "public", node)

    def prewarm(self, schema: str) -> None:
        self.settle()
        for node in range(len(self.servers)):
            self.value("SELECT sum(pg_prewarm(oid)) FROM pg_class WHERE relkind IN ('r', 'i') "
                       f"AND relnamespace = '{schema}'::regnamespace", node)

    def sysbench_options(self, node: int, schema: str) -> list[str]:
        server = self.servers[node]
        return ["--db-driver=pgsql", "--pgsql-host=127.0.0.1", f"--pgsql-port={server.port}",
                f"--pgsql-user={cluster.USER}", f"--pgsql-db={server.database}"]


class Plain(Postgres):
    """One server without replication."""
    name = "plain"

    def __init__(self, directory: str, hardware: Hardware) -> None:
        super().__init__(directory, hardware)
        for port in self.state.get("ports", []):
            self._add_server(port)

    def _add_server(self, port: int = 0) -> cluster.Server:
        self.servers.append(cluster.Server(self.dir, len(self.servers) + 1, "127.0.0.1",
                                           port or cluster.free_ports(1)[0], 0,
                                           database="postgres"))
        self.state["ports"] = [server.port for server in self.servers]
        return self.servers[-1]

    def _create(self) -> None:
        self.servers.clear()
        server = self._add_server()
        server.initdb(cluster.CONF + self.include)
        server.start()

    def _start(self) -> None:
        for server in self.servers:
            server.start()

    def _replication_ports(self) -> list[int]:
        return [server.port for server in self.servers[:1]]

    def settle(self) -> None:
        pass


class Replicated(Postgres):
    """A system whose other nodes replay a log."""
    POSITION: str  # a query for node 0's position in the log
    APPLIED: str  # a query for the position that another node has applied
    APPLIERS: str  # patterns for process titles
    SENDERS: str

    def position(self) -> int:
        return int(self.value(self.POSITION))

    def wait_until_applied(self, node: int, position: int) -> None:
        with self.connect(node, level="local") as session:
            cluster.poll(f"node {node} of {self.name} to catch up",
                         lambda: int(session.value(self.APPLIED)) >= position, 180, 0.02)

    def settle(self) -> None:
        position = self.position()
        for node in range(1, len(self.servers)):
            self.wait_until_applied(node, position)


class Streaming(Replicated, Plain):
    """A primary and two standbys. A commit waits until one standby has flushed it."""
    name = "streaming"
    POSITION = "SELECT pg_current_wal_flush_lsn() - '0/0'"
    APPLIED = "SELECT pg_last_wal_replay_lsn() - '0/0'"
    APPLIERS = "^startup"
    SENDERS = "^walsender"

    def _create(self) -> None:
        super()._create()
        primary = self.servers[0]
        for name in ("standby1", "standby2"):
            server = self._add_server()
            os.makedirs(server.dir)
            if os.geteuid() == 0:
                shutil.chown(server.dir, "postgres", "postgres")
            cluster.run(os.path.join(postgres.BIN, "pg_basebackup"), "-D", server.data, "-d",
                        primary.dsn(), "--checkpoint=fast", "--no-sync", "--create-slot",
                        "--slot", name, cwd="/", **cluster.as_postgres())
            server.configure(f"{cluster.CONF}{self.include}primary_slot_name = {name}\n"
                             f"primary_conninfo = '{primary.dsn()} application_name={name}'")
            open(os.path.join(server.data, "standby.signal"), "wb").close()
            server.start()
        primary.configure("synchronous_standby_names = 'ANY 1 (standby1, standby2)'")
        self.value("SELECT pg_reload_conf()")
        self._wait_for_standbys()

    def _start(self) -> None:
        super()._start()
        self._wait_for_standbys()

    def _wait_for_standbys(self) -> None:
        cluster.poll("two standbys", lambda: self.value(
            "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'") == "2")


class Nodedb(Replicated):
    name = "nodedb"
    POSITION = APPLIED = "SELECT nodedb.applied_index(1)"
    APPLIERS = "^nodedb .*appl"
    SENDERS = "^nodedb raft worker"
    node_count = 3
    own_settings: Sequence[str] = ()
    init_options = ""

    def __init__(self, directory: str, hardware: Hardware) -> None:
        super().__init__(directory, hardware)
        if self.exists():
            self.cluster = cluster.Cluster.load(self.dir)
            self.servers = list(self.cluster.servers.values())

    def _create(self) -> None:
        self.cluster = cluster.Cluster(self.node_count, self.dir, init_options=self.init_options,
                                       conf=[self.include, *self.own_settings], scope="server").up()
        self.servers = list(self.cluster.servers.values())
        self._pin_leader()

    def _start(self) -> None:
        # The node with the lower id connects. If its peer were down, a delay line would accept the
        # connection and close it, which can make the node fall back to an older transport.
        for server in reversed(self.servers):
            server.start()
            cluster.poll("the node port", lambda: cluster.run(
                "ss", "-tlnH", f"sport = {server.listen}"), interval=0.02)
        self.cluster.wait_ready()
        self._pin_leader()

    def _pin_leader(self) -> None:
        """nodedb balances leaderships after a while, unless an administrator has moved them."""
        self.cluster.lead(1, 2)
        self.cluster.lead(1, 1)

    def _replication_ports(self) -> list[int]:
        return [server.listen for server in self.servers]

    def _writable_nodes(self) -> range:
        return range(len(self.servers))

    def settle(self) -> None:
        self.cluster.lead(1, 1)
        super().settle()

    def metric(self, name: str, node: int = 0) -> float:
        return float(self.value(
            f"SELECT value FROM nodedb.metrics WHERE name = 'nodedb_{name}'", node))


class NodedbPair(Nodedb):
    """Two nodes, so that a machine with two cores has a core for each node."""
    name = "nodedb-pair"
    node_count = 2


class NodedbWithoutTls(Nodedb):
    """The nodes register no keys, as in a cluster that was upgraded and has not turned TLS on."""
    name = "nodedb-no-tls"
    own_settings = ("nodedb.register_key = off",)

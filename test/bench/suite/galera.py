"""Three MariaDB Galera nodes, and the translation of the workloads for them."""
import os
import re
import shutil
import subprocess
import time
from typing import Sequence

import cluster

from .hardware import Hardware
from .systems import System

NODES = range(3)
OPTIONS = """[mariadbd]
datadir = {data}
socket = {data}.sock
bind_address = 127.0.0.1
port = {port}
skip_grant_tables
transaction_isolation = READ-COMMITTED
innodb_buffer_pool_size = 512M
innodb_flush_log_at_trx_commit = 1
innodb_flush_method = fsync
innodb_log_file_size = 512M
innodb_autoinc_lock_mode = 2
binlog_format = ROW
wsrep_on = ON
wsrep_provider = /usr/lib/galera/libgalera_smm.so
wsrep_cluster_address = gcomm://{members}
wsrep_node_address = 127.0.0.1:{group}
wsrep_provider_options = "gmcast.listen_addr=tcp://127.0.0.1:{group};ist.recv_addr=127.0.0.1:{ist}"
wsrep_slave_threads = 4
wsrep_sst_receive_address = 127.0.0.1:{sst}
wsrep_sync_wait = 1
"""
DIALECT = (
    (r"generate_series\(1, (\d+)\) (\w+)",
     r"(SELECT CAST(seq AS SIGNED) AS \2 FROM seq_1_to_\1) \2"),
    (r"\bbigserial\b", "bigint AUTO_INCREMENT"),
    (r"\btimestamp(tz)?\b", "datetime"),
    (r"^END\b", "COMMIT"),
    # MariaDB has no UPDATE ... RETURNING.
    (r"UPDATE (\w+) (SET .*) (WHERE .*) RETURNING (.*)", r"UPDATE \1 \2 \3;SELECT \4 FROM \1 \3"))
LUA = """
local variables = {}
local scripts = {}
local connection

-- sysbench's own function takes no negative bounds.
local function random(low, high)
    return low + sysbench.rand.uniform(0, high - low)
end

local function query(sql)
    return connection:query((sql:gsub(":(%%a%%w*)", variables)))
end

function thread_init()
    connection = sysbench.sql.driver():connect()
    connection:query("SET wsrep_sync_wait = %d")
end

function event()
    scripts[random(1, #scripts)]()
end
"""


def translate_sql(sql: str) -> str:
    for pattern, replacement in DIALECT:
        sql = re.sub(pattern, replacement, sql)
    return sql


def _translate_command(command: str) -> str:
    """Translate one command of a pgbench script to Lua. With \\gset, one column has an alias."""
    keyword, _, rest = command.partition(" ")
    expression = re.sub(r":(\w+)", r"variables.\1", rest)
    if keyword == r"\set":
        return "variables." + expression.replace(" ", " = ", 1)
    if keyword == r"\if":
        return f"if {expression} then"
    if keyword == r"\endif":
        return "end"
    statements = translate_sql(command.removesuffix(";").removesuffix(r"\gset")).split(";")
    calls = [f"query([[{statement}]])" for statement in statements]
    if command.endswith(r"\gset"):
        alias = re.findall(r" AS (\w+)", command)[0]
        calls[-1] = f"variables.{alias} = tonumber({calls[-1]}:fetch_row()[1])"
    return "\n".join(calls)


def translate_scripts(scripts: Sequence[tuple[str, int]], strong_reads: bool) -> str:
    """Translate weighted pgbench scripts to one sysbench script. Indented lines continue a line."""
    lines = [LUA % strong_reads]
    for text, weight in scripts:
        commands = re.sub(r"\n +", " ", text).strip().splitlines()
        lines += ["local function script()", *map(_translate_command, commands), "end",
                  f"for _ = 1, {weight} do table.insert(scripts, script) end"]
    return "\n".join(lines) + "\n"


class Galera(System):
    name = "galera"

    def __init__(self, directory: str, hardware: Hardware) -> None:
        super().__init__(directory, hardware)
        self.processes: list[subprocess.Popen[bytes]] = []

    def _data(self, node: int) -> str:
        return os.path.join(self.dir, f"node{node}")

    def use(self, settings: Sequence[str] = (), distant: bool = False) -> None:
        super().use((), distant)

    def _configure(self, settings: Sequence[str]) -> None:
        """PostgreSQL's settings do not apply."""

    def _create(self) -> None:
        if os.geteuid() == 0:
            shutil.chown(self.dir, "postgres", "postgres")
        ports = self.state["ports"] = cluster.free_ports(12)
        members = ",".join(f"127.0.0.1:{port}" for port in self._replication_ports())
        for node in NODES:
            cluster.run("mkdir", self._data(node), **cluster.as_postgres())
            with open(self._data(node) + ".cnf", "w", encoding="utf-8") as file:
                file.write(OPTIONS.format(data=self._data(node), members=members, port=ports[node],
                                          group=ports[3 + node], ist=ports[6 + node],
                                          sst=ports[9 + node]))
        cluster.run("mariadb-install-db", "--no-defaults", "--datadir=" + self._data(0), cwd="/",
                    **cluster.as_postgres())
        self._start()

    def _start(self) -> None:
        # All writes are on node 0 or have reached it, so it can start the cluster after a crash.
        state = os.path.join(self._data(0), "grastate.dat")
        if os.path.exists(state):
            with open(state, "r+", encoding="utf-8") as file:
                text = file.read().replace("safe_to_bootstrap: 0", "safe_to_bootstrap: 1")
                file.seek(0)
                file.write(text)
        # The kernel divides the CPU among sessions, and each PostgreSQL server has its own too.
        for node in NODES:
            with open(self._data(node) + ".log", "ab") as log:
                self.processes.append(subprocess.Popen(
                    ["/usr/sbin/mariadbd", f"--defaults-file={self._data(node)}.cnf",
                     *(["--wsrep-new-cluster"] if node == 0 else [])], cwd="/",
                    stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
                    **cluster.as_postgres()))
            cluster.poll(f"node {node} of Galera", lambda: self._is_synced(node), 120, 0.25)

    def _is_synced(self, node: int) -> bool:
        if self.processes[node].poll() is not None:
            raise RuntimeError(f"node {node} of Galera did not start")
        try:
            return "Synced" in self._query(node, "SHOW STATUS LIKE 'wsrep_local_state_comment'")
        except RuntimeError:
            return False

    def _stop(self, kill: bool) -> None:
        while self.processes:
            process = self.processes.pop()
            if kill:
                process.kill()
            process.terminate()
            process.wait()

    def _replication_ports(self) -> list[int]:
        return list(self.state.get("ports", [])[3:6])

    def _query(self, node: int, sql: str) -> str:
        return str(cluster.run("mariadb", "--no-defaults", "--skip-column-names", "-S",
                               self._data(node) + ".sock", "-e", sql))

    def reset_schema(self, schema: str) -> None:
        self._query(0, f"DROP DATABASE IF EXISTS {schema}; CREATE DATABASE {schema}")

    def execute(self, sql: str, schema: str) -> float:
        # With foreign key checks, adding a foreign key would rewrite the table.
        began = time.monotonic()
        self._query(0, f"USE {schema}; SET foreign_key_checks = 0; {translate_sql(sql)}")
        return time.monotonic() - began

    def _tables(self, schema: str) -> list[str]:
        return [f"{schema}.{name}" for name in self._query(0, f"SHOW TABLES IN {schema}").split()]

    def finish_loading(self, schema: str) -> None:
        self._query(0, "ANALYZE TABLE " + ", ".join(self._tables(schema)))

    def prewarm(self, schema: str) -> None:
        scans = ";".join(f"SELECT count(*) FROM {table} USE INDEX ()"
                         for table in self._tables(schema))
        for node in NODES:
            self._query(node, scans)

    def settle(self) -> None:
        for node in NODES:
            # Galera waits at most 30 s for a node to catch up, unless it is told otherwise.
            self._query(node, "SET GLOBAL wsrep_provider_options ="
                        " 'repl.causal_read_timeout=PT10M'; SELECT 1")

    def sysbench_options(self, node: int, schema: str) -> list[str]:
        return ["--db-driver=mysql", "--mysql-host=127.0.0.1",
                f"--mysql-port={self.state['ports'][node]}", f"--mysql-db={schema}"]

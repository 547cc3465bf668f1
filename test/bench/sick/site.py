"""A cluster in which each node has its own network namespace, data disk and log disk.

The disks are tmpfs mounts, to which suite/hardware.c adds the delays of a real device.

Invariant: on exit from the `with` block, no process, mount, namespace or file remains.
"""
import contextlib
import os
import shutil
import subprocess
from typing import Any, Iterator

from cluster import Cluster, free_ports, poll, run
import documented
import endpoints
import pq
import prerequisites
import replicas
from suite.hardware import Hardware

DISK_SIZE = "4g"    # a limit, which takes no memory
FSYNC_US = 500
READ_US = 100
ACCOUNTS = 200
CLIENTS_PER_NODE = 2
FIRST_CLIENT_HOST = 100

SCHEMA = """
    CREATE ROLE app LOGIN;
    CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE journal (account int, id bigint, note text, PRIMARY KEY (account, id));
    INSERT INTO account SELECT generate_series(1, %d), 0;
    GRANT ALL ON account, journal TO app""" % ACCOUNTS
SHARDING = ["SELECT nodedb.create_distributed_table('account', 'id', shards => 5)",
            "SELECT nodedb.create_distributed_table('journal', 'account',"
            " colocate_with => 'account')"]


class Site:
    """With more than three nodes, the replication factor is 3 and the tables are sharded."""

    def __init__(self, node_count: int) -> None:
        self.is_sharded = node_count > 3
        self.hardware: dict[int, Hardware] = {}
        self._node_count = node_count
        self._cleanup = contextlib.ExitStack()

    def __enter__(self) -> "Site":
        with contextlib.ExitStack() as self._cleanup:
            self._haproxy = prerequisites.haproxy()
            # test/lib raises max_worker_processes, so this restores PostgreSQL's default.
            self.c = Cluster(self._node_count, netns=True, scope="server", initialize=False,
                             conf=["max_worker_processes = 8"], factor=3 * self.is_sharded or None)
            self._mounts: list[str] = []
            self._cleanup.callback(self._remove)
            self.c.up()
            for node in self.c:
                self._equip(node)
            self._form_cluster()
            self._add_client_hosts()
            self._cleanup = self._cleanup.pop_all()
        return self

    def __exit__(self, *_: Any) -> None:
        self._cleanup.close()

    def _remove(self) -> None:
        self.c.stop_all()
        for path in self._mounts:
            run("umount", "--lazy", path)
        self.c.down()

    def disk(self, node: int, kind: str) -> str:
        """Return the mount point of the node's "data" or "log" disk."""
        return os.path.join(self.c.servers[node].dir, kind + "-disk")

    def _equip(self, node: int) -> None:
        server = self.c.servers[node]
        server.stop()
        for kind in ("data", "log"):
            os.mkdir(self.disk(node, kind))
            run("mount", "-t", "tmpfs", "-o", "mode=777,size=" + DISK_SIZE, "nodedb-test",
                self.disk(node, kind))
            self._mounts.append(self.disk(node, kind))
        run("mv", server.data, self.disk(node, "data"))
        server.data = self.disk(node, "data") + "/data"
        server.configure("nodedb.directory = '%s/log'" % self.disk(node, "log"))
        endpoints.configure(self.c, node)
        with _restoring_environment():
            self.hardware[node] = Hardware(server.dir)
        self.hardware[node].set_delays(FSYNC_US, READ_US)
        self.start(node)

    def start(self, node: int) -> None:
        with _restoring_environment():
            os.environ.update(self.hardware[node].environment)
            self.c.start(node)

    def _form_cluster(self) -> None:
        self.c.init_cluster()
        for node in list(self.c)[1:]:
            self.c.join(node)
        self.c.wait_ready()
        if self.is_sharded:
            replicas.set_factor(self.c, 3)
        for command in [SCHEMA] + SHARDING * self.is_sharded:
            self.c.execute(1, command)

    def _add_client_hosts(self) -> None:
        """HAProxy keeps each source address on one node, so each client needs its own.

        A connection to an address of this machine has that address as its source too.
        """
        self.client_hosts = [self.c.network.address(FIRST_CLIENT_HOST + i)
                             for i in range(CLIENTS_PER_NODE * self._node_count)]
        for host in self.client_hosts:
            run("ip", "addr", "add", host + "/32", "dev", self.c.network.bridge)

    @contextlib.contextmanager
    def haproxy(self) -> Iterator[int]:
        """Run the manual's configuration with this cluster's addresses, and yield its port."""
        port = free_ports(1)[0]
        defaults, _, all_nodes = documented.blocks("haproxy")[0].split("\n\n")
        text = defaults + "\n\n" + all_nodes
        servers = [line + "\n" for line in text.splitlines() if line.split()[:1] == ["server"]]
        text = documented.substitute(text, {
            "balance source": "balance roundrobin",  # for equal shares of so few clients
            "bind :5433": "bind " + ",".join("%s:%d" % (host, port) for host in self.client_hosts),
            "".join(servers): "".join(documented.substitute(servers[0], {
                " one ": " node%d " % node, "10.0.0.1": self.c.network.address(node)})
                for node in self.c)})
        path = os.path.join(self.c.dir, "haproxy.cfg")
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        with subprocess.Popen([self._haproxy, "-q", "-db", "-f", path]) as process:
            try:
                poll("the start of HAProxy", lambda: run("ss", "-Hltn", "sport", "=", ":%d" % port))
                yield port
            finally:
                process.kill()

    def connect_as_application(self, node: int) -> pq.Connection:
        return pq.Connection(self.c.dsn(node) + " user=app")

    def leaders(self) -> dict[int, int]:
        return {group: self.c.leader(group) for group in self.c.groups(1)}

    def prepare_node(self, position: str) -> int:
        """Return a "leader" of group 1 and of some rows, or a "follower" in all data groups."""
        leaders = self.leaders()
        holders = {group: replicas.holders(self.c, group) if self.is_sharded else list(self.c)
                   for group in leaders}
        if position == "leader":
            node = leaders[1]
            if self.is_sharded and list(leaders.values()).count(node) == 1:
                self.c.lead(max(group for group in holders if node in holders[group]), node)
            return node
        node = min((i for i in self.c if i != leaders[1]), key=list(leaders.values()).count)
        for group, leader in leaders.items():
            if leader == node:
                self.c.lead(group, next(i for i in holders[group] if i != node))
        return node

    def save_logs(self, directory: str) -> None:
        os.makedirs(directory, exist_ok=True)
        for node, server in self.c.servers.items():
            shutil.copy(server.log, os.path.join(directory, "node%d.log" % node))


@contextlib.contextmanager
def _restoring_environment() -> Iterator[None]:
    saved = dict(os.environ)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(saved)

#!/usr/bin/env python3
"""A running cluster adds and removes company certificates one node at a time. An expired
certificate, or a client at the node port, is reported with its cause and disturbs no other node."""
import socket
import subprocess
import threading

from harness import PACE, Cluster, Error, equal, fixture, long_test, main, needs, poll, setup, test
from cluster import BIN
import certificates

WITH_CERTIFICATES = "\n".join(certificates.make(100))
WITHOUT_CERTIFICATES = "\n".join("nodedb.tls_%s_file = ''" % name for name in ("ca", "cert", "key"))

setup(nodes=3)


class Writer(threading.Thread):
    """Commits on one node until the end of a `with` block, and tolerates no error."""

    def __init__(self, c: Cluster, node: int) -> None:
        super().__init__(daemon=True)
        self.connection = c.connect(node)
        self.commits, self.error, self.done = 0, None, threading.Event()

    def run(self) -> None:
        try:
            while not self.done.wait(PACE):
                self.connection.execute("INSERT INTO written DEFAULT VALUES")
                self.commits += 1
        except Error as error:
            self.error = error

    def __enter__(self) -> None:
        self.start()

    def __exit__(self, *_: object) -> None:
        seen = self.commits
        poll("another commit", lambda: self.error or self.commits > seen)
        self.done.set()
        self.join()
        self.connection.close()
        equal(self.error, None)


def reconfigure(c: Cluster, node: int, settings: str) -> None:
    """Restart a node with new settings while another node commits."""
    with Writer(c, node % 3 + 1):
        c.servers[node].configure(settings)
        c.restart(node)
        c.wait_ready()


def status(c: Cluster, node: int) -> str:
    return c.value(node, "SELECT nodedb.status()", consistency="local")


@test
def a_client_at_the_node_port_is_named_in_the_log(c: Cluster) -> None:
    server = c.servers[1]
    psql = [BIN + "/psql", "-X", "-h", server.host, "-p", str(server.listen), "-c", "SELECT 1"]
    equal(subprocess.run(psql, capture_output=True, timeout=60).returncode, 2)
    poll("the message", lambda: "a PostgreSQL client connected to the node port" in c.log(1))


@test
def grpc_is_loaded_only_on_request(c: Cluster) -> None:
    """This holds even after a gRPC client has called, as releases before 0.6 do."""
    server = c.servers[1]
    with socket.create_connection((server.host, server.listen), 60) as caller:
        caller.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        poll("the refusal", lambda: "the caller uses gRPC" in c.log(1))
    for node in c:
        pid = c.value(node, "SELECT pid FROM pg_stat_activity "
                            "WHERE backend_type = 'nodedb raft worker'")
        with open("/proc/%s/maps" % pid, encoding="utf-8") as file:
            mapped = file.read()
        equal("nodedb_worker.so" in mapped, True)
        equal("libgrpc" in mapped, c.value(node, "SHOW nodedb.transport") == "grpc")


@fixture
def table(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE written (id uuid PRIMARY KEY DEFAULT gen_random_uuid())")


@test
def certificates_for_the_host_are_added_node_by_node(c: Cluster) -> None:
    certificates.renew(100, host=c.servers[1].host)
    for node in (1, 2):
        reconfigure(c, node, WITH_CERTIFICATES)


@needs(certificates_for_the_host_are_added_node_by_node)
@test
def an_expired_certificate_is_named_by_status(c: Cluster) -> None:
    """Node 3 has no certificate yet, so it still connects to both of the others."""
    c.stop(1)
    certificates.renew(-1)
    c.start(1)
    poll("the cause", lambda: "certificate: it has expired" in status(c, 1)
         or "certificate has expired" in status(c, 1))
    poll("the peer's report", lambda: "expired" in c.log(2))
    certificates.renew(100, host=c.servers[1].host)
    c.wait_ready()


@needs(certificates_for_the_host_are_added_node_by_node)
@long_test
def a_server_joins_with_a_certificate_for_its_host(c: Cluster) -> None:
    reconfigure(c, 3, WITH_CERTIFICATES)
    node = c.new_server()
    try:
        c.join(node)
    except Error as error:
        equal("uses TLS certificates, but this server does not" in str(error), True, str(error))
    else:
        raise AssertionError("a server without a certificate has joined")
    c.servers[node].configure(WITH_CERTIFICATES)
    c.restart(node)
    c.join(node)
    c.wait_ready()


@needs(a_server_joins_with_a_certificate_for_its_host)
@long_test
def certificates_are_removed_node_by_node(c: Cluster) -> None:
    for node in c:
        reconfigure(c, node, WITHOUT_CERTIFICATES)
    for node in c:
        equal(c.value(node, "SELECT bool_and(tls) FROM nodedb.nodes"), "t")


main()

#!/usr/bin/env python3
"""A cluster of an earlier release turns on TLS by itself after a rolling upgrade, under load.

NODEDB_RELEASED names the release. With NODEDB_CERTIFICATES=1, the cluster has its own certificates
from the start. The nodes run in network namespaces, because a node on loopback does not warn.
"""
import os
import shutil
import threading
import time

from harness import (PACE, Cluster, Error, equal, fails, long_program, main, needs, poll, setup,
                     skip, test)
import certificates
import released
from scenario import rebuild_from_copy

CERTIFICATES = os.environ.get("NODEDB_CERTIFICATES") == "1"
WARNING = "accepts connections without TLS"

long_program()
setup(nodes=2, netns=True, programs=released.for_this_test(),
      tidy="release 0.5 cannot receive a copy that has tablespaces",
      conf=[released.PRELOAD] + (certificates.make(100) if CERTIFICATES else []))


class Writer(threading.Thread):
    """Inserts rows over one connection, and tolerates no error."""

    def __init__(self, c: Cluster, node: int) -> None:
        super().__init__(daemon=True)
        self.connection, self.node = c.connect(node), node
        self.rows, self.error, self.stopping = 0, None, False
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping:
                self.connection.execute("INSERT INTO written VALUES ($1, $2)", self.node, self.rows)
                self.rows += 1
                time.sleep(PACE)
        except Error as error:
            self.error = error

    def finish(self) -> int:
        seen = self.rows
        poll("more rows", lambda: self.error or self.rows > seen)
        self.stopping = True
        self.join()
        equal(self.error, None)
        return self.rows


def status(c: Cluster, node: int) -> str:
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def upgrade(c: Cluster, node: int, registers: bool) -> None:
    c.stop(node)
    c.servers[node].programs = released.BIN
    c.servers[node].configure("nodedb.register_key = %s" % registers)
    c.start(node)
    c.wait_ready()


def requires_tls(c: Cluster, node: int) -> bool:
    return "TLS between nodes: required" in status(c, node).splitlines()


def add_upgraded_server(c: Cluster) -> int:
    """It has the new library, and the version of the extension that the cluster has."""
    c.programs, c.version = released.BIN, released.VERSION
    return c.new_server()


@test
def a_new_server_joins_the_old_cluster_with_its_token(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE written (node int, n int, PRIMARY KEY (node, n))")
    node = add_upgraded_server(c)
    fails("28000", c.join, node, c.token[:-1])
    # With the mark of a cluster that requires TLS, the token must not be sent to an old release.
    fails(("28000", "57P03"), c.join, node, ".tls".join(c.token.rsplit(".", 1)))
    equal(c.value(1, "SELECT count(*) FROM nodedb.nodes"), "2")
    c.join(node)
    c.wait_ready()


@needs(a_new_server_joins_the_old_cluster_with_its_token)
@test
def an_upgraded_node_sends_a_copy_to_an_old_one(c: Cluster) -> None:
    upgrade(c, 1, registers=False)
    if released.VERSION == "0.1":
        skip("release 0.1 has no node copies")
    # The receiver runs this program, which the release's installation lacks.
    shutil.copy(os.path.join(released.BIN, "pg_resetwal"), c.servers[2].programs)
    rebuild_from_copy(c, 2)


@needs(an_upgraded_node_sends_a_copy_to_an_old_one)
@test
def upgraded_nodes_warn_while_they_are_unprotected(c: Cluster) -> None:
    upgrade(c, 2, registers=False)
    for i in c:
        equal(WARNING in status(c, i), not CERTIFICATES, status(c, i))
        equal(WARNING in c.log(i), not CERTIFICATES, "a warning in the log of node %d" % i)
    poll("node 3's key", lambda: "node 3 has not registered" not in status(c, 1))


@needs(upgraded_nodes_warn_while_they_are_unprotected)
@test
def tls_is_turned_on_under_load_while_a_node_is_down(c: Cluster) -> None:
    c.lead(1, 1)
    c.stop(3)
    before = {i: len(c.log(i)) for i in (1, 2)}
    writers = [Writer(c, i) for i in (1, 2)]
    for i in (1, 2):
        c.servers[i].configure("nodedb.register_key = on")
        c.execute(i, "SELECT pg_reload_conf()")
    poll("the switch", lambda: requires_tls(c, 1) and requires_tls(c, 2))
    rows = sum(writer.finish() for writer in writers)
    for i in (1, 2):
        equal("lost the connection to node %d" % (3 - i) in c.log(i)[before[i]:], False)
    c.start(3)
    c.wait_ready()
    poll("node 3 to follow", lambda: requires_tls(c, 3))
    equal(c.value(3, "SELECT count(*) FROM written"), str(rows))
    for i in c:
        equal(WARNING in status(c, i), False, status(c, i))


@needs(tls_is_turned_on_under_load_while_a_node_is_down)
@test
def the_old_token_still_works_and_a_new_one_needs_tls(c: Cluster) -> None:
    c.join(add_upgraded_server(c))
    c.wait_ready()
    poll("all to run the new library", lambda: c.value(
        1, "SELECT count(*) FROM nodedb.available_extensions WHERE name = 'nodedb.so'") == "4")
    c.execute(1, "ALTER EXTENSION nodedb UPDATE")
    equal(".tls" in c.value(1, "SELECT nodedb.rotate_token()"), True)
    for i in c:
        poll("TLS on all links", lambda: c.value(
            i, "SELECT count(DISTINCT key_fingerprint) FROM nodedb.nodes WHERE tls") == "4")


main()

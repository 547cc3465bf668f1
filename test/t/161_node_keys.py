#!/usr/bin/env python3
"""A new cluster authenticates its nodes with keys that they create themselves.

The tests follow a key through joining, a node copy, its loss and the node's removal.
"""
import hashlib
import os
import select
import socket
import stat
import subprocess
import threading

from harness import Cluster, equal, fails, long_test, main, needs, poll, setup, test
from cluster import free_ports
from scenario import local, rebuild_from_copy, release, stop_applier, stopped

setup(nodes=2)


def key_file(c: Cluster, node: int) -> str:
    return os.path.join(c.servers[node].data, "nodedb", "member.key")


def fingerprint(c: Cluster, node: int) -> str:
    """Compute it as the manual tells an administrator to."""
    public = subprocess.run(["openssl", "pkey", "-in", key_file(c, node), "-pubout",
                             "-outform", "DER"], check=True, capture_output=True).stdout
    return hashlib.sha256(public).hexdigest()


def status(c: Cluster, node: int) -> str:
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def expect_protected(c: Cluster) -> None:
    wanted = [("node%d" % i, "t", fingerprint(c, i)) for i in c]
    equal(len({row[2] for row in wanted}), len(wanted), "distinct keys")
    for i in c:
        poll("node %d to show all keys" % i, lambda: wanted == c.execute(
            i, "SELECT name, tls, key_fingerprint FROM nodedb.nodes"))


class Recorder(threading.Thread):
    """Relays connections to a node port, and records the bytes in both directions."""

    def __init__(self, port: int, own_port: int = 0) -> None:
        super().__init__(daemon=True)
        self.port, self.recorded = port, bytearray()
        self.listener = socket.create_server(("127.0.0.1", own_port))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.start()

    def run(self) -> None:
        partner: dict[socket.socket, socket.socket] = {}
        while True:
            source = select.select([self.listener, *partner], [], [])[0][0]
            if source is self.listener:
                near = source.accept()[0]
                try:
                    far = socket.create_connection(("127.0.0.1", self.port))
                except ConnectionError:  # the node restarts after it has received a copy
                    near.close()
                    continue
                partner.update({near: far, far: near})
            elif not self.relay(source, partner[source]):
                partner.pop(partner[source]).close()
                partner.pop(source).close()

    def relay(self, source: socket.socket, target: socket.socket) -> bool:
        try:
            data = source.recv(65536)
            self.recorded += data
            target.sendall(data)
        except OSError:
            return False
        return data != b""


@test
def a_new_cluster_requires_tls(c: Cluster) -> None:
    expect_protected(c)
    for i in c:
        equal(stat.S_IMODE(os.stat(key_file(c, i)).st_mode), 0o600)
        equal("TLS between nodes: required" in status(c, i), True, status(c, i))
        equal("now requires TLS" in c.log(i), False, "node %d began without TLS" % i)


@test
def only_the_current_token_admits_a_server(c: Cluster) -> None:
    old, c.token = c.token, c.value(1, "SELECT nodedb.rotate_token()")
    node = c.new_server()
    for wrong in (old, c.token[:-1]):
        error = fails("28000", c.join, node, wrong)
        equal("the join token is wrong" in str(error), True, str(error))
    equal("last refused connection" in status(c, 1), True, status(c, 1))
    c.lead(0, 1)
    recorder = Recorder(c.servers[1].listen)
    join = "SELECT nodedb.join_cluster('%s', '%s', name => 'node3')"
    stop_applier(c, node, "copy-ready")  # the restart with the copy ends the session
    with c.connect(node) as joining:
        def expect_hidden_token() -> None:
            equal(local(c, node, "SELECT query FROM pg_stat_activity WHERE pid = $1", joining.pid),
                  "SELECT nodedb.join_cluster(...)")
        fails("28000", joining.execute, join % (recorder.address, old))
        expect_hidden_token()
        refused_bytes = len(recorder.recorded)
        joining.send(join % (recorder.address, c.token))
        stopped(c, node, "copy-ready")
        expect_hidden_token()
        local(c, node, "ALTER SYSTEM RESET nodedb.stop_at")
        release(c, node, "copy-ready")
        joining.result()
    c.wait_ready()
    expect_protected(c)
    secret = c.token.split(".tls")[1]
    equal(len(recorder.recorded) > refused_bytes, True, "the join used the relay")
    for text in (secret, "node1", "node3"):
        equal(text.encode() in recorder.recorded, False, text + " in plaintext")
    for i in c:
        equal(secret in status(c, i), False, "the token in status()")


@needs(only_the_current_token_admits_a_server)
@test
def a_lost_key_is_reported_and_can_be_replaced(c: Cluster) -> None:
    fails("22023", c.execute, 1, "SELECT nodedb.set_node_key(3, 'abc')")
    error = fails("22023", c.execute, 1, "SELECT nodedb.set_node_key(3, repeat('ab', 32))")
    equal("connected with its current key" in str(error), True, str(error))
    c.stop(3)
    os.unlink(key_file(c, 3))
    c.start(3)
    poll("node 3 to report its key", lambda: "WRONG NODE KEY" in status(c, 3))
    command = "SELECT nodedb.set_node_key(3, '%s')" % fingerprint(c, 3)
    equal(command in status(c, 3), True, status(c, 3))
    equal("Nothing is wrong" in status(c, 3), False, status(c, 3))
    poll("node 1 to name the cause", lambda: any(
        "no link to node 3" in line and "key" in line for line in status(c, 1).splitlines()))
    equal(c.value(1, "SELECT connected FROM nodedb.nodes WHERE node_id = 3"), "f")
    c.execute(1, command)
    c.wait_ready()
    expect_protected(c)


@needs(only_the_current_token_admits_a_server)
@long_test
def a_key_that_others_can_read_is_refused(c: Cluster) -> None:
    c.stop(3)
    os.chmod(key_file(c, 3), 0o644)
    c.start(3)
    poll("node 3 to name the cause", lambda: "group or world access" in status(c, 3))
    os.chmod(key_file(c, 3), 0o600)
    c.wait_ready()


@needs(only_the_current_token_admits_a_server)
@long_test
def a_node_copy_keeps_the_receivers_key(c: Cluster) -> None:
    before = fingerprint(c, 3)
    c.drop_other_database(3)
    rebuild_from_copy(c, 3)
    equal(fingerprint(c, 3), before)
    expect_protected(c)


@needs(only_the_current_token_admits_a_server)
@test
def a_removed_node_is_refused(c: Cluster) -> None:
    c.stop(3)
    c.execute(1, "SELECT nodedb.remove_node(3)")
    for i in (1, 2):
        poll("the removal", lambda: c.value(i, "SELECT count(*) FROM nodedb.nodes") == "2")
    c.start(3)
    poll("node 3 to learn of its removal", lambda: "REMOVED" in status(c, 3).upper())
    poll("a node to refuse it", lambda: any(
        "node 3 is not known as a member" in c.log(i) for i in (1, 2)))
    equal(c.value(3, "SELECT count(*) FROM nodedb.nodes WHERE connected AND NOT is_self",
                  consistency="local"), "0")


def replace_node(c: Cluster, old: int) -> int:
    """Replace a running node, with a new token and without waiting for absent nodes."""
    c.token = c.value(old, "SELECT nodedb.rotate_token()")
    new = c.new_server()
    c.join(new)
    c.wait_ready()
    c.execute(new, "SELECT nodedb.remove_node(%d)" % old)
    # The call waits only briefly. Until the removal ends, the majority can need the old node.
    poll("the removal", lambda: not c.execute(
        new, "SELECT FROM nodedb.nodes WHERE node_id = $1", old, consistency="local"))
    c.servers.pop(old).discard()
    return new


@test
def a_returning_node_accepts_nodes_that_joined_meanwhile(_: Cluster) -> None:
    """Node 3 knows no running node and only the first token, but the majority needs it.

    It also needs a copy. Both donors have restarted without a majority, and the first one fails.
    """
    with Cluster(nodes=3, tidy="the test replaces nodes") as c:
        c.execute(1, "CREATE TABLE note (id int PRIMARY KEY)")
        c.stop(3)
        for _ in range(60):
            c.execute(1, "SELECT nodedb.rotate_token()")
        first, second = replace_node(c, 1), replace_node(c, 2)
        c.execute(second, "INSERT INTO note VALUES (1)")
        c.kill(first)
        c.restart(second)
        c.servers[3].configure("nodedb.stop_at = 'copy-files'")
        c.start(3)
        poll("the cause of the outage", lambda: "NO MAJORITY until node 3" in status(c, second))
        stopped(c, 3, "copy-files")
        c.start(first)
        poll("another donor", lambda: "node %d (incarnation" % first in c.log(3))
        c.kill(second)
        poll("node 3 to give up its donor", lambda: "is no longer connected" in c.log(3))
        c.servers[3].configure("nodedb.stop_at = ''")
        local(c, 3, "SELECT pg_reload_conf()")
        poll("the copy", lambda: "tables of node %d" % first in c.log(3)
             or release(c, 3, "copy-files") < 0)
        c.wait_ready()
        c.execute(3, "INSERT INTO note VALUES (2)")
        equal(c.value(first, "SELECT sum(id) FROM note"), "3")


@long_test
def a_returning_node_with_a_new_address_is_found_by_newer_nodes(_: Cluster) -> None:
    with Cluster(nodes=3, tidy="the test replaces nodes") as c:
        c.stop(3)
        first, second = replace_node(c, 1), replace_node(c, 2)
        c.kill(first)
        port, = free_ports(1, {p for s in c.servers.values() for p in (s.port, s.listen)})
        c.servers[3].configure("nodedb.listen = '127.0.0.1:%d'" % port)
        c.start(3)
        local(c, second, "ALTER SYSTEM SET nodedb.addresses = '127.0.0.1:%d'" % port)
        local(c, second, "SELECT pg_reload_conf()")
        c.wait_ready()
        c.execute(3, "CREATE TABLE note ()")


@long_test
def a_node_that_restarts_before_it_is_reached_completes_its_join(_: Cluster) -> None:
    with Cluster(nodes=1) as c:
        node = c.new_server()
        port, = free_ports(1, {p for s in c.servers.values() for p in (s.port, s.listen)})
        c.servers[node].configure("nodedb.advertise = '127.0.0.1:%d'" % port)
        c.restart(node)
        with c.connect(node) as joining:
            joining.send("SELECT nodedb.join_cluster('127.0.0.1:%d', '%s', name => 'node2')"
                         % (c.servers[1].listen, c.token))
            poll("node 2 to start", lambda: "node 2 of cluster" in c.log(node))
            poll("its groups", lambda: c.execute(node, "TABLE nodedb.groups", consistency="local"))
            c.stop(node)
        c.start(node)
        poll("node 2 to resume", lambda: "incarnation 2" in c.log(node))
        Recorder(c.servers[node].listen, port)
        c.wait_ready()
        expect_protected(c)
        equal(os.path.exists(c.servers[node].data + "/nodedb/join_answer"), False)


main()

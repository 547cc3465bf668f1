#!/usr/bin/env python3
"""Servers with a peer list and a secret form one cluster by themselves, and never a second one.

An emptied server replaces its predecessor, and without a peer list its init is refused. The
settings are those of docs/containers.md. test/sim/assembly.c covers the orders of events.
"""
import os
import shutil

from harness import equal, fails, fixture, long_test, main, needs, poll, setup, test

import cluster
import manual
import pq
from cli import address, nodedb

setup(nodes=0, initialize=False, tidy="a server that joins by itself is empty")

SECRET = "correct horse battery staple"
SERVERS = (1, 2, 3)


def write_secret(c, i, text):
    encoding = "utf-8-sig" if i == 3 else "ascii"  # with a byte order mark
    with open(os.path.join(c.servers[i].dir, "secret"), "w", encoding=encoding) as file:
        file.write(text + "\n")


def manual_settings(c):
    lines, = manual.blocks("docs/containers.md", "Set the peers and the secret")
    text = "\n".join(lines).replace("/etc/postgresql/nodedb.secret", "{dir}/secret")
    text = text.replace("listen = '10.0.0.1'", "listen = '{host}:{listen}'")
    for i in SERVERS:
        text = text.replace("10.0.0.%d" % i, address(c.servers[i]))
    return text


def wipe(c, i, *lines, secret=SECRET):
    """Replace the server by an empty one at the same address, which is not started yet."""
    server = c.servers[i]
    c.check_logs()
    server.discard()
    server.sessions.forget()
    log = c.log(i) if os.path.exists(server.log) else ""
    shutil.rmtree(server.dir, ignore_errors=True)
    server.initdb("\n".join([cluster.CONF, manual_settings(c), "cluster_name = 'node%d'" % i,
                             "nodedb.init_wait = '1s'", *lines]))
    with open(server.log, "w", encoding="utf-8") as file:
        file.write(log)
    server.log_start = len(log)
    write_secret(c, i, secret)


def await_log(c, i, text):
    poll("server %d logs %r" % (i, text), lambda: text in c.log(i)[c.servers[i].log_start:])


def cluster_id(c, i):
    return c.value(i, "SELECT substring(nodedb.status() FROM 'of cluster ([0-9a-f]+)')")


def await_cluster(c):
    """Return the node IDs by name, when all servers are the voters of one cluster."""
    voters = "SELECT count(*) = 3 AND bool_and(role = 'voter') FROM nodedb.nodes"
    for i in SERVERS:
        poll("server %d is one of three voters" % i, lambda: c.value(i, voters) == "t", 120, 0.3)
    c.wait_ready()
    equal(len({cluster_id(c, i) for i in SERVERS}), 1)
    return {name: int(node) for name, node in
            c.execute(1, "SELECT name, node_id FROM nodedb.nodes")}


def check_refuses_clients(c, i):
    for user in ("postgres", "unknown"):
        error = fails("08006", pq.Connection, c.dsn(i, "postgres") + " user=" + user)
        assert "has not joined its cluster yet" in str(error), error


def orders(c, i):
    return c.value(i, "SELECT count(*) FROM orders", database="postgres")


@fixture
def empty_servers(c):
    ports = cluster.free_ports(2 * len(SERVERS))
    for i in SERVERS:
        c.servers[i] = cluster.Server(c.dir, i, "127.0.0.1", ports.pop(), ports.pop())
    for i in SERVERS:
        wipe(c, i)


@test
def empty_servers_form_one_cluster(c):
    equal(sorted(await_cluster(c)), ["node1", "node2", "node3"])
    c.execute(2, "CREATE TABLE orders AS SELECT 1 AS id", database="postgres")
    equal(orders(c, 3), "1")
    equal([SECRET in c.log(i) for i in SERVERS], [False] * 3)
    poll("the assembler has exited", lambda: not any(c.value(
        i, "SELECT 1 FROM pg_stat_activity WHERE backend_type LIKE 'nodedb assembl%'")
        for i in SERVERS))


@needs(empty_servers_form_one_cluster)
@test
def init_is_refused_at_the_address_of_a_member(c):
    """The first node is the hard case, because its peers normally wait for it to connect."""
    wipe(c, 1, "nodedb.peers = ''", "nodedb.init_wait = '1min'")
    c.start(1)
    nodedb(c.servers[1], "init", status=1, says="at the address of another cluster's node")
    fails("55006", c.execute, 1, "SELECT nodedb.init_cluster()")
    assert c.value(1, "SELECT nodedb.status()").startswith("not in a cluster")


@needs(empty_servers_form_one_cluster)
@test
def an_emptied_first_server_replaces_its_node(c):
    before = cluster_id(c, 2)
    wipe(c, 1)
    c.start(1)
    equal(await_cluster(c)["node1"], 4)
    equal((cluster_id(c, 1), orders(c, 1)), (before, "1"))


@needs(empty_servers_form_one_cluster)
@long_test
def an_emptied_server_waits_for_silent_peers(c):
    before = cluster_id(c, 2)
    c.stop(2)
    c.stop(3)
    wipe(c, 1, secret="short")
    c.start(1)
    await_log(c, 1, "requires a secret of 16")
    write_secret(c, 1, "the secret of another cluster")
    await_log(c, 1, "Peer %s may have a cluster" % address(c.servers[2]))
    check_refuses_clients(c, 1)
    nodedb(c.servers[1], "init", status=1, says="automatically")
    c.start(2)
    c.start(3)
    await_log(c, 1, "A node of an existing cluster has connected")
    write_secret(c, 1, SECRET)
    await_cluster(c)
    equal((cluster_id(c, 1), orders(c, 1)), (before, "1"))


@needs(empty_servers_form_one_cluster)
@long_test
def a_join_token_serves_as_the_secret(c):
    token = c.value(1, "SELECT nodedb.rotate_token()")
    before = await_cluster(c)["node3"]
    wipe(c, 3, secret=token)
    c.start(3)
    assert await_cluster(c)["node3"] > before
    equal(orders(c, 3), "1")


@long_test
def only_the_first_server_may_have_data(c):
    for i in SERVERS:
        wipe(c, i)
    for i in (1, 2):
        c.start(i)
        poll("a table", lambda: not c.execute(i, "CREATE TABLE orders AS SELECT 1 AS id",
                                              database="postgres", consistency="local"))
        c.restart(i)
    c.start(3)
    await_log(c, 1, "Peer %s has databases or tables" % address(c.servers[2]))
    check_refuses_clients(c, 1)
    c.execute(2, "DROP TABLE orders", database="postgres", consistency="local")
    await_cluster(c)
    equal(orders(c, 3), "1")


@long_test
def all_servers_are_wiped_and_the_first_one_crashes(c):
    for i in SERVERS:
        wipe(c, i)
    conf = os.path.join(c.servers[1].data, "postgresql.auto.conf")
    c.start(2)
    c.start(3)
    for event in ("adoption-ledger", "adoption-founded"):
        with open(conf, "w", encoding="ascii") as file:
            file.write("nodedb.stop_at = '%s'\n" % event)
        c.start(1)
        poll(event, lambda: c.execute(1, "SELECT to_regclass('nodedb.stop_events')",
                                      consistency="local")[0][0]
             and c.value(1, "SELECT 1 FROM nodedb.stop_events", consistency="local"))
        c.kill(1)
    os.truncate(conf, 0)
    c.start(1)
    equal(await_cluster(c)["node1"], 1)
    equal(c.value(2, "SELECT to_regclass('orders')", database="postgres"), None)
    c.execute(2, "CREATE TABLE orders AS SELECT 1 AS id", database="postgres")


main()

#!/usr/bin/env python3
"""A join that cannot finish does not weaken the cluster, says why, and can be completed."""
from harness import Cluster, equal, fails, long_test, main, poll, setup
from cluster import free_ports

setup(nodes=1)


def status(c: Cluster, node: int) -> str:
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def roles(c: Cluster, node: int) -> list[str]:
    return [row[0] for row in c.execute(node, "SELECT role FROM nodedb.nodes ORDER BY 1",
                                        consistency="local")]


@long_test
def a_server_without_its_copy_is_not_needed_for_a_quorum(_: Cluster) -> None:
    with Cluster(nodes=1) as c:
        for node in c.new_server(), c.new_server():
            c.execute(node, "CREATE DATABASE own")
            error = fails("55000", c.join, node)
            equal("a copy would replace" in str(error), True, str(error))
        for node in c:
            poll("node %d to list all members" % node, lambda: len(roles(c, node)) == 3)
            equal(roles(c, node), ["learner", "learner", "voter"], "roles on node %d" % node)
        c.stop(2)
        c.stop(3)
        c.execute(1, "SELECT nodedb.remove_node(3)")
        c.execute(1, "CREATE TABLE written_alone (id int PRIMARY KEY)")
        c.start(2)
        poll("node 2 to reach node 1", lambda: "1 of 1 voters connected" in status(c, 2))
        c.execute(2, "SELECT nodedb.rebuild(discard_own => true)", consistency="local")
        poll("node 2 to vote", lambda: roles(c, 1) == ["voter", "voter"])


@long_test
def a_mistyped_advertised_address_can_be_corrected(_: Cluster) -> None:
    with Cluster(nodes=1) as c:
        node = c.new_server()
        port, = free_ports(1, {p for s in c.servers.values() for p in (s.port, s.listen)})
        c.execute(node, "ALTER SYSTEM SET nodedb.advertise = '127.0.0.1:%d'" % port)
        c.execute(node, "ALTER SYSTEM SET log_min_messages = notice")
        c.restart(node)
        with c.connect(node) as joining:
            joining.send("SELECT nodedb.join_cluster('127.0.0.1:%d', '%s', name => 'node2')"
                         % (c.servers[1].listen, c.token))
            poll("the diagnosis", lambda: "no other node has connected to its address 127.0.0.1:%d"
                 % port in status(c, node))
            poll("the notice", lambda: "has not connected to its address" in c.log(node))
            c.execute(node, "ALTER SYSTEM RESET nodedb.advertise", consistency="local")
            c.execute(node, "SELECT pg_reload_conf()", consistency="local")
            c.wait_ready()
        poll("the new address", lambda: c.value(
            1, "SELECT address FROM nodedb.nodes WHERE name = 'node2'")
            == "127.0.0.1:%d" % c.servers[node].listen)


@long_test
def refusals_are_explained_and_forgotten_after_the_join(_: Cluster) -> None:
    with Cluster(nodes=1) as c:
        node = c.new_server()
        wrong = c.token[:-1]
        fails("28000", c.join, node, wrong)
        poll("the refusal", lambda: "last refused connection" in status(c, 1))
        error = fails("28000", c.join, node, None, "node1")
        equal("choose another name" in str(error), True, str(error))
        c.join(node)
        c.wait_ready()
        for i in c:
            equal("last refused connection" in status(c, i), False, status(c, i))
        c.execute(1, "SELECT nodedb.remove_node($1)", node)
        poll("the removal", lambda: "REMOVED" in status(c, node))
        equal("Add nodes" in status(c, node), False, status(c, node))


main()

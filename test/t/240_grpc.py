#!/usr/bin/env python3
"""A cluster that is created with nodedb.transport = 'grpc' survives the loss of its leader, admits
and removes nodes as on TCP, and switches to TCP and back one node at a time."""
from harness import Cluster, equal, fails, fixture, long_test, main, poll, setup, test

setup(nodes=3, scope="server", conf=["nodedb.transport = grpc"])


def status(c: Cluster, node: int) -> str:
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def wait_for_links(c: Cluster, on_grpc: set[int]) -> None:
    """Exactly the links between these nodes use gRPC, and all links are encrypted."""
    for node in c:
        links = len(on_grpc) - 1 if node in on_grpc else 0
        poll("%d gRPC links" % links, lambda: status(c, node).count("uses gRPC") == links)
        equal(c.value(node, "SELECT bool_and(tls) FROM nodedb.nodes"), "t")


def write(c: Cluster, node: int, key: int) -> None:
    insert = "INSERT INTO written VALUES ($1) ON CONFLICT DO NOTHING"
    poll("a commit", lambda: c.execute(node, insert, key) is not None)


@fixture
def table(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE written (id int PRIMARY KEY)")


@test
def the_leader_is_killed(c: Cluster) -> None:
    wait_for_links(c, set(c))
    leader = c.leader()
    write(c, leader, 1)
    c.kill(leader)
    write(c, leader % 3 + 1, 2)
    c.start(leader)
    c.wait_ready()
    wait_for_links(c, set(c))
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM written WHERE id < 3", consistency="strong"), "2")


@long_test
def the_cluster_switches_to_tcp_and_back(c: Cluster) -> None:
    on_grpc = set(c)
    for key, node in enumerate(2 * list(c), 10):
        on_grpc ^= {node}
        c.servers[node].configure("nodedb.transport = " + ("grpc" if node in on_grpc else "tcp"))
        c.restart(node)
        c.wait_ready()
        wait_for_links(c, on_grpc)
        write(c, node, key)
    equal(c.value(1, "SELECT count(*) FROM written WHERE id >= 10", consistency="strong"), "6")


@long_test
def a_server_joins_with_the_current_token_and_is_removed(c: Cluster) -> None:
    token = c.value(1, "SELECT nodedb.rotate_token()")
    node = c.new_server()
    error = fails("28000", c.join, node)
    equal("token is wrong" in str(error), True, str(error))
    c.join(node, token)
    c.wait_ready()
    wait_for_links(c, set(c))
    c.execute(1, "SELECT nodedb.remove_node(%d)" % node)
    poll("the node's report", lambda: "REMOVED" in status(c, node).upper())
    c.servers.pop(node).stop()
    wait_for_links(c, set(c))


main()

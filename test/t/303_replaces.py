#!/usr/bin/env python3
"""A joining node replaces a member only if that member is out of service."""
from harness import Cluster, equal, fails, long_test, main, poll, setup
import replicas
from scenario import SECONDS, Session, local, make, release, stopped

setup(nodes=3)


def join(c: Cluster, new: int, replaces: int) -> None:
    c.execute(new, "SELECT nodedb.join_cluster($1, $2, name => $3, replaces => $4)",
              "127.0.0.1:%d" % c.servers[1].listen, c.token, "node%d" % new, replaces)


def members(c: Cluster) -> list[int]:
    return [int(node) for node, in c.execute(1, "SELECT node_id FROM nodedb.nodes ORDER BY 1")]


@long_test
def a_healthy_node_is_replaced_only_after_a_drain(c: Cluster) -> None:
    new = c.new_server()
    for member in (1, 2, 3):
        error = fails(("55000", "22023", "28000", "08004"), join, c, new, member)
        assert "is running and healthy" in str(error), error
    equal(members(c), [1, 2, 3])
    c.execute(1, "SELECT nodedb.drain_node(3)")
    join(c, new, 3)
    poll("the replacement", lambda: members(c) == [1, 2, 4])
    c.servers.pop(3).discard()


@long_test
def a_node_that_returns_during_the_join_stays(c: Cluster) -> None:
    before, new = members(c), c.new_server()
    c.servers[new].configure("nodedb.stop_at = 'copy-all'")
    c.restart(new)
    c.stop(2)
    with c.connect(new) as session:
        session.send("SELECT nodedb.join_cluster($1, $2, name => $3, replaces => 2)",
                     "127.0.0.1:%d" % c.servers[1].listen, c.token, "node%d" % new)
        stopped(c, new, "copy-all")
        c.start(2)
        poll("node 2", lambda: local(c, 2, "SELECT ready FROM nodedb.ready()") == "t")
        release(c, new, "copy-all")
        session.result()
    poll("the warning", lambda: "has not replaced node 2" in c.log(new))
    equal(members(c), before + [new])


@long_test
def the_last_replica_of_a_group_is_not_given_up(_: Cluster) -> None:
    with Cluster(nodes=3, factor=1, init_options="data_groups => 2",
                 conf=["nodedb.auto_rebalance = off"]) as c:
        replicas.place(c, 2, [3])
        make(c, "CREATE TABLE t AS SELECT 7 AS id", "SELECT nodedb.place_table('t', 2)")
        new = c.new_server()
        c.stop(3)
        poll("its absence", lambda: local(
            c, c.leader(0), "SELECT connected FROM nodedb.nodes WHERE node_id = 3") == "f")
        error = fails(("55000", "22023", "28000", "08004"), join, c, new, 3)
        assert "last replica of group 2" in str(error), error
        c.servers.pop(new).discard()
        c.start(3)
        equal(poll("the row", lambda: c.value(1, "TABLE t")), "7")
        equal(members(c), [1, 2, 3])


@long_test
def a_namesake_waits_for_as_long_as_the_replicas_are_copied(_: Cluster) -> None:
    with Cluster(nodes=4, factor=3, init_options="data_groups => 2",
                 conf=["nodedb.auto_rebalance = off"]) as c:
        replicas.place(c, 2, [1, 2, 4])
        make(c, "CREATE TABLE t AS SELECT 7 AS id", "SELECT nodedb.place_table('t', 2)")
        new = c.new_server()
        c.kill(4)
        c.servers.pop(4).discard()
        poll("its absence", lambda: local(
            c, c.leader(0), "SELECT connected FROM nodedb.nodes WHERE node_id = 4") == "f")
        with c.connect(3) as reader, Session(c, new) as joiner:
            reader.execute("BEGIN; TABLE t")  # node 3 cannot finish its new replica
            joiner.start("SELECT nodedb.join_cluster('127.0.0.1:%d', '%s', name => 'node4',"
                         " replaces => 4)" % (c.servers[1].listen, c.token))
            poll("the usual time limit to pass", lambda: not joiner.busy() or c.execute(
                3, "SELECT FROM pg_stat_activity WHERE pid = $1"
                " AND clock_timestamp() - xact_start > '35 s'", reader.pid), SECONDS)
            reader.execute("COMMIT")
            equal(joiner.end(), "ok")
            notices = str(joiner.connection.notices)
            assert "replicas of node 4" in notices and "has not connected" not in notices, notices
        equal(members(c), [1, 2, 3, new])
        equal(poll("the row", lambda: c.value(new, "TABLE t")), "7")
        c.execute(1, "SELECT nodedb.rename_node($1, $2)", new, "node%d" % new)


main()

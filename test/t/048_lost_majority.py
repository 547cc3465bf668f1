#!/usr/bin/env python3
"""The last node of a lost cluster keeps every commit that has reached its log."""
from harness import Cluster, equal, fails, main, poll, setup, test
import replicas
from scenario import local, make, release, stop_applier, stopped
import stuck

setup(nodes=1)

ABANDON = "SELECT nodedb.abandon_cluster()"
ROWS = "SELECT (SELECT count(*) FROM one), (SELECT count(*) FROM two)"
BOTH = "INSERT INTO one DEFAULT VALUES; INSERT INTO two DEFAULT VALUES"


def new_cluster():
    return Cluster(nodes=3, init_options="data_groups => 2")


def make_tables(c):
    make(c, "CREATE TABLE one (id serial PRIMARY KEY); CREATE TABLE two (id serial PRIMARY KEY)",
         "SELECT nodedb.place_table('two', 2)")


def lose_others(c):
    for node in 1, 2:
        c.servers.pop(node).discard()


def lose_others_with_backlog(c, commits):
    """Node 3 stores the commits, but applies them only after the others are gone."""
    make_tables(c)
    stuck.mislay(c, "one", 3)
    for _ in range(commits):
        c.execute(1, BOTH)
    c.execute(1, "INSERT INTO one DEFAULT VALUES")
    ends = "SELECT last_index FROM nodedb.groups WHERE kind = 'data' ORDER BY group_id"
    poll("the log on node 3", lambda: len({
        tuple(c.execute(node, ends, consistency="local")) for node in c}) == 1)
    stuck.wait_stuck(c, 3)
    lose_others(c)


def adopt(c):
    """The survivor becomes node 1."""
    c.restart(3)
    c.servers[1] = c.servers.pop(3)
    local(c, 1, "SELECT nodedb.adopt_cluster('node1')")
    c.wait_ready()


@test
def a_working_cluster_is_not_abandoned(alone):
    assert "has a majority" in str(fails("55000", alone.execute, 1, ABANDON))
    with new_cluster() as c:
        assert "connected" in str(fails("55000", c.execute, 3, ABANDON))
        make_tables(c)


@test
def the_backlog_is_applied(_):
    with new_cluster() as c:
        lose_others_with_backlog(c, 50)
        assert "stuck" in str(fails("55000", local, c, 3, ABANDON))
        stuck.put_back(c, "one", 3)
        c.kill(3)
        c.start(3)
        local(c, 3, ABANDON)
        assert "adopt_cluster" in stuck.status(c, 3)
        adopt(c)
        c.execute(1, BOTH)
        equal(c.execute(1, ROWS), [("52", "51")])


@test
def a_forced_leave_applies_the_backlog_too(_):
    with new_cluster() as c:
        lose_others_with_backlog(c, 50)
        stuck.put_back(c, "one", 3)
        c.kill(3)
        c.start(3)
        local(c, 3, "SELECT nodedb.leave_cluster(force => true)")
        equal(c.execute(3, ROWS), [("51", "50")])
        c.leave_broken("node 3 has left")


@test
def a_large_open_transaction_does_not_keep_a_node_from_leaving(_):
    with new_cluster() as c, c.connect(1) as writer:
        make(c, "CREATE TABLE large (body text)")
        writer.execute("BEGIN; INSERT INTO large SELECT repeat(md5(i::text), 9)"
                       " FROM generate_series(1, 100000) i")
        poll("the early replay", lambda: local(
            c, 3, "SELECT min(pid) FROM pg_stat_activity"
            " WHERE backend_type = 'nodedb bulk applier' AND backend_xid IS NOT NULL"))
        lose_others(c)
        local(c, 3, "SELECT nodedb.leave_cluster(force => true)")
        equal(c.execute(3, "TABLE large"), [])
        c.leave_broken("node 3 has left")


@test
def force_gives_up_what_a_stuck_node_cannot_apply(_):
    with new_cluster() as c:
        lose_others_with_backlog(c, 1)
        local(c, 3, "SELECT nodedb.abandon_cluster(force => true)")
        c.restart(3)
        stuck.put_back(c, "one", 3)
        adopt(c)
        equal(c.execute(1, ROWS), [("0", "0")])


@test
def an_interrupted_call_keeps_the_node_out_of_its_old_cluster(_):
    with new_cluster() as c:
        make_tables(c)
        c.execute(3, BOTH)
        for node in 1, 2:
            c.kill(node)
        with c.connect(3, consistency="local") as session:
            session.execute("SET nodedb.stop_at = 'abandoned'")
            session.send(ABANDON)
            poll("the call", lambda: local(c, 3, "SELECT min(pid) FROM nodedb.stop_events"))
            c.kill(3)
        for node in c:
            c.start(node)
        poll("a commit", lambda: c.execute(1, BOTH + " RETURNING 1"))
        poll("the status", lambda: "has abandoned" in stuck.status(c, 3))
        equal(c.execute(3, ROWS, consistency="local"), [("1", "1")])
        lose_others(c)
        local(c, 3, ABANDON)
        adopt(c)
        equal(c.execute(1, ROWS), [("1", "1")])


@test
def force_does_not_take_the_last_replica_from_a_working_cluster(_):
    with Cluster(nodes=2, factor=1, init_options="data_groups => 2",
                 conf=["nodedb.auto_rebalance = off"]) as c, c.connect(1) as remover:
        replicas.place(c, 2, [2])
        make_tables(c)
        c.execute(1, BOTH)
        stop_applier(c, 1, "move-rows")
        remover.send("SELECT nodedb.remove_node(2)")
        stopped(c, 1, "move-rows")
        fails("55000", local, c, 2, "SELECT nodedb.leave_cluster(force => true)")
        stop_applier(c, 1, "")
        release(c, 1, "move-rows")
        remover.result()
        c.servers.pop(2).discard()
        equal(c.execute(1, ROWS), [("1", "1")])


main()

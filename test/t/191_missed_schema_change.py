#!/usr/bin/env python3
"""A node that has missed a commit starts while one of its data groups has no majority. It waits for
that group only if the commit is a schema change.

Group 2 is on nodes 1 to 3. Five nodes are needed, so that the cluster keeps its majority.
"""
from harness import Error, equal, fails, long_test, main, poll, setup
import replicas
from scenario import SECONDS, make, metric

setup(nodes=5, factor=3, init_options="data_groups => 2", conf=["nodedb.commit_timeout = 3000"])


def login_error(c, node):
    try:
        c.connect(node).close()
    except Error as error:
        return str(error)
    return ""


def miss_and_start_alone(c, sql):
    """Node 1 misses the statements, and returns when the group's other replicas are down."""
    c.wait_caught_up()
    c.stop(1)
    poll("a leader", lambda: c.leader(2, of=4) in (2, 3), SECONDS)
    c.execute(4, sql)
    c.wait_caught_up()
    c.kill(2)
    c.kill(3)
    c.servers[1].start()


@long_test
def node_serves_without_the_group_if_it_has_missed_only_rows(c):
    def serves():
        error = login_error(c, 1)
        equal("schema change" in error, False, error)
        return not error

    replicas.place(c, 2, [1, 2, 3])
    make(c, "CREATE TABLE here (id int PRIMARY KEY)", "CREATE TABLE there (id int PRIMARY KEY)",
         "SELECT nodedb.place_table('there', 2)")
    miss_and_start_alone(c, "INSERT INTO here VALUES (1); INSERT INTO there VALUES (2)")
    poll("the node to serve", serves, SECONDS)
    equal(c.value(1, "SELECT id FROM here"), "1")
    c.start(2)
    c.start(3)
    c.wait_ready()
    replicas.wait_settled(c)
    equal(c.value(1, "SELECT id FROM there"), "2")


@long_test
def a_replaced_replica_does_not_count_toward_the_majority(c):
    replicas.place(c, 2, [1, 2, 3])
    make(c, "CREATE TABLE held (id int)", "SELECT nodedb.place_table('held', 2)")
    with c.connect(1) as reader, c.connect(3) as admin:
        reader.execute("BEGIN; TABLE held")  # keeps both former replicas in the placement
        admin.execute("SET statement_timeout = '2 s'")
        c.kill(2)
        for source, target in (1, 4), (2, 5):
            fails("57014", admin.execute, "SELECT nodedb.move_replica(2, $1, $2)", source, target)
            poll("the new replica", lambda: replicas.states(c, 3)[2, target] == "ready", SECONDS)
        poll("node 5 to lead", lambda: c.execute(
            3, "SELECT nodedb.transfer_leadership(2, 5)"), SECONDS)  # only a voter can
        c.kill(4)
        c.execute(3, "CREATE TABLE made_without_two (id int); INSERT INTO held VALUES (1)")
        equal(metric(c, 3, "nodedb_unavailable_groups"), 0)
    c.start(2)
    c.start(4)
    c.wait_ready()
    replicas.wait_settled(c)


@long_test
def node_names_the_group_and_serves_after_its_recovery(c):
    replicas.place(c, 2, [1, 2, 3])
    make(c, "CREATE TABLE two (id int PRIMARY KEY)", "SELECT nodedb.place_table('two', 2)",
         "INSERT INTO two VALUES (1)")
    miss_and_start_alone(c, "CREATE TABLE missed (id int); INSERT INTO missed VALUES (7)")
    poll("the node to stop using its replica",
         lambda: replicas.states(c, 4).get((2, 1)) != "ready", SECONDS)
    poll("the cause", lambda: "Data group 2 has no majority" in login_error(c, 1), SECONDS)

    poll("the group to count as lost", lambda: metric(c, 4, "nodedb_unavailable_groups"), SECONDS)
    c.execute(4, "SELECT nodedb.recover_group(2)")
    poll("the node to serve", lambda: not login_error(c, 1), SECONDS)
    equal(c.execute(1, "SELECT missed.id, two.id FROM missed, two"), [("7", "1")])
    c.start(2)
    c.start(3)
    c.wait_ready()


main()

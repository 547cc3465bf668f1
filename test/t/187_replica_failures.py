#!/usr/bin/env python3
"""A group that lacks a majority, or a replica that cannot serve, affects only what needs it."""
import itertools
import os
import subprocess
import threading

from harness import Error, equal, fails, long_test, main, poll, setup
from postgres import BIN
import cluster
import initdb
import replicas
from scenario import SECONDS, local, make, metric

setup(nodes=3, factor=2, init_options="data_groups => 3")


def arrange(c):
    """Table two is in group 2 on nodes 2 and 3, and table three in group 3 on nodes 1 and 2."""
    c.wait_ready()
    if c.value(1, "SELECT to_regclass('two')") is None:
        for group, table in ((2, "two"), (3, "three")):
            make(c, "CREATE TABLE %s (id int PRIMARY KEY) USING nodedb" % table,
                 "SELECT nodedb.place_table('%s', %d)" % (table, group))
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    replicas.place(c, 3, [1, 2])
    c.execute(1, "DELETE FROM two; DELETE FROM three")


def is_reported(c, name):
    return all(int(metric(c, node, name)) > 0 for node in c.data_nodes())


@long_test
def a_node_starts_although_one_of_its_groups_has_no_majority(c):
    arrange(c)
    c.stop(3)
    c.restart(2)
    poll("node 2 to be ready", lambda: local(c, 2, "SELECT ready FROM nodedb.ready()") == "t",
         SECONDS)
    poll("a write to the other group",
         lambda: c.execute(2, "INSERT INTO three VALUES (1) ON CONFLICT DO NOTHING") == [], SECONDS)
    for node in (1, 2):
        equal(c.value(node, "SELECT count(*) FROM three"), "1")
        for sql in ("SELECT * FROM two", "INSERT INTO two VALUES (1)", "DELETE FROM two"):
            error = fails("57P03", c.execute, node, sql)
            equal("data group 2" in str(error), True, str(error))
    c.start(3)
    c.wait_ready()
    c.execute(2, "INSERT INTO two VALUES (1)")


def kill_during_commits(c, node, keys, acknowledged):
    """Kill a node while node 1 commits transactions that span both groups."""
    def write():
        with c.connect(1) as session:
            try:
                for key in keys:
                    session.execute("INSERT INTO two VALUES (%d); INSERT INTO three VALUES (%d)"
                                    % (key, key))
                    acknowledged.add(key)
            except Error:
                pass

    goal = len(acknowledged) + 20
    writers = [threading.Thread(target=write) for _ in range(3)]
    for writer in writers:
        writer.start()
    try:
        poll("some commits", lambda: len(acknowledged) >= goal, SECONDS)
    finally:
        c.kill(node)
        for writer in writers:
            writer.join()


@long_test
def a_half_applied_transaction_is_reported_until_its_group_returns(c):
    arrange(c)
    keys, acknowledged = itertools.count(), set()
    # A kill nearly always falls between some transaction's decision and its confirmation.
    for _ in range(5):
        kill_during_commits(c, 3, keys, acknowledged)
        try:
            poll("the metric", lambda: is_reported(c, "nodedb_half_applied_groups"), 20)
            break
        except TimeoutError:
            c.start(3)
            c.wait_ready()
            replicas.wait_settled(c)
    else:
        raise AssertionError("no transaction was reported as half applied")
    for node in (1, 2):
        equal("A TRANSACTION IS HALF APPLIED" in local(c, node, "SELECT nodedb.status()"), True)
        equal("is committed, but data group 2 has not confirmed" in c.log(node), True)
    c.start(3)
    c.wait_ready()
    for node in c.data_nodes():
        poll("the report to end", lambda: int(metric(c, node, "nodedb_half_applied_groups")) == 0,
             SECONDS)
        two, three = ({int(row[0]) for row in c.execute(node, "SELECT id FROM " + table)}
                      for table in ("two", "three"))
        equal(two, three)
        equal(acknowledged - two, set())


def set_max_branches(c, node, value):
    c.execute(node, "ALTER SYSTEM SET nodedb.max_branches = %d" % value)
    c.restart(node)
    c.wait_ready()


@long_test
def a_replica_without_branches_is_passed_over(c):
    arrange(c)
    set_max_branches(c, 2, 0)
    try:
        c.lead(2, 2)  # the leader is the first choice
        c.execute(1, "INSERT INTO two VALUES (1), (2); INSERT INTO three VALUES (1)")
        c.execute(1, "UPDATE two SET id = 3 WHERE id = 2")
        for level in ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"):
            with c.connect(1) as session:
                session.execute("BEGIN ISOLATION LEVEL " + level)
                equal(session.value("SELECT count(*) FROM two, three"), "2")
                equal(session.value("SELECT sum(id) FROM two"), "4")
                session.execute("COMMIT")
        replicas.move(c, 2, 2, 1)
        equal(c.value(1, "SELECT sum(id) FROM two"), "4")
    finally:
        set_max_branches(c, 2, -1)


@long_test
def pg_upgrade_refuses_a_node_that_lacks_a_group(c):
    arrange(c)
    c.expect_log("lacks data groups")
    c.stop(1)
    server = c.servers[1]
    new = os.path.join(server.dir, "upgraded")
    initdb.make(BIN, cluster.USER, new, None, **cluster.as_postgres())
    done = subprocess.run(
        [os.path.join(BIN, "pg_upgrade"), "--check", "-b", BIN, "-B", BIN, "-d", server.data,
         "-D", new, "-p", str(server.port), "-P", str(server.port), "-U", cluster.USER],
        cwd=server.dir, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        **cluster.as_postgres())
    equal(done.returncode != 0 and "does not have the rows of group 2" in done.stdout, True,
          done.stdout)


main()

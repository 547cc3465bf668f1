#!/usr/bin/env python3
"""With a replication factor, a part that its group cannot apply is discarded alone, and reported.

Node 2 has the only replica of group 2. Its table is renamed there after the branch has changed it.
"""
from harness import Cluster, equal, fails, fixture, long_test, main, needs, poll, setup
import replicas
from scenario import local, metric
from stuck import (discard, mislay, put_back, rename_in_catalog, saved_changes,
                   wait_quarantined, wait_stuck)
from unprepared import unprepared

SECONDS = 90
setup(nodes=3, factor=1, init_options="data_groups => 3", conf=["nodedb.election_timeout = 400"])

COORDINATOR = 1
HOLDER = {2: 2, 3: 3}


def create_tables(c, database=None):
    with c.connect(COORDINATOR, database=database) as session:
        for group in (1, 2, 3):
            session.execute("CREATE TABLE t%d (id int PRIMARY KEY)" % group)
            session.execute("SELECT nodedb.place_table('t%d', %d)" % (group, group))


def commit(c, key, groups, database=None):
    """Return the transaction's ID. With a negative key, group 2 cannot apply its part."""
    with c.connect(COORDINATOR, database=database) as session:
        session.execute("BEGIN")
        transaction = session.value("SELECT nodedb.transaction_id()")
        for group in groups:
            session.execute("INSERT INTO t%d VALUES (%d)" % (group, key))
        if key < 0:
            rename_in_catalog(c, HOLDER[2], "t2", "t2_mislaid", database)
        session.execute("COMMIT")
    return transaction


def discard_part(c, database=None):
    lost = discard(c, HOLDER[2])
    equal([row[1] for row in lost], ["2"])
    equal(saved_changes(c, HOLDER[2], lost[0][6]).count("INSERT public."), 1)
    poll("the skip", lambda: "APPLIES NOTHING" not in local(c, HOLDER[2], "SELECT nodedb.status()"))
    rename_in_catalog(c, HOLDER[2], "t2_mislaid", "t2", database)
    c.wait_ready()


def counts(c, node, key, database=None):
    return [int(c.value(node, "SELECT count(*) FROM t%d WHERE id = %d" % (group, key),
                        database=database)) for group in (1, 2, 3)]


def void_one_part(c, key, database=None):
    transaction = commit(c, key, (1, 2, 3), database)
    discard_part(c, database)
    name = ".".join(transaction.replace("-", ".").split(".")[:3])
    poll("the report", lambda: "HALF APPLIED (%s " % name in
         local(c, HOLDER[2], "SELECT nodedb.status()"), SECONDS)
    poll("the metric", lambda: metric(c, HOLDER[2], "nodedb_half_applied_groups") == 1)
    for node in c.data_nodes():
        equal(counts(c, node, key, database), [1, 0, 1], "node %d" % node)
        poll("the summary", lambda: "that of %s in group 2" % name in
             local(c, node, "SELECT nodedb.status()"))
        error = fails("55000", c.value, node, "SELECT nodedb.transaction_status($1)", transaction)
        equal("part in data group 2 has no effect" in str(error), True, str(error))


def check_writes(c, key, database=None):
    """The coordinator has skipped nothing itself, but its parts must not count as dependent."""
    transaction = commit(c, key, (2, 3), database)
    equal(counts(c, HOLDER[2], key, database), [0, 1, 1])
    equal(c.value(HOLDER[2], "SELECT nodedb.transaction_status($1)", transaction), "committed")


def restart_holder(c):
    c.stop(HOLDER[2])
    c.start(HOLDER[2])
    c.wait_ready()
    replicas.wait_settled(c)


@fixture
def tables(c):
    for group, node in HOLDER.items():
        replicas.place(c, group, [node])
    create_tables(c)


@long_test
def only_the_failing_part_is_voided(c):
    void_one_part(c, -1)
    check_writes(c, 1)
    restart_holder(c)
    check_writes(c, 2)


@long_test
def a_part_waits_for_its_repair(c):
    transaction = commit(c, -4, (1, 2, 3))
    wait_stuck(c, HOLDER[2])
    put_back(c, "t2", HOLDER[2])
    poll("the part", lambda: counts(c, COORDINATOR, -4) == [1, 1, 1], SECONDS)
    equal(c.value(COORDINATOR, "SELECT nodedb.transaction_status($1)", transaction), "committed")


@needs(only_the_failing_part_is_voided)
@long_test
def a_transaction_in_one_group_is_aborted(c):
    transaction = commit(c, -2, (2,))
    discard_part(c)
    poll("the decision", lambda: "voided parts of transactions: 2" in
         local(c, HOLDER[2], "SELECT nodedb.status()"), SECONDS)
    equal(c.value(HOLDER[2], "SELECT nodedb.transaction_status($1)", transaction), "aborted")
    check_writes(c, 3)


@long_test
def the_record_outlives_the_database(c):
    c.execute(COORDINATOR, "CREATE DATABASE other")
    create_tables(c, "other")
    void_one_part(c, -3, "other")
    check_writes(c, 4, "other")
    c.execute(COORDINATOR, "DROP DATABASE other WITH (FORCE)")
    check_writes(c, 5)
    restart_holder(c)
    check_writes(c, 6)


@long_test
def a_client_uses_the_only_replica_that_is_not_stuck(_):
    """Node 1 lacks group 2, whose leader gets stuck while a transaction has changes there."""
    with Cluster(4, init_options="data_groups => 3, replication_factor => 3") as c:
        create_tables(c)
        replicas.wait_settled(c)
        replicas.place(c, 2, [2, 3, 4])
        c.lead(2, 2)
        mislay(c, "t1", 2, 3)
        with c.connect(COORDINATOR) as session:
            session.execute("BEGIN; INSERT INTO t2 VALUES (0)")
            c.execute(COORDINATOR, "INSERT INTO t1 VALUES (1)")
            c.execute(4, "INSERT INTO t2 VALUES (1)")
            equal(session.value("SELECT count(*) FROM t2"), "2")
            session.execute("COMMIT")
            for key in range(2, 30):
                session.execute("INSERT INTO t2 VALUES (%d)" % key)
                session.execute("INSERT INTO t1 VALUES (%d); UPDATE t2 SET id = id" % key)
                equal(session.value("SELECT count(*) FROM t1 JOIN t2 USING (id)"), str(key))
        wait_stuck(c, 2, 3)


@long_test
def a_schema_change_is_voided_whole(c):
    """Both other nodes fail to build the index, so the discard quarantines the coordinator."""
    with unprepared(c, COORDINATOR), c.connect(COORDINATOR) as session:
        session.execute("BEGIN")
        transaction = session.value("SELECT nodedb.transaction_id()")
        session.execute("INSERT INTO t3 VALUES (7); CREATE INDEX ON t1 (id)")
        for node in HOLDER.values():
            rename_in_catalog(c, node, "t1", "t1_mislaid")
        session.execute("COMMIT")
    file = discard(c, HOLDER[2])[0][6]
    wait_quarantined(c, COORDINATOR)
    for node in HOLDER.values():
        rename_in_catalog(c, node, "t1_mislaid", "t1")
        poll("a read", lambda node=node: c.value(node, "SELECT count(*) FROM t1"), SECONDS)
    assert "INSERT public.t3" in saved_changes(c, HOLDER[3], file)
    for node in HOLDER.values():
        equal(c.value(node, "SELECT nodedb.transaction_status($1)", transaction), "aborted")
        equal(counts(c, node, 7), [0, 0, 0])
        equal(metric(c, node, "nodedb_half_applied_groups"), 0)
    c.execute(HOLDER[3], "INSERT INTO t1 VALUES (7); INSERT INTO t2 VALUES (7)")
    equal(counts(c, HOLDER[2], 7), [1, 1, 0])
    c.leave_broken("the coordinator is quarantined")


main()

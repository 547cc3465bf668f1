#!/usr/bin/env python3
"""With a replication factor, a part that its group cannot apply is voided alone, and is reported.

Node 2 has the only replica of group 2. An index function lets a change pass in the branch there,
and then fails in the applier.
"""
from harness import equal, fails, long_test, main, poll, setup
import replicas
from scenario import local, metric

SECONDS = 90
setup(nodes=3, factor=1, init_options="data_groups => 3",
      conf=["nodedb.election_timeout = 400", "nodedb.mend_wait = 1000"])

COORDINATOR = 1
HOLDER = {2: 2, 3: 3}

# This fails for negative values, and only in node 2's appliers.
FUNCTION = """CREATE FUNCTION f(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
    IF i < 0 AND current_setting('port') = '%s' AND EXISTS (SELECT FROM pg_catalog.pg_stat_activity
        WHERE pid = pg_catalog.pg_backend_pid() AND backend_type LIKE 'nodedb applier%%')
    THEN RAISE 'not in the applier'; END IF;
    RETURN i; END $$"""


def create_tables(c, database=None):
    with c.connect(COORDINATOR, database=database) as session:
        session.execute(FUNCTION % c.value(HOLDER[2], "SHOW port"))
        for group in (1, 2, 3):
            session.execute("CREATE TABLE t%d (id int PRIMARY KEY)" % group)
            session.execute("SELECT nodedb.place_table('t%d', %d)" % (group, group))
        session.execute("CREATE INDEX ON t2 (f(id))")


def commit(c, key, groups, database=None):
    """Return the transaction's ID."""
    with c.connect(COORDINATOR, database=database) as session:
        session.execute("BEGIN")
        transaction = session.value("SELECT nodedb.transaction_id()")
        for group in groups:
            session.execute("INSERT INTO t%d VALUES (%d)" % (group, key))
        session.execute("COMMIT")
    return transaction


def counts(c, node, key, database=None):
    return [int(c.value(node, "SELECT count(*) FROM t%d WHERE id = %d" % (group, key),
                        database=database)) for group in (1, 2, 3)]


def void_one_part(c, key, database=None):
    transaction = commit(c, key, (1, 2, 3), database)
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


@long_test
def only_the_failing_part_is_voided(c):
    for group, node in HOLDER.items():
        replicas.place(c, group, [node])
    create_tables(c)
    void_one_part(c, -1)
    check_writes(c, 1)
    restart_holder(c)
    check_writes(c, 2)


@long_test
def a_transaction_in_one_group_is_aborted(c):
    transaction = commit(c, -2, (2,))
    poll("the decision", lambda: "voided parts of transactions: 2" in
         local(c, HOLDER[2], "SELECT nodedb.status()"), SECONDS)
    equal(c.value(HOLDER[2], "SELECT nodedb.transaction_status($1)", transaction), "aborted")
    check_writes(c, 3)


@long_test
def the_record_outlives_the_database(c):
    with c.connect(COORDINATOR) as session:
        session.execute("SET nodedb.scope = server")
        session.execute("CREATE DATABASE other")
    create_tables(c, "other")
    void_one_part(c, -3, "other")
    check_writes(c, 4, "other")
    c.execute(COORDINATOR, "DROP DATABASE other WITH (FORCE)")
    check_writes(c, 5)
    restart_holder(c)
    check_writes(c, 6)


@long_test
def a_schema_change_is_voided_whole(c):
    """Both other nodes fail to build the index, so the coordinator is quarantined."""
    c.execute(COORDINATOR, FUNCTION.replace(" f(", " g(").replace("= '%s'", "<> '%s'") % "0")
    with c.connect(COORDINATOR) as session:
        session.execute("BEGIN")
        transaction = session.value("SELECT nodedb.transaction_id()")
        session.execute("INSERT INTO t3 VALUES (7); CREATE INDEX ON t1 (g(id))")
        session.execute("COMMIT")
    poll("the quarantine", lambda: metric(c, COORDINATOR, "nodedb_member_state") == 3, SECONDS)
    for node in HOLDER.values():
        equal(c.value(node, "SELECT nodedb.transaction_status($1)", transaction), "aborted")
        equal(counts(c, node, 7), [0, 0, 0])
        equal(metric(c, node, "nodedb_half_applied_groups"), 0)
    c.execute(HOLDER[3], "INSERT INTO t1 VALUES (7); INSERT INTO t2 VALUES (7)")
    equal(counts(c, HOLDER[2], 7), [1, 1, 0])


main()

#!/usr/bin/env python3
"""No part of a voided multi-group transaction or a voided schema change remains.

As in 072_stranger.py, a function differs between nodes. Here the client's node is in the minority.
"""
from harness import equal, fails, long_test, main, poll, setup, test
from scenario import dump, local, metric

SECONDS = 60
setup(nodes=4, init_options="data_groups => 3",
      conf=["nodedb.election_timeout = 400", "nodedb.mend_wait = 1000"])

FUNCTION = "CREATE OR REPLACE FUNCTION %s(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT %s'"


def differs(c, function, origin, *nodes):
    """All nodes have it, and on these it gives one value for everything."""
    c.execute(origin, FUNCTION % (function, "$1"))
    for node in nodes:
        c.value(node, "SELECT count(*) FROM one")       # it has the function
        with c.connect(node, consistency="local") as session:
            session.execute("SET nodedb.replicate_ddl = off")
            session.execute(FUNCTION % (function, "0"))


def quarantined(c, node):
    return metric(c, node, "nodedb_member_state") == 3


def outcome(c, node, transaction):
    return c.value(node, "SELECT nodedb.transaction_status('%s')" % transaction)


def commit(session, *commands):
    """The transaction's id."""
    session.execute("BEGIN")
    transaction = session.value("SELECT nodedb.transaction_id()")
    for command in commands:
        session.execute(command)
    session.execute("COMMIT")
    return transaction


@test
def a_transaction_over_several_groups_is_struck_whole(c):
    """Only its part in group 2 cannot be applied."""
    for group, table in enumerate(("one", "two", "three"), 1):
        c.execute(1, "CREATE TABLE %s (id int PRIMARY KEY, x int)" % table)
        c.execute(1, "SELECT nodedb.place_table('%s', %d)" % (table, group))
    differs(c, "f", 1, 2, 3, 4)
    c.execute(1, "CREATE UNIQUE INDEX ON two (f(id))")
    c.execute(1, "INSERT INTO one VALUES (1); INSERT INTO two VALUES (1)")
    with c.connect(1) as client:
        struck = commit(client, "INSERT INTO one VALUES (2)", "INSERT INTO two VALUES (2)",
                        "INSERT INTO three VALUES (2)")
        # built on what only this node has
        built = commit(client, "INSERT INTO one SELECT max(id) + 1 FROM one",
                       "INSERT INTO three SELECT max(id) + 1 FROM three")
        poll("quarantine of node 1", lambda: quarantined(c, 1), SECONDS)
        fails("55000", client.execute, "SELECT * FROM three")
    for node in (2, 3, 4):
        equal(quarantined(c, node), False, "node %d" % node)
        for transaction in (struck, built):
            equal(outcome(c, node, transaction), "aborted", "node %d" % node)
        rows = "SELECT count(*) || ' ' || max(id) FROM "
        equal([c.value(node, rows + table) for table in ("one", "two")], ["1 1", "1 1"])
        equal(c.value(node, "SELECT count(*) FROM three"), "0")
    # over the same groups, and the same keys
    c.execute(3, "INSERT INTO one VALUES (2); INSERT INTO three VALUES (2)")
    equal(c.value(4, "SELECT count(*) FROM one JOIN three USING (id)"), "1")


@long_test
def a_schema_change_is_struck_with_its_rows(c):
    """The index is unique on node 2 alone; what the transaction did besides goes with it."""
    differs(c, "g", 2, 3, 4)
    c.execute(2, "CREATE TABLE wide (id int PRIMARY KEY, x int)")
    c.execute(2, "INSERT INTO wide VALUES (1), (2)")
    before = dump(c, 3)
    with c.connect(2) as client:
        struck = commit(client, "CREATE TABLE beside (id int)", "INSERT INTO beside VALUES (1)",
                        "CREATE UNIQUE INDEX ON wide (g(id))", "INSERT INTO three VALUES (9)")
    poll("quarantine of node 2", lambda: quarantined(c, 2), SECONDS)
    told = local(c, 2, "SELECT nodedb.status()")
    equal("QUARANTINED" in told and "wide_g_idx" in told, True, told)
    for node in (3, 4):
        equal(quarantined(c, node), False, "node %d" % node)
        equal(outcome(c, node, struck), "aborted", "node %d" % node)
        equal(dump(c, node), before, "schema of node %d" % node)
        equal(c.value(node, "SELECT count(*) FROM three WHERE id = 9"), "0")


main()

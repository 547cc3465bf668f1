#!/usr/bin/env python3
"""No part of a discarded multi-group transaction or schema change remains, and all are saved."""
from harness import equal, fails, long_test, main, needs, poll, setup, test
from scenario import dump, metric
from stuck import (discard, mislay, rename_in_catalog, saved_changes, status,
                   wait_quarantined)
from unprepared import unprepared

setup(nodes=4, init_options="data_groups => 3", conf=["nodedb.election_timeout = 400"])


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
def a_transaction_over_several_groups_is_discarded_whole(c):
    """Only its part in group 2 cannot be applied."""
    for group, table in enumerate(("one", "two", "three"), 1):
        c.execute(1, "CREATE TABLE %s (id int PRIMARY KEY, x int)" % table)
        c.execute(1, "SELECT nodedb.place_table('%s', %d)" % (table, group))
    c.execute(1, "INSERT INTO one VALUES (1); INSERT INTO two VALUES (1)")
    mislay(c, "two", 2, 3, 4)
    with c.connect(1) as client:
        voided = commit(client, "INSERT INTO one VALUES (2)", "INSERT INTO two VALUES (2)",
                        "INSERT INTO three VALUES (2)")
        # built on what only this node has
        built = commit(client, "INSERT INTO one SELECT max(id) + 1 FROM one",
                       "INSERT INTO three SELECT max(id) + 1 FROM three")
        lost = discard(c, 2)
        equal([(row[1], row[3]) for row in lost],
              [("1", "f"), ("2", "f"), ("3", "f"), ("1", "t"), ("3", "t")])
        wait_quarantined(c, 1)
        fails("55000", client.execute, "SELECT * FROM three")
    for node in (2, 3, 4):
        poll("node %d to continue" % node, lambda node=node: c.value(node, "SELECT 1 FROM one"))
        rename_in_catalog(c, node, "two_mislaid", "two")
        equal(saved_changes(c, node, lost[0][6]).count("INSERT public."), 5)
        equal(quarantined(c, node), False, "node %d" % node)
        for transaction in (voided, built):
            equal(outcome(c, node, transaction), "aborted", "node %d" % node)
        rows = "SELECT count(*) || ' ' || max(id) FROM "
        equal([c.value(node, rows + table) for table in ("one", "two")], ["1 1", "1 1"])
        equal(c.value(node, "SELECT count(*) FROM three"), "0")
    # over the same groups, and the same keys
    c.execute(3, "INSERT INTO one VALUES (2); INSERT INTO three VALUES (2)")
    equal(c.value(4, "SELECT count(*) FROM one JOIN three USING (id)"), "1")
    c.leave_broken("node 1 has applied the discarded transactions, and is quarantined")


@needs(a_transaction_over_several_groups_is_discarded_whole)
@long_test
def a_schema_change_is_discarded_with_its_rows(c):
    """Only node 2 can alter the table."""
    c.execute(2, "CREATE TABLE wide (id int PRIMARY KEY, x int)")
    for node in (3, 4):
        c.value(node, "SELECT count(*) FROM wide")
    before = dump(c, 3)
    for node in (3, 4):
        rename_in_catalog(c, node, "wide", "mislaid")
    with unprepared(c, 2), c.connect(2) as client:
        voided = commit(client, "CREATE TABLE beside (id int)", "INSERT INTO beside VALUES (1)",
                        "ALTER TABLE wide ALTER x TYPE real", "INSERT INTO three VALUES (9)")
        client.execute("INSERT INTO wide VALUES (1, 2)")
    saved = saved_changes(c, 3, discard(c, 3)[0][6])
    assert "ALTER TABLE wide ALTER x TYPE real\n" in saved and "$2 = \\x00000040" in saved, saved
    wait_quarantined(c, 2)
    assert "wide" in status(c, 2), status(c, 2)
    for node in (3, 4):
        poll("node %d to continue" % node, lambda node=node: c.value(node, "SELECT 1 FROM one"))
        rename_in_catalog(c, node, "mislaid", "wide")
        equal(quarantined(c, node), False, "node %d" % node)
        equal(outcome(c, node, voided), "aborted", "node %d" % node)
        equal(dump(c, node), before, "schema of node %d" % node)
        equal(c.value(node, "SELECT count(*) FROM three WHERE id = 9"), "0")
    c.leave_broken("nodes 1 and 2 are quarantined")


main()

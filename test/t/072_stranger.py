#!/usr/bin/env python3
"""One diverged node never stops the others. An entry that a majority cannot apply is voided.

The diverged node has the same libraries and settings as the others, so no comparison detects it. It
differs only in one function that an index calls.
"""
import re

from harness import equal, fails, main, poll, setup, test
from scenario import local, metric

SECONDS = 60
setup(nodes=3, conf=["nodedb.election_timeout = 400", "nodedb.mend_wait = 1000"])

SAME = "CREATE OR REPLACE FUNCTION %s(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'"
OTHER = "CREATE OR REPLACE FUNCTION %s(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 0'"


def here(c, node, *commands):
    """Commands for this node alone."""
    with c.connect(node, consistency="local") as session:
        session.execute("SET nodedb.replicate_ddl = off")
        for command in commands:
            session.execute(command)


def quarantined(c, node):
    return metric(c, node, "nodedb_member_state") == 3


def table(c, name, function):
    c.execute(2, SAME % function)
    c.execute(2, "CREATE TABLE %s (id int PRIMARY KEY, x int)" % name)
    c.execute(2, "CREATE UNIQUE INDEX ON %s (%s(id))" % (name, function))


def rows(c, node, name):
    return c.value(node, "SELECT string_agg(id::text, ' ' ORDER BY id) FROM %s" % name)


@test
def what_most_nodes_cannot_apply_has_no_effect(c):
    table(c, "most", "f")
    for node in (2, 3):
        here(c, node, OTHER % "f")
    c.execute(1, "INSERT INTO most VALUES (1)")
    equal(rows(c, 3, "most"), "1")
    with c.connect(1) as client:
        client.execute("BEGIN")
        transaction = client.value("SELECT nodedb.transaction_id()")
        client.execute("INSERT INTO most VALUES (2)")
        client.execute("COMMIT")
        # built on it: it reads what only this node has
        client.execute("INSERT INTO most SELECT max(id) + 1 FROM most")
        poll("quarantine of node 1", lambda: quarantined(c, 1), SECONDS)
        error = fails("55000", client.execute, "SELECT * FROM most")
        equal("nodedb.status()" in (error.hint or ""), True, "clients are told where to look")
    status = local(c, 1, "SELECT nodedb.status()")
    told = re.search(r"QUARANTINED.*entry \d+ of group 1.*node 1.*most_f_idx", status)
    equal(bool(told), True, status)
    for node in (2, 3):
        equal(quarantined(c, node), False, "node %d" % node)
        equal(rows(c, node, "most"), "1", "node %d" % node)
        outcome = c.value(node, "SELECT nodedb.transaction_status('%s')" % transaction)
        equal(outcome, "aborted", "node %d" % node)


@test
def who_comes_later_passes_over_it_too(c):
    """A node that joins later skips the voided entry, although it could now apply it."""
    for node in (2, 3):
        here(c, node, SAME % "f", "REINDEX TABLE most")
    c.restart(1)
    poll("quarantine of node 1", lambda: quarantined(c, 1), SECONDS)
    node = c.add()
    c.execute(2, "INSERT INTO most VALUES (2), (3)")
    for i in (2, 3, node):
        equal(rows(c, i, "most"), "1 2 3", "node %d" % i)


@test
def a_node_that_is_alone_is_the_stranger(c):
    """Node 1 is quarantined, so half of the voters decide: what was committed stands."""
    table(c, "alone", "g")
    here(c, 4, OTHER % "g")
    c.execute(2, "INSERT INTO alone VALUES (1), (2)")
    poll("quarantine of node 4", lambda: quarantined(c, 4), SECONDS)
    for node in (2, 3):
        equal(rows(c, node, "alone"), "1 2", "node %d" % node)
        equal(quarantined(c, node), False, "node %d" % node)


main()

#!/usr/bin/env python3
"""Row locks hold in tables without a primary key, and a row that moves is not taken for deleted.

Heap carries a KEY SHARE lock over to new versions of a row, so the certification key and the lock
record must name the row by something that an update does not change. The sessions in these tests
do not wait for other nodes: the certifier and the applier alone must keep the data correct.
"""
import itertools
import os
import signal
import subprocess

from harness import equal, fails, fixture, long_test, main, poll, same_everywhere, setup, test
from harness import skip
from cluster import BIN
from postgres import has_icu
from scenario import Session, local, make, release, stopped
from workers import stop_when_idle

setup(nodes=3, conf=["nodedb.advisory_locks = local", "nodedb.debug_skip_locks = 100"])

# Tables in which a foreign key references "code", although no usable primary key names the rows.
PARENTS = {
    "plain": "(code int UNIQUE, other int, n int)",
    "first_is_null": "(code int UNIQUE, other int, n int, a int UNIQUE)",
    "two_values": "(code int UNIQUE, other int CONSTRAINT a_first UNIQUE, n int)",
    "identity_full": "(code int UNIQUE, other int, n int); ALTER TABLE {} REPLICA IDENTITY FULL",
    "identity_none": "(code int UNIQUE, other int, n int); ALTER TABLE {} REPLICA IDENTITY NOTHING",
    "identity_index": "(code int UNIQUE, other int NOT NULL CONSTRAINT identity UNIQUE, n int);"
                      "ALTER TABLE {} REPLICA IDENTITY USING INDEX identity",
    "deferrable_key": "(other int PRIMARY KEY DEFERRABLE, code int UNIQUE, n int)",
    "included": "(code int, other int, n int, UNIQUE (code) INCLUDE (n))",
    "partitioned": "(code int UNIQUE, other int, n int) PARTITION BY RANGE (code);"
                   "CREATE TABLE partitioned_all PARTITION OF {} DEFAULT",
    "unhashable": "(code money UNIQUE, other int, n int)",
}
UPDATES = (
    "UPDATE {0} SET n = n + 1 WHERE code = '{1}'",
    "MERGE INTO {0} USING (SELECT) s ON code = '{1}' WHEN MATCHED THEN UPDATE SET n = n + 1",
)
# Tables whose rows have no value that a foreign key could reference.
UNNAMED = {
    "no_index": "(code int, n int)",
    "null_value": "(code int, n int, a int UNIQUE)",
    "deferred": "(code int, n int, a serial PRIMARY KEY DEFERRABLE)",
    "expression": "(code int, n int, a serial); CREATE UNIQUE INDEX ON {} ((a + n * 1000))",
}
codes = itertools.count(1)


def add_parent(c, table):
    code = next(codes)
    make(c, "INSERT INTO %s (code, other, n) VALUES ('%d', %d, 0)" % (table, code, code))
    return code


def add_child(session, table, code):
    session.execute("BEGIN; INSERT INTO %s_child VALUES ('%d')" % (table, code))


def wait_until_blocked(c, session):
    poll("the session waits for a lock", lambda: local(
        c, session.node, "SELECT count(*) FROM pg_locks WHERE pid = $1 AND NOT granted",
        session.pid) == "1")


def commit_concurrently(c, first, second):
    """Both sample their base before either is in the log. Returns both outcomes."""
    for session in first, second:
        session.execute("SET LOCAL nodedb.stop_at = 'before-propose'")
        session.start("COMMIT")
        stopped(c, session.node, "before-propose", session.pid)
    outcomes = []
    for session in first, second:
        release(c, session.node, "before-propose")
        outcomes.append(session.end())
    return outcomes


@fixture
def tables(c):
    for table, definition in {**PARENTS, **UNNAMED}.items():
        make(c, "CREATE TABLE %s %s" % (table, definition.format(table)))
    for table in PARENTS:
        make(c, "CREATE TABLE %s_child (code %s REFERENCES %s (code) ON DELETE CASCADE)"
             % (table, "money" if table == "unhashable" else "int", table))
    make(c, "CREATE TABLE note (code int)")


@test
def moved_row_is_not_skipped(c):
    make(c, "CREATE FUNCTION gate() RETURNS bool LANGUAGE plpgsql AS "
            "'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN true; END'")
    for table, key in ("task", ""), ("keyed_task", ", PRIMARY KEY (id, done)"):
        make(c, "CREATE TABLE {0} (id int, done bool, n int {1}) PARTITION BY LIST (done);"
                "CREATE TABLE {0}_open PARTITION OF {0} FOR VALUES IN (false);"
                "CREATE TABLE {0}_done PARTITION OF {0} FOR VALUES IN (true);"
                "INSERT INTO {0} VALUES (1, false, 0)".format(table, key))
        for statement in ("UPDATE {} SET n = n + 1 WHERE gate()", "DELETE FROM {} WHERE gate()",
                          "SELECT FROM {} WHERE gate() FOR UPDATE",
                          "MERGE INTO {} USING (SELECT) s ON id = 1 "
                          "WHEN MATCHED AND gate() THEN DELETE"):
            with Session(c, 2) as gate, Session(c, 2) as late:
                gate.execute("BEGIN; SELECT gate()")
                late.execute("BEGIN")
                late.start(statement.format(table))
                wait_until_blocked(c, late)
                make(c, "UPDATE %s SET done = NOT done" % table)
                gate.execute("COMMIT")
                equal(late.end(), "40001", statement)
        same_everywhere(c, table)


@test
def parent_is_not_removed_under_a_new_child(c):
    removals = ("DELETE FROM {0} WHERE code = '{1}'",
                "UPDATE {0} SET code = '-{1}' WHERE code = '{1}'")
    for table, removal, child_first in itertools.product(PARENTS, removals, (True, False)):
        code = add_parent(c, table)
        with Session(c, 1) as child, Session(c, 2) as parent:
            add_child(child, table, code)
            parent.execute(("BEGIN; %s; %s" % (UPDATES[0], removal)).format(table, code))
            order = (child, parent) if child_first else (parent, child)
            equal(commit_concurrently(c, *order), ["ok", "40001"], table + ": " + removal)
        same_everywhere(c, table, table + "_child")


@long_test
def lock_of_a_child_survives_an_update_of_its_parent(c):
    for table, update, node in itertools.product(PARENTS, UPDATES, (1, 2)):
        code = add_parent(c, table)
        with Session(c, 1) as child:
            add_child(child, table, code)
            c.execute(node, update.format(table, code))
            c.wait_caught_up()
            child.execute("COMMIT")
        equal(c.value(3, "SELECT n FROM %s JOIN %s_child USING (code) WHERE code = '%d'"
                      % (table, table, code)), "1", table)
        same_everywhere(c, table, table + "_child")


@test
def open_update_survives_a_child_from_another_node(c):
    for table in sorted(PARENTS.keys() - {"unhashable"}):
        code = add_parent(c, table)
        with Session(c, 1) as child, Session(c, 2) as parent:
            parent.execute("BEGIN; " + UPDATES[0].format(table, code))
            add_child(child, table, code)
            child.execute("COMMIT")
            c.wait_caught_up()
            parent.execute("COMMIT")
        same_everywhere(c, table, table + "_child")


@test
def change_of_any_unique_column_conflicts_with_the_lock(c):
    for table, change in ("two_values", "other = NULL"), ("first_is_null", "a = code"):
        code = add_parent(c, table)
        with Session(c, 1) as child, Session(c, 2) as parent:
            add_child(child, table, code)
            parent.execute("BEGIN; " + UPDATES[0].format(table, code))
            parent.execute("UPDATE %s SET %s WHERE code = %d" % (table, change, code))
            equal(commit_concurrently(c, parent, child), ["ok", "40001"], table)
        same_everywhere(c, table, table + "_child")


@test
def lock_follows_an_update_that_overtook_it(c):
    """Heap loses a KEY SHARE lock if the update that it waited for aborts and another one begins
    before the waiter runs again (capture/lock_chain.c). Tables with a primary key are affected too.
    """
    for table, deletes in itertools.product(("plain", "identity_index"), (True, False)):
        code = add_parent(c, table)
        update = UPDATES[0].format(table, code)
        delete = "DELETE FROM %s WHERE code = %d" % (table, code)
        with Session(c, 1) as first, Session(c, 1) as child, Session(c, 1) as second:
            first.execute("BEGIN; %s; %s" % (update, delete))
            child.start("BEGIN; INSERT INTO %s_child VALUES (%d)" % (table, code))
            wait_until_blocked(c, child)
            stop_when_idle(child.pid)
            try:
                first.execute("ROLLBACK")
                second.execute(update + "; " + delete if deletes else update)
            finally:
                os.kill(child.pid, signal.SIGCONT)
            equal(child.end() in (("40001", "23503") if deletes else ("ok",)), True, table)
            if not deletes:
                second.start(delete)
                wait_until_blocked(c, second)
                child.execute("COMMIT")
                equal(second.end(), "ok")
        same_everywhere(c, table, table + "_child")


def add_twins(c, table):
    """Two rows, which are identical where the table allows it. Returns their lock statement."""
    code = next(codes)
    make(c, "INSERT INTO %s (code, n) VALUES (%d, 0), (%d, 0)" % (table, code, code))
    return code, ("INSERT INTO note SELECT code FROM (SELECT code FROM %s WHERE code = %d "
                  "FOR KEY SHARE) locked" % (table, code))


@test
def update_waits_for_the_lock_of_a_row_without_a_unique_value(c):
    for table in UNNAMED:
        code, lock = add_twins(c, table)
        with Session(c, 1) as holder, Session(c, 1) as writer:
            holder.execute("BEGIN; " + lock)
            writer.start(UPDATES[0].format(table, code))
            wait_until_blocked(c, writer)
            holder.execute("COMMIT")
            equal(writer.end(), "ok")
        same_everywhere(c, table, "note")


@test
def row_without_a_unique_value_is_locked_in_its_newest_version(c):
    for table in UNNAMED:
        code, lock = add_twins(c, table)
        with Session(c, 1) as holder, Session(c, 1) as writer:
            holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM " + table)
            c.execute(2, UPDATES[0].format(table, code))
            writer.execute("BEGIN; " + UPDATES[0].format(table, code))
            holder.start(lock)
            wait_until_blocked(c, holder)
            writer.execute("COMMIT")
            equal(holder.end(), "ok")
            holder.execute("COMMIT")
        equal(c.value(3, "SELECT count(*) FROM note WHERE code = $1", code), "2")
        same_everywhere(c, table, "note")


@test
def update_on_another_node_conflicts_with_such_a_lock(c):
    for table in UNNAMED:
        code, lock = add_twins(c, table)
        with Session(c, 1) as holder, Session(c, 2) as writer:
            holder.execute("BEGIN; " + lock)
            writer.execute("BEGIN; " + UPDATES[0].format(table, code))
            equal(commit_concurrently(c, writer, holder), ["ok", "40001"], table)
            holder.execute("BEGIN; " + lock)
            writer.execute(UPDATES[0].format(table, code))
            c.wait_caught_up()
            fails("40001", holder.execute, "COMMIT")
        same_everywhere(c, table, "note")


@test
def index_is_created_while_a_row_is_locked(c):
    """The new index sorts first, so it names the row from then on."""
    make(c, "CREATE TABLE late (code int CONSTRAINT late_z UNIQUE, other int, n int)",
         "CREATE TABLE late_child (code int REFERENCES late (code))")
    code = add_parent(c, "late")
    with Session(c, 1) as child:
        add_child(child, "late", code)
        make(c, "CREATE UNIQUE INDEX late_a ON late (other)", UPDATES[0].format("late", code))
        equal(child.start("COMMIT").end() in ("ok", "40001"), True)
    same_everywhere(c, "late", "late_child")


@test
def values_that_only_a_collation_makes_equal_conflict(c):
    if not has_icu():
        skip("this PostgreSQL has no ICU")
    make(c, "CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level1',"
            " deterministic = false)", "CREATE TABLE named (k name COLLATE blind UNIQUE)")
    make(c, "CREATE TABLE nested (k named[] UNIQUE)")
    for insert in "named VALUES ('%s')", "nested VALUES ('{(%s)}')":
        with Session(c, 1) as first, Session(c, 2) as second:
            for session, name in (first, "a"), (second, "A"):
                session.execute("BEGIN; INSERT INTO " + insert % name)
            equal(commit_concurrently(c, first, second), ["ok", "40001"])


@test
def logdump_shows_the_records(c):
    make(c, "CREATE TABLE shown (code text UNIQUE, note text) PARTITION BY LIST (code)",
         "CREATE TABLE shown_a PARTITION OF shown FOR VALUES IN ('a')",
         "CREATE TABLE shown_b PARTITION OF shown DEFAULT", "INSERT INTO shown VALUES ('a', 'x')",
         "UPDATE shown SET code = 'b'; SELECT FROM shown FOR KEY SHARE")
    directory = os.path.join(c.value(2, "SHOW data_directory"), "nodedb")
    text = subprocess.run([os.path.join(BIN, "nodedb_logdump"), "--rows", directory],
                          stdout=subprocess.PIPE, text=True).stdout
    for record in ("MOVE FROM public.shown_a: row (1='a' 2='x')",
                   "LOCK public.shown_b: FOR KEY SHARE unique (1='b' 2=(unchanged))"):
        equal(record in text, True, record)


main()

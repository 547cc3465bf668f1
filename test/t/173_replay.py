#!/usr/bin/env python3
"""The applier skips the row locks and lookups that it does not need, and no others."""
from harness import equal, fails, fixture, main, poll, same_everywhere, setup, test
from scenario import SECONDS, local, make

# Without cluster locks, only the applier's locks keep the nodes' transactions apart.
setup(nodes=2, conf=["nodedb.debug_skip_locks = 100"])

UPDATE = "UPDATE item SET n = n + 1 WHERE id = 1"


def lock(mode, table="item", key=1):
    return "SELECT FROM %s WHERE id = %d FOR %s" % (table, key, mode)


def commit(c, *statements):
    c.execute(1, ";".join([*statements, "INSERT INTO note VALUES (1)"]))
    c.wait_caught_up()


def expect_abort(c, held, *statements):
    """A transaction of node 2 holds a lock that only the last statement conflicts with."""
    with c.connect(2, timeout=SECONDS) as session:
        session.execute("BEGIN; INSERT INTO note VALUES (2)")
        session.execute(held)
        commit(c, *statements)
        fails("40001", session.execute, "COMMIT")


@fixture
def tables(c):
    make(c, "CREATE TABLE item (id int PRIMARY KEY, n int)",
         "CREATE TABLE other (id int PRIMARY KEY, n int)", "CREATE TABLE note (n int)",
         "INSERT INTO item VALUES (1, 0), (2, 0); INSERT INTO other VALUES (1, 0)")


@test
def a_stronger_lock_is_still_taken(c):
    expect_abort(c, lock("KEY SHARE"), lock("KEY SHARE"), lock("UPDATE"))
    expect_abort(c, lock("KEY SHARE"), lock("NO KEY UPDATE"), lock("UPDATE"))
    expect_abort(c, lock("SHARE"), lock("SHARE"), lock("NO KEY UPDATE"))
    expect_abort(c, lock("NO KEY UPDATE"), lock("KEY SHARE"), lock("SHARE"))


@test
def a_lock_covers_only_its_row_and_transaction(c):
    expect_abort(c, lock("KEY SHARE", key=2), lock("UPDATE"), lock("UPDATE", key=2))
    expect_abort(c, lock("KEY SHARE", "other"), lock("UPDATE"), lock("UPDATE", "other"))
    commit(c, lock("UPDATE"))
    expect_abort(c, lock("KEY SHARE"), lock("UPDATE"))


@test
def a_row_is_followed_through_changes_of_its_key(c):
    commit(c, UPDATE, "UPDATE item SET id = 3 WHERE id = 1", "UPDATE item SET id = 1 WHERE id = 2",
           UPDATE, UPDATE, "DELETE FROM item WHERE id = 1", "INSERT INTO item VALUES (1, 10)",
           lock("UPDATE"), UPDATE, "ALTER TABLE item ALTER n TYPE bigint", UPDATE)
    equal(local(c, 2, "SELECT string_agg(id || ':' || n, ' ' ORDER BY id) FROM item"), "1:12 3:1")
    same_everywhere(c, "item")


@test
def a_row_is_looked_up_once(c):
    make(c, "CREATE TABLE stock (id int PRIMARY KEY, n int)", "INSERT INTO stock VALUES (1, 0)")
    commit(c, lock("UPDATE", "stock"), *["UPDATE stock SET n = n + 1", lock("UPDATE", "stock")] * 5)

    def read_scans():
        commit(c)   # an applier reports its statistics when it wakes up
        return local(c, 2, "SELECT idx_scan FROM pg_stat_user_tables "
                     "WHERE relname = 'stock' AND n_tup_upd = 5 AND idx_scan > 0")
    equal(poll("the applier's statistics", read_scans, SECONDS), "1")


main()

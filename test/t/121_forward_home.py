#!/usr/bin/env python3
"""A transaction that runs on another node comes home with its changes (src/pg/branch/home.c)."""
import random
import threading

from harness import Error, equal, fails, main, poll, same_everywhere, setup, test
from scenario import Session, local, make, release, stopped

HOME, THERE, OTHER = 1, 2, 3
ROUNDS = 40

setup(nodes=3, conf=["nodedb.max_branches = 16", "nodedb.forward = on",
                     "nodedb.statement_retries = 0", "deadlock_timeout = 200"])


def open_branches(c):
    return int(local(c, THERE, "SELECT count(*) FROM pg_stat_activity WHERE xact_start IS NOT NULL"
                               " AND backend_type = 'nodedb branch'"))


def begin(c, s, *statements):
    """These run there."""
    poll("earlier branches to end", lambda: open_branches(c) == 0)
    for sql in ("BEGIN", *statements):
        s.execute(sql)
    equal(open_branches(c), 1, "it does not run there")


def session(c):
    return Session(c, HOME, "CREATE TEMP TABLE mine AS SELECT 1 AS id")


def comes_home(s):
    return s.value("SELECT n FROM t JOIN mine USING (id)")


@test
def tables_are_made(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL DEFAULT 0, note text)",
         "INSERT INTO t SELECT i FROM generate_series(1, 20) i",
         "CREATE TABLE bag (n int)", "CREATE TABLE fired (what text)",
         "CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO fired "
         "VALUES (TG_OP); PERFORM pg_notify('fired', TG_OP); RETURN NULL; END $$",
         "CREATE TRIGGER fires AFTER INSERT OR DELETE ON bag FOR EACH ROW EXECUTE FUNCTION fires()",
         "CREATE TABLE child (id int UNIQUE DEFERRABLE INITIALLY DEFERRED,"
         " parent int REFERENCES t DEFERRABLE INITIALLY DEFERRED)")
    c.lead(1, THERE)


@test
def every_kind_of_change_comes_along(c):
    with session(c) as s, c.connect(OTHER) as listener:
        listener.execute("LISTEN fired")
        begin(c, s, "UPDATE t SET n = 5 WHERE id = 1", "DELETE FROM t WHERE id = 20",
              "UPDATE t SET id = 119 WHERE id = 19", "INSERT INTO bag VALUES (1), (1), (2)",
              "DELETE FROM bag WHERE n = 2",
              "INSERT INTO t SELECT i, i, md5(i::text) FROM generate_series(1000, 9000) i",
              "UPDATE t SET note = (SELECT string_agg(note, '') FROM t) WHERE id = 2")
        equal(comes_home(s), "5")
        poll("the branch to let go", lambda: open_branches(c) == 0)
        s.execute("UPDATE t SET n = n + 1 WHERE id <= 2; COMMIT")
        equal(c.execute(OTHER, "SELECT id, n, length(note) FROM t WHERE id IN (1, 2, 19, 20, 119) "
                               "ORDER BY 1"),
              [("1", "6", None), ("2", "1", str(32 * 8001)), ("119", "0", None)])
        equal(c.value(OTHER, "SELECT string_agg(what, ' ' ORDER BY what) FROM fired"),
              "DELETE INSERT INSERT INSERT", "a trigger fires once")
        told = []
        poll("notifications", lambda: listener.execute("SELECT") and (
            told.extend(listener.notifications()) or len(told) > 1))
        equal(told, [("fired", "INSERT"), ("fired", "DELETE")])
        begin(c, s, "DELETE FROM t WHERE id >= 1000")  # the next one goes there again
        s.execute("COMMIT")
    same_everywhere(c, "t", "bag", "fired")


@test
def what_runs_only_here_sees_the_changes(c):
    for n, sql in enumerate((
            "DECLARE rows CURSOR FOR SELECT n FROM t WHERE id = 3; FETCH ALL rows",
            "CREATE TABLE made AS SELECT n FROM t WHERE id = 3; TABLE made",
            "ALTER TABLE t ADD CHECK (id <> 3 OR n >= 102); SELECT n FROM t WHERE id = 3",
            "PREPARE one AS SELECT n FROM t WHERE id = 3; EXECUTE one",
            "SELECT n FROM t WHERE id = 3 AND pg_backend_pid() > 0",
            "DO 'BEGIN UPDATE t SET note = n WHERE id = 3; END'; SELECT note FROM t WHERE id = 3",
            "LOCK t; ANALYZE t; TRUNCATE bag; SELECT n FROM t WHERE id = 3"), 100):
        with session(c) as s:
            begin(c, s, "UPDATE t SET n = %d WHERE id = 3" % n)
            equal(s.execute(sql), [(str(n),)], sql)
            s.execute("COMMIT")
    with session(c) as s:
        begin(c, s, "UPDATE t SET n = 200 WHERE id = 3")
        s.connection.call(int(s.value("SELECT 'nodedb.lo_creat'::regproc::oid")), 0)
        s.execute("COMMIT")
    equal(c.value(OTHER, "SELECT n FROM t WHERE id = 3"), "200")
    same_everywhere(c, "t", "bag", "made")


@test
def rollback_to_a_savepoint_keeps_what_came_before(c):
    with session(c) as s:
        begin(c, s, "UPDATE t SET n = 10 WHERE id = 1", "SAVEPOINT a",
              "UPDATE t SET n = n + 1 WHERE id = 1", "SAVEPOINT b")
        equal(comes_home(s), "11")
        s.execute("UPDATE t SET n = 0 WHERE id = 1; ROLLBACK TO b")
        equal(s.value("SELECT n FROM t WHERE id = 1"), "11")
        fails("42P07", s.execute, "CREATE TABLE t ()")
        s.execute("ROLLBACK TO b")
        equal(comes_home(s), "11")
        s.execute("RELEASE b; ROLLBACK TO a; COMMIT")
        equal(c.value(OTHER, "SELECT n FROM t WHERE id = 1"), "10")
        begin(c, s, "UPDATE t SET n = 20 WHERE id = 1", "SAVEPOINT a", "SAVEPOINT b")
        equal(comes_home(s), "20")
        s.execute("UPDATE t SET n = n + 1 WHERE id = 1; COMMIT")
        equal(c.value(OTHER, "SELECT n FROM t WHERE id = 1"), "21")


@test
def branch_that_was_left_gives_way(c):
    """Its origin may wait for who waits for it. A rollback that needs it fails then."""
    with session(c) as s, Session(c, THERE) as other:
        begin(c, s, "UPDATE t SET n = 30 WHERE id = 1", "SAVEPOINT a")
        equal(comes_home(s), "30")
        equal(other.start("SELECT FROM t WHERE id = 1 FOR UPDATE").end(20), "ok")
        s.execute("ROLLBACK TO a")
        fails("40001", s.execute, "COMMIT")
    equal(c.value(OTHER, "SELECT n FROM t WHERE id = 1"), "21")


@test
def deferred_checks_are_made_at_commit(c):
    c.execute(1, "INSERT INTO child VALUES (1, 5)")
    for wrong, code, mend in (
            ("INSERT INTO child VALUES (2, 50)", "23503", "INSERT INTO t VALUES (50)"),
            ("UPDATE child SET parent = 51 WHERE id = 2", "23503", "INSERT INTO t VALUES (51)"),
            ("DELETE FROM t WHERE id = 5", "23503", "UPDATE child SET parent = 6 WHERE id = 1"),
            ("INSERT INTO child VALUES (2, 7)", "23505", "DELETE FROM child WHERE parent = 51")):
        with session(c) as s:
            begin(c, s, wrong)
            comes_home(s)
            fails(code, s.execute, "COMMIT")
            begin(c, s, wrong)
            comes_home(s)
            s.execute(mend + "; COMMIT")
    with session(c) as s:
        begin(c, s, "INSERT INTO child VALUES (3, 7)")
        fails("55006", s.execute, "ALTER TABLE child ADD later int")
        s.execute("ROLLBACK")
        begin(c, s, "INSERT INTO child VALUES (3, 7)",  # as Django's migrations do it
              "SET CONSTRAINTS ALL IMMEDIATE", "SET CONSTRAINTS ALL DEFERRED")
        s.execute("ALTER TABLE child ADD later int; COMMIT")
    same_everywhere(c, "t", "child")


@test
def writers_queue_for_a_row_but_who_shares_it_goes_first(c):
    def waits():
        return local(c, THERE, "SELECT string_agg(locktype, ' ' ORDER BY locktype) FROM pg_locks "
                               "WHERE NOT granted")

    change = "UPDATE t SET n = n + 1 WHERE id = 12"
    with Session(c, HOME) as one, Session(c, OTHER) as two, Session(c, THERE) as three:
        one.execute("BEGIN; SELECT FROM t WHERE id = 12 FOR SHARE")
        two.start(change)
        poll("one waits", waits)
        three.start(change)
        poll("the next one waits for the key", lambda: waits() == "advisory transactionid")
        one.execute(change + "; COMMIT")
        equal((two.end(), three.end()), ("ok", "ok"))
    equal(c.value(OTHER, "SELECT n FROM t WHERE id = 12"), "3")


@test
def row_locks_come_along(c):
    with session(c) as s, Session(c, HOME, "SET nodedb.forward = off") as other:
        begin(c, s, "SELECT FROM t WHERE id = 8 FOR UPDATE")
        comes_home(s)
        fails("55P03", other.execute, "SELECT FROM t WHERE id = 8 FOR KEY SHARE NOWAIT")


@test
def change_on_the_way_is_never_lost(c):
    for change, left in (("UPDATE t SET n = n + 1 WHERE id = 9", "1"),
                         ("DELETE FROM t WHERE id = 9", None)):
        with session(c) as s, Session(c, OTHER, "SET nodedb.forward = off") as other:
            s.execute("SET nodedb.stop_at = 'fetched'")
            begin(c, s, "UPDATE t SET n = n + 10 WHERE id = 9")
            s.start("TABLE t ORDER BY pg_backend_pid(); COMMIT")
            stopped(c, HOME, "fetched")
            other.execute(change)
            release(c, HOME, "fetched")
            equal(s.end(), "40001", change)
        equal(c.value(OTHER, "SELECT n FROM t WHERE id = 9"), left)


@test
def branch_ends_on_the_way(c):
    with session(c) as s:
        s.execute("SET nodedb.stop_at = 'fetched'")
        begin(c, s, "UPDATE t SET n = 10 WHERE id = 10")
        s.start("ANALYZE t; COMMIT")
        stopped(c, HOME, "fetched")
        local(c, THERE, "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity "
                        "WHERE backend_type = 'nodedb branch'")
        release(c, HOME, "fetched")
        equal(s.end(), "40001")
    equal(c.value(OTHER, "SELECT n FROM t WHERE id = 10"), "0")


@test
def rows_are_indexed_as_who_wrote_them(c):
    make(c, "CREATE ROLE guest", "CREATE SCHEMA own", "CREATE TABLE own.words (w text)",
         "CREATE FUNCTION own.low(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)'",
         "CREATE FUNCTION own.key(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS "
         "'BEGIN RETURN low($1); END'", "CREATE UNIQUE INDEX ON own.words (own.key(w))")
    with session(c) as s:
        begin(c, s, "SET LOCAL search_path = own", "INSERT INTO words VALUES ('A'), ('B')",
              "UPDATE words SET w = 'C' WHERE w = 'A'", "DELETE FROM words WHERE w = 'B'")
        s.execute("SET LOCAL search_path = public; SET LOCAL ROLE guest")
        s.execute("DO 'BEGIN END'; COMMIT")
    equal(c.execute(OTHER, "TABLE own.words"), [("C",)])


@test
def what_no_write_set_tells_binds_it(c):
    """The client hears why, and its next attempt stays at home."""
    c.execute(THERE, "CREATE TABLE of_node (n int) USING heap")
    make(c, "CREATE FUNCTION notes() RETURNS void LANGUAGE plpgsql AS $$ BEGIN IF to_regclass("
            "'of_node') IS NOT NULL THEN INSERT INTO of_node VALUES (1); END IF; END $$",
         "CREATE TABLE watched (n int)", "CREATE CONSTRAINT TRIGGER fires AFTER INSERT ON watched "
         "DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fires()")
    change = "UPDATE t SET n = 1 WHERE id = 11"
    for why, *statements in (
            ("snapshot", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", change),
            ("its id", change, "SELECT nodedb.transaction_id()"),
            ("advisory lock", change, "SELECT pg_advisory_xact_lock(1)"),
            ("that node alone", change, "SAVEPOINT a", "SELECT notes()"),
            ("idempotency key", "SET LOCAL nodedb.idempotency_key = 'once'", change),
            ("deferred trigger", "INSERT INTO watched VALUES (1)")):
        with session(c) as s:
            begin(c, s, *statements)
            error = fails("40001", comes_home, s)
            equal(why in error.detail, True, error.detail)
            s.execute("ROLLBACK; BEGIN; " + "; ".join(statements))
            comes_home(s)
            s.execute("COMMIT")


@test
def deadlock_on_the_way_home_ends_one(c):
    """The way leads through a row lock of this node, whose holder waits for a kept row."""
    c.execute(1, "SELECT nodedb.add_data_groups(1)")
    for group, table in enumerate(("one", "two"), 1):
        make(c, "SET nodedb.default_data_group = %d; CREATE TABLE %s (id int PRIMARY KEY, n int)"
             % (group, table), "INSERT INTO %s SELECT generate_series(0, 2), 0" % table)
    c.lead(2, OTHER)
    for older in "comes", "stays":
        with Session(c, HOME) as comes, Session(c, HOME) as stays:
            for s in (comes, stays) if older == "comes" else (stays, comes):
                s.execute("BEGIN")
            stays.execute("SET nodedb.forward = off; SELECT FROM one WHERE id = 0 FOR UPDATE")
            comes.execute("UPDATE one SET n = n WHERE id = 0; UPDATE two SET n = n WHERE id = 0")
            stays.start("SET nodedb.forward = on; UPDATE two SET n = n WHERE id = 0")
            comes.start("ANALYZE one")
            equal((comes.end(20), stays.end(20)),
                  ("ok", "40P01") if older == "comes" else ("40P01", "ok"))


def count_up(s, dice):
    """A transaction of increments, savepoints and homecomings. How many it has committed."""
    kept = [0]      # at each level
    s.execute("BEGIN")
    for table, row in sorted(dice.sample([(t, r) for t in ("one", "two") for r in range(3)], 3)):
        s.execute("UPDATE %s SET n = n + 1 WHERE id BETWEEN $1 AND $1" % table, row)
        kept[-1] += 1
        for step in dice.choices(("save", "home", "back", "none"), (2, 1, 2, 3), k=2):
            if step == "save":
                s.execute("SAVEPOINT s%d" % len(kept))
                kept.append(0)
            elif step == "home":
                equal(s.value("SELECT count(*) FROM one WHERE pg_backend_pid() > 0"), "3")
            elif step == "back" and len(kept) > 1:
                kept.pop()
                s.execute("ROLLBACK TO s%d; RELEASE s%d" % (len(kept), len(kept)))
    s.execute("COMMIT")
    return sum(kept)


@test
def many_at_once_over_two_groups_lose_nothing(c):
    counted, failed = [], []

    def work(seed):
        dice = random.Random(seed)
        with c.connect(1 + seed % 3, timeout=60) as s:
            for _ in range(ROUNDS):
                try:
                    counted.append(count_up(s, dice))
                except Error as error:
                    failed.append(error.sqlstate)
                    s.execute("ROLLBACK")

    threads = [threading.Thread(target=work, args=(seed,)) for seed in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(len(counted) + len(failed), 6 * ROUNDS, "a client has broken off")
    equal(set(failed) - {"40001", "40P01"}, set())
    equal(c.value(HOME, "SELECT sum(n) FROM (TABLE one UNION ALL TABLE two) both_"),
          str(sum(counted)))
    same_everywhere(c, "one", "two")


main()

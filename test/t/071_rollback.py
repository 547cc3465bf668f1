#!/usr/bin/env python3
"""ROLLBACK never fails, and its transaction blocks no other session once it has returned."""
from harness import equal, fails, fixture, main, poll, setup, test
from scenario import SECONDS, Session, local, make, overtake, stopped

setup(nodes=3, conf=["nodedb.commit_timeout = '100s'"])

RESERVED = "SELECT count(*) FROM nodedb.reservations"


def fail_behind_a_savepoint(session):
    fails("22012", session.execute, "SAVEPOINT s; SELECT 1/0")


def waits_for(c, session, kind):
    query = "SELECT wait_event_type FROM pg_stat_activity WHERE pid = $1"
    return local(c, 1, query, session.pid) == kind


def is_applied(c, n):
    poll("the other node's change", lambda: local(c, 1, "SELECT n FROM t") == str(n), SECONDS)


@fixture
def table(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0)")


@test
def the_guard_does_not_cancel_a_rollback(c):
    spellings = ("ROLLBACK", "abort;\n", " /* a /* b; */ */ -- c;\nRollback work ; /* d */")
    kicks = "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_kicked_total'"
    watch = c.connect(1, consistency="local")       # the guard is patient for two seconds only
    for n, rollback in enumerate(spellings * 2, 1):
        with Session(c, 1, "SET nodedb.stop_at = 'before-rollback'") as session:
            session.execute("BEGIN; UPDATE t SET n = -1")
            if n > len(spellings):
                fail_behind_a_savepoint(session)
            kicked = watch.value(kicks)
            session.start(rollback)
            stopped(c, 1, "before-rollback", session.pid)
            overtake(c, 2, "UPDATE t SET n = %d" % n)
            poll("the guard's signal", lambda: watch.value(kicks) != kicked, SECONDS, 0.01)
            watch.execute("SELECT nodedb.continue_from('before-rollback')")
            equal(session.end(), "ok", rollback)
            equal(session.connection.in_transaction, False)
        is_applied(c, n)
    watch.close()


@test
def what_follows_a_rollback_in_its_string_is_cancelled(c):
    with Session(c, 1) as session:
        session.execute("BEGIN")
        session.start("ROLLBACK; BEGIN; UPDATE t SET n = -1; SELECT pg_sleep(1000)")
        poll("its sleep", lambda: waits_for(c, session, "Timeout"), SECONDS)
        overtake(c, 2, "UPDATE t SET n = 10")
        equal(session.end(), "40001")
        session.execute("ROLLBACK")


@test
def who_is_idle_behind_a_failed_savepoint_keeps_its_connection(c):
    with Session(c, 1) as session:
        session.execute("BEGIN; UPDATE t SET n = -1; SAVEPOINT outside")
        fail_behind_a_savepoint(session)
        overtake(c, 2, "UPDATE t SET n = 20")
        is_applied(c, 20)
        fails("40001", session.execute, "ROLLBACK TO s")
        session.execute("ROLLBACK")
        equal(session.value("SELECT n FROM t"), "20")


@test
def reservations_end_before_their_transaction_does(c):
    """While no other node hears of it, it waits. Behind it the first attempt succeeds."""
    for end in ("ROLLBACK", "ROLLBACK TO s"):
        with Session(c, 1) as session, Session(c, 2, "SET nodedb.statement_retries = 0") as other:
            session.execute("BEGIN; SAVEPOINT s; ALTER TABLE t ADD more int")
            c.pause(2)
            c.pause(3)
            try:
                session.start(end)
                poll("its wait or its end",
                     lambda: waits_for(c, session, "Extension") or not session.busy(), SECONDS)
                equal(session.busy(), True, end)
            finally:
                c.resume(2)
                c.resume(3)
            equal(session.end(), "ok")
            other.execute("UPDATE t SET n = n + 1")


@test
def a_rollback_does_not_wait_for_a_majority_that_is_lost(c):
    with Session(c, 1, "SET nodedb.commit_timeout = '10s'") as session:
        session.execute("BEGIN; ALTER TABLE t ADD more int")
        for node in (2, 3):
            c.stop(node)
        equal(session.start("ROLLBACK").end(), "ok")
        c.start(2)
        c.start(3)
        c.wait_ready()
        poll("the reservation to end", lambda: local(c, 2, RESERVED) == "0", SECONDS)


main()

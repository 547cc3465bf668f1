#!/usr/bin/env python3
"""Advisory locks across nodes.

Concurrent migrations run only once. A holder that dies or is partitioned loses its lock and commits
nothing more. Deadlocks across nodes are reported.

Needs root, because each node runs in its own network namespace.
"""
import itertools
import os
import signal
import threading

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
from scenario import SECONDS, Session, local, make

setup(nodes=3, netns=True, init_options="data_groups => 2", conf=["nodedb.commit_timeout = 4000"])

LOST = 40        # seconds within which a dead holder's lock is another's: the leader gives it 10


def locks(c, node=1):
    """What a node shows: "lock mode node", with a question mark for who waits."""
    rows = c.execute(node, """
        SELECT lock || ' ' || mode || ' ' || node_id || CASE WHEN granted THEN '' ELSE '?' END
        FROM nodedb.advisory_locks""", consistency="local")
    return [row[0] for row in rows]


def shows(c, wanted, node=1):
    poll("the locks to be %r" % (wanted,), lambda: locks(c, node) == wanted, LOST)


def after(s, what="ok"):
    poll("the end of the session's command", lambda: not s.busy(), SECONDS)
    s.end()
    equal(s.outcome, what, str(getattr(s, "error", "")))


def migrate(c, node, take, free, told):
    """As migration tools do: under the lock, look for the version, run what is missing."""
    with c.connect(node, timeout=60) as db:
        while db.value(take) == "f":    # Rails gives up here, Flyway tries again
            told.append("busy")
            db.execute("SELECT pg_sleep(0.05)")
        if db.value("SELECT count(*) FROM schema_version WHERE version = 1") == "0":
            db.execute("CREATE TABLE migrated (id int PRIMARY KEY)")
            db.execute("INSERT INTO schema_version VALUES (1)")
            told.append("ran")
        if free:
            equal(db.value(free), "t")


@test
def a_rollback_has_released_its_locks_on_all_nodes(c):
    with c.connect(1) as one, c.connect(2) as two:
        for first, end in itertools.product(("SELECT", "SELECT pg_advisory_lock(pg_backend_pid())"),
                                            ("ROLLBACK", "ROLLBACK TO s")):
            for holder, other in [(one, two), (two, one)] * 15:
                holder.execute(f"{first}; BEGIN; SAVEPOINT s; SELECT pg_advisory_xact_lock(-77)")
                holder.execute(end)
                equal(other.value("SELECT pg_try_advisory_xact_lock(-77)"), "t", end)
                holder.execute("ROLLBACK; SELECT pg_advisory_unlock_all()")


@test
def two_migrations_at_once(c):
    make(c, "CREATE TABLE schema_version (version int)")
    tools = {
        "Rails, told to wait": ("SELECT pg_try_advisory_lock(2053462845)",
                                "SELECT pg_advisory_unlock(2053462845)"),
        "golang-migrate": ("SELECT pg_advisory_lock(1486364155)",
                           "SELECT pg_advisory_unlock(1486364155)"),
        "Prisma": ("SELECT pg_advisory_lock(72707369)", None),
    }
    for tool, (take, free) in tools.items():
        told, errors = [], []

        def run(node):
            try:
                migrate(c, node, take, free, told)
            except Exception as error:    # pylint: disable=broad-except
                errors.append(error)

        threads = [threading.Thread(target=run, args=(node,)) for node in (1, 2, 3)]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        equal(errors, [], tool)
        equal(told.count("ran"), 1, tool)
        c.execute(1, "DROP TABLE migrated")
        c.execute(1, "DELETE FROM schema_version")
    shows(c, [])


@fixture
def tables(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0)",
         "CREATE TABLE far (id int PRIMARY KEY)", "SELECT nodedb.place_table('far', 2)")


@test
def locks_of_transactions(c):
    """As Flyway takes them: free elsewhere with the commit, changes or none."""
    with c.connect(1) as one, c.connect(2) as two:
        for change in ("SELECT 1", "UPDATE t SET n = n + 1",
                       "INSERT INTO far SELECT count(*) FROM far"):
            one.execute("BEGIN")
            equal(one.value("SELECT pg_try_advisory_xact_lock(5)"), "t")
            equal(two.value("SELECT pg_try_advisory_xact_lock(5)"), "f")
            one.execute(change)
            one.execute("COMMIT")
            equal(two.value("SELECT pg_try_advisory_xact_lock(5)"), "t", change)
        one.execute("BEGIN; SAVEPOINT a; SELECT pg_advisory_xact_lock(6); ROLLBACK TO a")
        poll("the savepoint's lock to be free",
             lambda: two.value("SELECT pg_try_advisory_xact_lock(6)") == "t")

        one.execute("SELECT pg_advisory_xact_lock(6)")
        fails("0A000", one.execute, "PREPARE TRANSACTION 'x'")
        equal(one.value("SELECT pg_try_advisory_xact_lock(6)"), "t")
    shows(c, [])


@test
def locks_for_rows_of_a_parallel_scan(c):
    make(c, "CREATE TABLE wide (id int)", "INSERT INTO wide SELECT generate_series(1, 9999)")
    query = "SELECT pg_try_advisory_xact_lock(900 + id) FROM wide WHERE id < 3"
    with c.connect(1) as one, c.connect(2) as two:
        for setting in ("parallel_setup_cost", "parallel_tuple_cost",
                        "min_parallel_table_scan_size"):
            one.execute("SET %s = 0" % setting)
        equal("Gather" in str(one.execute("EXPLAIN " + query)), True)
        one.execute("BEGIN")
        equal(one.execute(query), [("t",), ("t",)])
        equal(two.value("SELECT pg_try_advisory_xact_lock(902)"), "f")
        one.execute("COMMIT")


@test
def as_on_one_server(c):
    """Counts, modes, two ints, and what ends a session's locks."""
    with c.connect(1) as one, c.connect(2) as two:
        one.execute("SELECT pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock_shared(2), "
                    "pg_advisory_lock(0, 3)")
        equal(two.value("SELECT pg_try_advisory_lock_shared(2)"), "t")
        equal(two.value("SELECT pg_try_advisory_lock(2)"), "f")
        equal(two.value("SELECT pg_try_advisory_lock(3)"), "t")
        equal(two.value("SELECT pg_advisory_unlock(1)"), "f")
        equal(one.value("SELECT pg_advisory_unlock(1)"), "t")
        equal(two.value("SELECT pg_try_advisory_lock(1)"), "f")
        equal(one.value("SELECT pg_advisory_unlock(1)"), "t")
        equal(two.value("SELECT pg_try_advisory_lock(1)"), "t")
        shown = one.execute("SELECT mode, granted FROM pg_locks WHERE locktype = 'advisory' "
                            "ORDER BY objsubid, objid")
        equal(shown, [("ShareLock", "t"), ("ExclusiveLock", "t")])
        shows(c, ["1 exclusive 2", "2 shared 1", "2 shared 2", "3 exclusive 2",
                  "0, 3 exclusive 1"], 3)
        one.execute("DISCARD ALL")
        equal(two.value("SELECT pg_try_advisory_lock(2)"), "t")
        two.execute("SELECT pg_advisory_unlock_all()")
        equal(one.value("SELECT pg_try_advisory_lock(1) AND pg_try_advisory_lock(2) "
                        "AND pg_try_advisory_lock(3)"), "t")
        first = int(one.value("SELECT nodedb.lock_token(1)"))
        one.execute("SELECT pg_advisory_unlock_all()")
        two.execute("SELECT pg_advisory_lock(1)")
        equal(int(two.value("SELECT nodedb.lock_token(1)")) > first, True)
        two.execute("SET nodedb.advisory_locks = local; SELECT pg_advisory_lock(9)")
        equal(one.value("SELECT pg_try_advisory_lock(9)"), "t")
    shows(c, [])


@test
def a_lock_in_an_argument_of_execute(c):
    """No planner sees it."""
    with c.connect(1) as holder:
        holder.execute("PREPARE got (boolean) AS SELECT $1")
        equal(holder.value("EXECUTE got (pg_try_advisory_lock(44))"), "t")
        with c.connect(2) as other:
            equal(other.value("SELECT pg_try_advisory_lock(44)"), "f")
        equal(holder.value("SELECT pg_advisory_unlock(44)"), "t")


@test
def a_lock_that_others_try_for_is_not_lost(c):
    """Each refusal makes the holder's node look whether its session is still there."""
    lost = []

    def try_again_and_again(node):
        with c.connect(node) as session:
            for _ in range(300):
                if session.value("SELECT pg_try_advisory_lock(45)") == "t":
                    lost.append(session.value("SELECT pg_advisory_unlock(45)") == "f")
    threads = [threading.Thread(target=try_again_and_again, args=(node,)) for node in c]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal((sum(lost), len(lost) > 0), (0, True), "lost of %d" % len(lost))


@test
def circles(c):
    """Over two nodes; and on one, where a row lock is part of it."""
    with Session(c, 1) as one, Session(c, 2) as two, Session(c, 1) as three:
        one.execute("SELECT pg_advisory_lock(1)")
        two.execute("SELECT pg_advisory_lock(2)")
        one.start("SELECT pg_advisory_lock(2)")
        shows(c, ["1 exclusive 1", "2 exclusive 2", "2 exclusive 1?"])
        fails("40P01", two.execute, "SELECT pg_advisory_lock(1)")
        two.execute("SELECT pg_advisory_unlock(2)")
        after(one)
        three.execute("BEGIN; UPDATE t SET n = 7 WHERE id = 1")
        one.execute("SET deadlock_timeout = '1h'")          # the other one finds the circle
        one.start("UPDATE t SET n = 8 WHERE id = 1")
        waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
        poll("the row's second writer", lambda: local(c, 1, waiting) == "1", SECONDS)
        fails("40P01", three.execute, "SELECT pg_advisory_lock(1)")
        three.execute("ROLLBACK")
        after(one)


@test
def who_waits_may_leave(c):
    with Session(c, 1) as one, Session(c, 2) as two, Session(c, 3) as three:
        one.execute("SELECT pg_advisory_lock(1)")
        two.execute("SET lock_timeout = '100ms'")
        fails("55P03", two.execute, "SELECT pg_advisory_lock(1)")
        two.execute("SET lock_timeout = 0")
        two.start("SELECT pg_advisory_lock(1)")
        shows(c, ["1 exclusive 1", "1 exclusive 2?"])
        two.connection.cancel()
        after(two, "57014")
        shows(c, ["1 exclusive 1"])
        two.start("SELECT pg_advisory_lock(1)")
        shows(c, ["1 exclusive 1", "1 exclusive 2?"])
        three.start("SELECT pg_advisory_lock(1)")
        shows(c, ["1 exclusive 1", "1 exclusive 2?", "1 exclusive 3?"])
        os.kill(two.pid, signal.SIGTERM)
        os.kill(one.pid, signal.SIGTERM)
        after(three)
        shows(c, ["1 exclusive 3"])


@long_test
def holder_is_cut_off(c):
    """The next waiter gets the lock, and the partitioned holder's transaction never commits.
    A lock request without a quorum fails."""
    c.lead(1, 2)
    with c.connect(1) as holder, c.connect(1) as other, Session(c, 2) as next_one:
        holder.execute("SELECT pg_advisory_lock(1)")
        holder.execute("BEGIN; UPDATE t SET n = 100")
        next_one.start("SELECT pg_advisory_lock(1)")
        shows(c, ["1 exclusive 1", "1 exclusive 2?"], 2)
        c.isolate(1)
        try:
            fails("57P03", other.execute, "SELECT pg_try_advisory_lock(2)")
            poll("the next holder", lambda: not next_one.busy(), LOST)
            after(next_one)
            next_one.execute("UPDATE t SET n = 200")
        finally:
            c.heal()
        c.wait_ready()
        try:
            holder.execute("COMMIT")
            raise AssertionError("who had lost the lock has committed")
        except Error as error:
            equal(error.sqlstate in ("40001", "40003", None, ""), True, str(error))
        equal(c.value(3, "SELECT n FROM t"), "200")
        poll("the old holder's session to end",
             lambda: "has lost its advisory locks" in c.log(1), SECONDS)


@long_test
def a_holder_that_wrote_nothing_cannot_commit_either(c):
    c.lead(1, 2)
    faults = (c.pause, lambda: c.resume(1), "40001"), (c.isolate, c.heal, "57P03")
    functions = "pg_advisory_lock", "pg_advisory_xact_lock"
    for function, (cut, restore, wanted) in itertools.product(functions, faults):
        with Session(c, 1) as holder, Session(c, 2) as next_one:
            holder.execute("BEGIN; SELECT %s(1)" % function)
            next_one.start("SELECT pg_advisory_lock(1)")
            shows(c, ["1 exclusive 1", "1 exclusive 2?"], 2)
            cut(1)
            try:
                holder.start("COMMIT")
                equal(next_one.end(LOST), "ok")
                if wanted == "57P03":
                    holder.end()
            finally:
                restore()
            equal(holder.end(), wanted, function)
        c.wait_ready()


@test
def holder_dies(c):
    """With its server: the lock is free when that comes back, or after ten seconds."""
    with c.connect(3) as holder, Session(c, 2) as next_one:
        holder.execute("SELECT pg_advisory_lock(1)")
        next_one.start("SELECT pg_advisory_lock(1)")
        shows(c, ["1 exclusive 3", "1 exclusive 2?"])
        c.kill(3)
        poll("the next holder", lambda: not next_one.busy(), LOST)
        after(next_one)
        c.start(3)
        c.wait_ready()
        # it knows who has it, though it was not there
        shows(c, ["1 exclusive 2"], 3)
        equal(c.value(3, "SELECT pg_try_advisory_lock(1)"), "f")


if __name__ == "__main__":
    main()

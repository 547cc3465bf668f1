#!/usr/bin/env python3
"""NOTIFY reaches listeners on all nodes exactly once, in commit order, and after the transaction's
changes are visible. This also holds if the sender's node dies right after the commit."""
import os
import signal
import threading

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, skip, test
from scenario import SECONDS, Session, local, make, overtake, stopped

setup(nodes=3, conf=["nodedb.commit_timeout = 5000"])


def heard(listener, n):
    """The next n payloads, or more."""
    found = []

    def enough():
        listener.execute("SELECT 1")
        found.extend(payload for _, payload in listener.notifications())
        return len(found) >= n

    poll("%d notifications" % n, enough, SECONDS, 0.01)
    return found


@fixture
def table(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0)")


@test
def every_node_hears_once(c):
    listeners = [c.connect(i) for i in (1, 2, 3)]
    for listener in listeners:
        listener.execute("LISTEN news")
    c.execute(1, "NOTIFY news, 'a statement'")
    c.execute(2, "SELECT pg_notify('news', 'a function'), pg_notify('news', 'a function')")
    with c.connect(3) as sender:
        sender.execute("BEGIN; UPDATE t SET n = 1; NOTIFY news, 'lost'")
        overtake(c, 1, "UPDATE t SET n = 2")
        fails("40001", sender.execute, "COMMIT")
        if sender.in_transaction:
            sender.execute("ROLLBACK")
        sender.execute("BEGIN; SAVEPOINT a; NOTIFY news, 'undone'; ROLLBACK TO a; "
                       "NOTIFY news, 'kept'; COMMIT")
        sender.execute("SET nodedb.notify = local; NOTIFY news, 'here alone'")
    fails("22023", c.execute, 1, "SELECT pg_notify('news', repeat('x', 8000))")
    c.execute(1, "NOTIFY news, 'the end'")
    wanted = ["a statement", "a function", "kept", "the end"]
    equal(heard(listeners[0], 4), wanted)
    equal(heard(listeners[1], 4), wanted)
    equal(heard(listeners[2], 5), wanted[:3] + ["here alone"] + wanted[3:])
    for listener in listeners:
        listener.close()


@test
def in_the_order_of_commits(c):
    """Of writers on all nodes: each takes a number that only its commit makes the next one's."""
    make(c, "CREATE TABLE counter (n int)", "INSERT INTO counter VALUES (0)")
    listeners = [c.connect(i) for i in (1, 2, 3)]
    for listener in listeners:
        listener.execute("LISTEN numbers")
    rounds = 15
    errors = []

    def write(node):
        try:
            with c.connect(node, timeout=60) as writer:
                for _ in range(rounds):
                    writer.execute("""WITH x AS (UPDATE counter SET n = n + 1 RETURNING n)
                                      SELECT pg_notify('numbers', n::text) FROM x""")
        except Error as error:
            errors.append(error)

    c.execute(1, "ALTER DATABASE nodedb SET nodedb.statement_retries = 100")
    threads = [threading.Thread(target=write, args=(node,)) for node in (1, 2, 3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(errors, [])
    for listener in listeners:
        equal(heard(listener, 3 * rounds), [str(n + 1) for n in range(3 * rounds)])
        listener.close()


@test
def a_listener_in_a_transaction_holds_up_nobody(c):
    with c.connect(2) as idle, c.connect(2) as awake:
        for listener in (idle, awake):
            listener.execute("LISTEN news")
        idle.execute("BEGIN; SELECT 1")
        c.execute(1, "NOTIFY news, 'one'")
        c.execute(1, "UPDATE t SET n = 7")
        equal(heard(awake, 1), ["one"])
        equal(c.value(2, "SELECT n FROM t"), "7")
        idle.execute("COMMIT")
        equal(heard(idle, 1), ["one"])


@test
def the_senders_node_dies(c):
    """Between the log's commit and its client's."""
    with c.connect(1) as listener, Session(c, 3, "SET nodedb.stop_at = 'granted'") as sender:
        listener.execute("LISTEN news")
        sender.start("NOTIFY news, 'last words'")
        stopped(c, 3, "granted", sender.pid)
        c.kill(3)
        equal(heard(listener, 1), ["last words"])
    c.start(3)
    c.wait_ready()


@test
def without_the_notifier_nobody_listens_in_vain(c):
    with c.connect(2) as listener:
        listener.execute("LISTEN news")
        pid = local(c, 2, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb notifier'")
        os.kill(int(pid), signal.SIGINT)
        c.execute(1, "NOTIFY news, 'after a cancel'")
        equal(heard(listener, 1), ["after a cancel"])
        os.kill(int(pid), signal.SIGTERM)

        def is_ended():
            try:
                listener.execute("SELECT 1")
                return False
            except Error:
                return True

        poll("the end of the session that listens", is_ended, SECONDS)
    with c.connect(2) as listener:
        listener.execute("LISTEN news")
        c.execute(1, "NOTIFY news, 'again'")
        equal(heard(listener, 1), ["again"])


@test
def sessions_that_stopped_listening_are_not_disconnected(c):
    with c.connect(2) as unlistened, c.connect(2) as discarded, c.connect(2) as rolled_back:
        for session, statements in ((unlistened, ["UNLISTEN *"]), (discarded, ["DISCARD ALL"]),
                                    (rolled_back, ["BEGIN", "UNLISTEN *", "ROLLBACK"])):
            for statement in ["LISTEN news"] + statements:
                session.execute(statement)
        pid = rolled_back.value("SELECT pg_backend_pid()")
        c.execute(2, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                     " WHERE backend_type = 'nodedb notifier'")
        poll("the end of the session that still listens", lambda: local(
            c, 2, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid) == "0", SECONDS)
        equal([session.value("SELECT 1") for session in (unlistened, discarded)], ["1", "1"])


@test
def a_notifier_that_waits_for_a_lock_disconnects_nobody(c):
    """A schema change that notifies holds the lock of PostgreSQL's queue for a while."""
    with c.connect(2) as listener, c.connect(2) as holder:
        listener.execute("LISTEN news")
        listener.execute("BEGIN")
        # A commit that waits for a standby keeps the lock until it is canceled.
        c.execute(2, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        c.execute(2, "SELECT pg_reload_conf()")
        try:
            poll("the setting", lambda: holder.value("SHOW synchronous_standby_names") == "absent")
            holder.execute("SET nodedb.notify = local")
            pid = holder.value("SELECT pg_backend_pid()")
            commit = "SELECT pg_logical_emit_message(true, '', ''), pg_notify('unheard', '')"
            holder.send(commit)

            def waits_for_the_standby():
                if not holder.waiting():  # the checkpointer had not read the setting yet
                    holder.result()
                    holder.send(commit)
                return local(c, 2, "SELECT wait_event FROM pg_stat_activity WHERE pid = $1",
                             pid) == "SyncRep"

            poll("a commit that holds the lock", waits_for_the_standby, SECONDS)
            c.execute(1, "NOTIFY news, 'delayed'")
            poll("the notifier waits for the lock", lambda: local(c, 2, """
                SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
                WHERE backend_type = 'nodedb notifier'
                      AND waitstart < clock_timestamp() - interval '200 ms'""") == "1", SECONDS)
        finally:
            c.execute(2, "ALTER SYSTEM RESET synchronous_standby_names")
            c.execute(2, "SELECT pg_reload_conf()")
        holder.result()
        listener.execute("COMMIT")
        equal(heard(listener, 1), ["delayed"])


@long_test
def a_full_queue_disconnects_only_the_slowest_listener(c):
    if c.value(2, "SELECT current_setting('max_notify_queue_pages', true)") is None:
        skip("the queue holds 8 GB before PostgreSQL 17")
    c.execute(2, "ALTER SYSTEM SET max_notify_queue_pages = 64")
    c.restart(2)
    try:
        c.wait_ready()
        with c.connect(2) as slow, c.connect(2) as listener:
            slow.execute("LISTEN news")
            slow.execute("BEGIN")
            listener.execute("LISTEN news")
            for n in range(100):
                c.execute(1, "SELECT pg_notify('news', rpad($1, 7900))", n)
            equal([int(payload) for payload in heard(listener, 100)], list(range(100)))
            fails(("57P01", "08006"), slow.execute, "COMMIT")
    finally:
        c.execute(2, "ALTER SYSTEM RESET max_notify_queue_pages")
        c.restart(2)
        c.wait_ready()


@long_test
def more_than_a_gigabyte_in_one_transaction(c):
    with c.connect(2) as listener, c.connect(1) as sender:
        listener.execute("LISTEN news")
        sender.execute("SET nodedb.commit_timeout = '10min'")
        sender.send("SELECT count(pg_notify(CASE n WHEN 140000 THEN 'news' ELSE 'unheard' END,"
                    " rpad(n::text, 7900))) FROM generate_series(1, 140000) n")
        sender.result(600)
        c.wait_caught_up(600)
        equal([payload.strip() for payload in heard(listener, 1)], ["140000"])


if __name__ == "__main__":
    main()

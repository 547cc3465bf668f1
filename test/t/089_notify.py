#!/usr/bin/env python3
"""NOTIFY reaches listeners on all nodes: once, in the order of commits, with what it tells of to be
seen, and also when the sender's node dies right behind its commit."""
import os
import signal
import threading

from harness import Error, equal, fails, main, poll, setup, test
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


@test
def every_node_hears_once(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0)")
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


if __name__ == "__main__":
    main()

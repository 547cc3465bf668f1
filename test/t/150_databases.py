#!/usr/bin/env python3
"""Several replicated databases share the data groups, but not their keys, locks or notifications.

The nodes have only four free worker slots, so the databases compete for them.
"""
import os
import random
import threading
import uuid

from harness import (PACE, Error, equal, fails, fixture, long_test, main, needs, poll,
                     same_everywhere, setup, test)
from scenario import SECONDS, SKIP_LOCKS, local, metric, release, stop_applier, stopped
import stuck

setup(nodes=3, init_options="data_groups => 2",
      conf=["max_worker_processes = 9", "nodedb.reserved_workers = 0",
            "nodedb.commit_timeout = 60000",
            "nodedb.default_data_group = 1"])

NAMES = ("red", "green", "blue")
ALL = (None,) + NAMES    # None is the home database


def create_database(c, name, template=None):
    with c.connect(1, timeout=SECONDS) as session:
        session.execute("CREATE DATABASE %s TEMPLATE %s" % (name, template or "template0"))


def connect(c, node, database):
    return c.connect(node, timeout=SECONDS, database=database)


def run(c, node, database, *commands):
    """Run the commands in one session, and return the first value of the last one."""
    with connect(c, node, database) as session:
        rows = [session.execute(command) for command in commands][-1]
    return rows[0][0] if rows else None


def workers(c, node):
    """The number of nodedb's workers in databases other than the home database."""
    return int(local(c, node, "SELECT count(*) FROM pg_stat_activity "
                     "WHERE backend_type LIKE 'nodedb%' AND datname <> current_database()"))


def wait_until_blocked(c, node, session):
    poll("a lock wait", lambda: local(c, node, "SELECT 1 FROM nodedb.locks WHERE pid = $1",
                                      session.pid), SECONDS, 0.02)


def insert_interleaved(c, node, first, count):
    """Commit in each database in turn. Every other transaction uses both data groups."""
    sessions = [connect(c, node, database) for database in ALL]
    for key in range(first, first + count):
        for session in sessions:
            session.execute("INSERT INTO item VALUES (%d, current_database());" % key
                            + "INSERT INTO other VALUES (%d)" % key * (key % 2))
    for session in sessions:
        session.close()


def check_all(c):
    for database in ALL:
        same_everywhere(c, "item", "other", database=database)


@fixture
def databases(c):
    for name in NAMES:
        create_database(c, name)
    for database in ALL:
        run(c, 2, database, "CREATE TABLE item (id int PRIMARY KEY, note text);"
            "CREATE TABLE other (id int PRIMARY KEY); SELECT nodedb.place_table('other', 2)")


@test
def equal_names_and_keys_do_not_conflict(c):
    sessions = [connect(c, 1 + i % 3, database) for i, database in enumerate(ALL)]
    for session in sessions:
        session.execute("BEGIN; INSERT INTO item VALUES (1, current_database())")
    for session in sessions:
        session.execute("COMMIT")
        session.close()
    for name in NAMES:
        equal(run(c, 3, name, "SELECT string_agg(note, ' ') FROM item WHERE id = 1"), name)


@needs(equal_names_and_keys_do_not_conflict)
@test
def row_locks_hold_within_a_database(c):
    with connect(c, 1, "red") as holder, connect(c, 2, "red") as waiter:
        holder.execute("BEGIN; UPDATE item SET note = 'a' WHERE id = 1")
        run(c, 3, "green", "SELECT 1 FROM item WHERE id = 1 FOR UPDATE NOWAIT")
        waiter.send("UPDATE item SET note = note || 'b' WHERE id = 1")
        wait_until_blocked(c, 2, waiter)
        holder.execute("COMMIT")
        waiter.result()
    equal(run(c, 3, "red", "SELECT note FROM item WHERE id = 1"), "ab")


@needs(equal_names_and_keys_do_not_conflict)
@test
def guard_frees_another_databases_applier(c):
    with connect(c, 1, "red") as loser:
        loser.execute(SKIP_LOCKS)
        loser.execute("BEGIN; UPDATE item SET note = 'lost' WHERE id = 1")
        run(c, 2, "red", SKIP_LOCKS, "UPDATE item SET note = 'won' WHERE id = 1")
        equal(run(c, 1, "red", "SELECT note FROM item WHERE id = 1"), "won")
        fails("40001", loser.execute, "COMMIT")


@needs(equal_names_and_keys_do_not_conflict)
@test
def table_locks_hold_within_a_database(c):
    with connect(c, 1, "red") as holder, connect(c, 2, "red") as reader:
        holder.execute("BEGIN; LOCK TABLE item")
        for database in (None, "green"):
            run(c, 2, database, "BEGIN", "LOCK TABLE item NOWAIT", "COMMIT")
        reader.send("SELECT count(*) FROM item")
        wait_until_blocked(c, 2, reader)
        holder.execute("INSERT INTO item VALUES (2, 'locked'); COMMIT")
        reader.result()
        equal(reader.value("SELECT count(*) FROM item WHERE id IN (1, 2)"), "2")


@needs(equal_names_and_keys_do_not_conflict)
@test
def advisory_locks_hold_within_a_database(c):
    take = "SELECT pg_try_advisory_lock(7)"
    shown = "SELECT string_agg(lock || ' ' || node_id, ',') FROM nodedb.advisory_locks"
    with connect(c, 1, "red") as red, connect(c, 2, "green") as green, connect(c, 3, None) as home:
        equal([session.value(take) for session in (red, green, home)], ["t"] * 3)
        equal([run(c, 3, database, take) for database in ("red", "green")], ["f"] * 2)
        poll("the view", lambda: red.value(shown) == "7 1", SECONDS)
        red.execute("UPDATE item SET note = 'under the lock'; SELECT pg_advisory_unlock(7)")
        equal(run(c, 3, "red", take), "t")


@test
def notifications_stay_in_their_database(c):
    listeners = {database: connect(c, 2, database) for database in (None, "red", "green")}
    for listener in listeners.values():
        listener.execute("LISTEN news")
    for payload in ("first", "last"):
        for database in ALL:
            run(c, 1, database, "NOTIFY news, '%s %s'" % (payload, database))
    for database, listener in listeners.items():
        heard = []

        def has_last():
            listener.execute("SELECT 1")
            heard.extend(payload for _, payload in listener.notifications())
            return "last %s" % database in heard

        poll("the notifications", has_last, SECONDS, 0.02)
        equal(heard, ["first %s" % database, "last %s" % database])
        listener.close()


@test
def schema_changes_and_sequences(c):
    run(c, 1, "blue", "CREATE TYPE mood AS ENUM ('good', 'bad')",
        "CREATE FUNCTION best() RETURNS mood LANGUAGE sql AS $$SELECT 'good'::mood$$",
        "CREATE TABLE day (id serial PRIMARY KEY, mood mood DEFAULT best())")
    for node in (1, 2, 3):
        run(c, node, "blue", "INSERT INTO day DEFAULT VALUES")
    equal(run(c, 2, "blue", "SELECT count(*) FROM day WHERE mood = 'good'"), "3")
    equal(run(c, 2, "red", "SELECT to_regtype('mood')"), None)


@test
def more_active_databases_than_workers(c):
    threads = [threading.Thread(target=insert_interleaved, args=(c, node, node * 100, 3))
               for node in (1, 2, 3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for database in ALL:
        equal(run(c, 1, database, "SELECT count(*) FROM item WHERE id BETWEEN 100 AND 999"), "9")
    check_all(c)


@test
def recovery_reads_every_ledger(c):
    """Replaying an entry twice would violate a primary key, and skipping one would lose a row."""
    insert_interleaved(c, 1, 1000, 2)
    run(c, 3, "green", "INSERT INTO other VALUES (-1)")
    run(c, 3, "blue", "INSERT INTO item VALUES (-1)")
    insert_interleaved(c, 3, 1010, 2)
    c.kill(3)
    insert_interleaved(c, 2, 1020, 2)
    c.start(3)
    c.wait_ready(SECONDS)
    check_all(c)


@long_test
def kills_under_interleaved_load(c):
    for turn in range(4):
        writer = threading.Thread(target=insert_interleaved, args=(c, 1, 2000 + turn * 100, 20))
        writer.start()
        while writer.is_alive() and turn % 2 == 0:
            local(c, 2, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity "
                  "WHERE backend_type = 'nodedb applier' AND datname <> current_database()")
            writer.join(0.2)
        writer.join(0.5)
        c.kill(3)
        c.start(3)
        writer.join()
        c.wait_ready(SECONDS)
    check_all(c)
    equal(run(c, 3, "red", "SELECT count(*) FROM item WHERE id >= 2000"), "80")


def transfer_until(c, node, database, stop, acknowledged):
    """Move money between random accounts, and record each transfer that was acknowledged."""
    while not stop.is_set():
        try:
            with connect(c, node, database) as session:
                while not stop.is_set():
                    name, (low, high) = uuid.uuid4(), sorted(random.sample(range(5), 2))
                    session.execute("UPDATE account SET balance = balance - 1 WHERE id = %d;"
                                    "UPDATE account SET balance = balance + 1 WHERE id = %d;"
                                    "INSERT INTO transfer VALUES ('%s', %d, %d)"
                                    % (low, high, name, low, high))
                    acknowledged.append(str(name))
                    stop.wait(PACE)
        except Error:
            stop.wait(0.1)


@long_test
def banks_survive_kills(c):
    acknowledged = {database: [] for database in (None, "red", "green")}
    for database in acknowledged:
        run(c, 1, database, "CREATE TABLE account (id int PRIMARY KEY, balance int);"
            "INSERT INTO account SELECT g, 0 FROM generate_series(0, 4) g;"
            "CREATE TABLE transfer (name text PRIMARY KEY, payer int, payee int)")
    run(c, 1, "green", "SELECT nodedb.place_table('transfer', 2)")
    stop = threading.Event()
    clients = [threading.Thread(target=transfer_until, args=(c, node, database, stop, names))
               for database, names in acknowledged.items() for node in (1, 2, 3)]
    for client in clients:
        client.start()
    try:
        for node in (1, 2, 3, None):
            goals = [(names, len(names) + 50) for names in acknowledged.values()]
            poll("transfers", lambda: all(len(names) >= goal for names, goal in goals), SECONDS)
            if node is not None:
                c.kill(node)
                c.start(node)
                c.wait_ready(SECONDS)
    finally:
        stop.set()
        for client in clients:
            client.join()
    for database, names in acknowledged.items():
        same_everywhere(c, "account", "transfer", database=database)
        stored = {row[0] for row in c.execute(2, "SELECT name FROM transfer", database=database)}
        equal(set(names) - stored, set(), "lost transfers")
        equal(run(c, 3, database, "SELECT count(*) FROM account WHERE balance <> "
                  "(SELECT sum((payee = id)::int - (payer = id)::int) FROM transfer)"), "0")


@long_test
def status_names_a_database_that_cannot_be_used(c):
    oid = c.value(3, "SELECT oid FROM pg_database WHERE datname = 'blue'")
    version = os.path.join(c.servers[3].data, "base", oid, "PG_VERSION")

    def status_says(text):
        poll(text, lambda: text in local(c, 3, "SELECT nodedb.status()"), SECONDS)

    os.rename(version, version + ".away")
    try:
        local(c, 3, "SELECT count(pg_terminate_backend(pid, 10000)) FROM pg_stat_activity "
              "WHERE datname = 'blue'")
        run(c, 1, "blue", "INSERT INTO item VALUES (-2)")
        status_says('could not connect to database "blue"')
        c.restart(3)
        status_says('could not read the ledger of database "blue"')
    finally:
        os.rename(version + ".away", version)
    c.wait_ready(SECONDS)
    check_all(c)


@long_test
def drain_covers_every_database(c):
    with connect(c, 3, "red") as client:
        c.execute(1, "SELECT nodedb.drain_node(3)")
        poll("the session's end", lambda: not local(
            c, 3, "SELECT 1 FROM pg_stat_activity WHERE pid = $1", client.pid), SECONDS)
    equal("drained" in str(fails("08006", connect, c, 3, "red")), True)
    c.execute(1, "SELECT nodedb.resume_node(3)")
    poll("a connection", lambda: run(c, 3, "red", "SELECT 1"), SECONDS)


@long_test
def large_transactions_in_several_databases(c):
    before = metric(c, 2, "nodedb_bulk_applied_total")
    for database in ("red", None, "green"):
        poll("idle workers to exit", lambda: workers(c, 2) <= 1, SECONDS)
        run(c, 1, database, "INSERT INTO item SELECT g, repeat('x', 1000) "
            "FROM generate_series(100000, 104000) g")
    check_all(c)
    equal(metric(c, 2, "nodedb_bulk_applied_total") - before, 3)


@long_test
def recovery_needs_no_ledger_of_a_dropped_database(c):
    create_database(c, "doomed")
    run(c, 1, "doomed", "CREATE TABLE t (id int); SELECT nodedb.place_table('t', 2)")
    run(c, 2, "doomed", "INSERT INTO t VALUES (1)")
    run(c, 1, None, "DROP DATABASE doomed (FORCE)")
    c.kill(2)
    c.start(2)
    c.wait_ready(SECONDS)
    insert_interleaved(c, 2, 3000, 2)
    check_all(c)


@long_test
def periodic_tasks_of_a_dropped_database_log_nothing(c):
    for name in ("gone", "kept"):
        create_database(c, name)
    run(c, 1, "gone", "CREATE TABLE t (id int)")
    run(c, 1, None, "DROP DATABASE gone")
    begin = len(c.log(1))
    run(c, 1, "kept", "CREATE TABLE t (id int)", "INSERT INTO t VALUES (1)")
    poll("the ledger to be pruned",
         lambda: run(c, 1, "kept", "SELECT count(*) FROM nodedb.ledger WHERE group_id = 1") == "1",
         SECONDS, 1)
    poll("idle workers to exit", lambda: workers(c, 1) <= 1, SECONDS)
    equal([line for line in c.log(1)[begin:].splitlines() if "does not exist" in line], [])


@long_test
def entry_after_the_drop_has_no_effect(c):
    """Node 2's applier is stopped, so its session commits after the others have dropped it."""
    create_database(c, "late")
    run(c, 1, "late", "CREATE TABLE t (id int)")
    with connect(c, 2, "late") as late:
        late.execute("BEGIN; INSERT INTO t VALUES (1); SET LOCAL nodedb.stop_at = 'before-propose'")
        late.send("COMMIT")
        stopped(c, 2, "before-propose")
        stop_applier(c, 2, "apply-read")
        c.pause(2)    # or the DROP would find the session
        try:
            poll("node 2 to be disconnected", lambda: local(
                c, 1, "SELECT connected FROM nodedb.nodes WHERE node_id = 2") == "f", SECONDS)
            poll("the DROP", lambda: run(c, 1, None, "DROP DATABASE IF EXISTS late", "SELECT 1"),
                 SECONDS)
        finally:
            c.resume(2)
        release(c, 2, "before-propose")
        poll("the entry", lambda: "has been dropped" in c.log(1), SECONDS)
        stopped(c, 2, "apply-read")
        local(c, 2, "ALTER SYSTEM RESET nodedb.stop_at")
        local(c, 2, "SELECT pg_reload_conf()")
        poll("node 2 to skip it", lambda: release(c, 2, "apply-read") >= 0
             and "has been dropped" in c.log(2), SECONDS)
    insert_interleaved(c, 2, 3100, 2)
    check_all(c)


@long_test
def idle_databases_have_no_processes(c):
    count = int(os.environ.get("NODEDB_IDLE_DATABASES", "100"))
    create_database(c, "seed")
    run(c, 1, "seed", "CREATE TABLE t (id serial PRIMARY KEY)")
    for i in range(count):
        create_database(c, "idle%d" % i, "seed")
        run(c, 1 + i % 3, "idle%d" % i, "INSERT INTO t DEFAULT VALUES")
    # With few slots, one worker stays to keep a slot from parallel queries.
    poll("idle workers to exit", lambda: workers(c, 1) <= 1, SECONDS)
    c.execute(2, "ALTER SYSTEM SET max_worker_processes = 24")
    c.restart(2)
    c.wait_ready(SECONDS)
    for i in range(count):
        equal(run(c, 2, "idle%d" % i, "SELECT count(*) FROM t"), "1")
    poll("idle workers to exit", lambda: workers(c, 2) == 0, SECONDS)


@needs(equal_names_and_keys_do_not_conflict)
@long_test
def voided_entry_of_another_database(c):
    """This quarantines node 1, so it comes last."""
    run(c, 1, "red", "CREATE TABLE most (id int)")
    stuck.mislay(c, "most", 2, 3, database="red")
    with connect(c, 1, "red") as client:
        client.execute("BEGIN; INSERT INTO most VALUES (2)")
        status = "SELECT nodedb.transaction_status('%s')" % client.value(
            "SELECT nodedb.transaction_id()")
        client.execute("COMMIT")
    stuck.discard(c, 2)
    stuck.wait_quarantined(c, 1)
    for database in ("red", None):
        equal(run(c, 2, database, status), "aborted")
    c.stop(1)
    run(c, 2, None, "DROP DATABASE red (FORCE)")
    c.restart(3)
    poll("a commit", lambda: run(c, 3, "green", "DELETE FROM item WHERE id = 1; SELECT 1"), SECONDS)
    c.leave_broken("node 1 is quarantined")


main()

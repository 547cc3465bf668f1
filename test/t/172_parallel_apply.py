#!/usr/bin/env python3
"""Parallel appliers replay a backlog, and the follower ends with the same rows as the origin.

Node 1 writes. Node 3 is made to fall behind, and then catches up with four parallel appliers.
A run gives up a lock wait after 50 ms, which on a busy machine can also be a wait to extend a
table. Tests that need a successful run therefore repeat their backlog until there is one.
"""
import itertools
import os
import random
import signal
import threading

from harness import equal, fixture, long_test, main, poll, same_everywhere, setup, test
from backlog import (FOLLOWER, SCHEMA, WORKER, activity, catch_up, counter,
                     create_index_that_reads_a_table, fall_behind, finish, generator, hold_applier,
                     no_changes, random_changes, set_on_follower, wait_for, wait_for_backlog, write)
from pq import Error
from scenario import (SECONDS, SKIP_LOCKS, Session, at_event, local, make, metric, release,
                      stop_applier, stopped)

WORKERS = 4
ATTEMPTS = 5
setup(nodes=3, conf=[f"nodedb.appliers = {WORKERS}", "wal_level = logical",
                     "nodedb.compare_interval = 0"])


def all_at(c, event):
    wait_for(f"all workers at {event}", lambda: len(at_event(c, FOLLOWER, event)) == WORKERS)
    return at_event(c, FOLLOWER, event)


@fixture
def tables(c):
    make(c, SCHEMA)


def check_mixed_backlog(c):
    """Returns whether the parallel appliers have committed some of it."""
    with c.connect(FOLLOWER) as listener:
        listener.execute("LISTEN numbers")
        fall_behind(c)
        before = counter(c, "applied")
        numbers = write(c, 150, lambda n: [*random_changes(generator, n), f"NOTIFY numbers, '{n}'"]
                        if n % 3 == 0 else random_changes(generator, n))
        c.execute(1, "SELECT lo_from_bytea(0, 'a barrier')")
        write(c, 50)
        catch_up(c, 201)
        finish(c)
        expected, received = [str(n) for n in numbers if n % 3 == 0], []

        def receive():
            listener.execute("SELECT")
            received.extend(payload for _, payload in listener.notifications())
            return len(received) >= len(expected)
        wait_for("the notifications", receive)
        equal(received, expected)
    return counter(c, "applied") > before


@test
def mixed_backlog_gives_the_same_rows(c):
    assert any(check_mixed_backlog(c) for _ in range(ATTEMPTS))


# Whether the second transaction must wait until the first has committed.
PAIRS = (
    (True, "INSERT INTO keyless VALUES (1001, 0)", "DELETE FROM keyless WHERE a = 1001"),
    (False, "INSERT INTO keyless VALUES (1002, 0)", "INSERT INTO keyless VALUES (1002, 0)"),
    (True, "UPDATE account SET name = NULL WHERE id = 1001",
     "UPDATE account SET name = 1001 WHERE id = 1002"),
    (False, "UPDATE account SET n = 1 WHERE id = 1003", "INSERT INTO child VALUES (-1, 1003)"),
    (True, "INSERT INTO account VALUES (1011)", "INSERT INTO child VALUES (-2, 1011)"),
    (True, "DELETE FROM booking WHERE id = 1001", "INSERT INTO booking VALUES (-1, '[1005,1006)')"),
    (True, "INSERT INTO parted VALUES (1001, 0)", "UPDATE parted SET side = 1 WHERE id = 1001"),
    (True, "UPDATE parted SET side = 0 WHERE id = 1001", "INSERT INTO parted VALUES (1001, 1)"),
    (True, "INSERT INTO coded VALUES (1001, 0)", "INSERT INTO coded_child VALUES (-1, 1001)"),
)


def second_waits(c, first, second):
    """The follower stops at apply-read and run-replayed, so the first run cannot commit."""
    def observe():
        if len(at_event(c, FOLLOWER, "run-replayed")) == 2:
            return "replayed"
        return activity(c, WORKER, "'waits'", "state = 'active' AND query LIKE 'waiting%'")

    def drain():
        release(c, FOLLOWER, "run-replayed")
        return metric(c, FOLLOWER, "nodedb_tickets_open") == 0
    hold_applier(c)
    c.execute(1, first)
    c.execute(1, second)
    wait_for_backlog(c, 2)
    release(c, FOLLOWER, "apply-read")
    waits = wait_for(second, observe) != "replayed"
    wait_for("both commits", drain)
    return waits


def check_pairs(c, pairs):
    stop_applier(c, FOLLOWER, "apply-read,run-replayed")
    for waits, first, second in pairs:
        equal(second_waits(c, first, second), waits, second)
    finish(c, "run-replayed")


@test
def keyless_rows_are_ordered(c):
    check_pairs(c, PAIRS[:1])


@long_test
def only_dependent_transactions_wait(c):
    check_pairs(c, PAIRS[1:])


def terminate_replayed_run(c):
    """Returns false if a run has given up before all of them were replayed."""
    def are_settled():
        held = at_event(c, FOLLOWER, "run-replayed")
        return len(activity(c, WORKER, "pid", "state = 'active'")) == len(held)
    fall_behind(c)
    before = counter(c, "fallbacks")
    shown = local(c, FOLLOWER, "SELECT count(*) FROM journal")
    write(c, 12, no_changes)
    catch_up(c, 12, "run-read,run-replayed")
    all_at(c, "run-read")
    release(c, FOLLOWER, "run-read")
    wait_for("the replay", are_settled)
    pids = at_event(c, FOLLOWER, "run-replayed")
    if len(pids) == WORKERS:
        equal(local(c, FOLLOWER, "SELECT count(*) FROM journal"), shown)
        local(c, FOLLOWER, "SELECT pg_terminate_backend($1, 120000)", pids[1])
    finish(c, "run-read", "run-replayed")
    assert counter(c, "fallbacks") > before
    return len(pids) == WORKERS


@test
def terminated_worker_is_replaced_by_the_applier(c):
    assert any(terminate_replayed_run(c) for _ in range(ATTEMPTS))


@long_test
def backend_between_two_runs_hands_its_ticket_to_the_applier(c):
    with Session(c, FOLLOWER, SKIP_LOCKS, "SET nodedb.read_consistency = local",
                 "SET nodedb.stop_at = 'before-turn'") as session:
        fall_behind(c)
        before = counter(c, "fallbacks")
        last = write(c, 4, no_changes)[-1]
        wait_for_backlog(c, 4)
        session.start("INSERT INTO keyless VALUES (2001, 0)")
        stopped(c, FOLLOWER, "before-turn", session.pid)
        # The first of these runs waits for its turn, and the second one for the backend's row.
        write(c, 2, no_changes)
        write(c, 2, lambda _: ["UPDATE keyless SET b = b + 1 WHERE a = 2001"])
        catch_up(c, 9)
        wait_for("the earlier runs", lambda: local(
            c, FOLLOWER, "SELECT max(id) FROM journal") == str(last))
        wait_for("the later runs", lambda: activity(
            c, WORKER, "pid", "state = 'active' AND query LIKE 'waiting%'"))
        local(c, FOLLOWER, "SELECT pg_terminate_backend($1)", session.pid)
        equal(session.end(), "40003")
    finish(c)
    equal(local(c, FOLLOWER, "SELECT b FROM keyless WHERE a = 2001"), "2")
    equal(counter(c, "fallbacks"), before + 1)


@test
def session_that_blocks_a_later_run_is_aborted_as_usual(c):
    with Session(c, FOLLOWER, "SET nodedb.debug_skip_locks = 100") as blocker:
        blocker.execute("BEGIN; UPDATE account SET n = -1 WHERE id = 1005")
        fall_behind(c)
        before = counter(c, "fallbacks")
        write(c, 11, no_changes)
        write(c, 1, lambda _: ["SET LOCAL nodedb.debug_skip_locks = 100",
                               "UPDATE account SET n = 5 WHERE id = 1005"])
        catch_up(c, 12)
        finish(c)
        equal(blocker.start("COMMIT").end(), "40001")
        assert counter(c, "fallbacks") > before


def local_transactions(c, numbers):
    return int(c.value(FOLLOWER, "SELECT count(DISTINCT xmin::text) FROM journal WHERE id >= $1",
                       numbers[0]))


def decoded_transactions(c):
    rows = c.execute(FOLLOWER, "SELECT xid, data FROM pg_logical_slot_get_changes('s', NULL, NULL) "
                               "WHERE data LIKE 'table public.journal:%'")
    return [[int(data.rpartition(":")[2]) for _, data in group]
            for _, group in itertools.groupby(rows, lambda row: row[0])]


def check_logical_batches(c):
    fall_behind(c)
    numbers = write(c, 12, no_changes)
    catch_up(c, 12)
    finish(c)
    assert local_transactions(c, numbers) < len(numbers)
    c.execute(FOLLOWER, "SELECT pg_create_logical_replication_slot('s', 'test_decoding')")
    fall_behind(c)
    numbers = write(c, 12, no_changes)
    catch_up(c, 12)
    finish(c)
    seen = []
    wait_for("the decoded rows", lambda: seen.extend(decoded_transactions(c))
             or sum(map(len, seen)) >= len(numbers))
    equal(seen, [[number] for number in numbers])
    c.execute(FOLLOWER, "SELECT pg_drop_replication_slot('s')")


@long_test
def entries_are_combined_only_without_a_logical_slot(c):
    check_logical_batches(c)
    set_on_follower(c, "nodedb.appliers", 1)
    check_logical_batches(c)
    set_on_follower(c, "nodedb.appliers", WORKERS)


@test
def slot_created_during_a_run_gets_single_transactions(c):
    fall_behind(c)
    numbers = write(c, 12, no_changes)
    catch_up(c, 12, "run-read")
    all_at(c, "run-read")
    c.execute(FOLLOWER, "SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
              consistency="local")
    finish(c, "run-read")
    equal(local_transactions(c, numbers), len(numbers))
    c.execute(FOLLOWER, "SELECT pg_drop_replication_slot('s')")


@long_test
def index_function_that_reads_a_table_sees_earlier_transactions(c):
    create_index_that_reads_a_table(c)
    fall_behind(c)
    c.execute(1, "INSERT INTO lookup VALUES (1, 7)")
    c.execute(1, "INSERT INTO looked VALUES (1)")
    before = counter(c, "fallbacks")
    catch_up(c, 2, "run-commit")
    stopped(c, FOLLOWER, "run-commit")
    wait_for("the second run to give up", lambda: len(activity(
        c, WORKER, "pid", "state = 'active'")) == 1)
    finish(c, "run-commit")
    equal(c.value(FOLLOWER, "SET enable_seqscan = off; "
                            "SELECT count(*) FROM looked WHERE look_up(id) = 7"), "1")
    assert counter(c, "fallbacks") > before


@long_test
def processes_are_hit_at_every_step(c):
    events = ("run-read", "run-replayed", "run-commit")
    victims = (WORKER, "nodedb applier")
    for event, victim, number in itertools.product(events, victims, (signal.SIGINT, signal.SIGTERM,
                                                                     signal.SIGKILL)):
        fall_behind(c)
        write(c, 30)
        catch_up(c, 30, event)
        pid = stopped(c, FOLLOWER, event)
        if victim == "nodedb applier":
            pid = int(activity(c, victim, "pid")[0])
        stop_applier(c, FOLLOWER, "")
        os.kill(pid, number)
        if number == signal.SIGKILL:
            wait_for("the restart", lambda: str(pid) not in activity(c, victim, "pid")
                     and not at_event(c, FOLLOWER, event))
            c.wait_ready()
        finish(c, event)


@long_test
def table_lock_of_another_node_ends_a_round(c):
    fall_behind(c)
    write(c, 30)
    catch_up(c, 30, "run-read")
    all_at(c, "run-read")
    with Session(c, 2) as session:
        session.start("ALTER TABLE account ADD COLUMN note text")
        wait_for("the lock request", lambda: local(
            c, 1, "SELECT 1 FROM pg_locks WHERE relation = 'account'::regclass "
                  "AND mode = 'AccessExclusiveLock'"))
        stop_applier(c, FOLLOWER, "")
        wait_for("the schema change", lambda: release(c, FOLLOWER, "run-read") < 0
                 or not session.busy())
        equal(session.end(), "ok")
    finish(c)


@long_test
def another_database_has_its_own_workers(c):
    with c.connect(1, timeout=SECONDS) as session:
        session.execute("CREATE DATABASE second TEMPLATE template0")
    c.execute(1, "CREATE TABLE t (id int PRIMARY KEY, n int)", database="second")
    c.wait_caught_up()
    fall_behind(c)
    with c.connect(1, database="second") as session:
        for number in range(40):
            session.execute(f"INSERT INTO t VALUES ({number % 7}, 1) "
                            f"ON CONFLICT (id) DO UPDATE SET n = t.n * 3 + {number}")
    write(c, 12)
    catch_up(c, 52, "run-commit")
    pid = stopped(c, FOLLOWER, "run-commit")
    equal(activity(c, WORKER, "datname", f"pid = {pid}"), ["second"])
    finish(c, "run-commit")
    same_everywhere(c, "t", database="second")
    make(c, "DROP DATABASE second")


def write_randomly(c, node, seed, stop, errors):
    source = random.Random(seed)
    with c.connect(node) as connection:
        while not stop.is_set():
            try:
                connection.execute(";".join(random_changes(source, source.randint(2000, 10 ** 9))))
            except Error as error:
                if error.sqlstate not in ("40P01", "23505", "23503", "40001", "57P01", "40003"):
                    errors.append(error)
                    return


@long_test
def random_load_on_all_nodes_with_failures(c):
    """Local commits lie between the runs, and workers are canceled and terminated meanwhile."""
    stop, errors = threading.Event(), []
    threads = [threading.Thread(target=write_randomly, args=(c, node, seed, stop, errors))
               for seed, node in enumerate((1, 1, 1, 2, 2, 2, 3, 3))]
    goal = counter(c, "applied") + 3000
    for thread in threads:
        thread.start()
    try:
        while counter(c, "applied") < goal and not errors:
            step = counter(c, "applied") + 100
            poll("more commits", lambda: errors or counter(c, "applied") >= step, SECONDS)
            for pid in activity(c, WORKER, "pid")[:1]:
                function = generator.choice(("pg_cancel_backend", "pg_terminate_backend"))
                local(c, FOLLOWER, f"SELECT {function}($1)", pid)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    equal(errors, [])
    finish(c)


main()

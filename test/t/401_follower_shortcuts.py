#!/usr/bin/env python3
"""The shortcuts that save a follower's round trips give the results of one server.

They are in locks/drawn.c and session/read_parent.c. Each scenario runs on plain PostgreSQL,
and on a follower that has not applied another node's commit. Planted bugs
(nodedb.debug_read_bug) show that the scenarios reach the shortcuts.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import random
import threading

from harness import Error, equal, fixture, main, poll, same_everywhere, setup, test
from pq import Connection
from scenario import SKIP_LOCKS, local, make
from workers import paused
import plain

setup(nodes=3, scope="server", conf=["nodedb.statement_retries = 0"])

LEADER, FOLLOWER, OTHER = 1, 2, 3
SCHEMA = """
    CREATE SCHEMA {0}; SET search_path = {0};
    CREATE TABLE parent (id bigint PRIMARY KEY, name text UNIQUE, stock int CHECK (stock >= 0));
    CREATE TABLE child (id serial PRIMARY KEY, parent bigint REFERENCES parent, code text UNIQUE);
    INSERT INTO parent VALUES (1, 'one', 0), (2, 'two', 0)"""
ADD = "INSERT INTO child (parent) VALUES (%d) RETURNING id"
LOCK = "BEGIN; SELECT FROM parent WHERE id = 1 FOR UPDATE"
SELL = "UPDATE parent SET stock = stock - 1 WHERE id = 1"
REFILL = "UPDATE parent SET stock = 5 WHERE id = 1"
TAKE_NEXT = "INSERT INTO child (id) VALUES (2)"

# The session runs `first`, another one runs `other`, and the session runs `statement`. While that
# waits, the other session runs `end`.
Scenario = collections.namedtuple("Scenario", "other statement first end",
                                  defaults=("BEGIN", "SELECT"))
NEW_PARENT = Scenario("INSERT INTO parent VALUES (3)", ADD % 3)
OPEN_DUPLICATE = Scenario("BEGIN; " + TAKE_NEXT, ADD % 1, end="COMMIT")

schemas = ("s%d" % number for number in itertools.count())
cleanup = contextlib.ExitStack()
oracle = []


@fixture
def servers(c):
    oracle.append(cleanup.enter_context(plain.server(c)))
    c.lead(1, FOLLOWER)
    c.lead(1, LEADER)


def outcome(call, *arguments):
    try:
        return [tuple(row) for row in call(*arguments)]
    except Error as error:
        return error.sqlstate


def play(scenario, session, other, lagging, observe):
    schema = next(schemas)
    other.execute(SCHEMA.format(schema))
    session.execute("SET search_path = " + schema)
    session.execute("SELECT nextval('child_id_seq') FROM parent LIMIT 1")
    session.execute(scenario.first)
    with lagging():
        other.execute(scenario.other)
        session.send(scenario.statement)
        poll("an answer or a lasting wait", lambda: not session.waiting() or observe(
            "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND wait_event IS NOT NULL"
            " AND state = 'active' AND now() - query_start > '50 ms'", session.pid), 60, 0.01)
        ended = outcome(other.execute, scenario.end)
    return [outcome(session.result), ended, outcome(session.execute, "COMMIT"),
            outcome(other.execute, "SELECT p::text FROM parent p UNION ALL"
                                   " SELECT c::text FROM child c ORDER BY 1")]


def on_one_server(scenario):
    dsn = oracle[0].dsn()
    with Connection(dsn) as session, Connection(dsn) as other, Connection(dsn) as observer:
        return play(scenario, session, other, contextlib.nullcontext, observer.value)


def on_follower(c, scenario, bug="none"):
    with c.connect(FOLLOWER) as session, c.connect(OTHER) as other:
        session.execute("SET nodedb.debug_read_bug = " + bug)
        return play(scenario, session, other, lambda: paused(c, FOLLOWER, "applier"),
                    lambda *query: local(c, FOLLOWER, *query))


def compare(c, *scenarios):
    for scenario in scenarios:
        equal(on_follower(c, scenario), on_one_server(scenario), str(scenario))


@test
def a_foreign_key_check_sees_acknowledged_commits(c):
    remove = "DELETE FROM parent WHERE id = 1"
    with_grant = "INSERT INTO parent SELECT generate_series(10, 40); COMMIT;" \
                 "INSERT INTO child SELECT n, n FROM generate_series(10, 40) n; COMMIT; BEGIN"
    compare(c, NEW_PARENT,
            NEW_PARENT._replace(first="BEGIN; SELECT FROM parent"),
            Scenario(remove, ADD % 1),
            Scenario(remove, ADD % 1, first=with_grant),
            Scenario(remove + "; INSERT INTO parent VALUES (1)", ADD % 1),
            Scenario("UPDATE parent SET id = 3 WHERE id = 1", ADD % 1),
            Scenario("UPDATE parent SET name = 'new' WHERE id = 1", ADD % 1),
            Scenario(REFILL, ADD % 1 + "; SELECT stock FROM parent WHERE id = 1"),
            Scenario("BEGIN; " + remove, ADD % 1, end="COMMIT"),
            Scenario(ADD % 1, remove))
    equal(on_follower(c, NEW_PARENT, "no_recheck")[0], "23503")


@test
def no_unrelated_row_or_value_is_locked(c):
    with c.connect(FOLLOWER) as session, c.connect(OTHER) as other:
        play(Scenario("UPDATE parent SET name = NULL; UPDATE parent SET name = 'one' WHERE id = 2;"
                      "COMMIT;" + LOCK, "INSERT INTO named VALUES ('one')",
                      first="CREATE TABLE named (name text REFERENCES parent (name));"
                            "SET lock_timeout = '10s'"),
             session, other, lambda: paused(c, FOLLOWER, "applier"),
             lambda *query: local(c, FOLLOWER, *query))
        equal(session.value("SELECT count(*) FROM named"), "1")
        other.execute("COMMIT; SET lock_timeout = '10s'")
        (_, spare), = session.execute("BEGIN;" + ADD % 1 + ", nextval('child_id_seq')")
        other.execute("INSERT INTO child (id) VALUES ($1)", spare)


@test
def a_drawn_value_meets_its_duplicate(c):
    coded = "INSERT INTO child (code) VALUES ('x') RETURNING id"
    compare(c, OPEN_DUPLICATE,
            OPEN_DUPLICATE._replace(end="ROLLBACK"),
            Scenario(TAKE_NEXT, ADD % 1),
            Scenario("DELETE FROM child", ADD % 1, first=TAKE_NEXT + "; COMMIT; BEGIN"),
            Scenario("BEGIN; INSERT INTO child SELECT generate_series(40, 2, -1)", ADD % 1,
                     end="COMMIT"),
            Scenario("BEGIN; " + ADD % 1, TAKE_NEXT, end="COMMIT"),
            Scenario("BEGIN; %s; SELECT setval('child_id_seq', 1)" % (ADD % 1), ADD % 1,
                     end="COMMIT"),
            Scenario(coded, coded),
            Scenario("BEGIN; " + coded, coded, end="COMMIT"))
    equal("40001" in on_follower(c, OPEN_DUPLICATE, "unattached_locks"), True)


@test
def a_change_after_a_row_lock_sees_acknowledged_commits(c):
    compare(c, Scenario(REFILL, SELL, first=LOCK.replace("id = 1", "id = 2")),
            Scenario(REFILL, SELL, first=LOCK.replace("FOR UPDATE", "FOR KEY SHARE")),
            Scenario(REFILL, SELL, first=LOCK.replace("id = 1", "id = 1 AND stock > 0")),
            Scenario(REFILL, SELL,
                     first=LOCK.replace(";", "; SAVEPOINT s;") + "; ROLLBACK TO s; RELEASE s"),
            Scenario("DELETE FROM parent WHERE id = 2", SELL, first=LOCK),
            Scenario("DELETE FROM parent WHERE id = 2",
                     "UPDATE parent SET name = 'two' WHERE id = 1", first=LOCK))


@test
def a_lost_lock_gives_no_stale_result(c):
    lost = Scenario(SKIP_LOCKS + "; " + REFILL, SELL, first=LOCK)
    equal(on_follower(c, lost)[0], "40001")
    equal(on_follower(c, lost._replace(statement=REFILL + " AND stock = 0"))[0], "40001")
    reading = lost._replace(statement="SELECT stock FROM parent WHERE id = 1")
    equal(on_follower(c, reading)[0], "40001")
    equal(on_follower(c, reading._replace(first="BEGIN; " + REFILL))[0], "40001")
    orphan = Scenario(SKIP_LOCKS + "; DELETE FROM parent WHERE id = 1", ADD % 1)
    locked = orphan._replace(first=LOCK)
    equal(on_follower(c, locked, "no_confirmation")[0], [("2",)])
    for scenario in orphan, locked, orphan._replace(first="BEGIN; " + REFILL):
        equal(on_follower(c, scenario)[0] in ("40001", "23503"), True, str(scenario))
    compare(c, orphan._replace(first="BEGIN; SAVEPOINT s"),
            orphan._replace(first="SET nodedb.read_consistency = fenced; BEGIN"))


def order(here, there, number):
    """Each step depends on the commit that the other node has just acknowledged."""
    there.execute("INSERT INTO parent VALUES ($1, NULL, 0)", number)
    here.execute("BEGIN")
    child = here.value(ADD % number)
    stock = int(here.value("SELECT stock FROM parent WHERE id = 1 FOR UPDATE"))
    here.execute("UPDATE parent SET stock = $1 WHERE id = 1", stock + 1)
    here.execute("COMMIT")
    equal(outcome(there.execute, "INSERT INTO child (id) VALUES ($1)", child), "23505")
    there.execute("DELETE FROM child WHERE id = $1", child)
    there.execute("DELETE FROM parent WHERE id = $1", number)
    equal(outcome(here.execute, ADD % number), "23503")
    return stock


@test
def leader_changes_cause_no_error_and_lose_no_update(c):
    make(c, SCHEMA.format("history"))
    numbers, stocks, done = itertools.count(10), [], threading.Event()

    def work():
        with c.connect(FOLLOWER) as one, c.connect(OTHER) as another:
            for session in one, another:
                session.execute("SET search_path = history")
            while not done.is_set():
                stocks.append(order(*random.sample([one, another], 2), next(numbers)))

    def advance():
        goal = len(stocks) + 15
        poll("more orders", lambda: len(stocks) >= goal or any(w.done() for w in workers))

    with concurrent.futures.ThreadPoolExecutor(3) as threads:
        workers = [threads.submit(work) for _ in range(3)]
        try:
            for node in FOLLOWER, LEADER, OTHER, LEADER:
                c.lead(1, node)
                advance()
            c.kill(LEADER)
            advance()
            c.start(LEADER)
            advance()
        finally:
            done.set()
    for worker in workers:
        worker.result()
    equal(sorted(stocks), list(range(len(stocks))))
    c.wait_ready()
    same_everywhere(c, "history.parent", "history.child")


with cleanup:
    main()

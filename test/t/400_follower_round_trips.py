#!/usr/bin/env python3
"""A statement at a follower takes at most one round trip, while all nodes use the same tables.

The nodes talk through delay lines. Load can only make a statement slower, so its fastest run gives
an upper bound for its round trips. The nodes take turns, which keeps them from getting table grants
for their changes.
"""
import contextlib
import os
import sys
import time

from harness import equal, fixture, main, setup, test
from scenario import make

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "bench"))
from suite.hardware import Hardware  # noqa: E402

setup(nodes=3, scope="server", conf=["nodedb.election_timeout = 3s"])

LEADER, FOLLOWER = 1, 2
ROUND_TRIP_SECONDS = 0.04
ATTEMPTS = 20
# Pairs of a statement and its round trips. {n} differs in each transaction.
CHECKOUT = [
    ("SELECT * FROM users WHERE id = {n}", 1),
    ("SELECT * FROM addresses WHERE owner = {n}", 1),
    ("INSERT INTO purchases (buyer, at) VALUES ({n}, now()) RETURNING id", 1),
    *((sql % ("{n} + %d" % (1000 * line)), 1) for line in range(3) for sql in (
        "SELECT * FROM products WHERE id = %s",
        "INSERT INTO lines (purchase, product) VALUES ({id}, %s)",
        "UPDATE products SET stock = stock - 1 WHERE id = %s")),
    ("UPDATE users SET seen = now() WHERE id = {n}", 1),
    ("SELECT count(*) FROM purchases WHERE buyer = {n}", 1),
    ("COMMIT", 2)]

numbers = iter(range(1, 1000))
cleanup = contextlib.ExitStack()


@fixture
def distant_nodes(c):
    make(c, """
        CREATE TABLE users (id bigint PRIMARY KEY, seen timestamptz);
        CREATE TABLE addresses (id bigint PRIMARY KEY, owner bigint REFERENCES users);
        CREATE TABLE products (id bigint PRIMARY KEY, stock int);
        CREATE TABLE purchases (id bigserial PRIMARY KEY, buyer bigint REFERENCES users,
                                at timestamptz);
        CREATE TABLE lines (id bigserial PRIMARY KEY, purchase bigint REFERENCES purchases,
                            product bigint REFERENCES products);
        CREATE TABLE logins (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, email text UNIQUE,
                             secret uuid DEFAULT gen_random_uuid());
        CREATE TABLE tags (id smallint GENERATED ALWAYS AS IDENTITY (INCREMENT -3) PRIMARY KEY,
                           name text);
        CREATE TABLE pages (id bigint PRIMARY KEY, hits int);
        INSERT INTO pages SELECT generate_series(1, 3000), 0;
        INSERT INTO users SELECT generate_series(1, 1000);
        INSERT INTO products SELECT generate_series(1, 3000), 100""")
    preload = os.environ.get("LD_PRELOAD", "")
    hardware = Hardware(c.dir)
    os.environ["LD_PRELOAD"] = preload + " " + hardware.environment["LD_PRELOAD"]
    ports = [server.listen for server in c.servers.values()]
    for node in c:
        c.stop(node)
    hardware.add_delay_lines(ports)
    for process in hardware.delay_lines.values():
        cleanup.callback(cleanup.enter_context(process).kill)
    for node in sorted(c, reverse=True):  # the lower ID dials
        c.start(node)
    os.environ["LD_PRELOAD"] = preload
    c.wait_ready()
    c.lead(1, FOLLOWER)
    c.lead(1, LEADER)
    hardware.set_delays(round_trip_us=int(ROUND_TRIP_SECONDS * 1e6))


def measure(c, sessions, steps):
    """Run the transaction on all nodes, and return the round trips of each step at FOLLOWER."""
    names = {node: {"n": next(numbers)} for node in c}
    trips = []
    for session in sessions.values():
        session.execute("BEGIN")
    for sql, _ in steps:
        for node, session in sessions.items():
            began = time.monotonic()
            rows = session.execute(sql.format(**names[node]))
            if node == FOLLOWER:
                trips.append(int((time.monotonic() - began) / ROUND_TRIP_SECONDS))
            if "RETURNING id" in sql:
                names[node]["id"] = rows[0][0]
    return trips


def check_round_trips(c, steps):
    wanted, runs = [trips for _, trips in steps], []
    with contextlib.ExitStack() as stack:
        sessions = {node: stack.enter_context(c.connect(node)) for node in c}
        for _ in range(ATTEMPTS):
            c.lead(1, LEADER)
            runs.append(measure(c, sessions, steps))
            fewest = [min(trips) for trips in zip(*runs)]
            if all(got <= limit for got, limit in zip(fewest, wanted)):
                break
    equal(fewest[:-1], wanted[:-1], "round trips of the statements")
    equal(1 <= fewest[-1] <= wanted[-1], True, "%d round trips of COMMIT" % fewest[-1])


@test
def fourteen_statements_take_sixteen_round_trips(c):
    equal((len(CHECKOUT) - 1, sum(trips for _, trips in CHECKOUT)), (14, 16))
    check_round_trips(c, CHECKOUT)


@test
def an_insert_locks_all_its_values_with_nextval(c):
    check_round_trips(c, [
        ("INSERT INTO logins (email) VALUES ('{n}@example.com')", 1),
        ("INSERT INTO tags (name) VALUES ('a'), ('b'), ('c')", 1),
        ("COMMIT", 2)])


@test
def a_changed_row_is_read_without_a_round_trip(c):
    check_round_trips(c, [
        ("SELECT hits FROM pages WHERE id = {n} FOR UPDATE", 1),
        ("UPDATE pages SET hits = hits + 1 WHERE id = {n}", 1),
        ("SELECT hits FROM pages WHERE id = {n}", 0),
        ("SELECT hits FROM pages WHERE id = {n} + 1000", 1),
        ("COMMIT", 2)])


with cleanup:
    main()

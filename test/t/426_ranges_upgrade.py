#!/usr/bin/env python3
"""SERIALIZABLE range reads miss no phantom during a rolling upgrade from 0.6, and narrow after it.

Only `make test-long` runs this.
"""
import itertools
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.6"
import released  # noqa: E402
from harness import Error, equal, fails, long_program, main, poll, setup, test  # noqa: E402

long_program()
setup(nodes=3, programs=released.for_this_test(), conf=[released.PRELOAD])

BEGIN = "BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off;"
READ = "SELECT * FROM t WHERE k BETWEEN %d AND %d"
DECIDE = "INSERT INTO decided VALUES (1); COMMIT"


def insert(c, node, key):
    c.execute(node, BEGIN + "INSERT INTO t VALUES (%d); COMMIT" % key)


def outcome(c, reading, writing, key):
    with c.connect(reading) as reader:
        reader.execute(BEGIN + READ % (10, 20))
        insert(c, writing, key)
        try:
            reader.execute(DECIDE)
            return "ok"
        except Error as error:
            return error.sqlstate


def upgrade(c, node):
    c.stop(node)
    c.servers[node].programs = released.BIN
    c.start(node)
    c.wait_ready()


@test
def no_phantom_at_any_stage(c):
    c.execute(1, "CREATE TABLE t (k int); CREATE INDEX ON t (k); CREATE TABLE decided (n int)")
    for node in 1, 2:
        upgrade(c, node)
        for reading, writing in itertools.permutations(c, 2):
            equal(outcome(c, reading, writing, 15), "40001")
    with c.connect(1) as early_reader, c.connect(2) as early_writer, c.connect(1) as reader:
        early_reader.execute(BEGIN + "SELECT FROM t WHERE k = 0")
        insert(c, 3, 105)
        early_writer.execute(BEGIN + "INSERT INTO t VALUES (205)")
        upgrade(c, 3)
        poll("range keys", lambda: outcome(c, 1, 2, 21) == "ok")
        equal(early_reader.execute(READ % (100, 110)), [])
        fails("40001", early_reader.execute, DECIDE)
        reader.execute(BEGIN + READ % (200, 210))
        early_writer.execute("INSERT INTO t VALUES (300); COMMIT")
        fails("40001", reader.execute, DECIDE)
    equal(outcome(c, 1, 2, 20), "40001")


main()

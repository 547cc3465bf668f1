#!/usr/bin/env python3
"""Values keep working during a rolling upgrade from 0.6, which sends many of them as text.

Group 2 is on nodes 2 and 3 only. Only `make test-long` runs this.
"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.6"
import released  # noqa: E402
import replicas  # noqa: E402
from damage import a_round  # noqa: E402
from harness import equal, fails, long_program, main, poll, setup, test  # noqa: E402

long_program()
setup(nodes=3, factor=2, init_options="data_groups => 2",
      programs=released.for_this_test(), conf=[released.PRELOAD, "nodedb.compare_rate = 1GB"])

TABLES = ("near", "far")
ROW = "'1.2345678', ROW('ok', 'near'), '{ok}'"


def write_from_every_node(c, stage):
    for table in TABLES:
        for node in c:
            c.execute(node, "INSERT INTO %s VALUES (0, %s)" % (table, ROW))
            c.execute(node, "UPDATE %s SET n = n + 1" % table)
        for node in c:
            equal(c.value(node, "SELECT count(*) FROM %s WHERE p = '(ok,near)'::pair" % table),
                  str(3 * stage))


def check_row_locks(c):
    """Every release makes the same key from a row's image."""
    for holder in c:
        with c.connect(holder) as first, c.connect(holder % 3 + 1) as second:
            first.execute("BEGIN; SELECT FROM near FOR UPDATE")
            fails("55P03", second.execute, "SELECT FROM near FOR UPDATE NOWAIT")


def check_sizes(c):
    """A node of this release gets the sizes of a remote table from replicas of either release."""
    here = replicas.node_without(c, 2)
    sizes = ("SELECT pg_relation_size('far'), pg_table_size('far'), pg_indexes_size('far'),"
             " pg_total_relation_size('far'), pg_relation_size('far_n_idx')")
    poll("a replica's sizes", lambda: c.execute(here, sizes) in [
        c.execute(node, sizes) for node in replicas.holders(c, 2)])
    c.execute(here, "SELECT pg_relation_size(oid), pg_relation_size(oid, 'vm') FROM pg_class")


def is_exact(c):
    c.execute(1, "TRUNCATE probe; INSERT INTO probe VALUES ('1.2345678')")
    return c.value(2, "SELECT seg_lower(s) FROM probe") == "1.2345678"


@test
def values_are_text_and_then_binary(c):
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    c.execute(2, "CREATE TEMP TABLE shift (a text)")
    c.execute(1, """
        CREATE EXTENSION seg; CREATE TYPE mood AS ENUM ('ok');
        CREATE TYPE pair AS (m mood, t regclass);
        CREATE TABLE near (n int, s seg, p pair, m mood[]); CREATE TABLE far (LIKE near);
        SELECT nodedb.place_table('far', 2); CREATE INDEX ON far (n);
        CREATE TABLE probe (s seg)""")
    write_from_every_node(c, 1)
    for node in c:
        equal(is_exact(c), False)
        a_round(c)
        equal(c.execute(1, "SELECT table_name FROM nodedb.differences"), [])
        if node == 3:
            c.execute(1, "CREATE TABLE gone (); CREATE TABLE audit AS SELECT 'gone'::regclass AS t")
            c.execute(1, "DROP TABLE gone")
        c.stop(node)
        c.servers[node].programs = released.BIN
        c.start(node)
        c.wait_ready()
        replicas.wait_settled(c)
        if node == 3:
            poll("the binary format", lambda: is_exact(c))
        write_from_every_node(c, node + 1)
        check_row_locks(c)
        check_sizes(c)
        replicas.place(c, 2, [1, 3] if node % 2 else [2, 3])
    c.execute(2, "DELETE FROM audit")
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM audit"), "0")
    a_round(c)
    equal(c.execute(1, "SELECT table_name FROM nodedb.differences"), [])


main()

#!/usr/bin/env python3
"""A replica finds the rows of a table without a key without scanning the table for each of them."""
from harness import equal, main, poll, same_everywhere, setup, test

setup(nodes=2, conf=["autovacuum = off"])

ROWS = 40000
CHANGED = 2000
# Changes its rows in an order that has nothing to do with their positions.
SHUFFLED = """SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_seqscan = off;
    SET enable_hashagg = off; DO $$DECLARE row tid; BEGIN
    FOR row IN SELECT ctid FROM {0} WHERE {2} ORDER BY md5(ctid::text) LIMIT %d LOOP
    {1} WHERE ctid = row; END LOOP; END$$""" % CHANGED


def work_of_replica(c, table, changes):
    """The rows that node 2 has read and its accesses to pages, once it has reported the changes."""
    query = """SELECT seq_tup_read + coalesce(idx_tup_fetch, 0) + heap_blks_hit + heap_blks_read
               FROM pg_stat_user_tables JOIN pg_statio_user_tables USING (relid)
               WHERE relid = $1::regclass AND n_tup_upd + n_tup_del = $2"""
    return int(poll("the statistics", lambda: c.value(2, query, table, changes)))


def check_work(c, table, changes):
    scans = work_of_replica(c, table, changes) / ROWS
    equal(scans < 50, True, "%d changes cost as much as %.0f scans" % (changes, scans))
    same_everywhere(c, table)


def check(c, table, values, statement, index=None, where="true"):
    c.execute(1, "CREATE TABLE %s AS SELECT %s FROM generate_series(1, %d) i"
              % (table, values, ROWS))
    if index:
        c.execute(1, index)
    c.execute(1, SHUFFLED.format(table, statement, where))
    check_work(c, table, CHANGED)


@test
def rows_in_another_order(c):
    check(c, "distinct_rows", "i, md5(i::text) AS t", "DELETE FROM distinct_rows")


@test
def many_equal_rows(c):
    check(c, "equal_rows", "i / 15000 AS i, NULL::text AS t", "DELETE FROM equal_rows")


@test
def containers_and_long_values(c):
    c.execute(1, "CREATE TYPE mood AS ENUM ('a', 'b')")
    check(c, "containers", "ARRAY['a'::mood] AS m, ARRAY[i] AS a, ''::text AS e, 1.0 AS n,"
          " repeat('x', CASE WHEN i % 4 = 0 THEN 8190 + i % 5 END) AS t",
          "UPDATE containers SET n = 1.00", where="t IS NOT NULL")


@test
def an_index_that_selects_little(c):
    check(c, "flagged", "i, i % 2 = 0 AS flag", "UPDATE flagged SET i = -i",
          index="CREATE INDEX ON flagged (flag)")


@test
def a_unique_index_with_nulls(c):
    check(c, "nulls", "i, NULL::int AS u", "DELETE FROM nulls",
          index="CREATE UNIQUE INDEX ON nulls (u)")


@test
def rows_that_the_transaction_has_just_written(c):
    c.execute(1, "CREATE TABLE fresh AS SELECT i, 0 AS n FROM generate_series(1, %d) i" % ROWS)
    c.execute(1, "CREATE INDEX ON fresh (abs(i)); ANALYZE fresh")
    c.execute(1, """DO $$BEGIN FOR k IN 1..500 LOOP
        UPDATE fresh SET n = 1 WHERE abs(i) = k * 7919 % 20000;
        UPDATE fresh SET n = 2 WHERE abs(i) = k * 7919 % 20000;
        INSERT INTO fresh VALUES (-50000 - k, 0);
        UPDATE fresh SET n = 3 WHERE abs(i) = k * 7919 % 20000;
        DELETE FROM fresh WHERE abs(i) = 50000 + k; END LOOP; END$$""")
    check_work(c, "fresh", CHANGED)


@test
def long_values_of_equal_length(c):
    c.execute(1, "CREATE TABLE long (t text); ALTER TABLE long ALTER t SET STORAGE EXTERNAL;"
                 " INSERT INTO long SELECT lpad(i::text, 9000) FROM generate_series(1, 1000) i")
    c.execute(1, SHUFFLED.format("long", "DELETE FROM long", "true"))
    work = work_of_replica(c, "long", 1000)
    equal(work < 100 * 1000, True, "1000 changes cost %d" % work)


def check_single_rows(c, index, type_name="text"):
    c.execute(1, "DROP TABLE IF EXISTS log; DROP TYPE IF EXISTS kind;"
                 " CREATE TYPE kind AS ENUM ('a');"
                 " CREATE TABLE log AS SELECT NULL::text AS level, 'a'::kind,"
                 " ('n' || i)::%s AS id, 0 AS n FROM generate_series(1, %d) i"
              % (type_name, ROWS))
    c.execute(1, "CREATE UNIQUE INDEX ON log (level); CREATE INDEX ON log " + index)
    c.wait_caught_up()
    before = work_of_replica(c, "log", 0)
    for i in range(40):
        c.execute(1, "UPDATE log SET n = n + 1 WHERE id = $1", "n%d" % (ROWS - i * 7919 % 20000))
        c.wait_caught_up()
    scans = (work_of_replica(c, "log", 40) - before) / ROWS
    equal(scans < 2, True, "40 changes cost as much as %.0f scans" % scans)
    same_everywhere(c, "log")


@test
def single_rows_are_found_by_the_most_selective_index(c):
    check_single_rows(c, "(kind, id, abs(n))")


@test
def single_rows_are_found_by_an_extensions_hash_index(c):
    c.execute(1, "CREATE EXTENSION citext")
    check_single_rows(c, "USING hash (id)", "citext")


main()

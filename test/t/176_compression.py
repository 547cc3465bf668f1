#!/usr/bin/env python3
"""Every node applies a row that fits in an index only if it is compressed with lz4.

Only node 1 uses lz4, and only where a case says so. test/pg/run covers the forms of values.
"""
from harness import equal, fails, long_program, main, poll, same_everywhere, setup, skip, test
from backlog import FOLLOWER, catch_up, counter, fall_behind
from damage import a_round, behind_its_back, wait_repaired
from large import applied
from scenario import SECONDS, local, make, rebuild_from_copy

long_program()
# A fixed number of appliers makes even a short backlog parallel.
setup(nodes=3, conf=["nodedb.appliers = 2", "nodedb.compare_rate = 1GB", "autovacuum = off"])

TOO_LARGE = "54000"
WIDE = "repeat('a', 400000)"  # pglz leaves 4.6 kB and lz4 1.6 kB; a btree takes 2.7 kB
LZ4 = "SET default_toast_compression = lz4"
INSERT = "INSERT INTO t (id, a) VALUES (1, %s)" % WIDE
EXPRESSION_INDEX = "CREATE INDEX ON t (lower(a))"
FILL = """INSERT INTO t (id, pad) SELECT g, repeat(md5(g::text), 50)
          FROM generate_series(2, 4000) g"""
STATE = """SELECT count(*), string_agg(DISTINCT pg_column_compression(a), ','),
                  (SELECT count(*) FROM pg_index WHERE indrelid = 't'::regclass AND indisvalid)
           FROM t"""


def require_lz4(c):
    if "lz4" not in c.value(1, "SELECT enumvals FROM pg_settings"
                               " WHERE name = 'default_toast_compression'"):
        skip("the server was built without lz4")


def run(c, *statements):
    """Run the statements on a new table, in one session of node 1."""
    require_lz4(c)
    make(c, "DROP TABLE IF EXISTS t CASCADE; CREATE EXTENSION IF NOT EXISTS amcheck",
         "CREATE TABLE t (id int PRIMARY KEY, a text, b text COMPRESSION lz4, pad text)")
    with c.connect(1) as session:
        for statement in statements:
            session.execute(statement)
    check(c)


def check(c):
    same_everywhere(c, "t")
    for i in c:
        equal(c.execute(i, STATE), c.execute(1, STATE), "node %d" % i)
        c.execute(i, "SELECT bt_index_check(indexrelid) FROM pg_index"
                     " WHERE indrelid = 't'::regclass")


@test
def rows_are_applied(c):
    run(c, "CREATE INDEX ON t (a)", EXPRESSION_INDEX, LZ4, INSERT, "UPDATE t SET a = a || 'b'")
    fails(TOO_LARGE, c.execute, 2, "INSERT INTO t VALUES (2, %s)" % WIDE)
    run(c, INSERT, "UPDATE t SET b = a || ''", "UPDATE t SET a = b", "CREATE INDEX ON t (a)")
    run(c, INSERT, "ALTER TABLE t ALTER a SET COMPRESSION lz4", "UPDATE t SET a = a || ''",
        "CREATE INDEX ON t (a)")


@test
def commands_are_replayed(c):
    run(c, INSERT, LZ4, EXPRESSION_INDEX, "ALTER TABLE t ALTER id TYPE bigint",
        "ALTER TABLE t ADD r float8 DEFAULT random()", "REINDEX TABLE t", "VACUUM FULL t",
        "CLUSTER t USING t_pkey", "UPDATE t SET id = 2",
        "CREATE MATERIALIZED VIEW v AS SELECT a, a || 'b' AS longer FROM t",
        "CREATE INDEX ON v (longer); CREATE INDEX ON v (lower(a))", "REFRESH MATERIALIZED VIEW v")
    same_everywhere(c, "v")


@test
def database_and_node_settings_count(c):
    require_lz4(c)
    database = c.value(1, "SELECT current_database()")
    for scope in ("ALTER DATABASE " + database, "ALTER SYSTEM"):
        c.execute(1, scope + " " + LZ4)
        await_setting(c, "lz4")
        run(c, EXPRESSION_INDEX, INSERT, "CREATE INDEX ON t (upper(a))")
        c.execute(1, scope + " RESET default_toast_compression")
        await_setting(c, "pglz")


def await_setting(c, method):
    c.execute(1, "SELECT pg_reload_conf()")
    poll("the setting", lambda: c.value(1, "SHOW default_toast_compression") == method)


@test
def concurrent_build_uses_the_method_of_its_session(c):
    run(c, INSERT, LZ4, "CREATE INDEX CONCURRENTLY ON t (lower(a)) -- a comment")


@test
def update_is_applied_if_only_the_origin_needs_no_index_entry(c):
    """The update is HOT on node 1. Node 2 has filled the page, so it needs an index entry."""
    run(c, EXPRESSION_INDEX, LZ4, INSERT, "INSERT INTO t (id) VALUES (2)")
    with c.connect(2) as filler:
        filler.execute("BEGIN; INSERT INTO t (id) SELECT generate_series(3, 1000)")
        c.execute(1, "UPDATE t SET pad = 'x' WHERE id = 1")
        poll("the update", lambda: local(c, 2, "SELECT pad FROM t WHERE id = 1") == "x",
             SECONDS)
        filler.execute("ROLLBACK")
    page = "SELECT ctid::text ~ '^.0,' FROM t WHERE id = 1"
    equal([c.value(i, page) for i in (1, 2)], ["t", "f"])
    check(c)


@test
def bulk_appliers_apply_rows_and_an_early_index_build(c):
    before = applied(c, 2)
    run(c, EXPRESSION_INDEX, LZ4, INSERT + ";" + FILL, "CREATE INDEX ON t (upper(a))")
    poll("two commits of a bulk applier", lambda: applied(c, 2) == before + 2, SECONDS)


@test
def parallel_appliers_apply_rows(c):
    """A run gives up after a short lock wait, so the backlog may have to be repeated."""
    make(c, "CREATE TABLE tick (n int)")
    before = counter(c, "applied")

    def is_applied_in_parallel():
        run(c, EXPRESSION_INDEX)
        fall_behind(c)
        for number in range(40):
            c.execute(1, "%s; INSERT INTO t VALUES (%d, %s)" % (LZ4, number, WIDE))
        catch_up(c, 40)
        check(c)
        return counter(c, "applied") > before
    poll("a parallel run", is_applied_in_parallel, SECONDS)


@test
def missing_row_is_repaired(c):
    run(c, "ALTER TABLE t ALTER a SET COMPRESSION pglz", "CREATE INDEX ON t (a)", EXPRESSION_INDEX,
        LZ4, "INSERT INTO t (id, b) VALUES (1, %s)" % WIDE, "UPDATE t SET a = b")
    behind_its_back(c, FOLLOWER, "t", "DELETE FROM t")
    a_round(c)
    wait_repaired(c, FOLLOWER, "t")
    check(c)


@test
def node_is_rebuilt_from_a_copy(c):
    run(c, EXPRESSION_INDEX, LZ4, INSERT)
    rebuild_from_copy(c, FOLLOWER)
    c.execute(1, LZ4 + "; UPDATE t SET id = 2")
    check(c)


main()

#!/usr/bin/env python3
"""A statement that changes or locks remote rows receives only those that pass its conditions.

Node 2 holds the table, and the sessions run on node 1. Heap tables in a node-local database give
the expected results. 196_queries.py also generates such statements.
"""
import re

from harness import Error, equal, fixture, main, poll, setup, test
from lock_sessions import Sessions
import replicas
from scenario import metric, release, stopped
import untidy

setup(nodes=2, factor=1, init_options="data_groups => 2")

ROWS = 3000
FEW = 100
SCHEMA = """
    CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
    CREATE TABLE t (id int PRIMARY KEY, gone int, kind int, n int, m mood, at timestamptz,
                    span int4range, area circle);
    ALTER TABLE t DROP gone;
    CREATE INDEX ON t (kind);
    CREATE INDEX ON t USING gist (area);
    CREATE SEQUENCE calls;
    CREATE FUNCTION is_odd(int) RETURNS boolean IMMUTABLE COST 0.01 LANGUAGE plpgsql
        AS 'BEGIN RETURN $1 % 2 = 1; END'"""
LOAD = """
    INSERT INTO t SELECT i, i %% 3, i, (enum_range(NULL::mood))[least(i, 3)],
        '2020-01-01 UTC'::timestamptz + i * interval '1 hour', int4range(i, i + 2),
        circle(point(i, 0), 0.25) FROM generate_series(1, %d) i;
    ANALYZE t""" % ROWS


@fixture
def tables(c):
    replicas.place(c, 2, [2])
    for database in None, untidy.DATABASE:
        with c.connect(1, database=database) as session:
            session.execute("SET search_path = public;" + SCHEMA)
            if database is None:
                session.execute("SELECT nodedb.place_table('t', 2)")
            session.execute(LOAD)


def outcome(c, database, statements):
    with c.connect(1, database=database) as session:
        session.execute("SET search_path = public; BEGIN")
        try:
            return [sorted(session.execute(sql)) for sql in statements]
        except Error as error:
            return error.sqlstate


def check(c, rows_max, *statements):
    """The results are those of heap. Returns how many rows were transferred."""
    before = metric(c, 1, "nodedb_remote_rows_total")
    result = outcome(c, None, statements)
    transferred = metric(c, 1, "nodedb_remote_rows_total") - before
    equal(result, outcome(c, untidy.DATABASE, statements), statements[-1])
    equal(isinstance(result, list) and result[-1] != [], True, "rows in %.200r" % (result,))
    equal(transferred <= rows_max, True, "%d rows for %s" % (transferred, statements[-1]))
    return transferred


@test
def only_matching_rows_are_received(c):
    for sql in ("UPDATE t SET n = -n WHERE n % 500 = 0 RETURNING id, n",
                "DELETE FROM t WHERE m < 'glad' RETURNING id",
                "SELECT id FROM t WHERE span @> 2990 OR id = 1 FOR UPDATE",
                "SELECT id FROM t WHERE n < 9 AND is_odd(n) FOR SHARE",
                "WITH gone AS (DELETE FROM t WHERE n = 7 RETURNING id) TABLE gone"):
        check(c, FEW, sql)
    check(c, FEW, "MERGE INTO t USING (VALUES (1)) s ON n = 5 WHEN MATCHED THEN DELETE",
          "SELECT count(*) FROM t")
    check(c, FEW, "SET enable_seqscan = off",
          "UPDATE t SET kind = 1 WHERE kind = 1 AND n > 2990 RETURNING id")
    check(c, FEW, "SET plan_cache_mode = force_generic_plan",
          "PREPARE p (int) AS DELETE FROM t WHERE n = $1 RETURNING id", "EXECUTE p (5)",
          "EXECUTE p (5)", "EXECUTE p (6)")
    for before in "SET nodedb.pushdown = off", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE":
        equal(check(c, ROWS + FEW, before, "DELETE FROM t WHERE n = 7 RETURNING id") >= ROWS, True)


@test
def every_batch_is_filtered_with_the_settings_of_the_session(c):
    check(c, 400, "SET timezone = 'Asia/Tokyo'",
          "SELECT id, at FROM t WHERE extract(hour FROM at) = 3 FOR UPDATE")
    check(c, FEW, "DECLARE open CURSOR FOR SELECT id FROM t WHERE n IN (1, 2999) FOR UPDATE",
          "FETCH open", "FETCH open", "UPDATE t SET n = 0 WHERE CURRENT OF open RETURNING id")


@test
def a_rescan_uses_its_own_parameters(c):
    check(c, FEW * 4, "UPDATE t SET n = (SELECT count(*) FROM t u WHERE u.n < t.n AND u.n < 50)"
          " WHERE n BETWEEN 10 AND 13 RETURNING id, n")
    for plan in "SET enable_indexscan = off", "SET enable_seqscan = off":
        for inner in "t.n + 3", "t.n / 2 * 2", "(SELECT t.n + 3 FROM pg_sleep(0))":
            check(c, FEW * 4, plan, "UPDATE t SET n = (SELECT count(*) + sum(id) FROM t u"
                  f" WHERE u.kind < 2 AND u.n BETWEEN t.n AND {inner})"
                  " WHERE n BETWEEN 10 AND 13 RETURNING id, n")


@test
def the_result_of_a_subquery_filters_the_later_batches(c):
    for plan in "SET enable_indexscan = off", "SET enable_seqscan = off":
        check(c, FEW, plan, "DELETE FROM t WHERE kind = 1 AND n > (SELECT 2990) RETURNING id")
    check(c, FEW, "DELETE FROM t WHERE n < 0 AND n = (VALUES (1), (2))", "SELECT 1")
    check(c, FEW * 3, "SELECT i, array(SELECT id FROM t WHERE n = (SELECT i) FOR UPDATE)"
          " FROM generate_series(31, 35) i")


@test
def conditions_keep_their_order(c):
    policy = ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", "GRANT ALL ON t TO PUBLIC",
              "CREATE POLICY odd ON t USING (is_odd(id))", "SET ROLE pg_monitor")
    check(c, ROWS + FEW, *policy, "DELETE FROM t WHERE 10 / (n - 8) > 1 RETURNING id")
    check(c, FEW, *policy, "DELETE FROM t WHERE n < 9 RETURNING id")
    check(c, ROWS + FEW, "SELECT setval('calls', 1)",
          "DELETE FROM t WHERE nextval('calls') > 0 AND (n = 1 OR n = 2 OR n = 3)",
          "SELECT currval('calls')")
    # The index finds row 11 too, by its bounding box.
    check(c, FEW, "SET enable_seqscan = off", "DELETE FROM t"
          " WHERE area && circle '<(10,0.9),1>' AND 10 / (n - 11) < 0 RETURNING id")


@test
def a_row_is_checked_again_after_a_concurrent_update(c):
    with Sessions(c) as s:
        holder = s.on(2, "BEGIN; UPDATE t SET n = n + 1 WHERE id BETWEEN 19 AND 21")
        t = s.on(1, "BEGIN")
        t.wait_for(holder, "DELETE FROM t WHERE n BETWEEN 20 AND 21 RETURNING id")
        holder.run("COMMIT")
        equal(t.result(), [("20",)])
        t.run("ROLLBACK")
        holder.run("UPDATE t SET n = id WHERE id BETWEEN 19 AND 21")


@test
def a_running_statement_never_uses_the_new_owner_of_a_name(c):
    function = ("CREATE OR REPLACE FUNCTION combine(int, int) RETURNS int IMMUTABLE STRICT"
                " PARALLEL SAFE LANGUAGE internal AS '%s'")
    create = "CREATE TEXT SEARCH CONFIGURATION words (COPY = %s)"
    stems = "to_tsvector('words', 'cats ' || n) @@ 'cat'"
    sums = "combine(n, 0) = n"
    for condition, change in (
            (stems, "ALTER TEXT SEARCH CONFIGURATION words RENAME TO old; " + create % "simple"),
            (sums, "ALTER FUNCTION combine RENAME TO old; " + function % "int4mul"),
            (sums, function % "int4mul"),
            (sums, "DROP FUNCTION combine"),
            (sums + " AND " + stems, "CREATE SCHEMA unrelated; DROP SCHEMA unrelated")):
        for statement in "SELECT FROM t", "DELETE FROM t":
            c.execute(1, "DROP TEXT SEARCH CONFIGURATION IF EXISTS words, old;"
                         " DROP FUNCTION IF EXISTS combine, old;"
                         f" {create % 'english'}; {function % 'int4pl'}")
            with Sessions(c) as s:
                gate, t = s.on(1, "SELECT pg_advisory_lock(9)"), s.on(1, "BEGIN")
                t.run(f"SELECT FROM t WHERE id <= 9 AND {condition}")  # fills the caches
                t.run("ROLLBACK; BEGIN")
                t.wait_for(gate, f"{statement} WHERE (SELECT pg_advisory_xact_lock(9)::text = '')"
                                 f" AND id <= 9 AND {condition}")
                c.execute(2, change)
                gate.run("SELECT pg_advisory_unlock(9)")
                result = t.outcome()
                if result != "40001" or "unrelated" in change:
                    equal((result, t.connection.affected), ("ok", 9), f"{statement}: {change}")


@test
def a_reply_never_names_the_new_owner_of_a_name(c):
    c.execute(1, """
        CREATE TABLE first (); CREATE TABLE second ();
        CREATE TABLE pointer (id int PRIMARY KEY, target regclass);
        SELECT nodedb.place_table('pointer', 2)""")
    c.execute(1, "INSERT INTO pointer VALUES (1, 'first')")
    first = c.value(1, "SELECT 'first'::regclass::oid")
    with Sessions(c) as s:
        admin = s.on(2, "BEGIN")
        t = s.on(1, "BEGIN; SET nodedb.stop_at = 'remote-received'")
        t.connection.send("SELECT target::oid FROM pointer WHERE id = 1")
        stopped(c, 1, "remote-received")
        admin.run("""ALTER TABLE first RENAME TO third; ALTER TABLE second RENAME TO first;
                     ALTER TABLE third RENAME TO second; COMMIT""")
        poll("the query",
             lambda: release(c, 1, "remote-received") == 0 and not t.connection.waiting())
        try:
            equal(t.result(), [(first,)])
        except Error as error:
            equal(error.sqlstate, "40001")


@test
def names_that_no_running_statement_uses_cause_no_failure(c):
    c.execute(1, """
        CREATE TABLE refers (about regclass); CREATE TABLE unused ();
        CREATE FUNCTION plus(int, int) RETURNS int IMMUTABLE STRICT PARALLEL SAFE
            LANGUAGE internal AS 'int4pl'""")
    query = "SELECT count(*) FROM t WHERE plus(n, 0) = 5"
    with Sessions(c) as s:
        t = s.on(1, "BEGIN; DO 'BEGIN DROP TABLE unused; PERFORM FROM t; END'; COMMIT")
        t.run(f"BEGIN; DECLARE rows CURSOR FOR SELECT; {query}")
        c.execute(2, "REVOKE EXECUTE ON FUNCTION plus FROM PUBLIC")
        equal(t.run(query), [("1",)])
        t.run("CLOSE rows")
        c.execute(2, "DROP FUNCTION plus")
        equal(t.run("SELECT count(*) FROM t WHERE n = 5"), [("1",)])


@test
def an_open_cursor_makes_no_new_or_undone_name_a_conflict(c):
    with Sessions(c) as s:
        t = s.on(1, "BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE rows CURSOR FOR TABLE t")
        t.run("FETCH rows")
        c.execute(2, "ALTER TYPE mood ADD VALUE 'new'")
        t.run("INSERT INTO t (id, m) VALUES (0, 'new')")
        equal(t.run("SELECT m FROM t WHERE id = 0"), [("new",)])
        t.run("ROLLBACK; BEGIN; DECLARE rows CURSOR FOR SELECT; SAVEPOINT undone")
        t.run("ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'; SELECT FROM t WHERE m = 'blue'")
        t.run("ROLLBACK TO undone")
        c.execute(2, "CREATE SCHEMA unrelated; DROP SCHEMA unrelated")
        equal(t.run("SELECT count(*) FROM t WHERE m = 'sad'"), [("1",)])


@test
def a_rescan_sends_the_names_that_its_own_transaction_has_changed(c):
    swap = ("ALTER TYPE mood RENAME VALUE 'glad' TO 'other';"
            " ALTER TYPE mood RENAME VALUE 'fine' TO 'glad';"
            " ALTER TYPE mood RENAME VALUE 'other' TO 'fine'")
    with Sessions(c) as s:
        t = s.on(1, """
            BEGIN; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off;
            DECLARE rows CURSOR FOR SELECT t.id FROM generate_series(10, 50, 10) first, t
                WHERE t.id BETWEEN first AND first + 1 AND m = 'glad' FOR UPDATE OF t""")
        t.run("FETCH rows; " + swap)
        equal(len(t.run("FETCH ALL rows")), 9)


@test
def many_statements_can_run_beside_an_open_cursor(c):
    with Sessions(c) as s:
        t = s.on(1, "BEGIN; DECLARE rows CURSOR FOR SELECT")
        for _ in range(200):
            t.run("SELECT FROM t WHERE id = 1 AND m = 'sad'")
        t.run("COMMIT")
        equal(t.connection.notices, [])


@test
def explain_shows_the_filter(c):
    query = "SELECT FROM t WHERE n < 9 AND is_odd(n) FOR UPDATE"
    for options, counts in ("", ""), (", ANALYZE, TIMING OFF", r" \(actual rows=8(.00)? loops=1\)"):
        plan = "\n".join(line for line, in c.execute(1, "EXPLAIN (COSTS OFF%s) %s"
                                                     % (options, query)))
        assert re.search(r"\(Replica Filter\)%s\n *Filter: \((t\.)?n < 9\)" % counts, plan), plan
    c.execute(1, "EXPLAIN (ANALYZE, VERBOSE, BUFFERS, FORMAT JSON) " + query)
    plan = c.execute(1, "EXPLAIN (VERBOSE) UPDATE t SET n = (SELECT max(id) FROM t u"
                     " WHERE u.n = t.n) WHERE n = (SELECT 1)")
    equal(sum("Replica Filter" in line for line, in plan), 2)


main()

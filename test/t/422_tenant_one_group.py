#!/usr/bin/env python3
"""Statements that change their tenant lose no rows in a cluster with one data group, the default.

The same table without shards gives the right answers.
"""
from harness import equal, fails, fixture, main, setup, test

setup(nodes=1)

SETTING = "current_setting('app.t')::int"
OWN_ROWS = f"(SELECT sum(v) FROM {{0}} WHERE t = {SETTING} AND id > i)"


@fixture
def tables(c):
    c.execute(1, f"""
        CREATE TABLE whole (t int, id int, v int, PRIMARY KEY (t, id));
        INSERT INTO whole SELECT i % 6, i, i FROM generate_series(1, 60) i;
        CREATE TABLE sharded (LIKE whole INCLUDING ALL);
        INSERT INTO sharded TABLE whole;
        CREATE FUNCTION use(t int) RETURNS text LANGUAGE plpgsql
            AS $$BEGIN RETURN set_config('app.t', t::text, true); END$$;
        CREATE FUNCTION tenant() RETURNS int STABLE LANGUAGE plpgsql
            AS $$BEGIN RETURN {SETTING}; END$$""")
    c.execute(1, "SELECT nodedb.create_distributed_table('sharded', 't', 8)")


@test
def a_statement_that_sets_its_tenant_reads_all_shards(c):
    with c.connect(1) as session:
        session.execute("SET app.t = 1")
        for statement in (
                f"SELECT use(i), {OWN_ROWS} FROM generate_series(0, 5) i",
                "SELECT use(4), (SELECT sum(v) FROM {0} WHERE t = tenant())",
                "WITH chosen AS (SELECT set_config('app.t', '4', true))"
                f" SELECT (SELECT sum(v) FROM {{0}} WHERE t = {SETTING}) FROM chosen"
                " WHERE set_config IS NOT NULL",
                f"UPDATE {{0}} SET v = v + 1 WHERE t = {SETTING} AND (SELECT use(4)) IS NOT NULL"
                " RETURNING *"):
            expected = session.execute(statement.format("whole"))
            assert expected and all(map(all, expected)), expected
            equal(sorted(session.execute(statement.format("sharded"))), sorted(expected), statement)


@test
def a_correlated_subquery_on_one_shard_runs_for_each_row(c):
    counted = "(SELECT count(*) FROM (SELECT FROM {0} WHERE t = 1 AND id < (SELECT g) OFFSET 0) s)"
    united = ("array(SELECT id FROM {0} WHERE t = 1 AND id = (SELECT g + 1) UNION ALL"
              " SELECT id FROM {0} WHERE t = 2 AND id = (SELECT (SELECT g) + 2) ORDER BY 1)")
    with c.connect(1) as session:
        session.execute("CREATE TEMP TABLE o AS SELECT g, '' r FROM generate_series(0, 30, 6) g")
        for value in counted, united:
            for statement in (f"SELECT {value} FROM o ORDER BY g",
                              f"UPDATE o SET r = {value} RETURNING r"):
                expected = session.execute(statement.format("whole"))
                equal(len(set(expected)), 6)
                equal(sorted(session.execute(statement.format("sharded"))), sorted(expected))


@test
def a_hashed_subquery_runs_once_for_all_shards(c):
    with c.connect(1) as session:
        session.execute("BEGIN; CREATE TEMP SEQUENCE calls")
        equal(session.execute("SELECT count(*), currval('calls') FROM sharded WHERE id NOT IN"
                              " (SELECT nextval('calls') FROM generate_series(1, 10))"),
              [("50", "10")])
        equal(len(session.execute("""UPDATE sharded SET v = -1 WHERE v = -2 OR id IN (
            SELECT id FROM sharded WHERE v > 0 ORDER BY id LIMIT 10 FOR UPDATE SKIP LOCKED)
            RETURNING id""")), 10)
        # The planner removes the join, and with it the only use of the outer row.
        equal(session.value("""SELECT count(DISTINCT (SELECT nextval('calls') FROM whole a
            LEFT JOIN whole b ON (b.t, b.id) = (s.t, s.id) LIMIT 1)) FROM sharded s"""), "60")
        session.execute("ROLLBACK")


@test
def every_shard_rebuilds_its_hash_table_for_a_new_outer_row(c):
    """PostgreSQL 15.20 passes this by itself, but 15.18 and 18.6 do not."""
    inner = "id IN (SELECT i FROM generate_series(1, 60) i WHERE i % 7 = x)"
    for value in (f"array(SELECT id FROM {{0}} WHERE id < 7 OR {inner} ORDER BY t, id LIMIT 50)",
                  "array(SELECT (SELECT sum(id) FROM {0} WHERE y = 0 AND t < 4 OR " + inner +
                  ") FROM generate_series(0, 1) y)"):
        statement = ("SET LOCAL enable_sort = off;"
                     f" SELECT {value} FROM generate_series(0, 6) x ORDER BY x")
        expected = c.execute(1, statement.format("whole"))
        equal(len(set(expected)), 7)
        equal(c.execute(1, statement.format("sharded")), expected, statement)


@test
def a_serializable_lookup_notices_that_its_row_has_moved(c):
    c.execute(1, """CREATE TABLE job (id int PRIMARY KEY, t int, state text);
                    CREATE INDEX ON job (state); CREATE TABLE flag (n int);
                    INSERT INTO job SELECT g, g % 50, 'new' FROM generate_series(1, 3000) g""")
    c.execute(1, "SELECT nodedb.create_distributed_table('job', 't', 6)")
    c.execute(1, "ANALYZE job")
    other = c.value(1, "SELECT t FROM job WHERE tableoid <>"
                       " (SELECT tableoid FROM job WHERE id = 7) LIMIT 1")
    with c.connect(1) as session:
        session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO flag VALUES (1)")
        equal(session.execute("SELECT FROM job WHERE id = 7 AND state = 'done'"), [])
        c.execute(1, "UPDATE job SET t = $1, state = 'done' WHERE id = 7", other)
        fails("40001", session.execute, "COMMIT")


@test
def a_key_lookup_evaluates_no_cast_that_the_statement_avoids(c):
    with c.connect(1) as session:
        session.execute("""CREATE UNIQUE INDEX by_id ON sharded (id);
            SET plan_cache_mode = force_generic_plan;
            PREPARE guarded (text) AS SELECT t FROM sharded WHERE $1 ~ '^[0-9]+$' AND id = $1::int;
            PREPARE bare (text) AS SELECT t FROM sharded WHERE id = $1::int""")
        equal([session.execute("EXECUTE guarded('%s')" % id) for id in ("7", "x", "8")],
              [[("1",)], [], [("2",)]])
        fails("22P02", session.execute, "EXECUTE bare('x')")
        session.execute("DROP INDEX by_id")


@test
def a_cursor_refuses_a_later_tenant(c):
    with c.connect(1) as session:
        for value in SETTING, "tenant()":
            session.execute("BEGIN; SET LOCAL app.t = 1;"
                            f" DECLARE k CURSOR FOR SELECT * FROM sharded WHERE t = {value};"
                            " SET LOCAL app.t = 4")
            fails("55000", session.execute, "FETCH k")
            session.execute("ROLLBACK")


@test
def own_hash_partitions_are_planned_as_by_postgresql(c):
    c.execute(1, """
        CREATE TABLE own (t int) PARTITION BY HASH (t);
        CREATE TABLE even PARTITION OF own FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE odd PARTITION OF own FOR VALUES WITH (MODULUS 2, REMAINDER 1)""")
    plan = c.execute(1, f"SET app.t = 1; EXPLAIN SELECT FROM own WHERE t = {SETTING}")
    assert any("Subplans Removed: 1" in line for line, in plan), plan


main()

#!/usr/bin/env python3
"""What an event trigger changes before, during or after its command has one result on all nodes."""
import contextlib

from harness import equal, fails, main, setup, test
from scenario import make, same_schema

setup(nodes=3)

CONVERT = "ALTER TABLE t ALTER v TYPE bigint USING v * 100"
INSERT = "INSERT INTO t VALUES (5)"


@contextlib.contextmanager
def trigger(c, event, body, *preparation, tags="'ALTER TABLE', 'CREATE INDEX'"):
    make(c, "DROP TABLE IF EXISTS t, u CASCADE; CREATE TABLE t (v int); INSERT INTO t VALUES (1)",
         *preparation,
         "CREATE FUNCTION fire() RETURNS event_trigger LANGUAGE plpgsql"
         " AS $$ BEGIN %s; END $$" % body,
         "CREATE EVENT TRIGGER fire ON %s %s EXECUTE FUNCTION fire()"
         % (event, "WHEN TAG IN (%s)" % tags if tags else ""))
    try:
        yield
    finally:
        make(c, "DROP EVENT TRIGGER fire; DROP FUNCTION fire")


def expect(c, table, rows):
    for node in c:
        equal(c.value(node, "SELECT string_agg(r::text, ' ' ORDER BY r) FROM %s r" % table), rows)


@test
def the_command_sees_the_rows_of_a_start_trigger(c):
    for body, command, table, rows in (
            (INSERT, CONVERT, "t", "(100) (500)"),
            (INSERT, "ALTER TABLE t ADD w int DEFAULT 7", "t", "(1,7) (5,7)"),
            (INSERT, "ALTER TABLE t ADD w serial", "t", "(1,1) (5,2)"),
            (INSERT, "ALTER TABLE t RENAME TO u", "u", "(1) (5)"),
            ("UPDATE t SET v = 2", "CREATE INDEX ON t ((1 / (v - 1)))", "t", "(2)"),
            (INSERT, "CREATE UNIQUE INDEX CONCURRENTLY ON t (v)", "t", "(1) (5)")):
        with trigger(c, "ddl_command_start", body):
            c.execute(2, command)
        expect(c, table, rows)


@test
def a_stable_function_does_not_see_the_rows_of_a_start_trigger(c):
    with trigger(c, "ddl_command_start", "UPDATE u SET n = 9", "CREATE TABLE u AS SELECT 3 AS n",
                 "CREATE FUNCTION factor() RETURNS int STABLE RETURN (TABLE u)"):
        c.execute(2, "ALTER TABLE t ADD w int DEFAULT factor(),"
                     " ALTER v TYPE int USING v * factor()")
    expect(c, "t", "(3,3)")
    expect(c, "u", "(9)")


@test
def the_command_sees_the_schema_changes_of_a_start_trigger(c):
    with trigger(c, "ddl_command_start", "DROP VIEW shown", "CREATE VIEW shown AS TABLE t"):
        c.execute(2, CONVERT)
    expect(c, "t", "(100)")
    same_schema(c)


@test
def a_start_trigger_fires_once_for_the_commands_that_support_it(c):
    with trigger(c, "ddl_command_start", "INSERT INTO u VALUES (tg_tag)",
                 "CREATE TABLE u (tag text)", tags=None):
        c.execute(3, "CREATE ROLE reader; COMMENT ON ROLE reader IS 'x'; COMMENT ON TABLE t IS 'x';"
                     " GRANT CONNECT ON DATABASE nodedb TO reader; GRANT ALL ON t TO reader;"
                     " TRUNCATE t; DO 'BEGIN CREATE TEMP TABLE own (id serial); END'")
    expect(c, "u", '(COMMENT) ("CREATE TABLE") (GRANT)')


@test
def rows_cannot_change_during_their_rewrite(c):
    with trigger(c, "table_rewrite", INSERT, tags=None):
        fails("0A000", c.execute, 2, "ALTER TABLE t ALTER v TYPE int USING v * 100")
    make(c, "CREATE FUNCTION adds(n int) RETURNS bool LANGUAGE plpgsql"
            " AS $$ BEGIN IF n = 100 THEN %s; END IF; RETURN true; END $$" % INSERT)
    fails("0A000", c.execute, 2,
          "ALTER TABLE t ALTER v TYPE int USING v * 100, ADD CHECK (adds(v))")
    expect(c, "t", "(1)")


@test
def the_schema_and_settings_cannot_change_during_a_rewrite(c):
    set_zone = "SET LOCAL timezone = 'Pacific/Apia'"
    for body in set_zone, "ALTER TABLE t ADD q int DEFAULT 7":
        with trigger(c, "table_rewrite", body, tags=None):
            fails("0A000", c.execute, 2, CONVERT)
    make(c, "CREATE FUNCTION sets() RETURNS bool LANGUAGE plpgsql"
            " AS $$ BEGIN %s; RETURN true; END $$" % set_zone)
    fails("0A000", c.execute, 2, CONVERT + ", ADD CHECK (sets())")
    fails("0A000", c.execute, 2,
          CONVERT + ", ADD CHECK (set_config('timezone', 'Pacific/Apia', true) <> '')")
    keep_log = ("PERFORM set_config('work_mem', '999', true); DROP TABLE IF EXISTS u;"
                " CREATE TABLE u (id serial); CREATE INDEX ON u (id); ALTER TABLE u ADD note text;"
                " GRANT SELECT ON u TO public; COMMENT ON TABLE t IS 'rewritten'")
    for event, body in (("table_rewrite", keep_log),
                        ("ddl_command_end", set_zone + "; COMMENT ON TABLE t IS 'converted'")):
        with trigger(c, event, body, tags="'ALTER TABLE'"):
            c.execute(2, CONVERT)
        expect(c, "t", "(100)")
        same_schema(c)


@test
def a_rewrite_trigger_changes_a_row_type_of_the_conversion(c):
    with trigger(c, "table_rewrite", "ALTER TABLE u ADD b int", "CREATE TABLE u (a int)",
                 tags=None):
        c.execute(2, "ALTER TABLE t ALTER v TYPE text USING ROW(v)::u::text")
    expect(c, "t", '("(1,)")')
    with trigger(c, "table_rewrite", "ALTER TYPE pair ADD ATTRIBUTE b int",
                 "CREATE TYPE pair AS (a int)", tags=None):
        c.execute(2, "ALTER TABLE t ALTER v TYPE text USING ROW(v)::pair::text")
    expect(c, "t", '("(1,)")')


@test
def replicating_a_local_table_is_one_command_for_triggers(c):
    for event, rows in (("ddl_command_start", '("ALTER TABLE")'), ("sql_drop", None),
                        ("ddl_command_end", '("ALTER TABLE")')):
        with trigger(c, event, "INSERT INTO u VALUES (tg_tag)",
                     "CREATE TABLE u (tag text, id serial PRIMARY KEY) USING heap", tags=None):
            c.execute(1, "ALTER TABLE u SET ACCESS METHOD nodedb")
        expect(c, "(SELECT tag FROM u)", rows)


@test
def an_end_trigger_changes_the_rewritten_table(c):
    with trigger(c, "ddl_command_end", INSERT):
        c.execute(2, CONVERT)
    expect(c, "t", "(5) (100)")
    with trigger(c, "sql_drop", INSERT, "ALTER TABLE t ADD w int"):
        c.execute(2, CONVERT + ", DROP w")
    expect(c, "t", "(5) (100)")


@test
def an_end_trigger_runs_before_the_rows_are_shipped(c):
    shipped = "ALTER TABLE t ADD r float DEFAULT random()"
    with trigger(c, "ddl_command_end", "INSERT INTO u VALUES (1)",
                 "ALTER TABLE t ADD PRIMARY KEY (v); CREATE TABLE u (v int REFERENCES t)"):
        c.execute(2, shipped)
    expect(c, "u", "(1)")
    with trigger(c, "ddl_command_end", "PERFORM nodedb.create_distributed_table('t', 'v', 2)"):
        fails("0A000", c.execute, 2, shipped)
    with trigger(c, "ddl_command_end", "PERFORM nodedb.undistribute_table('t')",
                 "SELECT nodedb.create_distributed_table('t', 'v', 2)"):
        fails("0A000", c.execute, 2, shipped)
    expect(c, "t", "(1)")


@test
def an_end_trigger_refreshes_a_new_view(c):
    refresh = "REFRESH MATERIALIZED VIEW m"
    undone = "BEGIN %s; RAISE 'undo'; EXCEPTION WHEN raise_exception THEN END" % refresh
    for body in refresh, undone:
        with trigger(c, "ddl_command_end", body, tags="'CREATE MATERIALIZED VIEW'"):
            c.execute(2, "CREATE MATERIALIZED VIEW m AS TABLE t")
        expect(c, "m", "(1)")


@test
def an_end_trigger_draws_from_the_changed_sequence(c):
    with trigger(c, "ddl_command_end", "INSERT INTO u DEFAULT VALUES", "CREATE TABLE u (id serial)",
                 "INSERT INTO u DEFAULT VALUES", tags="'ALTER SEQUENCE'"):
        c.execute(2, "ALTER SEQUENCE u_id_seq RENAME TO renamed")
        c.execute(3, "INSERT INTO u DEFAULT VALUES")
        c.execute(2, "ALTER SEQUENCE renamed RESTART WITH 7")
        c.execute(1, "INSERT INTO u DEFAULT VALUES")
    expect(c, "u", "(1) (2) (3) (7) (8)")


@test
def the_index_builds_of_an_end_trigger_are_not_compared_with_other_nodes(c):
    """Only the origin runs the trigger's REINDEX or CLUSTER, and it finds more rows."""
    make(c, "CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN $1; END'")
    for table, rebuild in (("t", "REINDEX TABLE t"), ("u", "REINDEX TABLE u"),
                           ("u", "CLUSTER u USING u_same")):
        with trigger(c, "ddl_command_end", "INSERT INTO %s VALUES (2); %s" % (table, rebuild),
                     "CREATE TABLE u AS TABLE t; CREATE INDEX u_same ON u (same(v))"):
            c.execute(2, "CREATE INDEX ON t (same(v))")
        expect(c, table, "(1) (2)")
        for node in c:
            equal(c.value(node, "SET enable_seqscan = off; SELECT v FROM %s WHERE same(v) = 2"
                          % table), "2")


main()

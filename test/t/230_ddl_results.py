#!/usr/bin/env python3
"""Replicas take a schema change's defaults, bounds and generated names from its origin.

Each migration runs in a session of node 1 with a setting that no other session has. The function
tenant() fails without that setting, so a replica that evaluated it could not apply the command.
"""
from harness import equal, fails, main, same_everywhere, setup, test
from scenario import dump, make

setup(nodes=3, scope="server")

TENANT = "current_setting('app.tenant')"


def migrate(c, *commands):
    with c.connect(1) as session:
        session.execute("SET app.tenant = 7")
        for command in commands:
            session.execute(command)


def everywhere(c, query, expected):
    c.wait_caught_up()
    for node in c:
        equal(c.value(node, query), expected, "node %d" % node)


def defaults(table):
    return ("SELECT string_agg(attname || '=' || pg_get_expr(adbin, adrelid), ' ' ORDER BY attnum)"
            " FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum"
            " WHERE adrelid = '%s'::regclass" % table)


def files(c, table):
    return [c.value(node, "SELECT pg_relation_filenode($1)", table) for node in c]


@test
def a_stable_default_is_a_constant(c):
    make(c, "CREATE FUNCTION tenant() RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS $$BEGIN RETURN %s; END$$" % TENANT,
         "CREATE FUNCTION drawn() RETURNS float8 STABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN random(); END'",
         "CREATE DOMAIN owned AS int DEFAULT tenant()",
         "CREATE TABLE doc (id int PRIMARY KEY, gone int)", "INSERT INTO doc VALUES (1), (2)",
         "CREATE TABLE memo (a int DEFAULT 3) INHERITS (doc)", "INSERT INTO memo VALUES (3)")
    before = files(c, "doc")
    migrate(c, "SET extra_float_digits = -9",
            "ALTER TABLE doc ADD a int NOT NULL DEFAULT tenant(), ADD b owned,"
            " ADD c text DEFAULT nullif(%s, '7'), ADD d int DEFAULT tenant(),"
            " ALTER d SET DEFAULT 1, DROP gone, ADD IF NOT EXISTS gone int DEFAULT tenant(),"
            " ADD IF NOT EXISTS id int DEFAULT 1 / (tenant() - 7)" % TENANT,
            "ALTER TABLE doc ADD r float8 DEFAULT drawn(), ADD t regclass DEFAULT 'doc'")
    everywhere(c, "SELECT string_agg(concat_ws(' ', a, b, c, d, gone, t), ', ' ORDER BY id)"
               " FROM doc", "7 7 7 7 doc, 7 7 7 7 doc, 3 7 7 7 doc")
    everywhere(c, "SELECT bool_and(r <> r::numeric(7, 6)) FROM doc", "t")
    everywhere(c, defaults("memo"), "a=3 c=NULLIF(current_setting('app.tenant'::text), '7'::text)"
               " d=1 gone=tenant() r=drawn() t='doc'::regclass")
    same_everywhere(c, "doc")
    equal(files(c, "doc"), before, "the table was not rewritten")


@test
def an_event_trigger_sees_the_real_default(c):
    make(c, "CREATE TABLE watched (id int)", "CREATE TABLE seen (defaults text)",
         "CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql"
         " AS $$BEGIN INSERT INTO seen %s; END$$" % defaults("watched"),
         "CREATE EVENT TRIGGER note_start ON ddl_command_start EXECUTE FUNCTION note()",
         "CREATE EVENT TRIGGER note_end ON ddl_command_end EXECUTE FUNCTION note()")
    migrate(c, "ALTER TABLE watched ADD a int DEFAULT tenant()",
            "DROP EVENT TRIGGER note_start, note_end")
    everywhere(c, "SELECT count(*) || ' ' || max(defaults) FROM seen", "2 a=tenant()")


@test
def other_values_travel_as_rows(c):
    make(c, "CREATE DOMAIN checked AS int DEFAULT tenant() CHECK (VALUE > 0)",
         "CREATE TYPE kind AS (id int)", "CREATE TABLE typed OF kind",
         "INSERT INTO typed VALUES (1)")
    for table, rows in (("filled", 1), ("blank", 0)):
        make(c, "CREATE TABLE %s AS SELECT n AS id, n FROM generate_series(1, %d) n"
             % (table, rows))
        migrate(c, *("ALTER TABLE %s %s" % (table, change) for change in (
            "ADD a checked", "ADD b int DEFAULT tenant() + random() * 0",
            "ADD c int GENERATED ALWAYS AS (id + tenant()) STORED",
            "ALTER n TYPE bigint USING n + tenant()")),
            "SET array_nulls = off",
            "ALTER TABLE %s ADD d int[] DEFAULT ARRAY[tenant(), NULL]" % table)
    migrate(c, "ALTER TYPE kind ADD ATTRIBUTE a owned CASCADE, ADD ATTRIBUTE b checked CASCADE",
            "CREATE SCHEMA made"
            " CREATE TABLE t (a int, b int GENERATED ALWAYS AS (tenant()) STORED)")
    everywhere(c, "SELECT filled::text FROM filled", '(1,8,7,7,8,"{7,NULL}")')
    everywhere(c, "SELECT typed::text FROM typed", "(1,7,7)")
    everywhere(c, defaults("made.t"), "b=tenant()")
    everywhere(c, defaults("kind"), None)


@test
def a_check_is_not_repeated_for_a_new_type(c):
    migrate(c, "CREATE TABLE guarded (v varchar(5) CHECK (length(v) < tenant()))",
            "CREATE TABLE guarded_child () INHERITS (guarded)", "INSERT INTO guarded VALUES ('a')")
    before = files(c, "guarded")
    migrate(c, "ALTER TABLE guarded ALTER v TYPE varchar(9)")
    everywhere(c, "SELECT count(*) FROM pg_constraint WHERE conname = 'guarded_v_check'"
               " AND convalidated", "2")
    equal(files(c, "guarded"), before, "the table was not rewritten")


@test
def bounds_are_constants(c):
    make(c, "CREATE TABLE listed (k int) PARTITION BY LIST (k)", "CREATE SEQUENCE bound START 100",
         "CREATE TABLE ranged (a int, b text) PARTITION BY RANGE (a, b)",
         "CREATE TABLE ranged_1 (LIKE ranged)")
    drawn = c.value(2, "SELECT nextval('bound')")
    migrate(c, "CREATE TABLE listed_1 PARTITION OF listed FOR VALUES IN (1, tenant(), NULL)",
            "CREATE TABLE listed_2 PARTITION OF listed FOR VALUES IN (nextval('bound'))",
            "ALTER TABLE ranged ATTACH PARTITION ranged_1"
            " FOR VALUES FROM (tenant(), MINVALUE) TO (9, %s || '''\\')" % TENANT,
            "CREATE SCHEMA split CREATE TABLE t (k numeric) PARTITION BY LIST (k)"
            " CREATE TABLE t_1 PARTITION OF t FOR VALUES IN (tenant())")
    bound = "SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = '%s'::regclass"
    everywhere(c, bound % "listed_1", "FOR VALUES IN (1, 7, NULL)")
    everywhere(c, bound % "ranged_1", "FOR VALUES FROM (7, MINVALUE) TO (9, '7''\\')")
    everywhere(c, bound % "split.t_1", "FOR VALUES IN ('7')")
    assert c.value(3, bound % "listed_2") != "FOR VALUES IN (%s)" % drawn, "drawn twice"
    fails("42704", c.execute, 2,
          "CREATE TABLE listed_3 PARTITION OF listed FOR VALUES IN (tenant())")


@test
def all_nodes_have_the_same_schema(c):
    c.wait_caught_up()
    for node in (2, 3):
        equal(dump(c, node), dump(c, 1), "node %d" % node)


main()

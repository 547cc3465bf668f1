#!/usr/bin/env python3
"""Replicas take a schema change's defaults, bounds and generated names from its origin.

Each migration runs in a session of node 1 with a setting that no other session has. The function
tenant() fails without that setting, so a replica that evaluated it could not apply the command.
"""
from contextlib import contextmanager
from pathlib import Path

from harness import (equal, fails, fixture, long_test, main, needs, poll, same_everywhere, setup,
                     test)
from postgres import MAJOR
from scenario import (SECONDS, Session, local, make, overtake, release, same_schema, stop_applier,
                      stopped, wait_until_blocked)

import stuck

setup(nodes=3)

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


def status(c, node):
    with c.connect(node, consistency="local") as session:
        return session.execute("SELECT * FROM nodedb.status()")


def files(c, table):
    return [c.value(node, "SELECT pg_relation_filenode($1)", table) for node in c]


@fixture
def functions_that_need_the_setting(c):
    make(c, "CREATE FUNCTION tenant() RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS $$BEGIN RETURN %s; END$$" % TENANT,
         "CREATE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE sql"
         " AS $$SELECT $1 + %s::int$$" % TENANT,
         "CREATE DOMAIN owned AS int DEFAULT tenant()")


@test
def a_stable_default_is_a_constant(c):
    make(c, "CREATE FUNCTION drawn() RETURNS float8 STABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN random(); END'",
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


@contextmanager
def for_each_new_function(c, command):
    """An event trigger that audits each function of a script, and runs the command on it."""
    make(c, "CREATE TABLE audited (id serial, line text)", "CREATE ROLE granted",
         "CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS $$DECLARE r record;"
         " BEGIN FOR r IN SELECT * FROM pg_event_trigger_ddl_commands() WHERE in_extension LOOP"
         " INSERT INTO public.audited (line) VALUES (r.object_identity);"
         " EXECUTE format('%s', r.object_identity); END LOOP; END$$" % command,
         "CREATE EVENT TRIGGER audit ON ddl_command_end WHEN TAG IN ('CREATE FUNCTION')"
         " EXECUTE FUNCTION audit()", "ALTER EVENT TRIGGER audit ENABLE ALWAYS")
    try:
        yield
    finally:
        make(c, "DROP FUNCTION audit CASCADE", "DROP TABLE audited",
             "DROP EXTENSION IF EXISTS cube, pg_buffercache, tcn CASCADE", "DROP OWNED BY granted",
             "DROP ROLE granted")


@test
def event_triggers_of_an_extension_script_are_replicated(c):
    """The script of pg_buffercache revokes a privilege, and that of cube drops functions."""
    with for_each_new_function(c, "GRANT ALL ON FUNCTION %s TO granted, PUBLIC"):
        c.execute(2, "CREATE EXTENSION pg_buffercache")
        everywhere(c, "SELECT proacl::text ~ 'granted=X' AND proacl::text !~ '[{,]=X' FROM pg_proc"
                      " WHERE proname = 'pg_buffercache_pages'", "t")
        c.execute(2, "CREATE EXTENSION earthdistance CASCADE")
        everywhere(c, "SELECT count(*) FROM audited WHERE line ~ 'g_cube_compress'", "1")
        everywhere(c, "SELECT initprivs::text ~ 'granted=X' FROM pg_init_privs"
                      " WHERE objoid = 'cube_dim'::regproc", "t")
        same_everywhere(c, "audited")
        same_schema(c)


@test
def other_commands_of_such_a_trigger_follow_the_script(c):
    with for_each_new_function(c, "ALTER FUNCTION %s DEPENDS ON EXTENSION plpgsql"):
        assert "script drops" in str(fails("0A000", c.execute, 2, "CREATE EXTENSION cube"))
    with for_each_new_function(c, "CREATE TABLE public.made AS SELECT %L::text AS name;"
                                  " GRANT SELECT ON public.made TO granted"):
        c.execute(2, "CREATE EXTENSION tcn")
        everywhere(c, "SELECT name FROM made"
                      " WHERE has_table_privilege('granted', 'made', 'SELECT')",
                   "public.triggered_change_notification()")
        same_schema(c)
    make(c, "DROP TABLE made")
    for grant in ("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO granted",
                  "ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO granted",
                  "GRANT SELECT ON public.made, public.audited TO granted"):
        with for_each_new_function(c, "CREATE TABLE IF NOT EXISTS public.made AS SELECT %L::text;"
                                      + grant):
            error = fails("0A000", c.execute, 2, "CREATE EXTENSION fuzzystrmatch")
            assert "may concern both" in error.detail, error


@test
def all_nodes_attach_the_same_index_or_none(c):
    """Only the origin folds seven(), so it takes the first index and the replicas the second."""
    make(c, "CREATE FUNCTION seven() RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN 7; END'", "CREATE TABLE total (id int) PARTITION BY RANGE (id)",
         "CREATE INDEX ON total ((id + seven()))", "CREATE TABLE piece (id int)",
         "CREATE INDEX folded ON piece ((id + 7))", "CREATE INDEX called ON piece ((id + seven()))")
    attach = "ALTER TABLE total ATTACH PARTITION piece DEFAULT"
    fails("55000", c.execute, 1, attach)
    make(c, "DROP INDEX folded", attach)
    same_schema(c)
    make(c, "DROP TABLE total", "DROP FUNCTION seven")


@test
def objects_depend_on_an_extension_on_all_nodes(c):
    make(c, "CREATE EXTENSION tcn", "CREATE TABLE host (a int)", "CREATE INDEX tied ON host (a)",
         "CREATE FUNCTION tied() RETURNS int RETURN 1",
         "CREATE TRIGGER tied BEFORE UPDATE ON host"
         " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
         *("ALTER %s DEPENDS ON EXTENSION tcn" % name
           for name in ("INDEX tied", "FUNCTION tied", "TRIGGER tied ON host")))
    c.execute(2, "DROP EXTENSION tcn")
    everywhere(c, "SELECT num_nonnulls(to_regclass('tied'), to_regproc('tied')) + count(*)"
                  " FROM pg_trigger WHERE tgname = 'tied'", "0")


@test
def a_rewrite_can_create_large_objects(c):
    make(c, "CREATE TABLE picture (id int PRIMARY KEY, body bytea)",
         "INSERT INTO picture VALUES (1, 'one'), (2, 'two')",
         "ALTER TABLE picture ADD blank oid DEFAULT lo_create(0)",
         "ALTER TABLE picture ALTER body TYPE oid USING lo_from_bytea(0, body)")
    everywhere(c, "SELECT string_agg(encode(lo_get(body) || lo_get(blank), 'escape'), ' '"
                  " ORDER BY id) || ' ' || count(DISTINCT blank) FROM picture", "one two 2")
    everywhere(c, defaults("picture"), "blank=lo_create((0)::oid)")


@test
def other_values_travel_as_rows(c):
    # The rows that replicas receive contain the default, so only the origin has a missing value.
    c.expect_difference(r"'public\.(filled|blank)\.d'")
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
def an_extensions_compiled_function_runs_only_on_the_origin(c):
    """Some functions of orafce and hll are immutable, but random or dependent on the session."""
    migrate(c, "CREATE FUNCTION pid(int) RETURNS int IMMUTABLE PARALLEL SAFE LANGUAGE internal"
            " AS 'pg_backend_pid'", "CREATE TABLE compiled AS SELECT 1 AS a")
    for change in ("ALTER a TYPE bigint USING pid(a)", "ADD b int DEFAULT pid(1)",
                   "ADD g int GENERATED ALWAYS AS (pid(b)) STORED"):
        migrate(c, "ALTER TABLE compiled " + change)
        same_everywhere(c, "compiled")


@test
def the_hash_of_an_enum_comes_from_the_origin(c):
    make(c, "CREATE TYPE shade AS ENUM ('dark', 'light')",
         "CREATE OPERATOR ### (FUNCTION = hashenum, RIGHTARG = anyenum)",
         "CREATE TABLE shaded AS SELECT 'dark'::shade AS s, 0 AS n")
    for change in ("ADD a int GENERATED ALWAYS AS (hashenum(s)) STORED",
                   "ADD b int8 GENERATED ALWAYS AS (hash_record_extended((1, s), 0)) STORED",
                   "ADD c int DEFAULT hashenum('light'::shade)",
                   "ADD d int GENERATED ALWAYS AS (### s) STORED",
                   "ALTER n TYPE int USING hash_array(ARRAY[s])"):
        migrate(c, "ALTER TABLE shaded " + change)
        same_everywhere(c, "shaded")
    split = "CREATE TABLE split (s %s) PARTITION BY LIST ((hash_array(s) & 1))"
    fails("0A000", migrate, c, split % "shade[]")
    fails("0A000", migrate, c, "CREATE TABLE split (s shade) PARTITION BY LIST ((### s))")
    migrate(c, split % "int[]", "DROP TABLE split")


@test
def a_row_type_keeps_the_fields_that_a_key_compares(c):
    for rest, is_ordered in (("(v duo PRIMARY KEY)", True), ("(v duo[] UNIQUE)", True),
                             ("(v nest); CREATE INDEX ON keyed (v)", True),
                             ("(n int); CREATE INDEX ON keyed (((n, n)::duo))", True),
                             ("(v duo) PARTITION BY RANGE (v)", True),
                             ("(v duo); CREATE INDEX ON keyed USING hash (v)", False),
                             ("(v duo) PARTITION BY HASH (v)", False)):
        make(c, "CREATE DOMAIN digit AS int; CREATE TYPE duo AS (a digit, b int);"
             " CREATE TYPE nest AS (d duo); CREATE TABLE keyed " + rest)
        add = "ALTER TYPE duo ADD ATTRIBUTE z "
        for change in ("ALTER TYPE duo DROP ATTRIBUTE b", add + "json", add + "money"):
            fails("0A000", migrate, c, change)
        if is_ordered:
            migrate(c, add + "text")
        else:
            fails("0A000", migrate, c, add + "text")
            fails("0A000", migrate, c, "DROP DOMAIN digit CASCADE")
        migrate(c, "DROP TYPE digit, duo, nest CASCADE", "DROP TABLE IF EXISTS keyed")
    make(c, "CREATE TYPE duo AS (a int, b int); CREATE TABLE keyed (v duo);"
         " CREATE INDEX ON keyed (((v).a)) INCLUDE (v)", "ALTER TYPE duo DROP ATTRIBUTE b",
         "DROP TABLE keyed")


@test
def set_default_replaces_a_default_that_uses_a_sequence(c):
    make(c, "CREATE SEQUENCE counter", "CREATE TABLE counted AS SELECT 1 AS id")
    migrate(c, "ALTER TABLE counted ADD w text DEFAULT 'k' || nextval('counter'),"
            " ALTER w SET DEFAULT 'm' || nextval('counter')", "INSERT INTO counted VALUES (2)")
    everywhere(c, "SELECT string_agg(w, ' ' ORDER BY id) FROM counted", "k1 m2")
    everywhere(c, defaults("counted"), "w=('m'::text || nextval('counter'::regclass))")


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
def a_bound_in_create_schema_sees_that_schema_and_its_owner(c):
    make(c, "CREATE ROLE lodger", "CREATE TABLE rooms (k text) PARTITION BY LIST (k)",
         "ALTER TABLE rooms OWNER TO lodger",
         "CREATE FUNCTION who() RETURNS text LANGUAGE sql AS $$SELECT 'by ' || current_user$$",
         'CREATE SCHEMA "Flat" AUTHORIZATION lodger'
         " CREATE TABLE room PARTITION OF rooms FOR VALUES IN (current_schema(), who())")
    everywhere(c, "SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE relname = 'room'",
               "FOR VALUES IN ('Flat', 'by lodger')")
    with c.connect(2) as session:
        session.execute("SET SESSION AUTHORIZATION lodger")
        fails("42501", session.execute, "CREATE SCHEMA other AUTHORIZATION postgres"
              " CREATE TABLE room PARTITION OF rooms"
              " FOR VALUES IN (1 / length(ltrim(who(), who())))")


@test
def a_rewrite_at_the_origin_alone_keeps_the_toast_options(c):
    make(c, "CREATE TABLE tuned (id int, body text) WITH (toast.autovacuum_enabled = off)",
         "ALTER TABLE tuned DROP body", "ALTER TABLE tuned ADD r float8 DEFAULT random()")
    everywhere(c, "SELECT (SELECT reloptions FROM pg_class WHERE oid = t.reltoastrelid)"
               " FROM pg_class t WHERE relname = 'tuned'", "{autovacuum_enabled=off}")
    make(c, "DROP TABLE tuned")


@test
def toast_options_are_checked_without_a_toast_table(c):
    """Release 0.6 may have left one on other nodes."""
    make(c, "CREATE TABLE slimmed (id int)")
    c.stop(3)
    c.execute(2, "ALTER TABLE slimmed SET (toast.autovacuum_enabled = off)")
    try:
        error = fails("22023", c.execute, 1,
                      "ALTER TABLE slimmed SET (toast.autovacuum_enabled = maybe)")
        assert "failed on node" not in str(error)
    finally:
        c.start(3)
    c.wait_ready()
    make(c, "DROP TABLE slimmed")


@test
def a_rewrite_on_one_node_keeps_the_toast_table(c):
    """Elsewhere the first value stays toasted, which leaves room for a second one."""
    noise = "(SELECT string_agg(md5((%d * g)::text), '') FROM generate_series(1, 150) g)"
    make(c, "CREATE TABLE flat (id int PRIMARY KEY, a text, b text)",
         "INSERT INTO flat VALUES (1, %s)" % (noise % 1),
         "ALTER TABLE flat ALTER a SET STORAGE PLAIN, ALTER b SET STORAGE PLAIN",
         "CREATE MATERIALIZED VIEW flat_view AS SELECT 'a'::text AS a",
         "ALTER MATERIALIZED VIEW flat_view ALTER a SET STORAGE PLAIN",
         "REFRESH MATERIALIZED VIEW flat_view")
    c.execute(2, "VACUUM FULL flat")
    c.execute(3, "CLUSTER flat USING flat_pkey")
    everywhere(c, "SELECT bool_and(reltoastrelid <> 0) FROM pg_class"
               " WHERE relname IN ('flat', 'flat_view')", "t")
    c.execute(1, "UPDATE flat SET b = " + noise % -1)
    everywhere(c, "SELECT length(a || b) FROM flat", "9600")
    make(c, "DROP TABLE flat")


if MAJOR < 16:  # later versions refuse the command
    @test
    def a_table_becomes_a_view_after_a_vacuum_on_one_node(c):
        make(c, "CREATE TABLE shell (id int PRIMARY KEY REFERENCES shell)",
             "CREATE TABLE husk () INHERITS (shell)", "DROP TABLE husk",
             "ALTER TABLE shell DROP CONSTRAINT shell_pkey CASCADE")
        c.execute(1, "VACUUM ANALYZE shell")
        make(c, 'CREATE RULE "_RETURN" AS ON SELECT TO shell DO INSTEAD SELECT 7 AS id')
        everywhere(c, "SELECT id FROM shell", "7")


@test
def a_type_change_keeps_the_order_of_statistics_objects(c):
    make(c, "CREATE TABLE tallied (a int, b int)",
         "CREATE STATISTICS older (mcv) ON a, b FROM tallied",
         "CREATE STATISTICS newer (ndistinct) ON a, b FROM tallied")
    # As after a VACUUM on that node, the older object's dependencies come later in the catalog.
    local(c, 2, "SET nodedb.replicate_ddl = off; WITH gone AS (DELETE FROM pg_depend WHERE objid ="
          " (SELECT oid FROM pg_statistic_ext WHERE stxname = 'older') RETURNING *)"
          " INSERT INTO pg_depend TABLE gone")
    make(c, "ALTER TABLE tallied ALTER b TYPE bigint",
         "CREATE TABLE retallied (LIKE tallied INCLUDING ALL)")
    same_schema(c)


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
def domain_checks_and_partition_keys_are_not_evaluated(c):
    migrate(c, "CREATE DOMAIN small AS int CHECK (VALUE < tenant())",
            "CREATE DOMAIN smaller AS small",
            "CREATE TABLE by_domain (k smaller CHECK (k > 0), a small[] DEFAULT '{1}',"
            " CHECK (a <> '{2}')) PARTITION BY LIST (k)",
            "CREATE TABLE by_domain_1 PARTITION OF by_domain FOR VALUES IN (1)",
            "CREATE VIEW literal AS SELECT '{3}'::smaller[] AS a",
            "CREATE TABLE keyed (k int) PARTITION BY LIST (shifted(k))",
            "CREATE TABLE keyed_rest PARTITION OF keyed DEFAULT", "INSERT INTO keyed VALUES (1)",
            "CREATE TABLE keyed_9 AS SELECT 2 AS k", "CREATE INDEX ON keyed (k)",
            "ALTER TABLE keyed ATTACH PARTITION keyed_9 FOR VALUES IN (9)",
            "CREATE TABLE keyed_10 PARTITION OF keyed FOR VALUES IN (10)")
    fails("23514", migrate, c, "CREATE TABLE keyed_8 PARTITION OF keyed FOR VALUES IN (8)")
    with c.connect(2) as session:
        session.execute("SET enable_seqscan = off")
        equal(session.value("SELECT count(*) FROM keyed WHERE k > 0"), "2", "the indexes are full")


@test
def folding_needs_no_settings(c):
    """PostgreSQL calls tenant() whenever it loads these keys, indexes and checks."""
    migrate(c, "CREATE TABLE folded (k int, v text)"
            " PARTITION BY RANGE (k, (k + tenant()), ((v || tenant()) COLLATE \"C\"))",
            "CREATE TABLE folded_1 PARTITION OF folded FOR VALUES FROM (1, 8, 'a') TO (2, 9, 'a')",
            "CREATE TABLE summed (k int CHECK (k < tenant()))", "INSERT INTO summed VALUES (1)",
            "CREATE UNIQUE INDEX ON summed ((k + tenant()))",
            "ALTER TABLE summed ALTER k SET NOT NULL",
            "ALTER TABLE summed ADD r float8 DEFAULT random()",
            "CREATE UNIQUE INDEX CONCURRENTLY ON summed (k) WHERE k < tenant()",
            "BEGIN; TRUNCATE summed; INSERT INTO summed VALUES (2), (3); COMMIT")
    everywhere(c, "SELECT pg_get_partkeydef('folded'::regclass)",
               'RANGE (k, ((k + tenant())), ((v || tenant())) COLLATE "C")')
    everywhere(c, "SET app.tenant = 7; SET enable_seqscan = off;"
               " SELECT k FROM summed WHERE k + tenant() = 9", "2")
    migrate(c, "DROP TABLE folded, summed")


@long_test
def folding_does_not_stop_a_node_that_catches_up(c):
    make(c, "CREATE FUNCTION picky() RETURNS int IMMUTABLE LANGUAGE plpgsql AS"
         " $$BEGIN RETURN 1 / (current_setting('port') <> '%d')::int; END$$" % c.servers[3].port,
         "CREATE TABLE priced AS SELECT generate_series(1, 3) AS k")
    c.stop(3)
    migrate(c, "CREATE INDEX by_price ON priced ((k * picky()))", "CREATE INDEX ON priced (k)",
            "CREATE TABLE sliced (k int) PARTITION BY LIST ((k + picky()))",
            "CREATE TABLE sliced_1 PARTITION OF sliced FOR VALUES IN (2)",
            "INSERT INTO sliced VALUES (1)")
    c.start(3)
    c.wait_ready()
    equal(c.value(3, "SELECT k FROM sliced_1"), "1")
    aside = c.execute(3, "SELECT * FROM nodedb.set_aside_indexes")
    equal((len(aside), "by_price" in str(aside)), (1, True), str(aside))
    migrate(c, "DROP TABLE priced, sliced")


@test
def only_an_index_build_gets_custom_settings(c):
    make(c, "CREATE TABLE indexed AS SELECT 1 AS k, 1 AS other",
         "CREATE FUNCTION memory(int) RETURNS text IMMUTABLE LANGUAGE sql"
         " AS $$SELECT current_setting('maintenance_work_mem') || $1$$")
    migrate(c, "SET app.secret = 'for no log'", "ALTER TABLE indexed ADD a int DEFAULT tenant()",
            "CREATE INDEX ON indexed (abs(k))")
    migrate(c, "SET app.secret = 'for the build'", "CREATE INDEX ON indexed (shifted(k))",
            "SET maintenance_work_mem = '77MB'", "CREATE INDEX ON indexed (memory(k))",
            "ALTER TABLE indexed ALTER other TYPE bigint",
            "CREATE INDEX CONCURRENTLY ON indexed (memory(a))")
    c.wait_caught_up()
    with c.connect(3) as session:
        session.execute("SET enable_seqscan = off; SET app.tenant = 7;"
                        " SET maintenance_work_mem = '77MB'")
        for condition in ("shifted(k) = 8", "memory(k) = '77MB1'", "memory(a) = '77MB7'"):
            equal(session.value("SELECT count(*) FROM indexed WHERE " + condition), "1", condition)
    log = b"".join(path.read_bytes() for path in Path(c.servers[3].data, "nodedb").rglob("*")
                   if path.is_file())
    equal((b"for the build" in log, b"for no log" in log), (True, False))


SESSION = ("SET app.tenant = 7; SET app.note = 'a \"b\", NULL'; SET DateStyle = 'SQL, DMY';"
           " SET IntervalStyle = iso_8601; SET default_text_search_config = simple;"
           " SET array_nulls = off")
KEY = '7|a "b", NULL|03/02/2020|P1D|simple|off'


def index_finds(c, table, condition, settings):
    c.wait_caught_up()
    for node in c:
        with c.connect(node) as session:
            session.execute("SET enable_seqscan = off; " + settings)
            query = "SELECT count(*) FROM %s WHERE %s" % (table, condition)
            equal("Seq Scan" in str(session.execute("EXPLAIN " + query)), False)
            equal(session.value(query), "8", "%s on node %d" % (table, node))


@test
def a_concurrent_build_gets_the_sessions_settings(c):
    make(c, "CREATE FUNCTION context(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$BEGIN"
         " RETURN concat_ws('|', current_setting('app.tenant', true),"
         " current_setting('app.note', true), $1::date, interval '1 day',"
         " get_current_ts_config(), current_setting('array_nulls')); END$$")
    for table in ("whole", "split", "bare", "late"):
        make(c, "CREATE TABLE %s (id int PRIMARY KEY, day text)" % table,
             "INSERT INTO %s SELECT generate_series(1, 8), '03/02/2020'" % table)
    make(c, "SELECT nodedb.create_distributed_table('split', 'id', 2)")
    build = "CREATE INDEX CONCURRENTLY ON %s (context(day))"
    migrate(c, SESSION, build % "whole", build % "split")
    c.execute(1, build % "bare")
    index_finds(c, "bare", "context(day) = context('03/02/2020')", "")
    c.stop(3)
    migrate(c, SESSION, build % "late")
    c.start(3)
    c.wait_ready()
    for table in ("whole", "split", "late"):
        index_finds(c, table, "context(day) = '%s'" % KEY, SESSION)
    fails("22012", migrate, c, "CREATE INDEX CONCURRENTLY ON whole ((id / (tenant() - 7)))")
    everywhere(c, "SELECT count(*) FROM nodedb.index_builds", "0")


@test
def a_concurrent_unique_build_gets_the_time_zone(c):
    make(c, "CREATE FUNCTION day(timestamptz) RETURNS date IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN $1::date; END'",
         "CREATE TABLE daily AS SELECT timestamptz '2020-01-01 23:00+00' AS at")
    zone = "SET TimeZone = 'Asia/Tokyo';"
    migrate(c, zone, "CREATE UNIQUE INDEX CONCURRENTLY ON daily (day(at))")
    for node in c:
        fails("23505", c.execute, node, zone + "INSERT INTO daily SELECT * FROM daily")


@test
def builders_ignore_a_read_only_default(c):
    make(c, "CREATE TABLE frozen (id int PRIMARY KEY)", "INSERT INTO frozen VALUES (1)")
    with c.connect(1) as session:
        alter = "ALTER DATABASE %s " % session.value("SELECT current_database()")
        session.execute(alter + "SET default_transaction_read_only = on")
        try:
            fails("25006", c.execute, 2, "CREATE INDEX CONCURRENTLY ON frozen (abs(id))")
            session.execute("CREATE INDEX CONCURRENTLY ON frozen (abs(id))")
            session.execute("SELECT nodedb.create_distributed_table('frozen', 'id', 2)")
        finally:
            session.execute(alter + "RESET default_transaction_read_only")
    everywhere(c, "SELECT count(*) FROM pg_index WHERE indrelid::regclass::text ~ '^frozen'", "6")


@test
def the_cleanup_of_a_failed_build_gives_way_to_the_applier(c):
    """The cleanup changes one row of the build and waits for another, while the applier needs the
    changed one."""
    make(c, "CREATE TABLE abandoned (a int)")
    # No plan finds this row first.
    not_first = ("SELECT max(node_id) FROM nodedb.index_builds"
                 " WHERE ctid > (SELECT min(ctid) FROM nodedb.index_builds)")
    with Session(c, 1, "SET nodedb.stop_at = 'index-built'") as builder, Session(c, 1) as holder:
        builder.start("CREATE INDEX CONCURRENTLY ON abandoned (a)")
        stopped(c, 1, "index-built", builder.pid)
        held = c.value(1, not_first)
        holder.execute("BEGIN; SELECT FROM nodedb.index_builds WHERE node_id = %s FOR UPDATE"
                       % held)
        c.execute(1, "SELECT pg_cancel_backend($1)", builder.pid)
        wait_until_blocked(c, builder, holder)
        overtake(c, 2, "UPDATE nodedb.index_builds SET state = state WHERE node_id <> " + held)
        c.wait_caught_up(SECONDS)
        holder.execute("ROLLBACK")
        builder.end()
    poll("the end of the build", lambda: not c.execute(2, "TABLE nodedb.index_builds"), SECONDS)
    make(c, "DROP TABLE abandoned")


@needs(a_concurrent_build_gets_the_sessions_settings)
@test
def other_users_do_not_see_the_settings_of_a_build(c):
    make(c, "CREATE ROLE reader", "GRANT SELECT ON whole TO reader")
    with Session(c, 1, SESSION, "SET nodedb.stop_at = 'index-built'") as session:
        session.start("CREATE INDEX CONCURRENTLY ON whole (shifted(id))")
        stopped(c, 1, "index-built", session.pid)
        query = ("SELECT count(*) || ' ' || count(*) FILTER (WHERE b::text ~ 'app.note')"
                 " FROM nodedb.index_builds b")
        equal(c.value(2, query), "4 1")
        equal(c.value(2, "SET ROLE reader; " + query), "3 0")
        c.execute(1, "SELECT pg_terminate_backend($1)", session.pid)
        session.end()
    poll("the end of the build", lambda: c.value(2, query) == "0 0", SECONDS)


@long_test
def a_concurrent_build_leaves_out_a_stalled_applier(c):
    make(c, "CREATE TABLE stalled AS SELECT generate_series(1, 8) AS id")
    try:
        stop_applier(c, 3, "apply-read")
        c.execute(1, "UPDATE stalled SET id = 1")
        stopped(c, 3, "apply-read")
        migrate(c, "SET nodedb.commit_timeout = 3000", "SET statement_timeout = '60s'",
                "CREATE INDEX CONCURRENTLY ON stalled (shifted(id))")
    finally:
        local(c, 3, "ALTER SYSTEM RESET nodedb.stop_at")
        local(c, 3, "SELECT pg_reload_conf()")
        poll("the applier", lambda: [release(c, 3, "apply-read")] and
             local(c, 3, "SELECT to_regclass('stalled_shifted_idx')"), SECONDS)
    index_finds(c, "stalled", "shifted(id) = 8", "SET app.tenant = 7")


@test
def an_index_with_other_keys_is_refused(c):
    make(c, "CREATE FUNCTION named(int) RETURNS text IMMUTABLE LANGUAGE sql"
         " AS $$SELECT current_setting('application_name') || $1$$",
         "CREATE TABLE compared AS SELECT generate_series(1, 3) AS k")
    for keys in ("(named(k))", "(k) WHERE named(k) = 'mine1'"):
        fails("42P17", migrate, c, "SET application_name = mine",
              "CREATE INDEX ON compared " + keys)
    make(c, "CREATE FUNCTION process(int) RETURNS int IMMUTABLE LANGUAGE internal"
         " AS 'pg_backend_pid'")
    for command in ("CREATE UNIQUE INDEX ON compared (k, process(k))",
                    "CREATE INDEX CONCURRENTLY ON compared (process(k))"):
        fails("42P17", migrate, c, command)
    # The builds also index the old row versions, which must not count.
    migrate(c, "BEGIN; INSERT INTO compared VALUES (4); UPDATE compared SET k = -k",
            "CREATE INDEX ON compared (shifted(k)); COMMIT")


@test
def reindex_after_a_function_change_runs_on_all_nodes(c):
    factor = ("CREATE OR REPLACE FUNCTION factor() RETURNS int IMMUTABLE LANGUAGE plpgsql"
              " AS 'BEGIN RETURN %d; END'")
    scaled = "CREATE OR REPLACE FUNCTION scaled(n int) RETURNS int IMMUTABLE %s"
    body = "LANGUAGE plpgsql AS 'BEGIN RETURN n * public.factor(); END'"
    make(c, factor % 1, scaled % body, "CREATE TABLE sized AS SELECT generate_series(1, 3) AS n",
         "CREATE UNIQUE INDEX sized_key ON sized (scaled(n))", "CREATE INDEX sized_n ON sized (n)")
    plain = files(c, "sized_n")[1:]
    for value, command in enumerate(("BEGIN; %s; REINDEX TABLE sized; COMMIT" % (factor % 2),
                                     "REINDEX INDEX sized_key", "REINDEX TABLE CONCURRENTLY sized",
                                     "REINDEX SCHEMA public", "REINDEX DATABASE nodedb"), 2):
        c.execute(2, factor % value)
        migrate(c, "SET client_min_messages = error", command)
        everywhere(c, "SET enable_seqscan = off; SELECT n FROM sized WHERE scaled(n) = %d"
                   % (3 * value), "3")
        fails("23505", c.execute, 3, "INSERT INTO sized VALUES (3)")
    rebuilt = files(c, "sized_key")[1:]
    migrate(c, scaled % body, "REINDEX TABLE sized")
    equal((files(c, "sized_key")[1:], files(c, "sized_n")[1:]), (rebuilt, plain))
    migrate(c, scaled % "RETURN 0")
    fails("23505", migrate, c, "REINDEX INDEX sized_key")
    migrate(c, scaled % "RETURN -n", "REINDEX INDEX sized_key")
    everywhere(c, "SET enable_seqscan = off; SELECT n FROM sized WHERE scaled(n) = -3", "3")


@test
def cluster_marks_its_index_on_all_nodes(c):
    marked = ("SELECT string_agg(indexrelid::regclass::text, ' ') FROM pg_index"
              " WHERE indisclustered")
    make(c, "CREATE TABLE sorted (a int PRIMARY KEY, b int UNIQUE)",
         "CREATE TABLE parted (a int PRIMARY KEY) PARTITION BY LIST (a)",
         "CREATE TABLE part PARTITION OF parted DEFAULT")
    before = files(c, "sorted")[1:]
    migrate(c, "CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql"
            " AS $$BEGIN RAISE 'fired for %', tg_tag; END$$",
            "CREATE EVENT TRIGGER forbid ON ddl_command_end EXECUTE FUNCTION forbid()",
            "CLUSTER sorted USING sorted_pkey", "DROP EVENT TRIGGER forbid")
    everywhere(c, marked, "sorted_pkey")
    migrate(c, "BEGIN; CLUSTER sorted USING sorted_b_key; ROLLBACK",
            "CREATE MATERIALIZED VIEW unfilled AS TABLE sorted WITH NO DATA",
            "CREATE INDEX ON unfilled (a)", "CLUSTER unfilled USING unfilled_a_idx")
    everywhere(c, marked, "sorted_pkey")
    migrate(c, "DROP MATERIALIZED VIEW unfilled")
    everywhere(c, marked, "sorted_pkey")
    migrate(c, "BEGIN; CLUSTER sorted USING sorted_b_key; COMMIT")
    everywhere(c, marked, "sorted_b_key")
    equal(files(c, "sorted")[1:], before, "only the origin has rewritten the table")
    migrate(c, "DROP TABLE sorted", "CLUSTER parted USING parted_pkey")
    everywhere(c, marked, "part_pkey")


@test
def a_default_can_name_a_role(c):
    make(c, "CREATE TABLE authored AS SELECT 1 AS id")
    migrate(c, "ALTER TABLE authored ADD author regrole DEFAULT current_user::text::regrole")
    everywhere(c, "SELECT author::text = current_user FROM authored", "t")


@test
def a_function_keeps_the_origins_current_setting(c):
    migrate(c, "SET work_mem = '77MB'", "CREATE FUNCTION keeps() RETURNS int LANGUAGE sql"
            " SET work_mem FROM CURRENT RETURN 1",
            "ALTER FUNCTION keeps SET app.tenant FROM CURRENT")
    everywhere(c, "SELECT proconfig FROM pg_proc WHERE proname = 'keeps'",
               "{work_mem=77MB,app.tenant=7}")


@test
def a_setting_may_name_an_object_that_is_gone(c):
    create = "CREATE TEXT SEARCH CONFIGURATION %s (COPY = simple)"
    migrate(c, create % "words", "SET default_text_search_config = words",
            "ALTER TEXT SEARCH CONFIGURATION words RENAME TO old_words", create % "words",
            "DROP TEXT SEARCH CONFIGURATION words, old_words", "CREATE TABLE later (v text)",
            "CREATE INDEX CONCURRENTLY ON later (lower(v))",
            "CREATE ACCESS METHOD pile TYPE TABLE HANDLER heap_tableam_handler",
            "SET default_table_access_method = pile", "DROP ACCESS METHOD pile", "DROP TABLE later")
    everywhere(c, "SELECT to_regclass('later')", None)


@test
def a_session_outlives_its_login_role(c):
    migrate(c, "CREATE ROLE tenant; CREATE ROLE lease IN ROLE tenant;"
            " CREATE SCHEMA leased AUTHORIZATION tenant")
    with c.connect(1) as session:
        session.execute("SET SESSION AUTHORIZATION lease; SET ROLE tenant")
        c.execute(2, "DROP ROLE lease")
        session.execute("CREATE TABLE leased.item (n int)")
        session.execute("CREATE INDEX CONCURRENTLY ON leased.item (n)")
    everywhere(c, "SELECT relowner::regrole FROM pg_class WHERE oid = 'leased.item'::regclass",
               "tenant")
    migrate(c, "DROP OWNED BY tenant; DROP ROLE tenant")


@test
def rebuilt_foreign_keys_keep_their_order(c):
    make(c, "CREATE TABLE owner (id int PRIMARY KEY); INSERT INTO owner VALUES (1);"
         " CREATE TABLE pet (id int REFERENCES owner REFERENCES owner ON DELETE CASCADE);"
         " INSERT INTO pet VALUES (1)")
    for table, node in ("pet", 2), ("owner", 1):
        c.execute(node, "SET nodedb.replicate_ddl = off; WITH moved AS (DELETE FROM pg_depend"
                  f" WHERE classid = 'pg_constraint'::regclass AND refobjid = '{table}'::regclass"
                  " RETURNING *) INSERT INTO pg_depend SELECT * FROM moved ORDER BY objid DESC")
        migrate(c, f"ALTER TABLE {table} ALTER id TYPE bigint")
        for each in c:
            fails("23503", c.execute, each, "DELETE FROM owner")
    make(c, "DROP TABLE pet, owner")


@test
def a_partition_gets_foreign_keys_in_their_order(c):
    for layout, change in (
            ("PARTITION BY LIST (id)", "CREATE TABLE herd_a PARTITION OF herd DEFAULT"),
            ("PARTITION BY LIST (id)", "CREATE TABLE herd_a (LIKE herd);"
             " ALTER TABLE herd ATTACH PARTITION herd_a DEFAULT"),
            ("", "SELECT nodedb.create_distributed_table('herd', 'id', 2)")):
        make(c, f"CREATE TABLE herd (id int PRIMARY KEY) {layout};"
             " CREATE TABLE cow (id int REFERENCES herd REFERENCES herd ON DELETE CASCADE)")
        for node in 1, 2:
            c.execute(node, "SET nodedb.replicate_ddl = off; WITH moved AS (DELETE FROM"
                      " pg_constraint WHERE confrelid = 'herd'::regclass RETURNING *)"
                      " INSERT INTO pg_constraint SELECT * FROM moved ORDER BY oid DESC")
        migrate(c, change, "INSERT INTO herd VALUES (1); INSERT INTO cow VALUES (1)")
        for node in c:
            fails("23503", c.execute, node, "DELETE FROM herd")
        make(c, "DROP TABLE cow, herd")


@test
def indexes_are_chosen_in_the_origins_order(c):
    make(c, "CREATE TABLE member (email text, active bool)",
         "CREATE UNIQUE INDEX one ON member (email)", "CREATE UNIQUE INDEX two ON member (email)",
         "CREATE INDEX three ON member (email) WHERE active",
         "CREATE TABLE members (LIKE member) PARTITION BY LIST (email)",
         "CREATE UNIQUE INDEX ON members (email)")
    migrate(c, "REINDEX INDEX CONCURRENTLY one", "CREATE TABLE copied (LIKE member INCLUDING ALL)",
            "CREATE TABLE post (a text REFERENCES member (email),"
            " b text REFERENCES member (email))",
            "ALTER TABLE members ATTACH PARTITION member DEFAULT")
    everywhere(c, "SELECT string_agg(conindid::regclass::text, ' ') FROM pg_constraint"
               " WHERE conrelid = 'post'::regclass", "two two")
    everywhere(c, "SELECT inhrelid::regclass FROM pg_inherits"
               " WHERE inhparent = 'members_email_idx'::regclass", "two")
    everywhere(c, "SELECT indexrelid::regclass FROM pg_index WHERE indrelid = 'copied'::regclass"
               " AND NOT indisunique", "copied_email_idx1")


@test
def a_rebuilt_foreign_key_takes_the_origins_index(c):
    # The origin rebuilds the indexes in the physical order of pg_depend, so remove its gaps.
    c.execute(1, "VACUUM FULL pg_depend")
    make(c, "CREATE TABLE shelf (code int)", "CREATE UNIQUE INDEX left_key ON shelf (code)",
         "CREATE UNIQUE INDEX right_key ON shelf (code)",
         "CREATE TABLE book (code int REFERENCES shelf (code))")
    c.execute(2, "REINDEX INDEX CONCURRENTLY left_key")
    migrate(c, "ALTER TABLE shelf ALTER code TYPE bigint")
    everywhere(c, "SELECT string_agg(DISTINCT conindid::regclass || ' ' || tgconstrindid::regclass,"
               " '') FROM pg_constraint k JOIN pg_trigger ON tgconstraint = k.oid"
               " WHERE conrelid = 'book'::regclass", "left_key left_key")
    migrate(c, "DROP INDEX right_key")
    fails("2BP01", c.execute, 2, "DROP INDEX left_key")


@test
def equal_indexes_of_a_partition_keep_their_parents(c):
    make(c, "CREATE TABLE twin (k int, n int) PARTITION BY LIST (k);"
         " CREATE TABLE twin_1 PARTITION OF twin DEFAULT;"
         " CREATE INDEX twin_a ON twin (n); CREATE INDEX twin_b ON twin (n)")
    for node, order in ((2, "ASC"), (3, "DESC")):
        c.execute(node, "SET nodedb.replicate_ddl = off; WITH moved AS (DELETE FROM pg_depend"
                  " WHERE classid = 'pg_class'::regclass AND objid IN ('twin_a'::regclass,"
                  " 'twin_b'::regclass) RETURNING *)"
                  " INSERT INTO pg_depend SELECT * FROM moved ORDER BY objid " + order)
    c.execute(1, "CREATE TABLE twin_n_idx () USING heap; CREATE TABLE twin_1_n_idx2 () USING heap")
    migrate(c, "ALTER TABLE twin ALTER n TYPE bigint",
            "CREATE INDEX ON twin (n)")
    parents = ("SELECT string_agg(inhrelid::regclass || ' ' || inhparent::regclass, ', '"
               " ORDER BY inhrelid::regclass::text) FROM pg_inherits"
               " WHERE inhrelid::regclass::text LIKE 'twin%idx%'")
    everywhere(c, parents, c.value(1, parents))
    c.execute(1, "DROP TABLE twin_n_idx, twin_1_n_idx2")


@needs(a_rebuilt_foreign_key_takes_the_origins_index)
@test
def an_event_trigger_sees_a_concurrent_index(c):
    make(c, "CREATE TABLE reported (line text)",
         "CREATE FUNCTION report() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN"
         " INSERT INTO reported SELECT concat_ws(' ', TG_EVENT, command_tag, object_identity)"
         " FROM pg_event_trigger_ddl_commands(); END$$",
         "CREATE EVENT TRIGGER report_start ON ddl_command_start EXECUTE FUNCTION report()",
         "CREATE EVENT TRIGGER report_end ON ddl_command_end EXECUTE FUNCTION report()")
    migrate(c, "CREATE INDEX CONCURRENTLY shown ON book (code)",
            "CREATE UNIQUE INDEX CONCURRENTLY shown_key ON book (code)",
            "CREATE INDEX CONCURRENTLY IF NOT EXISTS shown ON book (code)",
            "DROP EVENT TRIGGER report_start, report_end")
    everywhere(c, "SELECT string_agg(line, ', ' ORDER BY line) FROM reported",
               "ddl_command_end CREATE INDEX public.shown,"
               " ddl_command_end CREATE INDEX public.shown_key")


@test
def an_event_trigger_may_have_its_own_role_and_settings(c):
    make(c, "CREATE ROLE migrator", "CREATE SCHEMA AUTHORIZATION migrator",
         "CREATE TABLE migrator.entry (id int)", "ALTER TABLE migrator.entry OWNER TO migrator",
         "CREATE FUNCTION migrator.later(date) RETURNS date STABLE RETURN $1 + tenant()",
         "CREATE TABLE audit (line text)",
         "CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER"
         " SET search_path = pg_catalog SET DateStyle = 'ISO, YMD' AS $$BEGIN"
         " INSERT INTO public.audit SELECT concat_ws(' ', object_identity, (%s))"
         " FROM pg_event_trigger_ddl_commands(); END$$" % defaults("migrator.entry"),
         "CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()")
    migrate(c, "SET ROLE migrator", "SET DateStyle = 'ISO, DMY'",
            "CREATE INDEX CONCURRENTLY entry_id ON entry (id)",
            "ALTER TABLE entry ADD day date DEFAULT later('01/02/03')",
            "RESET ROLE", "DROP FUNCTION audit CASCADE")
    default = "day=migrator.later('2003-02-01'::date)"
    everywhere(c, "SELECT string_agg(line, ', ' ORDER BY length(line)) FROM audit",
               "migrator.entry_id, migrator.entry " + default)
    everywhere(c, defaults("migrator.entry"), default)


@test
def internal_triggers_are_found_by_their_purpose(c):
    make(c, "CREATE TEMP TABLE uses_oids ()", "CREATE TABLE bill (id int PRIMARY KEY)",
         "CREATE TABLE line (a int REFERENCES bill, b int REFERENCES bill)")
    trigger = ("SELECT %s FROM pg_trigger t JOIN pg_constraint k ON k.oid = tgconstraint"
               " WHERE conname = 'line_b_fkey' AND tgfoid::regproc::text LIKE '%%check_ins%%'")
    name = c.value(1, trigger % "quote_ident(tgname)")
    migrate(c, "ALTER TABLE line DISABLE TRIGGER " + name,
            "COMMENT ON TRIGGER %s ON line IS 'off'" % name,
            "ALTER TRIGGER %s ON line RENAME TO check_b" % name)
    everywhere(c, trigger % "concat_ws(' ', tgname, tgenabled, obj_description(t.oid))",
               "check_b D off")


@test
def names_that_a_local_table_has_taken(c):
    """Node 1 avoids the names in the first schema, and node 2 those in the second."""
    for node, schema in ((1, "at_origin"), (2, "at_replica")):
        make(c, "CREATE SCHEMA " + schema)
        with c.connect(node) as session:
            session.execute("SET search_path = " + schema)
            session.execute("CREATE TABLE t_v_key (n int CONSTRAINT t_v_check CHECK (n > 0),"
                            " CONSTRAINT d_check CHECK (n > 1)) USING heap")
            session.execute("CREATE TABLE t_id_seq () USING heap")
        migrate(c, "SET search_path = " + schema, "CREATE DOMAIN d AS int CHECK (VALUE > 0)",
                "CREATE TABLE t (id serial, v int UNIQUE CHECK (v > 0), CHECK (v < 9))")
        c.execute(3, "INSERT INTO %s.t (v) VALUES (1)" % schema)
    names = ("SELECT string_agg(conname, ' ' ORDER BY conname) || ' ' ||"
             " pg_get_serial_sequence('{0}.t', 'id') FROM pg_constraint WHERE contype <> 'n'"
             " AND (conrelid = '{0}.t'::regclass OR contypid = '{0}.d'::regtype)")
    everywhere(c, names.format("at_origin"),
               "d_check1 t_v_check1 t_v_check2 t_v_key1 at_origin.t_id_seq1")
    everywhere(c, names.format("at_replica"),
               "d_check t_v_check t_v_check1 t_v_key at_replica.t_id_seq")
    c.execute(1, "DROP TABLE at_origin.t_v_key, at_origin.t_id_seq")
    c.execute(2, "DROP TABLE at_replica.t_v_key_local, at_replica.t_id_seq_local")


@test
def a_node_without_an_extension_is_told_to_install_it(c):
    directory = Path(c.value(1, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'"))
    control, script = (directory / "extension" / name
                       for name in ("nodedb_absent.control", "nodedb_absent--1.sql"))
    c.stop(3)
    try:
        script.write_text("CREATE DOMAIN absent AS int")
        control.write_text("default_version = '1'")
        c.execute(1, "CREATE EXTENSION nodedb_absent")
        control.unlink()
        c.start(3)
        poll("the remedy", lambda: "Install the package" in str(status(c, 3)), 30)
        assert 'needs a package that this node lacks: extension "nodedb_absent"' in c.log(3)
        # An error of the script is no conflict with local objects (233_late_replay.py).
        script.write_text("SELECT current_setting('app.absent')")
        control.write_text("default_version = '1'")
        poll("the script's error", lambda: "(SQLSTATE 42704)" in str(status(c, 3)), 30)
        script.write_text("CREATE DOMAIN absent AS int")
        c.wait_ready(30)
        make(c, "DROP EXTENSION nodedb_absent")
    finally:
        control.unlink(missing_ok=True)
        script.unlink()


@test
def a_new_relation_may_have_a_namesake_in_the_search_path(c):
    migrate(c, "CREATE SCHEMA shared; CREATE SCHEMA own; SET search_path = shared",
            "CREATE TABLE t (id int); CREATE TABLE part (id int); CREATE TABLE copied (id int)",
            "CREATE SEQUENCE s; CREATE MATERIALIZED VIEW m AS SELECT 1 id",
            "CREATE TEMP VIEW v AS SELECT 1 id; CREATE TEMP TABLE hidden (id int)",
            "SET search_path = absent, own, shared",
            *["CREATE TABLE IF NOT EXISTS t (id int) PARTITION BY LIST (id)",
              "CREATE TABLE IF NOT EXISTS part PARTITION OF t DEFAULT",
              "CREATE TABLE IF NOT EXISTS copied AS SELECT 2 id",
              "CREATE TABLE IF NOT EXISTS hidden (id int)",
              "CREATE SEQUENCE IF NOT EXISTS s",
              "CREATE MATERIALIZED VIEW IF NOT EXISTS m AS SELECT 2 id",
              "CREATE OR REPLACE VIEW v AS SELECT 2 id"] * 2,
            "INSERT INTO t VALUES (2); INSERT INTO own.hidden VALUES (1 + nextval('s'))")
    for name in "t", "part", "copied", "hidden", "m", "v":
        everywhere(c, "SELECT sum(id) FROM own." + name, "2")


@test
def a_command_with_nothing_to_do_changes_nothing_on_its_own(c):
    create, drop = "CREATE TABLE IF NOT EXISTS raced (id int)", "DROP TABLE IF EXISTS raced"
    for command, meanwhile, exists in (
            (drop, create, "t"), (create, drop, "f"),
            ("ALTER TABLE IF EXISTS raced ENABLE ROW LEVEL SECURITY", create, "t")):
        with Session(c, 1, "SET nodedb.stop_at = 'nothing-to-do'") as session:
            session.start("BEGIN; %s; COMMIT" % command)
            stopped(c, 1, "nothing-to-do", session.pid)
            c.execute(2, meanwhile)
            c.wait_caught_up()
            release(c, 1, "nothing-to-do")
            equal(session.end(), "40001", command)
        everywhere(c, "SELECT count(*) = 1 FROM pg_tables WHERE tablename = 'raced'", exists)
    make(c, "CREATE SCHEMA raced")
    with Session(c, 1, "SET nodedb.stop_at = 'nothing-to-do'") as session:
        session.start("CREATE SCHEMA IF NOT EXISTS raced")
        stopped(c, 1, "nothing-to-do", session.pid)
        make(c, "DROP SCHEMA raced")
        release(c, 1, "nothing-to-do")
        equal(session.end(), "ok")  # its caches still show the schema, so it precedes the DROP
    everywhere(c, "SELECT count(*) FROM pg_namespace WHERE nspname = 'raced'", "0")
    fails("42704", c.execute, 1, "CREATE FOREIGN TABLE raced_too () SERVER absent")


@test
def a_command_with_nothing_to_do_holds_up_no_migration(c):
    """Several instances of a job queue start at once, and each prepares its table of migrations."""
    for creation in "", "CREATE SCHEMA IF NOT EXISTS queue;":
        for waits in False, True:
            make(c, "DROP SCHEMA IF EXISTS queue CASCADE",
                 *([] if creation else ["CREATE SCHEMA queue"]))
            prepare = creation + "CREATE TABLE IF NOT EXISTS queue.migration (id int)"
            with Session(c, 1, "SET lock_timeout = '20s'") as first, Session(c, 2) as second:
                first.execute(f"BEGIN; {prepare}" + ("" if waits else "; COMMIT"))
                second.start(f"BEGIN; {prepare}")
                if waits:
                    wait_until_blocked(c, second, first)
                    first.execute("COMMIT")
                equal(second.end(), "ok")
                first.execute("BEGIN; INSERT INTO queue.migration VALUES (1)")
                second.start("ALTER TABLE queue.migration ADD IF NOT EXISTS done bool; COMMIT")
                wait_until_blocked(c, second, first)
                first.execute("CREATE TABLE queue.job (id int); COMMIT")
                equal(second.end(), "ok", f"{prepare}, waits: {waits}")
            everywhere(c, "SELECT count(*) FROM queue.migration WHERE done IS NULL", "1")


@test
def a_local_namesake_does_not_split_a_conditional_command(c):
    migrate(c, "CREATE TABLE scratch (a int) USING heap; CREATE INDEX taken ON scratch (a)",
            "CREATE TABLE skipped (a int); CREATE UNIQUE INDEX IF NOT EXISTS taken ON skipped (a)",
            "DROP TABLE scratch",
            "SET nodedb.replicate_ddl = off; CREATE SCHEMA mine",
            "CREATE FUNCTION mine() RETURNS int RETURN 1",
            "RESET nodedb.replicate_ddl; CREATE SCHEMA IF NOT EXISTS mine",
            "CREATE OR REPLACE FUNCTION mine() RETURNS int RETURN 2",
            "DROP SCHEMA mine; DROP FUNCTION mine")
    everywhere(c, "SELECT (to_regclass('taken'), to_regnamespace('mine'), to_regproc('mine'))",
               "(,,)")


@test
def a_partition_in_create_schema_waits_for_the_writers_of_its_parent(c):
    migrate(c, "CREATE TABLE routed (a int) PARTITION BY LIST (a)",
            "CREATE TABLE routed_rest PARTITION OF routed DEFAULT")
    with c.connect(2) as writer, Session(c, 1) as session:
        writer.execute("BEGIN; INSERT INTO routed VALUES (5)")
        session.start("CREATE SCHEMA parts"
                      " CREATE TABLE five PARTITION OF public.routed FOR VALUES IN (5)")
        poll("the wait", lambda: local(c, 2, "SELECT pid FROM pg_locks WHERE NOT granted"))
        writer.execute("COMMIT")
        equal(session.end(), "23514")
    everywhere(c, "SELECT count(*) FROM routed WHERE a = 5", "1")
    migrate(c, "CREATE ROLE router; CREATE SCHEMA AUTHORIZATION router; SET ROLE router",
            "CREATE TABLE own_parent (a int) PARTITION BY LIST (a)")
    fails("0A000", c.execute, 1, "CREATE SCHEMA parts AUTHORIZATION router"
                                 " CREATE TABLE five PARTITION OF own_parent DEFAULT")


@test
def a_type_change_reaches_the_partitions_of_a_typed_table(c):
    migrate(c, "CREATE DOMAIN chance AS float DEFAULT random(); CREATE TYPE shape AS (a int)",
            "CREATE TABLE shaped OF shape PARTITION BY LIST (a)",
            "CREATE TABLE shaped_all PARTITION OF shaped DEFAULT; INSERT INTO shaped VALUES (1)",
            "ALTER TYPE shape ADD ATTRIBUTE r chance CASCADE")
    everywhere(c, "SELECT r FROM shaped", c.value(1, "SELECT r FROM shaped WHERE r >= 0"))


@test
def any_role_stores_the_settings_of_a_library_that_only_the_origin_has_loaded(c):
    migrate(c, "CREATE ROLE tuner; CREATE SCHEMA AUTHORIZATION tuner",
            "LOAD 'pg_trgm'; SET ROLE tuner; SET pg_trgm.word_similarity_threshold = 0.25",
            "CREATE FUNCTION lower(text) RETURNS int SET pg_trgm.similarity_threshold = 0.5"
            " SET pg_trgm.word_similarity_threshold FROM CURRENT RETURN 1",
            "ALTER FUNCTION tuner.lower(text) SET pg_trgm.strict_word_similarity_threshold = 0.75",
            "ALTER ROLE tuner SET pg_trgm.similarity_threshold = 0.5")
    everywhere(c, "SELECT proconfig FROM pg_proc WHERE oid = 'tuner.lower'::regproc",
               "{pg_trgm.similarity_threshold=0.5,pg_trgm.word_similarity_threshold=0.25,"
               "pg_trgm.strict_word_similarity_threshold=0.75}")


@test
def a_function_with_settings_needs_only_the_privileges_of_the_origin(c):
    migrate(c, "CREATE ROLE depositor; CREATE SCHEMA box; GRANT CREATE ON SCHEMA box TO depositor",
            "LOAD 'pg_trgm'; SET ROLE depositor",
            "CREATE FUNCTION box.a(OUT int, int[]) SET pg_trgm.similarity_threshold = 1 RETURN 1",
            "CREATE FUNCTION box.b(OUT int, pg_am.amname%TYPE) SET role = depositor RETURN 1")
    everywhere(c, "SELECT string_agg(proconfig::text, ' ' ORDER BY proname) FROM pg_proc"
               " WHERE pronamespace = 'box'::regnamespace",
               "{pg_trgm.similarity_threshold=1} {role=depositor}")


@test
def a_local_object_does_not_take_the_place_of_a_commands_target(c):
    """Node 2 prepares the commands, and node 3 replays them after their commit."""
    objects = ("CREATE TABLE item USING {} AS SELECT 1 AS k; CREATE VIEW seen AS SELECT 1;"
               " CREATE INDEX first ON item (k); CREATE INDEX second ON item (k);"
               " CREATE DOMAIN amount AS int; CREATE FUNCTION step() RETURNS int RETURN 1")
    own = ("SELECT array_agg(name || coalesce(description, '') ORDER BY name), (SELECT relacl"
           " FROM pg_class WHERE oid = 'early.item'::regclass), (SELECT item FROM early.item)"
           " FROM pg_depend LEFT JOIN pg_description ON objoid = objid,"
           " pg_describe_object(classid, objid, 0) name WHERE refobjid = 'early'::regnamespace")
    make(c, "CREATE SCHEMA early; CREATE SCHEMA late; SET search_path = late;"
         + objects.format("nodedb") + "; RESET search_path",
         "CREATE FUNCTION late.overloaded(int) RETURNS int RETURN 1")
    for node in 2, 3:
        stuck.alone(c, node, "SET search_path = early", objects.format("heap"),
                    "CREATE FUNCTION overloaded(text) RETURNS int RETURN 1")
    before = c.execute(2, own)
    c.stop(3)
    with c.connect(2) as reader:
        reader.execute("BEGIN; TABLE early.item")
        migrate(c, "SET search_path = early, late", "ALTER TABLE late.item ADD qualified int",
                "CREATE INDEX item_by_k ON late.item (k)", "DROP INDEX item_by_k",
                "COMMENT ON FUNCTION overloaded(int) IS 'item'")
        reader.execute("COMMIT")
    for command in ("GRANT SELECT ON item TO PUBLIC", "COMMENT ON TYPE amount IS 'late'",
                    "ALTER TABLE item ADD a late.amount DEFAULT 2",
                    "ALTER VIEW seen RENAME TO renamed", "DROP FUNCTION step",
                    "ALTER INDEX first RENAME TO third", "DROP INDEX second",
                    "ALTER TABLE item RENAME k TO key"):
        migrate(c, "SET search_path = early, late", command)
    c.start(3)
    everywhere(c, "SELECT key + a FROM late.item", "3")
    everywhere(c, "SELECT schemaname || indexname FROM pg_indexes WHERE tablename = 'item'"
                  " AND (schemaname = 'late' OR indexname = 'third')", "latethird")
    migrate(c, "SET search_path = early, late", "DROP TABLE item")
    c.wait_caught_up()
    for node in 2, 3:
        equal(c.execute(node, own), before)
        stuck.alone(c, node, "SET search_path = early",
                    "DROP TABLE item; DROP VIEW seen; DROP DOMAIN amount",
                    "DROP FUNCTION step, overloaded")
    same_schema(c)


@test
def a_local_overload_does_not_stop_a_node_that_was_down(c):
    make(c, "CREATE FUNCTION halve(bigint) RETURNS int RETURN 1",
         "CREATE OPERATOR +/ (RIGHTARG = bigint, FUNCTION = halve)")
    stuck.alone(c, 3, "CREATE FUNCTION halve(int) RETURNS int RETURN 0",
                "CREATE OPERATOR +/ (RIGHTARG = int, FUNCTION = halve)")
    c.stop(3)
    migrate(c, "CREATE MATERIALIZED VIEW halved AS SELECT halve('4')",
            "CREATE VIEW by_operator AS SELECT +/ '4' AS n")
    c.start(3)
    everywhere(c, "SELECT halve + n FROM halved, by_operator", "2")
    c.execute(3, "REFRESH MATERIALIZED VIEW halved")
    equal(c.execute(3, "SELECT *, halve(4), +/ 4 FROM halved"), [("1", "0", "0")])
    stuck.alone(c, 3, "DROP FUNCTION halve(int) CASCADE")
    same_schema(c)


@test
def drop_if_exists_spares_the_local_objects_of_other_nodes(c):
    """Node 2 prepares the commands, and node 3 replays them after their commit."""
    kinds = {"TABLE": "{0}_table USING {1} AS SELECT 1", "VIEW": "{0}_view AS SELECT 1",
             "SEQUENCE": "{0}_sequence", "DOMAIN": "{0}_domain AS int", "SCHEMA": "{0}_schema",
             "FUNCTION": "{0}_function() RETURNS int RETURN 1", "INDEX": "{0}_index ON base (a)",
             "STATISTICS": "{0}_statistics ON a, b FROM base"}
    make(c, "CREATE TABLE base (a int, b int); CREATE EXTENSION seg",
         "CREATE FUNCTION lonely() RETURNS int RETURN 1; CREATE DOMAIN other_kind AS int",
         *["CREATE %s %s" % (k, kinds[k].format("common", "nodedb")) for k in kinds])
    for node in 2, 3:
        stuck.alone(c, node, "CREATE EXTENSION isn; CREATE FUNCTION lonely(a int) RETURNS int"
                             " RETURN 1; CREATE TYPE own_enum AS ENUM ()",
                    *["CREATE %s %s" % (k, kinds[k].format("own", "heap")) for k in kinds])
    c.stop(3)
    for kind in kinds:
        migrate(c, "DROP {0} IF EXISTS own_{0}, common_{0}, absent".format(kind))
    migrate(c, "DROP EXTENSION IF EXISTS isn, seg; DROP FUNCTION lonely",
            "DROP DOMAIN IF EXISTS own_enum, other_kind")
    c.start(3)
    c.wait_caught_up()
    for node in 2, 3:
        equal(c.value(node, "TABLE own_table"), "1")
        equal(c.value(node, "SELECT stxname FROM pg_statistic_ext"
                            " WHERE stxrelid = 'base'::regclass"), "own_statistics")
        stuck.alone(c, node, "DROP EXTENSION isn; DROP FUNCTION lonely; DROP TYPE own_enum",
                    *["DROP {0} own_{0}".format(kind) for kind in kinds if kind != "STATISTICS"])
    migrate(c, "DROP TABLE base")
    same_schema(c)


@test
def a_local_namesake_of_any_kind_does_not_hide_a_target(c):
    kinds = {"INDEX": "ON holder (a)", "COLLATION": 'FROM "C"',
             "CONVERSION": "FOR 'LATIN1' TO 'UTF8' FROM iso8859_1_to_utf8",
             "TEXT SEARCH CONFIGURATION": "(COPY = simple)",
             "TEXT SEARCH DICTIONARY": "(TEMPLATE = simple)",
             "TEXT SEARCH TEMPLATE": "(LEXIZE = dsimple_lexize)"}
    create = ["CREATE %s twin %s" % kind for kind in kinds.items()]
    make(c, "CREATE SCHEMA front; CREATE SCHEMA back",
         "CREATE TABLE front.holder (a int); CREATE TABLE back.holder (a int)")
    migrate(c, "SET search_path = back", *create)
    c.wait_caught_up()
    stuck.alone(c, 2, "SET search_path = front", *create)
    for kind in kinds:
        migrate(c, "SET search_path = front, back", "ALTER %s twin RENAME TO lone" % kind)
    c.wait_caught_up()
    stuck.alone(c, 2, *["DROP %s front.twin" % kind for kind in kinds])
    migrate(c, *["DROP %s back.lone" % kind for kind in kinds])
    same_schema(c)


@test
def a_view_may_be_named_like_a_catalog(c):
    migrate(c, "CREATE MATERIALIZED VIEW pg_am AS SELECT 1 AS n")
    everywhere(c, "TABLE public.pg_am", "1")
    migrate(c, "DROP MATERIALIZED VIEW public.pg_am")


@test
def planning_does_not_change_the_columns_of_a_new_relation(c):
    query = "SELECT coalesce(NULL, short) AS x FROM brief"
    migrate(c, "CREATE TABLE brief AS SELECT 'a'::varchar(5) AS short",
            "CREATE TABLE planned AS " + query, "CREATE MATERIALIZED VIEW planned_view AS " + query,
            "PREPARE p AS " + query, "CREATE TABLE executed AS EXECUTE p")
    for name in "planned", "planned_view", "executed":
        everywhere(c, "TABLE " + name, "a")
    same_schema(c)


@test
def explain_creates_no_table_on_one_node(c):
    with c.connect(1) as session:
        session.execute("PREPARE p AS SELECT 1 a INTO explained UNION SELECT 2")
        fails("0A000", session.execute, "EXPLAIN ANALYZE EXECUTE p")
        fails("0A000", session.execute, "EXPLAIN ANALYZE CREATE TEMP TABLE outer_one AS EXECUTE p")
        session.execute("EXPLAIN EXECUTE p; EXECUTE p")
        session.execute("PREPARE q AS SELECT 1 a INTO TEMP mine; EXPLAIN ANALYZE EXECUTE q")
    everywhere(c, "SELECT count(*) FROM explained", "2")


@test
def privileges_on_a_system_catalog_reach_all_nodes(c):
    allowed = ("SELECT (has_table_privilege('auditor', 'pg_proc', 'SELECT'),"
               " has_column_privilege('auditor', 'pg_authid', 'rolname', 'SELECT'))")
    migrate(c, "CREATE ROLE auditor; REVOKE SELECT ON pg_proc FROM PUBLIC",
            "GRANT SELECT (rolname) ON pg_authid TO auditor")
    everywhere(c, allowed, "(f,t)")
    migrate(c, "GRANT SELECT ON pg_proc TO PUBLIC", "REVOKE ALL ON pg_authid FROM auditor")
    everywhere(c, allowed, "(t,f)")


@test
def all_nodes_have_the_same_schema(c):
    same_schema(c)


main()

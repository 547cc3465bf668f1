#!/usr/bin/env python3
"""A direct change of the catalog rows of a replicated object never commits on one node, whether SQL
or C code makes it. Changes that are node-local by nature keep working."""
import os
import shutil
import subprocess

from harness import equal, fails, fixture, main, needs, same_everywhere, setup, skip, test
from scenario import BIN, same_schema

setup(nodes=2, conf=["max_prepared_transactions = 1"])

RENAME = "UPDATE pg_enum SET enumlabel = 'paid' WHERE enumlabel = 'payed'"
LABELS = "SELECT string_agg(enumlabel, ' ' ORDER BY enumsortorder) FROM pg_enum"

C_CODE = """
#include "postgres.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "fmgr.h"
#include "storage/lmgr.h"
#include "utils/syscache.h"
PG_MODULE_MAGIC;
PG_FUNCTION_INFO_V1(swap_files);
Datum swap_files(PG_FUNCTION_ARGS)
{
    Relation catalog = table_open(RelationRelationId, RowExclusiveLock);
    HeapTuple a = SearchSysCacheCopy1(RELOID, PG_GETARG_DATUM(0));
    HeapTuple b = SearchSysCacheCopy1(RELOID, PG_GETARG_DATUM(1));
    Oid file = ((Form_pg_class) GETSTRUCT(a))->relfilenode;

    LockRelationOid(PG_GETARG_OID(0), ShareUpdateExclusiveLock);
    LockRelationOid(PG_GETARG_OID(1), ShareUpdateExclusiveLock);
    ((Form_pg_class) GETSTRUCT(a))->relfilenode = ((Form_pg_class) GETSTRUCT(b))->relfilenode;
    ((Form_pg_class) GETSTRUCT(b))->relfilenode = file;
    CatalogTupleUpdate(catalog, &a->t_self, a);
    CatalogTupleUpdate(catalog, &b->t_self, b);
    table_close(catalog, RowExclusiveLock);
    PG_RETURN_BOOL(true);
}
PG_FUNCTION_INFO_V1(drop_labels);
Datum drop_labels(PG_FUNCTION_ARGS)
{
    ObjectAddress view = {RelationRelationId, RelnameGetRelid("labels"), 0};

    performDeletion(&view, DROP_RESTRICT, 0);
    PG_RETURN_VOID();
}
PG_FUNCTION_INFO_V1(drop_relation);
Datum drop_relation(PG_FUNCTION_ARGS)
{
    ObjectAddress relation = {RelationRelationId, PG_GETARG_OID(0), 0};

    performDeletion(&relation, DROP_RESTRICT, 0);
    PG_RETURN_VOID();
}
"""


def refused(c, sql, database=None):
    try:
        error = fails("0A000", lambda: c.execute(1, sql, database=database))
        assert "direct change of system catalog" in str(error), error
        assert "nodedb.replicate_ddl" in error.hint, error.hint
    except AssertionError as wrong:
        raise AssertionError("%s: %s" % (sql, wrong)) from wrong
    return error


@fixture
def objects(c):
    c.execute(1, """
        CREATE TYPE stage AS ENUM ('open', 'payed');
        CREATE TABLE bill (id int PRIMARY KEY, stage stage, note varchar(5) DEFAULT 'x');
        CREATE VIEW labels AS SELECT enumlabel FROM pg_enum;
        CREATE FUNCTION relabel() RETURNS int LANGUAGE sql AS $$ %s RETURNING 1 $$;
        CREATE PROCEDURE relabel_and_commit() LANGUAGE plpgsql AS $$ BEGIN %s; COMMIT; END $$
        """ % (RENAME, RENAME))


@test
def every_kind_of_statement_is_refused(c):
    assert '"enumlabel" of type stage' in refused(c, RENAME).detail
    on_ddl = ("CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql"
              " AS $$ BEGIN %s; END $$; CREATE EVENT TRIGGER on_ddl ON ddl_command_end"
              " EXECUTE FUNCTION on_ddl(); " % RENAME)
    for sql in (
            "DELETE FROM pg_enum WHERE enumlabel = 'payed'",
            "INSERT INTO pg_enum VALUES (99999, 'stage'::regtype, 3, 'lost')",
            "MERGE INTO pg_enum USING (VALUES (1)) v ON enumlabel = 'open'"
            " WHEN MATCHED THEN DELETE",
            "COPY pg_description FROM PROGRAM 'echo 23,1247,1,x' (FORMAT csv)",
            "WITH changed AS (%s) SELECT 1" % RENAME,
            "UPDATE labels SET enumlabel = 'paid' WHERE enumlabel = 'payed'",
            "SELECT relabel()",
            "CALL relabel_and_commit()",
            "DO $$ BEGIN %s; EXCEPTION WHEN others THEN NULL; END $$" % RENAME,
            "EXPLAIN ANALYZE " + RENAME,
            "PREPARE p AS %s; EXECUTE p" % RENAME,
            "CREATE TEMP TABLE t AS SELECT relabel()",
            "CREATE TEMP TABLE t AS WITH changed AS (%s RETURNING 1) TABLE changed" % RENAME,
            "CREATE TEMP TABLE t AS TABLE bill; INSERT INTO t VALUES (1);"
            " ALTER TABLE t ADD x int DEFAULT relabel()",
            "SET track_counts = off; " + RENAME,
            "SET allow_system_table_mods = on; " + RENAME,
            "SET allow_system_table_mods = on; TRUNCATE pg_enum",
            RENAME + "; SET nodedb.replicate_ddl = off",
            "BEGIN; %s; SAVEPOINT s; CREATE TEMP TABLE t (); ROLLBACK TO s; COMMIT" % RENAME,
            "BEGIN; %s; PREPARE TRANSACTION 'p'" % RENAME,
            "CREATE TABLE t AS SELECT relabel()",
            on_ddl + "CREATE TEMP TABLE t ()",
            on_ddl + "CREATE TABLE t ()"):
        refused(c, sql)
    equal([c.value(i, LABELS) for i in c], ["open payed"] * 2)


@test
def every_kind_of_object_is_protected(c):
    c.execute(1, "CREATE ROLE clerk")
    large_object = c.value(1, "SELECT lo_from_bytea(0, 'abc')")
    for sql in (
            "UPDATE pg_attribute SET atttypmod = 14"
            " WHERE attrelid = 'bill'::regclass AND attnum = 3",
            "UPDATE pg_class SET relname = 'other' WHERE relname = 'bill'",
            "UPDATE pg_class SET relam = 2 WHERE relname = 'bill'",
            "UPDATE pg_index SET indisunique = false WHERE indrelid = 'bill'::regclass",
            "DELETE FROM pg_constraint WHERE conrelid = 'bill'::regclass",
            "DELETE FROM pg_attrdef WHERE adrelid = 'bill'::regclass",
            "DELETE FROM pg_depend WHERE objid = 'bill'::regclass",
            "DELETE FROM pg_proc WHERE proname = 'relabel'",
            "UPDATE pg_cast SET castcontext = 'i' WHERE castsource = 'int4'::regtype",
            "INSERT INTO pg_seclabel VALUES ('bill'::regclass, 1259, 0, 'nodedb', 'group 2')",
            "DELETE FROM pg_shseclabel",
            "DELETE FROM pg_largeobject WHERE loid = " + large_object,
            "UPDATE pg_largeobject_metadata SET lomowner = 'clerk'::regrole",
            "DELETE FROM pg_db_role_setting",
            "UPDATE pg_database SET datdba = 'clerk'::regrole WHERE datname = 'postgres'"):
        refused(c, sql)
    with c.connect(1) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("CREATE DATABASE scratch")
    refused(c, "SET track_counts = off; UPDATE pg_authid SET rolsuper = true"
               " WHERE rolname = 'clerk'", database="scratch")
    c.execute(1, "CREATE TYPE stage AS ENUM ('payed'); " + RENAME, database="scratch")
    c.execute(1, "UPDATE pg_database SET datdba = 'clerk'::regrole WHERE datname = 'scratch'")
    c.execute(1, "DROP DATABASE scratch")
    same_schema(c)


@test
@needs(every_kind_of_object_is_protected)
def harmless_changes_commit(c):
    for sql in (
            "UPDATE pg_class SET reltuples = 5, relpages = 1 WHERE relname = 'bill'",
            "ANALYZE bill; DELETE FROM pg_statistic",
            "UPDATE pg_enum SET enumlabel = enumlabel",
            "UPDATE pg_enum SET enumlabel = 'x' WHERE false",
            "BEGIN; %s; CREATE TEMP TABLE t (); ROLLBACK" % RENAME,
            "BEGIN; SAVEPOINT s; %s; CREATE TEMP TABLE t (); ROLLBACK TO s; COMMIT" % RENAME,
            "CREATE TABLE made AS SELECT 1 AS a; UPDATE pg_class SET reltuples = 9"
            " WHERE relname = 'made'; ALTER TABLE made RENAME a TO b; DROP TABLE made",
            "CREATE TEMP TABLE t (a int); UPDATE pg_attribute SET attname = 'b'"
            " WHERE attrelid = 't'::regclass AND attnum = 1; DROP TABLE t",
            "CREATE TABLE own (a int PRIMARY KEY) USING heap; UPDATE pg_index"
            " SET indisclustered = true WHERE indrelid = 'own'::regclass; DROP TABLE own",
            "INSERT INTO pg_description VALUES (99999, 1259, 0, 'debris');"
            " DELETE FROM pg_description WHERE objoid = 99999",
            "ALTER ROLE ALL SET work_mem = '5MB'; ALTER ROLE ALL RESET ALL",
            "SET search_path = pg_temp; SELECT current_schema()",
            "SET ROLE clerk; SELECT lo_unlink(lo_from_bytea(0, 'x')), lo_create(0)",
            "SELECT pg_replication_origin_create('o'), pg_replication_origin_drop('o')",
            "CREATE EXTENSION citext VERSION '1.4'; ALTER EXTENSION citext UPDATE"):
        c.execute(1, sql)
    same_schema(c)


@test
@needs(harmless_changes_commit)
def extension_version_is_replicated(c):
    """PostGIS chooses its update script in this way."""
    version = "SELECT extversion FROM pg_extension WHERE extname = 'citext'"
    c.execute(2, "UPDATE pg_extension SET extversion = '1.4' WHERE extname = 'citext'")
    c.wait_caught_up()
    equal([c.value(i, version) for i in c], ["1.4"] * 2)
    c.execute(1, "DROP EXTENSION citext; CREATE EXTENSION citext VERSION '1.4'")
    c.execute(1, "UPDATE pg_extension SET extversion = '1.5' WHERE extname = 'citext';"
                 " ALTER EXTENSION citext UPDATE TO '1.6'")
    c.wait_caught_up()
    equal([c.value(i, version) for i in c], ["1.6"] * 2)
    # The skipped script would have changed these operators.
    skipped = "SELECT oprrest FROM pg_operator WHERE oid = '<=(citext, citext)'::regoperator"
    equal([c.value(i, skipped) for i in c], ["scalarltsel"] * 2)
    refused(c, "UPDATE pg_extension SET extrelocatable = false WHERE extname = 'citext'")


@test
def administrator_repairs_each_node(c):
    for i in c:
        c.execute(i, "BEGIN; SET LOCAL nodedb.replicate_ddl = off; %s; COMMIT" % RENAME)
    c.execute(1, "INSERT INTO bill VALUES (1, 'paid')")
    equal(c.value(2, "SELECT stage FROM bill"), "paid")


def build_library(folder):
    include = subprocess.run([BIN + "/pg_config", "--includedir-server"], check=True,
                             stdout=subprocess.PIPE, text=True).stdout.strip()
    subprocess.run(["cc", "-shared", "-fPIC", "-I", include, "-o", folder + "/direct.so",
                    "-xc", "-"], input=C_CODE, text=True, check=True)
    return folder + "/direct.so"


@fixture
def c_functions(c):
    library = build_library(os.path.dirname(c.servers[1].data))
    c.execute(1, "CREATE FUNCTION swap_files(regclass, regclass) RETURNS boolean"
                 " LANGUAGE c AS '%s';"
                 " CREATE FUNCTION drop_relation(regclass) RETURNS void LANGUAGE c AS '%s'"
              % (library, library))
    for name, method in (("alice", "nodedb"), ("bob", "nodedb"), ("own", "heap"), ("own2", "heap")):
        c.execute(1, "CREATE TABLE %s (id serial PRIMARY KEY, name name) USING %s;"
                     " INSERT INTO %s (name) VALUES ('%s')" % (name, method, name, name))


@test
def c_code_changes_only_local_tables(c):
    for sql in ("SELECT swap_files('alice', 'bob')",
                "SELECT swap_files('own', 'bob')",
                "SET track_counts = off; DO $$ BEGIN ASSERT swap_files('alice', 'bob'); END $$",
                "CREATE TEMP TABLE t AS SELECT swap_files('alice', 'bob')",
                "SELECT drop_relation('alice')",
                "SELECT drop_relation('labels')"):
        refused(c, sql)
    equal([c.value(i, "SELECT name FROM bob") for i in c], ["bob"] * 2)
    c.execute(1, "SELECT swap_files('own', 'own2')")
    equal(c.value(1, "SELECT name FROM own"), "own2")
    c.execute(1, "SELECT drop_relation('own'), drop_relation('own2')")
    same_schema(c)


@test
@needs(c_code_changes_only_local_tables)
def c_code_that_a_command_calls_is_refused(c):
    swap = "public.swap_files('public.alice', 'public.bob')"
    c.execute(1, """
        CREATE FUNCTION drop_labels() RETURNS event_trigger LANGUAGE c AS '%s/direct.so';
        CREATE FUNCTION hidden_swap(int) RETURNS boolean IMMUTABLE LANGUAGE plpgsql
            AS $$ BEGIN RETURN %s; END $$;
        CREATE TABLE single AS SELECT 1 AS a""" % (os.path.dirname(c.servers[1].data), swap))
    for create in ("", "CREATE TEMP TABLE single AS TABLE public.single; "):
        for change in ("ADD b boolean DEFAULT " + swap, "ALTER a TYPE boolean USING " + swap):
            refused(c, create + "ALTER TABLE single " + change)
    for sql in ("ALTER TABLE single ADD CHECK (%s)" % swap,
                "CREATE INDEX ON single (hidden_swap(a))"):
        refused(c, "CREATE TEMP TABLE single AS TABLE public.single; " + sql)
    refused(c, "ALTER TABLE single ADD CHECK (%s)" % swap)
    refused(c, "PREPARE p (boolean) AS SELECT $1; EXECUTE p (%s)" % swap)
    for event in ("ddl_command_start", "ddl_command_end"):
        for command in ("CREATE TABLE more ()", "CREATE TEMP TABLE more ()"):
            refused(c, "CREATE EVENT TRIGGER e ON %s EXECUTE FUNCTION drop_labels(); %s"
                    % (event, command))
    equal([c.value(i, "SELECT name FROM bob") for i in c], ["bob"] * 2)
    same_schema(c)


@test
@needs(c_code_that_a_command_calls_is_refused)
def an_immutable_declaration_hides_nothing(c):
    c.execute(1, """
        CREATE FUNCTION pure_swap(regclass, regclass) RETURNS boolean IMMUTABLE LANGUAGE c
            AS '%s/direct.so', 'swap_files';
        CREATE TABLE pair AS SELECT 'alice'::regclass AS a, 'bob'::regclass AS b"""
              % os.path.dirname(c.servers[1].data))
    for create in ("", "CREATE TEMP TABLE pair AS TABLE public.pair; "):
        for sql in ("ALTER TABLE pair ADD CHECK (pure_swap(a, b))",
                    "ALTER TABLE pair ADD c boolean DEFAULT pure_swap('alice', 'bob')",
                    "ALTER TABLE pair ALTER a TYPE boolean USING pure_swap(a, b)",
                    "ALTER TABLE pair ADD CHECK (pg_import_system_collations('public') >= 0)",
                    "CREATE INDEX ON pair (pure_swap(a, b))"):
            refused(c, create + sql)
    # PL/pgSQL keeps the inner function from the first calls, which no command has made.
    refused(c, "BEGIN; CREATE TEMP TABLE one AS SELECT 1 AS a; SAVEPOINT s;"
               " SELECT hidden_swap(a) FROM one; ROLLBACK TO s;"
               " CREATE INDEX ON one (hidden_swap(a)); COMMIT")
    equal([c.value(i, "SELECT name FROM bob") for i in c], ["bob"] * 2)
    same_schema(c)


@test
def pg_surgery_cannot_change_a_replicated_table(c):
    c.execute(1, "CREATE EXTENSION pg_surgery")
    for function in ("heap_force_kill", "heap_force_freeze"):
        fails("0A000", c.execute, 1, "SELECT %s('bob', '{\"(0,1)\"}')" % function)


@test
def pg_repack_is_refused_before_it_changes_anything(c):
    program = shutil.which("pg_repack", path=BIN)
    if program is None:
        skip("pg_repack is not installed")

    def repack(*options, settings=""):
        return subprocess.run([program, "-d", "nodedb", "-h", c.servers[1].host, "-U", "postgres",
                               "-p", str(c.servers[1].port), *options], capture_output=True,
                              text=True, check=False, env=dict(os.environ, PGOPTIONS=settings))

    c.execute(1, "CREATE EXTENSION pg_repack")
    local = "-c nodedb.replicate_ddl=off -c default_table_access_method=heap"
    for settings in ("", local):
        done = repack("-t", "alice", settings=settings)
        assert done.returncode != 0 and "cannot run pg_repack" in done.stderr, done.stderr
    equal(c.value(1, "SELECT count(*) FROM pg_class WHERE relname ~ '^(log|table|pk)_[0-9]'"), "0")
    c.execute(1, "CREATE TABLE own (id int PRIMARY KEY) USING heap; INSERT INTO own VALUES (1)")
    for relation, options, settings in (("own", ("-t", "own"), local),
                                        ("alice_pkey", ("-x", "-t", "alice"), "")):
        file = c.value(1, "SELECT pg_relation_filenode($1)", relation)
        done = repack(*options, settings=settings)
        equal(done.returncode, 0, done.stderr)
        assert c.value(1, "SELECT pg_relation_filenode($1)", relation) != file, done.stderr
    equal(c.value(1, "TABLE own"), "1")
    c.execute(1, "DROP TABLE own")
    for i in c:
        fails("23505", c.execute, i, "INSERT INTO alice VALUES (1)")
    same_everywhere(c, "alice", "bob")
    same_schema(c)


@test
def a_session_can_change_its_encoding(c):
    """SET looks up a C function, which PostgreSQL then calls outside a transaction."""
    with c.connect(1) as session:
        session.execute("SET client_encoding = 'LATIN1'")
        equal(session.value("SHOW client_encoding"), "LATIN1")


main()

#!/usr/bin/env python3
"""A restore makes a table node-local only if the dump declares it so, and dumps that declare
nothing, such as those from before the adoption and from earlier releases, are restored whole."""
import os
import subprocess

from harness import Cluster, equal, fixture, long_test, main, needs, setup, test
from scenario import BIN, same_schema

setup(nodes=2, initialize=False, tidy="the servers join in a test")

MARK = "SECURITY LABEL FOR nodedb ON SCHEMA nodedb"
TABLES = """
SELECT string_agg(relname || ':' || amname, ' ' ORDER BY relname)
FROM pg_class c JOIN pg_am a ON a.oid = relam
WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace"""
ITEM = "CREATE TABLE item (id serial PRIMARY KEY); INSERT INTO item SELECT generate_series(1, 100)"
LOCAL_OBJECTS = """
SET nodedb.replicate_ddl = off; SET default_table_access_method = heap;
CREATE TYPE mood AS ENUM ('ok');
CREATE FUNCTION one() RETURNS int RETURN 1; COMMENT ON FUNCTION one IS 'kept';
CREATE TABLE before (m mood, id serial, n int DEFAULT one()); INSERT INTO before VALUES ('ok');
CREATE TABLE parts (a int) PARTITION BY LIST (a);
CREATE TABLE parts_1 PARTITION OF parts DEFAULT; INSERT INTO parts VALUES (1);
CREATE VIEW joined AS SELECT m, a FROM before, parts;
CREATE SCHEMA mine; CREATE TABLE mine.note AS SELECT 5 AS a;
CREATE FUNCTION mine.two() RETURNS int RETURN 2;
CREATE FOREIGN DATA WRAPPER wrapper; CREATE SERVER server FOREIGN DATA WRAPPER wrapper;
CREATE FOREIGN TABLE abroad (a int) SERVER server; CREATE VIEW of_abroad AS TABLE abroad;
CREATE TABLE spread (a int) PARTITION BY LIST (a);
CREATE FOREIGN TABLE spread_1 PARTITION OF spread DEFAULT SERVER server"""


def run(program, *arguments, script=None, settings=""):
    done = subprocess.run([BIN + "/" + program, *arguments], input=script, capture_output=True,
                          text=True, check=False, env=dict(os.environ, PGOPTIONS=settings))
    equal(done.returncode, 0, done.stderr)
    return done.stdout


def psql(dsn, script, settings=""):
    run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", dsn, script=script, settings=settings)


def tables(c, database=None):
    c.wait_caught_up()
    return [c.value(i, TABLES, database=database) for i in c]


def item_is_replicated(c, database=None):
    equal(tables(c, database), ["item:nodedb"] * 2)
    equal(c.value(2, "SELECT count(*) FROM item", database=database), "100")


def dump_and_create_cluster(c):
    c.execute(1, ITEM)
    run("pg_dump", "-Fc", "-f", c.dir + "/before", c.dsn(1))
    run("pg_dumpall", "--clean", "-f", c.dir + "/all", "-d", c.dsn(1))
    if c.scope == "database":
        c.execute(1, "DROP TABLE item")
    c.init_cluster()
    c.join(2)
    c.wait_ready()


def plain_script(c, *options):
    return run("pg_restore", "-f", "-", *options, c.dir + "/before")


@fixture
def adopted_cluster(c):
    c.execute(1, "CREATE DATABASE shop")
    c.execute(1, "CREATE EXTENSION nodedb; " + ITEM, database="shop")
    dump_and_create_cluster(c)


@test
def dump_from_before_the_adoption(c):
    for options in ((), ("-j2",), ("--single-transaction",), ("-t", "item")):
        run("pg_restore", "--clean", "--if-exists", *options, "-d", c.dsn(1), c.dir + "/before")
        item_is_replicated(c)
    c.execute(1, "DROP TABLE item")
    psql(c.dsn(2), plain_script(c).replace("'search_path', ''", "'search_path', 'public'"))
    item_is_replicated(c)


@test
def dump_of_all_databases(c):
    c.execute(1, "DROP TABLE item")
    c.execute(1, "DROP DATABASE shop")
    run("psql", "-Xq", "-f", c.dir + "/all", c.dsn(1, "postgres"))
    item_is_replicated(c)
    item_is_replicated(c, "shop")
    assert all(MARK in run("pg_dump", c.dsn(i, "shop")) for i in c)


@test
def access_method_of_the_session_or_the_old_server(c):
    heap = "-c default_table_access_method=heap"
    for script, settings in ((plain_script(c), heap),
                             (plain_script(c, "--no-table-access-method"), heap),
                             (plain_script(c).replace("= heap", "= columnar"), "")):
        c.execute(1, "DROP TABLE item")
        psql(c.dsn(1), script, settings)
        item_is_replicated(c)


@test
def dump_of_a_cluster_keeps_its_local_objects(c):
    c.execute(1, LOCAL_OBJECTS, database="shop")
    run("pg_dump", "-Fc", "-f", c.dir + "/cluster", c.dsn(1, "shop"))
    c.execute(1, "CREATE DATABASE copy")
    run("pg_restore", "-j2", "-d", c.dsn(2, "copy"), c.dir + "/cluster")
    equal(tables(c, "copy"), ["item:nodedb", "before:heap item:nodedb parts_1:heap"])
    run("pg_restore", "--clean", "--if-exists", "-1", "-d", c.dsn(2, "copy"), c.dir + "/cluster")
    equal(c.execute(2, "TABLE joined", database="copy"), [("ok", "1")])
    equal(c.value(2, "INSERT INTO before VALUES ('ok') RETURNING id", database="copy"), "2")
    others = """
        SELECT num_nonnulls(to_regtype('mood'), to_regclass('parts'), to_regclass('joined'),
                            to_regclass('before_id_seq'), obj_description(to_regproc('one')))"""
    equal([c.value(i, others, database="copy") for i in c], ["0", "5"])
    # The schema itself is restored on every node, but its contents are not.
    contents = "SELECT num_nonnulls(to_regclass('mine.note'), to_regproc('mine.two'))"
    equal([c.value(i, contents, database="copy") for i in c], ["0", "2"])


@needs(dump_of_a_cluster_keeps_its_local_objects)
@test
def label_never_drops_an_existing_table(c):
    c.execute(1, "CREATE TABLE parts (a int) PARTITION BY LIST (a);"
                 " CREATE TABLE parts_1 PARTITION OF parts DEFAULT; INSERT INTO parts VALUES (7)")
    script = run("pg_restore", "-f", "-", "-t", "parts", c.dir + "/cluster")
    assert "IS 'local'" in script
    declared = "SET row_security = off; %s IS 'heap tables are node-local';" % MARK
    psql(c.dsn(1), script.replace("SET row_security = off;", declared)
         .replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS"))
    equal([c.value(i, "TABLE parts") for i in c], ["7"] * 2)
    c.execute(2, "DROP TABLE parts")
    same_schema(c)


@test
def declaration_ends_with_its_dump(c):
    c.execute(1, "DROP TABLE item")
    empty = run("pg_dump", c.dsn(1))
    assert MARK in empty
    psql(c.dsn(1), empty + plain_script(c))
    item_is_replicated(c)


@needs(dump_of_a_cluster_keeps_its_local_objects)
@test
def dump_of_an_earlier_release_is_restored_whole(c):
    """Such a dump differs only in that it lacks the declaration."""
    lines = run("pg_restore", "-f", "-", c.dir + "/cluster").splitlines(keepends=True)
    c.execute(1, "CREATE DATABASE earlier")
    psql(c.dsn(1, "earlier"), "".join(line for line in lines if MARK not in line))
    equal(tables(c, "earlier"), ["before:nodedb item:nodedb parts_1:nodedb"] * 2)
    equal(c.execute(2, "TABLE joined", database="earlier"), [("ok", "1")])
    equal([c.value(i, "SELECT to_regclass('of_abroad')", database="earlier") for i in c],
          ["of_abroad"] * 2)


@test
def declaration_is_not_copied_to_a_plain_database(c):
    psql(c.dsn(1), "SET nodedb.replicate_ddl = off;\nCREATE DATABASE plain TEMPLATE template0")
    psql(c.dsn(1, "plain"), run("pg_dump", "--no-table-access-method", c.dsn(1)))
    assert MARK not in run("pg_dump", c.dsn(1, "plain"))


@long_test
def scope_database_update_and_leaving(_):
    with Cluster(2, scope="database", initialize=False, version="0.6") as c:
        dump_and_create_cluster(c)
        assert MARK not in run("pg_dump", c.dsn(1))
        run("pg_restore", "-d", c.dsn(1), c.dir + "/before")
        item_is_replicated(c)
        c.execute(1, "ALTER EXTENSION nodedb UPDATE")
        same_schema(c)
        assert MARK in run("pg_dump", c.dsn(2))
        c.execute(1, "SELECT nodedb.decommission_node(2)")
        c.execute(1, "SELECT nodedb.leave_cluster()")
        assert MARK not in run("pg_dump", c.dsn(1))


main()

#!/usr/bin/env python3
"""Migration from and to plain PostgreSQL: dumps, extensions that were written for one server, and
logical replication. No script or user can drop an object that a member needs."""
import contextlib
import glob
import os
import subprocess

from harness import equal, fails, fixture, main, needs, poll, same_everywhere, setup, test
from pq import Connection
from scenario import BIN, same_schema

setup(nodes=3, conf=["nodedb.schema_wait = 60000", "wal_level = logical"])

SHARE = subprocess.run([BIN + "/pg_config", "--sharedir"], check=True, stdout=subprocess.PIPE,
                       text=True).stdout.strip() + "/extension/"

TABLES = ("app.client", "app.bill", "app.parent", "app.child", "app.log_a", "app.log_b", "app.a",
          "app.b", "app.owed")
LOCAL = "SELECT count(*) FROM pg_class c JOIN pg_am a ON a.oid = relam" \
    " WHERE amname = 'heap' AND relkind = 'r' AND relnamespace = 'app'::regnamespace"
PLAIN = """
CREATE SCHEMA app;
CREATE EXTENSION citext;
CREATE TYPE app.mood AS ENUM ('sad', 'ok');
CREATE DOMAIN app.positive AS int CHECK (VALUE > 0);
CREATE TABLE app.client (id serial PRIMARY KEY, name text NOT NULL, mail citext UNIQUE,
    feels app.mood DEFAULT 'ok', n app.positive);
CREATE TABLE app.bill (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    client int REFERENCES app.client, amount numeric(10,2),
    twice numeric GENERATED ALWAYS AS (amount * 2) STORED);
CREATE TABLE app.parent (a int);
CREATE TABLE app.child (b int) INHERITS (app.parent);
CREATE TABLE app.log (at date, what text) PARTITION BY RANGE (at);
CREATE TABLE app.log_a PARTITION OF app.log FOR VALUES FROM ('2026-01-01') TO ('2026-07-01');
CREATE TABLE app.log_b PARTITION OF app.log DEFAULT;
CREATE FUNCTION app.shout() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN NEW.name := NEW.name || '!'; RETURN NEW; END $$;
CREATE TRIGGER shout BEFORE INSERT ON app.client FOR EACH ROW EXECUTE FUNCTION app.shout();
CREATE VIEW app.owing AS SELECT c.name, sum(b.amount) AS total
    FROM app.client c JOIN app.bill b ON b.client = c.id GROUP BY 1;
CREATE TABLE app.a (id int PRIMARY KEY, b int);
CREATE TABLE app.b (id int PRIMARY KEY, a int REFERENCES app.a);
ALTER TABLE app.a ADD FOREIGN KEY (b) REFERENCES app.b;
ALTER TABLE app.bill ENABLE ROW LEVEL SECURITY;
CREATE POLICY small ON app.bill USING (amount < 100);
COMMENT ON TABLE app.client IS 'who pays';
INSERT INTO app.client (name, mail, n) SELECT 'c' || g, 'm' || g || '@x', g
    FROM generate_series(1, 100) g;
INSERT INTO app.bill (client, amount) SELECT 1 + g % 100, g FROM generate_series(1, 300) g;
INSERT INTO app.log SELECT '2026-06-01'::date + g, 'x' || g FROM generate_series(1, 60) g;
INSERT INTO app.parent VALUES (1); INSERT INTO app.child VALUES (2, 3);
INSERT INTO app.a VALUES (1, NULL); INSERT INTO app.b VALUES (1, 1); UPDATE app.a SET b = 1;
CREATE MATERIALIZED VIEW app.owed AS SELECT * FROM app.owing;
"""


def other(c, i, database):
    """A connection string for another database of node i."""
    return c.dsn(i).replace("dbname=nodedb", "dbname=" + database)


def psql(dsn, sql, stop=True):
    """Run a script; what it said to standard error."""
    command = [BIN + "/psql", "-XqAt", "-v", "ON_ERROR_STOP=%d" % stop, dsn]
    done = subprocess.run(command, input=sql, capture_output=True, text=True, check=False)
    if stop and done.returncode != 0:
        raise AssertionError(done.stderr)
    return done.stderr


def create_plain_database(c, name):
    """A node-local database of node 1 stands in for a plain server."""
    psql(other(c, 1, "postgres"),
         "SET nodedb.scope = database; CREATE DATABASE %s TEMPLATE template0" % name)


def dump(dsn, *options):
    return subprocess.run([BIN + "/pg_dump", *options, dsn], check=True,
                          stdout=subprocess.PIPE).stdout


def restore(c, i, archive, *options):
    """pg_restore on node i, without an error."""
    command = [BIN + "/pg_restore", "-d", c.dsn(i), *options, archive]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise AssertionError("%r: %s" % (options, done.stderr))


def archive_of(c, name, dsn):
    path = os.path.join(os.path.dirname(c.servers[1].data), name)
    with open(path, "wb") as file:
        file.write(dump(dsn, "-Fc"))
    return path


def is_restored(c):
    same_schema(c)
    same_everywhere(c, *TABLES)
    for i in c:
        equal(c.value(i, LOCAL), "0", "local tables of node %d" % i)
        equal(c.value(i, "SELECT count(*) || ' ' || sum(amount) FROM app.bill"), "300 45150.00")
        equal(c.value(i, "SELECT max(name) FROM app.client WHERE id <= 100"), "c99!")
        equal(c.value(i, "SELECT sum(total) FROM app.owed"), "45150.00")
        new = c.value(i, "INSERT INTO app.client (name, mail) VALUES ('x', $1) RETURNING id > 100",
                      "node%d" % i)
        equal(new, "t", "a new number")
    c.execute(1, "DELETE FROM app.client WHERE id > 100")


@fixture
def old_server(c):
    create_plain_database(c, "old")
    psql(other(c, 1, "old"), PLAIN)


@test
def plain_dump_is_restored_on_every_node(c):
    psql(c.dsn(2), dump(other(c, 1, "old")).decode())
    is_restored(c)


@needs(plain_dump_is_restored_on_every_node)
@test
def pg_restore_with_its_options(c):
    archive = archive_of(c, "old", other(c, 1, "old"))
    restore(c, 3, archive, "--clean", "--if-exists", "-j4")
    is_restored(c)
    c.execute(1, "TRUNCATE app.client, app.bill, app.parent, app.log, app.a, app.b")
    restore(c, 1, archive, "--data-only", "--disable-triggers")
    is_restored(c)
    c.execute(2, "DROP SCHEMA app CASCADE; DROP EXTENSION citext")
    for section in ("pre-data", "data", "post-data"):
        restore(c, 2, archive, "--section=" + section, "-j2")
    is_restored(c)


@needs(plain_dump_is_restored_on_every_node)
@test
def dump_of_a_cluster_over_that_cluster(c):
    """With --clean it drops the extension and its schema, and local tables on their node alone."""
    c.execute(1, "CREATE TABLE app.here (a int) USING heap; INSERT INTO app.here VALUES (1)")
    archive = archive_of(c, "cluster", c.dsn(1))
    c.execute(3, "DELETE FROM app.bill")
    restore(c, 2, archive, "--clean", "--if-exists")
    c.wait_caught_up()
    equal([c.value(i, LOCAL) for i in c], ["1", "1", "0"], "local tables")
    c.execute(1, "DROP TABLE app.here")
    c.execute(2, "DROP TABLE app.here")
    is_restored(c)
    equal(c.value(2, "SELECT nodedb.status() LIKE '%running%'"), "t")


@needs(plain_dump_is_restored_on_every_node)
@test
def dump_of_a_cluster_into_plain_postgresql(c):
    create_plain_database(c, "plain")
    script = dump(c.dsn(3), "--no-table-access-method", "--no-security-labels", "-N", "nodedb",
                  "-e", "plpgsql", "-e", "citext").decode()
    equal([line for line in script.splitlines() if "nodedb" in line], [], "lines")
    psql(other(c, 1, "plain"), script)
    for table in TABLES:
        sql = "SELECT count(*) || md5(string_agg(t::text, ' ' ORDER BY t::text)) FROM %s t" % table
        with Connection(other(c, 1, "plain")) as connection:
            equal(connection.value(sql), c.value(1, sql), table)


@test
def access_method_that_a_session_sets(c):
    """By hand it makes local tables, and says so; in a dump it is the old server's."""
    with c.connect(1) as one:
        one.execute("CREATE TABLE meant (a int) USING heap")
        equal(one.notices, [])
        one.execute("SET default_table_access_method = heap; CREATE TABLE by_hand (a int)")
        equal("on this node only" in one.notices[-1], True, "warning")
        one.execute("CREATE TEMP TABLE t (a int); CREATE TABLE meant_too (a int) USING heap")
        equal(len(one.notices), 1, "warnings")
    said = psql(c.dsn(1), "SELECT set_config('search_path', '', false);"
                          " SET check_function_bodies = false;"
                          " SET default_table_access_method = heap;"
                          " CREATE TABLE public.everywhere (a int);"
                          " CREATE UNLOGGED TABLE public.logged (a int);"
                          " SET nodedb.scope = database;"
                          " CREATE UNLOGGED TABLE public.passing (a int)")
    equal('"logged" is logged because it is replicated' in said, True, said)
    equal('unlogged table "passing" exists on this node only' in said, True, said)
    c.wait_caught_up()
    equal(c.value(2, "SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relname"
                     " IN ('meant', 'by_hand', 'meant_too', 'everywhere', 'logged', 'passing')"),
          "everywhere logged")
    c.execute(1, "DROP TABLE meant, by_hand, meant_too, passing")
    c.execute(1, "DROP TABLE everywhere, logged")


TAKING = (
    "DROP EXTENSION nodedb", "DROP EXTENSION nodedb CASCADE", "DROP SCHEMA nodedb",
    "DROP SCHEMA nodedb CASCADE", "ALTER SCHEMA nodedb RENAME TO x", "TRUNCATE nodedb.ledger",
    "DROP POLICY usable ON nodedb.sequences",
    "DROP TABLE nodedb.ledger CASCADE", "ALTER TABLE nodedb.ledger ADD COLUMN x int",
    "ALTER TABLE nodedb.ledger RENAME TO x", "ALTER TABLE nodedb.ledger RENAME COLUMN index TO x",
    "ALTER TABLE nodedb.sequences SET SCHEMA public", "ALTER EXTENSION nodedb SET SCHEMA public",
    "ALTER EXTENSION nodedb DROP TABLE nodedb.ledger", "DROP OWNED BY keeper CASCADE",
    "ALTER FUNCTION nodedb.nextval(regclass) RENAME TO x",
    "SET nodedb.replicate_ddl = off; DROP EXTENSION nodedb CASCADE",
)


@test
def a_script_can_validate_all_constraints(c):
    c.execute(1, "DO $$DECLARE r record; BEGIN FOR r IN SELECT conrelid::regclass AS t, conname"
                 " FROM pg_constraint WHERE contype IN ('c', 'f') AND conrelid <> 0 LOOP EXECUTE"
                 " format('ALTER TABLE %s VALIDATE CONSTRAINT %I', r.t, r.conname);"
                 " END LOOP; END$$")


@needs(plain_dump_is_restored_on_every_node)
@test
def what_a_member_needs_is_kept(c):
    c.execute(1, "CREATE ROLE keeper SUPERUSER")
    c.execute(1, "SET nodedb.replicate_ddl = off;"
                 " UPDATE pg_extension SET extowner = 'keeper'::regrole WHERE extname = 'nodedb';"
                 " INSERT INTO pg_shdepend SELECT d.oid, 'pg_extension'::regclass, e.oid, 0,"
                 " 'pg_authid'::regclass, 'keeper'::regrole, 'o' FROM pg_extension e, pg_database d"
                 " WHERE extname = 'nodedb' AND datname = 'nodedb'")
    for command in TAKING:
        try:
            error = fails(("55006", "2BP01"), c.execute, 1, command)
            equal(bool(error.hint), True, "hint")
        except AssertionError as wrong:
            raise AssertionError("%s: %s" % (command, wrong)) from wrong
    with Connection(other(c, 1, "postgres")) as connection:
        for command in ("DROP DATABASE nodedb", "DROP DATABASE nodedb WITH (FORCE)",
                        "ALTER DATABASE nodedb RENAME TO x",
                        "ALTER DATABASE nodedb ALLOW_CONNECTIONS false"):
            equal(bool(fails("55006", connection.execute, command).hint), True, command)
    c.execute(1, "REASSIGN OWNED BY keeper TO postgres")
    c.execute(1, "DROP ROLE keeper")
    c.execute(2, "INSERT INTO app.parent VALUES (7)")
    same_everywhere(c, "app.parent")
    same_schema(c)


@contextlib.contextmanager
def own_extension(c, own, scripts):
    """An extension of a test's own, which no node has told of; its versions are numbers."""
    try:
        for name, text in scripts.items():
            with open(SHARE + own + name, "w", encoding="ascii") as file:
                file.write(text + ";")
        with open(SHARE + own + ".control", "w", encoding="ascii") as file:
            file.write("default_version = '1'\nrelocatable = true\n")
        for i in c:     # the workers tell what is installed at their start
            c.execute(i, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                         " WHERE backend_type = 'nodedb leases'")
        told(c, own)
        yield
    finally:
        for path in glob.glob(SHARE + own + "*"):
            os.unlink(path)


def told(c, name):
    sql = "SELECT count(*) FROM nodedb.available_extensions WHERE name = $1 AND is_default"
    poll("all nodes have told of " + name, lambda: c.value(1, sql, name) == "3", 90)


@test
def extension_made_by_hand_is_made_anew(c):
    """Its tables are local ones; on the other nodes they are distributed."""
    script = "CREATE TABLE own_conf (k text PRIMARY KEY); INSERT INTO own_conf VALUES ('script')"
    own = "nodedb_test_by_hand"
    with own_extension(c, own, {"--1.sql": script}):
        for used in (False, True):
            with c.connect(2) as two:
                two.execute("SET nodedb.replicate_ddl = off; CREATE EXTENSION " + own)
                if used:
                    two.execute("INSERT INTO own_conf VALUES ('by hand')")
                    error = fails("55000", c.execute, 1, "CREATE EXTENSION " + own)
                    equal("contains node-local rows" in str(error), True, str(error))
                    two.execute("DROP EXTENSION " + own)
                c.execute(1, "CREATE EXTENSION " + own)
            c.wait_caught_up()
            c.execute(2, "INSERT INTO own_conf VALUES ('later')")
            same_everywhere(c, "own_conf")
            equal(c.value(3, "SELECT string_agg(k, ' ' ORDER BY k) FROM own_conf"), "later script")
            c.execute(3, "DROP EXTENSION " + own)
    same_schema(c)


@test
def extension_with_tables_of_each_node(c):
    """An extension's tables use the session's access method on all nodes, also in its updates."""
    first = "CREATE SEQUENCE own_no; CREATE TABLE own_conf (k text, n int DEFAULT" \
        " nextval('own_no')); CREATE VIEW own_view AS SELECT * FROM own_conf"
    more = "CREATE TABLE own_more (k own_conf)"
    own = "nodedb_test_of_each"
    with own_extension(c, own, {"--1.sql": first, "--1--2.sql": more}):
        c.execute(1, "SET default_table_access_method = heap; CREATE EXTENSION " + own)
        for i in c:
            c.execute(i, "INSERT INTO own_conf VALUES ($1)", i)
            equal(c.value(i, "SELECT string_agg(k || ' ' || n, ',') FROM own_view"), "%d 1" % i)
        c.execute(3, "ALTER EXTENSION %s UPDATE TO '2'; CREATE EXTENSION IF NOT EXISTS %s"
                  % (own, own))
        c.wait_caught_up()
        for i in c:
            equal(c.value(i, "SELECT string_agg(amname, ' ') FROM pg_class c JOIN pg_am a"
                             " ON a.oid = relam WHERE relname ~ '^own_' AND relkind = 'r'"),
                  "heap heap")
            equal(c.value(i, "SELECT count(*) FROM own_conf"), "1")
        fails("0A000", c.execute, 1, "CREATE VIEW of_own AS SELECT * FROM own_conf")
        c.execute(2, "DROP EXTENSION " + own)
    same_schema(c)


@test
def extension_script_that_builds_on_the_search_path(c):
    """As PostGIS's do: on a replica it is the database's, not the applier's."""
    script = "DO $$ BEGIN EXECUTE 'SET search_path = ' || (SELECT reset_val FROM pg_settings" \
        " WHERE name = 'search_path'); END $$; CREATE TABLE own_conf (k own_kind)"
    own = "nodedb_test_path"
    with own_extension(c, own, {"--1.sql": script}):
        c.execute(1, "CREATE TYPE own_kind AS ENUM ('a')")
        c.execute(1, "CREATE EXTENSION " + own)
        c.execute(2, "INSERT INTO own_conf VALUES ('a')")
        same_everywhere(c, "own_conf")
        c.execute(3, "DROP EXTENSION %s; DROP TYPE own_kind" % own)
    same_schema(c)


C_CODE = """
#include "postgres.h"
#include "access/heapam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/indexing.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
PG_MODULE_MAGIC;
PG_FUNCTION_INFO_V1(change_below);
/* As in a catalog: rows whose first column is n get a new version, or go. */
Datum change_below(PG_FUNCTION_ARGS)
{
    Relation rel = table_open(PG_GETARG_OID(0), RowExclusiveLock);
    TableScanDesc scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
    TupleTableSlot *slot = table_slot_create(rel, NULL);
    bool isnull;

    while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
    {
        HeapTuple tuple = ExecFetchSlotHeapTuple(slot, true, NULL);

        if (DatumGetInt32(slot_getattr(slot, 1, &isnull)) != PG_GETARG_INT32(1))
            continue;
        if (PG_GETARG_BOOL(2))
            CatalogTupleUpdate(rel, &slot->tts_tid, heap_copytuple(tuple));
        else
            CatalogTupleDelete(rel, &slot->tts_tid);
    }
    ExecDropSingleTupleTableSlot(slot);
    table_endscan(scan);
    table_close(rel, RowExclusiveLock);
    PG_RETURN_VOID();
}
"""


def build(folder):
    """The library of C_CODE."""
    include = subprocess.run([BIN + "/pg_config", "--includedir-server"], check=True,
                             stdout=subprocess.PIPE, text=True).stdout.strip()
    with open(folder + "/below.c", "w", encoding="ascii") as file:
        file.write(C_CODE)
    subprocess.run(["cc", "-shared", "-fPIC", "-I", include, "-o", folder + "/below.so",
                    folder + "/below.c"], check=True)
    return folder + "/below.so"


@test
def c_code_that_changes_rows_below_the_access_method(c):
    """As pg_cron does: the other nodes get it all the same, or the transaction is refused."""
    ids = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM below"
    c.execute(1, "CREATE FUNCTION change_below(regclass, int, boolean) RETURNS void LANGUAGE c"
                 " AS '%s'; CREATE TABLE below (id int, v text); CREATE TABLE unique_below"
                 " (id int PRIMARY KEY)" % build(os.path.dirname(c.servers[1].data)))
    c.execute(1, "CREATE TABLE here_below (id int) USING heap; INSERT INTO here_below VALUES (1);"
                 " INSERT INTO below SELECT g, 'v' || g FROM generate_series(1, 9) g;"
                 " INSERT INTO unique_below VALUES (1), (2)")
    c.execute(2, "SELECT change_below('below', 3, false), change_below('unique_below', 1, true)")
    c.execute(3, "SELECT change_below('below', 4, true), change_below('below', 5, false)")
    c.execute(1, "SELECT change_below('here_below', 1, false)")
    same_everywhere(c, "below", "unique_below")
    equal(c.value(1, ids), "1 2 4 6 7 8 9")
    with c.connect(1) as one:
        one.execute("BEGIN; SAVEPOINT s; SELECT change_below('below', 1, false); ROLLBACK TO s;"
                    " INSERT INTO below VALUES (10, 'x'); COMMIT")
        one.execute("BEGIN; SAVEPOINT s; INSERT INTO below VALUES (12, 'x'); ROLLBACK TO s;"
                    " SELECT change_below('below', 2, false); COMMIT")
        one.execute("BEGIN; INSERT INTO below VALUES (11, 'x')")
        one.execute("SELECT change_below('below', 6, false)")
        equal(bool(fails("0A000", one.execute, "COMMIT").hint), True, "hint")
    same_everywhere(c, "below")
    equal(c.value(2, ids), "1 4 6 7 8 9 10")
    c.execute(1, "DROP TABLE here_below")
    c.execute(1, "DROP TABLE below, unique_below; DROP FUNCTION change_below")


@test
def c_code_that_draws_from_a_sequence(c):
    """contrib's autoinc(): it would draw the same values on every node."""
    told(c, "autoinc")
    c.execute(1, "CREATE EXTENSION autoinc; CREATE SEQUENCE ticket_no;"
                 " CREATE TABLE ticket (no int, what text); CREATE TRIGGER number BEFORE INSERT"
                 " ON ticket FOR EACH ROW EXECUTE FUNCTION autoinc(no, ticket_no)")
    for i in c:
        error = fails("0A000", c.execute, i, "INSERT INTO ticket (what) VALUES ('x')")
        equal("DEFAULT nextval" in error.hint, True, error.hint)
    c.execute(1, "DROP TRIGGER number ON ticket;"
                 " ALTER TABLE ticket ALTER no SET DEFAULT nextval('ticket_no')")
    for i in c:
        c.execute(i, "INSERT INTO ticket (what) VALUES ('x')")
    same_everywhere(c, "ticket")
    equal(c.value(1, "SELECT count(DISTINCT no) FROM ticket"), "3")
    with c.connect(1) as one:       # the session's own sequence
        one.execute("CREATE TEMP SEQUENCE mine; CREATE TEMP TABLE t (no int); CREATE TRIGGER number"
                    " BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION autoinc(no, mine)")
        one.execute("INSERT INTO t VALUES (NULL)")
    c.execute(1, "DROP TABLE ticket; DROP SEQUENCE ticket_no; DROP EXTENSION autoinc")


@test
def subscription_to_an_old_server(c):
    """The subscription's worker truncates without a SQL command, which must affect all nodes."""
    old = other(c, 1, "old")
    psql(old, "CREATE TABLE moved (id int PRIMARY KEY); INSERT INTO moved VALUES (1), (2), (3);"
              "CREATE PUBLICATION p FOR TABLE moved")
    c.execute(1, "CREATE TABLE moved (id int PRIMARY KEY)")
    c.wait_caught_up()
    with c.connect(2) as two:
        two.execute("CREATE SUBSCRIPTION s CONNECTION '%s' PUBLICATION p" % old)
        try:
            poll("the first rows", lambda: c.value(3, "SELECT count(*) FROM moved") == "3", 60)
            # truncate needs the table in its state of streaming
            poll("streaming", lambda: two.value("SELECT srsubstate FROM pg_subscription_rel")
                 == "r", 60)
            psql(old, "TRUNCATE moved; INSERT INTO moved VALUES (4)")
            poll("the last row", lambda: c.value(3, "SELECT max(id) FROM moved") == "4", 60)
        finally:
            two.execute("DROP SUBSCRIPTION s")
    same_everywhere(c, "moved")
    equal(c.value(1, "SELECT string_agg(id::text, ' ') FROM moved"), "4")


main()

#!/usr/bin/env python3
"""SET ACCESS METHOD turns a node-local table into a replicated one and back, and UNLOGGED relations
are replicated with nodedb.scope = server."""
from harness import equal, fails, long_test, main, poll, same_everywhere, setup, test
from postgres import MAJOR
from scenario import Session, dump, same_schema, stopped

setup(nodes=3)

DATABASE_SCOPE = "SET nodedb.scope = database; "

SHOP = """
CREATE ROLE keeper; CREATE ROLE clerk; CREATE ROLE guest;
CREATE SCHEMA "The shop" AUTHORIZATION keeper; GRANT USAGE ON SCHEMA "The shop" TO PUBLIC;
CREATE TYPE state AS ENUM ('open', 'paid');
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN NEW.note := ''stamped''; RETURN NEW; END'
"""

ORDERS = """
SET ROLE keeper; SET search_path = "The shop", public;
CREATE TABLE "it's" (
    id serial PRIMARY KEY WITH (fillfactor = 80), gone int,
    number bigint GENERATED ALWAYS AS IDENTITY (START 100 INCREMENT 5) UNIQUE,
    parent int REFERENCES "it's" DEFERRABLE, s state NOT NULL DEFAULT 'open',
    price float8 DEFAULT 0.1234567890123456 CHECK (price > 0), note text COLLATE "C",
    fragment xml DEFAULT 'a<b/>',
    twice int GENERATED ALWAYS AS (id * 2) STORED, during int4range,
    EXCLUDE USING gist (during WITH &&))
    USING heap WITH (fillfactor = 70, toast.autovacuum_enabled = off);
ALTER TABLE "it's" ALTER note SET STORAGE EXTERNAL, ALTER note SET STATISTICS 7,
    ALTER price SET (n_distinct = 5), DROP gone;
INSERT INTO "it's" (note, parent) SELECT repeat(md5(g::text), g * 100), 1
    FROM generate_series(1, 20) g;
ALTER TABLE "it's" ADD late date DEFAULT '2020-02-03', ADD CHECK (id > 5) NOT VALID,
    REPLICA IDENTITY USING INDEX "it's_number_key", CLUSTER ON "it's_pkey";
CREATE INDEX by_length ON "it's" (length(note)) WHERE s = 'open';
ALTER INDEX by_length ALTER 1 SET STATISTICS 9;
CREATE STATISTICS pairs ON s, price FROM "it's"; ALTER STATISTICS pairs SET STATISTICS 3;
CREATE TRIGGER stamp BEFORE INSERT ON "it's" FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TRIGGER off BEFORE UPDATE ON "it's" FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE RULE keep AS ON DELETE TO "it's" DO INSTEAD NOTHING;
CREATE POLICY unpaid ON "it's" AS RESTRICTIVE FOR UPDATE TO clerk, guest
    USING (s = 'open') WITH CHECK (id > 0);
ALTER TABLE "it's" DISABLE TRIGGER off, ENABLE ALWAYS RULE keep,
    ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
COMMENT ON TABLE "it's" IS 'a''b\\c'; COMMENT ON COLUMN "it's".note IS 'column';
COMMENT ON INDEX by_length IS 'index'; COMMENT ON CONSTRAINT "it's_pkey" ON "it's" IS 'key';
COMMENT ON TRIGGER stamp ON "it's" IS 'trigger'; COMMENT ON POLICY unpaid ON "it's" IS 'policy';
COMMENT ON SEQUENCE "it's_id_seq" IS 'sequence'; COMMENT ON STATISTICS pairs IS 'statistics';
GRANT SELECT ON "it's" TO clerk WITH GRANT OPTION; GRANT UPDATE (note) ON "it's" TO PUBLIC;
GRANT USAGE ON SEQUENCE "it's_id_seq" TO clerk; REVOKE TRUNCATE ON "it's" FROM keeper;
SET ROLE clerk; GRANT SELECT ON "it's" TO guest
"""
TABLE = '"The shop"."it\'s"'


def method(c, i, table):
    return c.value(i, "SELECT amname FROM pg_class JOIN pg_am a ON a.oid = relam"
                      " WHERE pg_class.oid = to_regclass($1)", table)


def methods(c, table):
    c.wait_caught_up()
    return [method(c, i, table) for i in c]


def said(c, i, sql):
    with c.connect(i) as session:
        session.execute(sql)
        return "".join(session.notices)


def definition(c, i):
    """The node's dump, without the access methods."""
    return [line for line in dump(c, i).splitlines()
            if line.strip() and "default_table_access_method" not in line]


@test
def heap_table_becomes_replicated_with_all_its_parts(c):
    c.execute(1, SHOP)
    c.execute(1, ORDERS)
    c.execute(1, "ALTER DEFAULT PRIVILEGES FOR ROLE keeper GRANT INSERT ON TABLES TO guest")
    before, rows = definition(c, 1), c.digest(1, TABLE)
    with c.connect(1, timeout=60) as session:
        session.execute("SET extra_float_digits = -5; SET DateStyle = 'SQL, DMY';"
                        " SET xmloption = document")
        session.execute("ALTER TABLE %s SET ACCESS METHOD nodedb" % TABLE)
        equal(session.value("SHOW extra_float_digits"), "-5")
    equal(methods(c, TABLE), ["nodedb"] * 3)
    for i in c:
        equal(definition(c, i), before, "node %d" % i)
        equal(c.digest(i, TABLE), rows, "node %d" % i)
    equal(list(c.execute(2, "INSERT INTO %s DEFAULT VALUES RETURNING id, number, note" % TABLE)[0]),
          ["21", "200", "stamped"])
    same_everywhere(c, TABLE)


@test
def every_node_keeps_its_rows_and_continues_its_sequences(c):
    c.execute(1, "CREATE TABLE leaving (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY"
                 " UNIQUE, node int); CREATE INDEX ON leaving (node)")
    for i in c:
        c.execute(i, "INSERT INTO leaving (node) VALUES (%d)" % i)
    c.execute(3, "SET nodedb.replicate_ddl = off; CREATE VIEW own AS TABLE leaving")
    equal("no longer replicated" in
          said(c, 2, "BEGIN; INSERT INTO leaving (node) VALUES (0);"
                     " ALTER TABLE leaving SET ACCESS METHOD heap; COMMIT"), True)
    equal(methods(c, "leaving"), ["heap"] * 3)
    for i in c:
        equal(c.value(i, "WITH new AS (INSERT INTO leaving (node) VALUES (9) RETURNING *)"
                         " SELECT count(*) FROM leaving o, new"
                         " WHERE o.id < new.id AND o.n < new.n"), "4", "node %d" % i)
        equal(c.value(i, "SELECT count(*) FROM pg_depend WHERE refclassid = 'pg_am'::regclass"
                         " AND objid = 'leaving_node_idx'::regclass"), "0")
    equal(c.value(3, "SELECT count(*) FROM own"), "5")
    equal(c.value(1, "SELECT count(*) FROM nodedb.sequences WHERE name ~ '^leaving'"), "0")
    for i in c:
        c.execute(i, "DROP TABLE leaving CASCADE")


@test
def conversion_is_transactional(c):
    for level in ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"):
        c.execute(1, "CREATE TABLE there (id serial PRIMARY KEY) USING heap;"
                     " INSERT INTO there DEFAULT VALUES")
        for target, before, after in (("nodedb", ["heap", None, None], ["nodedb"] * 3),
                                      ("heap", ["nodedb"] * 3, ["heap"] * 3)):
            for end, wanted in (("ROLLBACK", before), ("COMMIT", after)):
                c.execute(1, "BEGIN ISOLATION LEVEL %s; ALTER TABLE there SET ACCESS METHOD %s;"
                             " INSERT INTO there DEFAULT VALUES; %s" % (level, target, end))
                equal(methods(c, "there"), wanted, "%s, %s, %s" % (level, target, end))
        equal([c.value(i, "SELECT count(*) FROM there") for i in c], ["3", "2", "2"])
        for i in c:
            c.execute(i, "DROP TABLE there")
    with c.connect(1) as session:
        session.execute("SET default_transaction_isolation = serializable")
        session.execute("CREATE TABLE there (id serial PRIMARY KEY) USING heap")
        for target in ("nodedb", "heap"):
            session.execute("ALTER TABLE there SET ACCESS METHOD " + target)
            session.execute("INSERT INTO there DEFAULT VALUES")
    equal(methods(c, "there"), ["heap"] * 3)
    for i in c:
        c.execute(i, "DROP TABLE there")


@test
def impossible_conversions_name_the_reason(c):
    c.execute(1, """
        CREATE TABLE h_parent (id int PRIMARY KEY) USING heap;
        CREATE TABLE h_child (id int REFERENCES h_parent) USING heap;
        CREATE TABLE h_viewed (id int) USING heap; CREATE TABLE h (id int) USING heap;
        CREATE TABLE h_base (id int) USING heap;
        CREATE TABLE h_heir () INHERITS (h_base) USING heap;
        CREATE TABLE r_parent (id int PRIMARY KEY);
        CREATE TABLE r_child (id int REFERENCES r_parent);
        CREATE TABLE r_viewed (id int); CREATE VIEW r_view AS TABLE r_viewed;
        CREATE TABLE r_serial (id serial);
        CREATE TABLE r_user (id int DEFAULT nextval('r_serial_id_seq'));
        CREATE TABLE r_split (id int) PARTITION BY LIST (id);
        CREATE TABLE r_part PARTITION OF r_split DEFAULT; CREATE ROLE stranger;
        SET nodedb.replicate_ddl = off; CREATE VIEW h_view AS TABLE h_viewed;
        CREATE DOMAIN own_type AS int; CREATE TABLE h_typed (id own_type) USING heap""")
    c.wait_caught_up()
    before = [dump(c, i) for i in c]
    for table, reason in (("h_parent", "h_child_id_fkey"), ("h_child", "h_child_id_fkey"),
                          ("h_viewed", "h_view"), ("h_base", "inheritance"),
                          ("h_heir", "inheritance"), ("h_typed", "own_type"),
                          ("h ADD a int,", "other subcommands"), ("r_parent", "r_child_id_fkey"),
                          ("r_child", "r_child_id_fkey"), ("r_viewed", "r_view"),
                          ("r_serial", "r_user"), ("r_part", "partitioned"),
                          ("r_split", "ordinary tables")):
        if table == "r_split" and MAJOR >= 17:
            continue    # it can have an access method; see 110_newer_majors.py
        target = "heap" if table[0] == "r" and table != "r_split" else "nodedb"
        error = fails("0A000", c.execute, 1,
                      "ALTER TABLE %s SET ACCESS METHOD %s" % (table, target))
        equal(reason in error.detail and bool(error.hint), True, table + ": " + error.detail)
    for command in ("ALTER TABLE h SET ACCESS METHOD nodedb",
                    "ALTER TABLE r_user SET ACCESS METHOD heap"):
        fails("42501", c.execute, 1, "SET ROLE stranger; " + command)
        fails("25006", c.execute, 1, "BEGIN READ ONLY; " + command)
        fails("0A000", c.execute, 1, "SET nodedb.replicate_ddl = off; " + command)
    fails("42704", c.execute, 1, "ALTER TABLE r_user SET ACCESS METHOD missing")
    equal([dump(c, i) for i in c], before)
    c.execute(1, "DROP TABLE h_parent, h_child, h_viewed, h, h_base, h_typed CASCADE;"
                 " DROP DOMAIN own_type")


@test
def unlogged_relations_are_replicated_with_scope_server(c):
    equal("is logged because it is replicated" in said(c, 1, """
        CREATE /* unlogged */ UNLOGGED TABLE cache (id serial PRIMARY KEY,
            unlogged text DEFAULT 'create unlogged');
        create unlogged sequence tickets;
        CREATE UNLOGGED TABLE copied AS SELECT 1 AS id; SELECT 1 AS id INTO UNLOGGED selected;
        CREATE SCHEMA inside CREATE UNLOGGED TABLE t (id int) CREATE UNLOGGED SEQUENCE s;
        CREATE TABLE visit (id int PRIMARY KEY)"""), True)
    c.execute(2, "ALTER TABLE visit ADD a int, SET UNLOGGED; ALTER TABLE cache SET LOGGED;"
              " ALTER SEQUENCE tickets SET UNLOGGED; ALTER SEQUENCE tickets SET LOGGED")
    for i in c:
        c.execute(i, "INSERT INTO cache DEFAULT VALUES; INSERT INTO inside.t VALUES (1);"
                     " INSERT INTO visit VALUES (nextval('tickets'), nextval('inside.s'))")
    same_everywhere(c, "cache", "visit", "copied", "selected", "inside.t")
    equal(c.value(3, "SELECT count(*) FROM cache WHERE unlogged = 'create unlogged'"), "3")
    same_schema(c)
    fails("0A000", c.execute, 1, "EXPLAIN ANALYZE CREATE UNLOGGED TABLE e AS SELECT 1")
    equal(said(c, 1, "CREATE UNLOGGED TABLE own (id int) USING heap"), "")
    equal(methods(c, "own"), ["heap", None, None])
    c.execute(1, "DROP TABLE own")


@test
def unlogged_relations_stay_local_with_scope_database_until_they_are_set_logged(c):
    equal('WARNING:  unlogged table "scratch" exists on this node only' in
          said(c, 1, DATABASE_SCOPE + "CREATE UNLOGGED TABLE scratch (id serial PRIMARY KEY)"),
          True)
    equal('WARNING:  unlogged sequence "counter" exists on this node only' in
          said(c, 1, DATABASE_SCOPE + "CREATE UNLOGGED SEQUENCE counter"), True)
    c.execute(1, "INSERT INTO scratch DEFAULT VALUES; SELECT setval('counter', 41)")
    equal(methods(c, "scratch"), ["nodedb", None, None])
    for command in ("ALTER TABLE scratch SET LOGGED", "ALTER SEQUENCE counter SET LOGGED"):
        equal("nodedb.scope" in fails("0A000", c.execute, 1, DATABASE_SCOPE + command).hint, True)
        c.execute(1, command)
    equal(c.value(2, "INSERT INTO scratch DEFAULT VALUES RETURNING id"), "2")
    equal(c.value(3, "SELECT nextval('counter')"), "42")
    same_everywhere(c, "scratch")
    same_schema(c)


@long_test
def unlogged_rows_survive_a_crash(c):
    c.execute(1, "CREATE UNLOGGED TABLE kept AS SELECT generate_series(1, 100) AS id")
    c.wait_caught_up()
    c.kill(2)
    c.start(2)
    c.wait_ready()
    equal(c.value(2, "SELECT count(*) FROM kept"), "100")


@long_test
def origin_that_crashes_after_the_commit_keeps_the_old_table_too(c):
    c.execute(1, "CREATE TABLE late (id serial PRIMARY KEY) USING heap;"
                 " INSERT INTO late DEFAULT VALUES")
    with Session(c, 1, "SET nodedb.stop_at = 'granted'") as session:
        session.start("ALTER TABLE late SET ACCESS METHOD nodedb")
        stopped(c, 1, "granted", session.pid)
        poll("the table on node 2", lambda: method(c, 2, "late") == "nodedb")
        c.kill(1)
        session.end()
    c.start(1)
    c.wait_ready()
    equal(c.value(1, "INSERT INTO late DEFAULT VALUES RETURNING id"), "2")
    same_everywhere(c, "late")
    equal(c.value(1, "SELECT count(*) FROM late_local"), "1")


@long_test
def conversion_waits_for_a_writer_on_another_node(c):
    c.execute(1, "CREATE TABLE busy (id serial PRIMARY KEY)")
    with Session(c, 2, "BEGIN") as writer, Session(c, 1) as converter:
        writer.start("INSERT INTO busy DEFAULT VALUES")
        equal(writer.end(), "ok")
        converter.start("ALTER TABLE busy SET ACCESS METHOD heap")
        poll("the lock request", lambda: c.value(
            1, "SELECT wait_event FROM pg_stat_activity WHERE pid = %d AND state = 'active'"
               " AND query ~ 'ACCESS METHOD'" % converter.pid))
        writer.start("INSERT INTO busy DEFAULT VALUES; COMMIT")
        equal((writer.end(), converter.end()), ("ok", "ok"))
    equal(methods(c, "busy"), ["heap"] * 3)
    for i in c:
        c.execute(i, "INSERT INTO busy DEFAULT VALUES")
        equal(c.value(i, "SELECT count(*) FROM busy"), "3")


@long_test
def round_trip_keeps_the_other_nodes_copies_under_another_name(c):
    c.execute(1, "SELECT nodedb.add_data_groups(1)")
    c.execute(1, "CREATE TABLE trip (id serial PRIMARY KEY, pad text);"
                 " SELECT nodedb.place_table('trip', 2)")
    with c.connect(1, timeout=120) as session:
        session.execute("INSERT INTO trip (pad) SELECT md5(g::text)"
                        " FROM generate_series(1, 100000) g")
        session.execute("ALTER TABLE trip SET ACCESS METHOD heap")
        equal(methods(c, "trip"), ["heap"] * 3)
        equal(c.value(2, "SELECT count(*) FROM pg_seclabel WHERE objoid = 'trip'::regclass"), "0")
        session.execute("DELETE FROM trip WHERE id <= 10")
        session.execute("SET nodedb.default_data_group = 2")
        session.execute("ALTER TABLE trip SET ACCESS METHOD nodedb")
    same_everywhere(c, "trip")
    equal(c.value(2, "SELECT count(*) FROM trip"), "99990")
    equal(c.value(2, "SELECT count(*) FROM trip_local"), "100000")


main()

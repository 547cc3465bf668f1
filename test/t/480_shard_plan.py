#!/usr/bin/env python3
"""`nodedb shard` plans and resumes, tables follow their schema, and rebalancing goes by size."""
import os
import subprocess

from harness import equal, fails, fixture, long_test, main, needs, poll, setup, test
from cli import Running, nodedb
import cluster
import replicas

setup(nodes=2, factor=1, init_options="data_groups => 5")

SHOP = """
CREATE TABLE tenant (id int PRIMARY KEY);
CREATE TABLE currency (code text PRIMARY KEY);
CREATE TABLE avatar (id int PRIMARY KEY, owner int REFERENCES tenant);
CREATE TABLE invoice (tenant_id int REFERENCES tenant, id int PRIMARY KEY,
                      code text REFERENCES currency, avatar int REFERENCES avatar);
CREATE TABLE "o'Dd;" (tenant_id int);
CREATE TABLE derived (n int, tenant_id int GENERATED ALWAYS AS (n) STORED);
CREATE TABLE sparse AS SELECT NULL::int AS tenant_id;
CREATE TABLE stamped (tenant_id int);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN NEW.tenant_id = 7; RETURN NEW; END';
CREATE TRIGGER stamp BEFORE INSERT ON stamped FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TABLE sent (tenant_id int);
CREATE PUBLICATION feed FOR TABLE sent;
CREATE TABLE version (n int);
CREATE TABLE visit (tenant_id int);
INSERT INTO tenant SELECT generate_series(1, 20);
INSERT INTO currency VALUES ('EUR');
INSERT INTO invoice SELECT id, id, 'EUR' FROM tenant;
"""
PLAN = [
    ("currency", "reference", "public.invoice references it"),
    ("tenant", "shard", "Its column id is what tenant_id references"),
    ('"o\'Dd;"', "shard", "It has tenant_id"),
    ("invoice", "shard", "Checked across shards: invoice_pkey. Deleting a referenced row searches"
     " all shards: invoice_avatar_fkey, invoice_code_fkey."),
    ("visit", "shard", "It has tenant_id"),
    ("avatar", "keep", "It references a sharded table"),
    ("derived", "keep", "is a generated column"),
    ("sent", "keep", "lacks publish_via_partition_root"),
    ("sparse", "keep", "Most rows have no tenant_id"),
    ("stamped", "keep", 'Trigger "stamp" may assign column "tenant_id"'),
    ("version", "keep", "It has no column tenant_id"),
]
SHARD = ("shard", "-d", "shop", "--by", "tenant_id")
LAYOUTS = """SELECT count(*), groups FROM (
                 SELECT array_agg(group_id ORDER BY shard) AS groups FROM nodedb.shards
                 WHERE shard IS NOT NULL GROUP BY table_name) t GROUP BY 2"""


def groups(c, *tables, database=None):
    """The groups of the tables, on which the nodes must agree."""
    seen = [[int(c.value(i, "SELECT nodedb.table_group($1)", table, database=database))
             for table in tables] for i in c]
    equal(seen[1], seen[0])
    return seen[0]


@fixture
def shop(c):
    c.execute(1, "CREATE DATABASE shop")
    c.execute(1, SHOP, database="shop")
    c.execute(1, "ANALYZE sparse", database="shop")


@test
def index_functions_get_the_usual_search_path(c):
    c.execute(1, """
        CREATE FUNCTION inner_key(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
        CREATE FUNCTION outer_key(text) RETURNS text IMMUTABLE LANGUAGE sql
            AS 'SELECT %sinner_key($1)';
        CREATE TABLE folded AS SELECT 1 AS owner_id, 'A' AS name;
        CREATE INDEX ON folded (outer_key(name))"""
              % ("public." if int(c.value(1, "SHOW server_version_num")) >= 170000 else ""))
    nodedb(c.servers[1], "shard", "-d", c.value(1, "SELECT current_database()"), "--by", "owner_id",
           "--shards", "2", "--yes")
    equal(c.value(2, "SELECT name FROM folded WHERE outer_key(name) = 'a'"), "A")
    c.execute(1, "DROP TABLE folded")


@test
def a_dry_run_gives_reasons_and_changes_nothing(c):
    server = c.servers[1]
    lines = nodedb(server, *SHARD, "--dry-run").stdout.splitlines()[1:]
    equal([line.split()[:2] for line in lines], [["public." + row[0], row[1]] for row in PLAN])
    equal([line for line, row in zip(lines, PLAN) if row[2] not in line], [])
    chosen = nodedb(server, *SHARD, "--dry-run", "--tables", "o'Dd;, public.sparse").stdout
    equal(chosen.count(" shard "), 2)
    nodedb(server, *SHARD, "--tables", "typo", status=1, says='"public.typo" does not exist')
    nodedb(server, *SHARD[:-1], "typo", status=1, says='no table of database "shop"')
    nodedb(server, *SHARD, "--shards", "0", status=2)
    nodedb(server, "shard", status=2, says="needs --by")
    equal(c.execute(1, LAYOUTS, database="shop"), [])


@test
def a_trigger_must_be_known_to_keep_the_tenant(c):
    harmless = ("NEW.n := NEW.t", "IF NEW.t IS NULL THEN RETURN NULL; END IF",
                "\n-- Stamp the new row.\nSELECT 1 INTO NEW.n WHERE 1 = NEW.t")
    others = ("SELECT 1, 2 INTO NEW.n, NEW.t", "NEW := jsonb_populate_record(NEW, '{}')",
              '/* if */ new."t" = 1', "-- if\nNEW . t = 1", "RETURN ROW(1, 2)",
              "DECLARE r ALIAS FOR new; BEGIN r.t = 1; END", "CALL p(x => NEW.t)")
    with c.connect(1) as session:
        session.execute("BEGIN; CREATE TABLE log (t int, n int) PARTITION BY LIST (n);"
                        "CREATE TABLE part PARTITION OF log DEFAULT")
        for code in harmless + others:
            session.execute("CREATE OR REPLACE FUNCTION f() RETURNS trigger LANGUAGE plpgsql"
                            f" AS $$BEGIN {code}; RETURN NEW; END$$; CREATE OR REPLACE TRIGGER g"
                            " BEFORE INSERT ON part FOR EACH ROW EXECUTE FUNCTION f()")
            equal(session.value("SELECT action FROM nodedb.shard_plan('t')"
                                " WHERE table_name = 'log'::regclass"),
                  "shard" if code in harmless else "keep", code)
        session.execute("SELECT nodedb.create_distributed_table('log', 't', 2); ROLLBACK")
        equal("a trigger changes their shard" in str(session.notices), True)


@test
def an_interrupted_plan_resumes_on_another_node(c):
    rows = c.execute(1, "TABLE invoice ORDER BY id", database="shop")
    with c.connect(1, database="shop") as writer:
        writer.execute("BEGIN; INSERT INTO visit VALUES (1)")
        with Running(c.servers[1], *SHARD, "--shards", "3",
                     PGOPTIONS="-c nodedb.shard_online_size=0") as command:
            command.expect("Carry out this plan")
            c.execute(2, "SELECT nodedb.create_distributed_table('tenant', 'id', 3)",
                      database="shop")
            command.type("y\n")
            command.expect("step 5 of 5: sharding public.visit")
            command.expect(" of about ")
            command.press_ctrl_c()
            command.expect("Repeat the command")
            command.finish(130)
        writer.execute("COMMIT")
    equal(c.execute(2, LAYOUTS, database="shop"), [("3", "{2,3,4}")])
    nodedb(c.servers[2], *SHARD, "--tables", "visit", says="step 1 of 1: sharding public.visit")
    nodedb(c.servers[1], *SHARD, says="nothing is left to do")
    equal(c.execute(2, LAYOUTS, database="shop"), [("4", "{2,3,4}")])
    equal(c.execute(2, "TABLE invoice ORDER BY id", database="shop"), rows)
    equal(c.execute(2, "TABLE visit", database="shop"), [("1",)])


@test
def argument_forms_shards_of_values_and_sizes(c):
    distribute = "SELECT nodedb.create_distributed_table(%s)"
    for table in "abc":
        c.execute(1, "CREATE TABLE %s AS SELECT nullif(g, 0)::bigint AS k"
                  " FROM generate_series(0, 30) g" % table)
    fails("42P01", c.execute, 1, distribute % "'a', 'k', colocate_with => 'typo'")
    fails("42809", c.execute, 1, "SELECT nodedb.shard_of('a', 1)")
    equal(c.value(1, "SELECT nodedb.table_size('a', all_replicas => true)"), str(2 * 8192))
    c.execute(1, distribute % "'a', 'k', shard_count => 3")
    c.execute(1, distribute % "'b', 'k', colocate_with => 'a'::regclass")
    c.execute(1, distribute % "$1, $2, NULL, $3", "c", "k", "a")
    equal(c.execute(2, LAYOUTS), [("3", "{2,3,4}")])
    equal(c.value(2, "SELECT count(*) FROM a JOIN nodedb.shards ON shard_name = a.tableoid"
                  " WHERE shard = nodedb.shard_of('a', k::int)"
                  " AND shard = nodedb.shard_of('a', k::text)"), "31")
    stored = str(sum(replicas.stored_bytes(c, i, "a") for i in c))
    equal([c.value(i, "SELECT nodedb.table_size('a')") for i in c], [stored] * 2)
    c.execute(1, "DROP TABLE a, b, c")


def fill_groups_of(c, node):
    """Give 120 MB to each of two groups on the node, in different databases. Return the groups."""
    chosen = [group for group in range(2, 6) if replicas.holders(c, group) == [node]][:2]
    for group, database in zip(chosen, (None, "shop")):
        c.execute(node, "SET nodedb.default_data_group = %d;"
                  "CREATE TABLE large (t text) WITH (fillfactor = 10)" % group, database=database)
        c.execute(node, "INSERT INTO large SELECT repeat('x', 450) FROM generate_series(1, 15500)",
                  database=database)
    return chosen


def drop_large_tables(c):
    for database in (None, "shop"):
        equal(c.value(1, "SELECT count(*) FROM large", database=database), "15500")
        c.execute(1, "DROP TABLE large", database=database)


@test
def rebalancing_goes_by_size(c):
    def count_groups(node):
        return sum(replicas.holders(c, group) == [node] for group in range(2, 6))

    leader = c.leader(0)
    equal(count_groups(leader), 2)
    first, second = fill_groups_of(c, leader)
    c.execute(3 - leader, "SELECT nodedb.rebalance()")
    replicas.wait_settled(c)
    equal(sorted(replicas.holders(c, first) + replicas.holders(c, second)), [1, 2])
    drop_large_tables(c)


@long_test
def so_does_automatic_rebalancing(c):
    def configure(command):
        for i in c:
            for name in ("autovacuum_naptime", "nodedb.rebalance_delay", "nodedb.auto_rebalance"):
                c.execute(i, command % name)
            c.execute(i, "SELECT pg_reload_conf()")

    c.execute(1, "SELECT nodedb.rebalance()")
    first, second = fill_groups_of(c, 1)
    configure("ALTER SYSTEM SET %s = 1")
    poll("the large groups on different nodes",
         lambda: sorted(replicas.holders(c, first) + replicas.holders(c, second)) == [1, 2], 90)
    configure("ALTER SYSTEM RESET %s")
    replicas.wait_settled(c)
    drop_large_tables(c)


@test
def tables_follow_their_schema(c):
    c.execute(1, "CREATE SCHEMA s; CREATE TABLE s.old AS SELECT 1 AS n;"
              "CREATE TABLE s.codes (n int PRIMARY KEY); CREATE ROLE guest")
    c.execute(1, "SELECT nodedb.create_reference_table('s.codes')")
    fails("42704", c.execute, 1, "SELECT nodedb.place_schema('s', 9)")
    fails("42809", c.execute, 1, "SELECT nodedb.place_schema('nodedb', 2)")
    fails("42501", c.execute, 1, "SET ROLE guest; SELECT nodedb.place_schema('s', 2)")
    c.execute(1, "SELECT nodedb.place_schema('s', 5)")
    for i in c:
        c.execute(i, "CREATE TABLE s.new{0} (n serial UNIQUE); INSERT INTO s.new{0} VALUES (1);"
                  "SELECT * INTO s.copy{0} FROM s.old".format(i))
    tables = ["s.old", "s.new1", "s.new2", "s.copy1", "s.copy2"]
    equal(groups(c, "s.codes", *tables), [1] + [5] * 5)
    equal({c.value(i, "TABLE " + table) for table in tables for i in c}, {"1"})

    dump = subprocess.check_output([os.path.join(cluster.BIN, "pg_dump"), "-n", "s", c.dsn(2)])
    subprocess.run([os.path.join(cluster.BIN, "psql"), "-Xv", "ON_ERROR_STOP=1", c.dsn(1, "shop")],
                   input=dump, stdout=subprocess.DEVNULL, check=True)
    c.execute(2, "CREATE TABLE s.later ()", database="shop")
    equal(groups(c, "s.codes", "s.old", "s.later", database="shop"), [1, 5, 5])


@test
@needs(tables_follow_their_schema)
def a_split_keeps_a_schema_together(c):
    c.execute(1, "CREATE SCHEMA t; SELECT nodedb.place_schema('t', 5);"
              "CREATE TABLE t.a (); CREATE TABLE t.b ()")
    equal(c.value(1, "SELECT nodedb.split_group(5)"), "6")
    c.execute(2, "CREATE TABLE t.c ()")
    c.execute(1, "SELECT nodedb.place_schema('t', NULL)")
    c.execute(2, "CREATE TABLE t.d ()")
    equal(groups(c, "s.new1", "s.new2", "t.a", "t.b", "t.c", "t.d"), [5, 5, 6, 6, 6, 1])


main()

#!/usr/bin/env python3
"""A rolling upgrade under load preserves the data of an earlier release.

While old and new nodes are mixed, every kind of change replicates in both directions.
NODEDB_RELEASED names the initial version. test/run lists the versions that it uses.
"""
import os
import subprocess
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import content  # noqa: E402
import released  # noqa: E402
import replicas  # noqa: E402
from harness import (LONG, Cluster, Error, equal, fails, long_test, main, poll,  # noqa: E402
                     needs, setup, test)

OLD = {"programs": released.for_this_test(),
       "conf": [released.PRELOAD, "nodedb.schema_wait = 60000"]}
setup(nodes=3, init_options="data_groups => 3", **OLD)

# Advisory locks hold across nodes, and these settings can be stored for a role, since version 0.5.
BEFORE_0_5 = released.VERSION in ("0.1", "0.3")
SECOND_LOCK = "t" if BEFORE_0_5 else "f"
SETTINGS_OF_0_5 = ("read_consistency = bounded", "forward_tables = plain")

SCHEMA = """
CREATE ROLE keeper LOGIN PASSWORD 'secret';
CREATE TYPE mood AS ENUM ('good', 'bad');
CREATE TABLE plain (id bigserial PRIMARY KEY, note text, at timestamptz DEFAULT now(), m mood,
                    tags int[], doc jsonb);
CREATE INDEX ON plain (note);
CREATE TABLE tenant (tenant int PRIMARY KEY, name text);
CREATE TABLE bill (tenant int REFERENCES tenant, id int, sum numeric, PRIMARY KEY (tenant, id));
CREATE TABLE placed (id int PRIMARY KEY, n int);
CREATE TABLE acknowledged (id text PRIMARY KEY, node int);
CREATE TABLE echoed (id text PRIMARY KEY);
CREATE VIEW rich AS SELECT tenant, sum(sum) AS all_of_it FROM bill GROUP BY tenant;
CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM plain;
CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql AS 'SELECT 2 * $1';
GRANT SELECT ON plain TO keeper;
SELECT nodedb.place_table('placed', 2);
SELECT nodedb.place_table('echoed', 3);
SELECT nodedb.create_distributed_table('tenant', 'tenant', 6);
SELECT nodedb.create_distributed_table('bill', 'tenant', colocate_with => 'tenant')
"""
INSERT = "INSERT INTO acknowledged VALUES ($1, $2) ON CONFLICT DO NOTHING"
# In long runs the load spans two groups, so that it meets the switch from epochs to relayed parts.
# A retry does not complete a torn transaction.
if LONG:
    INSERT = "WITH new AS (%s RETURNING id) INSERT INTO echoed SELECT id FROM new" % INSERT
ROWS = """
INSERT INTO plain (note, m, tags, doc) SELECT 'row ' || g, 'good', ARRAY[g, 1], '{"a": [1, null]}'
    FROM generate_series(1, 2000) g;
INSERT INTO tenant SELECT g, 'tenant ' || g FROM generate_series(1, 50) g;
INSERT INTO bill SELECT t, g, g * 1.5 FROM generate_series(1, 50) t, generate_series(1, 20) g
"""

# Release 0.7 has new formats for these values, and for the rows of tables with expression indexes.
VALUES_SCHEMA = """
CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION citext;
CREATE TYPE color AS ENUM ('red', 'green');
CREATE TYPE paint AS (c color, liters numeric, labels hstore);
CREATE TYPE colors AS RANGE (SUBTYPE = color);
CREATE DOMAIN palette AS paint[] CHECK (cardinality(VALUE) > 0);
CREATE TABLE typed (id int, c color, p paint, mix palette, span colors, path ltree, name citext,
                    target regclass, PRIMARY KEY (id, c));
CREATE UNIQUE INDEX typed_name ON typed (upper(name));
CREATE INDEX ON typed (((p).liters + id)) WHERE c = 'green';
CREATE TABLE keyless (LIKE typed)
"""
VALUES = """
INSERT INTO typed SELECT {mark}, 'green', p, ARRAY[p, NULL], '[red,green]', 'a.b', 'Name {mark}',
    'keyless' FROM (SELECT ROW('red', 1.50, 'a=>NULL')::paint AS p) s;
INSERT INTO keyless SELECT id, c, p, mix, span, path, name, target FROM typed WHERE id = {mark}
"""


def values_cross(c, writer, other, mark):
    """One node inserts rows and changes the schema, and another node then changes those rows."""
    c.execute(writer, VALUES.format(mark=mark))
    c.execute(writer, "ALTER TYPE color ADD VALUE 'shade {0}';"
                      " CREATE INDEX ON keyless ((id + {0}));"
                      " ALTER TABLE plain ADD at_{0} date DEFAULT current_date".format(mark))
    for table in ("typed", "keyless"):
        c.execute(other, "UPDATE %s SET p.c = 'shade %d', name = name || '!' WHERE id = %d"
                  % (table, mark, mark))
    for i in c:
        with c.connect(i) as one:
            one.execute("SET enable_seqscan = off")
            equal(one.execute("SELECT p, mix, span, path, target FROM typed WHERE upper(name) = $1",
                              "NAME %d!" % mark),
                  [(r'''("shade %d",1.50,"""a""=>NULL")''' % mark,
                    r'''{"(red,1.50,\"\"\"a\"\"=>NULL\")",NULL}''',
                    "[red,green]", "a.b", "keyless")],
                  "node %d" % i)


def wait_for_the_new_rules(c):
    """Under the rules of 0.6, each node computes this default itself, and gets another value."""
    def replicates_the_result(node):
        c.execute(node, """SET app.tenant = 7; CREATE TABLE trial AS SELECT 1 AS id;
            CREATE FUNCTION tenant() RETURNS text STABLE LANGUAGE sql
                RETURN current_setting('app.tenant', true);
            ALTER TABLE trial ADD tenant text DEFAULT tenant()""")
        found = {c.value(i, "SELECT tenant FROM trial") for i in c}
        c.execute(node, "DROP TABLE trial; DROP FUNCTION tenant")
        return found == {"7"}
    for node in c:
        poll("the rules of 0.7 on node %d" % node, lambda: replicates_the_result(node))


def migrate(c, node, table):
    column = "tenant_%d" % node
    c.execute(node, "SET app.tenant = 7; ALTER TABLE %s ADD %s text"
                    " DEFAULT current_setting('app.tenant')" % (table, column))
    c.execute(node, "ALTER TABLE %s ALTER %s DROP DEFAULT" % (table, column))
    for i in c:
        equal(c.execute(i, "SELECT DISTINCT %s FROM %s" % (column, table)), [("7",)], "node %d" % i)


def every_kind(c, node, mark, large=False):
    """A change of every kind that the log has, made on one node."""
    with c.connect(node) as one:
        one.execute("BEGIN; SET LOCAL nodedb.idempotency_key = 'key %s'" % mark)
        one.execute("INSERT INTO placed VALUES ($1, 0); UPDATE tenant SET name = name || '.'"
                    .replace("$1", str(mark)))
        one.execute("COMMIT")                                       # several data groups
        if large:                                                   # pieces ahead of the entry
            one.execute("INSERT INTO plain (note) SELECT repeat('large', 100) "
                        "FROM generate_series(1, 6000)")
        one.execute("CREATE TABLE made_%s AS SELECT * FROM placed" % mark)
        one.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
        one.execute("INSERT INTO placed SELECT $1, count(*) FROM plain WHERE note = 'row 7'",
                    1000 + mark)
        one.execute("COMMIT")
        one.execute("REFRESH MATERIALIZED VIEW counted")
        one.execute("DELETE FROM plain WHERE note LIKE 'large%'")


# All that the extension has made, with rights and comments.
EXTENSION = """
SELECT p.oid::regprocedure::text, pg_get_functiondef(p.oid), proacl::text,
       obj_description(p.oid, 'pg_proc')
FROM pg_proc p WHERE pronamespace = 'nodedb'::regnamespace
UNION ALL SELECT c.oid::regclass::text, concat_ws(' ', relkind, relam <> 0, relrowsecurity,
       CASE relkind WHEN 'v' THEN pg_get_viewdef(c.oid) WHEN 'i' THEN pg_get_indexdef(c.oid) END,
       (SELECT string_agg(concat_ws(' ', attname, atttypid::regtype, attnotnull, attcollation),
                          ', ' ORDER BY attnum)
        FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)),
       relacl::text, obj_description(c.oid, 'pg_class')
FROM pg_class c WHERE relnamespace = 'nodedb'::regnamespace
UNION ALL SELECT polname || ' ' || polrelid::regclass, polcmd::text,
       polroles::regrole[]::text, pg_get_expr(polqual, polrelid)
FROM pg_policy WHERE polrelid::regclass::text LIKE 'nodedb.%'
UNION ALL SELECT 'version', extversion, NULL, NULL FROM pg_extension WHERE extname = 'nodedb'
ORDER BY 1
"""


class Client(threading.Thread):
    """Inserts row after row, each until it is acknowledged, on the node of its choice while that is
    up, and counts how often it had to look for another one."""

    def __init__(self, c, number):
        super().__init__(daemon=True)
        self.c, self.number, self.stop = c, number, False
        self.acknowledged, self.breaks, self.wrong = [], 0, []
        self.start()

    def run(self):
        node, connection = self.number, None
        while not self.stop:
            row = "%d-%d" % (self.number, len(self.acknowledged))
            try:
                connection = connection or self.c.connect(node)
                connection.execute(INSERT, row, node)
                self.acknowledged.append(row)
            except Error as error:
                if error.sqlstate == "40001":
                    continue
                if error.sqlstate not in ("08006", "57P01", "57P02", "57P03", "40003"):
                    self.wrong.append(str(error))
                self.breaks += connection is not None
                connection, node = None, node % 3 + 1
                time.sleep(0.02)


def second_lock(c, one, other):
    """Does a session of another node get the advisory lock, too? As with the released version."""
    with c.connect(one) as holder, c.connect(other) as second:
        equal(holder.value("SELECT pg_try_advisory_lock(1)"), "t")
        holder.execute("NOTIFY news, 'for whom it may concern'")
        return second.value("SELECT pg_try_advisory_lock(1)")


@test
def filled_by_the_released_version(c):
    for i in c:
        equal(c.value(i, "SELECT extversion FROM pg_extension WHERE extname = 'nodedb'"),
              released.VERSION)
    for command in SCHEMA.split(";\n"):
        c.execute(1, command)
    c.execute(2, ROWS)
    c.execute(1, "CREATE TABLE unchecked AS SELECT 1 AS id, -1 AS n")
    c.execute(1, "ALTER TABLE unchecked ADD CHECK (n > 0) NOT VALID,"
                 " ADD CONSTRAINT wrong CHECK (id > 1) NOT VALID")
    c.execute(1, "SELECT nodedb.create_distributed_table('unchecked', 'id', 2)")
    c.execute(1, "ALTER TABLE unchecked VALIDATE CONSTRAINT wrong")  # a new node must replay this
    every_kind(c, 3, 1, large=True)
    # An old release refuses CREATE EXTENSION until all nodes have reported their extensions.
    poll("the extensions and their types", lambda: c.execute(3, VALUES_SCHEMA) or True, 90)
    values_cross(c, 1, 2, 1)
    content.same_everywhere(c)


def compare_tables(c, asker):
    """A whole round, where the old version has them: old and new nodes find no difference."""
    if released.VERSION == "0.1":
        return
    c.lead(1, asker)
    before = c.value(1, "SELECT coalesce(max(round), 0) FROM nodedb.comparison")
    c.execute(asker, "SELECT nodedb.compare_tables()")
    poll("a round", lambda: c.value(
        1, "SELECT 1 FROM nodedb.comparison WHERE schema IS NULL AND round > $1", before), 300)
    equal(c.execute(1, "SELECT to_jsonb(d) FROM nodedb.differences d"), [])


def upgrade_node(c, i):
    c.stop(i)
    c.servers[i].programs = released.BIN
    c.start(i)
    c.wait_ready()


def check_acknowledged(c, clients):
    """Stop the clients, and return the rows that they have written."""
    for client in clients:
        client.stop = True
    for client in clients:
        client.join(60)
        equal(client.wrong, [])
        # its own node was stopped once, and perhaps each of those that it went to
        equal(client.breaks <= 3, True, "client %d broke off %d times"
              % (client.number, client.breaks))
    content.same_everywhere(c)
    there = {row[0] for row in c.execute(1, "SELECT id FROM acknowledged")}
    equal([row for client in clients for row in client.acknowledged if row not in there], [])
    return there


@needs(filled_by_the_released_version)
@test
def nodes_are_replaced_one_by_one_under_load(c):
    clients = [Client(c, i) for i in c]
    for i in c:
        before = [len(client.acknowledged) for client in clients]
        upgrade_node(c, i)
        if i < 3:                                       # the next one has no new files
            error = fails(("55000", "58P01"), c.execute, i, "ALTER EXTENSION nodedb UPDATE")
            equal("node%d" % (i + 1) in str(error), True, str(error))
            for setting in SETTINGS_OF_0_5:
                command = "ALTER ROLE keeper SET nodedb." + setting
                if BEFORE_0_5:                          # an old node would stop at it
                    fails("55000", c.execute, i, command)
                else:
                    c.execute(i, command)
        every_kind(c, i, 10 + i, large=i == 1)          # a new node writes, old ones apply
        every_kind(c, i % 3 + 1, 20 + i, large=i == 1)  # and the other way round
        values_cross(c, i, i % 3 + 1, 10 + i)
        values_cross(c, i % 3 + 1, i, 20 + i)
        equal(second_lock(c, i, i % 3 + 1), SECOND_LOCK)
        compare_tables(c, (1, 3, 2)[i - 1])             # a new node asks, an old one, a new one
        poll("all clients go on", lambda: all(
            len(client.acknowledged) > count for client, count in zip(clients, before)))
    wait_for_the_new_rules(c)                           # they need no ALTER EXTENSION
    migrate(c, 2, "keyless")
    there = check_acknowledged(c, clients)
    equal({row[0] for row in c.execute(1, "SELECT id FROM echoed")}, there if LONG else set())


@needs(nodes_are_replaced_one_by_one_under_load)
@test
def what_was_stored_is_there_and_works(c):
    for i in c:
        equal(c.execute(i, "SELECT count(*), min(note), max(tags[1]) FROM plain"),
              [("2000", "row 1", "2000")])
        equal(c.value(i, "SELECT sum(all_of_it) FROM rich"), "15750.0")
        equal(c.value(i, "SELECT count(DISTINCT shard_name) FROM nodedb.shards "
                         "WHERE table_name = 'bill'::regclass"), "6")
        equal(c.value(i, "SELECT nodedb.table_group('placed')"), "2")
    with c.connect(2) as one:                           # a key of the released version still counts
        one.execute("BEGIN; SET LOCAL nodedb.idempotency_key = 'key 1'")
        fails("ND001", one.execute, "INSERT INTO placed VALUES (-1, 0)")
    ids = [c.value(i, "INSERT INTO plain (note) VALUES ('after') RETURNING id") for i in c]
    equal(c.value(1, "SELECT count(*) FROM plain WHERE id = ANY ($1::bigint[])",
                  "{%s}" % ",".join(ids)), "3")


@needs(what_was_stored_is_there_and_works)
@test
def extension_is_updated_on_all_nodes_by_one_command(c):
    clients = [Client(c, i) for i in c]
    poll("clients write", lambda: all(client.acknowledged for client in clients))
    poll("all run the new library", lambda: c.value(
        1, "SELECT count(*) FROM nodedb.available_extensions WHERE name = 'nodedb.so'") == "3")
    tool = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../src/tools/nodedb_node")
    if c.value(1, "SELECT to_regclass('nodedb.health')"):
        poll("nodedb_node to work with the old SQL script",
             lambda: subprocess.run([tool, "ready", "--", "-d", c.dsn(1)]).returncode == 0)
    equal(second_lock(c, 1, 2), SECOND_LOCK)
    for setting in SETTINGS_OF_0_5:
        c.execute(1, "ALTER ROLE keeper SET nodedb." + setting)
    if BEFORE_0_5:
        c.execute(3, "ALTER EXTENSION nodedb UPDATE TO '0.4'")  # who joins later has a newer one
    c.execute(2, "ALTER EXTENSION nodedb UPDATE")
    equal(second_lock(c, 1, 2), "f")
    for i in c:
        equal(c.value(i, "SELECT count(*) FROM unchecked WHERE n < 0"), "1")
    compare_tables(c, 1)
    before = [len(client.acknowledged) for client in clients]
    poll("all clients go on", lambda: all(
        len(client.acknowledged) > count for client, count in zip(clients, before)))
    for client in clients:
        client.stop = True
    for client in clients:
        client.join(60)
        equal((client.wrong, client.breaks), ([], 0))
    content.same_everywhere(c)
    c.programs = released.BIN
    fresh = c.new_server()
    wanted = set(c.execute(fresh, EXTENSION))
    for i in range(1, fresh):
        equal(set(c.execute(i, EXTENSION)) ^ wanted, set(), "node %d beside a new database" % i)
    c.join(fresh)
    c.wait_ready()
    content.same_everywhere(c)


@needs(extension_is_updated_on_all_nodes_by_one_command)
@test
def everything_survives_a_restart_of_all_nodes(c):
    for i in c:
        c.kill(i)
    for i in c:
        c.start(i)
    c.wait_ready()
    content.same_everywhere(c)
    every_kind(c, 1, 50)
    migrate(c, 3, "keyless")
    content.same_everywhere(c)


def a_cluster_with_a_replication_factor_is_upgraded_under_load(_):
    """Each group lacks one node, so old and new nodes also read and write for each other."""
    with Cluster(nodes=4, factor=3, init_options="data_groups => 5", scope="server", **OLD) as c:
        for command in SCHEMA.split(";\n"):
            c.execute(1, command)
        c.execute(2, ROWS)
        c.execute(3, VALUES_SCHEMA)
        c.execute(3, "SELECT nodedb.create_distributed_table('keyless', 'id', 4),"
                     " nodedb.place_table('typed', 4), nodedb.place_table('acknowledged', 5)")
        clients = [Client(c, i) for i in c]
        for i in c:
            upgrade_node(c, i)
            replicas.wait_settled(c)
            for mark, (one, other) in enumerate(((i, i % 4 + 1), (i % 4 + 1, i)), 10 * i):
                every_kind(c, one, mark)
                values_cross(c, one, other, mark)
        wait_for_the_new_rules(c)
        migrate(c, 1, "keyless")
        c.execute(2, "ALTER EXTENSION nodedb UPDATE")
        values_cross(c, 1, 2, 99)
        migrate(c, replicas.node_without(c, 4), "typed")
        check_acknowledged(c, clients)
        replicas.check_stored(c)


if released.VERSION not in ("0.1", "0.3", "0.5"):       # those have no replication factor
    long_test(a_cluster_with_a_replication_factor_is_upgraded_under_load)

main()

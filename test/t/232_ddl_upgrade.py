#!/usr/bin/env python3
"""A node that runs 0.7 commits no schema change that a node of 0.6 cannot apply.

No node runs such a change before its commit, so the origin alone must refuse it. Only
`make test-long` runs this.
"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.6"
import released  # noqa: E402
from harness import equal, fails, long_program, main, same_everywhere, setup, test  # noqa: E402
from harness import needs  # noqa: E402
from scenario import make, same_schema  # noqa: E402

long_program()
setup(nodes=3, scope="server", programs=released.for_this_test(), conf=[released.PRELOAD])

GRANTED = "SELECT count(*) FROM pg_proc WHERE proacl::text ~ 'granted=X'"
FOREIGN = ("CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;"
           " CREATE FOREIGN TABLE echo (a int) SERVER files OPTIONS (program 'echo %d')")


def upgrade(c, node):
    c.stop(node)
    c.servers[node].programs = released.BIN
    c.start(node)
    c.wait_ready()


@test
def event_triggers_change_nothing_during_a_script(c):
    upgrade(c, 1)
    make(c, "CREATE ROLE granted",
         "CREATE FUNCTION grant_new() RETURNS event_trigger LANGUAGE plpgsql AS $$DECLARE r record;"
         " BEGIN FOR r IN SELECT * FROM pg_event_trigger_ddl_commands()"
         " WHERE object_identity ~ 'cube' LOOP"
         " EXECUTE format('GRANT ALL ON FUNCTION %s TO granted', r.object_identity);"
         " END LOOP; END$$",
         "CREATE EVENT TRIGGER grant_new ON ddl_command_end WHEN TAG IN ('CREATE FUNCTION')"
         " EXECUTE FUNCTION grant_new()")
    error = fails("55000", c.execute, 1, "CREATE EXTENSION earthdistance CASCADE")
    assert "grant_new()" in error.detail, error.detail
    make(c, "CREATE EXTENSION hstore VERSION '1.7'")
    same_schema(c)


@test
def old_nodes_apply_the_commands_that_are_new(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, b bytea)", "INSERT INTO t VALUES (1, 'one')",
         "CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN 2 * $1; END'",
         "ALTER TABLE t ADD g int GENERATED ALWAYS AS (twice(id)) STORED",
         "ALTER TABLE t ADD d int DEFAULT twice(2)",
         "ALTER TABLE t ALTER d TYPE int USING twice(d)",
         "ALTER TABLE t ALTER b TYPE oid USING lo_from_bytea(0, b)",
         "CREATE INDEX CONCURRENTLY doubled ON t (twice(id))", "ALTER FUNCTION twice STRICT",
         "REINDEX INDEX doubled", "CLUSTER t USING t_pkey",
         "UPDATE pg_extension SET extversion = '1.8' WHERE extname = 'hstore'",
         "UPDATE pg_database SET datconnlimit = 90 WHERE datname = current_database()")
    same_schema(c)
    same_everywhere(c, "t")
    for node in c:
        equal(c.value(node, "SELECT encode(lo_get(b), 'escape') || extversion FROM t, pg_extension"
                            " WHERE extname = 'hstore'"), "one1.8")


@test
def all_databases_share_one_schema_lock(c):
    if c.servers[1].programs != released.BIN:
        upgrade(c, 1)
    make(c, "CREATE DATABASE second")
    for holder, waiter in ((1, 2), (2, 1)):
        with c.connect(holder) as migration, c.connect(waiter, database="second") as other:
            migration.execute("BEGIN; CREATE TABLE held (id int)")
            fails("55P03", other.execute, "SET lock_timeout = 200; CREATE TABLE waits (id int)")
            migration.execute("ROLLBACK")


@test
@needs(event_triggers_change_nothing_during_a_script)
def foreign_servers_are_node_local(c):
    if c.servers[1].programs != released.BIN:
        upgrade(c, 1)
    make(c, "CREATE EXTENSION file_fdw")
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM pg_foreign_server"), "0")
        c.execute(node, FOREIGN % 2)


@test
@needs(event_triggers_change_nothing_during_a_script)
def the_script_succeeds_after_the_upgrade(c):
    upgrade(c, 2)
    upgrade(c, 3)
    make(c, "ALTER EXTENSION nodedb UPDATE", "CREATE EXTENSION earthdistance CASCADE")
    counts = {c.value(node, GRANTED) for node in c}
    assert len(counts) == 1 and counts != {"0"}, counts
    same_schema(c)


@test
@needs(foreign_servers_are_node_local, the_script_succeeds_after_the_upgrade)
def old_foreign_servers_stay_node_local(c):
    c.execute(2, "ALTER SERVER files VERSION '2'; ALTER FOREIGN TABLE echo RENAME a TO b")
    fails("0A000", c.execute, 2, "CREATE VIEW of_echo AS TABLE echo")
    c.execute(1, "DROP SERVER files CASCADE")
    equal(c.value(2, "SELECT b FROM echo"), "2")
    c.execute(1, FOREIGN % 7)
    equal([c.value(node, "TABLE echo") for node in c], list("777"))
    equal(c.value(2, "TABLE echo_local"), "2")


main()

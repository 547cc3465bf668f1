#!/usr/bin/env python3
"""A node that was down gets a copy if code in a missed schema change fails on it.

The code fails only where the server's port is that of node 3, so the other nodes commit the change.
"""
import os
from contextlib import contextmanager
from pathlib import Path

from harness import Cluster, Error, equal, fails, long_program, main, poll, setup, test
from scenario import make

import stuck

long_program()
setup(nodes=1)

SECONDS = 180
REQUEST = "will receive a copy"
# For each case, the error on node 3 and the migration.
CASES = {
    "script": ("app.absent", "CREATE EXTENSION nodedb_picky"),
    "operator class": (
        "app.absent",
        "CREATE FUNCTION compare(int, int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
        " AS 'BEGIN RETURN btint4cmp($1, $2) * picky(); END';"
        "CREATE OPERATOR CLASS picky_ops FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=,"
        " OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 compare(int, int);"
        "CREATE TABLE ranged (k int) PARTITION BY RANGE (k picky_ops);"
        "CREATE TABLE ranged_1 PARTITION OF ranged FOR VALUES FROM (1) TO (9)"),
    "folded call": ("division by zero", "CREATE INDEX ON kept ((k + 1 / coalesce(picky(), 0)))"),
}


@contextmanager
def cluster(**options):
    with Cluster(**options) as c:
        directory = Path(c.value(1, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'"))
        c.control, c.script = (directory / "extension" / name
                               for name in ("nodedb_picky.control", "nodedb_picky--1.sql"))
        try:
            c.control.write_text("default_version = '1'")
            c.script.write_text("SELECT public.picky()")
            make(c, "CREATE FUNCTION picky() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN"
                 " IF current_setting('port') = '%d' THEN PERFORM current_setting('app.absent');"
                 " END IF; RETURN 1; END$$" % c.servers[3].port,
                 "CREATE TABLE kept (k int PRIMARY KEY)", "CREATE TABLE spread (k int PRIMARY KEY)")
            if c.factor:
                make(c, "SELECT nodedb.create_distributed_table('spread', 'k', 4)")
            c.drop_other_database(3)
            yield c
            c.check_nodes()
        finally:
            c.control.unlink(missing_ok=True)
            c.script.unlink(missing_ok=True)


def miss(c, migration):
    c.wait_caught_up()
    c.stop(3)
    c.execute(1, migration)
    c.execute(1, "INSERT INTO spread SELECT (SELECT count(*) FROM spread) + generate_series(1, 8)")


def wait_status(c, *texts):
    def has_texts():
        status = stuck.status(c, 3)
        return all(text in status for text in texts)
    try:
        poll("a status with %r" % (texts,), has_texts, stuck.SECONDS, 0.5)
    except TimeoutError as error:
        raise AssertionError(stuck.status(c, 3)) from error


def wait_repaired(c):
    def has_all_rows():
        try:
            return c.value(3, query) == c.value(1, query)
        except Error:
            return False
    query = "SELECT count(*) FROM spread"
    poll("node 3 to catch up", has_all_rows, SECONDS)
    poll("the removal of the old files",
         lambda: not os.path.exists(c.servers[3].data + "/nodedb_replaced"), SECONDS)
    c.wait_ready()


def catches_up_by_itself(c):
    for count, (error, migration) in enumerate(CASES.values(), 1):
        miss(c, migration)
        c.start(3)
        wait_status(c, "APPLIES NOTHING", error)
        wait_repaired(c)
        equal(c.log(3).count(REQUEST), count, "one copy for each case")


def keeps_local_data_and_names_the_command(c):
    for error, migration in CASES.values():
        c.execute(3, "CREATE TABLE mine USING heap AS SELECT 7 AS k")
        miss(c, migration)
        c.start(3)
        wait_status(c, error, "runs code that fails", "table public.mine",
                    "nodedb.rebuild(discard_own => true)")
        with c.connect(3, consistency="local") as session:
            fails("55000", session.execute, "SELECT nodedb.rebuild()")
            equal(session.value("TABLE mine"), "7")
            session.execute("SELECT nodedb.rebuild(discard_own => true)")
        wait_repaired(c)


@test
def the_node_catches_up_by_itself(_):
    with cluster(nodes=3) as c:
        catches_up_by_itself(c)


@test
def the_node_catches_up_by_itself_with_a_factor(_):
    with cluster(nodes=4, factor=3) as c:
        catches_up_by_itself(c)


@test
def a_constraint_that_fails_in_a_script_causes_a_copy(_):
    with cluster(nodes=3) as c:
        c.script.write_text("INSERT INTO public.kept VALUES (nullif(current_setting('port'), '%d')"
                            "::int)" % c.servers[3].port)
        miss(c, CASES["script"][1])
        c.start(3)
        wait_repaired(c)
        equal(c.log(3).count(REQUEST), 1)


@test
def a_catalog_row_that_fits_only_elsewhere_causes_a_copy(_):
    """VACUUM FULL removes the column's missing value from pg_attribute on its own node."""
    with cluster(nodes=3) as c:
        noise = c.value(1, "SELECT string_agg(md5(g::text), '') FROM generate_series(1, 248) g")
        roles = ["reader_%d" % n for n in range(100)]
        make(c, "SET default_toast_compression = pglz;"
             f"ALTER TABLE kept ADD wide text DEFAULT '{noise}'",
             ";".join("CREATE ROLE " + role for role in roles))
        for node in 1, 2:
            c.execute(node, "VACUUM FULL kept")
        miss(c, "GRANT SELECT (wide) ON kept TO " + ", ".join(roles))
        c.start(3)
        wait_status(c, "APPLIES NOTHING", "row is too big")
        wait_repaired(c)
        equal(c.value(3, "SELECT has_column_privilege('reader_9', 'kept', 'wide', 'SELECT')"), "t")


@test
def local_data_needs_a_command(_):
    with cluster(nodes=3) as c:
        keeps_local_data_and_names_the_command(c)


@test
def local_data_needs_a_command_with_a_factor(_):
    with cluster(nodes=4, factor=3) as c:
        keeps_local_data_and_names_the_command(c)


@test
def local_objects_of_replicated_tables_survive(_):
    local = ("index public.mine_keep", "policy mine_policy on public.kept",
             "index public.mine_item in database shop")

    def count_local():
        return c.value(3, "SELECT count(*) FROM (SELECT relname FROM pg_class UNION ALL"
                       " SELECT tgname FROM pg_trigger UNION ALL SELECT polname FROM pg_policy) o"
                       " WHERE relname LIKE 'mine%'", consistency="local")

    with cluster(nodes=3, scope="server") as c:
        c.execute(1, "CREATE DATABASE shop")
        c.execute(1, "CREATE TABLE item (k int PRIMARY KEY)", database="shop")
        make(c, "CREATE TABLE m (id int PRIMARY KEY, w text)", "INSERT INTO m VALUES (1, '7')")
        stuck.alone(c, 3, "CREATE INDEX mine_item ON item (k)", database="shop")
        stuck.alone(c, 3, "CREATE INDEX mine_ix ON m (lower(w))",
                    "CREATE INDEX mine_keep ON kept (k)",
                    "CREATE TRIGGER mine_tg BEFORE UPDATE ON kept FOR EACH ROW"
                    " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
                    "CREATE POLICY mine_policy ON kept USING (true)")
        miss(c, "ALTER TABLE m ALTER w TYPE int USING w::int * (60 * 60)")
        c.start(3)
        wait_status(c, "conflicts with this node's local objects", "lower(integer)", "DROP INDEX")
        stuck.alone(c, 3, "DROP INDEX mine_ix")
        wait_repaired(c)
        equal(c.value(3, "SELECT w FROM m"), "25200")
        equal(c.log(3).count(REQUEST), 0)

        miss(c, CASES["script"][1])
        c.start(3)
        wait_status(c, "runs code that fails", "trigger mine_tg", "discard_own => true")
        stuck.alone(c, 3, "DROP TRIGGER mine_tg ON kept")
        c.restart(3)
        names = ", ".join(local)
        wait_status(c, "runs code that fails", "renamed them: %s." % names, "nodedb.rebuild()")
        equal(count_local(), "2")
        c.execute(3, "SELECT nodedb.rebuild()", consistency="local")
        wait_repaired(c)
        equal(count_local(), "0")
        equal(c.log(3).count("the copy lacks these objects of this node: %s\n" % names), 1)


@test
def an_outdated_library_gets_no_copy(_):
    def keeps_retrying(node, *texts):
        """The applier retries every second, so 25 attempts outlast the delay before a copy."""
        def retries():
            return float(c.value(node, "SELECT value FROM nodedb.metrics"
                                 " WHERE name = 'nodedb_apply_retries_total'", consistency="local"))
        wait_status(c, *texts)
        before = retries()
        poll("more attempts", lambda: retries() > before + 25, SECONDS)
        equal(c.log(node).count(REQUEST), 0)

    with cluster(nodes=3) as c:
        c.script.write_text("SELECT abs(1)")
        miss(c, "CREATE EXTENSION nodedb_picky")
        c.script.write_text("SELECT abs(1); CREATE FUNCTION absent() RETURNS int LANGUAGE c"
                            " AS '$libdir/plpgsql'")
        c.start(3)
        keeps_retrying(3, "Install the package", "half of the nodes")
        c.script.write_text("SELECT abs(1)")
        wait_repaired(c)


main()

#!/usr/bin/env python3
"""Replicated types have the same OID on every node, and status() reports those that do not."""
import subprocess

from harness import equal, fails, long_test, main, needs, poll, same_everywhere, setup, test
from cluster import BIN, as_postgres, run
from scenario import Session, local, stop_applier, stopped

setup(nodes=3, conf=["nodedb.schema_wait = 60000"])

ASSIGNED = range(0x40000000, 0x80000000)
TYPES = "SELECT typname, oid FROM pg_type WHERE typnamespace = $1::regnamespace ORDER BY 1"


def same_oids(c, schema, count):
    """The schema has `count` types, whose OIDs the cluster has assigned."""
    wanted = c.execute(1, TYPES, schema)
    equal(len(wanted), count, "types in %s" % wanted)
    equal([name for name, oid in wanted if int(oid) not in ASSIGNED], [], "ordinary OIDs")
    for i in c:
        equal(c.execute(i, TYPES, schema), wanted, "node %d" % i)


def oid_of(c, node, name):
    return int(c.value(node, "SELECT $1::regtype::oid", name))


def psql(c, node, command, data=None):
    return subprocess.run([BIN + "/psql", "-Xq", c.dsn(node), "-c", command], input=data,
                          stdout=subprocess.PIPE, check=True, timeout=120).stdout


def report_again(c):
    """A lease worker runs its periodic tasks when it starts."""
    for i in c:
        c.execute(i, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                     " WHERE backend_type = 'nodedb leases'")


def differing(c):
    return c.execute(1, "SELECT type_name, count(*) FROM nodedb.type_oid_differences GROUP BY 1")


@test
def every_kind_of_type_has_one_oid(c):
    commands = [
        "CREATE SCHEMA kinds CREATE TABLE in_schema (id serial) CREATE VIEW seen AS SELECT 1",
        "CREATE TYPE mood AS ENUM ('sad', 'glad')",
        "CREATE TYPE pair AS (a int, b mood)",
        "CREATE DOMAIN positive AS int CHECK (VALUE > 0)",
        "CREATE TYPE span AS RANGE (subtype = float8)",
        "CREATE TABLE plain (id serial PRIMARY KEY, body text UNIQUE)",
        "CREATE TABLE IF NOT EXISTS plain (id int)",
        "CREATE TABLE copied AS SELECT string_agg(md5(i::text), '') FROM generate_series(1, 300) i",
        "SELECT 1 AS one INTO selected",
        "CREATE TABLE parted (id int PRIMARY KEY, t text) PARTITION BY HASH (id)",
        "CREATE TABLE part PARTITION OF parted FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
        "CREATE MATERIALIZED VIEW stored AS TABLE plain",
        "CREATE OR REPLACE VIEW seen AS SELECT 1, 2 AS two",
        "CREATE FUNCTION base_in(cstring) RETURNS base STRICT LANGUAGE internal AS 'int4in';"
        "CREATE FUNCTION base_out(base) RETURNS cstring STRICT LANGUAGE internal AS 'int4out'",
        "CREATE TYPE base (input = base_in, output = base_out, like = int)",
        "CREATE TYPE shell",
        "CREATE EXTENSION hstore",
    ]
    for n, command in enumerate(commands):
        c.execute(n % 3 + 1, "SET search_path = kinds; " + command)
    same_oids(c, "kinds", 33)
    # Binary upgrade mode would suppress these if it stayed on.
    for i in c:
        equal(c.value(i, "SELECT count(*) FROM pg_class WHERE relnamespace = 'kinds'::regnamespace"
                         " AND reltoastrelid <> 0"), "4", "TOAST tables")


@test
def binary_values_from_one_node_are_valid_on_another(c):
    c.execute(1, "CREATE TYPE color AS ENUM ('red', 'blue'); CREATE TYPE dot AS (c color[]);"
                 "CREATE TABLE picture (colors color[], dots dot[])")
    data = psql(c, 1, "COPY (SELECT '{red}'::color[], ARRAY[ROW('{blue}')::dot]) TO STDOUT BINARY")
    for i in (2, 3):
        psql(c, i, "COPY picture FROM STDIN BINARY", data)
    equal(c.execute(1, "TABLE picture"), [("{red}", '{"({blue})"}')] * 2)


@test
def shards_have_equal_row_types(c):
    c.execute(1, "CREATE SCHEMA sharded CREATE TABLE t (id int PRIMARY KEY)")
    c.execute(2, "CALL nodedb.shard_table('sharded.t', 'id', '{1, 1}')")
    same_oids(c, "sharded", 6)


@test
def a_rollback_changes_nothing_and_its_oids_are_not_reused(c):
    c.execute(1, "CREATE SCHEMA undone")
    with Session(c, 2, "SET search_path = undone") as session:
        session.execute("BEGIN; CREATE TYPE gone AS RANGE (subtype = int)")
        gone = session.value("SELECT 'gone'::regtype::oid")
        session.execute("ROLLBACK; BEGIN; CREATE TABLE before (); SAVEPOINT s")
        fails("42704", session.execute, "CREATE DOMAIN broken AS missing")
        session.execute("ROLLBACK TO s; CREATE TEMP TABLE scratch (t text PRIMARY KEY)")
        equal(int(session.value("SELECT 'scratch'::regtype::oid")) in ASSIGNED, False)
        session.execute("CREATE TABLE after (); COMMIT")
    same_oids(c, "undone", 4)
    equal(c.execute(1, "SELECT typname FROM pg_type WHERE oid = $1", gone), [])


@test
def commands_of_event_triggers_have_their_own_oids(c):
    c.execute(1, """
        CREATE SCHEMA nested;
        CREATE FUNCTION nested.before_domain() RETURNS event_trigger LANGUAGE plpgsql AS $$
        BEGIN
            CREATE TEMP TABLE scratch (t text PRIMARY KEY);
            CREATE TABLE nested.by_trigger (t text PRIMARY KEY);
            BEGIN
                CREATE TABLE nested.by_trigger ();
            EXCEPTION WHEN duplicate_table THEN
            END;
        END $$;
        CREATE EVENT TRIGGER before_domain ON ddl_command_start WHEN TAG IN ('CREATE DOMAIN')
            EXECUTE FUNCTION nested.before_domain()""")
    try:
        c.execute(2, "CREATE DOMAIN nested.outermost AS int")
    finally:
        c.execute(1, "DROP EVENT TRIGGER before_domain")
    same_oids(c, "nested", 4)


@test
def user_code_cannot_call_the_functions_of_pg_upgrade(c):
    c.execute(1, "CREATE FUNCTION folded() RETURNS int IMMUTABLE LANGUAGE plpgsql AS"
                 " 'BEGIN PERFORM binary_upgrade_set_next_pg_type_oid(20000); RETURN 1; END'")
    fails("55P02", c.execute, 1, "CREATE TABLE planned AS SELECT folded()")


def interrupt_replay(c, schema, interrupt):
    """Interrupt the applier of node 3 after it has run some commands, so that it repeats them."""
    stop_applier(c, 3, "apply-commit")
    c.execute(1, "SET nodedb.schema_wait = 0; CREATE SCHEMA %s; SET search_path = %s;"
                 "CREATE COLLATION own FROM \"C\"; CREATE TYPE e AS ENUM ('a');"
                 "CREATE TYPE r AS RANGE (subtype = text, collation = own);"
                 "CREATE TABLE t (v r PRIMARY KEY, w e);"
                 "INSERT INTO t VALUES ('[a,b]', 'a'), ('[a,c]', 'a')" % (schema, schema))
    pid = stopped(c, 3, "apply-commit")
    with c.connect(3, consistency="local") as connection:
        connection.execute("ALTER SYSTEM RESET nodedb.stop_at")
        connection.execute("SELECT pg_reload_conf()")
    interrupt(pid)
    c.wait_caught_up()
    same_oids(c, schema, 8)
    same_everywhere(c, schema + ".t")


@test
def an_applier_that_repeats_a_command_gets_the_same_oids(c):
    interrupt_replay(c, "canceled", lambda pid: local(c, 3, "SELECT pg_cancel_backend($1)", pid))


@test
def a_node_that_crashes_during_a_command_gets_the_same_oids(c):
    def crash(_):
        local(c, 3, "CHECKPOINT")  # the uncommitted catalog rows survive
        c.kill(3)
        c.start(3)
        c.wait_ready()
    interrupt_replay(c, "crashed", crash)


@test
def the_origin_gets_the_same_oids_after_its_backend_is_terminated(c):
    with Session(c, 2, "SET nodedb.stop_at = 'granted'") as session:
        session.start("CREATE SCHEMA orphaned CREATE TABLE t (id int)")
        local(c, 2, "SELECT pg_terminate_backend($1)", stopped(c, 2, "granted", session.pid))
        session.end()
    c.wait_caught_up()
    same_oids(c, "orphaned", 2)


@test
def a_replica_whose_oid_is_taken_uses_another_and_status_reports_it(c):
    c.execute(1, "CREATE SCHEMA taken CREATE TABLE first ()")
    equal(differing(c), [])
    equal(c.value(1, "SELECT count(*) FROM nodedb.node_type_oids"), "0")
    wanted = oid_of(c, 1, "taken.first[]") + 1
    # Move the counter of node 3 to the OID that node 1 chooses next, and use that OID there.
    c.stop(3)
    run(BIN + "/pg_resetwal", "--next-oid", str(wanted), c.servers[3].data, **as_postgres())
    c.start(3)
    c.wait_ready()
    c.execute(3, "SET nodedb.replicate_ddl = off; CREATE TYPE obstacle AS ENUM ()")
    c.execute(1, "CREATE TYPE taken.second AS ENUM ('a'); CREATE TABLE taken.t (v taken.second[])")
    equal([oid_of(c, i, "taken.second") == wanted for i in c], [True, True, False])
    c.execute(3, "INSERT INTO taken.t VALUES ('{a}')")
    same_everywhere(c, "taken.t")
    c.execute(3, "SET nodedb.replicate_ddl = off; DROP TYPE obstacle")

    report_again(c)
    poll("the report of node 3", lambda: c.execute(
        1, "SELECT 1 FROM nodedb.node_type_oids WHERE type_name = 'second'"))
    report_again(c)
    poll("the reports of all nodes", lambda: ("second", "3") in differing(c))
    for i in c:
        status = c.value(i, "SELECT nodedb.status()")
        if "OIDs differ between nodes: taken.second" not in status or "rebuild()" not in status:
            raise AssertionError(status)


@test
def a_node_that_joins_later_gets_the_same_oids(c):
    c.execute(2, "CREATE SCHEMA early CREATE TABLE t (id int)")
    late = c.add()
    same_oids(c, "early", 2)
    c.execute(late, "CREATE TYPE early.e AS ENUM ()")
    same_oids(c, "early", 4)


@needs(a_replica_whose_oid_is_taken_uses_another_and_status_reports_it)
@long_test
def a_rebuild_removes_the_differences(c):
    equal(differing(c) != [], True, "an earlier test leaves differences")
    with c.connect(3, consistency="local") as connection:
        connection.execute("SELECT nodedb.rebuild(discard_own => true)")
    poll("the report of the rebuilt node", lambda: differing(c) == [], 180)
    c.wait_ready()
    same_oids(c, "taken", 6)
    equal("OIDs differ" in c.value(3, "SELECT nodedb.status()"), False)


main()

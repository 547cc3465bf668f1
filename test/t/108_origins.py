#!/usr/bin/env python3
"""Replication origins belong to the cluster, and their progress commits with the rows."""
import contextlib

from harness import Cluster, Error, equal, fails, fixture, long_test, main, poll, setup, test
from pq import Connection
from scenario import rebuild_from_copy
import plain
import replicas

setup(nodes=3, init_options="data_groups => 3")

STATUS = "SELECT external_id, remote_lsn FROM pg_replication_origin_status ORDER BY 1"
CATALOG = "SELECT roname FROM pg_replication_origin ORDER BY 1"
UNLOCK = "SELECT pg_advisory_unlock_all()"
# Each item is a new session on the next node. "~" stands for "pg_replication_origin_".
SESSIONS = [
    ["SELECT ~oid('a')", "SELECT ~progress('a', true)", "SELECT ~session_setup('a')",
     "SELECT ~drop('a')", "SELECT ~advance('a', '0/1')", "SELECT ~create('pg_a')"],
    ["SELECT ~create('a') > 0", "BEGIN", "SELECT ~create('b') > 0", "ROLLBACK"],
    [CATALOG, "SELECT ~create('a')", "SELECT ~oid('a') > 0, ~oid('b'), ~progress('a', true)"],
    ["SELECT ~advance('a', '0/20')"],
    ["SELECT ~advance('a', '0/10')"],
    [STATUS, "SELECT ~session_setup('a')", "SELECT ~session_progress(true)", "SELECT ~drop('a')",
     "SELECT ~advance('a', '0/11')", "SELECT ~session_setup('a')",
     "BEGIN", "SELECT ~xact_setup('0/30', now())", "INSERT INTO t VALUES (1)", "COMMIT",
     "SELECT ~xact_setup('0/40', now())", "SELECT ~session_progress(true)",
     "SELECT txid_current() > 0", "SELECT ~session_progress(true)",
     "SELECT ~xact_setup('0/35', now())", "INSERT INTO t VALUES (2)", STATUS,
     "SELECT ~xact_setup('0/50', now())", "SELECT ~session_reset()", "INSERT INTO t VALUES (3)",
     "SELECT ~session_progress(true)"],
    ["BEGIN READ ONLY", "SELECT ~progress('a', false)", STATUS, "COMMIT"],
    ["SELECT ~drop('a')"],
    [CATALOG, STATUS, "SELECT ~create('a') > 0"],
    ["SELECT ~progress('a', true)", "SELECT ~drop('a')", "TABLE t ORDER BY 1"],
]


def run(connection, statement):
    try:
        return connection.execute(statement.replace("~", "pg_replication_origin_"))
    except Error as error:
        return error.sqlstate


@contextlib.contextmanager
def applier(c, node, origin, then="SELECT"):
    with c.connect(node) as connection:
        connection.execute("SELECT pg_replication_origin_session_setup($1)", origin)
        connection.execute(then)
        yield connection


def apply(connection, lsn, statement):
    connection.execute("BEGIN; SELECT pg_replication_origin_xact_setup('%s', now()); %s; COMMIT"
                       % (lsn, statement))


def progress(c, node, origin):
    return c.value(node, "SELECT pg_replication_origin_progress($1, true)", origin)


def create(c, origin):
    c.execute(1, "SELECT pg_replication_origin_create($1)", origin)


@test
def the_functions_answer_as_on_one_server(c):
    with plain.server(c) as server:
        with Connection(server.dsn()) as oracle:
            oracle.execute("CREATE TABLE t (id int PRIMARY KEY)")
        c.execute(1, "CREATE TABLE t (id int PRIMARY KEY)")
        for i, statements in enumerate(SESSIONS):
            with c.connect(i % 3 + 1) as ours, Connection(server.dsn()) as oracle:
                for statement in statements:
                    equal(run(ours, statement), run(oracle, statement), statement)


@fixture
def table(c):
    c.execute(1, "CREATE TABLE events (id int)")


@test
def an_origin_has_one_session(c):
    create(c, "one")
    with applier(c, 1, "one") as first:
        for call in ("session_setup('one')", "advance('one', '0/1')", "drop('one')"):
            fails("55006", c.execute, 2, "SELECT pg_replication_origin_" + call)
        first.execute("SELECT pg_replication_origin_session_reset()")
        c.execute(2, "SELECT pg_replication_origin_session_setup('one')")


@test
def serializable_sessions_of_two_origins_do_not_conflict(c):
    for origin in ("left", "right"):
        create(c, origin)
    c.execute(1, "ANALYZE nodedb.replication_origins")
    with applier(c, 1, "left") as left, applier(c, 2, "right") as right:
        for session in (left, right):
            session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO events VALUES (30);"
                            " SELECT pg_replication_origin_xact_setup('0/30', now())")
        for session in (left, right):
            session.execute("COMMIT")


@test
def only_one_session_continues_if_the_lock_is_lost(c):
    create(c, "two")
    with applier(c, 1, "two", UNLOCK) as first, applier(c, 2, "two", UNLOCK) as second:
        apply(first, "0/10", "INSERT INTO events VALUES (10)")
        fails("55006", apply, second, "0/10", "INSERT INTO events VALUES (10)")
        equal(second.value("SELECT pg_replication_origin_session_progress(true)"), "0/10")
        apply(second, "0/11", "INSERT INTO events VALUES (11)")
        c.execute(3, "SELECT pg_replication_origin_drop('two')")
        fails("55006", apply, second, "0/12", "INSERT INTO events VALUES (12)")
    equal(c.value(3, "SELECT sum(id) FROM events WHERE id < 20"), "21")


@test
def a_drop_frees_the_origins_place_on_every_node(c):
    for i in range(int(c.value(1, "SHOW max_replication_slots")) + 1):
        create(c, "used")
        with applier(c, 1, "used", "SELECT pg_replication_origin_session_reset()"):
            c.execute(2, "SELECT pg_replication_origin_drop('used')")
        create(c, "takes the ID %d" % i)
    c.execute(3, "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin"
                 " WHERE roname ~ '^takes'")


@test
def the_catalog_is_current_on_every_node(c):
    query = "SELECT count(*) FROM pg_replication_origin WHERE roname = 'new'"
    with c.connect(1) as writer, c.connect(2) as reader:
        for call, count in (("create", "1"), ("drop", "0")) * 20:
            writer.execute("SELECT pg_replication_origin_%s('new')" % call)
            equal(reader.value(query), count)


@test
def the_functions_take_a_current_snapshot(c):
    create(c, "strict")
    with c.connect(1) as writer, c.connect(2) as session:
        session.execute("SET default_transaction_isolation = 'repeatable read'")
        for call in ("oid('strict')", "session_setup('strict')", "session_progress(true)",
                     "progress('strict', true)", "session_reset()", "advance('strict', '0/1')",
                     "drop('strict')", "create('strict')") * 5:
            writer.execute("INSERT INTO events VALUES (40)")
            session.execute("SELECT pg_replication_origin_" + call)
            writer.execute("INSERT INTO events VALUES (40)")
            session.execute(STATUS)


@test
def progress_survives_a_crash(c):
    create(c, "crash")
    with applier(c, 2, "crash") as connection:
        apply(connection, "0/20", "INSERT INTO events VALUES (20)")
        c.kill(2)
    equal(progress(c, 3, "crash"), "0/20")
    c.start(2)
    c.wait_ready()
    equal(progress(c, 2, "crash"), "0/20")


@test
def local_tables_need_a_local_origin(c):
    create(c, "shared")
    c.execute(1, "SET nodedb.replicate_ddl = off; CREATE TABLE mine (id int) USING heap;"
                 " SELECT pg_replication_origin_create('mine')")
    with applier(c, 1, "shared") as connection:
        fails("0A000", apply, connection, "0/10", "INSERT INTO mine VALUES (1)")
    with applier(c, 1, "mine") as connection:
        apply(connection, "0/10", "INSERT INTO mine VALUES (1)")
    equal([progress(c, 1, "shared"), progress(c, 1, "mine")], [None, "0/10"])
    fails("42704", progress, c, 2, "mine")
    c.execute(1, "SET nodedb.scope = database; SELECT pg_replication_origin_create('old')")
    fails("42704", progress, c, 2, "old")
    c.execute(1, "SET nodedb.replicate_ddl = off; DROP TABLE mine;"
                 " SELECT pg_replication_origin_drop('mine')")


@test
def changes_of_remote_tables_advance_an_origin(c):
    c.execute(1, "CREATE TABLE far (id int); SELECT nodedb.place_table('far', 2)")
    replicas.set_factor(c, 2)
    create(c, "far")
    with applier(c, replicas.node_without(c, 2), "far") as connection:
        apply(connection, "0/10", "INSERT INTO far VALUES (1)")
        apply(connection, "0/11", "UPDATE far SET id = 2")
    equal([progress(c, i, "far") for i in c], ["0/11"] * 3)
    equal(c.execute(3, """
        SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0;
        SET min_parallel_table_scan_size = 0; SET enable_indexonlyscan = off;
        SELECT remote_lsn, (SELECT count(*) > 0 FROM pg_attribute)
        FROM pg_replication_origin_status WHERE external_id = 'far'"""), [("0/11", "t")])


@long_test
def origins_survive_a_copy_and_leaving(_):
    with Cluster(3, scope="server") as c:
        for origin in ("idle", "kept"):
            create(c, origin)
            c.execute(2, "SELECT pg_replication_origin_advance($1, '0/10')", origin)
        rebuild_from_copy(c, 2)
        equal(c.execute(2, CATALOG), [("idle",), ("kept",)])
        for i in (2, 3):
            poll("the removal", lambda: c.execute(1, "SELECT nodedb.decommission_node($1)", i))
            c.stop(i)
        with applier(c, 1, "kept") as connection:
            apply(connection, "0/11", "SELECT txid_current()")
            c.execute(1, "SELECT nodedb.leave_cluster()")
            apply(connection, "0/12", "SELECT txid_current()")
        equal(c.execute(1, STATUS), [("idle", "0/10"), ("kept", "0/12")])
        equal(c.value(1, "SELECT pg_replication_origin_oid('idle')"), "1")


main()

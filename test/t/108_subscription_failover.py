#!/usr/bin/env python3
"""A subscription belongs to the cluster: any node manages it, one runs it, and another takes over
without losing or repeating a transaction. The tables have no key that would hide a repetition."""
import contextlib
import os
import tempfile
import threading

from harness import Cluster, equal, fails, long_test, main, poll, setup, test
import plain
from pq import Connection
from scenario import at_event, rebuild_from_copy
from takeover import FAULTS, failed, measure, runner

setup(nodes=3)
QUICK = ["wal_retrieve_retry_interval = 300ms"]
WORK = "subscription s"
CONTENT = "SELECT count(*), sum(n), sum(v) FROM t"
CATALOGS = """SELECT to_jsonb(s) - '{oid, subdbid, subowner}'::text[], subowner::regrole,
    obj_description(oid, 'pg_subscription'), ARRAY(SELECT srrelid::regclass::text
    FROM pg_subscription_rel WHERE srsubid = oid ORDER BY 1) FROM pg_subscription s"""


class Publisher:
    """Nodes reach it through a Unix socket, so a partitioned node stays connected."""

    def __init__(self, server, sockets):
        self.server = server
        self.create = ("CREATE SUBSCRIPTION s CONNECTION 'host=%s port=%d dbname=postgres"
                       " user=postgres' PUBLICATION p " % (sockets, server.port))

    def execute(self, sql):
        with Connection(self.server.dsn(), 60) as session:
            return session.execute(sql)

    def write(self):
        return self.execute("UPDATE t SET v = v + 1 WHERE n = (SELECT max(n) FROM t);"
                            "INSERT INTO t SELECT max(n) + 1, 0 FROM t RETURNING n")[0][0]

    def reaches(self, c, node, database=None):
        last = self.write()
        poll("a new row", lambda: c.execute(node, "SELECT 1 FROM t WHERE n = $1", last,
                                            database=database))

    def equals(self, c, *nodes, database=None):
        for i in nodes or c:
            self.reaches(c, i, database)
            equal(c.execute(i, CONTENT, database=database), self.execute(CONTENT))

    def has_slots(self, *names):
        poll("the slots %s" % (names,), lambda: self.execute(
            "SELECT slot_name FROM pg_replication_slots") == [(name,) for name in names])

    @contextlib.contextmanager
    def writing(self):
        ended = threading.Event()

        def write():
            while not ended.wait(0.1):
                self.write()
        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


@contextlib.contextmanager
def publisher(c, database=None):
    with tempfile.TemporaryDirectory() as sockets:
        os.chmod(sockets, 0o777)
        with plain.server(c, ["wal_level = logical", "logical_decoding_work_mem = 64kB",
                              "unix_socket_directories = '%s'" % sockets]) as server:
            source = Publisher(server, sockets)
            source.execute("CREATE TABLE t AS SELECT n, 0 v FROM generate_series(1, 100) n;"
                           "ALTER TABLE t REPLICA IDENTITY FULL; CREATE PUBLICATION p FOR TABLE t")
            c.execute(1, "DROP TABLE IF EXISTS t; CREATE TABLE t (n int, v int)", database=database)
            yield source


def await_state(c, node, state="r", database=None):
    poll("state " + state, lambda: c.execute(
        node, "SELECT DISTINCT srsubstate FROM pg_subscription_rel", database=database)
        == [(state,)])


def drop(c, source):
    c.execute(next(i for i in c if i != runner(c, WORK)), "DROP SUBSCRIPTION s")
    source.has_slots()
    for i in c:
        for table in ("pg_subscription", "pg_subscription_rel", "nodedb.runners",
                      "nodedb.subscription_streams"):
            equal(c.execute(i, "TABLE " + table), [], table)


def fails_over(c, source, faults):
    c.execute(1, source.create)
    await_state(c, 2)
    with source.writing():
        for fault in faults:
            measure(c, WORK, fault, lambda node: source.reaches(c, node))
    source.equals(c)
    drop(c, source)


@test
def any_node_manages_a_subscription(c):
    with publisher(c) as source:
        odd = '"it\'s.""odd"""'
        c.execute(1, "CREATE ROLE keeper SUPERUSER LOGIN; CREATE TABLE %s (n int)" % odd)
        source.execute("CREATE TABLE {0} AS SELECT 7 n; CREATE PUBLICATION q FOR TABLE {0}"
                       .format(odd))
        for step, command in enumerate((
                source.create + "WITH (enabled = false)", "ALTER SUBSCRIPTION s RENAME TO " + odd,
                "COMMENT ON SUBSCRIPTION %s IS 'a ''note'''" % odd,
                "ALTER SUBSCRIPTION %s RENAME TO s" % odd, "ALTER SUBSCRIPTION s OWNER TO keeper",
                "ALTER SUBSCRIPTION s SET (binary = true)", "ALTER SUBSCRIPTION s ENABLE",
                "ALTER SUBSCRIPTION s ADD PUBLICATION q",
                "BEGIN; ALTER SUBSCRIPTION s DISABLE; ROLLBACK")):
            c.execute(step % 3 + 1, command)
            for i in c:
                equal(c.execute(i, CATALOGS), c.execute(step % 3 + 1, CATALOGS), command)
        await_state(c, 3)
        equal(c.execute(3, "TABLE " + odd), [("7",)])
        source.equals(c)
        equal([c.value(i, "SELECT count(received_lsn) FROM pg_stat_subscription") for i in c],
              [str(int(i == runner(c, WORK))) for i in c])
        fails("42710", c.execute, 2, source.create)
        fails("2BP01", c.execute, 3, "DROP ROLE keeper")
        drop(c, source)
        c.execute(3, "DROP ROLE keeper")


@long_test
def two_phase_is_refused(c):
    with publisher(c) as source:
        fails("0A000", c.execute, 1, source.create + "WITH (two_phase)")
        source.has_slots()
        c.execute(1, source.create + "WITH (two_phase, connect = false)")
        fails("0A000", c.execute, 2, "ALTER SUBSCRIPTION s ENABLE")
        c.execute(2, "ALTER SUBSCRIPTION s SET (slot_name = NONE); DROP SUBSCRIPTION s")


@long_test
def a_drop_on_another_node_ends_the_copy(c):
    with publisher(c) as source:
        source.execute("ALTER TABLE t ADD wide text DEFAULT repeat('x', 200000)")
        c.execute(1, """ALTER TABLE t ADD wide text; CREATE FUNCTION slow() RETURNS trigger
            LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1); RETURN new; END';
            CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION slow();
            ALTER TABLE t ENABLE ALWAYS TRIGGER slow""")
        c.execute(1, source.create)
        poll("the copy", lambda: c.execute(
            1, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        drop(c, source)
        c.execute(1, "SET lock_timeout = '20s'; TRUNCATE t")


@long_test
def a_large_transaction_is_streamed(c):
    with publisher(c) as source:
        mode = "parallel" if int(c.value(1, "SHOW server_version_num")) >= 160000 else "on"
        c.execute(1, source.create + "WITH (streaming = %s)" % mode)
        await_state(c, 1)
        rows = "INSERT INTO t SELECT -n, 1 FROM generate_series(1, 3000) n"
        with Connection(source.server.dsn(), 60) as session:
            for end, is_killed in (("ROLLBACK", False), ("COMMIT", False), ("COMMIT", True)):
                session.execute("BEGIN; {0}; SAVEPOINT a; {0}".format(rows))
                source.reaches(c, 2)
                with failed(c, runner(c, WORK), "kill") if is_killed else contextlib.nullcontext():
                    session.execute("ROLLBACK TO a; " + end)
                    source.equals(c, *c.running())
        drop(c, source)


@test
def a_stalled_runner_is_replaced(c):
    with publisher(c) as source:
        fails_over(c, source, ["stall"])


@long_test
def a_restored_subscription_leaves_the_slot_alone(c):
    """A restored cluster has another ID."""
    with publisher(c) as source:
        c.execute(1, source.create + "WITH (enabled = false)")
        c.execute(1, "UPDATE nodedb.subscriptions SET cluster = 1; DELETE FROM nodedb.runner_terms")
        c.execute(1, "ALTER SUBSCRIPTION s ENABLE")
        poll("the detachment", lambda: c.execute(
            max(c), "SELECT subenabled, subslotname FROM pg_subscription") == [("f", None)])
        c.execute(1, "DROP SUBSCRIPTION s")
        source.has_slots("s")


@long_test
def every_fault_is_survived(_):
    with Cluster(3, netns=True) as c, publisher(c) as source:
        fails_over(c, source, FAULTS + ("partition",))


@long_test
def a_replication_factor(_):
    with Cluster(4, factor=3) as c, publisher(c) as source:
        c.execute(1, "SELECT nodedb.create_distributed_table('t', 'n', shards => 4)")
        fails_over(c, source, ["kill", "drain"])


@long_test
def the_initial_copy_is_taken_over(_):
    """A trigger holds the copy before its commit, and a stop event after it."""
    with Cluster(3, conf=QUICK) as c:
        for state, fault in (("d", "kill"), ("d", "drain"), ("f", "kill"), ("f", "stall")):
            with publisher(c) as source:
                hold_copy(c, state)
                with source.writing():
                    c.execute(1, source.create)
                    poll("the copy", lambda: at_event(c, 1, "table-synchronized") or c.execute(
                        1, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
                    await_state(c, 2, state)
                    with failed(c, 1, fault) as other:
                        await_state(c, other)
                    c.execute(1, "SELECT nodedb.continue_from('table-synchronized')")
                source.equals(c)
                source.has_slots("s")
                drop(c, source)


def hold_copy(c, state):
    if state == "f":
        c.servers[1].configure("nodedb.stop_at = 'table-synchronized'")
        c.execute(1, "SELECT pg_reload_conf()")
        return
    c.execute(1, """CREATE OR REPLACE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS
        $$BEGIN PERFORM pg_sleep(600) WHERE current_setting('port') = '%d'; RETURN new; END$$;
        CREATE TRIGGER hold BEFORE INSERT ON t FOR EACH ROW WHEN (new.n = 50)
        EXECUTE FUNCTION hold(); ALTER TABLE t ENABLE ALWAYS TRIGGER hold""" % c.servers[1].port)


@long_test
def errors_and_positions_are_handled_on_any_node(_):
    conf = QUICK + ["default_transaction_isolation = serializable"]
    with Cluster(3, conf=conf) as c, publisher(c) as source:
        c.execute(1, source.create + "WITH (disable_on_error)")
        await_state(c, 1)
        c.execute(1, "ALTER TABLE t ADD CHECK (n > 0)")
        for skips in (True, False):
            source.execute("INSERT INTO t VALUES (-1, 0)")
            end = source.execute("SELECT pg_current_wal_insert_lsn()")[0][0]
            source.execute("DELETE FROM t WHERE n < 0")
            poll("the error", lambda: c.value(3, "SELECT subenabled FROM pg_subscription") == "f")
            if skips:
                c.execute(2, "ALTER SUBSCRIPTION s SKIP (lsn = '%s')"
                          % c.log(1).rsplit("finished at ", 1)[1].split()[0])
            else:
                c.execute(2, "SELECT pg_replication_origin_advance('pg_' || oid, $1)"
                             " FROM pg_subscription", end)
            c.execute(3, "ALTER SUBSCRIPTION s ENABLE")
            source.equals(c)
            equal(c.value(2, "SELECT subskiplsn FROM pg_subscription"), "0/0")
        source.execute("INSERT INTO t SELECT n, 0 FROM generate_series(1000, 150000) n")
        source.equals(c, 2)
        source.execute("CREATE TABLE large AS TABLE t; ALTER PUBLICATION p ADD TABLE large")
        c.execute(2, "CREATE TABLE large (n int, v int) USING heap")
        fails("0A000", c.execute, 2, "ALTER SUBSCRIPTION s REFRESH PUBLICATION")
        c.execute(2, "DROP TABLE large")
        c.execute(2, "CREATE TABLE large (n int, v int)")
        c.execute(2, "ALTER SUBSCRIPTION s REFRESH PUBLICATION")
        await_state(c, 3)
        equal(c.execute(3, "SELECT count(*) FROM large"), source.execute("SELECT count(*) FROM t"))
        drop(c, source)


@long_test
def adoption_copies_and_leaving(_):
    with Cluster(3, conf=QUICK, initialize=False) as c:
        c.execute(1, "CREATE DATABASE shop")
        with publisher(c, "shop") as source:
            c.execute(1, source.create, database="shop")
            await_state(c, 1, database="shop")
            with source.writing():
                c.init_cluster()
                c.join(2)
                c.join(3)
                c.wait_ready()
                rebuild_from_copy(c, 1)
                for i in (1, 3):
                    poll("the removal", lambda: c.execute(
                        2, "SELECT nodedb.decommission_node($1)", i))
                    source.reaches(c, 2, "shop")
                c.execute(3, "SELECT nodedb.leave_cluster()", consistency="local")
                equal(c.execute(3, "SELECT subenabled, subslotname FROM pg_subscription"),
                      [("f", None)])
                c.execute(2, "SELECT nodedb.leave_cluster()")
            source.equals(c, 2, database="shop")


@long_test
def an_older_subscription_stays_local_until_it_is_shared(_):
    with Cluster(3, version="0.6", scope="database", conf=QUICK) as c, publisher(c) as source:
        c.execute(1, source.create)
        c.execute(3, source.create + "WITH (connect = false, slot_name = other)")
        await_state(c, 1)
        with source.writing():
            c.execute(1, "ALTER EXTENSION nodedb UPDATE")
            source.reaches(c, 2)
            equal(c.execute(2, CATALOGS), [])
            c.execute(1, "SELECT nodedb.share_subscription('s')")
            measure(c, WORK, "kill", lambda node: source.reaches(c, node))
        source.equals(c)
        equal(c.execute(3, "SELECT left(subname, 6) FROM pg_subscription ORDER BY 1"),
              [("local_",), ("s",)])


if __name__ == "__main__":
    main()

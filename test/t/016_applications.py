#!/usr/bin/env python3
"""Features that applications and administrators use in addition to plain statements work as in
PostgreSQL: maintenance concurrently with writes, foreign tables and large objects."""
import contextlib
import itertools
import os
import re
import signal
import subprocess
import time
from typing import Iterator
from unittest import mock

from harness import (Cluster, equal, fails, fixture, long_test, main, needs, poll, same_everywhere,
                     setup, test)
from cluster import BIN
from pq import Connection
from scenario import (SKIP_LOCKS, Session, local, overtake, release, stop_applier, stopped,
                      wait_until_blocked)
from stuck import alone
from workers import stop_when_idle
from unprepared import unprepared
import untidy

setup(nodes=3, conf=["max_prepared_transactions = 1"])

APPLIER_WAITS = """SELECT 1 FROM pg_stat_activity
    WHERE backend_type = 'nodedb applier' AND wait_event_type = 'Lock'"""


@fixture
def gated_index(c: Cluster) -> None:
    """A session named "held" cannot build the index of keep.stock while `gate` is locked."""
    c.execute(1, "SET nodedb.replicate_ddl = off; CREATE VIEW gate AS SELECT")
    c.execute(1, """CREATE FUNCTION pass(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
            IF current_setting('application_name') = 'held' THEN PERFORM FROM public.gate; END IF;
            RETURN $1; END $$;
        CREATE SCHEMA keep;
        CREATE TABLE keep.shelf (id int PRIMARY KEY, k int, note text);
        CREATE TABLE keep.goods (id int PRIMARY KEY, k int) PARTITION BY RANGE (id);
        CREATE TABLE keep.stock PARTITION OF keep.goods DEFAULT;
        CREATE INDEX ON keep.stock (pass(id));
        INSERT INTO keep.shelf VALUES (1, 0);
        INSERT INTO keep.stock VALUES (1, 0);
        ALTER TABLE keep.shelf CLUSTER ON shelf_pkey;
        ALTER TABLE keep.stock CLUSTER ON stock_pkey""")
    c.wait_caught_up()


@contextlib.contextmanager
def held_at_gate(c: Cluster, command: str, *settings: str) -> Iterator[Session]:
    with Session(c, 1, "SET application_name = held", *settings) as session:
        with Session(c, 1, "BEGIN; LOCK TABLE gate") as gate:
            session.start(command)
            poll(command + " at the gate", lambda: local(
                c, 1, "SELECT 1 FROM pg_locks WHERE relation = 'gate'::regclass AND NOT granted"),
                interval=0.02)
            yield session
            gate.execute("ROLLBACK")
        session.end()


def check_that_only_writers_wait(c: Cluster, *commands: str) -> None:
    for command in commands:
        with Session(c, 2) as writer:
            with held_at_gate(c, command) as session:
                wait_until_blocked(c, writer.start("UPDATE keep.stock SET k = k + 1"), session)
                c.execute(3, "UPDATE keep.shelf SET k = k + 1")
                c.execute(1, "UPDATE keep.shelf SET k = k + 1")
                equal(c.value(3, "SELECT count(*) FROM keep.stock"), "1")
            equal((session.outcome, writer.end()), ("ok", "ok"), command)
    same_everywhere(c, "keep.stock", "keep.shelf")


@test
def maintenance_delays_only_the_writers_of_its_table(c: Cluster) -> None:
    check_that_only_writers_wait(
        c, "REINDEX TABLE keep.stock", "REINDEX SCHEMA keep", "CLUSTER",
        "VACUUM (FULL, ANALYZE) keep.shelf, keep.goods", "DO 'BEGIN CLUSTER keep.stock; END'")


@long_test
def maintenance_of_a_database_locks_one_table_at_a_time(c: Cluster) -> None:
    files = """SELECT pg_relation_filenode(oid) FROM pg_class
        WHERE relname IN ('shelf_pkey', 'stock_pkey') OR relname = 'pg_proc_oid_index'
            AND current_setting('server_version_num')::int < 160000"""
    for command in ("REINDEX DATABASE " + c.database, "VACUUM FULL"):
        before = set(c.execute(1, files))
        check_that_only_writers_wait(c, command)
        equal(before & set(c.execute(1, files)), set(), command)
    check_that_only_writers_wait(c, "REINDEX TABLE keep.goods", "VACUUM FULL keep.stock",
                                 "CLUSTER keep.goods USING goods_pkey")


@test
def maintenance_follows_privileges_and_options(c: Cluster) -> None:
    file = "SELECT pg_relation_filenode('keep.shelf_pkey')"
    c.execute(1, "CREATE ROLE keeper; GRANT USAGE ON SCHEMA keep TO keeper")
    with Session(c, 2, "BEGIN; UPDATE keep.shelf SET k = 0") as writer, c.connect(1) as one:
        before = one.value(file)
        one.execute("VACUUM (FULL, SKIP_LOCKED) keep.shelf")
        equal("lock not available" in one.notices[-1], True)
        one.execute("SET lock_timeout = 50")
        fails("55P03", one.execute, "VACUUM FULL keep.shelf")
        fails("55P03", one.execute, "ALTER TABLE keep.shelf SET TABLESPACE pg_default")
        fails("55P03", one.execute, "REINDEX TABLE " + one.value(
            "SELECT reltoastrelid::regclass FROM pg_class WHERE relname = 'shelf'"))
        one.execute("RESET lock_timeout; SET ROLE keeper")
        one.execute("VACUUM FULL keep.shelf")
        equal("skipping" in one.notices[-1], True)
        for command in ("REINDEX TABLE keep.shelf", "REINDEX SCHEMA keep", "CLUSTER keep.shelf"):
            fails("42501", one.execute, command)
        writer.execute("COMMIT")
        equal(one.value(file), before)
        c.execute(1, "ALTER SCHEMA keep OWNER TO keeper")
        one.execute("REINDEX SCHEMA keep")
        equal((one.value(file) != before, one.value("SELECT current_user")), (True, "keeper"))


@test
def a_canceled_vacuum_releases_its_table(c: Cluster) -> None:
    with held_at_gate(c, "VACUUM FULL keep.stock") as session:
        c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
        equal(session.end(), "57014")
        c.execute(2, "UPDATE keep.stock SET k = k + 1")
        c.execute(1, "UPDATE keep.stock SET k = k + 1")


@test
def maintenance_without_a_cluster_lock_blocks_the_applier_for_a_limited_time(c: Cluster) -> None:
    with held_at_gate(c, "VACUUM FULL keep.stock", SKIP_LOCKS) as session:
        c.execute(2, "UPDATE keep.stock SET k = k + 1")
        poll("an applier that waits", lambda: local(c, 1, APPLIER_WAITS))
    equal(session.outcome, "ok")
    with held_at_gate(c, "REINDEX TABLE keep.stock", SKIP_LOCKS,
                      "SET nodedb.maintenance_wait = 50") as session:
        c.execute(2, "UPDATE keep.stock SET k = k + 1")
        equal((session.end(), "nodedb.maintenance_wait" in str(session.error)), ("57014", True))


@contextlib.contextmanager
def rebuilding(c: Cluster, table: str, command: str, *settings: str) -> Iterator[Session]:
    """The command is queued behind a reader, so it blocks the table as if it were slow."""
    queued = f"SELECT 1 FROM pg_locks WHERE relation = '{table}'::regclass AND NOT granted"
    with Session(c, 1, *settings) as session:
        with Session(c, 1, f"BEGIN; LOCK TABLE {table} IN ROW EXCLUSIVE MODE") as holder:
            session.start(command)
            poll(command + " to wait", lambda: holder.value(queued), interval=0.02)
            yield session
            holder.execute("ROLLBACK")
        session.end()


@test
def maintenance_of_a_table_that_commits_need_gives_way(c: Cluster) -> None:
    file = "SELECT pg_relation_filenode('nodedb.ledger')"
    before = c.value(1, file)
    with Session(c, 1, "SET statement_timeout = '4s'") as user:
        with rebuilding(c, "nodedb.ledger", "VACUUM FULL nodedb.ledger") as session:
            user.execute("UPDATE keep.shelf SET k = 80")
        equal((session.outcome, c.value(1, file) != before), ("ok", True))
        with rebuilding(c, "nodedb.ledger", "VACUUM FULL nodedb.ledger",
                        "SET nodedb.maintenance_wait = 400") as session:
            user.execute("UPDATE keep.shelf SET k = 81")
            equal(session.end(), "ok")
            equal("could not rebuild" in session.connection.notices[-1], True)


@long_test
def maintenance_of_catalogs_gives_way(c: Cluster) -> None:
    """A schema change of another node needs the catalog, and does not wait for it."""
    change = "CREATE SCHEMA brief; CREATE VIEW brief.v AS SELECT; DROP SCHEMA brief CASCADE"
    file = "SELECT pg_relation_filenode('pg_depend_depender_index')"
    for command in ("REINDEX SYSTEM " + c.database, "REINDEX SCHEMA pg_catalog", "VACUUM FULL",
                    "REINDEX TABLE pg_depend", "CLUSTER pg_depend USING pg_depend_depender_index"):
        before = c.value(1, file)
        with rebuilding(c, "pg_depend", command) as session:
            c.execute(2, "SET LOCAL statement_timeout = '4s'; " + change)
        equal((session.outcome, c.value(1, file) != before), ("ok", True), command)
    with rebuilding(c, "pg_depend", "BEGIN; REINDEX TABLE pg_depend") as session:
        c.execute(2, change)
        equal(session.end(), "55006")


@long_test
def vacuum_truncates_a_large_table_in_steps(c: Cluster) -> None:
    with Session(c, 1, "SET nodedb.replicate_ddl = off") as session:
        session.execute("""CREATE UNLOGGED TABLE drained (note char(900)) USING heap
            WITH (fillfactor = 10, autovacuum_enabled = off);
            INSERT INTO drained SELECT 'x' FROM generate_series(1, 100000); DELETE FROM drained""")
        session.execute("VACUUM VERBOSE drained")
        equal(sum(": truncated " in notice for notice in session.connection.notices) > 1, True)
        equal(session.value("SELECT pg_relation_size('drained')"), "0")
        session.execute("DROP TABLE drained")


@test
def node_whose_commits_are_held_up_is_not_ready(c: Cluster) -> None:
    reason = "SELECT reason FROM nodedb.ready()"
    with held_at_gate(c, "VACUUM FULL keep.stock", SKIP_LOCKS,
                      "SET nodedb.maintenance_wait = -1"):
        c.execute(2, "UPDATE keep.stock SET k = k + 1")
        poll("node 1 to be behind", lambda: local(c, 1, reason) == "behind")
        equal(local(c, 2, reason), None)
    poll("node 1 to be ready", lambda: local(c, 1, reason) is None)


@long_test
def node_that_replays_a_long_entry_is_not_ready(c: Cluster) -> None:
    reason = "SELECT reason FROM nodedb.ready()"
    c.execute(1, """CREATE FUNCTION slow(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
            IF current_setting('port') = '%d' THEN PERFORM pg_sleep(4); END IF; RETURN $1; END $$;
        CREATE TABLE replayed AS SELECT 1 AS id""" % c.servers[3].port)
    with unprepared(c, 1):
        c.execute(1, "SET nodedb.schema_wait = 0; CREATE INDEX ON replayed (slow(id))")
        poll("node 3 to be behind", lambda: local(c, 3, reason) == "behind", 3)
    equal((local(c, 1, reason), local(c, 2, reason)), (None, None))
    poll("node 3 to be ready", lambda: local(c, 3, reason) is None)
    c.execute(1, "DROP TABLE replayed")


@test
def maintenance_of_large_objects_delays_only_their_writers(c: Cluster) -> None:
    """The command waits for a local reader of the catalog, which may still become a writer."""
    file = "SELECT pg_relation_filenode('pg_largeobject_loid_pn_index')"
    number = c.value(2, "SELECT lo_from_bytea(0, 'a')")
    c.wait_caught_up()
    for command in ("VACUUM FULL pg_largeobject", "REINDEX SYSTEM " + c.database):
        before = c.value(1, file)
        with Session(c, 2) as writer, Session(c, 1) as reader, Session(c, 1) as session:
            writer.execute(f"BEGIN; SELECT lo_put({number}, 0, 'b')")
            reader.execute(f"BEGIN; SELECT FROM keep.shelf; SELECT lo_get({number})")
            wait_until_blocked(c, session.start(command), writer)
            writer.execute("COMMIT")
            reader.execute(f"SELECT lo_put({number}, 1, 'c'); COMMIT")
            equal(session.end(), "ok", command)
        equal(c.value(1, file) != before, True, command)
    for i in c:
        equal(c.value(i, f"SELECT encode(lo_get({number}), 'escape')"), "bc")
    c.execute(3, f"SELECT lo_unlink({number})")


@test
def on_commit_actions_precede_the_proposal(c: Cluster) -> None:
    size = "SELECT pg_relation_size(oid) FROM pg_class WHERE relname = 'emptied'"
    with Session(c, 1) as session:
        session.execute("CREATE TEMP TABLE emptied (id int PRIMARY KEY) ON COMMIT DELETE ROWS")
        session.execute("""BEGIN; INSERT INTO emptied VALUES (1); UPDATE keep.shelf SET k = 70;
            CREATE TEMP TABLE gone (id serial PRIMARY KEY) ON COMMIT DROP;
            INSERT INTO gone DEFAULT VALUES; COMMIT""")
        equal((session.value(size), session.value("SELECT to_regclass('gone')")), ("0", None))
        # PostgreSQL refuses this foreign key only when it empties the table.
        fails("0A000", session.execute, """BEGIN; UPDATE keep.shelf SET k = 71;
            CREATE TEMP TABLE child (id int REFERENCES emptied); COMMIT""")
    for i in c:
        equal(c.value(i, "SELECT k FROM keep.shelf"), "70")


@long_test
def maintenance_on_a_drained_node_delays_no_writer(c: Cluster) -> None:
    c.execute(2, "SELECT nodedb.drain_node(1)")
    try:
        with (mock.patch.dict(os.environ, PGOPTIONS="-c nodedb.read_consistency=local"),
              held_at_gate(c, "VACUUM FULL keep.stock", "SET nodedb.maintenance_wait = -1") as one):
            c.execute(2, "UPDATE keep.stock SET k = k + 1")
            poll("an applier that waits", lambda: local(c, 1, APPLIER_WAITS))
        equal(one.outcome, "ok")
    finally:
        c.execute(2, "SELECT nodedb.resume_node(1)")
    same_everywhere(c, "keep.stock")


@test
def nothing_waits_while_a_node_deletes_dropped_files(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE dropped (id int PRIMARY KEY)")
    stop_applier(c, 2, "before-unlink")
    c.execute(1, "DROP TABLE dropped")
    stop_applier(c, 2, "")
    poll("the bulk applier", lambda: local(c, 2, """SELECT 1 FROM nodedb.stop_events
        JOIN pg_stat_activity USING (pid) WHERE backend_type LIKE '%bulk%'"""))
    for node in (1, 2):
        c.execute(node, "UPDATE keep.shelf SET k = $1", node)
        equal(c.value(2, "SELECT k FROM keep.shelf"), str(node))
    equal(c.value(2, "SELECT to_regclass('dropped')"), None)
    release(c, 2, "before-unlink")


@test
def refresh_disturbs_no_reader_elsewhere(c: Cluster) -> None:
    """A block on another node reads the view before and behind the refresh, and it is whole."""
    c.execute(1, "CREATE TABLE sale (id int PRIMARY KEY, v int)")
    c.execute(1, "INSERT INTO sale SELECT g, g FROM generate_series(1, 100) g")
    c.execute(1, "CREATE MATERIALIZED VIEW report AS SELECT * FROM sale")
    c.execute(1, "CREATE UNIQUE INDEX ON report (id)")
    for level, how in itertools.product(("READ COMMITTED", "REPEATABLE READ"),
                                        ("CONCURRENTLY", "")):
        with c.connect(2) as two:
            two.execute("BEGIN ISOLATION LEVEL " + level)
            before = two.value("SELECT sum(v) FROM report")
            c.execute(1, "UPDATE sale SET v = v + 1 WHERE id < 3")
            if how:
                c.execute(1, "REFRESH MATERIALIZED VIEW CONCURRENTLY report")
            else:                                   # its lock would wait for the reader
                overtake(c, 1, "REFRESH MATERIALIZED VIEW report")
            c.wait_caught_up()
            after = c.value(1, "SELECT sum(v) FROM sale")
            equal(two.value("SELECT sum(v) FROM report"),
                  after if level == "READ COMMITTED" else before)
            two.execute("COMMIT")
            equal(two.value("SELECT sum(v) FROM report"), after)
    with c.connect(2) as two:
        two.execute("BEGIN")
        two.value("SELECT sum(v) FROM report")
        overtake(c, 1, "REFRESH MATERIALIZED VIEW report WITH NO DATA")
        fails("55000", two.execute, "SELECT sum(v) FROM report")
    c.execute(1, "REFRESH MATERIALIZED VIEW report")
    with Session(c, 1) as refresh, Session(c, 2) as reader:
        equal(reader.value("BEGIN; SELECT sum(v) FROM report"), after)
        refresh.start("REFRESH MATERIALIZED VIEW report")
        wait_until_blocked(c, refresh, reader)
        reader.execute("COMMIT")
        equal(refresh.end(), "ok")


@fixture
def table_kept(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE kept (id int)")


@test
def what_one_node_alone_has_is_durable(c: Cluster) -> None:
    """Node-local changes are durable in a transaction that also writes replicated rows.

    The WAL writer is paused, so only the committing backend can flush the WAL.
    """
    c.execute(1, """SET default_table_access_method = heap; SET nodedb.replicate_ddl = off;
        CREATE TABLE diary (a int) PARTITION BY LIST (a); CREATE SEQUENCE here_no;
        CREATE TABLE diary1 PARTITION OF diary FOR VALUES IN (1);
        CREATE FUNCTION write_diary() RETURNS void LANGUAGE sql AS 'INSERT INTO diary1 VALUES (1)'
        """)
    writer = int(c.value(1, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"))
    stop_when_idle(writer)
    try:
        with c.connect(1) as one:
            for own in ("INSERT INTO diary VALUES (1)", "SELECT nextval('here_no')",
                        "SELECT setval('here_no', 7)", "SELECT write_diary()"):
                one.execute("BEGIN; INSERT INTO kept VALUES (1)")
                one.execute(own)
                end = one.value("SELECT pg_current_wal_insert_lsn()")
                one.execute("COMMIT")
                equal(one.value("SELECT pg_current_wal_flush_lsn() >= $1::pg_lsn", end), "t", own)
    finally:
        os.kill(writer, signal.SIGCONT)
    c.execute(1, "SET nodedb.replicate_ddl = off; DROP TABLE diary; DROP SEQUENCE here_no;"
                 " DROP FUNCTION write_diary")
    same_everywhere(c, "kept")


@test
def wal_writer_is_woken_for_a_flush_not_for_a_commit(c: Cluster) -> None:
    """Commits do not wait for it: what they wrote is flushed in a moment all the same."""
    writer = int(c.value(1, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"))

    def woken() -> int:
        with open("/proc/%d/status" % writer) as status:
            return int(re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", status.read(), re.M)[0])

    before, began = woken(), time.monotonic()
    with c.connect(1) as one:
        for _ in range(300):
            one.execute("INSERT INTO kept VALUES (2)")
        end = one.value("SELECT pg_current_wal_insert_lsn()")
        one.execute("INSERT INTO kept VALUES (3)")
    seconds, times = time.monotonic() - began, woken() - before
    # five flushes a second, each of which sleeps for the disk a few times
    assert times < 20 + 30 * seconds, "woken %d times by 301 commits in %.1f s" % (times, seconds)
    poll("the flush", lambda: c.value(
        1, "SELECT pg_current_wal_flush_lsn() > $1::pg_lsn", end) == "t", 4)


@contextlib.contextmanager
def lost_standby(c: Cluster) -> Iterator[None]:
    """A synchronous one, of node 1: what is written there alone waits for it."""
    def change(sql: str, now: str) -> None:
        c.execute(1, "ALTER SYSTEM " + sql)
        c.execute(1, "SELECT pg_reload_conf()")
        poll("the setting", lambda: c.value(1, "SHOW synchronous_standby_names") == now)

    change("SET synchronous_standby_names = 'gone'", "gone")
    try:
        yield
    finally:
        change("RESET synchronous_standby_names", "")


WAITS = "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND $2 IN (wait_event, wait_event_type)"


@fixture
def table_told(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE told (id int)")


@test
def notifications_hold_up_nobody_else(c: Cluster) -> None:
    """The server's lock for them is kept by a session of a node-local database."""
    with Connection(c.dsn(1, untidy.DATABASE)) as other, c.connect(1) as one:
        with lost_standby(c):
            other.send("CREATE TABLE written (a int); NOTIFY a")
            poll("the lock", lambda: c.value(1, WAITS, other.pid, "SyncRep"))
            one.send("INSERT INTO told VALUES (1); NOTIFY b")
            poll("who waits for it", lambda: c.value(1, WAITS, one.pid, "Lock"))
            c.execute(1, "INSERT INTO told VALUES (2)")
            c.execute(2, "INSERT INTO told VALUES (3)")
            equal(c.value(1, "SELECT count(*) FROM told"), "2")
        other.result()
        one.result()
    same_everywhere(c, "told")


@test
def those_who_notify_wait_for_their_verdicts_together(c: Cluster) -> None:
    """PostgreSQL's lock alone would let in one after the other."""
    c.execute(1, "CREATE TABLE news (id int)")
    with Session(c, 1) as one, Session(c, 1) as two:
        for session in (one, two):
            session.execute("SET nodedb.stop_at = 'before-propose'")
            session.execute("BEGIN; INSERT INTO news VALUES (1); NOTIFY news")
        for session in (one, two):
            session.start("COMMIT")
            stopped(c, 1, "before-propose", session.pid)
        release(c, 1, "before-propose")
        equal([one.end(), two.end()], ["ok", "ok"])
    same_everywhere(c, "news")


@test
def who_waits_for_a_standby_is_not_cancelled(c: Cluster) -> None:
    """PostgreSQL would answer COMMIT. Nor can a prepared transaction be: the log names both."""
    def status() -> str:
        return c.value(1, "SELECT nodedb.status()")

    c.execute(1, "CREATE SCHEMA room")
    c.execute(1, "CREATE TABLE own (a int) USING heap")
    with c.connect(1) as one:
        with lost_standby(c):
            one.send("BEGIN; SELECT count(*) FROM told; INSERT INTO own VALUES (1); COMMIT")
            poll("the standby is waited for", lambda: c.value(1, WAITS, one.pid, "SyncRep"))
            overtake(c, 2, "ALTER TABLE told ADD COLUMN more int")
            poll("word in the log", lambda: "waits for a synchronous standby" in c.log(1))
            equal(c.value(1, WAITS, one.pid, "SyncRep"), "1")
            poll("word in the status", lambda: "synchronous standby" in status())
        one.result()
        equal(one.notices, [])
        one.execute("BEGIN; CREATE TABLE room.own (a int) USING heap; PREPARE TRANSACTION 'left'")
        with unprepared(c, 2):      # otherwise COMMIT waits for the lock, as on one server
            c.execute(2, "DROP SCHEMA room")
        poll("word in the log", lambda: "prepared transaction" in c.log(1))
        poll("word in the status", lambda: "prepared transaction" in status())
        one.execute("COMMIT PREPARED 'left'")
        c.wait_caught_up()
        one.execute("DROP TABLE own, room.own; SET nodedb.replicate_ddl = off; DROP SCHEMA room")


@test
def large_transactions_use_temporary_tablespaces(c: Cluster) -> None:
    with c.connect(1) as one:
        one.execute("SET allow_in_place_tablespaces = on")
        one.execute("CREATE TABLESPACE roomy LOCATION ''")
        one.execute("SET temp_tablespaces = roomy; SET nodedb.writeset_memory = 64")
        one.execute("BEGIN; SAVEPOINT s")
        one.execute("INSERT INTO told SELECT g FROM generate_series(1, 20000) g; RELEASE s")
        files = "SELECT count(*) FROM pg_tablespace t, pg_ls_tmpdir(t.oid) WHERE spcname = 'roomy'"
        equal(one.value(files), "1")
        one.execute("COMMIT")
        equal(one.value(files), "0")
        equal(one.notices, [])
        one.execute("RESET temp_tablespaces")
        one.execute("DROP TABLESPACE roomy")
    same_everywhere(c, "told")


@test
def the_ledger_stays_small(c: Cluster) -> None:
    """A worker prunes it when it starts, and each minute."""
    for i in range(20):
        c.execute(1, "INSERT INTO told VALUES ($1)", i)
    c.wait_caught_up()
    c.execute(2, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                 " WHERE backend_type = 'nodedb leases'")
    poll("few rows", lambda: int(c.value(2, "SELECT count(*) FROM nodedb.ledger")) < 10)


@test
def foreign_server_commits_only_what_the_cluster_does(c: Cluster) -> None:
    """Another database of node 1's own server; a transaction that loses leaves nothing there."""
    c.execute(1, "CREATE EXTENSION postgres_fdw")
    alone(c, 1, "CREATE DATABASE other")
    dsn = c.dsn(1).replace("dbname=nodedb", "dbname=other")
    with Connection(dsn) as other:
        other.execute("CREATE TABLE bill (id int)")
        port = other.value("SHOW port")
        host = other.value("SELECT host(inet_server_addr())")
        for sql in (
            "CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw "
            f"OPTIONS (host '{host}', port '{port}', dbname 'other')",
            "CREATE USER MAPPING FOR CURRENT_USER SERVER other OPTIONS (user 'postgres')",
            "CREATE FOREIGN TABLE bill (id int) SERVER other",
        ):
            c.execute(1, sql)
        c.execute(1, "CREATE TABLE paid (id int PRIMARY KEY, n int)")
        c.execute(1, "INSERT INTO paid VALUES (1, 0), (2, 0)")
        c.wait_caught_up()
        applier = int(c.value(1, "SELECT pid FROM pg_stat_activity WHERE backend_type = "
                                 "'nodedb applier' AND datname = current_database()"))
        for writes in (["INSERT INTO bill VALUES (1)", "UPDATE paid SET n = n + 1 WHERE id = 1"],
                       ["UPDATE paid SET n = n + 1 WHERE id = 1", "INSERT INTO bill VALUES (1)"],
                       ["WITH b AS (INSERT INTO bill VALUES (1)) "
                        "UPDATE paid SET n = n + 1 WHERE id = 1"]):
            # a new session: the wrapper's callbacks are not there yet
            with c.connect(1) as one:
                one.execute("SET nodedb.read_consistency = local")
                one.execute(SKIP_LOCKS)
                stop_when_idle(applier)    # it would end the transaction earlier
                try:
                    c.execute(2, "UPDATE paid SET n = n + 10 WHERE id = 1")
                    one.execute("BEGIN")
                    for sql in writes:
                        one.execute(sql)
                    one.send("COMMIT")
                finally:
                    os.kill(applier, signal.SIGCONT)
                fails("40001", one.result)
                c.wait_caught_up()
                equal(other.value("SELECT count(*) FROM bill"), "0", "lost, but committed there")
                one.execute("BEGIN")
                for sql in writes:
                    one.execute(sql)
                one.execute("COMMIT")
                equal(other.value("SELECT count(*) FROM bill"), "1")
                one.execute("DELETE FROM bill")
                one.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
                for sql in writes:
                    one.execute(sql)
                fails("0A000", one.execute, "COMMIT")
                equal(other.value("SELECT count(*) FROM bill"), "0")
    equal(c.value(1, "SELECT n FROM paid WHERE id = 1"), "33")
    same_everywhere(c, "paid")


def large_objects(c: Cluster) -> list:
    """Of all nodes: they must be alike."""
    c.wait_caught_up()
    here = [c.execute(i, """SELECT o.oid, md5(lo_get(o.oid)), lomowner::regrole, lomacl,
                                   obj_description(o.oid, 'pg_largeobject')
                            FROM pg_largeobject_metadata o ORDER BY o.oid""") for i in c]
    equal(here[1:], here[:-1], "large objects of the nodes")
    equal(c.value(1, "SELECT count(*) FROM nodedb.large_objects"), str(len(here[0])))
    return here[0]


@test
def large_objects_are_on_all_nodes(c: Cluster) -> None:
    """Every function that changes one, every command, and what is undone."""
    with open(os.path.join(c.servers[1].dir, "letter"), "w", encoding="utf-8") as file:
        file.write("from a file")
    for sql in ("CREATE ROLE clerk", "CREATE ROLE boss", "CREATE TABLE letter (body oid)",
                "INSERT INTO letter VALUES (lo_from_bytea(0, 'Dear all'))",
                f"INSERT INTO letter VALUES (lo_import('{file.name}'))",
                f"SELECT lo_import('{file.name}', 4000000)", "SELECT lo_create(4000001)",
                "SELECT lo_put(4000001, 5000, 'behind a hole')",
                "GRANT SELECT, UPDATE ON LARGE OBJECT 4000000, 4000001 TO clerk",
                "ALTER LARGE OBJECT 4000001 OWNER TO boss",
                "COMMENT ON LARGE OBJECT 4000000 IS 'what it is'",
                "SELECT lo_creat(-1)", "SELECT lo_create(4000002)", "SELECT lo_unlink(4000002)",
                "SELECT lowrite(lo_open(lo_create(4000004), 131072), 'in one go')",
                "SELECT lo_unlink(lo_create(0)), lo_put(lo_create(4000005), 0, 'x')",
                "SELECT lo_unlink(4000005), lo_create(4000005), lo_unlink(4000005)"):
        c.execute(1, sql)
    equal(len(large_objects(c)), 6)
    equal(c.value(2, "SELECT lo_get(4000004)"), "\\x" + b"in one go".hex())
    equal(c.execute(2, "SELECT convert_from(lo_get(body), 'UTF8') FROM letter ORDER BY 1"),
          [("Dear all",), ("from a file",)])
    with c.connect(3) as three:
        three.execute("BEGIN")
        fd = three.value("SELECT lo_open(4000000, x'60000'::int)")
        three.execute(f"SELECT lowrite({fd}, 'FROM')")
        three.execute("SAVEPOINT s")
        three.execute(f"SELECT lowrite({fd}, ' undone'), lo_unlink(4000001)")
        three.execute("ROLLBACK TO s")
        three.execute(f"SELECT lo_lseek({fd}, 0, 2), lowrite({fd}, '!!'), "
                      f"lo_truncate64({fd}, 12), lo_truncate(lo_open(4000001, 131072), 5003)")
        three.execute("COMMIT")
        three.execute("BEGIN; SELECT lo_unlink(4000000); ROLLBACK")
    large_objects(c)
    equal(c.value(1, "SELECT lo_get(4000000)"), "\\x" + b"FROM a file!".hex())
    equal(c.value(2, "SELECT lo_get(4000001, 5000, 100)"), "\\x" + b"beh".hex())
    # of this node alone, as the user wished
    c.execute(2, "SET nodedb.replicate_ddl = off; SELECT lo_create(4000003)")
    c.execute(2, "SELECT lo_put(4000003, 0, 'local')")
    equal(c.value(1, "SELECT count(*) FROM pg_largeobject_metadata WHERE oid = 4000003"), "0")
    c.execute(2, "SELECT lo_unlink(4000003)")


@needs(large_objects_are_on_all_nodes)
@test
def large_objects_conflict_like_rows(c: Cluster) -> None:
    """The second change waits, or fails if its lock is lost. New objects never conflict."""
    c.execute(1, "SELECT lo_from_bytea(4000010, 'zero')")
    c.wait_caught_up()
    for change in ("lo_put(4000010, 2, 'x')", "lo_unlink(4000010)",
                   "lo_truncate(lo_open(4000010, 131072), 1)"):
        with c.connect(1) as one:
            one.execute("BEGIN")
            one.execute("SELECT " + change)
            overtake(c, 2, "SELECT lo_put(4000010, 0, 'two')")
            fails("40001", one.execute, "COMMIT")
        equal(c.value(1, "SELECT lo_get(4000010)"), "\\x" + b"twoo".hex())
    with Session(c, 1) as first, Session(c, 2) as second:
        first.execute("BEGIN; SELECT lo_put(4000010, 0, 'a')")
        second.start("SELECT lo_put(4000010, 1, 'b')")
        wait_until_blocked(c, second, first)
        first.execute("COMMIT")
        equal(second.end(), "ok")
    equal(c.value(3, "SELECT lo_get(4000010)"), "\\x" + b"aboo".hex())
    sessions = [c.connect(i) for i in c]
    for session in sessions:
        session.execute("BEGIN; SELECT lo_creat(0) FROM generate_series(1, 20)")
    for session in sessions:
        session.execute("COMMIT")
        session.close()
    equal(len(large_objects(c)) > 60, True)


@needs(large_objects_are_on_all_nodes)
@test
def clients_use_the_fast_path(c: Cluster) -> None:
    """psql's \\lo_ commands, vacuumlo and pg_dump call libpq's functions."""
    blob = os.path.join(c.servers[1].dir, "blob")
    with open(blob, "wb") as file:
        file.write(os.urandom(300_000))

    def client(program: str, *arguments: str) -> str:
        return subprocess.run([os.path.join(BIN, program), *arguments], check=True, text=True,
                              stdout=subprocess.PIPE).stdout

    with c.connect(1) as one:       # 957: lo_creat()
        equal(c.value(2, f"SELECT lo_unlink({one.call(957, 0)})"), "1")
    for i in (1, 2):
        told = client("psql", "-X", c.dsn(i), "-c", f"\\lo_import '{blob}' 'a blob'")
        c.wait_caught_up()
        number = told.split()[-1]
        client("psql", "-X", c.dsn(3), "-c", f"\\lo_export {number} '{blob}.out'")
        with open(blob, "rb") as file, open(blob + ".out", "rb") as out:
            equal(out.read(), file.read())
        client("psql", "-X", c.dsn(3), "-c", f"\\lo_unlink {number}")
    before = large_objects(c)
    with subprocess.Popen([os.path.join(BIN, "pg_dump"), "-Fc", "-n", "public", "-b", "-f",
                           blob + ".dump", c.dsn(2)]) as dump:
        equal(dump.wait(), 0)
    for number, *_ in before:
        c.execute(3, "SELECT lo_unlink($1::oid)", number)
    equal(large_objects(c), [])
    listed = client("pg_restore", "-l", blob + ".dump").splitlines()
    with open(blob + ".list", "w", encoding="utf-8") as file:
        file.write("\n".join(line for line in listed if "BLOB" in line or "LARGE OBJECT" in line))
    client("pg_restore", "-d", c.dsn(1), "-L", blob + ".list", blob + ".dump")
    equal(large_objects(c), before)


main()

#!/usr/bin/env python3
"""Functions that run outside the executor see earlier commits, and cause no needless 40001."""
import concurrent.futures
import os
import socket
import struct

from harness import equal, fails, fixture, main, poll, setup, test
from scenario import SECONDS, Session, local, make, release, stopped
from workers import paused

setup(nodes=3)

LO_OPEN, LOREAD, LOWRITE, LO_LSEEK, LO_CREAT = 952, 954, 955, 956, 957
READ, WRITE, SEEK_END = 0x40000, 0x20000, 2


@fixture
def objects(c):
    make(c, "CREATE TABLE t AS SELECT 1 AS v; CREATE TABLE other ()",
         "CREATE FUNCTION content(oid) RETURNS text LANGUAGE plpgsql"
         " AS $$BEGIN RETURN encode(lo_get($1), 'escape'); END$$",
         "CREATE FUNCTION first() RETURNS int STABLE LANGUAGE plpgsql AS"
         " 'DECLARE r record; BEGIN FOR r IN TABLE t LOOP RETURN r.v; END LOOP; END'",
         "CREATE FUNCTION labeled() RETURNS int IMMUTABLE LANGUAGE plpgsql AS"
         " 'DECLARE r record; BEGIN FOR r IN SELECT first() LOOP END LOOP; RETURN 1; END'",
         # Like the functions of PostGIS, this one is IMMUTABLE and compiled, and runs a query.
         "CREATE FUNCTION compiled(text, bool, bool, text) RETURNS xml IMMUTABLE STRICT"
         " LANGUAGE internal AS 'query_to_xml'")


def call(session, function, *arguments):
    return session.call_binary(function, *(
        value if isinstance(value, bytes) else struct.pack("!i", value) for value in arguments))


def while_behind(c, change, action, level="READ COMMITTED"):
    """Run action(session) in a transaction on a node that has not applied the change yet."""
    with c.connect(2) as session, concurrent.futures.ThreadPoolExecutor() as pool:
        session.execute("BEGIN ISOLATION LEVEL " + level)
        with paused(c, 2, "applier"):
            c.execute(1, change)
            result = pool.submit(action, session)
            poll("a result or a wait", lambda: result.done() or local(
                c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1"
                " AND wait_event_type = 'Extension'", session.pid), SECONDS)
        value = result.result(SECONDS)
        session.execute("COMMIT")
        return value


@test
def a_large_object_is_read_after_its_latest_change(c):
    c.execute(1, "SELECT lo_create(1)")
    for level in "READ COMMITTED", "REPEATABLE READ":
        equal(while_behind(c, "SELECT lo_put(1, 0, 'a')",
                           lambda s: call(s, LOREAD, call(s, LO_OPEN, 1, READ), 9), level), b"a")
        equal(while_behind(c, "SELECT lo_put(1, 0, 'b')",
                           lambda s: s.value("SELECT content(1)"), level), "b")


@test
def an_append_to_a_large_object_overwrites_nothing(c):
    def append(session):
        descriptor = call(session, LO_OPEN, 2, WRITE)
        call(session, LO_LSEEK, descriptor, 0, SEEK_END)
        call(session, LOWRITE, descriptor, b"b")

    c.execute(1, "SELECT lo_create(2)")
    while_behind(c, "SELECT lo_put(2, 0, 'a')", append)
    equal([c.value(node, "SELECT content(2)") for node in c], ["ab"] * 3)


@test
def a_change_finds_the_latest_large_objects(c):
    for change, sql in (("lo_create(3)", "SELECT lo_put(3, 0, 'a')"),
                        ("lo_create(4)", "SELECT lo_unlink(4)"),
                        ("lo_create(5)", "GRANT SELECT ON LARGE OBJECT 5 TO public"),
                        ("lo_unlink(5)", "SELECT lo_from_bytea(5, 'b')")):
        while_behind(c, "SELECT " + change, lambda s, sql=sql: s.execute(sql))
    equal(c.value(3, "SELECT content(3) || content(5)"), "ab")
    fails("42704", c.execute, 3, "SELECT lo_put(4, 0, 'a')")


@test
def a_large_object_that_appears_during_a_write_is_not_node_local(c):
    with Session(c, 2, "SET nodedb.stop_at = 'object-missing'") as writer:
        writer.start("SELECT lo_put(6, 0, 'new')")
        stopped(c, 2, "object-missing")
        c.execute(1, "SELECT lo_from_bytea(6, 'old')")
        c.wait_caught_up()
        release(c, 2, "object-missing")
        equal(writer.end(), "ok")
    equal([c.value(node, "SELECT content(6)") for node in c], ["new"] * 3)


@test
def the_catalogs_show_the_latest_large_objects(c):
    for number, rows in (7, "pg_largeobject_metadata WHERE oid"), (8, "pg_largeobject WHERE loid"):
        query = f"SELECT count(*) FROM {rows} = {number}"
        equal(while_behind(c, f"SELECT lo_from_bytea({number}, 'a')",
                           lambda s, query=query: s.value(query)), "1")


@test
def serializable_writes_of_different_large_objects_do_not_conflict(c):
    c.execute(1, "SELECT lo_create(9)")
    with c.connect(2) as session:
        session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT lo_put(9, 0, 'a')")
        c.execute(1, "SELECT lo_create(10)")
        session.execute("COMMIT")
    equal(c.value(3, "SELECT content(9)"), "a")


@test
def a_large_object_has_the_same_owner_on_all_nodes(c):
    make(c, "CREATE ROLE uploader")
    for number, command in enumerate(("DROP OWNED BY uploader",
                                      "REASSIGN OWNED BY uploader TO postgres"), 11):
        with c.connect(2) as admin, Session(c, 1, "SET ROLE uploader") as user:
            admin.execute("BEGIN;" + command)
            user.start(f"SELECT lo_create({number})")
            poll("a result or a wait", lambda: not user.busy() or local(
                c, 1, "SELECT 1 FROM pg_locks WHERE NOT granted"), SECONDS)
            admin.execute("COMMIT")
            equal(user.end(), "ok")
        equal([c.execute(node, "SELECT lomowner::regrole FROM pg_largeobject_metadata"
                         " WHERE oid = $1", number) for node in c], [[("uploader",)]] * 3)
    with c.connect(1) as session:
        session.execute("BEGIN; SET ROLE uploader; SELECT lo_create(13)")
        c.execute(2, "ALTER ROLE uploader RENAME TO renamed")
        fails("40001", session.execute, "COMMIT")


@test
def setval_ends_the_cached_ranges_of_all_nodes(c):
    make(c, "CREATE SEQUENCE cached CACHE 10")
    c.execute(2, "SELECT nextval('cached')")
    with Session(c, 1, "SET nodedb.schema_wait = '10min'") as setter:
        with paused(c, 2, "applier"):
            setter.start("SELECT setval('cached', 5000)")
            poll("the change", lambda: c.execute(
                3, "SELECT 1 FROM nodedb.sequences WHERE last_value = 5000"), SECONDS)
            equal(c.value(1, "SELECT state FROM pg_stat_activity"
                          " WHERE query LIKE 'SELECT setval%'"), "active")
        equal(setter.end(), "ok")
    equal(c.value(2, "SELECT nextval('cached')"), "5001")


@test
def an_unrelated_commit_does_not_fail_the_first_read(c):
    def read_after(session, first):
        if first:
            session.execute(first)
        else:
            session.execute("SELECT $1::int", 1)  # leaves a portal
            call(session, LO_CREAT, WRITE)
        return session.value("TABLE t")

    unrelated = "INSERT INTO other DEFAULT VALUES"
    equal(while_behind(c, unrelated, lambda s: s.value("TABLE t"), "SERIALIZABLE; LOCK t"), "1")
    for first in ("SELECT txid_current()", "SELECT lo_create(0)", None, "SELECT 1; LOCK t",
                  "SELECT pg_logical_emit_message(true, 'outbox', 'sent')", "SELECT labeled()",
                  "SELECT schema_to_xmlschema('public', true, true, '')",
                  "SELECT compiled(q, true, true, '') FROM unnest('{TABLE t}'::text[]) q",
                  "SELECT FROM t WHERE v = first()"):
        equal(while_behind(c, unrelated,
                           lambda s, first=first: read_after(s, first), "SERIALIZABLE"), "1")


def open_portal(session, sql):
    """Fetch one row from a named portal, as JDBC does with a fetch size. libpq cannot do that."""
    messages = ((b"P", b"\0" + sql.encode() + bytes(3)), (b"B", b"kept" + bytes(8)),
                (b"E", b"kept\0" + struct.pack("!i", 1)), (b"S", b""))
    with socket.socket(fileno=os.dup(session.fileno())) as server:
        server.settimeout(SECONDS)
        server.sendall(b"".join(kind + struct.pack("!i", len(body) + 4) + body
                                for kind, body in messages))
        received = b""
        while not received[:-1].endswith(b"Z\0\0\0\5"):
            received += server.recv(4096)
    equal(received[-11:], b"s\0\0\0\4Z\0\0\0\5T", "a suspended portal in a transaction")


@test
def an_open_portal_does_not_fail_the_first_read(c):
    def read_after_portal(session):
        open_portal(session, "SELECT generate_series(1, 10)")
        return session.value("TABLE t")
    equal(while_behind(c, "INSERT INTO other DEFAULT VALUES", read_after_portal,
                       "REPEATABLE READ"), "1")


@test
def a_built_in_function_that_runs_a_query_can_come_first(c):
    make(c, "COMMENT ON TABLE t IS 'known'; CREATE VIEW shown AS SELECT 1 AS n")
    for level in "REPEATABLE READ", "SERIALIZABLE":
        for sql, expected in (("obj_description('t'::regclass, 'pg_class')", "known"),
                              ("pg_get_viewdef('shown')", " SELECT 1 AS n;")):
            equal(while_behind(c, "INSERT INTO other DEFAULT VALUES",
                               lambda s, sql=sql: s.value("SELECT " + sql), level), expected)


@test
def a_function_can_catch_an_error_after_its_first_read(c):
    """The read replaces a snapshot that the caller has pushed outside the subtransaction."""
    make(c, *(f"""CREATE FUNCTION {name}() RETURNS int {volatility} LANGUAGE plpgsql AS
        'DECLARE n int; BEGIN n := {read}; n := n / 0; EXCEPTION WHEN division_by_zero
         THEN RETURN n; END'""" for name, volatility, read in (
            ("caught", "STABLE", "(TABLE t)"), ("folded", "IMMUTABLE", "(TABLE t)"),
            ("of_object", "IMMUTABLE", "length(lo_get(20))"))),
         "SELECT lo_from_bytea(20, 'a')", "CREATE PROCEDURE echo(INOUT int) LANGUAGE plpgsql"
         " AS 'BEGIN $1 := $1; END'")
    for level in "READ COMMITTED", "REPEATABLE READ":
        for sql in ("SELECT count(*) FROM t WHERE v = caught()", "SELECT folded()",
                    "SELECT of_object()", "CALL echo(caught())"):
            equal(while_behind(c, "INSERT INTO other DEFAULT VALUES",
                               lambda s, sql=sql: s.value(sql), level), "1", sql)


@test
def a_loop_and_its_body_share_the_snapshot_of_a_stable_function(c):
    make(c, "CREATE TABLE counter AS SELECT 0 AS n",
         """CREATE FUNCTION drift() RETURNS int STABLE LANGUAGE plpgsql AS
            'DECLARE r record; BEGIN FOR r IN TABLE counter LOOP
             PERFORM pg_advisory_xact_lock_shared(1); RETURN (TABLE counter) - r.n;
             END LOOP; END'""")
    with c.connect(2) as reader, c.connect(2) as holder:
        for session in reader, holder:
            session.execute("SET nodedb.advisory_locks = local")
        holder.execute("SELECT pg_advisory_lock(1)")
        with paused(c, 2, "applier"):
            c.execute(1, "UPDATE counter SET n = 1")
            reader.send("DO 'BEGIN ASSERT drift() = 0; END'")
            poll("the read wait", lambda: local(
                c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1"
                " AND wait_event_type = 'Extension'", reader.pid), SECONDS)
        poll("the lock wait", lambda: holder.execute(
            "SELECT FROM pg_locks WHERE pid = $1 AND NOT granted", reader.pid), SECONDS)
        holder.execute("UPDATE counter SET n = 2")
        holder.execute("SELECT pg_advisory_unlock(1)")
        reader.result()


def after_a_missed_commit(c, change, sql):
    """The statement waits for advisory lock 1, and then continues on a node that is behind."""
    with c.connect(2) as reader, c.connect(2) as holder:
        for session in reader, holder:
            session.execute("SET nodedb.advisory_locks = local")
        holder.execute("SELECT pg_advisory_lock(1)")
        reader.send(sql)
        poll("the lock wait", lambda: holder.execute(
            "SELECT FROM pg_locks WHERE pid = $1 AND NOT granted", reader.pid), SECONDS)
        with paused(c, 2, "applier"):
            c.execute(1, change)
            holder.execute("SELECT pg_advisory_unlock(1)")
            poll("a result or a wait", lambda: not reader.waiting() or local(
                c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1"
                " AND wait_event_type = 'Extension'", reader.pid), SECONDS)
        return reader.result()


@test
def a_later_transaction_of_a_procedure_gets_a_new_snapshot(c):
    make(c, "CREATE TABLE latest AS SELECT 0 AS n; SELECT lo_create(22)",
         """CREATE FUNCTION latest() RETURNS int LANGUAGE plpgsql AS 'DECLARE r int; BEGIN
            FOR r IN TABLE latest LOOP RETURN r / 0; END LOOP;
            EXCEPTION WHEN division_by_zero THEN RETURN r; END'""")
    number = 0
    for level in "REPEATABLE READ", "SERIALIZABLE":
        for read in ("FOR v IN TABLE latest LOOP END LOOP", "v := latest()",
                     "FOR v IN SELECT 1 LOOP v := (TABLE latest); END LOOP",
                     "BEGIN v := latest() / 0; EXCEPTION WHEN OTHERS THEN v := latest(); END",
                     "CREATE TEMP TABLE own AS TABLE latest; v := (TABLE own)",
                     "v := length(lo_get(22))", "PERFORM lo_create(0); v := (TABLE latest)",
                     "v := length(pg_export_snapshot()) + txid_current(); v := (TABLE latest)"):
            number += 1
            after_a_missed_commit(
                c, f"UPDATE latest SET n = {number}; SELECT lo_put(22, {number - 1}, 'a')",
                f"""DO $$DECLARE v int; BEGIN PERFORM pg_advisory_xact_lock(1); COMMIT;
                    SET TRANSACTION ISOLATION LEVEL {level}; {read};
                    ASSERT v = {number}, v; END$$""")


@test
def a_stable_default_in_copy_reads_one_snapshot(c):
    make(c, "CREATE TABLE level AS SELECT 0 AS n",
         "CREATE FUNCTION level() RETURNS int STABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN (TABLE level); END'",
         """CREATE FUNCTION rise() RETURNS int STABLE LANGUAGE plpgsql AS 'DECLARE n int; BEGIN
            SELECT level() INTO n; PERFORM pg_advisory_xact_lock_shared(1);
            RETURN (TABLE level) - n; END'""",
         "CREATE TABLE loaded (id int, rise int DEFAULT rise())")
    with c.connect(2) as loader, c.connect(2) as holder:
        for session in loader, holder:
            session.execute("SET nodedb.advisory_locks = local")
        holder.execute("SELECT pg_advisory_lock(1)")
        with paused(c, 2, "applier"):
            c.execute(1, "UPDATE level SET n = 1")
            loader.send("COPY loaded (id) FROM PROGRAM 'echo 1'")
            poll("the read wait", lambda: local(
                c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1"
                " AND wait_event_type = 'Extension'", loader.pid), SECONDS)
        poll("the lock wait", lambda: holder.execute(
            "SELECT FROM pg_locks WHERE pid = $1 AND NOT granted", loader.pid), SECONDS)
        holder.execute("UPDATE level SET n = 2")
        holder.execute("SELECT pg_advisory_unlock(1)")
        loader.result()
    equal(c.value(2, "SELECT rise FROM loaded"), "0")


@test
def a_volatile_function_in_a_parallel_worker_sees_earlier_commits(c):
    make(c, "CREATE TABLE rate AS SELECT 0 AS n",
         "CREATE FUNCTION rate() RETURNS int PARALLEL SAFE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN (TABLE rate); END'")
    c.execute(2, "CREATE TABLE own USING heap AS SELECT 0 AS id")
    parallel = ("READ COMMITTED; SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0;"
                " SET min_parallel_table_scan_size = 0; SET parallel_leader_participation = off")
    equal(while_behind(c, "UPDATE rate SET n = 1",
                       lambda s: s.value("SELECT id + rate() FROM own"), parallel), "1")
    c.execute(2, "DROP TABLE own")


@test
def a_descriptor_for_writing_reads_the_latest_contents(c):
    c.execute(1, "SELECT lo_create(21)")
    opened = f"READ COMMITTED; SELECT lo_open(21, {READ | WRITE})"
    equal(while_behind(c, "SELECT lo_put(21, 0, 'a')", lambda s: call(s, LOREAD, 0, 9), opened),
          b"a")
    equal(while_behind(c, "SELECT lo_put(21, 1, 'b')",
                       lambda s: s.value(f"SELECT lo_lseek64(0, 0, {SEEK_END})"), opened), "2")


main()

#!/usr/bin/env python3
"""Schema changes run on all nodes before they commit: refusals, waits and failures.

The cluster has one data group and no bulk appliers for large transactions. The last test repeats
the main cases with several groups and a replication factor.
"""
import contextlib
import os
import signal

from harness import Cluster, equal, fails, fixture, long_test, main, needs, poll, setup, skip, test
import replicas
from scenario import SECONDS, Session, local, make, release, same_schema, stop_applier, stopped
from unprepared import unprepared

setup(nodes=3, conf=["nodedb.bulk_appliers = 0"])

ALONE = "SET nodedb.replicate_ddl = off; "
# Each node has its own body of this function, which an index build calls.
STEP = ("CREATE OR REPLACE FUNCTION step(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
        " AS $$BEGIN %s; RETURN n; END$$")
REFUSES = "RAISE 'not here' USING ERRCODE = '22012', DETAIL = 'It is node-specific.'"
IN_CHUNKS = 10000  # so many rows do not fit into the question
BUILD = "CREATE INDEX %s ON item (step(id))"


@fixture
def create_objects(c):
    make(c, STEP % "NULL" + "; CREATE TABLE item (id int PRIMARY KEY, n int);"
         " INSERT INTO item SELECT generate_series(1, 3)")


@contextlib.contextmanager
def body_on(c, node, body):
    unmark = "; SECURITY LABEL FOR nodedb ON FUNCTION step IS NULL"
    c.execute(node, ALONE + STEP % body + unmark)
    try:
        yield
    finally:
        c.execute(node, ALONE + STEP % "NULL" + unmark)


def exists(c, name):
    return [c.value(i, "SELECT to_regclass($1) IS NOT NULL", name) == "t" for i in c.running()]


@contextlib.contextmanager
def held_function(c, node):
    """A session whose uncommitted change makes every change of the function wait on this node."""
    with Session(c, node) as holder:
        holder.execute("BEGIN; " + ALONE + "COMMENT ON FUNCTION step IS 'held'")
        yield holder


def await_bulk_applier(c, node, condition):
    return int(poll("a bulk applier with " + condition, lambda: local(
        c, node, "SELECT max(pid) FROM pg_stat_activity"
        " WHERE backend_type = 'nodedb bulk applier' AND " + condition), SECONDS, 0.02))


def await_rollback(c, *nodes):
    for node in nodes:
        poll("the rollback on node %d" % node, lambda i=node: local(
            c, i, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'nodedb bulk applier'"
            " AND xact_start IS NOT NULL") == "0", SECONDS, 0.02)


def refusal_rolls_back(c, origin, node, rows=1):
    with body_on(c, node, REFUSES):
        error = fails("22012", c.execute, origin,
                      "CREATE TABLE beside (id serial); CREATE ROLE also;"
                      " INSERT INTO beside SELECT generate_series(1, %d); " % rows +
                      BUILD % "refused")
    equal('failed on node "node%d": not here' % node in str(error), True, str(error))
    equal("It is node-specific." in error.detail, True, error.detail)
    equal(exists(c, "beside") + exists(c, "refused"), [False] * 6)
    for i in c:
        c.execute(i, "UPDATE item SET n = $1", i)


@test
def a_string_is_not_read_differently_on_other_nodes(c):
    change = "SET standard_conforming_strings = off;"
    for literal in r"'a\nb'", r"'a\'":
        fails("0A000", c.execute, 1, f"{change} CREATE TYPE escaped AS ENUM ({literal})")
    with c.connect(1) as session:
        session.execute(change + r"CREATE TYPE escaped AS ENUM (E'a\tb')")
        session.execute(r"ALTER TYPE escaped ADD VALUE 'a\nb'")
        equal(len(session.notices), 1, "the parser's warnings")
    for node in c:
        equal(c.execute(node, "SELECT unnest(enum_range(NULL::escaped))"), [("a\tb",), ("a\nb",)])


@test
def an_error_on_one_node_reaches_the_client(c):
    refusal_rolls_back(c, 1, 3)
    refusal_rolls_back(c, 3, 1, IN_CHUNKS)


@test
def a_different_definition_is_refused(c):
    """Node 2 resolves the same text to another function and another type."""
    make(c, "CREATE SCHEMA first; CREATE DOMAIN amount AS int",
         "CREATE FUNCTION size(point) RETURNS int RETURN 1",
         "CREATE FUNCTION sort(point, point) RETURNS int RETURN 1")
    c.execute(2, ALONE + "CREATE DOMAIN first.amount AS text; CREATE FUNCTION first.step(int)"
              " RETURNS int IMMUTABLE RETURN 0;"
              " CREATE FUNCTION first.size(point) RETURNS int RETURN 0;"
              " CREATE FUNCTION first.sort(point, point) RETURNS int RETURN 0")
    for command, name in (
            ("CREATE TABLE public.t (a amount)", "table public.t"),
            ("ALTER TABLE item ADD a amount", "column a of table public.item"),
            ("ALTER TABLE item ALTER n TYPE amount", "column n of table public.item"),
            ("ALTER TABLE item ALTER n SET DEFAULT step(1)", "the default of column n"),
            ("ALTER TABLE item ADD CHECK (step(n) >= 0)", "constraint item_n_check"),
            ("CREATE VIEW public.v AS SELECT step(1)", "view public.v"),
            ("CREATE POLICY p ON item USING (step(n) > 0)", "policy p"),
            ("CREATE OPERATOR public.!! (RIGHTARG = int, FUNCTION = step)", "operator public.!!"),
            ("CREATE CAST (point AS int) WITH FUNCTION size", "cast from point to integer"),
            ("CREATE OPERATOR CLASS public.c FOR TYPE point USING btree AS FUNCTION 1 sort",
             "function 1 (point, point)"),
            ("CREATE DOMAIN public.d AS amount", "type public.d"),
            ("CREATE FUNCTION public.f() RETURNS int RETURN step(1)", "function public.f()")):
        error = fails("55000", c.execute, 1, "SET search_path = first, public; " + command)
        equal(name in str(error) and 'differently on node "node2"' in str(error), True, str(error))
        equal("first." in error.detail, True, error.detail)
    c.execute(2, "DROP DOMAIN first.amount; DROP FUNCTION first.step, first.size, first.sort")


@needs(a_different_definition_is_refused)
@test
def objects_of_every_catalog_are_found_by_name(c):
    c.execute(1, """CREATE SCHEMA kinds; SET search_path = kinds, public;
        CREATE OPERATOR <<< (LEFTARG = int, RIGHTARG = int, FUNCTION = int4lt, COMMUTATOR = >>>);
        CREATE OPERATOR CLASS ordered FOR TYPE int USING btree
            AS OPERATOR 1 <<<, FUNCTION 1 btint4cmp(int, int);
        ALTER OPERATOR FAMILY ordered USING btree ADD OPERATOR 1 < (int, bigint);
        CREATE CAST (point AS int) WITH FUNCTION size; CREATE TYPE span AS RANGE (SUBTYPE = time);
        CREATE COLLATION plain FROM "C"; CREATE TEXT SEARCH CONFIGURATION words (COPY = english);
        CREATE TEXT SEARCH DICTIONARY bare (TEMPLATE = simple);
        CREATE CONVERSION latin FOR 'LATIN1' TO 'UTF8' FROM iso8859_1_to_utf8;
        CREATE ACCESS METHOD tree TYPE INDEX HANDLER bthandler;
        CREATE LANGUAGE again HANDLER plpgsql_call_handler;
        CREATE TRANSFORM FOR int LANGUAGE again (FROM SQL WITH FUNCTION prsd_lextype(internal));
        ALTER DEFAULT PRIVILEGES IN SCHEMA kinds GRANT SELECT ON TABLES TO PUBLIC;
        CREATE PUBLICATION everything FOR TABLE item WHERE (id > 0), TABLES IN SCHEMA kinds;
        CREATE TABLE large AS SELECT lo_create(0) > 0 AS made""")
    c.execute(1, "DROP PUBLICATION everything; DROP LANGUAGE again CASCADE;"
              " DROP ACCESS METHOD tree; DROP CAST (point AS int); DROP SCHEMA kinds CASCADE;"
              " SELECT lo_unlink(oid) FROM pg_largeobject_metadata")


@test
def the_members_of_an_extension_are_compared(c):
    c.execute(2, ALONE + "CREATE EXTENSION tcn; ALTER EXTENSION tcn ADD FUNCTION step")
    error = fails("55000", c.execute, 1, "CREATE EXTENSION tcn")
    equal('extension tcn differently on node "node2"' in str(error), True, str(error))
    c.execute(2, ALONE + "ALTER EXTENSION tcn DROP FUNCTION step")
    c.execute(1, "CREATE EXTENSION tcn")


@test
def unchecked_duplicates_commit_with_a_schema_change(c):
    c.execute(1, "CREATE TABLE lax (n int UNIQUE DEFERRABLE);"
              " SET session_replication_role = replica;"
              " INSERT INTO lax VALUES (1), (1); COMMENT ON TABLE lax IS 'twice'")
    equal([c.value(i, "SELECT count(*) FROM lax") for i in c], ["2"] * 3)
    c.execute(1, "DROP TABLE lax")


@test
def a_change_of_a_row_type_waits_for_its_writers(c):
    make(c, "CREATE TYPE pair AS (a int, b int); CREATE TABLE pairs (p pair)")
    for change in ("ADD ATTRIBUTE c int", "DROP ATTRIBUTE b"):
        with Session(c, 2) as writer, Session(c, 1) as session:
            writer.execute("BEGIN; INSERT INTO pairs (p.a) VALUES (1)")
            session.start("ALTER TYPE pair " + change)
            poll("the wait", lambda w=writer: local(
                c, 1, "SELECT 1 FROM nodedb.locks WHERE blocker_pid = $1", w.pid), SECONDS, 0.02)
            writer.execute("COMMIT")
            equal(session.end(), "ok", change)
    equal(c.execute(3, "TABLE pairs"), [("(1,)",)] * 2)


@test
def old_differences_do_not_block_a_migration(c):
    make(c, "CREATE TABLE worn (id int, a int DEFAULT 1) PARTITION BY LIST (id);"
         " CREATE TABLE worn_1 PARTITION OF worn FOR VALUES IN (1); INSERT INTO worn VALUES (1);"
         " ALTER TABLE worn ADD b int DEFAULT 2")
    c.execute(3, "VACUUM FULL worn_1")
    c.execute(3, ALONE + "CREATE INDEX own ON worn_1 (a); GRANT SELECT ON worn TO PUBLIC")
    c.execute(1, "ALTER TABLE worn ADD c int DEFAULT 3, ALTER b SET NOT NULL;"
              " CREATE TABLE worn_2 PARTITION OF worn FOR VALUES IN (2);"
              " ALTER TABLE worn ALTER a TYPE bigint")
    equal(c.execute(3, "TABLE worn"), [("1", "1", "2", "3")])
    c.execute(1, "DROP TABLE worn")


@test
def an_index_that_is_set_aside_does_not_block_a_rewrite(c):
    make(c, "CREATE TABLE patchy (id int, n int)")
    with body_on(c, 3, REFUSES):
        with unprepared(c, 1):
            c.execute(1, "INSERT INTO patchy VALUES (1); CREATE INDEX late ON patchy (step(n))")
        poll("the index to be set aside", lambda: c.value(
            3, "SELECT count(*) FROM nodedb.set_aside_indexes") != "0", SECONDS)
        c.execute(1, "ALTER TABLE patchy ALTER id TYPE bigint")
        equal(c.value(3, "SELECT pg_typeof(id) FROM patchy"), "bigint")
        c.execute(1, "DROP TABLE patchy")


@test
def the_commit_waits_for_a_lock_and_obeys_cancel_and_timeouts(c):
    command = "COMMENT ON FUNCTION step IS 'new'"
    with held_function(c, 2) as holder, Session(c, 1) as session:
        session.start(command)
        await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        poll("nodedb.locks to name the origin", lambda: local(
            c, 1, "SELECT 1 FROM nodedb.locks WHERE blocker_pid = $1 AND pid = $2",
            holder.pid, session.pid), SECONDS, 0.02)
        c.execute(2, "UPDATE item SET n = 5")
        equal(c.value(3, "SELECT sum(n) FROM item"), "15", "other commits continue")
        session.connection.cancel()
        equal(session.end(), "57014")
        await_rollback(c, 2, 3)
        equal(session.start("SET LOCAL lock_timeout = 100; " + command).end(), "55P03")
        equal('"node2"' in str(session.error), True, str(session.error))
        session.execute("SET statement_timeout = 500")
        equal(session.start(command).end(), "57014")
        session.execute("RESET statement_timeout")
        await_rollback(c, 2, 3)
        equal(c.value(3, "SELECT obj_description('step'::regproc)"), None)
        session.start(command)
        await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        holder.execute("ROLLBACK")
        equal(session.end(), "ok")
    equal(c.value(2, "SELECT obj_description('step'::regproc)"), "new")


@test
def a_deadlock_through_a_bulk_applier_is_detected(c):
    with held_function(c, 2) as holder, Session(c, 1) as session:
        session.start("UPDATE item SET n = 7 WHERE id = 1; COMMENT ON FUNCTION step IS 'cycle'")
        await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        holder.start("UPDATE item SET n = 8 WHERE id = 1")
        equal(sorted([holder.end(), session.end()]), ["40P01", "ok"])


@test
def an_interrupted_bulk_applier_starts_again(c):
    with held_function(c, 2) as holder, Session(c, 1) as session:
        session.start("CREATE TABLE again (); COMMENT ON FUNCTION step IS 'again'")
        pid = await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        os.kill(pid, signal.SIGTERM)
        await_bulk_applier(c, 2, "wait_event_type = 'Lock' AND pid <> %d" % pid)
        c.lead(1, 3 if c.leader() != 3 else 2)
        equal(session.busy(), True)
        holder.execute("ROLLBACK")
        equal(session.end(), "ok")
    equal(exists(c, "again"), [True] * 3)


@test
def the_bulk_applier_commits_what_it_has_prepared(c):
    for rows in (1, IN_CHUNKS):
        with Session(c, 1, "SET nodedb.stop_at = 'before-propose'") as session:
            session.start("CREATE TABLE kept_%d AS SELECT generate_series(1, %d)" % (rows, rows))
            stopped(c, 1, "before-propose", session.pid)
            xid = local(c, 2, "SELECT backend_xid FROM pg_stat_activity WHERE pid = $1",
                        await_bulk_applier(c, 2, "backend_xid IS NOT NULL"))
            release(c, 1, "before-propose")
            equal(session.end(), "ok")
        equal(c.value(2, "SELECT xmin FROM pg_class WHERE relname = $1", "kept_%d" % rows), xid)
        equal(c.value(2, "SELECT count(*) FROM kept_%d" % rows), str(rows))


@test
def another_database_is_prepared_too(c):
    c.execute(1, ALONE + "CREATE ROLE only_here")
    fails("42704", c.execute, 1, "CREATE DATABASE shop OWNER only_here")
    c.execute(1, ALONE + "DROP ROLE only_here")
    c.execute(1, "CREATE DATABASE shop")
    c.execute(2, ALONE + "CREATE DOMAIN price AS int", database="shop")
    c.execute(2, ALONE + "SECURITY LABEL FOR nodedb ON DOMAIN price IS NULL", database="shop")
    error = fails("42704", lambda: c.execute(2, "CREATE TABLE t (p price)", database="shop"))
    equal("failed on node" in str(error), True, str(error))
    c.execute(1, "DROP DATABASE shop")


def bulk_appliers(c, node):
    return set(c.execute(node, "SELECT datname, pid FROM pg_stat_activity"
                         " WHERE backend_type = 'nodedb bulk applier'"))


@test
def databases_are_prepared_at_once_and_keep_their_processes(c):
    names = ("east", "west")
    for name in names:
        c.execute(1, "CREATE DATABASE " + name)
    with held_function(c, 2) as holder, Session(c, 1) as session:
        session.start("COMMENT ON FUNCTION step IS 'slow'")
        await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        for origin, name in zip((1, 3), names):
            c.execute(origin, "CREATE TABLE passes ()", database=name)
        equal(session.busy(), True)
        holder.execute("ROLLBACK")
        equal(session.end(), "ok")
    before = bulk_appliers(c, 2)
    for name in (*names, None) * 2:
        await_rollback(c, 2)
        c.execute(1, "COMMENT ON SCHEMA public IS 'in turn'", database=name)
    # On a busy machine, a process may exit as idle or be too slow to be reused.
    equal(len(bulk_appliers(c, 2) - before) < 2, True, bulk_appliers(c, 2))
    for name in names:
        c.execute(1, "DROP DATABASE " + name)


@contextlib.contextmanager
def open_preparations(c, count):
    """So many transactions of node 1 keep a bulk applier on the other nodes."""
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(Session(c, 1, "SET nodedb.stop_at = 'before-propose'"))
                    for _ in range(count)]
        for i, session in enumerate(sessions):
            session.start("CREATE ROLE open_%d" % i)
            stopped(c, 1, "before-propose", session.pid)
        yield
        release(c, 1, "before-propose")
        equal([session.end() for session in sessions], ["ok"] * count)
    c.execute(1, "DROP ROLE " + ", ".join("open_%d" % i for i in range(count)))


@test
def a_bulk_applier_borrows_the_table_locks_before_the_command(c):
    make(c, "CREATE TABLE lent (id int)")
    stop_applier(c, 2, "bulk-read")
    with Session(c, 1) as origin:
        try:
            origin.start("ALTER TABLE lent ADD UNIQUE (id)")
            pid = stopped(c, 2, "bulk-read")
            equal(local(c, 2, "SELECT string_agg(mode, ' ' ORDER BY mode) FROM pg_locks"
                        " WHERE granted AND relation = 'lent'::regclass AND pid = %s" % pid),
                  "AccessExclusiveLock AccessShareLock ShareLock")
        finally:
            stop_applier(c, 2, "")
            release(c, 2, "bulk-read")
        equal(origin.end(), "ok")
    equal(exists(c, "lent_id_key"), [True] * 3)


@long_test
def a_schema_change_waits_for_a_bulk_applier(c):
    """One database gets 12 of the 16, and the wait may exceed nodedb.commit_timeout."""
    c.execute(1, "CREATE DATABASE north")
    log_start = len(c.log(2))
    with Session(c, 1, "SET nodedb.commit_timeout = 900") as session:
        with open_preparations(c, 12):
            session.start("CREATE TABLE queued ()")
            poll("the wait", lambda: "is waiting for a bulk applier" in c.log(2)[log_start:])
            c.execute(1, "CREATE TABLE passes ()", database="north")
            equal(session.busy(), True)
        equal(session.end(), "ok")
    c.execute(1, "DROP DATABASE north")


@long_test
def a_blocked_preparation_gives_its_bulk_applier_to_the_blocker(c):
    with open_preparations(c, 11), held_function(c, 2) as holder, Session(c, 1) as session:
        session.start("CREATE TABLE older (); COMMENT ON FUNCTION step IS 'older'")
        await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        holder.execute("SET nodedb.replicate_ddl = on; CREATE ROLE younger")
        equal([holder.start("COMMIT").end(), session.end()], ["ok", "ok"])
    equal(exists(c, "older"), [True] * 3)


@test
def a_node_that_is_behind_is_left_out_while_a_majority_remains(c):
    with Session(c, 1, "SET nodedb.commit_timeout = 1000", "SET nodedb.schema_wait = 0") as session:
        try:
            for node in (3, 2):
                stop_applier(c, node, "apply-read")
                c.execute(1, "UPDATE item SET n = 0")
                stopped(c, node, "apply-read")
                equal(session.start("CREATE TABLE without_%d ()" % node).end(),
                      "ok" if node == 3 else "57P03")
            equal("could not run the schema change on a majority" in str(session.error), True)
        finally:
            for node in (2, 3):
                local(c, node, "ALTER SYSTEM RESET nodedb.stop_at")
                local(c, node, "SELECT pg_reload_conf()")
            poll("the appliers", lambda: [release(c, node, "apply-read") for node in (2, 3)] and
                 [local(c, i, "SELECT count(to_regclass('without_3'))") for i in c] == ["1"] * 3)
    equal(exists(c, "without_2"), [False] * 3)


@test
def a_node_that_crashes_before_its_answer_catches_up(c):
    c.lead(1, 1)
    with held_function(c, 3), Session(c, 1) as session:
        session.start("CREATE TABLE crashed (); COMMENT ON FUNCTION step IS 'crashed'")
        await_bulk_applier(c, 3, "wait_event_type = 'Lock'")
        c.kill(3)
        equal(session.end(), "ok")
    c.start(3)
    c.wait_ready()
    equal(exists(c, "crashed"), [True] * 3)
    same_schema(c)


@contextlib.contextmanager
def paused(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def impatient(c):
    return Session(c, 1, "SET nodedb.commit_timeout = 3000", "SET nodedb.schema_wait = 0")


def await_everywhere(c, name):
    poll("all nodes to have " + name, lambda: all(
        local(c, i, "SELECT to_regclass($1)", name) for i in c), SECONDS)
    c.wait_ready()


@test
def a_stopped_bulk_applier_is_left_out(c):
    c.execute(1, "COMMENT ON TABLE item IS 'starts the bulk appliers'")
    await_rollback(c, 3)
    with paused(await_bulk_applier(c, 3, "true")), impatient(c) as session:
        equal(session.start("CREATE TABLE despite ()").end(), "ok")
        await_everywhere(c, "despite")


@long_test
def a_bulk_applier_that_stops_with_its_locks_is_left_out(c):
    for rows in (1, IN_CHUNKS):
        with held_function(c, 3) as holder, impatient(c) as session:
            session.start("CREATE TABLE held_%d AS SELECT generate_series(1, %d);"
                          " COMMENT ON FUNCTION step IS 'stopped'" % (rows, rows))
            with paused(await_bulk_applier(c, 3, "wait_event_type = 'Lock'")):
                equal(session.end(), "ok")
                poll("node 2 to have the table",  # the impatient COMMIT has not waited for that
                     lambda: local(c, 2, "SELECT to_regclass('held_%d')" % rows), SECONDS)
                c.execute(2, "INSERT INTO held_%d VALUES (0)" % rows)
                holder.execute("ROLLBACK")
        await_everywhere(c, "held_%d" % rows)
        equal(c.value(3, "SELECT count(*) FROM held_%d" % rows), str(rows + 1))


@long_test
def stopped_bulk_appliers_cannot_make_a_majority(c):
    with paused(await_bulk_applier(c, 2, "true")), paused(await_bulk_applier(c, 3, "true")):
        with impatient(c) as session:
            equal(session.start("CREATE TABLE minority ()").end(), "57P03")
    c.execute(1, "CREATE TABLE minority ()")


@long_test
def a_slow_node_is_awaited(c):
    """Node 3 computes, sleeps or waits for a lock for longer than a stalled one is tolerated."""
    busy = "WHILE clock_timestamp() < began + interval '8 s' LOOP END LOOP"
    for body in ("DECLARE began timestamptz = clock_timestamp(); BEGIN %s; END" % busy,
                 "PERFORM pg_sleep(8)"):
        with body_on(c, 3, body + "; " + REFUSES), impatient(c) as session:
            equal(session.start(BUILD % "slow").end(), "22012")
    with held_function(c, 3), impatient(c) as session:
        session.execute("SET lock_timeout = '8s'")
        equal(session.start("COMMENT ON FUNCTION step IS ''").end(), "55P03")


def leaves_out_lost_node(c, lose, recover):
    """Node 3 is lost before the command, and then while it works on the commit."""
    c.lead(1, 1)
    for name in ("lost_before", "lost_during"):
        with held_function(c, 3), impatient(c) as session:
            if name == "lost_before":
                lose()
            session.start("CREATE TABLE %s (); ALTER TABLE item ADD %s int;"
                          " COMMENT ON FUNCTION step IS 'lost'" % (name, name))
            if name == "lost_during":
                await_bulk_applier(c, 3, "wait_event_type = 'Lock'")
                lose()
            try:
                equal(session.end(20), "ok", name)
            finally:
                recover()
        await_everywhere(c, name)
    same_schema(c)


@long_test
def a_paused_node_is_left_out(c):
    leaves_out_lost_node(c, lambda: c.pause(3), lambda: c.resume(3))


@long_test
def a_node_that_vanishes_is_left_out(_):
    if os.geteuid() != 0:
        skip("network namespaces need root")
    with Cluster(nodes=3, netns=True) as c:
        create_objects(c)
        leaves_out_lost_node(c, lambda: c.isolate(3), c.heal)


@long_test
def a_node_that_has_missed_the_chunks_answers(c):
    """Node 3 restarts while node 2 keeps the origin waiting. Then the majority needs it."""
    c.lead(1, 1)
    c.stop(3)
    with held_function(c, 2), Session(c, 1) as session:
        session.start("COMMENT ON FUNCTION step IS 'missed';"
                      " CREATE TABLE missed AS SELECT generate_series(1, %d)" % IN_CHUNKS)
        await_bulk_applier(c, 2, "wait_event_type = 'Lock'")
        c.start(3)
        await_bulk_applier(c, 3, "xact_start IS NOT NULL")
        c.restart(3)
        await_bulk_applier(c, 3, "xact_start IS NOT NULL")
        c.kill(2)
        equal(session.end(), "ok")
    c.start(2)
    c.wait_ready()
    same_schema(c)


@long_test
def a_crash_of_the_origin_rolls_the_other_nodes_back(c):
    with Session(c, 1, "SET nodedb.stop_at = 'before-propose'") as session:
        session.start("ALTER TABLE item ADD lost int")
        stopped(c, 1, "before-propose", session.pid)
        await_bulk_applier(c, 2, "xact_start IS NOT NULL")
        c.kill(1)
    await_rollback(c, 2, 3)
    c.start(1)
    c.wait_ready()
    for node in c:
        fails("42703", c.execute, node, "SELECT lost FROM item")


@long_test
def a_drained_node_cannot_refuse(c):
    with Session(c, 3, "SET nodedb.read_consistency = local") as admin:
        admin.execute(ALONE + "CREATE ROLE doubled")
        fails("42710", c.execute, 1, "CREATE ROLE doubled")
        c.execute(1, "SELECT nodedb.drain_node(3)")
        c.execute(1, "CREATE ROLE doubled")
        c.execute(1, "SELECT nodedb.resume_node(3)")
    poll("the renamed role", lambda: c.value(3, "SELECT to_regrole('doubled_local')"), SECONDS)
    c.execute(3, ALONE + "DROP ROLE doubled_local")


@long_test
def more_new_objects_than_the_lock_table_holds(c):
    c.execute(1, "CREATE SCHEMA many; DO $$BEGIN FOR i IN 1..30000 LOOP"
              " EXECUTE format('CREATE FUNCTION many.f%s() RETURNS int RETURN 1', i);"
              " END LOOP; END$$")
    equal(c.value(3, "SELECT many.f30000()"), "1")


@long_test
def branches_use_the_origins_names(_):
    """A local table of node 3 shifts the names that its branch would generate."""
    with Cluster(nodes=3, init_options="data_groups => 2, replication_factor => 1") as c:
        make(c, "CREATE TABLE t (v int)", "INSERT INTO t VALUES (5)")
        c.execute(1, "SELECT nodedb.place_table('t', 2)")
        replicas.wait_settled(c)
        replicas.place(c, 2, [3])
        c.execute(3, "CREATE TABLE t_v_idx (n int CONSTRAINT t_v_check CHECK (n > 0)) USING heap")
        fails("23514", c.execute, 1, "ALTER TABLE t ADD CHECK (v > 0), ADD CHECK (v > 9)")
        c.execute(1, "ALTER TABLE t ADD CHECK (v > 0); CREATE UNIQUE INDEX ON t (v);"
                  " ALTER TABLE t DROP CONSTRAINT t_v_check; DROP INDEX t_v_idx;"
                  " INSERT INTO t VALUES (5), (-1)")
        equal(c.value(2, "SELECT sum(v) FROM t"), "9")


@long_test
def several_groups_and_a_replication_factor(_):
    for options in ("data_groups => 3", "data_groups => 3, replication_factor => 1"):
        with Cluster(nodes=3, init_options=options) as c:
            create_objects(c)
            c.execute(1, "SELECT nodedb.place_table('item', 2)")
            if "factor" in options:
                replicas.wait_settled(c)
                replicas.place(c, 2, [3])
            c.execute(1, ALONE + "CREATE ROLE only_here")
            fails("42704", c.execute, 1, "GRANT SELECT ON item TO only_here")
            c.execute(1, ALONE + "DROP ROLE only_here")
            if "factor" not in options:
                refusal_rolls_back(c, 1, 3)
                refusal_rolls_back(c, 2, 3, IN_CHUNKS)
            # The rows that the command needs were committed just before, in another group.
            for n in range(4, 14):
                c.execute(1, "INSERT INTO item VALUES ($1)", n)
                c.execute(2, "ALTER TABLE item ADD c%d int; UPDATE item SET c%d = id" % (n, n))
            equal([c.value(i, "SELECT sum(c13) FROM item") for i in c], ["91"] * 3)
            same_schema(c)


main()

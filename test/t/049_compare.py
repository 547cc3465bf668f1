#!/usr/bin/env python3
"""The table comparison finds a row that differs on one node within a round, with no false alarms.
"""
import os
import re
import signal
import threading
import time

from harness import (PACE, equal, fails, fixture, long_test, main, needs, poll, same_everywhere,
                     setup, test)
from damage import a_round, behind_its_back, wait_repaired
from lock_sessions import Load
from scenario import Session, local, release, stop_applier, stopped
from workers import stop_when_idle

setup(nodes=3, init_options="data_groups => 2", conf=["nodedb.compare_rate = 1GB"])


def differences(c):
    return c.execute(1, "SELECT node_name, table_name FROM nodedb.differing_tables")


@fixture
def tables(c):
    c.execute(1, "CREATE TYPE mood AS ENUM ('sad', 'ok')")
    c.execute(1, """CREATE TABLE many (tenant int, name text, m mood, t timestamptz DEFAULT now(),
                    f float8 DEFAULT random(), long text, PRIMARY KEY (tenant, name))""")
    c.execute(2, """INSERT INTO many
                    SELECT i % 7, 'n' || i, CASE WHEN i % 3 > 0 THEN 'ok'::mood END,
                           now(), random(), repeat(md5(i::text), i % 200)
                    FROM generate_series(1, 5000) i""")
    c.execute(2, "CREATE TABLE keyless (i int, t text)")
    c.execute(3, "INSERT INTO keyless SELECT i, repeat('x', 900) FROM generate_series(1, 1000) i")
    c.execute(1, "CREATE MATERIALIZED VIEW total AS SELECT sum(i) FROM keyless")
    c.execute(3, "CREATE TABLE busy (id int PRIMARY KEY, n int)")
    c.execute(3, "INSERT INTO busy SELECT i, 0 FROM generate_series(1, 3000) i")
    c.execute(3, "SELECT nodedb.place_table('busy', 2)")
    for i in c:
        c.execute(i, "SELECT lo_from_bytea(1000 + i, convert_to(repeat(md5(i::text), i * 900),"
                     " 'UTF8')) FROM generate_series($1::int, 40, 3) i", i)


@test
def equal_tables_are_equal(c):
    """With writers, every kind of key, and values that are stored in many ways."""
    over = threading.Event()

    def write(node):
        with c.connect(node) as session:
            while not over.is_set():
                session.execute("UPDATE busy SET n = n + 1 WHERE id % 30 = $1::int", node)
                time.sleep(PACE)
    threads = [threading.Thread(target=write, args=(i,), daemon=True) for i in c]
    for thread in threads:
        thread.start()
    a_round(c)
    over.set()
    for thread in threads:
        thread.join()
    equal(differences(c), [])


@test
def checks_of_domains_run_as_the_owner(c):
    """The input function of an array key runs the check when a bound is read."""
    c.execute(1, "CREATE ROLE app; CREATE SCHEMA app AUTHORIZATION app")
    c.execute(1, """
        SET ROLE app;
        CREATE FUNCTION app.valid(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('search_path') NOT LIKE '%public%' THEN
                RAISE LOG 'the check ran as <%>', current_user;
            END IF;
            RETURN true; END $$;
        CREATE DOMAIN app.step AS int CHECK (app.valid(VALUE));
        CREATE TABLE app.tree (path app.step[] PRIMARY KEY, note text);
        INSERT INTO app.tree SELECT ARRAY[i], repeat('x', 1000) FROM generate_series(1, 800) i;
        RESET ROLE""")
    a_round(c)
    for i in c:
        equal(set(re.findall(r"LOG: .*the check ran as <(\w+)>", c.log(i))), {"app"})
    equal(differences(c), [])
    c.execute(1, "DROP SCHEMA app CASCADE")


@long_test
def reader_that_comes_late_says_nothing(c):
    """The first table of a round grows while the reader starts."""
    c.execute(1, "CREATE SCHEMA aa; CREATE TABLE aa.grows (id int PRIMARY KEY)")
    over = threading.Event()

    def write():
        with c.connect(1) as session:
            for i in range(1000000):
                if over.is_set():
                    return
                session.execute("INSERT INTO aa.grows VALUES ($1)", i)
                time.sleep(PACE)
    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    c.restart(2)                                    # it has no reader until the round has begun
    c.wait_ready()
    a_round(c)
    over.set()
    writer.join()
    equal(differences(c), [])
    c.execute(1, "DROP SCHEMA aa CASCADE")


def change_rows(c, odd):
    behind_its_back(c, odd, "many", "UPDATE many SET f = 0 WHERE tenant = 3 AND name = 'n10'")
    behind_its_back(c, odd, "keyless", "UPDATE keyless SET i = 0 WHERE i = 10")
    with c.connect(odd) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("REFRESH MATERIALIZED VIEW total")


@test
def a_row_that_differs_is_found(c):
    odd = 3
    change_rows(c, odd)
    with c.connect(odd) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("SELECT lo_put(1007, 5000, 'x')")
    a_round(c)
    equal(sorted(differences(c)),
          [("node%d" % odd, table) for table in ("keyless", "many", "pg_largeobject", "total")])
    # Several nodes may tell of a range, and one that a node has missed is read again.
    equal(c.value(1, "SELECT bool_and(1007 > coalesce(after[1], '0')::int"
                     " AND 1007 <= coalesce(up_to[1], '2000')::int)"
                     " FROM nodedb.differences WHERE table_name = 'pg_largeobject'"), "t")
    row = c.execute(1, """
        SELECT (3, 'n10') > (coalesce(after[1], '-1')::int, coalesce(after[2], '')),
               (3, 'n10') <= (coalesce(up_to[1], '99')::int, coalesce(up_to[2], '')),
               rows = other_rows FROM nodedb.differences WHERE table_name = 'many'""")
    equal(set(row), {("t", "t", "t")})
    status = c.value(1, "SELECT nodedb.status()")
    if "public.many" not in status or "on node3" not in status:
        raise AssertionError(status)
    wait_repaired(c, odd, "keyless", "many", "total")
    c.leave_broken("only a rebuild repairs the large objects of node 3")


@needs(a_row_that_differs_is_found)
@test
def what_a_busy_node_has_missed_is_read_again(c):
    """Its reader gets no processor before all ranges have had their turn."""
    c.execute(1, "SELECT nodedb.transfer_leadership(1, 1)")
    change_rows(c, 3)
    reader = int(c.value(
        3, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb reader'"
           " AND datname = current_database()"))

    def until_the_roll_call():
        try:
            poll("the roll call", lambda: c.value(
                1, "SELECT after = '{NULL}' FROM nodedb.comparison") == "t", 120)
            c.wait_caught_up()
            equal(c.log(3)[stopped_at:].count(f"in vain for the comparison's reader {reader}\n"), 1)
        finally:
            os.kill(reader, signal.SIGCONT)
            c.execute(3, "ALTER SYSTEM RESET log_min_messages")
            c.execute(3, "SELECT pg_reload_conf()")
    c.expect_log("DEBUG: .* exited with exit code 0")
    c.execute(3, "ALTER SYSTEM SET log_min_messages = debug1")
    c.execute(3, "SELECT pg_reload_conf()")
    stop_when_idle(reader)
    stopped_at = len(c.log(3))
    number = a_round(c, until_the_roll_call)
    equal(c.execute(1, "SELECT node_id, table_name FROM nodedb.differences WHERE round = $1"
                       " ORDER BY 2", number),
          [("3", table) for table in ("keyless", "many", "pg_largeobject", "total")])
    wait_repaired(c, 3, "keyless", "many", "total")
    c.leave_broken("only a rebuild repairs the large objects of node 3")


@needs(a_row_that_differs_is_found)
@test
def a_lone_report_does_not_blame_its_healthy_node(c):
    """Node 3 asks, node 2 misses the ranges, and node 3 is repaired before the second read."""
    def pid_of(node, worker):
        return int(poll("the " + worker, lambda: c.value(
            node, "SELECT pid FROM pg_stat_activity WHERE backend_type = $1"
                  " AND datname = current_database()", "nodedb " + worker)))

    def await_repairs():
        poll("the repairs", lambda: c.value(3, """
            SELECT count(*) FROM nodedb.differing_tables
            WHERE node_id = 3 AND repaired_at > $1""", began) == "3", 120)

    def repair_during_the_roll_call():
        nonlocal is_arranged
        try:
            comparer = pid_of(3, "comparer")
            poll("the roll call", lambda: c.value(
                1, "SELECT after = '{NULL}' FROM nodedb.comparison") == "t", 120)
            stop_when_idle(comparer)
        finally:
            os.kill(reader, signal.SIGCONT)
        try:
            c.wait_caught_up()
            poll("the reports of node 1", lambda: c.value(
                1, "SELECT state FROM pg_stat_activity WHERE pid = $1", reporter) == "idle", 120)
            is_arranged = c.value(1, """
                SELECT count(DISTINCT table_name) FROM nodedb.differences
                WHERE round = (SELECT round FROM nodedb.comparison)
                    AND table_name <> 'pg_largeobject'""") == "3"
            if is_arranged:
                await_repairs()
        finally:
            os.kill(comparer, signal.SIGCONT)
    c.execute(1, "SELECT nodedb.transfer_leadership(1, 3)")
    is_arranged = False
    # Node 1 or 3 may miss a range as well, which is another case. The test then begins again.
    for _ in range(8):
        change_rows(c, 3)
        began = c.value(3, "SELECT now()")
        reporter, reader = pid_of(1, "reader"), pid_of(2, "reader")
        stop_when_idle(reader)
        a_round(c, repair_during_the_roll_call)
        equal({node for node, _ in differences(c)}, {"node3"})
        await_repairs()
        if is_arranged:
            break
    equal(is_arranged, True, "node 1 has reported all three tables in one pass")
    c.leave_broken("only a rebuild repairs the large objects of node 3")


@needs(a_row_that_differs_is_found)
@test
def a_damaged_page_of_the_node_that_asks_is_found(c):
    """The tables behind it are compared all the same."""
    change_rows(c, 3)
    path = os.path.join(c.servers[3].data, c.value(3, "SELECT pg_relation_filepath('busy')"))
    c.execute(3, "ALTER SYSTEM SET autovacuum = off")
    c.stop(3)
    with open(path, "r+b") as file:
        for page in range(0, os.path.getsize(path), 8192):
            file.seek(page)
            file.write(b"\xff" * 24)
    c.start(3)
    c.wait_ready()
    c.execute(1, "SELECT nodedb.transfer_leadership(1, 3)")
    # After a repair, a node that has missed the range would find nothing to report.
    stop_applier(c, 3, "repair-begin")
    try:
        number = a_round(c)
    finally:
        stop_applier(c, 3, "")
        release(c, 3, "repair-begin")
    equal(c.execute(1, "SELECT node_id, table_name, error LIKE 'invalid page%'"
                       " FROM nodedb.differences WHERE round = $1 AND table_name IN"
                       " ('busy', 'total') ORDER BY 2, 1", number),
          [("3", "busy", "t"), ("1", "total", None), ("2", "total", None)])
    equal({node for node, _ in differences(c)}, {"node3"})
    wait_repaired(c, 3, "keyless", "many", "total")
    poll("the repairs to fail", lambda: c.execute(1, """
        SELECT table_name, left(repair_error, 12) FROM nodedb.differing_tables
        WHERE repaired_at IS NULL ORDER BY 1""") == [("busy", "invalid page"),
                                                     ("pg_largeobject", "large object")])
    equal(c.value(3, "SELECT length(lo_get(1001))"), c.value(1, "SELECT length(lo_get(1001))"))
    fails("XX001", c.execute, 3, "SELECT lo_put(1001, 0, 'x')")
    status = c.value(3, "SELECT nodedb.status()")
    if "DAMAGED (2 tables" not in status.splitlines()[0] or "nodedb.rebuild()" not in status:
        raise AssertionError(status)
    c.leave_broken("only a rebuild repairs the pages of node 3")


@needs(a_damaged_page_of_the_node_that_asks_is_found)
@long_test
def rebuild_mends_it(c):
    c.drop_other_database(3)
    c.execute(3, "SELECT nodedb.rebuild()")
    poll("the copy", lambda: not os.path.exists(c.servers[3].data + "/nodedb_incoming"))
    c.wait_ready()
    same_everywhere(c, "many", "busy")
    wait_repaired(c, 3, "busy", "pg_largeobject")
    a_round(c)
    a_round(c)
    equal(differences(c), [])


@long_test
def requests_do_not_conflict(c):
    """Neither with each other, nor with the steps of a round."""
    before = int(a_round(c))
    with Load(c, list(c), "SELECT nodedb.compare_tables()") as load:
        while int(c.value(1, "SELECT round FROM nodedb.comparison")) < before + 2:
            load.advance()
    poll("the last round", lambda: c.execute(
        1, "SELECT FROM nodedb.comparison WHERE schema IS NULL AND due > now()"), 120)


@long_test
def a_lagging_node_requests_a_round(c):
    """That node has not yet applied the end of the previous round."""
    lagging = 1 + c.leader(1) % 3
    other = 1 + lagging % 3
    ended = "SELECT round FROM nodedb.comparison WHERE schema IS NULL"
    before = a_round(c)
    with Session(c, lagging) as session:
        c.execute(other, "UPDATE nodedb.comparison SET schema = 'zzz'")
        c.wait_caught_up()
        stop_applier(c, lagging, "apply-read")
        try:
            c.execute(other, "UPDATE nodedb.comparison SET schema = NULL")
            stopped(c, lagging, "apply-read")
            session.start("SELECT nodedb.compare_tables()")
            poll("the request", lambda: local(c, lagging, """
                SELECT wait_event FROM pg_stat_activity
                WHERE pid = $1 AND query LIKE '%compare_tables%'""", session.pid))
        finally:
            stop_applier(c, lagging, "")
            release(c, lagging, "apply-read")
        equal(session.end(), "ok")
    poll("another round", lambda: c.value(other, ended) not in (None, before), 90)


@needs(equal_tables_are_equal)
@long_test
def another_node_goes_on_when_the_one_that_asks_dies(c):
    asks = c.leader(1)
    other = 1 + asks % 3
    before = int(c.value(asks, "SELECT round FROM nodedb.comparison"))
    c.servers[asks].configure("nodedb.compare_rate = 64kB")
    c.execute(asks, "SELECT pg_reload_conf()")
    c.execute(other, "SELECT nodedb.compare_tables()")
    poll("the middle of a round", lambda: c.value(
        other, "SELECT asked_by FROM nodedb.comparison WHERE after IS NOT NULL"))
    c.kill(asks)
    c.servers[asks].configure("nodedb.compare_rate = 1GB")
    poll("the end of the round", lambda: c.value(other, """
        SELECT round > $1::bigint AND schema IS NULL FROM nodedb.comparison""", before) == "t", 180)
    c.start(asks)
    c.wait_ready()
    equal(differences(c), [])


main()

#!/usr/bin/env python3
"""Locks, updates and deletions of remote rows are queued, and still behave as on one server.

Scripts are compared with heap tables at several batch sizes. The other tests count requests, and
let other transactions and failures meet a queue. Each planted bug must make one of them fail.
"""
import os
import random
import signal
import threading

from harness import Error, equal, fails, long_test, main, poll, setup, skip, test
import replicas
import untidy
from scenario import Session, metric, wait_until_blocked

setup(nodes=4, factor=3, init_options="data_groups => 2", conf=["autovacuum = off"])
GROUP = 2
TABLE = """CREATE TABLE t (id int PRIMARY KEY, gone int, n int, u int UNIQUE, v text, w text);
    ALTER TABLE t DROP gone, ALTER v SET STORAGE EXTERNAL; CREATE INDEX ON t (w) WHERE id > 0;
    INSERT INTO t SELECT i, 0, i, repeat('v', 30) FROM generate_series(1, %d) i;"""
SCHEMA = TABLE % 40 + """
    CREATE TABLE child (id int PRIMARY KEY, t int REFERENCES t ON DELETE CASCADE DEFERRABLE, n int);
    INSERT INTO child SELECT i, i, 0 FROM generate_series(1, 8) i;
    CREATE TABLE keyless (n int); INSERT INTO keyless VALUES (1), (1), (2);
    CREATE TABLE log (what text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO log SELECT concat(TG_WHEN, old, new, sum(n)) FROM child;
        IF new.n = 77 THEN DELETE FROM child WHERE id <> new.id; END IF;
        BEGIN UPDATE keyless SET n = 1 / (n - 2); EXCEPTION WHEN division_by_zero THEN END;
        RETURN new; END $$;
    CREATE TRIGGER b BEFORE UPDATE OF n ON child FOR EACH ROW EXECUTE FUNCTION note();
    CREATE FUNCTION find() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO log SELECT concat(sum(n), (new.ctid::text::point)[1] < 300) FROM child;
        RETURN NULL; END $$;
    CREATE TRIGGER a AFTER UPDATE ON log FOR EACH ROW EXECUTE FUNCTION find()"""
DUPLICATES = """
    UPDATE t SET n = n + 1 FROM generate_series(1, 30) i WHERE id = i % 5 RETURNING id, n;
    DELETE FROM t USING generate_series(1, 9) i WHERE id = 30 + i % 3 RETURNING id;
    WITH a AS (UPDATE t SET n = 5 WHERE id < 4) DELETE FROM t WHERE id = 3 RETURNING id;
    SAVEPOINT a;
    MERGE INTO t USING (VALUES (5), (5)) s (i) ON id = i WHEN MATCHED THEN UPDATE SET n = 9;
    ROLLBACK TO a;
    INSERT INTO t VALUES (5), (5) ON CONFLICT (id) DO UPDATE SET n = 3;
    ROLLBACK TO a;
    UPDATE keyless SET n = n + 1;
"""
SAVEPOINTS = """
    DO $$ BEGIN UPDATE t SET n = 1 WHERE id = 1; BEGIN UPDATE t SET n = 2 WHERE id < 3 / 1
        ; RAISE 'undo'; EXCEPTION WHEN raise_exception THEN END; END $$;
    SELECT id, n FROM t WHERE id < 4;
    UPDATE t SET n = n + 10 WHERE id = 2;
    SAVEPOINT a;
    SELECT id FROM t WHERE id < 4 FOR UPDATE;
    DELETE FROM t WHERE id = 20;
    UPDATE t SET n = n + 100 WHERE id = 2;
    ROLLBACK TO a;
    UPDATE t SET n = n + 1000 WHERE id IN (2, 20);
    RELEASE a;
    DECLARE k CURSOR FOR SELECT id FROM t WHERE id = 9 FOR UPDATE;
    FETCH k;
    UPDATE t SET n = n + 1 WHERE CURRENT OF k;
    UPDATE t SET n = n + 1 WHERE CURRENT OF k RETURNING n;
    CLOSE k;
"""
ERRORS = """
    SAVEPOINT a;
    UPDATE t SET u = 2 WHERE id = 1;
    ROLLBACK TO a;
    UPDATE t SET w = (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 400) i);
    ROLLBACK TO a;
    UPDATE child SET t = 99 WHERE id = 2;
    ROLLBACK TO a;
    UPDATE child SET n = 77;
    ROLLBACK TO a;
    UPDATE t SET w = 'found' WHERE id = 7;
    SELECT id FROM t WHERE w = 'found' AND id > 0;
"""
TRIGGERS = """
    UPDATE child SET n = n + 1 WHERE id < 3;
    UPDATE log SET what = what || '.';
    SET CONSTRAINTS ALL DEFERRED;
    UPDATE child SET t = 99 WHERE id > 5;
    UPDATE child SET t = 9 WHERE id > 6;
    DELETE FROM child WHERE id = 6;
    SET CONSTRAINTS ALL IMMEDIATE;
    DELETE FROM t WHERE id = 9;
"""
LONG_VALUES = """
    UPDATE t SET v = repeat('a', 9000) WHERE id < 4;
    UPDATE t SET n = n + 1 WHERE id < 4;
    UPDATE t SET u = -u WHERE id = 1;
    UPDATE t SET v = repeat('b', 9000) WHERE id = 2;
"""
SCHEMA_CHANGE = """
    UPDATE t SET n = n + 1 WHERE id = 1;
    ALTER TABLE t ADD x text DEFAULT 'a default that the old versions do not store';
    UPDATE t SET n = n + 1;
    WITH a AS (UPDATE t SET n = 0 WHERE id = 1 RETURNING ctid)
        SELECT (ctid::text::point)[1] < 300 FROM a;
"""


def coordinator(c):
    return replicas.node_without(c, GROUP)


def create(c, schema, database=None):
    with c.connect(coordinator(c), database=database) as session:
        session.execute(f"SET nodedb.default_data_group = {GROUP}")
        session.execute("DROP TABLE IF EXISTS t, child, keyless, log")
        session.execute("DROP FUNCTION IF EXISTS note, find")
        session.execute(schema)


def outcome(session, statement):
    try:
        return sorted(session.execute(statement))
    except Error as error:
        return error.sqlstate, error.constraint


def compare(c, script, setting, end="ROLLBACK"):
    node = coordinator(c)
    contents = [f"SELECT md5(a::text) FROM {table} a" for table in ("t", "child", "keyless", "log")]
    with c.connect(node) as remote, c.connect(node, database=untidy.DATABASE) as plain:
        for statement in ["SET " + setting, "BEGIN", *script.split(";\n")[:-1], *contents, end,
                          *contents]:
            equal(outcome(remote, statement), outcome(plain, statement), setting + statement)


def create_both(c):
    create(c, SCHEMA)
    create(c, SCHEMA, untidy.DATABASE)


@test
def results_are_those_of_heap(c):
    create_both(c)
    scripts = DUPLICATES, SAVEPOINTS, ERRORS, TRIGGERS, LONG_VALUES
    for setting in ("nodedb.debug_batch_rows = 1", "nodedb.debug_batch_rows = 2", "work_mem = 64",
                    "default_transaction_isolation = 'repeatable read'"):
        for script in scripts:
            compare(c, script, setting)
    for script in (*scripts, SCHEMA_CHANGE):
        compare(c, script, "nodedb.debug_batch_rows = 0", "COMMIT")


@test
def the_next_statement_can_delete_a_long_value_that_was_stored_after_a_trigger(c):
    create(c, TABLE % 2 + """CREATE TABLE log (id int);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO log VALUES (new.id); RETURN new; END $$;
        CREATE TRIGGER b BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note()""")
    for change in ("UPDATE t SET v = repeat('a', 9000) WHERE id = 1",
                   "UPDATE t SET v = repeat('a', 9000), u = -u WHERE id = 2",
                   "INSERT INTO t (id, v) VALUES (3, repeat('a', 9000))"):
        c.execute(coordinator(c), f"BEGIN; {change}; DELETE FROM t WHERE v LIKE 'a%'; COMMIT")
    equal(c.execute(coordinator(c), "SELECT id FROM t"), [])


def count_requests(c, session, *statements):
    """Return the numbers of requests to branches and of lock requests."""
    def totals():
        return [metric(c, session.node, f"nodedb_{kind}_requests_total")
                for kind in ("remote", "lock")]
    before = totals()
    for statement in statements:
        session.execute(statement)
    return [new - old for new, old in zip(totals(), before)]


@test
def requests_do_not_grow_with_the_rows(c):
    create(c, TABLE % 2000)
    with Session(c, coordinator(c)) as session:
        session.execute("UPDATE t SET n = 1 WHERE id = 1")
        session.execute("BEGIN")
        for statement, requests in (("SELECT FROM t WHERE id = 2 FOR UPDATE", 1),
                                    ("DELETE FROM t WHERE id = 3", 1),
                                    ("UPDATE t SET n = 1 WHERE id = 2", 1),
                                    ("UPDATE t SET n = 2 WHERE id = 2", 1)):
            equal(count_requests(c, session, statement)[0], requests, statement)
        session.execute("COMMIT")
        for statement in ("UPDATE t SET n = n + 1", "UPDATE t SET w = id",
                          "SELECT FROM t FOR UPDATE", "DELETE FROM t USING "
                          "generate_series(1, 2) i WHERE id > i"):
            requests, locks = count_requests(c, session, statement)
            equal(requests <= 20 and locks <= 50, True, f"{requests} and {locks} for {statement}")


@test
def an_unchanged_toast_value_is_not_stored_again(c):
    create(c, TABLE % 1 + "UPDATE t SET v = repeat('x', 200000)")
    for change in ("n = n + 1", "u = u + 1") * 2:
        c.execute(coordinator(c), "UPDATE t SET " + change)
    for node in replicas.holders(c, GROUP):
        equal(c.execute(node, "SELECT n, u, v = repeat('x', 200000),"
                        " pg_total_relation_size('t') < 400000 FROM t"), [("2", "3", "t", "t")])


def update_behind_another(c, other_node, *settings):
    """The scan reads all rows. The other transaction changes some while the first lock waits."""
    with Session(c, coordinator(c), *settings) as session, Session(c, other_node) as other:
        other.execute("DELETE FROM t; INSERT INTO t SELECT i, 0 FROM generate_series(1, 30) i")
        other.execute("BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE")
        session.execute("BEGIN; SET enable_seqscan = off; SELECT 1")
        before = metric(c, session.node, "nodedb_remote_requests_total")
        session.start("UPDATE t SET n = n + 1 WHERE n < 50 AND id > 0")
        wait_until_blocked(c, session, other)
        other.execute("UPDATE t SET n = id * 10 WHERE id IN (1, 7); DELETE FROM t WHERE id = 9;"
                      "COMMIT")
        equal(session.end(), "ok")
        equal(outcome(session, "COMMIT"), [])
        requests = metric(c, session.node, "nodedb_remote_requests_total") - before
        equal(session.execute("SELECT count(*), sum(n) FROM t"), [("29", "108")])
        equal(requests < 26, True, f"{requests} requests")


@test
def a_row_that_changes_after_the_scan_is_checked_again(c):
    create(c, TABLE % 0)
    for node in coordinator(c), c.leader(GROUP):
        update_behind_another(c, node)


@test
def queued_changes_block_others_and_can_deadlock(c):
    create(c, TABLE % 2)
    for node in coordinator(c), c.leader(GROUP):
        with Session(c, coordinator(c)) as first, Session(c, node) as second:
            first.execute("SET deadlock_timeout = 60000")
            first.execute("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1")
            fails("55P03", second.execute, "SELECT FROM t WHERE id = 1 FOR SHARE NOWAIT")
            second.execute("SET deadlock_timeout = 50; BEGIN; DELETE FROM t WHERE id = 2")
            first.start("UPDATE t SET n = n + 1 WHERE id = 2")
            wait_until_blocked(c, first, second)
            fails("40P01", second.execute, "DELETE FROM t WHERE id = 1")
            equal(first.end(), "ok")
            first.execute("COMMIT")
    equal(c.execute(coordinator(c), "SELECT n FROM t"), [("2",), ("2",)])


def need_planted_bugs(c):
    if c.value(1, "SHOW nodedb.planted_bugs") != "on":
        skip("this build has no planted bugs")


@test
def a_lost_lock_fails_the_transaction(c):
    need_planted_bugs(c)
    create(c, TABLE % 1)
    with Session(c, coordinator(c)) as session, Session(c, c.leader(GROUP)) as other:
        session.execute("BEGIN; UPDATE t SET n = n + 1")
        other.execute("SET nodedb.debug_skip_locks = 100; SET lock_timeout = '20s'")
        other.execute("UPDATE t SET n = n + 10")
        fails("40001", session.execute, "COMMIT")
        equal(session.value("SELECT n FROM t"), "10")


@test
def a_lost_lock_cannot_hide_a_child_in_another_group(c):
    """The other transaction only locks the parent, so heap has no conflict to report later."""
    need_planted_bugs(c)
    for work in ("DELETE FROM t",
                 "SELECT FROM t FOR UPDATE; TABLE child; INSERT INTO child VALUES (NULL)"):
        create(c, TABLE % 1)
        c.execute(1, "CREATE TABLE child (t int REFERENCES t ON DELETE CASCADE)")
        with Session(c, coordinator(c)) as session, Session(c, c.leader(GROUP)) as other:
            session.execute("BEGIN; " + work)
            other.execute("SET nodedb.debug_skip_locks = 100; SET lock_timeout = '1s'")
            ends = [outcome(other, "INSERT INTO child VALUES (1)"), outcome(session, "COMMIT")]
            equal(ends.count([]), 1, f"commits in {ends} after {work}")


@test
def planted_bugs_are_detected(c):
    def is_detected(check, *arguments):
        try:
            check(c, *arguments)
        except AssertionError:
            return True
        return False
    need_planted_bugs(c)
    create_both(c)
    for bug, script in (("replaced_row_live", DUPLICATES), ("queue_in_savepoint", SAVEPOINTS),
                        ("changed_value_kept", LONG_VALUES)):
        equal(is_detected(compare, script, "nodedb.debug_remote_bug = " + bug), True, bug)
    create(c, TABLE % 0)
    equal(is_detected(update_behind_another, c.leader(GROUP),
                      "SET nodedb.debug_remote_bug = lock_index_ignored"), True)


@test
def a_row_is_not_own_because_of_an_equal_transaction_id(c):
    """After it has read the row, the statement takes the ID that the row has on the replica."""
    create(c, TABLE % 1)
    here = coordinator(c)
    highest = max(int(c.value(node, "SELECT txid_current()")) for node in c)
    for node in c:
        c.execute(node, "DO $$BEGIN WHILE txid_current() < %d LOOP COMMIT; END LOOP; END$$"
                  % (highest + 100 * (node != here)))
    c.execute(here, "UPDATE t SET n = 0")
    with Session(c, here) as holder, Session(c, here) as waiter:
        waiter.execute("""CREATE TEMP TABLE used ();
            CREATE FUNCTION pg_temp.take_ids() RETURNS int LANGUAGE plpgsql AS $$BEGIN
                FOR i IN 1..300 LOOP
                    BEGIN INSERT INTO used SELECT; EXCEPTION WHEN raise_exception THEN END;
                END LOOP; RETURN 1; END$$""")
        holder.execute("BEGIN; UPDATE t SET n = n + 1")
        waiter.start("BEGIN; UPDATE t SET n = n + pg_temp.take_ids(); COMMIT")
        poll("the wait", lambda: c.value(
            here, "SELECT wait_event_type FROM pg_stat_activity WHERE pid = $1",
            waiter.pid) == "Lock")
        holder.execute("COMMIT")
        outcome = waiter.end()
    equal(c.value(here, "SELECT n FROM t"), "2", outcome)


def end_branch(c, session):
    """Returns whether the session had one."""
    query = "SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'node %, pid ' || $1"
    for node in replicas.holders(c, GROUP):
        for pid, in c.execute(node, query, session.pid):
            os.kill(int(pid), signal.SIGTERM)
            poll("the branch to end", lambda: (pid,) not in c.execute(node, query, session.pid))
            return True
    return False


@test
def the_queue_survives_its_branch_and_its_leader(c):
    create(c, SCHEMA)
    with Session(c, coordinator(c)) as session:
        session.execute("BEGIN; SET CONSTRAINTS ALL DEFERRED")
        for statement in ("UPDATE child SET t = 20 WHERE id < 3",
                          "UPDATE t SET n = n + 1 WHERE id < 20",
                          "UPDATE t SET n = n + 1 WHERE id < 3", "DELETE FROM child WHERE id = 1"):
            session.execute(statement)
            equal(end_branch(c, session), True)
        session.execute("COMMIT")
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE t SET n = 100 WHERE id = 30")
        equal(end_branch(c, session), True)
        session.execute("COMMIT")
        leader = c.leader(GROUP)
        session.execute("BEGIN; UPDATE t SET n = n + 1000 WHERE id < 3")
        c.kill(leader)
        session.execute("COMMIT")
        c.start(leader)
        c.wait_ready()
        equal(session.execute("SELECT sum(n), (SELECT sum(t) FROM child) FROM t"), [("2121", "53")])


def append_to_rows(session, seed, history, stop):
    """Append a unique word to several rows, and record the values that each commit has left."""
    draw = random.Random(seed)
    while not stop.is_set():
        word, low = f" {draw.getrandbits(48):x}", draw.randrange(1, 36)
        try:
            session.execute(f"BEGIN; SET LOCAL nodedb.debug_batch_rows = {draw.choice((0, 0, 2))}")
            rows = session.execute("UPDATE t SET v = v || $1 WHERE id BETWEEN $2 AND $2 + 4"
                                   " RETURNING id, v", word, low)
            session.execute(f"SAVEPOINT a; DELETE FROM t WHERE id = {low}; ROLLBACK TO a")
            session.execute("UPDATE t SET n = n + 5 WHERE id = $1", low)
            session.execute("COMMIT")
            history.append(rows)
        except Error as error:
            history.append(error.sqlstate)
            session.execute("ROLLBACK")


@long_test
def no_update_is_lost_under_failures(c):
    def advance(count):
        goal = len(history) + count
        poll("more transactions", lambda: len(history) >= goal)
    create(c, TABLE % 40)
    history, stop, survivor = [], threading.Event(), replicas.holders(c, GROUP)[0]
    sessions = [Session(c, node, "SET enable_seqscan = off", "SET enable_bitmapscan = off")
                for node in [coordinator(c)] * 3 + [survivor]]
    threads = [threading.Thread(target=append_to_rows, args=(session, seed, history, stop))
               for seed, session in enumerate(sessions)]
    for thread in threads:
        thread.start()
    try:
        advance(400)
        equal([entry for entry in history if isinstance(entry, str)], [], "errors without a fault")
        for victim in replicas.holders(c, GROUP)[1:]:
            c.lead(GROUP, victim)
            for session in sessions[:3] * 2:
                end_branch(c, session)
                advance(10)
            c.kill(victim)
            advance(50)
            c.start(victim)
            c.wait_ready()
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    final = dict(c.execute(survivor, "SELECT id, v FROM t"))
    commits = [entry for entry in history if not isinstance(entry, str)]
    equal({entry for entry in history if isinstance(entry, str)} - {"40001", "40P01"}, set())
    equal([row for rows in commits for row in rows if not final[row[0]].startswith(row[1])], [])
    equal(sum(value.count(" ") for value in final.values()), 5 * len(commits))
    equal(int(c.value(survivor, "SELECT sum(n) FROM t")), 5 * len(commits))


main()

#!/usr/bin/env python3
"""With nodedb.scope = server, a CACHE 1 sequence behaves across nodes as it does on one server.

CYCLE works in either scope. 050_sequences.py tests the per-node ranges of scope "database".
"""
import itertools
import os
import re
import signal
import subprocess
import threading
from contextlib import contextmanager

from harness import Cluster, Error, equal, fails, long_test, main, poll, setup, skip, test
from postgres import BIN
from scenario import Session, local, make, release, stopped, wait_until_blocked
from workers import paused

# A failover leaves a gap, so a busy machine must not cause one.
setup(nodes=3, conf=["nodedb.max_leased_sequences = 16", "nodedb.election_timeout = 5000"])


def draw(c, sequence, times, database=None):
    """Draw values one after the other, each on the next node."""
    return [int(c.value(1 + n % 3, "SELECT nextval($1)", sequence, database=database))
            for n in range(times)]


def check_position(c, sequence, last, called):
    for i in c:
        with c.connect(i) as s:
            equal(s.execute("SELECT last_value, is_called FROM " + sequence),
                  [(str(last), "t" if called else "f")], "node %d" % i)
            equal(s.value("SELECT last_value FROM pg_sequences WHERE sequencename = $1", sequence),
                  str(last) if called else None, "pg_sequences on node %d" % i)


def check_cycle(c):
    c.execute(1, "CREATE SEQUENCE up MINVALUE 2 MAXVALUE 5 START 4 CYCLE CACHE 3;"
              "CREATE SEQUENCE down INCREMENT -4 MINVALUE -9 MAXVALUE 0 CYCLE")
    c.wait_caught_up()
    equal(draw(c, "up", 7), [4, 5, 2, 3, 4, 5, 2])
    equal(draw(c, "down", 4), [0, -4, -8, 0])
    for i in c:
        rows = c.execute(i, "SELECT nextval('up') FROM generate_series(1, 20)")
        equal([int(v) for v, in rows], [3, 4, 5, 2] * 5)
    c.execute(2, "ALTER SEQUENCE up NO CYCLE")
    c.wait_caught_up()
    equal([c.value(2, "SELECT nextval('up')") for _ in range(3)], ["3", "4", "5"])
    fails("2200H", c.value, 2, "SELECT nextval('up')")
    c.execute(1, "DROP SEQUENCE up, down")


@test
def last_value_is_exact_while_the_statement_has_a_batch(c):
    c.execute(1, "CREATE SEQUENCE batched; CREATE FUNCTION draw_and_look() RETURNS bigint"
                 " LANGUAGE sql AS $$SELECT nextval('batched') FROM generate_series(1, 20);"
                 " SELECT last_value FROM batched$$")
    equal([c.value(node, "SELECT draw_and_look()") for node in (1, 2)], ["20", "40"])
    c.execute(1, "DROP FUNCTION draw_and_look; DROP SEQUENCE batched")


@test
def cycle_works_in_both_scopes(c):
    check_cycle(c)
    c.execute(1, "ALTER ROLE postgres SET nodedb.scope = database")
    try:
        check_cycle(c)
    finally:
        c.execute(1, "ALTER ROLE postgres RESET nodedb.scope")


@test
def inserts_through_all_nodes_leave_no_gaps(c):
    c.execute(1, "CREATE TABLE note (id serial, g int GENERATED ALWAYS AS IDENTITY, v int);"
              "INSERT INTO note (v) VALUES (0), (0)")
    c.wait_caught_up()
    statements = [
        "INSERT INTO note (v) VALUES (0)",
        "INSERT INTO note (v) VALUES (0), (0), (0)",
        "INSERT INTO note (v) SELECT generate_series(1, 333)",
        "COPY note (v) FROM PROGRAM 'seq 1 70'",
        "DO $$ BEGIN FOR n IN 1..21 LOOP INSERT INTO note (v) VALUES (0); END LOOP; END $$"]
    for statement in statements:
        for i in c:
            c.execute(i, statement)
    equal(c.execute(1, "SELECT count(DISTINCT id), max(id), bool_and(id = g) FROM note"),
          [("1286", "1286", "t")])
    with c.connect(2) as one, c.connect(3) as other:
        one.execute("BEGIN")
        one.execute("INSERT INTO note (v) SELECT generate_series(1, 20)")
        equal(other.value("INSERT INTO note (v) VALUES (0) RETURNING id"), "1307")
        equal(one.execute("SELECT currval('note_id_seq'), lastval()"), [("1306", "1306")])
        one.execute("ROLLBACK")
        equal(one.value("INSERT INTO note (v) VALUES (0) RETURNING id"), "1308")


@test
def concurrent_sessions_share_the_values(c):
    c.execute(1, "CREATE SEQUENCE single; CREATE SEQUENCE bulk")
    c.wait_caught_up()
    singles, bulks = {i: [] for i in c}, {i: [] for i in c}

    def work(i):
        with c.connect(i) as s:
            for n in range(50):
                singles[i].append(int(s.value("SELECT nextval('single')")))
                rows = s.execute("SELECT nextval('bulk') FROM generate_series(1, $1::int)", n + 1)
                bulks[i] += [int(v) for v, in rows]

    threads = [threading.Thread(target=work, args=(i,)) for i in c]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(sorted(sum(singles.values(), [])), list(range(1, 151)))
    equal(len(set(sum(bulks.values(), []))), 3 * 1275)
    for i in c:
        equal(bulks[i], sorted(bulks[i]))


@test
def positions_are_exact(c):
    c.execute(1, "CREATE SEQUENCE shown START 5; CREATE ROLE stranger")
    c.wait_caught_up()
    check_position(c, "shown", 5, False)
    equal(draw(c, "shown", 4), [5, 6, 7, 8])
    check_position(c, "shown", 8, True)
    dump = subprocess.run([BIN + "/pg_dump", "--data-only", "-t", "shown", c.dsn(2)], check=True,
                          stdout=subprocess.PIPE, text=True).stdout
    equal(re.findall(r"setval\('public.shown', (.*)\)", dump), ["8, true"])
    with c.connect(3) as s:
        equal(s.value("SELECT tableoid::regclass FROM shown WHERE last_value = 8"), "shown")
    for i in c:
        c.execute(i, "SELECT setval('shown', $1)", 1000 - 100 * i)
        equal(draw(c, "shown", 3), [1000 - 100 * i + n for n in (1, 2, 3)])
    c.execute(2, "SELECT setval('shown', 50, false)")
    check_position(c, "shown", 50, False)
    fails("42501", c.execute, 2, "SET ROLE stranger; SELECT last_value FROM shown")
    fails("42501", c.execute, 2, "SET ROLE stranger; ALTER SEQUENCE shown INCREMENT 2")
    equal(draw(c, "shown", 2), [50, 51])


@test
def schema_changes_continue_from_the_last_value(c):
    c.execute(1, "CREATE SCHEMA a; CREATE SEQUENCE a.s; CREATE SEQUENCE a.t START 500")

    def change(i, command, sequence, values):
        c.execute(i, command)
        c.wait_caught_up()
        equal(draw(c, sequence, len(values)), values, command)

    change(1, "SELECT nextval('a.t')", "a.s", [1, 2])
    change(2, "ALTER SEQUENCE a.s INCREMENT 10", "a.s", [12, 22])
    change(3, "GRANT USAGE ON a.s TO PUBLIC; SELECT nextval('a.s')", "a.s", [42, 52])
    fails("22023", c.execute, 2, "ALTER SEQUENCE a.s MAXVALUE 51")
    change(1, "ALTER SEQUENCE a.s RESTART WITH 3 INCREMENT 1", "a.s", [3, 4])
    change(2, "ALTER SEQUENCE a.s MAXVALUE 6", "a.s", [5, 6])
    for i in c:
        fails("2200H", c.value, i, "SELECT nextval('a.s')")
    change(3, "ALTER SEQUENCE a.s NO MAXVALUE", "a.s", [7])
    change(2, "ALTER TABLE a.s RENAME TO u; ALTER TABLE a.t RENAME TO s", "a.s", [501, 502])
    equal(draw(c, "a.u", 2), [8, 9])
    change(3, "DROP SEQUENCE a.s; CREATE SEQUENCE a.s", "a.s", [1, 2])
    change(2, "ALTER SCHEMA a RENAME TO b; CREATE SCHEMA a; CREATE SEQUENCE a.s", "a.s", [1, 2])
    assert min(draw(c, "b.s", 2)) > 2
    change(1, "CREATE TABLE emptied (id serial)", "emptied_id_seq", [1, 2, 3])
    change(2, "TRUNCATE emptied RESTART IDENTITY; INSERT INTO emptied DEFAULT VALUES",
           "emptied_id_seq", [2, 3])


@test
def a_rollback_of_privileges_keeps_the_drawn_values(c):
    c.execute(1, "CREATE ROLE drawer; CREATE SCHEMA granted; CREATE SEQUENCE granted.ordered;"
              " CREATE SEQUENCE granted.ranged CACHE 2")
    for sequence in "granted.ordered", "granted.ranged":
        values = []
        for command in (f"GRANT USAGE ON {sequence} TO drawer",
                        "REVOKE ALL ON ALL SEQUENCES IN SCHEMA granted FROM drawer",
                        "GRANT USAGE ON SCHEMA granted TO drawer",
                        "ALTER SCHEMA granted OWNER TO drawer"):
            for node in c:
                with c.connect(node) as s:
                    s.execute("BEGIN; SAVEPOINT s")
                    for undo in "ROLLBACK TO s", "ROLLBACK":
                        s.execute(command)
                        values.append(s.value("SELECT nextval($1)", sequence))
                        s.execute(undo)
                equal(len(set(values)), len(values), f"{command}: {values}")
        # These commands lock the sequence's row, so only their transaction can take values.
        for there, back in (("SCHEMA granted RENAME TO g", "SCHEMA g RENAME TO granted"),
                            (f"SEQUENCE {sequence} OWNER TO drawer",
                             f"SEQUENCE {sequence} OWNER TO postgres")):
            values.append(c.value(2, f"ALTER {there}; ALTER {back}; SELECT"
                                  f" max(nextval('{sequence}')) FROM generate_series(1, 999)"))
        values += map(str, draw(c, sequence, 3))
        equal(len(set(values)), len(values), str(values))


@contextmanager
def paused_while_idle(c, node, pid):
    """Stop the process at a moment when it has no transaction, and so no lock."""
    def pause():
        os.kill(pid, signal.SIGSTOP)
        if c.value(node, "SELECT wait_event_type = 'Extension' AND NOT EXISTS (SELECT FROM pg_locks"
                   " WHERE pid = $1) FROM pg_stat_activity WHERE pid = $1", pid) == "t":
            return True
        os.kill(pid, signal.SIGCONT)
    try:
        poll("process %d to be idle" % pid, pause)
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@test
def a_wait_for_a_lease_becomes_a_wait_for_the_migration_that_blocks_it(c):
    c.lead(1, 1)
    for cache, leasing_node in (1, 1), (2, 2):
        make(c, f"CREATE SEQUENCE late{cache} CACHE {cache}")
        worker = int(c.value(leasing_node, "SELECT pid FROM pg_stat_activity"
                             " WHERE backend_type = 'nodedb leases' AND datname = 'nodedb'"))
        with Session(c, 2) as client, Session(c, 3) as migration:
            with paused_while_idle(c, leasing_node, worker):
                client.start(f"SELECT nextval('late{cache}')")
                poll("the wait for the lease", lambda: c.value(
                    2, "SELECT state = 'active' AND wait_event_type = 'Extension'"
                    " FROM pg_stat_activity WHERE pid = $1", client.pid) == "t")
                migration.execute(f"BEGIN; ALTER SEQUENCE late{cache} RENAME TO later{cache}")
            wait_until_blocked(c, client, migration)
            migration.execute("COMMIT")
            equal((client.end(), client.rows), ("ok", [("1",)]))


@test
def leases_do_not_abort_alter_sequence(c):
    make(c, "CREATE SEQUENCE busy CACHE 2")
    with Session(c, 2) as first, Session(c, 3) as second, Session(c, 1) as migration:
        for client in first, second:
            client.start("DO 'BEGIN LOOP PERFORM nextval(''busy''); END LOOP; END'")
        try:
            for cache in range(2, 150):
                migration.execute(f"ALTER SEQUENCE busy CACHE {cache}")
        finally:
            for client in first, second:
                client.connection.cancel()
        equal((first.end(), second.end()), ("57014", "57014"))


@test
def last_value_of_a_cached_sequence_covers_all_drawn_values(c):
    """The lease worker of node 2 cannot advance its local sequence meanwhile."""
    c.execute(2, "CREATE SEQUENCE covered CACHE 20; SELECT nextval('covered')")
    c.execute(2, "SELECT max(nextval('covered')) FROM generate_series(1, 250)")
    with paused(c, 2, "leases"):
        drawn = c.value(1, "SELECT max(nextval('covered')) FROM generate_series(1, 5000)")
        end = c.value(1, "SELECT last_value FROM nodedb.sequences WHERE name = 'covered'")
        equal(int(end) >= int(drawn), True)
        check_position(c, "covered", end, True)


@test
def last_value_can_be_the_first_read_of_a_snapshot(c):
    """Node 2 has not applied the last commit when the statement begins."""
    c.execute(1, "CREATE SEQUENCE first_read CACHE 20; CREATE TABLE read_later (n int)")
    c.execute(1, "SELECT nextval('first_read')")
    end = c.value(1, "SELECT last_value FROM nodedb.sequences WHERE name = 'first_read'")
    cases = itertools.product(("repeatable read", "serializable"), ("BEGIN", "SELECT"), (
        "SELECT pg_sequence_last_value('first_read')", "SELECT last_value FROM first_read"))
    for count, (level, opening, query) in enumerate(cases, 1):
        with c.connect(2) as s:
            s.execute(f"SET default_transaction_isolation = '{level}'")
            s.execute(opening)
            with paused(c, 2, "applier"):
                c.execute(1, "INSERT INTO read_later VALUES (1)")
                s.send(query)
                poll("a wait", lambda: not s.waiting() or local(
                    c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND state = 'active'"
                    " AND wait_event_type = 'Extension'", s.pid))
            equal(s.result(), [(end,)], query)
            equal(s.value("SELECT count(*) FROM read_later"), str(count), query)


@test
def last_value_follows_a_sequence_that_replaces_another(c):
    """The worker reads the new row before the commit has invalidated its caches."""
    create = "CREATE SEQUENCE replaced CACHE 20; SELECT nextval('replaced')"
    worker_has_run = """SELECT FROM pg_stat_activity worker, pg_stat_activity session
        WHERE worker.backend_type = 'nodedb leases' AND worker.datid = session.datid
        AND session.pid = $1 AND worker.state = 'idle'
        AND worker.state_change > session.query_start"""

    def await_local_sequence():
        poll("last_value", lambda: local(c, 1, "SELECT is_called FROM replaced") == "t")

    c.execute(1, create)
    await_local_sequence()
    with Session(c, 1, "SET nodedb.stop_at = 'before-advance'") as migration:
        migration.start("DROP SEQUENCE replaced;" + create)
        stopped(c, 1, "before-advance", migration.pid)
        poll("the worker", lambda: c.execute(1, worker_has_run, migration.pid, consistency="local"))
        release(c, 1, "before-advance")
        equal(migration.end(), "ok")
    await_local_sequence()


def restart_lease_workers(c):
    """A database's worker also ends when it is idle. A new one looks at all unused sequences."""
    for i in c:
        c.execute(i, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                  " WHERE backend_type = 'nodedb leases' AND datname = current_database()")


@test
def a_locked_sequence_delays_no_lease_of_another(c):
    make(c, "CREATE TABLE unused (id serial); CREATE SEQUENCE one; CREATE SEQUENCE two CACHE 5")
    with c.connect(1) as migration:
        migration.execute("BEGIN; DROP TABLE unused")
        restart_lease_workers(c)
        equal(migration.value("SELECT nextval('one')"), "1")
        equal(c.value(2, "SELECT nextval('two')"), "1")
        migration.execute("COMMIT")


@long_test
def a_lease_does_not_wait_for_more_sequences_than_there_are_locks(_):
    """Each of them was used before there was a cluster, so it gets a row in its own commit."""
    count = 10000
    rows = "SELECT count(*) FROM nodedb.sequences"
    with Cluster(1, initialize=False, tidy="it has only one server",
                 conf=["max_locks_per_transaction = 10", "max_connections = 30"]) as c:
        for first in range(0, count, 200):
            c.execute(1, ";".join(f"CREATE SEQUENCE s{n} CACHE 2; SELECT setval('s{n}', 5)"
                                  for n in range(first, first + 200)))
        c.execute(1, "SELECT nodedb.init_cluster(name => 'node1')")
        c.wait_ready()
        equal(c.value(1, "SELECT nextval('s9999')"), "6")
        equal(int(c.value(1, rows)) < count, True, "the worker has rows left to insert")
        poll("all rows", lambda: int(c.value(1, rows)) == count, 600)
        restart_lease_workers(c)
        equal(c.value(1, "SELECT setval('s5', 77)"), "77")
        poll("the local sequence", lambda: local(c, 1, "SELECT last_value FROM s5") == "77")


@test
def dropping_a_schema_locks_a_table_before_its_sequence(c):
    make(c, "CREATE SCHEMA gone; CREATE TABLE gone.t (id serial)")
    with Session(c, 2, "SET lock_timeout = '20s'") as client, Session(c, 3) as migration:
        client.execute("BEGIN; LOCK gone.t IN ROW EXCLUSIVE MODE")
        wait_until_blocked(c, migration.start("DROP SCHEMA gone CASCADE"), client)
        client.execute("INSERT INTO gone.t DEFAULT VALUES; COMMIT")
        equal(migration.end(), "ok")


@test
def cached_sequences_keep_their_ranges(c):
    c.execute(1, "CREATE SEQUENCE cached CACHE 2")
    c.wait_caught_up()
    equal(draw(c, "cached", 4), [1, 101, 201, 2])


@test
def scopes_can_be_mixed(c):
    c.execute(1, "CREATE SEQUENCE mixed")
    c.wait_caught_up()
    equal(draw(c, "mixed", 2), [1, 2])
    equal(c.value(2, "SET nodedb.scope = database; SELECT nextval('mixed')"), "101")
    c.wait_caught_up()
    equal(draw(c, "mixed", 2), [201, 202])


@test
def more_sequences_than_fit_in_memory(c):
    c.execute(1, "".join("CREATE SEQUENCE many%d;" % n for n in range(20)))
    c.wait_caught_up()
    query = "SELECT nextval('many' || n) FROM generate_series(0, 19) n"
    for (first,), (second,) in zip(c.execute(2, query), c.execute(3, query)):
        assert int(first) == 1 and int(second) > 1, (first, second)


@test
def each_database_has_its_own_sequences(c):
    c.execute(1, "CREATE SEQUENCE twin; CREATE SEQUENCE cached_twin CACHE 2")
    c.wait_caught_up()
    equal(draw(c, "twin", 2), [1, 2])
    for _ in range(2):
        c.execute(2, "CREATE DATABASE second TEMPLATE template0")
        c.execute(3, "CREATE SEQUENCE twin; CREATE SEQUENCE cached_twin CACHE 2", database="second")
        c.wait_caught_up()
        equal(draw(c, "twin", 4, "second"), [1, 2, 3, 4])
        equal(draw(c, "cached_twin", 4, "second"), [1, 101, 201, 2])
        equal(c.value(2, "SELECT last_value FROM twin", database="second"), "4")
        c.execute(1, "DROP DATABASE second WITH (FORCE)")
    equal(draw(c, "twin", 2), [3, 4])


@test
def values_ascend_when_the_leader_changes(c):
    c.execute(1, "CREATE SEQUENCE moved")
    c.wait_caught_up()
    first = c.leader()
    values = draw(c, "moved", 3)
    for node in first % 3 + 1, first:
        c.lead(1, node)
        values += draw(c, "moved", 3)
    equal(values, sorted(set(values)))


@long_test
def values_ascend_when_the_leader_fails(c):
    """Each value exceeds all that were returned before its statement began."""
    c.execute(1, "CREATE TABLE failed (id bigserial)")
    c.wait_caught_up()
    insert = "INSERT INTO failed SELECT FROM generate_series(1, 11) RETURNING id"
    values, wrong, stop = [0], [], threading.Event()

    def work(i):
        while not stop.wait(0.02):
            floor = max(values)
            try:
                rows = c.execute(i, insert)
            except (Error, TimeoutError):
                continue
            wrong.extend((i, floor, v) for v, in rows if int(v) <= floor)
            values.extend(int(v) for v, in rows)

    def wait_for_progress():
        before = len(values)
        poll("progress", lambda: len(values) > before + 200, 120)

    threads = [threading.Thread(target=work, args=(i,), daemon=True) for i in c]
    for thread in threads:
        thread.start()
    try:
        for fail, recover in (c.kill, c.start), (c.pause, c.resume):
            wait_for_progress()
            leader = c.leader()
            fail(leader)
            wait_for_progress()
            recover(leader)
            c.wait_ready()
        wait_for_progress()
    finally:
        stop.set()
    for thread in threads:
        thread.join()
    equal(wrong[:5], [])
    equal(c.execute(1, "SELECT id FROM failed GROUP BY 1 HAVING count(*) > 1 LIMIT 5"), [])


@long_test
def values_are_unique_across_a_partition(_):
    if os.geteuid() != 0:
        skip("network namespaces need root")
    with Cluster(nodes=3, netns=True, conf=["nodedb.election_timeout = 2000"]) as c:
        c.execute(1, "CREATE SEQUENCE split")
        c.wait_caught_up()
        values = draw(c, "split", 3)
        old = c.leader()
        other = old % 3 + 1
        with c.connect(old) as isolated:
            isolated.execute("SET nodedb.commit_timeout = 1000")
            c.isolate(old)

            def stops():
                try:
                    values.append(int(isolated.value("SELECT nextval('split')")))
                except Error as error:
                    equal(error.sqlstate, "57P03")
                    return True

            poll("the old leader stops handing out values", stops)
        poll("a new leader", lambda: c.leader(1, other) != old)
        values.append(int(c.value(other, "SELECT nextval('split')")))
        c.heal()
        c.wait_ready()
        values += draw(c, "split", 3)
        equal(values, sorted(set(values)))


main()

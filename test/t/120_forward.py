#!/usr/bin/env python3
"""Transactions run on the node that leads their data (src/pg/branch)."""
import threading

from harness import Error, equal, fails, main, poll, same_everywhere, setup, test
from scenario import Session, effect, local, make, release, stop_applier, stopped

HOT = 5

setup(nodes=3, init_options="data_groups => 3", conf=[
    "nodedb.max_branches = 14", "nodedb.forward = on",
    "nodedb.statement_retries = 0", "deadlock_timeout = 200"])


def away(c):
    """A node that does not lead the tables' group."""
    return next(i for i in c if i != c.leader())


def branches(c, i):
    return int(c.value(i, "SELECT count(*) FROM pg_stat_activity "
                          "WHERE backend_type = 'nodedb branch'"))


@test
def tables_are_made(c):
    make(c, "CREATE TABLE hot (id int PRIMARY KEY, n int NOT NULL DEFAULT 0)",
         "INSERT INTO hot SELECT i FROM generate_series(0, 19) i",
         "CREATE TYPE mood AS ENUM ('sad', 'glad')",
         "CREATE TABLE kinds (id serial PRIMARY KEY, t text, m mood, a int[], j jsonb,"
         " at timestamptz DEFAULT now(), d numeric(10, 2), b bytea)",
         "SET nodedb.default_data_group = 2; CREATE TABLE far (id int PRIMARY KEY, n int)",
         "INSERT INTO far SELECT i, 0 FROM generate_series(0, 19) i",
         "SET nodedb.default_data_group = 3; CREATE TABLE third (id int PRIMARY KEY, n int)",
         "INSERT INTO third SELECT i, 0 FROM generate_series(0, 19) i")
    for group, node in (3, 1), (1, 2), (2, 3):
        c.lead(group, node)     # it stays there while node 1 leads the other groups


def write_together(c, rounds, *firsts):
    """Three writers a node: a row of one of these tables, then one of hot. What failed."""
    failed = []

    def work(node):
        with c.connect(node, timeout=30) as s:
            for i in range(rounds):
                row, other = sorted((i % HOT, (i + 1) % HOT))
                first = firsts[i % len(firsts)]
                try:
                    s.execute("BEGIN")
                    s.execute("UPDATE %s SET n = n + 1 WHERE id = $1" % first, row)
                    s.execute("SELECT n FROM %s WHERE id = $1" % first, row)
                    s.execute("UPDATE hot SET n = n + 1 WHERE id = $1", other)
                    s.execute("COMMIT")
                except Error as error:
                    failed.append(str(error))
                    s.execute("ROLLBACK")

    threads = [threading.Thread(target=work, args=(i,)) for i in c for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return failed


@test
def writers_of_one_row_wait_instead_of_failing(c):
    """Each reads what it changes, so that a lost update would show."""
    equal(write_together(c, 30, "hot"), [])
    equal(c.value(2, "SELECT sum(n) FROM hot"), str(2 * 30 * 9))
    same_everywhere(c, "hot")


@test
def writers_of_rows_that_two_nodes_lead_wait_too(c):
    """Whoever begins with far runs on node 3, the others on node 2, which leads hot."""
    equal(write_together(c, 10, "far", "hot"), [])
    equal(c.value(2, "SELECT sum(n) FROM far"), str(5 * 9))
    same_everywhere(c, "hot", "far")


@test
def deadlock_over_three_nodes_ends_one(c):
    """A transaction that is of node 1 alone stands between two that are of several."""
    sessions = {i: Session(c, i) for i in c}
    sessions["alone"] = Session(c, 1)
    for i, (s, table, row) in enumerate(((1, "hot", 11), (2, "far", 11), ("alone", "third", 11),
                                         (3, "third", 12))):
        sessions[s].execute("BEGIN; UPDATE %s SET n = n + 1 WHERE id = %d" % (table, row))
    for s, table, row in ((1, "far", 11), (2, "third", 11), ("alone", "third", 12),
                          (3, "hot", 11)):
        sessions[s].start("UPDATE %s SET n = n + 1 WHERE id = %d" % (table, row))
    told = []
    while sessions:
        name = poll("one of them to end", lambda: [i for i in sessions if not sessions[i].busy()])
        with sessions.pop(name[0]) as s:
            told.append(s.end())
            s.execute("COMMIT")
    equal(sorted(told), ["40P01", "ok", "ok", "ok"])


@test
def deadlock_over_two_nodes_ends_one(c):
    """Clients of a third node, and of the two that lead: their own processes wait then."""
    for nodes in ((1, 1), (2, 3), (3, 2)):
        one, two = Session(c, nodes[0]), Session(c, nodes[1])
        with one, two:
            one.execute("BEGIN; UPDATE hot SET n = n + 1 WHERE id = 10")
            two.execute("BEGIN; UPDATE far SET n = n + 1 WHERE id = 10")
            one.start("UPDATE far SET n = n + 1 WHERE id = 10")
            two.start("UPDATE hot SET n = n + 1 WHERE id = 10")
            equal(sorted((one.end(), two.end())), ["40P01", "ok"], "clients of %s" % (nodes,))


@test
def upserts_of_a_row_that_another_node_leads_wait_too(c):
    make(c, "SET nodedb.default_data_group = 2; "
            "CREATE TABLE seats (id serial PRIMARY KEY, name varchar(20) UNIQUE, n int)")
    upsert = ("INSERT INTO seats (name, n) VALUES (%s, 1) "
              "ON CONFLICT (name) DO UPDATE SET n = seats.n + 1")
    with Session(c, 1) as one, Session(c, 3) as two:
        one.execute("BEGIN; UPDATE hot SET n = n + 1 WHERE id = 12")
        one.execute(upsert % "$1", "first")
        two.start(upsert % "'first'")
        poll("the second one waits", lambda: local(
            c, 3, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1 AND "
                  "wait_event_type = 'Lock'", two.pid) == "1" or not two.busy())
        one.execute("COMMIT")
        equal(two.end(), "ok")
    equal(c.value(1, "SELECT n FROM seats"), "2")


def waits_for_a_key(c, s):
    """On the node that leads far."""
    poll("the second one waits", lambda: not s.busy() or local(
        c, 3, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted") == "1")


# What one does to far, what another does meanwhile, and what that one hears after COMMIT.
MEETINGS = (
    ("UPDATE far SET n = 5 WHERE id IN (14, 15)",
     "UPDATE far SET n = n + 1 WHERE id BETWEEN 15 AND 15 RETURNING n", [("6",)]),
    ("UPDATE far SET n = 0 WHERE id = 15", "DELETE FROM far WHERE n = 6 RETURNING id", []),
    ("SELECT add_one(15)", "SELECT n FROM far WHERE id = 15 FOR SHARE", [("1",)]),
    ("SELECT FROM far WHERE id = 15 FOR SHARE", "SELECT add_one(15)", [("2",)]),
    ("INSERT INTO far VALUES (30, 0)", "INSERT INTO far VALUES (30, 1)", "23505"),
    ("UPDATE far SET id = 31 WHERE id = 30", "INSERT INTO far VALUES (31, 1)", "23505"),
    ("DELETE FROM far WHERE id = 31", "INSERT INTO near VALUES (31)", "23503"),
    ("INSERT INTO near VALUES (15)", "DELETE FROM far WHERE id = 15", "23503"),
)


@test
def rows_are_waited_for_however_they_are_found(c):
    """Both run on node 2: in branches, or as its own client. Node 3 leads far."""
    make(c, "CREATE TABLE near (id int REFERENCES far)",
         "CREATE FUNCTION add_one(k int) RETURNS int LANGUAGE sql AS "
         "'UPDATE far SET n = n + 1 WHERE id = k RETURNING n'")
    for nodes in (1, 3), (2, 3), (3, 1):
        for first, second, wanted in MEETINGS:
            with Session(c, nodes[0]) as one, Session(c, nodes[1]) as two:
                one.execute("BEGIN; UPDATE hot SET n = n WHERE id = 12; " + first)
                two.start("BEGIN; UPDATE %s SET n = n WHERE id = 13; %s" % (
                    "far" if nodes[1] == 3 else "third", second))
                waits_for_a_key(c, two)
                equal(two.busy(), True, second)
                one.execute("COMMIT")
                equal(two.rows if two.end() == "ok" else two.outcome, wanted, second)
                two.execute("COMMIT")
        make(c, "DELETE FROM near")


@test
def who_will_not_wait_for_a_kept_row_does_not(c):
    """What is shared does not wait at all. After an error the savepoint holds."""
    with Session(c, 1) as one, Session(c, 1) as two:
        one.execute("BEGIN; UPDATE hot SET n = n WHERE id = 12; UPDATE far SET n = n WHERE id = 0")
        two.execute("BEGIN; UPDATE third SET n = 1 WHERE id = 13")
        equal(two.value("SELECT id FROM far ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"), "1")
        two.execute("INSERT INTO near VALUES (0); ROLLBACK")
        two.execute("BEGIN; UPDATE hot SET n = 13 WHERE id = 13; SET LOCAL lock_timeout = 20")
        for wait in ("NOWAIT", ""):
            two.execute("SAVEPOINT a")
            fails("55P03", two.execute, "SELECT FROM far WHERE id = 0 FOR UPDATE " + wait)
            two.execute("ROLLBACK TO a")
        two.execute("COMMIT")
    equal(c.value(3, "SELECT n FROM hot WHERE id = 13"), "13")


@test
def a_session_draws_the_values_of_its_own_node(c):
    """As without forwarding: they go up, and none is left out."""
    make(c, "CREATE TABLE drawn (id int GENERATED ALWAYS AS IDENTITY, n int CHECK (n > 0))",
         "CREATE SEQUENCE few MAXVALUE 2", "CREATE FUNCTION draws(text) RETURNS bigint "
         "LANGUAGE plpgsql AS 'BEGIN RETURN nextval($1); END'")
    with c.connect(away(c)) as s:
        for forward in ("off", "on", "on", "off", "on"):
            s.execute("SET nodedb.forward = " + forward)
            s.execute("INSERT INTO drawn (n) VALUES (1)")
            s.execute("INSERT INTO drawn (n) SELECT 1 WHERE random() > 1")
            s.execute("INSERT INTO drawn (n) SELECT generate_series(1, 70)")
        equal(s.execute("SELECT count(*), max(id), lastval() FROM drawn"), [("355",) * 3])
        fails("23514", s.execute, "INSERT INTO drawn (n) VALUES (1), (1), (1), (1), (0)")
        s.execute("BEGIN; UPDATE hot SET n = 0 WHERE id = 19")
        equal(s.value("SELECT draws('drawn_id_seq')"), "361")
        equal(s.execute("SELECT setval('drawn_id_seq', 5000), draws('drawn_id_seq')"),
              [("5000", "5001")])
        s.execute("SAVEPOINT a")
        fails("2200H", s.execute, "SELECT draws('few') FROM hot")
        s.execute("ROLLBACK TO a; COMMIT")
        equal(s.value("SELECT nextval('drawn_id_seq')"), "5002")


@test
def values_that_are_lent_are_never_given_twice(c):
    def work(forward):
        with c.connect(away(c)) as s:
            s.execute("SET nodedb.forward = " + forward)
            for i in range(60):
                s.execute("INSERT INTO drawn (n) SELECT generate_series(1, %d)" % (i % 7))

    threads = [threading.Thread(target=work, args=(way,)) for way in ("on", "on", "on", "off")]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(c.execute(1, "SELECT count(*), count(DISTINCT id) FROM drawn WHERE id > 5002"),
          [("696", "696")])


@test
def a_session_finds_its_commit_on_its_own_node(c):
    """Also by what does not wait for other sessions' commits."""
    node = away(c)
    for key, (sql, wanted) in enumerate((
            ("SET nodedb.forward = off; INSERT INTO hot VALUES (%d)", "23505"),
            ("SET nodedb.read_consistency = local; SELECT 1 / count(*) FROM hot WHERE id = %d",
             "ok"),
            ("SELECT nodedb.session_token(), %d", "ok")), 40):
        with Session(c, node) as s:
            stop_applier(c, node, "apply-read")
            s.execute("INSERT INTO hot VALUES (%d)" % key)
            stopped(c, node, "apply-read")
            s.start(sql % key)
            poll("it waits for its node", lambda: not s.busy() or local(
                c, node, "SELECT wait_event_type FROM pg_stat_activity WHERE pid = $1",
                s.pid) == "Extension")
            waits = s.busy()
            stop_applier(c, node, "")
            release(c, node, "apply-read")
            equal((waits, s.end()), (True, wanted), sql)
    c.execute(1, "DELETE FROM hot WHERE id >= 40")


@test
def client_sees_what_it_would_see_here(c):
    with c.connect(away(c)) as s:
        s.execute("SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'SQL, DMY'")
        s.execute("BEGIN")
        rows = s.execute("INSERT INTO kinds (t, m, a, j, d, b) VALUES ($1, 'glad', $2, $3, $4, $5) "
                         "RETURNING id, t, m, a, j, at = now(), d, b, at::text LIKE '% JST'",
                         "grüße 'x'", "{1,NULL,3}", '{"a": [1]}', "12.5", "\\x00ff")
        equal(rows[0][1:], ("grüße 'x'", "glad", "{1,NULL,3}", '{"a": [1]}', "t", "12.50",
                            "\\x00ff", "t"))
        equal(branches(c, c.leader()) > 0, True, "it did not run there")
        equal(s.value("SELECT currval('kinds_id_seq')"), rows[0][0])
        equal(s.execute("UPDATE kinds SET t = 'y' WHERE id = $1", rows[0][0]), [])
        equal(s.affected, 1)
        equal(s.value("SELECT t FROM kinds WHERE id = $1", rows[0][0]), "y")
        equal(c.value(c.leader(), "SELECT count(*) FROM kinds"), "0")
        s.execute("COMMIT")
        equal(s.value("SELECT lastval()"), rows[0][0])
        equal(s.value("SELECT count(*) FROM kinds WHERE t = 'y'"), "1")


@test
def errors_and_notices_are_those_of_the_statement(c):
    with c.connect(away(c)) as s:
        s.execute("BEGIN; SAVEPOINT one")
        error = fails("23505", s.execute, "INSERT INTO hot VALUES (1, 1)")
        equal((error.table, error.constraint), ("hot", "hot_pkey"))
        fails("25P02", s.execute, "SELECT 1")
        s.execute("ROLLBACK TO one")
        s.execute("UPDATE hot SET n = -1 WHERE id = 19")
        s.execute("SAVEPOINT two; SAVEPOINT three")
        s.execute("UPDATE hot SET n = -2 WHERE id = 19")
        s.execute("ROLLBACK TO two")
        s.execute("RELEASE two")
        equal(s.value("SELECT n FROM hot WHERE id = 19"), "-1")
        s.execute("COMMIT")
        equal(s.value("SELECT n FROM hot WHERE id = 19"), "-1")
        fails("42703", s.execute, "UPDATE hot SET n = nothing")


@test
def rollback_to_a_savepoint_right_before_commit_counts(c):
    with c.connect(away(c)) as s:
        s.execute("BEGIN; UPDATE hot SET n = 31 WHERE id = 19; SAVEPOINT one")
        s.execute("DELETE FROM hot WHERE id = 19; ROLLBACK TO one; COMMIT")
        equal(s.value("SELECT n FROM hot WHERE id = 19"), "31")
        s.execute("BEGIN; UPDATE hot SET n = 32 WHERE id = 19; SAVEPOINT one")
        fails("23505", s.execute, "INSERT INTO hot VALUES (1, 1)")
        s.execute("ROLLBACK TO one; RELEASE one; COMMIT")
        equal(s.value("SELECT n FROM hot WHERE id = 19"), "32")


@test
def constraints_are_deferred_there(c):
    make(c, "CREATE TABLE late (id int UNIQUE DEFERRABLE)", "INSERT INTO late VALUES (1), (2)")
    for first in "SET CONSTRAINTS ALL DEFERRED", "UPDATE hot SET n = 0 WHERE id = 19":
        with c.connect(away(c)) as s:
            s.execute("BEGIN; %s" % first)
            s.execute("SET CONSTRAINTS late_id_key DEFERRED")
            s.execute("UPDATE late SET id = 2 WHERE id = 1")
            s.execute("SAVEPOINT one")
            fails("23505", s.execute, "SET CONSTRAINTS ALL IMMEDIATE")
            s.execute("ROLLBACK TO one")
            fails("23505", s.execute, "COMMIT")
            equal(s.value("SELECT sum(id) FROM late"), "3")


@test
def text_means_what_it_means_now(c):
    make(c, "CREATE DOMAIN part AS int DEFAULT 1", "CREATE TABLE parts (id serial, n part)")
    with c.connect(away(c)) as s:
        for n in ("1", "1", "1", "2"):
            if n == "2":
                make(c, "ALTER DOMAIN part SET DEFAULT 2")
            equal(s.value("INSERT INTO parts DEFAULT VALUES RETURNING n"), n)
        leader = c.leader()     # it hears of the change while the statement waits there
        stop_applier(c, leader, "apply-read")
        s.execute("SET nodedb.schema_wait = 0; ALTER DOMAIN part SET DEFAULT 3")
        s.send("INSERT INTO parts DEFAULT VALUES RETURNING n")
        poll("it waits there", lambda: local(
            c, leader, "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) "
                       "WHERE backend_type = 'nodedb branch'") != "0")
        stop_applier(c, leader, "")
        release(c, leader, "apply-read")
        equal(s.result(), [("3",)])


@test
def what_is_of_the_session_stays_here(c):
    make(c, "CREATE TABLE jobs (id serial PRIMARY KEY, pid int, CHECK (pid <> 0))")
    node = away(c)
    with c.connect(node) as s:
        s.execute("INSERT INTO jobs (pid) VALUES (pg_backend_pid())")
        s.execute("INSERT INTO jobs (pid) SELECT pid FROM pg_stat_activity WHERE pid = $1", s.pid)
        equal(s.value("SELECT count(*) FROM jobs WHERE pid = $1", s.pid), "2")
        fails("23514", s.execute, "INSERT INTO jobs (pid) VALUES (0)")
        drawn = s.value("SELECT currval('jobs_id_seq')")
        s.execute("INSERT INTO jobs (pid) VALUES (1)")
        equal(s.value("SELECT count(*) FROM jobs WHERE id <= $1", drawn), "2")
        s.execute("ANALYZE jobs")
        equal(s.value("SELECT reltuples FROM pg_class WHERE relname = 'jobs'"), "3")
        s.execute("SELECT pg_advisory_lock(5)")
        s.execute("BEGIN; UPDATE jobs SET pid = 7 WHERE pid = 1")
        equal(local(c, node, "SELECT backend_xid IS NOT NULL FROM pg_stat_activity WHERE pid = $1",
                    s.pid), "t", "what is under a lock of this session is committed by it")
        s.execute("COMMIT; SELECT pg_advisory_unlock(5)")


@test
def a_lock_of_the_session_is_never_left_in_a_branch(c):
    make(c, "CREATE FUNCTION locks(k int) RETURNS boolean LANGUAGE plpgsql AS"
            " 'BEGIN RETURN pg_try_advisory_lock(k); END'")
    for call in ("pg_try_advisory_lock(6)", "locks(6)"):
        with c.connect(away(c)) as s:
            change = "UPDATE jobs SET pid = 7 WHERE " + call
            if call == "locks(6)":                  # that shows only where it runs
                fails("40001", s.execute, change)
            s.execute(change)
            equal(s.value("SELECT pg_advisory_unlock(6)"), "t", call)
            s.execute("SELECT pg_advisory_unlock_all()")
            poll("no lock to be left of " + call,
                 lambda: s.value("SELECT count(*) FROM nodedb.advisory_locks") == "0")


@test
def rollback_and_the_end_of_a_client_free_the_rows(c):
    node = away(c)
    with c.connect(node) as s:
        s.execute("BEGIN; UPDATE hot SET n = 100 WHERE id = 18")
        s.execute("ROLLBACK")
        s.execute("BEGIN; UPDATE hot SET n = 100 WHERE id = 18")
        s.close()
    with Session(c, c.leader()) as other:
        equal(other.start("UPDATE hot SET n = n + 1 WHERE id = 18").end(), "ok")
    equal(c.value(node, "SELECT n FROM hot WHERE id = 18"), "1")


@test
def cancelled_statement_lets_go(c):
    with c.connect(c.leader()) as holder, Session(c, away(c)) as s:
        holder.execute("BEGIN; UPDATE hot SET n = 0 WHERE id = 17")
        s.start("UPDATE hot SET n = 5 WHERE id = 17")
        poll("it waits there", lambda: c.value(
            c.leader(), "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' "
                        "AND backend_type = 'nodedb branch'") == "1")
        s.connection.cancel()
        equal(s.end(), "57014")
        poll("nobody waits there", lambda: c.value(
            c.leader(), "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' "
                        "AND backend_type = 'nodedb branch'") == "0")
        holder.execute("COMMIT")
        equal(s.value("SELECT n FROM hot WHERE id = 17"), "0")
    equal("nodedb branch FATAL" in c.log(c.leader()), False, "a cancel is no news there")


@test
def deadlock_of_two_nodes_ends_one(c):
    one, two = Session(c, 2), Session(c, 3)
    with one, two:
        one.execute("BEGIN; UPDATE hot SET n = n + 1 WHERE id = 10")
        two.execute("BEGIN; UPDATE hot SET n = n + 1 WHERE id = 11")
        one.start("UPDATE hot SET n = n + 1 WHERE id = 11")
        two.start("UPDATE hot SET n = n + 1 WHERE id = 10")
        told = sorted((one.end(), two.end()))
        equal(told, ["40P01", "ok"])


# As clerk, who may read hot and change some of kinds.
RIGHTS = (
    "UPDATE hot SET n = 0",
    "SELECT * FROM hot WHERE id = 13 FOR UPDATE",
    "UPDATE kinds SET j = '1' RETURNING t",
    "UPDATE kinds SET m = 'sad'",
    "UPDATE kinds SET t = 'other'",
    "INSERT INTO kinds (t) VALUES ('clerk')",
    "UPDATE of_owner SET n = n + 1 RETURNING *",
    "UPDATE of_clerk SET n = n + 1",
    "UPDATE of_boss SET j = '2' RETURNING t",
    "SELECT t FROM of_boss WHERE leaks(t) FOR UPDATE",
    "SELECT for_owner()",
    "SET LOCAL row_security = off; UPDATE kinds SET j = '1'",
)


def answer(c, node, forward, sql):
    """What clerk hears, and whether it ran elsewhere. Nothing of it stays."""
    with c.connect(node) as s:
        s.execute("SET nodedb.forward = %s; BEGIN; SET LOCAL ROLE clerk" % forward)
        try:
            told = s.execute(sql), s.affected
        except Error as error:
            return (str(error), error.detail, error.hint), None
        return told, local(c, c.leader(), "SELECT count(*) FROM pg_stat_activity WHERE "
                                          "state = 'idle in transaction' AND ltrim(query) = $1",
                           sql)


@test
def rights_are_those_of_here(c):
    make(c, "CREATE ROLE clerk LOGIN", "CREATE ROLE boss",
         "GRANT SELECT ON hot TO clerk", "GRANT SELECT, UPDATE (t, j) ON kinds TO clerk",
         "GRANT ALL ON kinds TO boss", "ALTER TABLE kinds ENABLE ROW LEVEL SECURITY",
         "CREATE POLICY mine ON kinds TO clerk USING (t = current_user)",
         "CREATE POLICY open ON kinds TO boss USING (t <> 'secret')",
         "INSERT INTO kinds (t) VALUES ('clerk'), ('secret')",
         "CREATE VIEW of_owner AS SELECT * FROM hot WHERE id = 13",
         "CREATE VIEW of_clerk WITH (security_invoker) AS SELECT * FROM hot",
         "CREATE VIEW of_boss WITH (security_barrier) AS SELECT * FROM kinds WHERE t <> 'y'",
         "ALTER VIEW of_boss OWNER TO boss",
         "GRANT SELECT, UPDATE ON of_owner, of_clerk, of_boss TO clerk",
         "CREATE FUNCTION leaks(text) RETURNS bool COST 0.01 LANGUAGE plpgsql AS "
         "$$ BEGIN IF $1 IN ('secret', 'y') THEN RAISE '%', $1; END IF; RETURN true; END $$",
         "CREATE FUNCTION for_owner() RETURNS text SECURITY DEFINER LANGUAGE sql AS "
         "$$ UPDATE hot SET n = 5 WHERE id = 13 RETURNING current_user || n $$")
    node = away(c)
    ran_there = 0
    for sql in RIGHTS:
        here, _ = answer(c, node, "off", sql)
        there, branch = answer(c, node, "on", sql)
        equal(there, here, sql)
        ran_there += branch == "1"
    equal(ran_there, 4, "statements that clerk may run, and that were forwarded")


@test
def what_can_run_only_here_runs_here(c):
    with c.connect(away(c)) as s:
        s.execute("CREATE TEMP TABLE mine (id int)")
        s.execute("BEGIN; INSERT INTO mine VALUES (16)")
        s.execute("UPDATE hot SET n = 7 WHERE id IN (SELECT id FROM mine)")
        s.execute("COMMIT")
        s.execute("BEGIN; TRUNCATE mine; INSERT INTO mine VALUES (16)")
        s.execute("UPDATE hot SET n = 6 WHERE id = 16")
        equal(s.execute("SELECT n FROM hot JOIN mine USING (id)"), [("6",)])
        s.execute("COMMIT")
        s.execute("BEGIN; UPDATE hot SET n = 7 WHERE id = 16")
        s.execute("CREATE TEMP TABLE other AS SELECT 1 AS id; CREATE INDEX ON other (id)")
        s.execute("TRUNCATE other; DROP TABLE other; COMMIT")
        equal(s.value("SELECT n FROM hot WHERE id = 16"), "7")


@test
def statements_of_a_block_that_caught_an_error_stay_in_it(c):
    with c.connect(away(c)) as s:
        s.execute("DO $$ DECLARE v int = 77; BEGIN BEGIN RAISE 'no'; EXCEPTION WHEN OTHERS THEN "
                  "END; UPDATE hot SET n = v WHERE id = 16; END $$")
        equal(s.value("SELECT n FROM hot WHERE id = 16"), "77")
        s.execute("BEGIN; UPDATE hot SET n = 7 WHERE id = 16")
        equal(local(c, away(c), "SELECT backend_xid FROM pg_stat_activity WHERE pid = $1", s.pid),
              None, "the next one was not forwarded")


@test
def rule_with_two_statements_runs_each_once(c):
    make(c, "CREATE TABLE seen (id int)",
         "CREATE RULE note AS ON UPDATE TO hot WHERE new.id = 14 DO ALSO "
         "INSERT INTO seen VALUES (1)")
    c.execute(away(c), "UPDATE hot SET n = n + 1 WHERE id = 14")
    equal(c.execute(1, "SELECT n, (SELECT count(*) FROM seen) FROM hot WHERE id = 14"),
          [("1", "1")])
    make(c, "DROP RULE note ON hot")


@test
def who_finds_no_place_runs_here(c):
    node = away(c)
    sessions = [c.connect(node) for _ in range(16)]
    for i, s in enumerate(sessions):
        s.execute("BEGIN")
        s.execute("UPDATE hot SET n = 1000 WHERE id = $1", i)
    equal(branches(c, c.leader()), 14)
    for s in sessions:
        s.execute("COMMIT")
        s.close()
    equal(c.value(1, "SELECT count(*) FROM hot WHERE n = 1000"), "16")


def runs_there(c, s, table="calm"):
    """Is a change of it made on its leader's node? It is committed."""
    s.execute("BEGIN")
    s.execute("UPDATE %s SET n = n + 1" % table)
    there = local(c, c.leader(), "SELECT count(*) FROM pg_stat_activity WHERE backend_type = "
                                 "'nodedb branch' AND state = 'idle in transaction'")
    s.execute("COMMIT")
    return there == "1"


@test
def lost_conflicts_send_the_next_ones_there(c):
    """One sends its own session for 100 commits, three in a row all, five for longer."""
    first, second = [i for i in c if i != c.leader()]
    make(c, "CREATE TABLE calm (id int PRIMARY KEY, n int)", "INSERT INTO calm VALUES (1, 0)",
         "CREATE PROCEDURE work() LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..101 LOOP "
         "UPDATE hot SET n = 0 WHERE id = 1; COMMIT; END LOOP; END $$")
    with c.connect(second) as s, c.connect(second) as other:
        for session in (s, other):
            session.execute("SET nodedb.forward = auto")
            equal(runs_there(c, session), False)
        for more, losses in ((1, 1), (2, 3), (2, 5)):
            s.execute("SET nodedb.forward = off")
            for _ in range(more):
                s.execute("BEGIN")
                s.execute("UPDATE calm SET n = n + 1")
                c.execute(first, "UPDATE calm SET n = n + 1")
                fails("40001", s.execute, "COMMIT")
            s.execute("SET nodedb.forward = auto")
            equal([runs_there(c, s), runs_there(c, other)], [True, losses > 1], "%d" % losses)
            c.execute(c.leader(), "CALL work()")
            c.wait_caught_up()
            equal(runs_there(c, s), losses == 5, "%d" % losses)


@test
def listed_tables_go_there_at_once(c):
    make(c, 'CREATE SCHEMA "a,b"', 'CREATE TABLE "a,b"."Stock" (n int)',
         "CREATE TABLE stock (n int)", "CREATE TABLE days (n int) PARTITION BY LIST (n)",
         "CREATE TABLE day PARTITION OF days DEFAULT")
    with c.connect(away(c)) as s:
        s.execute("SET nodedb.forward = auto")
        for names, wanted in (("", [False] * 3), (' STOCK , gone', [False, True, False]),
                              ('"a,b"."Stock", public.days', [True, False, True]),
                              ('"Stock", other.stock', [True, False, False])):
            s.execute("SET nodedb.forward_tables = '%s'" % names)
            equal([runs_there(c, s, table) for table in ('"a,b"."Stock"', "stock", "days")], wanted,
                  names)
        s.execute("SET nodedb.forward_tables = stock, days; SET nodedb.forward = off")
        equal(runs_there(c, s, "stock"), False)
        for names in ("a b", "a,", '"a', "a.b.c", "a."):
            fails("22023", s.execute, "SET nodedb.forward_tables = '%s'" % names)


@test
def triggers_stay_with_the_variables_of_their_library(c):
    make(c, "CREATE EXTENSION lo", "CREATE TABLE rasters (n int, raster lo)",
         "CREATE TRIGGER tidy BEFORE DELETE ON rasters FOR EACH ROW EXECUTE FUNCTION "
         "lo_manage(raster)", "CREATE EXTENSION pgcrypto")
    with c.connect(away(c)) as s:
        s.execute("SELECT gen_random_bytes(1)")
        equal(runs_there(c, s, "rasters"), True, "a function of another library")
        fails("XX000", s.execute, "SELECT lo_manage()")
        equal([runs_there(c, s, table) for table in ("rasters", "stock")], [False, True])


# Where a branch commits (src/pg/stop_event.h), and what its client hears when it ends there.
MOMENTS = {"before-propose": "40001", "proposed": "ok", "granted": "ok", "before-turn": "ok",
           "in-turn": "ok", "before-advance": "ok"}


def committing(c, s, key, moment):
    """Its COMMIT stands at that moment, in a branch; the process."""
    s.execute("SET nodedb.stop_at = '%s'; BEGIN; INSERT INTO hot VALUES (%d)" % (moment, key))
    s.start("COMMIT")
    return stopped(c, c.leader(), moment)


@test
def branch_ends_at_any_moment_of_commit(c):
    for key, (moment, wanted) in enumerate(MOMENTS.items(), 100):
        with Session(c, away(c)) as s:
            pid = committing(c, s, key, moment)
            local(c, c.leader(), "SELECT pg_terminate_backend($1)", pid)
            if moment == "before-advance":  # committed: nothing ends it there
                release(c, c.leader(), moment)
            equal(s.end(20), wanted, moment)
            equal(effect(c, "hot", key, s.outcome), wanted == "ok", moment)


@test
def client_ends_while_its_branch_commits(c):
    for key, moment in ((110, "before-propose"), (111, "granted")):
        with Session(c, away(c)) as s:
            pid = committing(c, s, key, moment)
            local(c, s.node, "SELECT pg_terminate_backend($1)", s.pid)
            s.end()
            if moment == "granted":             # before that it notices by itself
                release(c, c.leader(), moment)
            poll("the branch has ended", lambda: c.value(
                c.leader(), "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid) == "0")
            equal(effect(c, "hot", key, "40003"), moment == "granted", moment)


@test
def keeper_ends_and_nobody_minds(c):
    with c.connect(1) as s:
        s.execute("BEGIN; UPDATE far SET n = 70 WHERE id = 7")
        s.execute("UPDATE hot SET n = 70 WHERE id = 7")
        equal(local(c, 2, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE "
                          "backend_type = 'nodedb branch' AND query = 'keeping a row'"), "1")
        s.execute("COMMIT")
        equal(s.execute("SELECT h.n, f.n FROM hot h JOIN far f USING (id) WHERE id = 7"),
              [("70", "70")])


@test
def drained_node_ends_what_it_runs_for_others(c):
    leader = c.leader()
    with Session(c, away(c)) as s, Session(c, away(c)) as administrator:
        s.execute("BEGIN; UPDATE hot SET n = 0 WHERE id = 11")
        administrator.start("SELECT nodedb.drain_node(%d)" % leader)
        poll("another leader", lambda: c.leader(of=s.node) != leader)
        poll("it waits for the transaction", lambda: c.value(
            s.node, "SELECT 1 FROM nodedb.health WHERE node_id = $1 AND state = 'draining' "
                    "AND leads = 0 AND clients = 1", leader))
        equal(administrator.busy(), True)
        s.execute("COMMIT")
        equal(administrator.end(), "ok")
        s.execute("SELECT nodedb.resume_node(%d)" % leader)
    equal(poll("it works again", lambda: c.value(leader, "SELECT n FROM hot WHERE id = 11")), "0")
    c.lead(1, leader)


# Who dies, where the client is, who leads the sequencer. Node 2 runs the transactions, node 3 keeps
# their rows of far.
DEATHS = {"client": (1, 1, 3), "branch": (2, 1, 3), "keeper": (3, 1, 2), "sequencer": (1, 3, 1)}
STEPS = ("granted", "before-propose", "proposed", "open")


def open_at_every_step(c, client, key, freeze):
    """
    Transactions over the groups of two nodes: their COMMITs stand at STEPS, one has none yet. What
    is proposed last has no verdict if the node that has a say in it is frozen before.
    """
    sessions = {}
    for i, step in enumerate(STEPS):
        s = sessions[step] = Session(c, client)
        if step != "open":
            s.execute("SET nodedb.stop_at = '%s'" % step)
        s.execute("BEGIN; INSERT INTO hot VALUES (%d)" % (key + i))
        s.execute("UPDATE far SET n = %d WHERE id = %d" % (key + i, i))
    for step in STEPS[:-1]:
        if step == "proposed" and freeze:
            c.pause(freeze)
        sessions[step].start("COMMIT")
        stopped(c, 2, step)
    return sessions


def nobody_holds_a_row(c):
    for i in c.running():
        poll("the branches of node %d to let go" % i, lambda: local(
            c, i, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'nodedb branch' "
                  "AND xact_start IS NOT NULL") == "0")


def end_all(c, sessions):
    """What each client has heard. Those whose branch lives go on."""
    for step in STEPS[:-1] if 2 in c.running() else ():
        release(c, 2, step)
    sessions["open"].start("UPDATE hot SET n = 1 WHERE id = 0; COMMIT")
    return {step: sessions[step].end() for step in STEPS}


def node_dies_at_every_step(c, who, **wanted):
    victim, client, sequencer = DEATHS[who]
    key = 200 + 10 * list(DEATHS).index(who)
    c.lead(-1, sequencer)
    c.lead(1, 2)
    c.lead(2, 3)
    sessions = open_at_every_step(c, client, key, victim if victim not in (client, 2) else None)
    c.kill(victim)
    told = end_all(c, sessions)
    nobody_holds_a_row(c)
    for s in sessions.values():
        s.connection.close()
    c.start(victim)
    c.wait_ready()
    for i, step in enumerate(STEPS):
        there = effect(c, "hot", key + i, told[step])
        equal(c.value(1, "SELECT n = %d FROM far WHERE id = %d" % (key + i, i)), "ft"[there], step)
        if step in wanted:
            equal((told[step], there), wanted[step], "%s: %s" % (who, step))
    same_everywhere(c, "hot", "far")


@test
def clients_node_dies(c):
    node_dies_at_every_step(c, "client", open=("08006", False), granted=("08006", True))


@test
def branchs_node_dies(c):
    node_dies_at_every_step(c, "branch", open=("40001", False), granted=("ok", True),
                            **{"before-propose": ("40001", False)})


@test
def keepers_node_dies(c):
    node_dies_at_every_step(c, "keeper", **{step: ("ok", True) for step in STEPS})


@test
def sequencers_leader_dies(c):
    node_dies_at_every_step(c, "sequencer", **{step: ("ok", True) for step in STEPS})


main()

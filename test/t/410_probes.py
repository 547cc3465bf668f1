#!/usr/bin/env python3
"""Foreign keys and upserts on remote shards are probed in batches, and behave as on one server.

Nodes 1 to 3 hold the shards, and the sessions run on node 4. The scripts also run on plain tables
in a node-local database. 411_request_counts.py shows that the batches are used.
"""
from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
from lock_sessions import Load, Sessions
from scenario import SKIP_LOCKS
import replicas
import untidy

setup(nodes=4, factor=3, init_options="data_groups => 3", conf=["nodedb.commit_timeout = 60000"])

HERE = 4
REPLICAS = (1, 2, 3)
TABLES = {
    "parent": "t int, id bigint, name text, n int DEFAULT 0, PRIMARY KEY (t, id), UNIQUE (name, t)",
    "child": "t int, id int, parent int, name varchar(9), PRIMARY KEY (t, id)",
    "late": "t int, id int, owner int, parent int, PRIMARY KEY (t, id)",
    "tree": "t int, id int, up bigint, PRIMARY KEY (t, id)",
    "tally": "t int, id numeric, n int CHECK (n < 1e6), u int, PRIMARY KEY (t, id), UNIQUE (t, u)"}
CONSTRAINTS = """
    ALTER TABLE child ADD FOREIGN KEY (t, parent) REFERENCES parent ON DELETE CASCADE,
        ADD FOREIGN KEY (t, name) REFERENCES parent (t, name);
    ALTER TABLE late ADD FOREIGN KEY (owner, parent) REFERENCES parent INITIALLY DEFERRED;
    ALTER TABLE tree ADD FOREIGN KEY (t, up) REFERENCES tree;
    CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        BEGIN EXECUTE current_setting('app.action') USING NEW, NEW.ctid;
        EXCEPTION WHEN division_by_zero THEN END;
        RETURN NEW; END$$;
    CREATE TRIGGER act AFTER INSERT ON child FOR EACH ROW WHEN (NEW.id < 0) EXECUTE FUNCTION act();
    CREATE FUNCTION tallied() RETURNS int LANGUAGE sql AS 'SELECT count(*)::int FROM tally'"""
RESET = """DELETE FROM child; DELETE FROM late; DELETE FROM tree; DELETE FROM tally;
    DELETE FROM parent;
    INSERT INTO parent SELECT t, i, 'p' || i
        FROM generate_series(0, 3) t, generate_series(0, 5) i"""
ADD = "ON CONFLICT (t, id) DO UPDATE SET n = tally.n + excluded.n"


@fixture
def tables(c):
    for group in (2, 3):
        replicas.place(c, group, REPLICAS)
    with c.connect(HERE) as remote, c.connect(HERE, database=untidy.DATABASE) as plain:
        for name, columns in TABLES.items():
            for session in (remote, plain):
                session.execute(f"CREATE TABLE {name} (gone int, {columns});"
                                f"ALTER TABLE {name} DROP gone")
            how = "2" if name == "parent" else "colocate_with => 'parent'"
            remote.execute(f"SELECT nodedb.create_distributed_table('{name}', 't', {how})")
        for session in (remote, plain):
            session.execute(CONSTRAINTS)


def outcome(session, statement):
    try:
        return session.execute(statement) or session.affected
    except Error as error:
        return error.sqlstate, error.detail


def compare(c, script, settings=("nodedb.debug_batch_rows = 0", "nodedb.debug_batch_rows = 2")):
    with c.connect(HERE) as remote, c.connect(HERE, database=untidy.DATABASE) as plain:
        remote.execute("SET nodedb.statement_retries = 0")
        differences = []
        for setting in settings:
            for session in (remote, plain):
                session.execute(RESET)
                session.execute("SET " + setting)
            for statement in filter(None, map(str.strip, script.split(";\n"))):
                got, wanted = outcome(remote, statement), outcome(plain, statement)
                if got != wanted:
                    differences.append((statement, got, wanted))
            equal(differences, [], setting)
            for table in TABLES:
                rows = f"SELECT * FROM {table} ORDER BY t, id"
                equal(c.execute(1, rows), plain.execute(rows), f"{setting}: {table}")


FOREIGN_KEYS = """
    INSERT INTO child VALUES (1, 1, 1, 'p2');
    INSERT INTO child VALUES (1, 2, 1, 'none');
    INSERT INTO child SELECT i % 4, i, nullif(i % 7, 6), 'p1' FROM generate_series(10, 30) i;
    INSERT INTO child SELECT i % 4, i, i % 8 FROM generate_series(40, 60) i;
    INSERT INTO child VALUES (1, 70, 9), (2, 70, 1), (2, 70, 1);
    COPY child (id, t, parent) FROM PROGRAM 'seq -f %g,2,3 80 90' CSV;
    COPY child (parent, t, id) FROM PROGRAM 'echo 5,1,91; echo 7,2,92; echo 4,1,93' CSV;
    COPY child (id, t, parent) FROM PROGRAM 'seq -f %g,2,3 78 81' CSV;
    INSERT INTO child VALUES (1, 1, 2), (1, 3, 2), (2, 3, 2) ON CONFLICT (t, id)
        DO UPDATE SET parent = 3;
    INSERT INTO child VALUES (1, 1, 9), (1, 4, 8) ON CONFLICT DO NOTHING;
    INSERT INTO tree VALUES (1, 1, 1);
    INSERT INTO tree SELECT 1, i, nullif(i + 1, 10) FROM generate_series(2, 9) i;
    INSERT INTO tree VALUES (1, 20, 1), (1, 21, 4294967297);
    WITH p AS (INSERT INTO parent VALUES (1, 20)) INSERT INTO child VALUES (1, 100, 20);
    WITH p AS (DELETE FROM parent WHERE id = 20) INSERT INTO child VALUES (1, 101, 20);
    BEGIN; SAVEPOINT s; INSERT INTO parent VALUES (1, 30); INSERT INTO child VALUES (1, 110, 30);
    ROLLBACK TO s; INSERT INTO child VALUES (1, 110, 30);
    ROLLBACK TO s; INSERT INTO child VALUES (1, 111, 4), (2, 111, 4);
    UPDATE parent SET n = 1 WHERE id = 4; INSERT INTO child VALUES (1, 112, 4); SAVEPOINT s;
    DELETE FROM parent WHERE id = 4; INSERT INTO child VALUES (1, 113, 4);
    ROLLBACK TO s; COMMIT;
    BEGIN; INSERT INTO late SELECT i % 4, i, i % 3, 40 + i % 2 FROM generate_series(1, 9) i;
    SAVEPOINT s; INSERT INTO late VALUES (1, 20, 1, 99), (2, 20, 1, 99); ROLLBACK TO s;
    DELETE FROM late WHERE parent = 41 AND id < 5; UPDATE late SET parent = 0 WHERE parent = 41;
    INSERT INTO parent SELECT generate_series(0, 2), 40; COMMIT;
    BEGIN; INSERT INTO late VALUES (1, 30, 2, 1), (2, 30, 1, 99);
    SAVEPOINT s; SET CONSTRAINTS ALL IMMEDIATE;
    ROLLBACK TO s;
    COMMIT;
    SET app.action = 'DELETE FROM parent WHERE t = $1.t AND id = 5';
    INSERT INTO child VALUES (1, -1, 1), (1, 120, 5), (2, 120, 5);
    SET app.action = 'INSERT INTO parent VALUES ($1.t, 50)';
    INSERT INTO child VALUES (1, -2, 1), (1, 121, 50);
    SET app.action = 'INSERT INTO tree VALUES (1, $1.id, 1), (1, $1.id * 100, 1 + 0 / ($1.id % 2))';
    INSERT INTO child SELECT i % 4, -i, 1 FROM generate_series(10, 21) i;
    SET app.action = 'UPDATE child SET parent = 2 WHERE t = $1.t AND ctid = $2';
    INSERT INTO child VALUES (1, -30, 1), (2, -30, 1);
"""
UPSERTS = f"""
    INSERT INTO tally SELECT i % 4, i, 1, i FROM generate_series(1, 20) i {ADD};
    INSERT INTO tally SELECT i % 4, i, 2 FROM generate_series(30, 11, -1) i {ADD} RETURNING *;
    INSERT INTO tally VALUES (1, 40, 1), (2, 40, 1), (1, 40.0, 1) {ADD};
    INSERT INTO tally VALUES (1, 1, 1), (2, 40, 1), (1, 1, 1) {ADD};
    INSERT INTO tally VALUES (1, 1, 1), (1, 1.0, 2), (1, 41, 3) {ADD} WHERE excluded.n > 1;
    INSERT INTO tally SELECT 1, 50 + i % 5, i, 50 + i % 3 FROM generate_series(1, 20) i
        ON CONFLICT DO NOTHING RETURNING *;
    INSERT INTO tally VALUES (1, 60, 1, NULL), (1, 61, 1, NULL), (1, 62, 1, 1)
        ON CONFLICT (t, u) DO NOTHING;
    INSERT INTO tally VALUES (1, 70, 1, 70), (1, 71, 1, 70) {ADD};
    INSERT INTO tally VALUES (1, 70, 1, 1), (1, 71, 1e7, 71) {ADD};
    INSERT INTO tally VALUES (1, 70, 1, 5), (1, 5, 1, 72) {ADD}, u = excluded.u;
    INSERT INTO tally VALUES (1, 5, 1, 72), (1, 70, 1, 5) {ADD}, u = excluded.u;
    INSERT INTO tally VALUES (1, 9, 1), (1, 109, 1) {ADD}, id = tally.id + 100;
    INSERT INTO tally VALUES (1, 9, 1), (1, 9, 1) {ADD}, id = tally.id + 100;
    INSERT INTO tally VALUES (1, 80, tallied()), (1, 81, tallied()), (1, 82, tallied()) {ADD};
    INSERT INTO tally SELECT 2, i, tallied() FROM generate_series(80, 83) i {ADD};
    INSERT INTO tally VALUES (1, 83, 1), (1, 80, 1) {ADD} + tallied();
    INSERT INTO tally SELECT t, id + 4, n FROM tally ORDER BY u, t, id {ADD};
    BEGIN; DELETE FROM tally WHERE id = 1; INSERT INTO tally VALUES (1, 1, 1), (1, 90, 1) {ADD};
    SAVEPOINT s; INSERT INTO tally VALUES (1, 90, 1), (1, 91, 1), (1, 92, 1e7) {ADD};
    ROLLBACK TO s; INSERT INTO tally VALUES (1, 90, 1), (1, 91, 1) {ADD}; COMMIT;
    INSERT INTO parent VALUES (1, 0, 'a'), (1, 4294967297, 'b'), (1, 8589934594, 'c')
        ON CONFLICT (t, id) DO UPDATE SET n = 5;
"""


@test
def foreign_keys_match_a_plain_server(c):
    compare(c, FOREIGN_KEYS)


@test
def upserts_match_a_plain_server(c):
    """The three keys of the last statement have the same hash."""
    compare(c, UPSERTS)


@test
def a_serializable_upsert_reads_all_rows_of_an_index_scan(c):
    """SERIALIZABLE follows the same plan node from which the upsert reads ahead."""
    upserts = "".join(
        f"INSERT INTO tally SELECT t, id, 1 FROM parent WHERE t = {tenant} {action};\n"
        for tenant in range(4) for action in ("ON CONFLICT DO NOTHING", ADD))
    compare(c, "SET default_transaction_isolation = serializable; SET enable_seqscan = off;\n"
            "SET nodedb.pushdown = off;\n" + upserts + "SELECT * FROM tally ORDER BY t, id")


@test
def statements_can_exceed_work_mem(c):
    compare(c, f"""
        INSERT INTO child SELECT i % 4, i, i % 6, 'p' || i % 5 FROM generate_series(1, 400) i;
        INSERT INTO child SELECT i % 4, i, i / 120 FROM generate_series(401, 800) i;
        INSERT INTO tally SELECT i % 4, i % 200, i FROM generate_series(1, 300) i
            ON CONFLICT DO NOTHING;
        INSERT INTO tally SELECT i % 4, i, i FROM generate_series(1, 300) i {ADD};
        """, ["work_mem = 64"])


@long_test
def other_settings_and_schema_changes_match_a_plain_server(c):
    compare(c, FOREIGN_KEYS + UPSERTS, [
        "default_transaction_isolation = 'repeatable read'",
        "default_transaction_isolation = serializable"])
    compare(c, FOREIGN_KEYS + UPSERTS, ["nodedb.debug_batch_rows = 1"])
    compare(c, FOREIGN_KEYS + UPSERTS, ["nodedb.row_locks = off"])
    compare(c, f"""
        BEGIN; INSERT INTO child VALUES (1, 1, 1); TRUNCATE parent CASCADE;
        INSERT INTO child VALUES (1, 1, 1);
        ROLLBACK;
        CREATE TRIGGER act BEFORE UPDATE ON tally FOR EACH ROW EXECUTE FUNCTION act();
        SET app.action = 'DELETE FROM tally WHERE id IN (2, 3)';
        INSERT INTO tally VALUES (1, 1, 1), (1, 3, 1) {ADD};
        INSERT INTO tally VALUES (1, 2, 1), (1, 1, 1), (1, 3, 1) {ADD};
        DROP TRIGGER act ON tally; CREATE UNIQUE INDEX odd ON tally (t, abs(n)) WHERE id > 9;
        INSERT INTO tally VALUES (1, 10, 1), (1, 4, 1), (1, 11, -1) ON CONFLICT DO NOTHING;
        DROP INDEX odd;
        BEGIN; ALTER TABLE parent OWNER TO pg_monitor; REVOKE UPDATE ON parent FROM pg_monitor;
        INSERT INTO child VALUES (1, 1, 1);
        ROLLBACK;
        """, ["nodedb.debug_batch_rows = 0"])


# ---- concurrent transactions ----

@test
def an_open_cursor_sees_the_earlier_rows_of_an_insert_that_fetches_from_it(c):
    with c.connect(HERE) as session:
        session.execute("""
            CREATE TABLE seen (id int PRIMARY KEY, before text);
            SELECT nodedb.place_table('seen', 2);
            CREATE FUNCTION counted() RETURNS bigint LANGUAGE plpgsql AS
                'BEGIN RETURN (SELECT count(*) FROM seen); EXCEPTION WHEN others THEN RAISE; END'
            """)
        session.execute("""
            BEGIN; DECLARE counts CURSOR FOR SELECT counted() FROM generate_series(1, 3);
            INSERT INTO seen SELECT generate_series(1, 3),
                substring(cursor_to_xml('counts', 1, false, true, '')::text, '<counted>(.*?)<');
            COMMIT""")
        equal(session.value("SELECT array_agg(before ORDER BY id) FROM seen"), "{0,1,2}")


def with_bug(s, bug):
    return s.on(HERE, f"SET nodedb.debug_remote_bug = {bug}")


def delete_parent_during_insert(c, bug):
    """Return the outcome of an INSERT whose probe has found a parent that is then deleted."""
    c.execute(1, RESET)
    with Sessions(c) as s:
        deleter = s.on(1, "BEGIN; SELECT FROM parent WHERE id = 2 FOR UPDATE")
        inserter = with_bug(s, bug)
        inserter.connection.send("BEGIN; INSERT INTO child VALUES (1, 1, 1), (1, 2, 2), (1, 3, 3)")
        poll("a wait or a result", lambda: not inserter.connection.waiting()
             or inserter.waits_shown())
        deleter.run("SELECT FROM parent WHERE id = 3 FOR UPDATE NOWAIT;"  # not locked ahead
                    "DELETE FROM parent WHERE id = 3; COMMIT")
        return inserter.outcome()


@test
def a_probed_parent_can_be_deleted_until_it_is_locked(c):
    equal(delete_parent_during_insert(c, "none"), "23503")
    equal(delete_parent_during_insert(c, "parent_unlocked"), "ok")
    with Sessions(c) as s:
        for node, parent in ((1, 4), (HERE, 5)):
            inserter = s.on(HERE, f"BEGIN; INSERT INTO child VALUES (1, 1, {parent})")
            deleter = s.on(node)
            deleter.wait_for(inserter, f"DELETE FROM parent WHERE id = {parent}")
            inserter.run("COMMIT")
            equal(deleter.outcome(), "ok")
            equal(inserter.run("SELECT * FROM child"), [])


@test
def a_deferred_key_locks_nothing_before_its_check(c):
    c.execute(1, RESET)
    with Sessions(c) as s:
        inserter = s.on(HERE, "BEGIN; INSERT INTO late VALUES (1, 1, 1, 1), (2, 1, 1, 2)")
        s.on(1, "DELETE FROM parent WHERE id = 2")
        fails("23503", inserter.run, "COMMIT")


@test
def a_transaction_notices_that_it_removed_a_newer_version_of_the_parent(c):
    for removal in ("DELETE FROM parent", "UPDATE parent SET id = 9"):
        for bug, expected in (("none", "23503"), ("stale_probe", "ok")):
            c.execute(1, RESET)
            with Sessions(c) as s:
                t = with_bug(s, bug)
                t.run("BEGIN; INSERT INTO child VALUES (1, 1, 1); DELETE FROM child;"
                      "INSERT INTO late VALUES (1, 1, 1, 1); SET CONSTRAINTS ALL IMMEDIATE;"
                      "UPDATE late SET parent = NULL")
                s.on(1, "UPDATE parent SET n = 1")
                t.run(removal + " WHERE t = 1 AND id = 1")
                t.connection.send("INSERT INTO child VALUES (1, 2, 1)")
                equal(t.outcome(), expected, f"{removal} with {bug}")


@test
def a_locked_row_is_shown_only_to_later_snapshots(c):
    find = "SELECT n FROM parent WHERE t = 1 AND id = 1"
    c.execute(1, RESET)
    with Sessions(c) as s:
        t = s.on(HERE, "SET nodedb.pushdown = off; SET enable_seqscan = off")
        t.run("BEGIN; DECLARE earlier CURSOR FOR " + find)
        s.on(1, "UPDATE parent SET n = 1")
        t.run(find + " FOR UPDATE")
        equal(t.run("FETCH earlier"), [("0",)])
        for condition, rows in (("id = 9", []), ("id = 1 AND n = 0", []),
                                ("id = 1", [("2",)]), ("id = 1", [("3",)])):
            equal(t.run(f"UPDATE parent SET n = n + 1 WHERE t = 1 AND {condition} RETURNING n"),
                  rows)


@test
def a_lost_lock_gives_no_stale_result(c):
    row = " WHERE t = 1 AND id = 1"
    for statement in ("UPDATE parent SET n = 1" + row, "SELECT FROM parent" + row + " FOR UPDATE",
                      "INSERT INTO child VALUES (1, 2, 1)"):
        c.execute(1, RESET)
        with c.connect(HERE) as session:
            session.execute("SET enable_seqscan = off; BEGIN")
            session.execute("SELECT FROM parent" + row + " FOR UPDATE")
            c.execute(1, SKIP_LOCKS + "; DELETE FROM parent" + row)
            fails("40001", session.execute, statement)


@test
def a_probe_does_not_need_the_snapshot_of_its_statement(c):
    """The statement has finished reading when it loses the branch that has its snapshot."""
    c.execute(1, RESET)
    with c.connect(HERE) as session, c.connect(HERE) as holder:
        holder.execute("SELECT pg_advisory_lock(1)")
        session.execute("BEGIN")
        session.send("INSERT INTO child SELECT 1, length(pg_advisory_xact_lock(id)::text), id"
                     " FROM (SELECT sum(id)::int AS id FROM parent WHERE t = 1 AND id = 1) p")
        poll("the wait", lambda: c.value(
            HERE, "SELECT wait_event_type FROM pg_stat_activity WHERE pid = $1",
            session.pid) == "Lock")
        end = ("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
               " WHERE application_name LIKE 'node %, pid ' || $1")
        equal([row for node in REPLICAS for row in c.execute(node, end, session.pid)], [("t",)])
        holder.execute("SELECT pg_advisory_unlock(1)")
        session.result()
        session.execute("COMMIT")
    equal(c.value(1, "SELECT count(*) FROM child"), "1")


def upsert_behind_another(c, setting, meanwhile=lambda session: None):
    """The upsert has probed all its keys when the other transaction changes the later ones."""
    c.execute(1, "DELETE FROM tally; INSERT INTO tally VALUES (1, 2, 1), (1, 3, 1), (1, 5, 1)")
    with Sessions(c) as s:
        first = s.on(1, "BEGIN; SELECT FROM tally WHERE id = 3 FOR UPDATE")
        second = s.on(HERE, "SET " + setting)
        second.wait_for(first, f"INSERT INTO tally SELECT 1, generate_series(1, 6), 10 {ADD}")
        meanwhile(second)
        first.run("INSERT INTO tally VALUES (1, 4, 2); DELETE FROM tally WHERE id = 5; COMMIT")
        return second.outcome(), c.value(1, "SELECT array_agg(n ORDER BY id) FROM tally")


UPSERTED = ("ok", "{10,11,11,12,10,10}")


@test
def an_upsert_sees_what_was_committed_after_its_probe(c):
    equal(upsert_behind_another(c, "nodedb.debug_remote_bug = none"), UPSERTED)
    equal(upsert_behind_another(c, "nodedb.debug_remote_bug = stale_probe"), ("40001", "{1,1,2}"))


# ---- failures ----

def lose_branches(c, session):
    ended = [pid for node in REPLICAS for pid in c.execute(
        node, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
        " WHERE application_name = $1", f"node {HERE}, pid {session.pid}", consistency="local")]
    equal(bool(ended), True, "the session has a branch")


def lead_from(c, node):
    for group in (2, 3):
        c.lead(group, node)


@test
def a_statement_survives_the_loss_of_its_branch_after_a_probe(c):
    equal(upsert_behind_another(c, "nodedb.debug_remote_bug = none",
                                lambda session: lose_branches(c, session)), UPSERTED)
    c.execute(1, RESET)
    with Sessions(c) as s:
        holder = s.on(1, "BEGIN; SELECT FROM parent WHERE id = 3 FOR UPDATE")
        t = s.on(HERE, "BEGIN; INSERT INTO late SELECT i, i, 1, 1 FROM generate_series(0, 3) i")
        t.wait_for(holder, "INSERT INTO child SELECT i % 4, i, i % 6 FROM generate_series(1, 24) i")
        lose_branches(c, t)
        holder.run("UPDATE parent SET n = 1 WHERE id = 5; COMMIT")
        equal(t.outcome(), "ok")
        lose_branches(c, t)
        t.run("COMMIT")
    equal(c.execute(1, "SELECT count(*) FROM child UNION ALL SELECT count(*) FROM late"),
          [("24",), ("4",)])


# Each commit adds 20 to the sum, and the keys move on, so that some are new and some are contested.
COUNT_UP = f"""INSERT INTO tally SELECT i % 4, i, 1
    FROM (SELECT coalesce(max(id), 10)::int AS top FROM tally) last,
        generate_series(top - 9, top + 10) i {ADD}"""
ADD_CHILDREN = """DO $$BEGIN
    INSERT INTO child SELECT 1, random() * 1e9, id FROM parent WHERE t = 1 ORDER BY id;
    EXCEPTION WHEN foreign_key_violation THEN END$$"""
REPLACE_PARENT = """INSERT INTO parent SELECT 1, max(id) + 1 FROM parent;
    DELETE FROM parent WHERE t = 1 AND id = (SELECT min(id) FROM parent WHERE t = 1)"""
ORPHANS = """SELECT * FROM child c
    WHERE NOT EXISTS (SELECT FROM parent p WHERE (p.t, p.id) = (c.t, c.parent))"""


def run_loads(c, disturbances):
    c.execute(1, RESET)
    with Load(c, (HERE, HERE, 1), COUNT_UP) as upserts, \
            Load(c, (HERE,), ADD_CHILDREN) as children, \
            Load(c, (2,), REPLACE_PARENT) as parents:
        for disturb in disturbances:
            disturb()
            for load in (upserts, children, parents):
                load.advance()
    equal(int(c.value(1, "SELECT sum(n) FROM tally")), 20 * sum(upserts.commits))
    equal(c.execute(1, ORPHANS), [])


@test
def concurrent_statements_neither_fail_nor_lose_changes_while_leaders_change(c):
    run_loads(c, [lambda node=node: lead_from(c, node) for node in REPLICAS])


@long_test
def an_upsert_survives_the_crash_of_the_leader_after_its_probe(c):
    lead_from(c, 3)
    equal(upsert_behind_another(c, "nodedb.debug_remote_bug = none", lambda _: c.kill(3)), UPSERTED)
    c.start(3)
    c.wait_ready()


main()

"""The schema and the checks that 450_global_keys.py and 451_global_keys_everywhere.py share.

Each script also runs on plain tables in a node-local database, which supplies the expected results.
"""
from harness import Error, equal, fails, poll
from lock_sessions import Sessions
import untidy

SCHEMA = """
    CREATE TABLE bill (gone int, id bigint PRIMARY KEY, t int NOT NULL, n int CHECK (n < 1000),
        code varchar(9) UNIQUE, mail text, live bool DEFAULT true);
    ALTER TABLE bill DROP gone;
    CREATE UNIQUE INDEX bill_mail ON bill (lower(mail) DESC) WHERE live;
    CREATE TABLE line (id int PRIMARY KEY, t int,
        bill int REFERENCES bill ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE seat (id int, t int, CONSTRAINT once UNIQUE (id) DEFERRABLE);
    CREATE TABLE tag (id int, t int, n int, twice int GENERATED ALWAYS AS (id * 2) STORED,
        UNIQUE NULLS NOT DISTINCT (twice));
    CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        NEW.id := NEW.id + 1; IF NEW.n < 0 THEN RETURN NULL; END IF; RETURN NEW; END$$;
    CREATE TRIGGER shift BEFORE INSERT ON tag FOR EACH ROW EXECUTE FUNCTION shift()"""
TABLES = ("line", "bill", "seat", "tag")
# Tenants 1, 2 and 3 are in different shards.
RESET = """DELETE FROM line; DELETE FROM bill; DELETE FROM seat; DELETE FROM tag;
    INSERT INTO bill SELECT i, i, 0, 'c' || i, 'M' || i FROM generate_series(1, 6) i"""

CHANGES = """
    INSERT INTO bill VALUES (1, 2);
    INSERT INTO bill VALUES (10, 1, 0, 'c3');
    INSERT INTO bill VALUES (10, 3, 0, NULL, 'm2');
    INSERT INTO bill VALUES (10, 3, 0, NULL, 'm2', false), (11, 1, 0, NULL, NULL, true);
    UPDATE bill SET live = true WHERE id = 10;
    UPDATE bill SET id = 2 WHERE id = 1;
    UPDATE bill SET t = 3, n = 1 WHERE id = 1;
    INSERT INTO bill VALUES (20, 1), (20, 2);
    INSERT INTO bill SELECT i * 3, i, 0, NULL, 'x' || i FROM generate_series(30, 70) i;
    INSERT INTO bill SELECT i, 7, 0, NULL, 'X' || i - 800 FROM generate_series(870, 890) i;
    COPY bill (id, t) FROM PROGRAM 'seq -f %g,7 70 90' CSV;
    COPY bill (id, t) FROM PROGRAM 'seq -f %g,7 70 89' CSV;
    WITH other AS (INSERT INTO bill VALUES (2, 1)) SELECT 1;
    MERGE INTO bill USING (SELECT 2 AS k) s ON false WHEN NOT MATCHED THEN INSERT VALUES (k, 3);
    BEGIN; DELETE FROM bill WHERE id = 2; INSERT INTO bill VALUES (2, 1); SAVEPOINT s;
    INSERT INTO bill VALUES (2, 3);
    ROLLBACK TO s; INSERT INTO bill VALUES (30, 1); ROLLBACK TO s; INSERT INTO bill VALUES (30, 2);
    SELECT t FROM bill WHERE id = 30;
    COMMIT;
    INSERT INTO seat VALUES (1, 1), (2, 2), (3, 3);
    UPDATE seat SET id = id + 1;
    WITH d AS (DELETE FROM seat WHERE id = 4) INSERT INTO seat VALUES (4, 2);
    BEGIN; WITH d AS (DELETE FROM seat WHERE id = 9) INSERT INTO seat VALUES (4, 1);
    ROLLBACK;
    BEGIN; INSERT INTO seat VALUES (2, 2);
    ROLLBACK; BEGIN; SET CONSTRAINTS once DEFERRED; INSERT INTO seat VALUES (2, 2);
    SELECT t FROM seat WHERE id = 2 ORDER BY t;
    SAVEPOINT s; SET CONSTRAINTS ALL IMMEDIATE;
    ROLLBACK TO s;
    COMMIT;
    BEGIN; SET CONSTRAINTS ALL DEFERRED; INSERT INTO seat VALUES (2, 2);
    DELETE FROM seat WHERE t = 1; COMMIT"""

FOREIGN_KEYS = """
    INSERT INTO line VALUES (1, 1, 1), (2, 1, 2), (3, 3, 3), (4, NULL, 4), (5, 2, 2);
    INSERT INTO line VALUES (6, 1, 99);
    UPDATE line SET bill = 99 WHERE id = 1;
    UPDATE bill SET t = 2 WHERE id = 1;
    UPDATE bill SET id = 33 WHERE id = 3;
    DELETE FROM bill WHERE id = 2;
    BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO line VALUES (7, 2, 33); COMMIT;
    BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO line VALUES (8, 2, 33); COMMIT"""

# A referenced value passes to a row of another shard.
SUCCESSORS = """
    INSERT INTO line VALUES (1, 1, 1), (2, 1, 2), (3, 3, 3);
    DO 'BEGIN UPDATE bill SET id = 3 - id WHERE id < 3; EXCEPTION WHEN unique_violation THEN END';
    TABLE line ORDER BY id;
    DO 'BEGIN UPDATE bill SET id = 4 - id WHERE id < 4; EXCEPTION WHEN unique_violation THEN END';
    TABLE line ORDER BY id;
    BEGIN; UPDATE bill SET id = id + 10; UPDATE bill SET id = 17 - id; UPDATE bill SET t = t + 1;
    UPDATE bill SET t = t - 1, id = id + 20; COMMIT;
    CREATE TABLE memo (code text REFERENCES bill (code) INITIALLY DEFERRED);
    INSERT INTO memo VALUES ('c1'), ('c2'), ('c3');
    BEGIN; DELETE FROM bill WHERE code = 'c1'; INSERT INTO bill VALUES (1, 2, 0, 'c1'); COMMIT;
    BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE bill SET code = NULL WHERE code = 'c2';
    INSERT INTO bill VALUES (2, 3, 0, 'c2'); COMMIT;
    BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM bill WHERE code = 'c3';
    INSERT INTO bill VALUES (3, 1, 0, 'c3'); COMMIT;
    BEGIN; DELETE FROM bill WHERE id = 1; SAVEPOINT s; INSERT INTO bill VALUES (1, 3, 0, 'c1');
    ROLLBACK TO s; COMMIT;
    BEGIN; DELETE FROM bill WHERE id = 1; INSERT INTO bill VALUES (1, 3, 0, 'c1');
    DELETE FROM bill WHERE id = 1; COMMIT;
    BEGIN; SET CONSTRAINTS ALL IMMEDIATE; WITH d AS (DELETE FROM bill WHERE id = 1 RETURNING *)
        INSERT INTO bill SELECT id, 1, n, code FROM d; COMMIT;
    DROP TABLE memo"""

# One statement moves rows, and changes the keys to which they refer.
MOVES = """
    ALTER TABLE line ADD up int REFERENCES line ON UPDATE CASCADE,
        ADD peer int REFERENCES line ON UPDATE SET NULL;
    INSERT INTO line VALUES (1, 1, 1, 2, NULL), (2, 2, 2, NULL, NULL), (3, 3, 3, 3, NULL),
        (4, 2, 4, 5, NULL), (5, 1, 5, NULL, NULL), (6, 1, 6, NULL, 6);
    UPDATE line SET id = id + 10, t = t % 3 + 1;
    TABLE line ORDER BY id;
    UPDATE line SET id = id + 10, t = t % 3 + 1, bill = 99;
    UPDATE line SET t = t % 3 + 1, up = 99 WHERE id = 11;
    WITH b AS (UPDATE bill SET id = id + 10) UPDATE line SET t = t % 3 + 1;
    WITH b AS (UPDATE bill SET id = id + 10) INSERT INTO line VALUES (7, 1, 99);
    MERGE INTO line USING (SELECT) s ON true
        WHEN MATCHED THEN UPDATE SET id = id + 10, t = t % 3 + 1;
    TABLE line ORDER BY id;
    ALTER TABLE line DROP up, DROP peer"""

UPSERTS = """
    INSERT INTO bill SELECT i, i + 1, i FROM generate_series(1, 8) i ON CONFLICT (id)
        DO UPDATE SET n = excluded.n + excluded.t WHERE bill.id <> 4 RETURNING *, xmax = 0;
    INSERT INTO bill VALUES (1, 1, 5) ON CONFLICT ON CONSTRAINT bill_pkey DO UPDATE SET n = 9;
    INSERT INTO bill VALUES (1, 2, 0, NULL), (20, 1, 0, 'c2'), (21, 1, 0, NULL), (21, 2, 0, NULL)
        ON CONFLICT DO NOTHING RETURNING id, t;
    INSERT INTO bill VALUES (22, 1, 0, 'c2') ON CONFLICT (id) DO NOTHING;
    INSERT INTO bill VALUES (1, 2, 5000) ON CONFLICT DO NOTHING;
    INSERT INTO bill VALUES (23, 1), (23, 2) ON CONFLICT (id) DO UPDATE SET n = 1;
    INSERT INTO bill VALUES (24, 1, 0, NULL, 'm3') ON CONFLICT (lower(mail)) WHERE live
        DO UPDATE SET id = excluded.id RETURNING *;
    INSERT INTO bill VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET code = 'c1';
    WITH u AS (INSERT INTO bill VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET n = 77) SELECT 1;
    BEGIN ISOLATION LEVEL REPEATABLE READ;
    INSERT INTO bill VALUES (1, 2), (2, 1), (25, 1), (25, 2) ON CONFLICT DO NOTHING;
    INSERT INTO bill VALUES (1, 2), (2, 1) ON CONFLICT (id) DO UPDATE SET n = bill.n + 1;
    COMMIT;
    BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off;
    CREATE TABLE import AS SELECT generate_series(1, 30) id; ALTER TABLE import ADD UNIQUE (id);
    INSERT INTO bill SELECT id, id + 2 FROM import WHERE id > 0 ON CONFLICT (id) DO NOTHING;
    TABLE bill ORDER BY id;
    ROLLBACK;
    INSERT INTO tag VALUES (1, 1, 0), (NULL, 2, 0);
    INSERT INTO tag VALUES (NULL, 3, 0);
    INSERT INTO tag VALUES (1, 2, 1), (5, 1, -1), (NULL, 1, 2), (2, 3, 3) ON CONFLICT (twice)
        DO UPDATE SET n = excluded.n RETURNING *, xmax = 0"""

LOOKUPS = """
    PREPARE one (int) AS SELECT * FROM bill WHERE id = $1; SET plan_cache_mode = force_generic_plan;
    EXECUTE one (1);
    EXECUTE one (2);
    EXECUTE one (99);
    EXECUTE one (NULL);
    UPDATE bill SET t = 3 WHERE id = 1; EXECUTE one (1);
    SELECT id FROM bill WHERE code = 'c3' FOR UPDATE;
    SELECT count(*) FROM line WHERE id = 4294967297;
    INSERT INTO bill VALUES (10, 3, 0, NULL, 'm2', false);
    SELECT id FROM bill WHERE lower(mail) = 'm2' AND live;
    SELECT id FROM bill WHERE lower(mail) = 'm2' ORDER BY id;
    SELECT a.t, b.t, c.t FROM bill a, bill b LEFT JOIN bill c ON c.id = 99
        WHERE a.id = 2 AND b.id = 3;
    INSERT INTO line SELECT id, t, id FROM bill; SET enable_seqscan = off; SET enable_indexscan = 0;
    SELECT t, (SELECT count(*) FROM line WHERE line.t = bill.t AND id > 1) FROM bill WHERE id = 1;
    SELECT t, (SELECT count(*) FROM line WHERE line.t = bill.t AND id > 1) FROM bill WHERE id = 2;
    SELECT t, (SELECT count(*) FROM line WHERE line.t = bill.t AND id > 1) FROM bill WHERE id = 4;
    RESET enable_seqscan; RESET enable_indexscan; DELETE FROM line;
    UPDATE bill SET n = 1 WHERE id = 99;
    BEGIN ISOLATION LEVEL SERIALIZABLE; EXECUTE one (99);
    INSERT INTO bill VALUES (99, 2); EXECUTE one (99);
    DECLARE c CURSOR FOR SELECT * FROM bill WHERE id = 2 FOR UPDATE; FETCH c;
    UPDATE bill SET n = 8 WHERE CURRENT OF c; COMMIT"""

MIGRATIONS = """
    INSERT INTO line VALUES (1, 1, 1), (2, 2, 1);
    ALTER TABLE line ADD CONSTRAINT single UNIQUE (bill);
    CREATE UNIQUE INDEX CONCURRENTLY single ON line (bill);
    DROP INDEX IF EXISTS single;
    CREATE UNIQUE INDEX CONCURRENTLY single ON line ((bill + 1)) WHERE id > 1;
    INSERT INTO line VALUES (3, 3, 1);
    CREATE FUNCTION fold(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
    CREATE UNIQUE INDEX CONCURRENTLY folded ON line (fold(id), bill) NULLS NOT DISTINCT;
    CREATE OR REPLACE FUNCTION fold(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN $1 / 9; END';
    REINDEX INDEX folded;
    UPDATE line SET id = 20 WHERE id = 2;
    REINDEX TABLE line;
    INSERT INTO line VALUES (0, 3, 1);
    DROP FUNCTION fold CASCADE;
    ALTER TABLE line ADD token int UNIQUE DEFAULT 1;
    ALTER TABLE line ALTER id TYPE bigint USING 7;
    DROP INDEX single; ALTER TABLE line DROP CONSTRAINT line_pkey;
    BEGIN; ALTER TABLE line ADD PRIMARY KEY (id), ADD token int UNIQUE; SAVEPOINT s;
    UPDATE line SET token = 5;
    ROLLBACK TO s; INSERT INTO line VALUES (3, 3, 3); ALTER TABLE line ALTER id TYPE bigint; COMMIT;
    INSERT INTO line VALUES (3, 1, 1);
    BEGIN; TRUNCATE line; INSERT INTO line VALUES (3, 1, 1); SAVEPOINT s;
    INSERT INTO line VALUES (3, 2, 1);
    ROLLBACK TO s; COMMIT"""


def make(c, node):
    with c.connect(node) as sharded, c.connect(node, database=untidy.DATABASE) as plain:
        for session in (sharded, plain):
            session.execute(SCHEMA)
            session.execute(RESET)
        for table in TABLES:
            sharded.execute("SELECT nodedb.create_distributed_table($1, 't', 4)", table)
        equal(sharded.value("SELECT count(DISTINCT tableoid) FROM bill WHERE t <= 3"), "3")


def outcome(session, statement):
    try:
        return session.execute(statement) or session.affected
    except Error as error:
        if error.sqlstate == "23505":
            return error.sqlstate, error.detail, error.table, error.constraint
        return error.sqlstate if error.sqlstate.startswith("23") else str(error).splitlines()[0]


def compare(c, node, script):
    with c.connect(node) as sharded, c.connect(node, database=untidy.DATABASE) as plain:
        sharded.execute("SET nodedb.statement_retries = 0")
        statements = [RESET, *script.split(";\n"), *(f"TABLE {t} ORDER BY id" for t in TABLES)]
        results = [(sql, outcome(sharded, sql), outcome(plain, sql)) for sql in statements]
        equal([result for result in results if result[1] != result[2]], [])


def check_waits(c, first_node, second_node):
    """A writer waits for an open transaction that has added or removed its value."""
    c.execute(first_node, RESET)
    with Sessions(c) as sessions:
        first, second = sessions.on(first_node), sessions.on(second_node)
        for held, wanted, end, result in (
                ("INSERT INTO bill VALUES (50, 1)", "(50, 2)", "COMMIT", "23505"),
                ("INSERT INTO bill VALUES (51, 1)", "(51, 2)", "ROLLBACK", "ok"),
                ("DELETE FROM bill WHERE id = 1", "(1, 2)", "COMMIT", "ok"),
                ("INSERT INTO bill VALUES (52, 1)", "(52, 2) ON CONFLICT (id) DO UPDATE SET n = 1",
                 "COMMIT", "ok")):
            first.run("BEGIN; " + held)
            second.run("BEGIN; INSERT INTO bill SELECT max(id) + 100, 3 FROM bill")
            second.wait_for(first, "INSERT INTO bill VALUES " + wanted)
            first.run(end)
            equal(second.outcome(), result, held)
            second.run("COMMIT")
        equal(first.run("SELECT t, n FROM bill WHERE id = 52"), [("1", "1")])
        first.run("BEGIN; INSERT INTO bill VALUES (60, 1)")
        second.run("BEGIN; INSERT INTO bill VALUES (61, 2)")
        second.wait_for(first, "INSERT INTO bill VALUES (60, 2)")
        first.connection.send("INSERT INTO bill VALUES (61, 1)")
        equal(sorted((first.outcome(), second.outcome())), ["40P01", "ok"])


def check_concurrent_build(c, origin, other):
    """Writers continue while a new key is validated, and it already rejects their duplicates."""
    def run_until(event):
        poll(event, lambda: c.execute(
            origin, "SELECT 1 FROM nodedb.stop_events WHERE event = $1", event))

    def resume(event):
        c.execute(origin, "SELECT nodedb.continue_from($1)", event)

    def start(event):
        builder.run(f"SET nodedb.stop_at = '{event}'")
        builder.connection.send("CREATE UNIQUE INDEX CONCURRENTLY single ON bill (n)")
        run_until(event)

    def check_indexes(expected):
        for node in c:
            equal(c.value(node, """SELECT (count(*), sum((indisunique AND indisvalid)::int))
                FROM pg_index WHERE pg_get_indexdef(indexrelid) ~ 'bill.*[(]n[)]'"""), expected)

    c.execute(other, RESET + "; UPDATE bill SET n = id")
    with Sessions(c) as sessions:
        builder, writer = sessions.on(origin), sessions.on(other)
        for tenant in (1, 2):
            start("index-looked")
            writer.run(f"INSERT INTO bill VALUES (10, {tenant}, 1)")
            resume("index-looked")
            equal(builder.outcome(), "23505")
            check_indexes("(0,)")
            writer.run("DELETE FROM bill WHERE id = 10")

        start("key-validating")
        c.execute(origin, "SELECT pg_cancel_backend($1)", builder.pid)
        equal(builder.outcome(), "57014")
        check_indexes("(0,)")

        start("key-validating")
        c.execute(origin, "SELECT pg_terminate_backend($1, 30000)", builder.pid)
        writer.run("CREATE UNIQUE INDEX IF NOT EXISTS single ON bill (n)")
        check_indexes("(5,0)")
        fails("55000", writer.run, "REINDEX INDEX CONCURRENTLY single")
        writer.run("DROP INDEX CONCURRENTLY single")

        builder = sessions.on(origin)
        start("key-validating")
        rival = sessions.on(origin, "SET nodedb.debug_skip_locks = 100")
        for tenant in (1, 2, 3):
            for session in (writer, rival):
                for rows in (f"VALUES (10, {tenant}, 1)", f"VALUES (10, {tenant}, 9), (11, 2, 9)",
                             f"SELECT 10 + i, {tenant}, 1 - i FROM generate_series(0, 20) i"):
                    fails("23505", session.run, "INSERT INTO bill " + rows)
                session.run(f"INSERT INTO bill VALUES (10, {tenant}, 1) ON CONFLICT DO NOTHING")
                fails("23505", session.run, f"UPDATE bill SET n = 6 WHERE id = {tenant}")
            rival.run(f"BEGIN; INSERT INTO bill VALUES (10, {tenant}, 2{tenant})")
            writer.run(f"INSERT INTO bill VALUES (2{tenant}, 1, 2{tenant})")
            fails(("40001", "23505"), rival.run, "COMMIT")
        writer.run("UPDATE bill SET t = 2")
        resume("key-validating")
        equal(builder.outcome(), "ok")
        check_indexes("(5,5)")
        writer.run("ALTER TABLE bill ADD UNIQUE USING INDEX single")
        for tenant in (1, 2):
            fails("23505", writer.run, f"INSERT INTO bill VALUES (10, {tenant}, 1)")
        writer.run("ALTER TABLE bill DROP CONSTRAINT single")


def check_reindex(c, origin, other):
    """REINDEX reports a duplicate that old keys have let in while it ran, until that is deleted."""
    define = """CREATE OR REPLACE FUNCTION fold(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN $1 + {}; END'"""
    duplicate = "INSERT INTO bill VALUES (10, 2, 1)"
    c.execute(other, RESET + "; UPDATE bill SET n = id")
    c.execute(other, define.format(0) + "; CREATE UNIQUE INDEX folded ON bill (fold(n))")
    for shift, command in ((10, "REINDEX INDEX folded"), (20, "REINDEX INDEX CONCURRENTLY folded")):
        c.execute(other, define.format(shift))
        with c.connect(origin) as s:
            s.execute("SET nodedb.stop_at = 'key-validating'")
            s.send(command)
            poll("the validation", lambda: c.execute(origin, "TABLE nodedb.stop_events"))
            c.execute(other, duplicate)
            poll("the rebuild", lambda: c.execute(
                origin, "SELECT nodedb.continue_from('key-validating')") and not s.waiting())
            fails("23505", s.result)
        fails("23505", c.execute, other, command)
        c.execute(other, "DELETE FROM bill WHERE id = 10")
        with c.connect(origin) as s:
            s.execute("SET default_transaction_isolation = serializable")
            s.execute(command)
        for node in c:
            fails("23505", c.execute, node, duplicate)
    c.execute(other, "DROP FUNCTION fold CASCADE")


def check_lost_locks(c, first_node, second_node):
    """Without locks, the later commit fails, also if one of the two has very many values."""
    small = "INSERT INTO bill VALUES (1000, {})"
    large = "INSERT INTO bill SELECT generate_series(1000, 3500), {}"
    settings = "SET nodedb.bulk_keys = 1000; SET work_mem = 64"
    with Sessions(c) as sessions:
        first, second = sessions.on(first_node, settings), sessions.on(second_node, settings)
        first.run(RESET)
        # With locks, a large transaction does not make one with other values fail.
        second.run("BEGIN; INSERT INTO bill VALUES (999, 2)")
        first.run(large.format(1))
        second.run("COMMIT")
        second.run("SET nodedb.debug_skip_locks = 100")
        for winner, loser in ((small, small), (small, large), (large, small)):
            first.run("TRUNCATE bill, line")
            first.run("BEGIN; " + winner.format(1))
            second.run("BEGIN; " + loser.format(2))
            first.run("COMMIT")
            fails(("40001", "23505"), second.run, "COMMIT")
            equal(first.run("SELECT t FROM bill WHERE id + 0 = 1000"), [("1",)])
        first.run("TRUNCATE bill, line")

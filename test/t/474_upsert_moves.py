#!/usr/bin/env python3
"""ON CONFLICT DO UPDATE can change a row's distribution column, and so move it to another shard.

Node 1 holds half of the shards. Plain tables in a node-local database give the right results.
"""
import contextlib
import threading

from harness import Error, equal, fails, main, setup, test
from postgres import MAJOR
import untidy

setup(nodes=2, factor=1, init_options="data_groups => 3", conf=["nodedb.auto_rebalance = off"])

ITEM = """
    CREATE TABLE item (gone int, id int PRIMARY KEY, t int, n int CHECK (n < 100), code text UNIQUE,
        twice int GENERATED ALWAYS AS (t * 2) STORED);
    ALTER TABLE item DROP gone;
    INSERT INTO item SELECT i, i, 0, 'c' || i FROM generate_series(1, 12) i;"""
LOG = """
    CREATE TABLE log (position serial, event text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        INSERT INTO log (event) VALUES (concat_ws(' ', TG_NAME, TG_WHEN, TG_OP, OLD, NEW));
        RETURN coalesce(NEW, OLD); END$$;"""
MOVE = "ON CONFLICT (id) DO UPDATE SET t = excluded.t, n = item.n + 1"
SOME = "INSERT INTO item SELECT i, i * 7 % 10, 0 FROM generate_series(5, 18) i " + MOVE


def outcome(session, sql):
    try:
        return session.execute(sql) or session.affected
    except Error as error:
        return error.sqlstate, error.constraint


@contextlib.contextmanager
def schema(c, name, tables, *sharded_tables):
    """Yield a function that runs statements on both kinds of tables, and compares the results."""
    def compare(*statements):
        for sql in (*statements, *(f"TABLE {table} ORDER BY 1, 2" for table in sharded_tables)):
            equal(outcome(sharded, sql), outcome(plain, sql), sql)
        equal([notice for notice in sharded.notices if "not closed" in notice], [])

    with c.connect(1) as sharded, c.connect(1, database=untidy.DATABASE) as plain:
        for session in sharded, plain:
            session.execute(f"CREATE SCHEMA {name}; SET search_path = {name}; {tables}")
        for table in sharded_tables:
            sharded.execute("SELECT nodedb.create_distributed_table($1, 't', 4)", table)
        sharded.execute("SET nodedb.statement_retries = 0")
        compare.sharded = sharded
        yield compare


@test
def a_conflict_on_a_global_key_moves_the_row(c):
    with schema(c, "global_key", ITEM, "item") as compare:
        compare(*(f"INSERT INTO item VALUES (1, {t}) {MOVE} RETURNING *" for t in range(2, 9)))
        compare(SOME + " RETURNING *", SOME + " WHERE item.id % 2 = 0",
                f"WITH moved AS ({SOME.replace('7', '3')} RETURNING id) TABLE moved LIMIT 1",
                f"DO $$BEGIN EXECUTE 'EXPLAIN ANALYZE {SOME}'; END$$",
                "INSERT INTO item (id, t, code) VALUES (50, 1, 'c2'), (51, 2, 'c3'), (52, 3, 'c4')"
                " ON CONFLICT (code) DO UPDATE SET id = excluded.id, t = item.t + 1")
        if MAJOR >= 18:
            compare(SOME.replace("7", "9") + " RETURNING old.*, new.*")


@test
def errors_are_those_of_one_table(c):
    with schema(c, "errors", ITEM, "item") as compare:
        for t in 2, 3, 4:
            compare(f"INSERT INTO item VALUES (1, {t}), (1, 1) {MOVE}",
                    f"INSERT INTO item VALUES (1, {t}) {MOVE}, code = 'c5'",
                    f"INSERT INTO item VALUES (1, {t}) {MOVE} + 100",
                    f"BEGIN; INSERT INTO item VALUES (1, {t}) {MOVE}; ROLLBACK")
        fails("0A000", compare.sharded.execute, SOME + " RETURNING xmax = 0")


@test
def later_rows_of_a_batch_see_the_moved_ones(c):
    pair = """CREATE TABLE pair (t int, id int, n int, PRIMARY KEY (t, id));
        INSERT INTO pair SELECT i, i, 0 FROM generate_series(1, 20) i"""
    shift = "ON CONFLICT (t, id) DO UPDATE SET t = pair.t + 1, n = pair.n + 1"
    with schema(c, "batch", pair, "pair") as compare:
        for i in range(1, 9):
            compare(f"INSERT INTO pair VALUES ({i}, {i}, 5), ({i + 1}, {i}, 6) {shift}",
                    f"INSERT INTO pair VALUES ({i}, {i}, 7), ({i}, {i}, 8) {shift}",
                    f"INSERT INTO pair VALUES ({i}, {i}, 9) {shift}")
        compare(f"INSERT INTO pair SELECT i, i, 3 FROM generate_series(9, 40) i {shift}")


@test
def triggers_see_an_update(c):
    triggers = ITEM + LOG + """
        CREATE TRIGGER a BEFORE INSERT OR UPDATE OR DELETE ON item
            FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER b AFTER INSERT OR UPDATE OR DELETE ON item
            FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER c AFTER UPDATE OF t ON item
            FOR EACH ROW WHEN (NEW.t > OLD.t) EXECUTE FUNCTION note();
        CREATE FUNCTION note_all() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            INSERT INTO log (event) SELECT TG_NAME || string_agg(r::text, '' ORDER BY id) FROM r;
            RETURN NULL; END$$;
        CREATE TRIGGER d AFTER INSERT ON item REFERENCING NEW TABLE r EXECUTE FUNCTION note_all();
        CREATE TRIGGER e AFTER UPDATE ON item REFERENCING NEW TABLE r EXECUTE FUNCTION note_all();
        CREATE TRIGGER f AFTER UPDATE ON item REFERENCING OLD TABLE r EXECUTE FUNCTION note_all()"""
    with schema(c, "triggers", triggers, "item") as compare:
        compare(SOME, SOME.replace("7", "3"), "TABLE log ORDER BY 1")
        compare("""CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS
                       'BEGIN NEW.t := NEW.t + 1; RETURN NEW; END';
                   CREATE TRIGGER shift BEFORE UPDATE ON item
                       FOR EACH ROW EXECUTE FUNCTION shift()""",
                "INSERT INTO item SELECT id, t FROM item ORDER BY id"
                " ON CONFLICT (id) DO UPDATE SET n = 50", "TABLE log ORDER BY 1")


@test
def foreign_keys_follow_the_row(c):
    keys = ITEM + """
        CREATE TABLE firm (t int PRIMARY KEY); INSERT INTO firm SELECT generate_series(0, 12);
        ALTER TABLE item ADD FOREIGN KEY (t) REFERENCES firm, ADD UNIQUE (t, id);
        CREATE TABLE part (t int, id int,
            FOREIGN KEY (t, id) REFERENCES item (t, id) ON UPDATE CASCADE ON DELETE CASCADE);
        CREATE TABLE tag (t int, id int REFERENCES item ON DELETE CASCADE);
        INSERT INTO part SELECT t, id FROM item; INSERT INTO tag SELECT 1, id FROM item"""
    with schema(c, "keys", keys, "item", "part", "tag") as compare:
        compare(SOME, *(f"INSERT INTO item VALUES (1, {t}) {MOVE}" for t in range(20, 24)),
                *(f"INSERT INTO item VALUES (2, {t}) {MOVE}, id = 70" for t in range(3, 7)))


@test
def a_moved_row_must_pass_the_policy_for_updates(c):
    policies = ITEM + """
        GRANT ALL ON SCHEMA policies TO public; GRANT ALL ON item TO public;
        ALTER TABLE item ENABLE ROW LEVEL SECURITY;
        CREATE POLICY reads ON item FOR SELECT USING (true);
        CREATE POLICY inserts ON item FOR INSERT WITH CHECK (n IS NULL);
        CREATE POLICY updates ON item FOR UPDATE USING (true) WITH CHECK (t < 6)"""
    with schema(c, "policies", policies, "item") as compare:
        compare("SET ROLE pg_monitor",
                *(f"INSERT INTO item VALUES (1, {t}) {MOVE} RETURNING *" for t in range(2, 10)))


@test
def a_row_cannot_leave_the_applications_partition(c):
    months = """CREATE TABLE event (t int, id int, month int, PRIMARY KEY (id, month))
            PARTITION BY LIST (month);
        CREATE TABLE january PARTITION OF event FOR VALUES IN (1);
        CREATE TABLE february PARTITION OF event FOR VALUES IN (2);
        CREATE TABLE remark (id int, month int, FOREIGN KEY (id, month) REFERENCES event);
        INSERT INTO event SELECT i, i, 1 FROM generate_series(1, 9) i"""
    upsert = ("INSERT INTO event SELECT i + 1, i, 1 FROM generate_series(1, 12) i"
              " ON CONFLICT (id, month) DO UPDATE SET t = excluded.t")
    with schema(c, "months", months, "event") as compare:
        compare(upsert + ", month = 2", upsert)


@test
def a_function_can_stop_after_the_first_row(c):
    with schema(c, "stops", ITEM, "item") as compare:
        for t in 2, 3, 4:
            compare(f"""DO $$DECLARE found_id int; BEGIN
                INSERT INTO item VALUES (1, {t}) {MOVE} RETURNING id INTO STRICT found_id;
                INSERT INTO item VALUES (2, {t}), (3, {t}), (4, {t}) {MOVE}
                    RETURNING id INTO found_id;
                EXCEPTION WHEN too_many_rows THEN INSERT INTO item VALUES (5, {t}) {MOVE};
                END$$""")


@test
def concurrent_upserts_of_one_key_all_count(c):
    errors = []

    def work(node, first):
        with c.connect(node) as session:
            for t in range(first, first + 20):
                try:
                    session.execute(f"INSERT INTO races.item VALUES (1, {t}) {MOVE}")
                except Error as error:
                    errors.append(str(error))

    with schema(c, "races", ITEM, "item"):
        threads = [threading.Thread(target=work, args=(i % 2 + 1, i * 100)) for i in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    equal(errors, [])
    equal(c.execute(2, "SELECT n FROM races.item WHERE id = 1"), [("80",)])


main()

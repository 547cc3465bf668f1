#!/usr/bin/env python3
"""Statements on tables whose rows are on another node give the same results as on heap tables.

Each script runs on a node that has no replica of the tables' group, and in a node-local database
with plain heap tables. Rows, SQLSTATEs and error details must be equal, and the replica must end up
with the same rows. test/pg-suite runs PostgreSQL's own suites in the same way.
"""
import os
import re
import signal

from harness import Error, equal, fails, long_test, main, poll, setup, test
from postgres import MAJOR
import replicas
import untidy
from scenario import metric

setup(nodes=3, factor=2, init_options="data_groups => 2")
GROUP = 2


def coordinator(c):
    return replicas.node_without(c, GROUP)


def replica(c):
    return replicas.holders(c, GROUP)[0]


def outcome(session, statement):
    try:
        return session.execute(statement)
    except Error as error:
        return error.sqlstate, str(error).splitlines()[0], error.detail, error.constraint


def compare(c, schema, script, tables=("t",)):
    node = coordinator(c)
    with c.connect(node) as remote, c.connect(node, database=untidy.DATABASE) as plain:
        remote.execute("SET nodedb.default_data_group = %d" % GROUP)
        for session in (remote, plain):
            session.execute("SET timezone = 'Asia/Tokyo'; SET datestyle = 'German'")
            session.execute("DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; SET search_path = s")
            session.execute(schema)
        for statement in filter(None, map(str.strip, script.split(";\n"))):
            equal((statement, outcome(remote, statement)), (statement, outcome(plain, statement)))
        with c.connect(replica(c)) as holder:
            holder.execute("SET timezone = 'Asia/Tokyo'; SET datestyle = 'German'")
            holder.execute("SET search_path = s")
            for table in tables:
                rows = "SELECT x::text FROM %s x ORDER BY 1" % table
                equal(holder.execute(rows), plain.execute(rows))
                equal(replicas.stored_bytes(c, node, "s." + table), 0)


@test
def rows_are_read_and_changed(c):
    compare(c, "CREATE TABLE t (id int PRIMARY KEY, gone int, v text, at timestamptz UNIQUE);"
            " ALTER TABLE t DROP COLUMN gone", """
        INSERT INTO t SELECT i, 'v' || i, '2020-01-01'::timestamptz + i * interval '1 h'
            FROM generate_series(1, 300) i;
        SELECT count(*), sum(id) FROM t;
        SELECT * FROM t WHERE id = 7;
        SELECT id FROM t WHERE id = ANY ('{3,5,500}') ORDER BY id DESC;
        SELECT id FROM t WHERE (id, at) > (297, now()) ORDER BY id;
        SELECT min(at), max(id) FROM t;
        UPDATE t SET v = repeat(md5(v), 5000) WHERE id = 1 RETURNING length(v);
        UPDATE t SET id = -id WHERE id < 4 RETURNING id, md5(v);
        DELETE FROM t WHERE id % 2 = 0 AND id > 290
            RETURNING id, xmax = pg_current_xact_id()::xid;
        INSERT INTO t VALUES (5, 'duplicate');
        UPDATE t SET at = (SELECT at FROM t WHERE id = 6) WHERE id = 5;
        INSERT INTO t VALUES (5, 'x'), (1000, 'y') ON CONFLICT (id) DO UPDATE SET v = excluded.v
            RETURNING id, xmax = 0;
        INSERT INTO t VALUES (5, 'x'), (5, 'y') ON CONFLICT (id) DO UPDATE SET v = excluded.v;
        INSERT INTO t SELECT 2000, 'x', at FROM t WHERE id = 5 ON CONFLICT (id) DO NOTHING;
        MERGE INTO t USING (VALUES (5), (3000)) s (id) ON t.id = s.id
            WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (s.id);
        WITH gone AS (DELETE FROM t WHERE id = 9 RETURNING id) UPDATE t SET v = 'x' WHERE id = 9;
        SELECT count(*) FROM t a JOIN t b ON a.id = b.id + 1;
        SELECT count(*) FROM t TABLESAMPLE SYSTEM (100);
        SELECT count(*) BETWEEN 50 AND 250 FROM t TABLESAMPLE BERNOULLI (50);
        SELECT id FROM t WHERE ctid = (SELECT ctid FROM t WHERE id = 11);
    """)


@test
def a_transaction_changes_its_own_toasted_values(c):
    compare(c, "CREATE TABLE t (id int, v text); ALTER TABLE t ALTER v SET STORAGE EXTERNAL", """
        BEGIN;
        INSERT INTO t VALUES (1, repeat('a', 9000)), (2, repeat('b', 9000));
        UPDATE t SET v = repeat('c', 9000) WHERE id = 1;
        DELETE FROM t WHERE id = 2;
        ALTER TABLE t ADD w int;
        UPDATE t SET v = v || 'd';
        UPDATE t SET v = v || 'e' RETURNING md5(v);
        COMMIT;
    """)


@test
def a_scan_between_two_toasted_values_does_not_hide_the_second(c):
    """Reading ahead uses a subtransaction, which advances the branch's command ID."""
    compare(c, """CREATE TABLE t (id int PRIMARY KEY, v text);
        ALTER TABLE t ALTER v SET STORAGE EXTERNAL;
        INSERT INTO t SELECT i, repeat('a', 9000) FROM generate_series(1, 3) i""", """
        BEGIN;
        UPDATE t x SET v = v || 'b' RETURNING id, (SELECT sum(length(v)) FROM t WHERE id <> x.id);
        INSERT INTO t AS x VALUES (1), (2), (3) ON CONFLICT (id) DO UPDATE SET v = x.v || 'c'
            RETURNING id, (SELECT sum(length(v)) FROM t WHERE id <> x.id);
        DELETE FROM t WHERE id = 2;
        UPDATE t SET v = v || 'd' RETURNING id, md5(v);
        COMMIT;
    """)


@test
def values_with_local_oids_are_translated(c):
    compare(c, """CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
        CREATE TYPE pair AS (m mood, at timestamptz);
        CREATE COLLATION own (locale = 'C');
        CREATE TABLE t (m mood, p pair, ms mood[], r regclass, n name, w text COLLATE own,
                        during int4range, EXCLUDE USING gist (during WITH &&));
        CREATE INDEX ON t (m); CREATE INDEX ON t (p); CREATE INDEX ON t (ms); CREATE INDEX ON t (n);
        CREATE UNIQUE INDEX ON t (lower(w)) WHERE m <> 'sad'""", """
        SET enable_seqscan = off;
        INSERT INTO t VALUES ('fine', ('glad', '2020-02-03'), '{sad,glad}', 't', 'a', 'A', '[1,5)');
        INSERT INTO t (m, w) VALUES ('glad', 'a');
        INSERT INTO t (m, w) VALUES ('sad', 'a');
        INSERT INTO t (during) VALUES ('[4,6)');
        SELECT * FROM t WHERE m > 'sad';
        SELECT w FROM t WHERE m = ANY ('{sad,glad}');
        SELECT w FROM t WHERE p = ('glad', '2020-02-03')::pair;
        SELECT w FROM t WHERE ms = '{sad,glad}';
        SELECT w FROM t WHERE n = 'a';
        SELECT w FROM t WHERE during @> 3;
        SELECT w FROM t WHERE lower(w) = 'a' AND m <> 'sad';
        SELECT w FROM t WHERE p IS NULL;
    """)


@test
def index_conditions_use_the_settings_of_the_session(c):
    """The regclass column makes the branch encode rows in a fixed time zone."""
    compare(c, """CREATE EXTENSION pg_trgm;
        CREATE TABLE t (at timestamptz UNIQUE, day date UNIQUE, name text, r regclass);
        CREATE INDEX ON t USING gist (name gist_trgm_ops); CREATE INDEX ON t (at, day)""", """
        INSERT INTO t SELECT d, d, md5(i::text)
            FROM generate_series(1, 100) i, LATERAL (SELECT '2020-01-01'::date + i) x (d);
        SET enable_seqscan = off;
        SELECT day FROM t WHERE at = '2020-01-05'::date;
        SELECT count(*) FROM t WHERE at >= '2020-01-05'::date AND at < '2020-03-05'::timestamp;
        SELECT day FROM t WHERE at = ANY ('{2020-01-05,2020-01-07}'::date[]) ORDER BY at;
        SELECT count(*) FROM t WHERE (at, day) >= ('2020-03-05'::date, '2020-01-01'::date);
        SELECT day FROM t WHERE day = '2020-01-05'::timestamptz;
        SET pg_trgm.similarity_threshold = 0.1;
        SELECT day FROM t WHERE name % left(md5('7'), 8) ORDER BY 1;
        SET pg_trgm.similarity_threshold = 0.9;
        SELECT day FROM t WHERE name % left(md5('7'), 20) ORDER BY 1;
    """)


@test
def index_conditions_keep_what_their_text_leaves_out(c):
    """A seg is printed with six digits. The search keys of PostGIS lose their bounding box."""
    compare(c, """CREATE EXTENSION seg; CREATE TABLE t (id int, a seg, b seg);
        CREATE INDEX ON t USING gist (a); CREATE INDEX ON t (b, id)""", """
        INSERT INTO t SELECT i, i::text::seg, i::text::seg FROM generate_series(1, 3) i;
        SET enable_seqscan = off;
        SELECT id FROM t WHERE a << '2.000002' ORDER BY 1;
        SELECT id FROM t WHERE a && '2.000002';
        SELECT id FROM t WHERE a && '2';
        SELECT id FROM t WHERE b < '2.000002' ORDER BY b;
        SELECT id FROM t WHERE b < ANY ('{1,2.000002}') ORDER BY 1;
        SELECT id FROM t WHERE (b, id) < ('2.000002', 0) ORDER BY b;
    """)


@test
def an_index_on_local_oids(c):
    compare(c, """CREATE TABLE t (n int, r regclass UNIQUE, PRIMARY KEY (n, r));
        CREATE TABLE child (r regclass REFERENCES t (r))""", """
        SET enable_seqscan = off;
        CREATE TEMP TABLE own ();
        INSERT INTO t VALUES (1, 't'), (1, 'child');
        SELECT n FROM t WHERE r = 't'::regclass;
        SELECT r FROM t WHERE n = 1 AND r IN ('t'::regclass, 'own'::regclass);
        INSERT INTO child VALUES ('t');
        DO $$ BEGIN INSERT INTO t VALUES (2, 't'); EXCEPTION
            WHEN unique_violation THEN NULL; END $$;
        SELECT count(*) FROM t;
        INSERT INTO t VALUES (3, 't') ON CONFLICT (r) DO UPDATE SET n = 4 RETURNING *;
    """)


@test
def a_stored_name_needs_no_privilege_and_may_be_overloaded(c):
    compare(c, """CREATE TABLE t (id int PRIMARY KEY, r regclass, p regproc);
        DROP SCHEMA IF EXISTS hidden CASCADE; CREATE SCHEMA hidden; CREATE TABLE hidden.u ();
        CREATE FUNCTION f(int) RETURNS int RETURN 1;
        GRANT USAGE ON SCHEMA s TO pg_monitor; GRANT ALL ON t TO pg_monitor""", """
        INSERT INTO t VALUES (1, 'hidden.u', 'f');
        CREATE FUNCTION f(text) RETURNS int RETURN 2;
        SET ROLE pg_monitor;
        SELECT r, p::regprocedure FROM t;
        BEGIN;
        UPDATE t SET id = 2 RETURNING r;
        ROLLBACK;
    """)


@test
def an_index_is_not_used_under_an_older_snapshot(c):
    compare(c, "CREATE TABLE t (v int); CREATE TABLE other ()", "INSERT INTO t VALUES (1);\n")
    with c.connect(coordinator(c)) as session:
        session.execute("SET enable_seqscan = off; PREPARE q AS SELECT v FROM s.t WHERE v = 1")
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM s.other")
        c.execute(replica(c), "UPDATE s.t SET v = 2")
        c.execute(coordinator(c), "CREATE INDEX ON s.t (v)")
        equal(session.execute("EXECUTE q"), [("1",)])
        session.execute("COMMIT")
        poll("a plan with the index", lambda: any(
            "t_v_idx" in line for line, in session.execute("EXPLAIN EXECUTE q")))


@test
def a_parallel_safe_function_reads_a_remote_table(c):
    compare(c, """CREATE TABLE t (id int); CREATE FUNCTION total() RETURNS bigint STABLE
        PARALLEL SAFE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM s.t); END'""", """
        INSERT INTO t VALUES (1);
        SELECT set_config(name, 'on', false) FROM pg_settings
            WHERE name IN ('force_parallel_mode', 'debug_parallel_query');
        SELECT total();
    """)


@test
def cursors_and_savepoints(c):
    compare(c, "CREATE TABLE t (id int PRIMARY KEY, v int)", """
        INSERT INTO t SELECT i, 0 FROM generate_series(1, 200) i;
        SET enable_sort = off;
        BEGIN;
        DECLARE a SCROLL CURSOR FOR SELECT id, v FROM t ORDER BY id;
        DECLARE b CURSOR FOR SELECT id FROM t WHERE id > 100 FOR UPDATE;
        DECLARE h CURSOR WITH HOLD FOR SELECT sum(v) FROM t;
        UPDATE t SET v = 1 WHERE id <= 100;
        SAVEPOINT one;
        FETCH 40 FROM a;
        DELETE FROM t;
        ROLLBACK TO one;
        FETCH BACKWARD 12 FROM a;
        FETCH ALL FROM a;
        FETCH BACKWARD 50 FROM a;
        FETCH BACKWARD ALL FROM a;
        FETCH 2 FROM a;
        FETCH 3 FROM b;
        UPDATE t SET v = 7 WHERE CURRENT OF b;
        UPDATE t SET v = v + 1 WHERE CURRENT OF b RETURNING *;
        SAVEPOINT two;
        INSERT INTO t VALUES (500, 0);
        RELEASE two;
        SAVEPOINT three;
        INSERT INTO t VALUES (501, 0), (500, 0);
        ROLLBACK TO three;
        COMMIT;
        FETCH h;
        DO $$ BEGIN FOR i IN 198..203 LOOP BEGIN INSERT INTO t VALUES (i, 9); EXCEPTION
            WHEN unique_violation THEN UPDATE t SET v = -1 WHERE id = i; END; END LOOP; END $$;
    """)


@test
def a_table_that_the_transaction_has_created(c):
    compare(c, "", """
        BEGIN;
        CREATE TABLE u (a int UNIQUE);
        INSERT INTO u VALUES (1);
        SELECT set_config(name, 'on', true) FROM pg_settings
            WHERE name IN ('force_parallel_mode', 'debug_parallel_query');
        SELECT count(*) FROM u;
        INSERT INTO u VALUES (1);
        ROLLBACK;
    """, tables=())


@test
def constraints_and_triggers(c):
    compare(c, """CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE DEFERRABLE INITIALLY DEFERRED,
                                  v int);
        CREATE TABLE child (id int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE, n int);
        CREATE FUNCTION count_child() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN UPDATE s.t SET v = v + 1 WHERE id = NEW.id; RETURN NEW; END $$;
        CREATE TRIGGER counts AFTER INSERT ON child FOR EACH ROW EXECUTE FUNCTION count_child()
        """, """
        INSERT INTO t SELECT i, i, 0 FROM generate_series(1, 20) i;
        INSERT INTO child SELECT i % 5 + 1, i FROM generate_series(1, 20) i;
        INSERT INTO child VALUES (99, 0);
        UPDATE t SET u = u + 1;
        BEGIN;
        UPDATE t SET u = 5 WHERE id = 10;
        UPDATE t SET v = 5 WHERE id = 10;
        COMMIT;
        UPDATE t SET id = 100 WHERE id = 1;
        DELETE FROM t WHERE id = 2;
        BEGIN ISOLATION LEVEL REPEATABLE READ;
        DELETE FROM t WHERE id = 3;
        SELECT count(*) FROM child;
        COMMIT;
    """, tables=("t", "child"))


BATCHED_SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY, n serial, v text NOT NULL DEFAULT 'v' CHECK (v <> 'bad'))
        PARTITION BY RANGE (id);
    CREATE TABLE t0 PARTITION OF t FOR VALUES FROM (0) TO (100000);
    CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (100000) TO (MAXVALUE);
    CREATE UNIQUE INDEX ON t0 (lower(v)) WHERE v <> 'v';
    CREATE FUNCTION counted() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        RETURN 'seen ' || (SELECT count(*) FROM t);
    EXCEPTION WHEN division_by_zero THEN END $$;
    CREATE FUNCTION wrapped() RETURNS text STABLE LANGUAGE plpgsql AS $$ BEGIN
        RETURN 'wrapped ' || counted();
    EXCEPTION WHEN division_by_zero THEN END $$;
    CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN NEW.v = counted(); RETURN NEW; END'
"""


@test
def batched_insertions_report_the_first_error(c):
    compare(c, BATCHED_SCHEMA, """
        INSERT INTO t VALUES (1, 0), (100001, 0), (2, 0) RETURNING *, tableoid::regclass;
        INSERT INTO t VALUES (3, 0), (100002, 0), (3, 0);
        INSERT INTO t VALUES (3, 0), (100001, 0), (1, 0);
        INSERT INTO t VALUES (3, 0, 'a'), (4, 0, 'A'), (1, 0, 'b');
        INSERT INTO t VALUES (1, 0, 'a'), (3, 0, NULL);
        INSERT INTO t VALUES (3, 0, 'bad'), (1, 0, 'a');
        INSERT INTO t SELECT i, 1 / (3 - i) FROM generate_series(2, 3) i;
        INSERT INTO t VALUES (1, 0), (-1, 0);
        BEGIN; INSERT INTO t VALUES (3, 0), (4, 0); SAVEPOINT s;
        INSERT INTO t VALUES (5, 0), (4, 0);
        ROLLBACK TO s; DELETE FROM t WHERE id = 4; INSERT INTO t VALUES (5, 0), (4, 1); COMMIT;
        INSERT INTO t SELECT id + 10, 0 FROM t;
        INSERT INTO t0 VALUES (20, 0), (21, 0) RETURNING (ctid::text::point)[0] < 100;
        INSERT INTO t SELECT i, 0, counted() FROM generate_series(30, 33) i;
        INSERT INTO t SELECT i, 0, repeat(md5(i::text), 20000)
            FROM generate_series(100100, 100104) i;
        ALTER TABLE t0 ADD CONSTRAINT few CHECK (id < 40 OR counted() <> 'seen 25') NOT VALID;
        INSERT INTO t VALUES (100200, 0), (100201, 0), (40, 0);
        ALTER TABLE t0 DROP CONSTRAINT few;
        CREATE TRIGGER stamp BEFORE INSERT ON t0 FOR EACH ROW EXECUTE FUNCTION stamp();
        INSERT INTO t VALUES (100300, 0), (50, 0), (100301, 0), (51, 0);
        DROP TRIGGER stamp ON t0; CREATE INDEX ON t1 ((1 / (id - 100400)));
        CREATE TRIGGER stamp AFTER INSERT ON t1 FOR EACH ROW EXECUTE FUNCTION stamp();
        INSERT INTO t VALUES (60, 0), (100400, 0);
        BEGIN; INSERT INTO t VALUES (60, 0), (61, 0); SAVEPOINT s; DELETE FROM t WHERE id = 60;
        INSERT INTO t VALUES (60, 1), (100400, 0);
        ROLLBACK TO s; INSERT INTO t VALUES (62, 0), (63, 0); COMMIT;
        INSERT INTO t SELECT i, 0, wrapped() FROM generate_series(70, 73) i;
    """)


@test
def an_insert_sends_its_rows_in_batches(c):
    compare(c, BATCHED_SCHEMA, "")
    node = coordinator(c)
    values = ", ".join("(%d)" % i for i in range(20000, 20100))
    for insert in ("SELECT i FROM generate_series(1, 10100) i", "VALUES %s RETURNING n" % values,
                   "SELECT id + 100000 FROM s.t WHERE id < 200"):
        before = metric(c, node, "nodedb_remote_requests_total")
        c.execute(node, "INSERT INTO s.t (id) " + insert)
        requests = metric(c, node, "nodedb_remote_requests_total") - before
        equal(requests < 30, True, "%d requests for %.40s" % (requests, insert))
    equal(c.execute(replica(c), "SELECT count(*), count(DISTINCT n) FROM s.t"), [("10399",) * 2])


@test
def an_index_is_built_without_parallel_workers(c):
    compare(c, "CREATE TABLE t (id int) WITH (parallel_workers = 2)", """
        INSERT INTO t VALUES (1), (2);
        CREATE UNIQUE INDEX ON t (id);
        SET statement_timeout = '60 s';
        ALTER TABLE t ADD PRIMARY KEY (id);
        REINDEX TABLE t;
        VACUUM FULL t;
        INSERT INTO t VALUES (2);
    """)


@test
def analyze_gives_the_statistics_of_the_real_rows(c):
    two = "s.two()" if MAJOR >= 17 else "two()"  # Since 17, ANALYZE ignores the search_path.
    compare(c, f"""CREATE TYPE mood AS ENUM ('sad', 'glad');
        CREATE TABLE t (gone int, id int PRIMARY KEY, m mood, tags text[]);
        CREATE FUNCTION two() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2';
        CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN $1 * {two}; END';
        ALTER TABLE t DROP COLUMN gone; CREATE INDEX twice ON t (twice(id))""", """
        INSERT INTO t SELECT i, CASE WHEN i > 50 THEN 'glad' ELSE 'sad' END::mood,
            ARRAY['t' || i % 3] FROM generate_series(1, 500) i;
        ANALYZE t;
        VACUUM t;
        SELECT reltuples FROM pg_class WHERE oid = 't'::regclass;
        SELECT attname, n_distinct, most_common_vals::text, histogram_bounds::text,
            most_common_elems::text FROM pg_stats WHERE schemaname = 's' ORDER BY 1;
        SET nodedb.pushdown = off;
        EXPLAIN (COSTS OFF) SELECT * FROM t WHERE id > 5;
    """)


def branch_name(session):
    return "node %s, pid %s" % session.execute(
        "SELECT node_id, pg_backend_pid() FROM nodedb.nodes WHERE is_self")[0]


def find_branch(c, name):
    """Return the node and the process that store a session's rows."""
    for node in replicas.holders(c, GROUP):
        for pid, in c.execute(node, "SELECT pid FROM pg_stat_activity WHERE application_name = $1",
                              name):
            return node, int(pid)
    raise AssertionError("the session has no branch")


def end_branch(c, name):
    node, pid = find_branch(c, name)
    os.kill(pid, signal.SIGTERM)
    poll("the branch to end", lambda: not c.execute(
        node, "SELECT FROM pg_stat_activity WHERE pid = $1", pid))


@test
def a_transaction_survives_a_lost_branch(c):
    compare(c, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1);\n")
    with c.connect(coordinator(c)) as session:
        name = branch_name(session)
        session.execute("BEGIN; SELECT * FROM s.t")
        end_branch(c, name)
        equal(session.value("SELECT count(*) FROM s.t"), "1")
        session.execute("INSERT INTO s.t VALUES (2)")
        end_branch(c, name)
        equal(session.value("SELECT count(*) FROM s.t"), "2")
        session.execute("ROLLBACK; BEGIN; INSERT INTO s.t VALUES (3)")
        end_branch(c, name)
        session.execute("COMMIT")
        equal(session.execute("SELECT id FROM s.t ORDER BY id"), [("1",), ("3",)])


@test
def a_tuple_id_is_not_used_on_another_replica(c):
    compare(c, "CREATE TABLE t (id int)", "INSERT INTO t VALUES (1);\n")
    with c.connect(coordinator(c)) as session, c.connect(coordinator(c)) as blocker:
        name = branch_name(session)
        blocker.execute("SET nodedb.advisory_locks = local; SELECT pg_advisory_lock(1)")
        session.execute("SET nodedb.advisory_locks = local; BEGIN")
        session.send("UPDATE s.t SET id = length(pg_advisory_xact_lock(id)::text)"
                     " WHERE ctid = $1", session.value("SELECT ctid FROM s.t"))
        poll("the row to be read", lambda: blocker.value(
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'") == "1")
        end_branch(c, name)
        blocker.execute("SELECT pg_advisory_unlock(1)")
        fails("40001", session.result)


SIZES = ("pg_relation_size(oid), pg_relation_size(oid, 'fsm'), pg_table_size(oid),"
         " pg_indexes_size(oid), pg_total_relation_size(oid)")
PARTS = """WITH t AS (SELECT oid, reltoastrelid AS toast FROM pg_class WHERE oid = $1::regclass)
    SELECT %s FROM t, unnest(ARRAY[t.oid, (SELECT indexrelid FROM pg_index WHERE indrelid = t.oid),
        toast, (SELECT indexrelid FROM pg_index WHERE indrelid = toast)]) part (id)
    WHERE id <> 0""" % SIZES.replace("(oid", "(id")
BACKFILL = """DO $$BEGIN FOR p IN 0..(%s) - 1 LOOP
    UPDATE {0} SET n = 1 WHERE %s; END LOOP; END$$"""
PAGE = "ctid >= format('(%s,0)', p)::tid AND ctid < format('(%s,0)', p + 1)::tid"
BOUNDS = ("pg_relation_size('{0}') / 8192",
          "SELECT pg_relation_size(oid) / 8192 FROM pg_class WHERE relname = '{0}'",
          "SELECT relpages FROM pg_class WHERE relname = '{0}'")


def create_measured_tables(c, placed, sharded):
    for table, call in ((placed, "place_table('%s', 2)"),
                        (sharded, "create_distributed_table('%s', 'id', shards => 3)")):
        c.execute(1, "CREATE TABLE %s (id int PRIMARY KEY, n int, v text)" % table)
        c.execute(1, "SELECT nodedb." + call % table)
        c.execute(replica(c), "INSERT INTO %s SELECT generate_series(1, 60), 0, repeat('x', 900)"
                  % table)


@test
def a_backfill_by_page_updates_every_row_or_fails(c):
    pairs = "(tableoid, ctid) IN (SELECT tableoid, ctid FROM {0} WHERE %s)" % PAGE
    for node, table, batch, sqlstate in (
            (coordinator(c), "filled", PAGE, "55000"), (coordinator(c), "refilled", PAGE, "55000"),
            (coordinator(c), "refilled", pairs, "55000"), (replica(c), "refilled", PAGE, None),
            (replica(c), "refilled", pairs, None), (replica(c), "filled", PAGE, None)):
        c.execute(node, "DROP TABLE IF EXISTS filled, refilled")
        create_measured_tables(c, "filled", "refilled")
        for bound in BOUNDS:
            if "relpages" in bound:
                c.execute(node, "ANALYZE " + table)
            backfill = (BACKFILL % (bound, batch)).format(table)
            if sqlstate is not None:
                fails(sqlstate, c.execute, node, backfill)
                continue
            c.execute(node, backfill)
            equal(len(c.execute(node, "UPDATE %s SET n = 0 WHERE n = 1 RETURNING 1" % table)), 60)
    c.execute(replica(c), "ANALYZE refilled")
    for node in c:
        poll("relpages", lambda: int(c.value(node, BOUNDS[2].format("refilled"))) >= 8)


@test
def sizes_are_those_of_a_replica_and_of_all_shards(c):
    here, holders = coordinator(c), replicas.holders(c, GROUP)
    create_measured_tables(c, "sized", "summed")
    c.execute(replica(c), """INSERT INTO sized SELECT 0, 0, string_agg(md5(i::text), '')
        FROM generate_series(1, 2000) i; CREATE ROLE exporter;
        CREATE TABLE own (id int) PARTITION BY HASH (id);
        CREATE TABLE own_p0 PARTITION OF own FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        INSERT INTO own VALUES (1)""")
    c.wait_caught_up()
    sums = "SELECT %s FROM pg_partition_tree($1) shard (oid) WHERE isleaf" % re.sub(
        r"pg_\w+\(.*?\)", r"sum(\g<0>)", SIZES)
    poll("a replica's sizes", lambda: c.execute(here, PARTS, "sized") in [
        c.execute(node, PARTS, "sized") for node in holders])
    equal([int(row[0]) > 8192 for row in c.execute(here, PARTS, "sized")], [True] * 4)
    for node in here, replica(c):
        poll("the sums", lambda: c.execute(node, PARTS, "summed") == [
            c.execute(node, sums, name)[0] for name in ("summed", "summed_pkey")])
    equal(c.value(here, "SELECT pg_total_relation_size('own')"), "0")
    equal(replicas.stored_bytes(c, here, "sized"), 0)
    with c.connect(here) as session:
        session.execute("""BEGIN READ ONLY; SET LOCAL ROLE exporter;
            SET LOCAL parallel_setup_cost = 0; SET LOCAL min_parallel_table_scan_size = 0;
            SET LOCAL parallel_leader_participation = off""")
        equal(session.execute("SELECT count(*) FROM pg_class WHERE (%s) IS NOT NULL" % SIZES),
              session.execute("SELECT count(*) FROM pg_class"))
        # The transaction has kept no lock, here or on a replica.
        oid = session.value("SELECT 'sized'::regclass::oid")
        c.execute(replica(c), "SET lock_timeout = '20s'; DROP TABLE sized")
        equal(session.value("SELECT pg_table_size(%s)" % oid), None)
        session.execute("""COMMIT; BEGIN; SET LOCAL nodedb.default_data_group = 2;
            CREATE TABLE sized (id int PRIMARY KEY); INSERT INTO sized VALUES (1);
            ALTER TABLE summed_0 RENAME TO summed_first""")
        equal("pg_dump" in session.notices.pop(), True)
        equal(session.execute("SELECT pg_relation_size('sized'), pg_indexes_size('sized'),"
                              " pg_relation_size('summed_first') > 0"), [("8192", "16384", "t")])
        session.execute("ROLLBACK")
        equal(session.notices, [])


@long_test
def a_size_fails_without_a_replica_but_the_views_do_not(c):
    here, holders = coordinator(c), replicas.holders(c, GROUP)
    create_measured_tables(c, "absent", "scattered")
    with c.connect(here, consistency="local") as session:
        session.execute("SET nodedb.commit_timeout = 500")
        try:
            for node in holders:
                c.stop(node)
            for name in "absent", "absent_pkey", "scattered":
                fails("57P03", session.execute, "SELECT pg_total_relation_size('%s')" % name)
            equal(session.execute("SELECT group_id FROM nodedb.replicas WHERE bytes > 0"), [("1",)])
            equal(session.value("SELECT count(bytes) FROM nodedb.shards WHERE group_id = 2"), "0")
        finally:
            for node in holders:
                c.start(node)
    c.wait_ready()


main()

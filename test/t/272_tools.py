#!/usr/bin/env python3
"""Administrators' tools work on whichever node a load balancer chooses: ANALYZE reaches all nodes,
an owner restores its own dump, and a snapshot of one node is never imported on another."""
import glob
import subprocess

from harness import LONG, Error, equal, fails, long_test, main, poll, setup, test
import pq
import replicas
from scenario import BIN, same_schema

setup(nodes=3, init_options="data_groups => 3",
      conf=["autovacuum = off", "fsync = off", "wal_level = logical"])

ROWS = "SELECT g AS id, g % 7 AS a, g % 14 AS b FROM generate_series(1, 700) g"
SIZE = "SELECT reltuples, relpages <> 0 FROM pg_class WHERE oid = to_regclass($1)"
WORKER = "FROM pg_stat_activity WHERE backend_type = 'nodedb statistics'"
DISTINCT = "SELECT n_distinct FROM pg_stats WHERE tablename = $1 AND attname = $2"


def await_rows(c, nodes, expected, sql, *params, database=None):
    for i in nodes:
        poll(f"{expected} for {params} on node {i}",
             lambda: c.execute(i, sql, *params, database=database) == expected)


def await_analyzed(c, nodes, *tables, database=None):
    for table in tables:
        await_rows(c, nodes, [("7",)], DISTINCT, table, "a", database=database)
        await_rows(c, nodes, [("700", "t")], SIZE, table, database=database)


def requests(c, i):
    return glob.glob(c.servers[i].data + "/pg_stat_tmp/nodedb_analyze.*")


def await_no_requests(c):
    poll("the queues are empty", lambda: not any(requests(c, i) for i in [*c, *c]))


def run(program, *arguments):
    done = subprocess.run([BIN + "/" + program, *arguments], capture_output=True, text=True,
                          check=False)
    equal((done.returncode, done.stderr), (0, ""))


@test
def analyze_reaches_all_nodes(c):
    with c.connect(2) as loader:
        loader.execute(f"""BEGIN; CREATE TABLE staging AS {ROWS};
            CREATE INDEX by_sum ON staging ((a + b));
            CREATE STATISTICS pairs (ndistinct) ON a, b FROM staging;
            CREATE TABLE sale (LIKE staging) PARTITION BY RANGE (id);
            CREATE TABLE sale_1 PARTITION OF sale DEFAULT; INSERT INTO sale TABLE staging;
            CREATE MATERIALIZED VIEW report AS TABLE staging;
            ANALYZE staging, sale, report; ALTER TABLE staging RENAME TO item; COMMIT""")
    await_analyzed(c, c, "item", "sale", "sale_1", "report")
    await_rows(c, c, [("14",)], DISTINCT, "by_sum", "expr")
    await_rows(c, c, [('{"2, 3": 14}',)], "SELECT n_distinct FROM pg_stats_ext")
    c.execute(1, "BEGIN READ ONLY; SET LOCAL default_statistics_target = 3; ANALYZE item; COMMIT")
    await_rows(c, c, [("4",)], "SELECT cardinality(histogram_bounds) FROM pg_stats"
               " WHERE tablename = 'item' AND attname = 'id'")


@test
def analyze_that_must_stay_on_its_node(c):
    c.execute(1, f"CREATE TABLE quiet AS {ROWS}; CREATE ROLE stranger")
    with c.connect(1) as session:
        for sql in ("BEGIN; ANALYZE quiet; ROLLBACK", "VACUUM quiet",
                    "SET ROLE stranger; ANALYZE quiet; RESET ROLE",
                    "SET nodedb.replicate_ddl = off; ANALYZE quiet"):
            session.execute(sql)
    await_no_requests(c)
    equal([c.value(i, DISTINCT, "quiet", "a") for i in c], ["7", None, None])


@test
def background_analyze_yields_to_commands(c):
    c.execute(1, f"""CREATE TABLE busy AS {ROWS}; CREATE TABLE gate AS SELECT true AS is_closed;
        CREATE FUNCTION slow(a int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF pg_backend_pid() IN (SELECT pid {WORKER}) THEN
                PERFORM pg_sleep(600) FROM public.gate WHERE is_closed;
            END IF;
            RETURN a;
        END $$;
        CREATE INDEX ON busy (slow(a))""")
    commands = [(1, "ALTER TABLE busy ADD c int"), (2, "VACUUM busy")]
    if LONG:
        commands += [(1, "ALTER TABLE busy ALTER a SET STATISTICS 50"), (2, "VACUUM FULL busy"),
                     (1, "BEGIN; LOCK busy; COMMIT"), (3, "CREATE INDEX ON busy (b)")]
    for node, sql in commands:
        c.execute(1, "ANALYZE busy")
        await_rows(c, [2], [("PgSleep",)], "SELECT wait_event " + WORKER)
        c.execute(node, sql)
    c.execute(1, "UPDATE gate SET is_closed = false")
    c.execute(1, "ALTER TABLE busy ADD d int")
    await_analyzed(c, c, "busy")


@test
def snapshot_of_another_node_is_refused(c):
    begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; "
    with c.connect(1) as first, c.connect(2) as second, \
            pq.Connection(c.dsn(1) + " replication=database", 60) as walsender:
        names = [walsender.execute("CREATE_REPLICATION_SLOT s TEMPORARY LOGICAL pgoutput")[0][2],
                 first.value(begin + "SELECT pg_export_snapshot()")]
        # The name that node 1 would have exported if its counters had been those of node 2.
        twin = second.value(begin + "SELECT pg_export_snapshot()").rsplit("-", 1)[0] + "-1"
        for name in names:
            with c.connect(1) as importer:
                importer.execute(begin + f"SET TRANSACTION SNAPSHOT '{name}'")
        for name in *names, twin:
            with c.connect(2) as importer:
                error = fails("22023", importer.execute,
                              begin + f"SET TRANSACTION SNAPSHOT '{name}'")
                assert "affinity" in error.hint, error


@test
def owner_restores_its_own_dump(c):
    c.execute(1, "CREATE ROLE app LOGIN CREATEDB")
    c.execute(1, "CREATE DATABASE shop OWNER app")
    c.execute(1, "CREATE DATABASE copy OWNER app")

    def dsn(node, database):
        return c.dsn(node, database) + " user=app"

    with pq.Connection(dsn(1, "shop"), 60) as owner:
        owner.execute(f"CREATE TABLE item AS {ROWS}; CREATE TABLE spread AS TABLE item")
        owner.execute("SELECT nodedb.create_distributed_table('spread', 'id', 2)")
    run("pg_dump", "-Fd", "-j2", "-f", c.dir + "/shop", dsn(1, "shop"))
    run("pg_dump", "--clean", "--if-exists", "-f", c.dir + "/shop.sql", dsn(2, "shop"))
    run("pg_restore", "--single-transaction", "-d", dsn(2, "copy"), c.dir + "/shop")
    run("pg_restore", "--clean", "--if-exists", "-j2", "-d", dsn(3, "copy"), c.dir + "/shop")
    run("psql", "-Xq1", "-v", "ON_ERROR_STOP=1", "-f", c.dir + "/shop.sql", dsn(1, "copy"))
    run("pg_restore", "--clean", "--create", "-d", dsn(3, "copy"), c.dir + "/shop")
    run("vacuumdb", "--analyze-in-stages", "--quiet", "-t", "item", "-t", "spread", dsn(1, "copy"))
    await_analyzed(c, c, "item", "spread", database="copy")
    equal(c.value(2, "SELECT count(*) FROM item JOIN spread USING (id)", database="shop"), "700")
    with pq.Connection(dsn(1, "shop")) as owner:
        fails("42501", owner.execute, "COMMENT ON EXTENSION nodedb IS 'mine'")


@long_test
def concurrent_build_fails_as_on_a_local_table(c):
    columns = "SELECT 0 AS v, point(1, 1) AS p FROM generate_series(1, 2)"
    c.execute(1, f"CREATE TABLE shared AS {columns}")
    c.execute(1, f"CREATE TABLE own USING heap AS {columns}")

    def sqlstate(sql):
        try:
            c.execute(1, sql)
        except Error as error:
            return error.sqlstate
        raise AssertionError(sql + " has succeeded")

    for unique, rest in (("UNIQUE", "(v)"), ("UNIQUE", "USING hash (v)"), ("", "((1 / v))"),
                         ("UNIQUE", "USING nothing (v)"), ("", "(p)"), ("", "((random()))"),
                         ("", "(nothing)"), ("", "(v) WITH (fillfactor = 1)"),
                         ("", "(v) TABLESPACE nothing"), ("", "(v) TABLESPACE pg_global")):
        equal(*(sqlstate(f"CREATE {unique} INDEX CONCURRENTLY ON {table} {rest}")
                for table in ("shared", "own")), rest)
    c.execute(1, "DROP TABLE own")
    same_schema(c)


@long_test
def failed_concurrent_build_never_looks_valid(c):
    valid = "SELECT count(*) FROM pg_index WHERE indrelid = 'late'::regclass AND indisvalid"
    c.execute(1, f"CREATE TABLE late AS {ROWS}")
    for blocked, limit in (1, "statement_timeout"), (2, "lock_timeout"):
        with c.connect(blocked) as writer, c.connect(1, 60) as session:
            writer.execute("BEGIN; INSERT INTO late VALUES (0)")
            session.execute(f"SET {limit} = '2s'")
            fails(("55P03", "57014"), session.execute,
                  "CREATE UNIQUE INDEX CONCURRENTLY ON late (id)")
            session.execute("RESET ALL")
            equal(session.value(valid), "0")
            writer.execute("ROLLBACK")
            while writer.value("SELECT count(*) FROM nodedb.index_builds") != "0":
                equal(writer.value(valid), "0")


@long_test
def analyze_waits_for_no_node(c):
    c.execute(1, "CREATE DATABASE doomed")
    c.execute(1, f"CREATE TABLE gone AS {ROWS}", database="doomed")
    for table in "stalled", "down", "locked", "dropped":
        c.execute(1, f"CREATE TABLE {table} AS {ROWS}")
    c.pause(3)
    c.execute(1, "ANALYZE stalled")
    await_analyzed(c, [2], "stalled")
    c.resume(3)
    await_analyzed(c, [3], "stalled")

    await_no_requests(c)
    c.kill(3)
    for _ in range(5):
        c.execute(1, "ANALYZE down, dropped")
    c.execute(1, "ANALYZE", database="doomed")
    await_analyzed(c, [2], "gone", database="doomed")
    poll("one request for each table is left", lambda: len(requests(c, 1)) == 3)
    c.execute(1, "DROP TABLE dropped")
    c.execute(1, "DROP DATABASE doomed WITH (FORCE)")
    c.restart(1)
    c.start(3)
    c.wait_ready()
    await_analyzed(c, [3], "down")
    await_no_requests(c)

    with c.connect(2) as holder:
        holder.execute("BEGIN; ANALYZE locked")
        c.execute(1, "VACUUM ANALYZE locked")
        await_analyzed(c, [3], "locked")
        holder.execute("ROLLBACK")
    await_analyzed(c, [2], "locked")


@long_test
def analyze_of_remote_shards_reaches_all_nodes(c):
    replicas.set_factor(c, 1)
    replicas.place(c, 2, [1])
    replicas.place(c, 3, [2])
    c.execute(1, "CREATE TABLE wide (id int, a int, b int);"
                 " CREATE STATISTICS wide_pairs (ndistinct) ON a, b FROM wide")
    c.execute(1, "SELECT nodedb.create_distributed_table('wide', 'id', 2)")
    c.execute(1, f"BEGIN; INSERT INTO wide {ROWS}; ANALYZE; COMMIT")
    await_analyzed(c, c, "wide")
    for shard, rows in c.execute(1, "SELECT tableoid::regclass, count(*) FROM wide GROUP BY 1"):
        await_rows(c, c, [("7",)], DISTINCT, shard, "a")
        await_rows(c, c, [(rows, "t")], SIZE, shard)
    await_rows(c, c, [('{"2, 3": 14}',)],
               "SELECT n_distinct FROM pg_stats_ext WHERE tablename = 'wide'")
    await_no_requests(c)


main()

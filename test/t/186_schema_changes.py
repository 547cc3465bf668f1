#!/usr/bin/env python3
"""Schema changes on tables whose rows are on other nodes, compared with plain PostgreSQL.

Each group but the first has one replica: group 2 on node 2, group 3 on node 3 and group 4 on node
1. The commands run on node 1, and again in a database that nodedb does not replicate.
"""
import concurrent.futures
import subprocess

from harness import equal, fails, fixture, long_test, main, needs, setup, test
import replicas
from cluster import BIN, poll
from lock_sessions import Load
from pq import Error
from scenario import SECONDS, Session, local, make, release, same_schema, stop_applier, stopped
import untidy

setup(nodes=3, factor=1, init_options="data_groups => 4")

HOLDER = {2: 2, 3: 3, 4: 1}


def outcome(session, sql, with_message):
    try:
        return session.execute(sql)
    except Error as error:
        return error.sqlstate, str(error).splitlines()[0] if with_message else None


def compare(c, script, with_messages=True):
    """Run each line on both servers. A line may begin with the SQLSTATE that it must raise."""
    with c.connect(1) as ours, c.connect(1, database=untidy.DATABASE) as plain:
        for line in script.replace("\\\n", " ").strip().splitlines():
            sql = line.strip()
            sqlstate, sql = (sql[:5], sql[6:]) if sql[0].isdigit() else (None, sql)
            if "nodedb." in sql:
                ours.execute(sql)
                continue
            wanted = outcome(plain, sql, with_messages)
            equal(wanted[0] if isinstance(wanted, tuple) else None, sqlstate, sql)
            equal(outcome(ours, sql, with_messages), wanted, sql)


def same_rows(c, *tables):
    """Every node reads the rows that the plain server has, and stores only its own."""
    same_schema(c)
    for table in tables:
        query = "SELECT t::text FROM %s t ORDER BY 1" % table
        wanted = c.execute(1, query, database=untidy.DATABASE)
        for node in c.running():
            equal(c.execute(node, query), wanted, "%s on node %d" % (table, node))
    replicas.check_stored(c)


@fixture
def placed_groups(c):
    replicas.wait_settled(c)
    for group, node in HOLDER.items():
        replicas.place(c, group, [node])


@test
def a_conversion_reads_the_old_rows_of_its_own_table_or_fails(c):
    convert = "ALTER TABLE staff ALTER boss TYPE int USING %s(boss)"
    compare(c, f"""
        CREATE TABLE staff (id int PRIMARY KEY, badge int, boss int)
        INSERT INTO staff SELECT g, 21 - g, g FROM generate_series(1, 20) g
        CREATE FUNCTION id_of(int) RETURNS int STABLE LANGUAGE sql\
            AS 'SELECT id FROM staff WHERE badge = $1'
        CREATE FUNCTION boss_of(int) RETURNS int LANGUAGE sql\
            AS 'SELECT boss FROM staff WHERE badge = $1'
        SELECT nodedb.place_table('staff', 2)
        {convert % "id_of"}
        {convert % "boss_of"}
        23514 ALTER TABLE staff ALTER boss TYPE bigint, ADD CHECK (id_of(id) IS NULL)
        CREATE FUNCTION badge_of(int) RETURNS int STABLE LANGUAGE sql\
            AS 'SELECT badge FROM staff WHERE id = $1'
        """)
    same_rows(c, "staff")
    fails("0A000", c.execute, 1,
          "DECLARE old CURSOR FOR SELECT id_of(g) FROM generate_series(1, 2) g;"
          " UPDATE staff SET badge = 0; ALTER TABLE staff ADD z regclass[] DEFAULT '{staff}';"
          " FETCH old")
    fails("0A000", c.execute, 1, """
        CREATE FUNCTION save() RETURNS event_trigger LANGUAGE plpgsql
            AS 'BEGIN CREATE TABLE saved AS TABLE staff; END';
        CREATE EVENT TRIGGER save ON table_rewrite EXECUTE FUNCTION save();""" + convert % "-")
    make(c, "SELECT nodedb.create_distributed_table('staff', 'id', 3)")
    for function in "id_of", "boss_of", "badge_of":
        for node in c:
            fails("0A000", c.execute, node, convert % function)
    compare(c, """
        CREATE FUNCTION is_free() RETURNS bool LANGUAGE plpgsql\
            AS 'BEGIN RETURN NOT EXISTS (SELECT FROM staff WHERE NOT free); END'
        ALTER TABLE staff ADD free bool DEFAULT is_free()""")
    compare(c, "ALTER FUNCTION id_of VOLATILE\n" + convert % "id_of")
    same_rows(c, "staff")
    compare(c, "DROP TABLE staff; DROP FUNCTION id_of, boss_of, badge_of, is_free")


@test
def a_default_finds_its_new_column_empty(c):
    compare(c, """
        CREATE TABLE queue (id int PRIMARY KEY)
        SELECT nodedb.create_distributed_table('queue', 'id', 4)
        INSERT INTO queue SELECT generate_series(1, 20)
        CREATE FUNCTION next_rank() RETURNS int LANGUAGE plpgsql\
            AS 'BEGIN RETURN (SELECT coalesce(max(rank), 0) + min(step) FROM queue); END'
        CREATE FUNCTION rank_of(int) RETURNS int LANGUAGE plpgsql AS $$BEGIN RETURN\
            (SELECT (SELECT q.rank) FROM queue q JOIN queue r USING (id) WHERE id = $1); END$$
        CREATE FUNCTION first_rank() RETURNS int LANGUAGE plpgsql\
            AS 'BEGIN RETURN (SELECT rank FROM queue WHERE id = 1); END'
        SET plan_cache_mode = force_generic_plan
        ALTER TABLE queue ADD step int DEFAULT 10,\
            ADD rank int DEFAULT next_rank() + coalesce(rank_of(1), first_rank(), 5)
        SELECT next_rank(), rank_of(1), first_rank()
        CREATE FUNCTION late_rows() RETURNS SETOF queue STABLE LANGUAGE sql AS 'TABLE queue'""")
    same_rows(c, "queue")
    for rows in "late_rows()", "(SELECT (to_jsonb(q) ->> 'late')::int AS late FROM queue q) s":
        fails("0A000", c.execute, 1, f"""
            CREATE FUNCTION next_late() RETURNS int LANGUAGE plpgsql
                AS $$BEGIN RETURN (SELECT count(late) FROM {rows}); END$$;
            ALTER TABLE queue ADD late int DEFAULT next_late()""")
    compare(c, "DROP TABLE queue CASCADE; DROP FUNCTION next_rank, rank_of, first_rank")


@test
def constraints_see_remote_rows(c):
    compare(c, """
        CREATE DOMAIN amount AS int
        CREATE TABLE r (id int PRIMARY KEY, n int, m amount, t text, span int4range)
        CREATE TABLE p (id int PRIMARY KEY)
        SELECT nodedb.place_table('r', 2), nodedb.place_table('p', 3)
        INSERT INTO r VALUES (1, 7, -1, 'x', '[1,5)'), (2, 7, 2, NULL, '[4,6)')
        23502 ALTER TABLE r ALTER t SET NOT NULL
        23514 ALTER TABLE r ADD CHECK (n < 7)
        23505 ALTER TABLE r ADD UNIQUE (n)
        23505 CREATE UNIQUE INDEX ON r (n)
        22012 CREATE INDEX ON r ((1 / (n - 7)))
        23P01 ALTER TABLE r ADD EXCLUDE USING gist (span WITH &&)
        23503 ALTER TABLE r ADD FOREIGN KEY (n) REFERENCES p
        23514 ALTER DOMAIN amount ADD CHECK (VALUE > 0)
        22P02 ALTER TABLE r ALTER t TYPE int USING t::int
        23514 ALTER TABLE r ALTER n TYPE bigint, ADD CHECK (n < 7)
        23502 ALTER TABLE r ADD extra int NOT NULL
        ALTER TABLE r ADD CONSTRAINT small CHECK (n < 7) NOT VALID
        23514 ALTER TABLE r VALIDATE CONSTRAINT small
        ALTER TABLE r DROP CONSTRAINT small
        CREATE FUNCTION known(int) RETURNS bool LANGUAGE sql IMMUTABLE \
            AS 'SELECT EXISTS (SELECT FROM public.p WHERE id = $1)'
        23514 ALTER TABLE r ADD CHECK (known(n))
        INSERT INTO p VALUES (7)
        ALTER TABLE r ADD CHECK (known(n))
        ALTER TABLE r ADD FOREIGN KEY (n) REFERENCES p
        ALTER TABLE r DROP CONSTRAINT r_n_check
        ALTER TABLE r ALTER n TYPE bigint
        ALTER DOMAIN amount ADD CHECK (VALUE > -5)
        CREATE INDEX ON r (t)
        REINDEX TABLE r
        SELECT id FROM r WHERE t = 'x'
    """)
    same_rows(c, "r", "p")


@needs(constraints_see_remote_rows)
@long_test
def partition_bounds_see_remote_rows(c):
    compare(c, """
        CREATE TABLE ranges (k int REFERENCES p) PARTITION BY RANGE (k)
        CREATE TABLE others PARTITION OF ranges DEFAULT
        CREATE TABLE loose (k int)
        SELECT nodedb.place_table('others', 3), nodedb.place_table('loose', 2)
        INSERT INTO p VALUES (20); INSERT INTO ranges VALUES (7); INSERT INTO loose VALUES (21)
        23514 CREATE TABLE low PARTITION OF ranges FOR VALUES FROM (0) TO (10)
        23514 ALTER TABLE ranges ATTACH PARTITION loose FOR VALUES FROM (10) TO (20)
        23503 ALTER TABLE ranges ATTACH PARTITION loose FOR VALUES FROM (20) TO (30)
        UPDATE loose SET k = 20
        ALTER TABLE ranges ATTACH PARTITION loose FOR VALUES FROM (20) TO (30)
    """)
    same_rows(c, "ranges")


@test
def changes_of_rows_and_schema_alternate(c):
    """The branches' copies of the partition in group 1 lack the transaction's UPDATE."""
    compare(c, """
        CREATE TABLE m (id int PRIMARY KEY, v int) PARTITION BY LIST (id)
        CREATE TABLE m1 PARTITION OF m FOR VALUES IN (1)
        CREATE TABLE m2 PARTITION OF m FOR VALUES IN (2)
        CREATE TABLE m3 PARTITION OF m DEFAULT
        SELECT nodedb.place_table('m2', 2), nodedb.place_table('m3', 3)
        INSERT INTO m VALUES (1), (2), (3)
        BEGIN
        UPDATE m SET v = id
        ALTER TABLE m ALTER v SET NOT NULL, ADD w text
        UPDATE m SET w = 'w' || id
        SAVEPOINT s
        ALTER TABLE m DROP v
        TRUNCATE m
        SELECT count(*) FROM m
        ROLLBACK TO s
        23514 ALTER TABLE m ADD CHECK (w <> 'w3')
        ROLLBACK TO s
        ALTER TABLE m ALTER w SET NOT NULL, ALTER v TYPE numeric
        SELECT * FROM m ORDER BY id
        COMMIT
    """)
    same_rows(c, "m")


@needs(constraints_see_remote_rows, changes_of_rows_and_schema_alternate)
@test
def queries_of_a_command_see_remote_rows(c):
    compare(c, """
        SET nodedb.default_data_group = 3
        CREATE TABLE copied AS SELECT * FROM m
        CREATE MATERIALIZED VIEW total AS SELECT sum(v) FROM m
        BEGIN; CREATE TABLE fresh (id int); INSERT INTO fresh SELECT id FROM m
        ALTER TABLE fresh ADD PRIMARY KEY (id); UPDATE fresh SET id = 9 WHERE id = 1; COMMIT
        CREATE FUNCTION third() RETURNS text LANGUAGE plpgsql STABLE AS \
            'DECLARE t text; BEGIN SELECT w INTO STRICT t FROM public.m WHERE id = 3; RETURN t; END'
        ALTER TABLE fresh ADD label text DEFAULT third()
        CREATE FUNCTION count_rows() RETURNS trigger LANGUAGE plpgsql AS \
            'BEGIN INSERT INTO p SELECT TG_ARGV[0]::int + count(*) FROM copied; RETURN NULL; END'
        CREATE TRIGGER a BEFORE TRUNCATE ON copied EXECUTE FUNCTION count_rows(100)
        CREATE TRIGGER b AFTER TRUNCATE ON copied EXECUTE FUNCTION count_rows(200)
        SELECT * FROM copied ORDER BY id
        TRUNCATE copied
    """)
    same_rows(c, "copied", "total", "fresh", "p")


@long_test
def rows_travel_with_rewrites_and_moves(c):
    compare(c, """
        CREATE TABLE w (id int PRIMARY KEY, big text)
        SELECT nodedb.place_table('w', 2)
        INSERT INTO w SELECT g, (SELECT string_agg(md5(i::text), '') \
            FROM generate_series(1, g * 10) i) FROM generate_series(1, 30) g
        23505 ALTER TABLE w ADD same int UNIQUE DEFAULT floor(random())
        BEGIN; ALTER TABLE w ADD n int DEFAULT 1 + floor(random())
        UPDATE w SET n = n + 1 WHERE id = 3; COMMIT
        SELECT nodedb.place_table('w', 3)
        SELECT count(*), sum(n) FROM w
        BEGIN; SELECT nodedb.place_table('w', 4); ROLLBACK
        SELECT nodedb.create_distributed_table('w', 'id', 3)
    """)
    same_rows(c, "w")
    equal(c.value(1, "SELECT array_agg(group_id ORDER BY shard_name::text) FROM nodedb.shards"
                     " WHERE table_name = 'w'::regclass"), "{2,3,4}")
    c.execute(2, "SELECT nodedb.change_shard_count('w', 2)")
    same_rows(c, "w")
    c.execute(3, "SELECT nodedb.undistribute_table('w')")
    c.execute(3, "SELECT nodedb.place_table('w', 2)")
    c.execute(1, "ALTER TABLE w SET ACCESS METHOD heap")
    same_rows(c, "w")


@test
def undistributed_rows_return_to_a_remote_group(c):
    """A sharded table remembers the group that it had, which node 1 does not hold."""
    compare(c, """
        CREATE TABLE back (id int PRIMARY KEY); INSERT INTO back VALUES (1), (2), (3)
        SELECT nodedb.place_table('back', 2)
        SELECT nodedb.create_distributed_table('back', 'id', 2)
        SELECT nodedb.undistribute_table('back')
        SELECT id FROM back ORDER BY id
        23505 INSERT INTO back VALUES (2)
    """)
    equal(c.value(1, "SELECT nodedb.table_group('back')"), "2")
    replicas.check_stored(c)


@test
def a_session_that_ends_while_it_drops_gathered_rows_frees_its_locks(c):
    make(c, "CREATE TABLE ended AS SELECT 1 AS a", "SELECT nodedb.place_table('ended', 3)")
    for before in "SELECT", "CREATE TEMP TABLE own ()":
        with Session(c, 1, before, "SET nodedb.stop_at = 'gathered-drop'") as session:
            session.start("ALTER TABLE ended ADD b float DEFAULT random()")
            c.execute(1, "SELECT pg_terminate_backend($1)", stopped(c, 1, "gathered-drop"))
            equal(session.end(), "57P01")
        c.execute(2, "SET LOCAL lock_timeout = '5s'; ALTER TABLE ended ADD b int;"
                  "ALTER TABLE ended DROP b")


def build_on_all_nodes(c, command):
    """Return the sorted outcomes. A session that succeeds must find a valid index."""
    def build(node):
        with c.connect(node) as session:
            try:
                session.execute(command.format(node=node))
            except Error as error:
                return error.sqlstate
            equal(session.value("SELECT indisvalid FROM pg_index WHERE indexrelid = $1::regclass",
                                command.format(node=node).split(" ON ")[0].split()[-1]), "t")
            return "skipped" if "already exists, skipping" in "".join(session.notices) else "built"

    with concurrent.futures.ThreadPoolExecutor() as pool:
        return sorted(pool.map(build, c))


@test
def simultaneous_builds_of_one_index_wait_for_each_other(c):
    for table, call in (("raced", "place_table('raced', 2)"),
                        ("split", "create_distributed_table('split', 'id', 2)")):
        make(c, f"CREATE TABLE {table} AS SELECT g id, g v, 0 same FROM generate_series(1, 9) g",
             "SELECT nodedb." + call)
        once = ["built", "skipped", "skipped"]
        for command, outcomes in (
                ("INDEX CONCURRENTLY IF NOT EXISTS %s_a ON %s (id)", once),
                ("UNIQUE INDEX CONCURRENTLY IF NOT EXISTS %s_b ON %s (v)", once),
                ("UNIQUE INDEX CONCURRENTLY IF NOT EXISTS %s_c ON %s (same)", ["23505"] * 3),
                ("INDEX CONCURRENTLY %s_d ON %s (id)", ["42P07", "42P07", "built"]),
                ("INDEX CONCURRENTLY %s_e{node} ON %s (id)", ["built"] * 3)):
            command = "CREATE " + command % (table, table)
            equal(build_on_all_nodes(c, command), outcomes, command)
        command = f"CREATE INDEX CONCURRENTLY IF NOT EXISTS {table}_f ON {table} (id)"
        with Session(c, 1, "SET nodedb.stop_at = 'index-built'") as first, Session(c, 2) as second:
            stopped(c, 1, "index-built", first.start(command).pid)
            second.execute("SET lock_timeout = 100")
            fails("55P03", second.execute, command)
            second.execute("RESET lock_timeout")
            second.start(command)
            poll("the second session to wait", lambda: local(
                c, 2, "SELECT wait_event_type FROM pg_stat_get_activity($1)", second.pid) == "Lock")
            first.connection.cancel()
            equal((first.end(), second.end(), second.connection.notices), ("57014", "ok", []))
        equal(c.execute(1, "TABLE nodedb.index_builds"), [])
    same_schema(c)
    make(c, "DROP TABLE raced, split")


@test
def a_concurrent_build_survives_a_move_to_its_node(c):
    make(c, "CREATE TABLE moved AS SELECT generate_series(1, 100) AS id",
         "SELECT nodedb.create_distributed_table('moved', 'id')")
    with Session(c, 1, "SET nodedb.stop_at = 'index-built'") as builder:
        stopped(c, 1, "index-built", builder.start("CREATE INDEX CONCURRENTLY ON moved (id)").pid)
        replicas.move(c, 2, 2, 1)
        while builder.busy():
            poll("a build or the end", lambda: release(c, 1, "index-built") or not builder.busy())
        equal(builder.end(), "ok")
    same_schema(c)
    equal(c.value(2, "SELECT indisvalid FROM pg_index WHERE indrelid = 'moved'::regclass"), "t")
    make(c, "DROP TABLE moved")
    replicas.move(c, 2, 1, 2)


@test
def sharded_tables_are_indexed_concurrently(c):
    compare(c, """
        CREATE TABLE s (tenant int, id int, f int)
        SELECT nodedb.create_distributed_table('s', 'tenant', 3)
        INSERT INTO s SELECT g % 10, g, g % 4 FROM generate_series(1, 40) g
        CREATE INDEX CONCURRENTLY ON s (abs(id)) WHERE f > 0
        CREATE INDEX CONCURRENTLY IF NOT EXISTS s_abs_idx ON s (id)
        23505 CREATE UNIQUE INDEX CONCURRENTLY twice ON s (tenant, f)
        DROP INDEX IF EXISTS twice
        CREATE UNIQUE INDEX CONCURRENTLY once ON s (tenant, id)
        23505 INSERT INTO s VALUES (1, 1, 0)
        SELECT indexrelid::regclass::text, indisunique, indisvalid FROM pg_index \
            WHERE indrelid = 's'::regclass ORDER BY 1
        DROP INDEX CONCURRENTLY s_abs_idx
    """, with_messages=False)
    same_rows(c, "s")
    for node in c.running():
        equal(c.execute(node, "SELECT count(*), bool_and(indisunique AND indisvalid) FROM pg_index"
                              " WHERE pg_partition_root(indrelid) = 's'::regclass"), [("4", "t")])


def validity(c, node, database=None):
    return c.value(node, "SET nodedb.show_shards = on;"
                         "SELECT array_agg(DISTINCT convalidated) FROM pg_constraint"
                         " WHERE conname = 's_f_fkey'", database=database)


@needs(sharded_tables_are_indexed_concurrently)
@test
def sharded_tables_have_invalid_foreign_keys(c):
    compare(c, """
        CREATE TABLE kinds (id int PRIMARY KEY)
        SELECT nodedb.place_table('kinds', 3)
        INSERT INTO kinds VALUES (0), (1), (2)
        ALTER TABLE s ADD FOREIGN KEY (f) REFERENCES kinds NOT VALID
        SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 's'::regclass
        23503 INSERT INTO s VALUES (1, 100, 3)
        23503 DELETE FROM kinds WHERE id = 1
        SELECT nodedb.change_shard_count('s', 4)
        23503 ALTER TABLE s VALIDATE CONSTRAINT s_f_fkey
    """, with_messages=False)
    equal([validity(c, node) for node in c.running()], ["{f}"] * 3)
    compare(c, """
        INSERT INTO kinds VALUES (3)
        ALTER TABLE s VALIDATE CONSTRAINT s_f_fkey
    """)
    equal([validity(c, node) for node in c.running()], ["{t}"] * 3)
    same_rows(c, "s")


@long_test
def indexes_and_invalid_keys_survive_a_dump(c):
    make(c, "CREATE SCHEMA d", "CREATE TABLE d.kinds (id int PRIMARY KEY)",
         "CREATE TABLE d.s (tenant int, f int)", "INSERT INTO d.s VALUES (1, 1), (2, 2), (3, 3)",
         "ALTER TABLE d.s ADD CONSTRAINT d_key FOREIGN KEY (f) REFERENCES d.kinds NOT VALID",
         "SELECT nodedb.create_distributed_table('d.s', 'tenant', 3)",
         "CREATE UNIQUE INDEX CONCURRENTLY ON d.s (tenant)")

    def dump():
        text = subprocess.check_output([BIN + "/pg_dump", "-n", "d", c.dsn(1)], text=True)
        return [line for line in text.splitlines() if "restrict " not in line]

    before = dump()
    equal(sum(line.endswith("NOT VALID;") for line in before), 1)
    c.execute(1, "DROP SCHEMA d CASCADE")
    subprocess.run([BIN + "/psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(2)], check=True,
                   input="\n".join(before), text=True, stdout=subprocess.DEVNULL)
    equal(dump(), before)
    fails("23503", c.execute, 3, "ALTER TABLE d.s VALIDATE CONSTRAINT d_key")
    same_schema(c)


@needs(sharded_tables_are_indexed_concurrently)
@long_test
def a_canceled_build_leaves_no_index(c):
    """An open writer holds up the build, but the build holds up no other writer."""
    indexes = "SELECT count(*) FROM pg_index WHERE pg_partition_root(indrelid) = 's'::regclass"
    before = c.value(1, indexes)
    with c.connect(2) as writer, Session(c, 1) as builder:
        writer.execute("BEGIN; INSERT INTO s SELECT g, 500, 0 FROM generate_series(1, 20) g")
        builder.start("CREATE INDEX CONCURRENTLY ON s (f)")
        poll("a builder", lambda: c.execute(
            3, "SELECT 1 FROM nodedb.index_builds WHERE state = 'building'"))
        c.execute(3, "INSERT INTO s VALUES (1, 501, 0)")
        c.execute(1, "SELECT pg_cancel_backend($1)", builder.pid)
        equal(builder.end(), "57014")
        writer.execute("ROLLBACK")
    poll("no builds", lambda: not c.execute(1, "SELECT 1 FROM nodedb.index_builds"))
    c.wait_caught_up()
    equal([c.value(node, indexes) for node in c.running()], [before] * 3)


@long_test
def foreign_keys_are_checked_for_a_role_that_cannot_read(c):
    """PostgreSQL then scans the table itself instead of running a query."""
    compare(c, """
        CREATE TABLE hidden (id int PRIMARY KEY); INSERT INTO hidden VALUES (1)
        CREATE TABLE own (id int); INSERT INTO own VALUES (1), (2)
        SELECT nodedb.place_table('hidden', 3), nodedb.place_table('own', 2)
        GRANT CREATE ON SCHEMA public TO pg_monitor
        GRANT REFERENCES ON hidden TO pg_monitor; ALTER TABLE own OWNER TO pg_monitor
        SET ROLE pg_monitor
        23503 ALTER TABLE own ADD FOREIGN KEY (id) REFERENCES hidden
        DELETE FROM own WHERE id = 2
        ALTER TABLE own ADD FOREIGN KEY (id) REFERENCES hidden
        ALTER TABLE own ALTER id TYPE bigint USING id + 0
    """)
    same_rows(c, "own")


@long_test
def a_replay_skips_only_the_checks_of_foreign_keys(c):
    """Nodes with the referencing rows lack the referenced ones. The function's query looks like
    that of a validation."""
    compare(c, """
        CREATE TABLE up (id int PRIMARY KEY) PARTITION BY LIST (id)
        CREATE TABLE up1 PARTITION OF up FOR VALUES IN (1)
        CREATE TABLE up2 PARTITION OF up FOR VALUES IN (2)
        CREATE TABLE down (id int REFERENCES up); CREATE TABLE secret (id int REFERENCES up)
        SELECT nodedb.place_table('up', 3), nodedb.place_table('secret', 2)
        INSERT INTO up VALUES (1), (2); INSERT INTO down VALUES (1); INSERT INTO secret VALUES (1)
        ALTER TABLE secret ENABLE ROW LEVEL SECURITY
        ALTER TABLE down ALTER id TYPE bigint USING id + 0
        ALTER TABLE secret ALTER id TYPE bigint USING id + 0
        23503 ALTER TABLE down ALTER id TYPE int USING id + 5
        23503 ALTER TABLE secret ALTER id TYPE int USING id + 5
        23503 ALTER TABLE up DETACH PARTITION up1
        ALTER TABLE up DETACH PARTITION up2
        CREATE FUNCTION same(bigint) RETURNS bigint LANGUAGE plpgsql IMMUTABLE AS \
            'DECLARE r record; BEGIN FOR r IN SELECT fk.n FROM abs($1) fk (n) LOOP \
            RETURN r.n; END LOOP; RETURN 0; END'
        ALTER TABLE down ADD twin bigint GENERATED ALWAYS AS (same(id)) STORED
    """, with_messages=False)
    same_rows(c, "up", "down", "secret")


def await_lock(c, node, condition):
    poll("a lock on node %d with %s" % (node, condition),
         lambda: local(c, node, "SELECT count(*) FROM pg_locks WHERE " + condition) != "0",
         SECONDS, 0.02)


def make_sharded(c, table, extra=""):
    """Return a key of the shard that each node stores."""
    make(c, "CREATE TABLE %s (id int PRIMARY KEY, n int%s)" % (table, extra),
         "INSERT INTO %s SELECT g, 0 FROM generate_series(1, 30) g" % table,
         "SELECT nodedb.create_distributed_table('%s', 'id', 3)" % table)
    return {HOLDER[2 + shard]: c.value(1, "SELECT min(id) FROM %s_%d" % (table, shard))
            for shard in range(3)}


def reshard_past_remote_reader(c, table, extra, place):
    """The reader's branch holds a shard on node `place`, and its UPDATE waits on node 1. That wait
    is past its deadlock_timeout when the command on node 2 closes the cycle. The command's own
    deadlock_timeout keeps it from giving up its locks before that. It blocks the writers before the
    readers only in a transaction block."""
    keys = make_sharded(c, table, extra)
    update = "UPDATE %s SET n = 1 WHERE id = " % table
    with Session(c, 1, "SET deadlock_timeout = 50") as reader, c.connect(2) as holder, \
            Session(c, 2, "SET deadlock_timeout = '1h'") as session:
        reader.execute("BEGIN; SELECT FROM %s WHERE id = %s" % (table, keys[place]))
        holder.execute("BEGIN; " + update + keys[2])
        session.start("BEGIN; SELECT nodedb.change_shard_count('%s', 2); COMMIT" % table)
        await_lock(c, 1, "relation = '%s'::regclass AND mode = 'ExclusiveLock'" % table)
        reader.start(update + keys[place])
        await_lock(c, 1, "pid = %d AND clock_timestamp() - waitstart > '0.5 s'" % reader.pid)
        holder.execute("COMMIT")
        equal(reader.end(), "40001", table)
        reader.execute("ROLLBACK")
        equal(session.end(), "ok", table)
    equal(c.execute(3, "SELECT count(*), sum(n) FROM " + table), [("30", "1")])


@test
def a_transaction_that_has_read_a_remote_shard_writes_before_the_resharding(c):
    make(c, "CREATE TABLE passing_parent (id int PRIMARY KEY)")
    for table, extra, place in (("passing", "", 3), ("passing_at_origin", "", 2),
                                ("passing_child", ", parent int REFERENCES passing_parent", 3)):
        keys = make_sharded(c, table, extra)
        with c.connect(1) as reader, Session(c, 2) as session:
            reader.execute("BEGIN; SELECT FROM %s WHERE id = %s" % (table, keys[place]))
            session.start("SELECT nodedb.change_shard_count('%s', 2)" % table)
            await_lock(c, 1, "relation = '%s'::regclass AND NOT granted" % table)
            reader.execute("UPDATE %s SET n = 1; COMMIT" % table)
            equal(session.end(), "ok", table)
        equal(c.execute(3, "SELECT count(*), sum(n) FROM " + table), [("30", "30")])


@test
def resharding_fails_a_waiting_writer_whose_branch_has_read(c):
    reshard_past_remote_reader(c, "read_elsewhere", "", 3)


@long_test
def resharding_fails_a_waiting_writer_whose_branch_is_at_the_origin(c):
    reshard_past_remote_reader(c, "read_at_origin", "", 2)
    make(c, "CREATE TABLE read_parent (id int PRIMARY KEY)")
    reshard_past_remote_reader(c, "read_child", ", parent int REFERENCES read_parent", 2)


@long_test
def a_reader_that_writes_does_not_fail_the_preparation_of_resharding(c):
    keys = make_sharded(c, "read_late")
    with Session(c, 1) as reader, Session(c, 2) as session:
        stop_applier(c, 1, "bulk-read")
        session.start("BEGIN; SELECT nodedb.change_shard_count('read_late', 2); COMMIT")
        stopped(c, 1, "bulk-read")
        reader.execute("BEGIN; SELECT FROM read_late WHERE id = " + keys[1])
        local(c, 1, "ALTER SYSTEM RESET nodedb.stop_at")
        local(c, 1, "SELECT pg_reload_conf()")
        release(c, 1, "bulk-read")
        await_lock(c, 1, "mode = 'AccessExclusiveLock' AND clock_timestamp() - waitstart > '0.1 s'")
        reader.start("UPDATE read_late SET n = 1 WHERE id = " + keys[1])
        equal(reader.end(), "40001")
        reader.execute("ROLLBACK")
        equal(session.end(), "ok")


@long_test
def resharding_loses_no_concurrent_write(c):
    make(c, "CREATE TABLE busy (id int PRIMARY KEY, n int)",
         "CREATE TABLE trail (id int REFERENCES busy)",
         "SELECT nodedb.place_table('busy', 2), nodedb.place_table('trail', 3)",
         "INSERT INTO busy SELECT g, 0 FROM generate_series(0, 49) g")
    write = ("DO $$DECLARE k int := random() * 49; BEGIN UPDATE busy SET n = n + 1 WHERE id = k;"
             " INSERT INTO trail VALUES (k); END$$")
    steps = ("place_table('busy', 3)", "create_distributed_table('busy', 'id', 3)",
             "create_distributed_table('trail', 'id', colocate_with => 'busy')",
             "undistribute_table('trail')", "change_shard_count('busy', 5)",
             "place_table('busy', 4)", "undistribute_table('busy')", "place_table('busy', 2)",
             "place_table('trail', 4)")
    with Load(c, list(c), write) as load:
        for i, step in enumerate(steps):
            load.advance(2)
            c.execute(1 + i % 3, "SELECT nodedb." + step, consistency="local")
        load.advance(2)
    for node in c:
        equal(c.execute(node, "SELECT count(*), sum(n), (SELECT count(*) FROM trail) FROM busy"),
              [("50", str(sum(load.commits)), str(sum(load.commits)))], "node %d" % node)
    replicas.check_stored(c)
    same_schema(c)


@long_test
def event_triggers_see_remote_rows(c):
    """The trigger rolls back its first query, and with it what the branch has done by then."""
    compare(c, """
        CREATE TABLE e (id int); CREATE TABLE seen (event text, row text)
        SELECT nodedb.place_table('e', 2)
        INSERT INTO e VALUES (1), (2)
        CREATE FUNCTION look() RETURNS event_trigger LANGUAGE plpgsql AS \
            'BEGIN BEGIN PERFORM 1 / (id - 2) FROM e; EXCEPTION WHEN division_by_zero THEN END; \
            INSERT INTO seen SELECT TG_EVENT, e::text FROM e; END'
        CREATE EVENT TRIGGER ends ON ddl_command_end WHEN TAG IN ('ALTER TABLE') \
            EXECUTE FUNCTION look()
        ALTER TABLE e ADD v int NOT NULL DEFAULT 5
        23514 ALTER TABLE e ADD CHECK (id < 2)
        DROP EVENT TRIGGER ends
        23505 CREATE UNIQUE INDEX CONCURRENTLY e_v ON e (v)
        CREATE UNIQUE INDEX CONCURRENTLY ON e (id)
        23505 INSERT INTO e VALUES (1)
    """)
    same_rows(c, "e", "seen")


@long_test
def a_command_fails_if_its_branch_is_lost(c):
    make(c, "CREATE TABLE l (id int)", "SELECT nodedb.place_table('l', 2)",
         "INSERT INTO l VALUES (1)",
         "CREATE FUNCTION slow(int) RETURNS int LANGUAGE sql IMMUTABLE"
         " AS 'SELECT 1 FROM pg_sleep(60)'")
    with Session(c, 1) as session:
        session.start("CREATE INDEX ON l (slow(id))")
        poll("the branch", lambda: c.execute(
            2, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
               " WHERE wait_event = 'PgSleep'", consistency="local"))
        equal(session.end(), "40001")
    equal(c.value(2, "SELECT count(*) FROM pg_index WHERE indrelid = 'l'::regclass"), "0")


@long_test
def the_documented_limits_of_sharded_tables_are_errors(c):
    make(c, "CREATE TABLE z (k int PRIMARY KEY, f int)", "CREATE UNIQUE INDEX z_u ON z (k, f)",
         "SELECT nodedb.create_distributed_table('z', 'k', 2)", "INSERT INTO z VALUES (1)")
    for sqlstate, sql in (("42P16", "ALTER TABLE z ALTER k TYPE bigint"),
                          ("42P16", "ALTER TABLE z DROP k"),
                          ("0A000", "INSERT INTO z VALUES (1) ON CONFLICT (k) DO UPDATE SET k = 3"
                                    " RETURNING xmax"),
                          ("0A000", "ALTER TABLE z CLUSTER ON z_u")):
        fails(sqlstate, c.execute, 1, sql)


@long_test
def tables_are_sharded_online_and_become_arrays(c):
    compare(c, """
        CREATE TABLE o (x int, y int, PRIMARY KEY (x, y))
        INSERT INTO o SELECT g / 30, g % 30 FROM generate_series(0, 899) g
        SET nodedb.shard_online_size = 0
        SELECT nodedb.create_distributed_table('o', 'x')
    """)
    same_rows(c, "o")
    for node in c.running():
        if 'table "o" switched to the prepared files' not in c.log(node):
            raise AssertionError("node %d copied the table under its lock" % node)
    c.execute(2, "SELECT nodedb.create_array('o', '{x,y}', '{10,10}', 3)")
    c.execute(3, "SELECT nodedb.compact_array('o')")
    same_rows(c, "o")


@test
def a_branch_stays_within_the_limit_of_relcache_callbacks(c):
    compare(c, """
        CREATE TABLE cached (id serial PRIMARY KEY, v text); CREATE INDEX ON cached (lower(v))
        SELECT nodedb.create_distributed_table('cached', 'id', 6)
        BEGIN
        CREATE TABLE uncached (id serial PRIMARY KEY, v text) PARTITION BY HASH (id)
        CREATE TABLE uncached_0 PARTITION OF uncached FOR VALUES WITH (MODULUS 1, REMAINDER 0)
        CREATE INDEX ON uncached (lower(v))
        INSERT INTO cached (v) SELECT 'x' FROM generate_series(1, 30)
        COMMIT
        DROP TABLE cached, uncached""")


@needs(constraints_see_remote_rows, sharded_tables_have_invalid_foreign_keys)
@long_test
def a_group_without_a_majority_stops_schema_changes(c):
    c.stop(3)
    try:
        with c.connect(1) as session:
            session.execute("SET nodedb.commit_timeout = 2000")
            fails("57P03", session.execute, "ALTER TABLE kinds ADD CHECK (id < 100)")
            fails("57P03", session.execute, "ALTER TABLE r ADD unrelated int")
    finally:
        c.start(3)
    c.wait_ready()
    c.execute(1, "ALTER TABLE r ADD unrelated int")
    same_schema(c)


main()

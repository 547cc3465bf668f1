#!/usr/bin/env python3
"""Unique keys without the distribution column behave as on one server, with a replication factor.

Node 4 stores group 4 and lacks groups 2 and 3, so its sessions use both local and remote shards.
"""
from harness import equal, fails, fixture, long_test, main, setup, test
from lock_sessions import Load, Sessions
import global_keys
import replicas

setup(nodes=4, factor=3, init_options="data_groups => 4", conf=["nodedb.commit_timeout = 60000"])

HERE = 4


@fixture
def tables(c):
    for group, nodes in ((2, (1, 2, 3)), (3, (1, 2, 3)), (4, (2, 3, 4))):
        replicas.place(c, group, nodes)
    global_keys.make(c, HERE)


@test
def duplicates_are_refused(c):
    global_keys.compare(c, HERE, global_keys.CHANGES)


@test
def foreign_keys_refer_to_any_shard(c):
    global_keys.compare(c, HERE, global_keys.FOREIGN_KEYS)
    global_keys.compare(c, HERE, global_keys.SUCCESSORS)
    global_keys.compare(c, HERE, global_keys.MOVES)


@test
def on_conflict_finds_a_row_in_any_shard(c):
    global_keys.compare(c, HERE, global_keys.UPSERTS)


@test
def lookups_find_their_rows(c):
    global_keys.compare(c, HERE, global_keys.LOOKUPS)


@test
def writers_of_one_value_wait_for_each_other(c):
    global_keys.check_waits(c, 1, HERE)


@test
def lost_locks_admit_no_duplicate(c):
    global_keys.check_lost_locks(c, 1, HERE)


@test
def an_older_snapshot_keeps_its_rows(c):
    c.execute(1, global_keys.RESET)
    with Sessions(c) as sessions:
        reader, writer = (
            sessions.on(HERE, f"BEGIN ISOLATION LEVEL {level}; SELECT FROM bill WHERE id = 9")
            for level in ("REPEATABLE READ", "SERIALIZABLE"))
        c.execute(1, "UPDATE bill SET t = 2 WHERE id = 1; INSERT INTO bill VALUES (9, 1)")
        equal(reader.run("SELECT t FROM bill WHERE id = 1"), [("1",)])
        c.execute(1, "DELETE FROM bill WHERE id = 2")
        reader.run("INSERT INTO bill VALUES (2, 3)")
        equal(reader.run("SELECT t FROM bill WHERE id = 2 ORDER BY t"), [("2",), ("3",)])
        fails("40001", reader.run, "INSERT INTO bill VALUES (9, 2) ON CONFLICT DO NOTHING")
        fails("40001", writer.run, "INSERT INTO bill VALUES (9, 2)")


@test
def a_local_row_needs_no_cluster_snapshot_unless_it_moves(c):
    c.execute(1, global_keys.RESET)
    with Sessions(c) as sessions:
        # The guess precedes the read wait, so this node must have applied the row already.
        reader, mover = sessions.on(HERE, "TABLE bill"), sessions.on(HERE)
        reader.run("SET plan_cache_mode = force_generic_plan; SET statement_timeout = '20s';"
                   "PREPARE one AS SELECT t FROM bill WHERE id = $1;"
                   "SET nodedb.stop_at = 'snapshot-taken'")
        equal(reader.run("EXECUTE one (2)"), [("2",)])
        reader.run("RESET nodedb.stop_at")
        mover.run("BEGIN; UPDATE bill SET t = 1 WHERE id = 2; LOCK bill_2")
        reader.wait_for(mover, "EXECUTE one (2)")
        mover.run("COMMIT")
        equal(reader.result(), [("1",)])


@test
def concurrent_upserts_neither_fail_nor_get_lost(c):
    c.execute(1, global_keys.RESET + "; CREATE SEQUENCE turn; CREATE ROLE app;"
              "GRANT ALL ON bill, turn TO app")
    with Load(c, (1, 2, HERE, HERE), """SET ROLE app;
            INSERT INTO bill VALUES (100 + nextval('turn') / 4, random() * 9, 1)
            ON CONFLICT (id) DO UPDATE SET n = bill.n + 1""") as load:
        load.advance(15)
    equal(int(c.value(1, "SELECT sum(n) FROM bill")), sum(load.commits))


@test
def migrations_add_and_rebuild_keys(c):
    global_keys.compare(c, HERE, global_keys.MIGRATIONS)


@test
def a_concurrent_build_blocks_no_writer(c):
    global_keys.check_concurrent_build(c, HERE, 1)


@long_test
def reindex_finds_a_concurrent_duplicate(c):
    global_keys.check_reindex(c, HERE, 1)


def check_requests(c, shards):
    table = f"wide{shards}"
    with c.connect(HERE) as s, c.connect(HERE, consistency="local") as observer:
        def requests(sql):
            count = "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_remote_requests_total'"
            before = int(observer.value(count))
            equal(len(s.execute(sql)), 1, sql)
            return int(observer.value(count)) - before
        s.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, t int)")
        s.execute("SELECT nodedb.create_distributed_table($1, 't', $2)", table, shards)
        s.execute(f"INSERT INTO {table} SELECT i, i FROM generate_series(1, 10) i")
        equal(max(requests(f"SELECT * FROM {table} WHERE id = {i}") for i in range(1, 11)), 2)
        s.execute("BEGIN")
        scans = ("SELECT sum(pg_stat_get_xact_numscans(relid))"
                 f" FROM pg_partition_tree('{table}_pkey')")
        before = int(s.value(scans))
        equal(max(requests(f"SELECT * FROM {table} WHERE id = {i}") for i in range(1, 11)), 2)
        assert int(s.value(scans)) - before <= 30, "repeated lookups have searched other shards"
        equal(max(requests(f"INSERT INTO {table} VALUES (-{i}, {i}) RETURNING id")
                  for i in range(1, 11)), 2)


@test
def a_lookup_and_an_insert_take_two_requests(c):
    check_requests(c, 12)


@long_test
def also_with_256_shards(c):
    check_requests(c, 256)


main()

#!/usr/bin/env python3
"""Unique keys without the distribution column in a cluster whose nodes store all shards.

They also survive resharding and a dump, and leave_cluster() leaves none that nothing enforces.
"""
import subprocess

from harness import equal, fails, fixture, long_test, main, poll, setup, test
from postgres import BIN
from lock_sessions import Sessions
import global_keys

setup(nodes=2, init_options="data_groups => 3", conf=["nodedb.commit_timeout = 60000"])


@fixture
def tables(c):
    global_keys.make(c, 2)


@test
def statements_behave_as_on_one_server(c):
    for script in (global_keys.CHANGES, global_keys.FOREIGN_KEYS, global_keys.UPSERTS,
                   global_keys.LOOKUPS, global_keys.SUCCESSORS, global_keys.MOVES,
                   global_keys.MIGRATIONS):
        global_keys.compare(c, 2, script)


@test
def sessions_of_one_node_exclude_each_other(c):
    global_keys.check_waits(c, 2, 2)
    global_keys.check_lost_locks(c, 2, 2)


@test
def a_writer_that_waits_for_a_row_holds_none_of_its_values(c):
    for change in "DELETE FROM bill", "UPDATE bill SET id = 71":
        c.execute(2, global_keys.RESET)
        with Sessions(c) as sessions:
            holder = sessions.on(2, "BEGIN; SELECT FROM bill WHERE id = 1 FOR UPDATE")
            waiter = sessions.on(2, "BEGIN")
            waiter.wait_for(holder, change + " WHERE id = 1 RETURNING id")
            holder.run("UPDATE bill SET id = 70 WHERE id = 1; COMMIT")
            equal(waiter.result(), [], change)


@long_test
def a_concurrent_build_blocks_no_writer(c):
    global_keys.check_concurrent_build(c, 2, 1)


@test
def reindex_finds_a_concurrent_duplicate(c):
    global_keys.check_reindex(c, 2, 1)


@test
def a_value_stays_claimed_when_its_type_is_altered(c):
    c.execute(1, """CREATE TYPE hue AS ENUM ('a', 'b'); CREATE TYPE spot AS (x int);
        CREATE TABLE dot (k int, h hue UNIQUE INITIALLY DEFERRED, s spot UNIQUE INITIALLY DEFERRED);
        INSERT INTO dot VALUES (1, 'a', '(1)')""")
    c.execute(1, "SELECT nodedb.create_distributed_table('dot', 'k', 4)")
    rename = "ALTER TYPE hue RENAME VALUE 'a' TO 'x'; ALTER TYPE hue RENAME VALUE 'b' TO 'a'"
    fails("23505", c.execute, 1, "INSERT INTO dot VALUES (2, 'a');" + rename)
    fails("23505", c.execute, 1,
          "INSERT INTO dot VALUES (2, NULL, '(1)'); ALTER TYPE spot ADD ATTRIBUTE y int")
    c.execute(1, "INSERT INTO dot VALUES (2, 'a'); UPDATE dot SET h = 'b' WHERE k = 1;" + rename)
    equal(c.execute(2, "SELECT h FROM dot ORDER BY k"), [("a",), ("x",)])
    c.execute(1, "DROP TABLE dot; DROP TYPE hue, spot")


@test
def resharding_does_not_excuse_a_deferred_duplicate(c):
    c.execute(1, global_keys.RESET)
    fails(("23505", "55006"), c.execute, 1, """BEGIN; SET CONSTRAINTS ALL DEFERRED;
        INSERT INTO seat VALUES (1, 1), (1, 2); SELECT nodedb.change_shard_count('seat', 8);
        COMMIT""")


def check_enforced(c, node, table="bill"):
    for tenant in (1, 2, 3):
        fails("23505", c.execute, node, f"INSERT INTO {table} VALUES (1, {tenant})")


@test
def keys_survive_a_dump_and_resharding(c):
    c.execute(1, global_keys.RESET + "; INSERT INTO line VALUES (1, 1, 2)")
    dump = subprocess.run([BIN + "/pg_dump", "-t", "bill*", "-t", "line*", c.dsn(2)], check=True,
                          stdout=subprocess.PIPE, text=True).stdout
    c.execute(1, "DROP TABLE bill, line")
    subprocess.run([BIN + "/psql", "-qX", "-v", "ON_ERROR_STOP=1", c.dsn(1)], check=True,
                   input=dump, stdout=subprocess.DEVNULL, text=True)
    check_enforced(c, 2)
    c.execute(1, "SELECT nodedb.change_shard_count('bill', 5)")
    check_enforced(c, 2)
    check_enforced(c, 2, "line")
    global_keys.compare(c, 2, global_keys.FOREIGN_KEYS)


@test
def attached_partitions_and_indexes_are_validated(c):
    attach = "ALTER TABLE h ATTACH PARTITION {} FOR VALUES WITH (MODULUS 2, REMAINDER 1)"
    with c.connect(1) as s:
        s.execute("""CREATE TABLE h (id int UNIQUE, t int, v int, b bit) PARTITION BY HASH (t);
            CREATE TABLE a PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 0);
            CREATE TABLE b (LIKE h); CREATE TABLE nested (LIKE h) PARTITION BY LIST (id);
            INSERT INTO a VALUES (1, 1, 1); INSERT INTO b VALUES (1, 3, 1)""")
        fails("0A000", s.execute, attach.format("nested"))
        fails("0A000", s.execute, "CREATE UNIQUE INDEX ON h (b)")
        fails("23505", s.execute, attach.format("b"))
        s.execute("UPDATE b SET id = 2;" + attach.format("b"))
        fails("23505", s.execute, "INSERT INTO b VALUES (1, 3)")
        s.execute("CREATE UNIQUE INDEX hv ON ONLY h (v); CREATE UNIQUE INDEX av ON a (v);"
                  "CREATE UNIQUE INDEX bv ON b (v); ALTER INDEX hv ATTACH PARTITION av")
        fails("23505", s.execute, "ALTER INDEX hv ATTACH PARTITION bv")
        s.execute("UPDATE b SET v = 2")
        c.execute(2, "ALTER INDEX hv ATTACH PARTITION bv")
        fails("23505", s.execute, "UPDATE b SET v = 1")
        s.execute("DROP TABLE h, nested")


@test
def a_key_may_be_retyped_and_belong_to_time_partitions(c):
    with c.connect(1) as s:
        s.execute("""CREATE TABLE log (id int, t int, day int DEFAULT 1) PARTITION BY RANGE (day);
            CREATE TABLE early PARTITION OF log FOR VALUES FROM (0) TO (9)""")
        s.execute("SELECT nodedb.create_distributed_table('log', 't', 2)")
        s.execute("ALTER TABLE log ADD PRIMARY KEY (id, day);"
                  "CREATE TABLE remark (id int, day int, FOREIGN KEY (id, day) REFERENCES log)")
        s.execute("CREATE TABLE late PARTITION OF log FOR VALUES FROM (9) TO (19)")
        s.execute("INSERT INTO log VALUES (1, 1, 1), (1, 1, 9); INSERT INTO remark VALUES (1, 9)")
        s.execute("ALTER TABLE log ALTER id TYPE bigint")
        equal(s.value("INSERT INTO log VALUES (1, 3, 9) ON CONFLICT (id, day)"
                      " DO UPDATE SET id = 1 RETURNING t"), "1")
        check_enforced(c, 2, "log")
        fails("23503", s.execute, "DELETE FROM log WHERE id = 1 AND day = 9")
        # Sharding a large table during ATTACH would block the writers of all partitions.
        s.execute("""SET nodedb.shard_online_size = '8kB'; CREATE TABLE big (LIKE log);
            INSERT INTO big SELECT i, i, 19 FROM generate_series(1, 500) i""")
        s.execute("ALTER TABLE log ATTACH PARTITION big FOR VALUES FROM (19) TO (29)")
        shards = "SET LOCAL nodedb.show_shards = on; SELECT count(DISTINCT tableoid) FROM big"
        equal(s.value(shards), "1")
        s.execute("SELECT nodedb.create_distributed_table('log', 't', 2)")
        equal(s.value(shards), "2")
        fails("23505", s.execute, "INSERT INTO log VALUES (1, 3, 19)")
        s.execute("DROP TABLE log, remark")


@test
def a_server_that_leaves_keeps_its_keys(c):
    c.execute(1, global_keys.RESET)
    with c.connect(1) as s:
        s.execute("SET nodedb.stop_at = 'key-validating'")
        s.send("CREATE UNIQUE INDEX CONCURRENTLY unfinished ON bill (mail)")
        poll("the validation", lambda: c.execute(
            1, "SELECT pg_terminate_backend(pid, 30000) FROM nodedb.stop_events"))
    c.wait_caught_up()
    c.leave_broken("its nodes leave the cluster")
    poll("the removal", lambda: c.execute(1, "SELECT nodedb.decommission_node(2)"))
    c.execute(2, "SELECT nodedb.leave_cluster()", consistency="local")
    c.execute(2, "DROP EXTENSION nodedb")
    check_enforced(c, 2)
    fails("23503", c.execute, 2, "INSERT INTO line VALUES (1, 1, 99)")
    error = fails("55000", c.execute, 1, "SELECT nodedb.leave_cluster()")
    assert "undistribute_table" in str(error), error
    c.execute(1, "DROP INDEX unfinished")
    for table in global_keys.TABLES:
        c.execute(1, "SELECT nodedb.undistribute_table($1)", table)
    c.execute(1, "SELECT nodedb.leave_cluster()")
    check_enforced(c, 1)


main()

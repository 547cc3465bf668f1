#!/usr/bin/env python3
"""Logical decoding produces the same changes on every node."""
import shutil

from harness import equal, fails, fixture, long_test, main, needs, poll, setup, test
from pq import Connection
from scenario import local, release, stop_applier, stopped
import untidy

setup(nodes=3, conf=["wal_level = logical", "wal_writer_delay = 10ms",
                     "wal_retrieve_retry_interval = 200ms", "wal_sender_timeout = 0"])


def plain(c, i):
    """A database that is not replicated, for subscribers that do not use nodedb."""
    return Connection(c.servers[i].dsn(untidy.DATABASE), 60)


def changes(c, i):
    return [row[0] for row in c.execute(
        i, "SELECT data FROM pg_logical_slot_get_changes('seen', NULL, NULL)")
        if not row[0].startswith(("BEGIN", "COMMIT"))]


@fixture
def table(c):
    c.execute(1, "CREATE TABLE a (id int PRIMARY KEY, n int)")


@test
def publications_are_the_same_on_all_nodes(c):
    c.execute(1, "CREATE TABLE own (id int) USING heap")
    c.execute(1, "SET nodedb.replicate_ddl = off; CREATE PUBLICATION taken FOR TABLE own")
    c.execute(1, "CREATE PUBLICATION mixed FOR TABLE a, own")           # of this node
    c.execute(2, "CREATE PUBLICATION taken FOR TABLE a WHERE (id > 2)")
    c.execute(2, "CREATE PUBLICATION renamed FOR TABLES IN SCHEMA public")
    c.execute(3, "ALTER PUBLICATION renamed RENAME TO schema")
    c.execute(3, "ALTER PUBLICATION schema SET (publish = 'insert')")
    c.execute(1, "CREATE PUBLICATION dropped FOR ALL TABLES")
    c.execute(2, "DROP PUBLICATION dropped")
    error = fails("0A000", c.execute, 1, "ALTER PUBLICATION taken ADD TABLE own")
    equal("on this node only" in error.hint, True, error.hint)
    c.wait_caught_up()
    for i in c:
        equal(c.execute(i, """SELECT pubname, pubupdate, (SELECT string_agg(rowfilter, '')
                                  FROM pg_publication_tables t WHERE t.pubname = p.pubname)
                              FROM pg_publication p WHERE pubname IN ('taken', 'schema', 'dropped')
                              ORDER BY 1"""), [("schema", "f", None), ("taken", "t", "(id > 2)")])
    equal(c.execute(1, "SELECT pubname, tablename FROM pg_publication_tables"
                       " WHERE pubname IN ('mixed', 'taken_local') ORDER BY 1, 2"),
          [("mixed", "a"), ("mixed", "own"), ("taken_local", "own")])
    c.execute(1, "DROP PUBLICATION mixed; DROP PUBLICATION taken_local; DROP TABLE own")
    c.execute(1, "DROP PUBLICATION taken, schema")


@test
def one_of_a_node_becomes_one_of_all(c):
    c.execute(1, "SET nodedb.replicate_ddl = off; CREATE PUBLICATION old FOR TABLE a")
    c.execute(1, "BEGIN; DROP PUBLICATION old; CREATE PUBLICATION old FOR TABLE a; COMMIT")
    c.wait_caught_up()
    for i in c:
        equal(c.value(i, "SELECT count(*) FROM pg_publication WHERE pubname = 'old'"), "1")
    c.execute(3, "DROP PUBLICATION old")


@test
def all_tables_are_those_of_users(c):
    c.execute(1, "INSERT INTO a VALUES (1, 1); CREATE PUBLICATION whole FOR ALL TABLES")
    with plain(c, 1) as subscriber:
        subscriber.execute("CREATE TABLE a (id int PRIMARY KEY, n int)")
        subscriber.execute("CREATE SUBSCRIPTION s CONNECTION '%s' PUBLICATION whole" % c.dsn(2))
        for i in c:
            c.execute(i, "INSERT INTO a VALUES ($1::int + 10, $1)", i)
        try:
            poll("rows of all nodes", lambda: subscriber.value(
                "SELECT string_agg(id::text, ' ' ORDER BY id) FROM a") == "1 11 12 13")
        finally:
            subscriber.execute("DROP SUBSCRIPTION s")
    c.execute(1, "DROP PUBLICATION whole")


@needs(all_tables_are_those_of_users)
@test
def tables_that_are_rewritten_or_spread_do_not_come_again(c):
    for i in c:
        c.execute(i, "SELECT pg_create_logical_replication_slot('seen', 'test_decoding')")
    c.execute(2, "BEGIN; ALTER TABLE a ADD r float8 DEFAULT random(); INSERT INTO a VALUES (20, 2);"
                 "UPDATE a SET r = 0 WHERE id = 20; COMMIT")
    c.execute(1, "SET nodedb.shard_online_size = 0;"
                 "SELECT nodedb.create_distributed_table('a', 'id', 2)")
    c.execute(3, "SELECT nodedb.change_shard_count('a', 3)")
    c.execute(3, "SELECT nodedb.undistribute_table('a'); INSERT INTO a VALUES (21, 3, 0)")
    c.wait_caught_up()
    for i in c:
        seen = changes(c, i)
        equal([line.split(" r[")[0] for line in seen],
              ["table public.a: INSERT: id[integer]:20 n[integer]:2",
               "table public.a: UPDATE: id[integer]:20 n[integer]:2",
               "table public.a: INSERT: id[integer]:21 n[integer]:3"], "node %d" % i)
        c.execute(i, "SELECT pg_drop_replication_slot('seen')")


@test
def a_local_slot_returns_all_earlier_commits(c):
    c.execute(1, "CREATE TABLE prompt (id int)")
    c.execute(1, "SELECT pg_create_logical_replication_slot('seen', 'test_decoding')")
    with c.connect(1) as reader, c.connect(2) as other:
        for writer in (reader, other) * 10:
            writer.execute("INSERT INTO prompt VALUES (1)")
            equal(reader.value("SELECT count(*) FROM pg_logical_slot_get_changes('seen', NULL,"
                               " NULL) WHERE data ~ 'prompt'"), "1")
    c.execute(1, "SELECT pg_drop_replication_slot('seen'); DROP TABLE prompt")


@test
def published_shards_are_not_dropped(c):
    c.execute(1, "CREATE TABLE x (id int); SELECT nodedb.create_distributed_table('x', 'id', 2);"
                 " CREATE PUBLICATION x FOR TABLE x_0, x_1")
    undistribute = "SELECT nodedb.undistribute_table('x')"
    for call in "SELECT nodedb.change_shard_count('x', 4)", undistribute:
        fails("2BP01", c.execute, 2, call)
    c.execute(1, "ALTER PUBLICATION x SET TABLE x")
    fails("2BP01", c.execute, 2, undistribute)
    c.execute(1, "ALTER PUBLICATION x SET (publish_via_partition_root)")
    c.execute(2, undistribute)
    equal(c.execute(3, "SELECT tablename FROM pg_publication_tables WHERE pubname = 'x'"), [("x",)])
    c.execute(1, "DROP PUBLICATION x; DROP TABLE x")


def ids(subscriber, table):
    return subscriber.value("SELECT string_agg(id::text, ' ' ORDER BY id) FROM " + table)


@test
def a_new_slot_on_a_lagging_node_omits_earlier_commits(c):
    c.execute(1, "CREATE TABLE early (n int)")
    for command in ("SELECT pg_create_logical_replication_slot('seen', 'test_decoding')",
                    "CREATE_REPLICATION_SLOT seen LOGICAL test_decoding NOEXPORT_SNAPSHOT"):
        with Connection(c.dsn(2) + " replication=database") as creator:
            pid = creator.value("SELECT pg_backend_pid()")
            stop_applier(c, 2, "apply-read")
            c.execute(1, "INSERT INTO early VALUES (1)")
            stopped(c, 2, "apply-read")
            creator.send(command)
            poll("the slot, or a wait", lambda: local(
                c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND query ~ 'seen'"
                " AND wait_event_type IN ('Client', 'Extension')", pid))
            stop_applier(c, 2, "")
            release(c, 2, "apply-read")
            creator.result()
        c.execute(2, "INSERT INTO early VALUES (2)")
        poll("the later row", lambda: c.value(
            2, "SELECT 1 FROM pg_logical_slot_peek_changes('seen', NULL, NULL) WHERE data ~ ':2'"))
        seen = changes(c, 2)
        c.execute(2, "SELECT pg_drop_replication_slot('seen')")
        equal([line for line in seen if "early" in line],
              ["table public.early: INSERT: n[integer]:2"], command)
    c.execute(1, "DROP TABLE early")


@test
def a_position_of_another_node_is_refused(c):
    """Its number means another place there: changes would be missing, and nobody would know."""
    c.execute(1, "CREATE TABLE b (id int); CREATE PUBLICATION b FOR TABLE b")
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE b (id int)")
        subscriber.execute("CREATE SUBSCRIPTION b CONNECTION '%s' PUBLICATION b" % c.dsn(1))
        c.execute(2, "SELECT pg_create_logical_replication_slot('b', 'pgoutput')")
        c.execute(2, "INSERT INTO b VALUES (1)")
        poll("the first row", lambda: ids(subscriber, "b") == "1")
        c.stop(1)                           # it waits until the subscriber has everything
        c.start(1)
        c.wait_ready()
        c.execute(2, "INSERT INTO b VALUES (2)")
        poll("the second row", lambda: ids(subscriber, "b") == "1 2")
        position = subscriber.value("SELECT remote_lsn FROM pg_replication_origin_status")
        with Connection(c.dsn(2) + " replication=database") as other:
            error = fails("55000", other.execute, "START_REPLICATION SLOT b LOGICAL %s"
                          " (proto_version '1', publication_names 'b')" % position)
            equal("belongs to another node" in str(error), True, str(error))
        subscriber.execute("DROP SUBSCRIPTION b")
    c.execute(2, "SELECT pg_drop_replication_slot('b')")


@long_test
def a_position_of_a_node_with_the_same_remainder_is_refused(c):
    """A position has room for only 24 node IDs, so those of nodes 1 and 25 look alike."""
    c.execute(1, "CREATE TABLE d (id int); CREATE PUBLICATION d FOR TABLE d")
    while int(c.value(1, "SELECT max(node_id) FROM nodedb.nodes")) < 25:
        witness = c.add(witness=True)
        node_id = int(c.value(1, "SELECT max(node_id) FROM nodedb.nodes"))
        if node_id < 25:
            c.execute(1, "SELECT nodedb.remove_node(%d)" % node_id)
            server = c.servers.pop(witness)
            server.discard()
            shutil.rmtree(server.dir)
    c.execute(1, "SELECT pg_create_logical_replication_slot('unused', 'pgoutput')")
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE d (id int)")
        subscriber.execute("CREATE SUBSCRIPTION d CONNECTION '%s' PUBLICATION d"
                           " WITH (copy_data = false)" % c.dsn(1))
        c.execute(2, "INSERT INTO d VALUES (1)")
        poll("the first row", lambda: ids(subscriber, "d") == "1")
        c.kill(1)  # the slot may lose its confirmed position
        c.start(1)
        c.wait_ready()
        c.execute(2, "INSERT INTO d VALUES (2)")
        poll("the second row", lambda: ids(subscriber, "d") == "1 2")
        position = subscriber.value("SELECT remote_lsn FROM pg_replication_origin_status")
        with Connection(c.dsn(1) + " replication=database") as other:
            fails("55000", other.execute, "START_REPLICATION SLOT unused LOGICAL %s"
                  " (proto_version '1', publication_names 'd')" % position)
        subscriber.execute("DROP SUBSCRIPTION d")
    c.execute(1, "SELECT pg_drop_replication_slot('unused')")


main()
